// Runs the MQTT module of Zigbee2MQTT with a simulated lamp, because the whole program needs a Zigbee adapter.
import { createRequire } from "node:module";

const require = createRequire(`${process.env.IRONHUB_APPLICATIONS}/`);
const load = (name) => require(`./node_modules/zigbee2mqtt/dist/${name}.js`).default;

load("util/logger").init();
const events = new (load("eventBus"))();
const mqtt = new (load("mqtt"))(events);

events.onMQTTMessage({}, async ({ topic, message }) => {
  if (topic === "zigbee2mqtt/lamp/set") {
    await mqtt.publish("lamp", JSON.stringify({ state: message }));
  } else if (topic === "zigbee2mqtt/bridge/request/health_check") {
    await mqtt.publish("bridge/response/health_check", message);
  }
});
await mqtt.connect();

const retained = { clientOptions: { retain: true }, skipLog: true };
await mqtt.publish("bridge/info", "{}", retained);
// The list of a large network.
await mqtt.publish("bridge/devices", "[]".padEnd(500_000), retained);
const lamp = {
  name: "lamp",
  availability: [{ topic: "zigbee2mqtt/bridge/state", value_template: "{{ value_json.state }}" }],
  command_topic: "zigbee2mqtt/lamp/set",
  state_topic: "zigbee2mqtt/lamp",
  value_template: "{{ value_json.state }}",
};
await mqtt.publish("switch/0x01/switch/config", JSON.stringify(lamp), {
  baseTopic: "homeassistant",
  clientOptions: { retain: true, qos: 1 },
});
console.log("bridge started");
