// Sends telemetry over all five transports with the device SDKs of Azure IoT Hub, until standard input ends.
//
// arguments: a JSON object with the connection string of a device for each transport
// output:    a line `TRANSPORT NUMBER` for each acknowledged message, with the body of the message
import { createRequire } from "node:module";

const require = createRequire(process.env.IRONHUB_SDK + "/node/");
const { Client, Message, NoRetry } = { ...require("azure-iot-device"), ...require("azure-iot-common") };
const { Mqtt, MqttWs } = require("azure-iot-device-mqtt");
const { Amqp, AmqpWs } = require("azure-iot-device-amqp");
const { Http } = require("azure-iot-device-http");

const transports = { mqtt: Mqtt, "mqtt-ws": MqttWs, amqp: Amqp, "amqp-ws": AmqpWs, https: Http };
const INTERVAL = 50;
const PATIENCE = 15000;

const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
// The SDKs wait forever for some responses that a lost node cannot send.
const limited = (promise) =>
  Promise.race([promise, sleep(PATIENCE).then(() => Promise.reject(new Error("no response")))]);

let stopped = false;
process.stdin.on("end", () => (stopped = true)).resume();
// Errors of connections that were given up.
process.on("uncaughtException", (error) => console.error(`${error}`));

async function send(name, connectionString) {
  let client;
  for (let number = 0; !stopped; ) {
    const body = `${name} ${number}`;
    try {
      if (!client) {
        client = Client.fromConnectionString(connectionString, transports[name]);
        client.setRetryPolicy(new NoRetry());
        client.on("error", () => {});
        await limited(client.open());
      }
      await limited(client.sendEvent(new Message(body)));
      console.log(body);
      number += 1;
      await sleep(INTERVAL);
    } catch (error) {
      console.error(`${new Date().toISOString()} ${name}: ${error?.message ?? error}`);
      // The outcome of the message is unknown, so it is sent again.
      client?.close().catch(() => {});
      client = undefined;
      await sleep(500);
    }
  }
}

await Promise.all(Object.entries(JSON.parse(process.argv[2])).map(([name, device]) => send(name, device)));
process.exit(0);
