// Devices that use azure-iot-device for Node over all five transports, with its default retries. The settings are those of
// load.py.
import { appendFileSync, readFileSync } from "node:fs";

import { makeMessage } from "../sdk/node/device.mjs";
import { require } from "../sdk/node/sdk.mjs";

const { Client } = require("azure-iot-device");
const transports = {
  mqtt: require("azure-iot-device-mqtt").Mqtt,
  "mqtt-ws": require("azure-iot-device-mqtt").MqttWs,
  amqp: require("azure-iot-device-amqp").Amqp,
  "amqp-ws": require("azure-iot-device-amqp").AmqpWs,
  http: require("azure-iot-device-http").Http,
};
const interval = 2000;

const settings = JSON.parse(process.argv[2]);
const records = JSON.parse(readFileSync(`${settings.directory}/devices.json`, "utf8"));
const now = () => Number(process.hrtime.bigint()) + settings.base;
const write = (line) => appendFileSync(settings.history, JSON.stringify(line) + "\n");
const pause = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds * (0.5 + Math.random())));

let ended = false;
let requests = 0;

// Sends numbered messages, each until it is acknowledged.
async function run(name) {
  const id = records[name].deviceId;
  const key = records[name].authentication.symmetricKey.primaryKey;
  const transport = name.split("_")[1];
  const text = `HostName=localhost;DeviceId=${id};SharedAccessKey=${key}`;
  let client;
  let number = settings.run * 1_000_000;
  while (!ended) {
    const i = ++requests;
    write({ i, t: now(), op: "telemetry", key: id, value: number });
    for (;;) {
      try {
        if (!client) {
          client = Client.fromConnectionString(text, transports[transport]);
          client.on("error", () => {});
          await client.open();
        }
        await client.sendEvent(makeMessage({ body: Buffer.from(`${number}`).toString("base64") }, { transport }));
        break;
      } catch {
        // After its last retry, the client does not connect again.
        await client.close().catch(() => {});
        client = undefined;
        await pause(1000);
      }
    }
    write({ i, t: now(), outcome: "ok", result: null });
    number += 1;
    await pause(interval);
  }
  await client.close();
}

process.on("uncaughtException", (error) => console.error("uncaught", error));
process.on("unhandledRejection", (error) => console.error("unhandled", error));
process.stdin.resume();
process.stdin.on("end", () => {
  ended = true;
  setTimeout(() => process.exit(0), 20000).unref();
});
await Promise.all(settings.devices.map(run));
process.exit(0);
