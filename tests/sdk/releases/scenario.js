// Uses an old release of a Node SDK, also with Node 8. Usage: scenario.js service|mqtt|amqp|http CONNECTION_STRING DEVICE_ID.
const { Readable } = require("stream");

const [part, connectionString, deviceId] = process.argv.slice(2);

const call = (object, method, ...args) =>
  new Promise((resolve, reject) =>
    object[method](...args, (error, result) => (error ? reject(error) : resolve(result))),
  );

async function useService() {
  const registry = require("azure-iothub").Registry.fromConnectionString(connectionString);
  const device = await call(registry, "get", deviceId);
  device.status = "disabled";
  await call(registry, "update", device);
}

async function useDevice() {
  const { Client, Message } = require("azure-iot-device");
  const transport = require(`azure-iot-device-${part}`)[part[0].toUpperCase() + part.slice(1)];
  const client = Client.fromConnectionString(connectionString, transport);
  await call(client, "open");
  await call(client, "sendEvent", new Message(part));
  if (part === "http") {
    const content = new Readable({ read() {} });
    content.push("content");
    content.push(null);
    await call(client, "uploadToBlob", "logs/old.txt", content, 7);
  } else if (process.env.TWINS.includes(part)) {
    const { properties } = await call(client, "getTwin");
    await call(properties.reported, "update", { [part]: properties.desired.wanted });
  }
}

(part === "service" ? useService() : useDevice()).then(
  () => process.exit(0),
  (error) => {
    console.error(error);
    process.exit(1);
  },
);
