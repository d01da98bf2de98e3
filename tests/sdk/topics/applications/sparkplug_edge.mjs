// A Sparkplug edge node with the device `pump`. The arguments are its name, the host and the password.
import { createRequire } from "node:module";

const require = createRequire(`${process.env.IRONHUB_APPLICATIONS}/`);
const [name, host, password] = process.argv.slice(2);
const client = require("sparkplug-client").newClient({
  serverUrl: `tcp://${host}:1883`,
  username: "sparkplug",
  password,
  groupId: "plant",
  edgeNode: name,
  clientId: name,
  publishDeath: true,
});
const toPayload = (metrics) => ({ timestamp: Date.now(), metrics });

client.on("birth", () => {
  client.publishNodeBirth(toPayload([]));
  client.publishDeviceBirth("pump", toPayload([{ name: "speed", type: "Int32", value: 0 }]));
});
client.on("ncmd", ({ metrics }) => client.publishNodeData(toPayload(metrics)));
client.on("dcmd", (device, { metrics }) => client.publishDeviceData(device, toPayload(metrics)));
process.stdin.resume().on("end", () => client.stop());
