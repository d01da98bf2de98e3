// How do I start? Replaces the overview until the first message arrives.

import { call, isLocal, path } from "../parts/api.js";
import { button, deviceLink, head, segmented, snippet, waiting } from "../parts/controls.js";
import { messageBody, quote } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, app, hasRole, redraw } from "../parts/state.js";

const DEVICE = "dev1";
const SIMULATE = `ironhub device simulate ${DEVICE} --create`;
const PREPARE = `ironhub device create ${DEVICE}
export DEVICE_CONNECTION_STRING=$(ironhub device show ${DEVICE} --print-connection-string)
export HUB_CA=data/ca.pem
`;
const RECIPES = {
  Simulate: SIMULATE,
  Python: `${PREPARE}pip install azure-iot-device
python3 -c 'import os; from azure.iot.device import IoTHubDeviceClient as Client
client = Client.create_from_connection_string(os.environ["DEVICE_CONNECTION_STRING"],
    server_verification_cert=open(os.environ["HUB_CA"]).read())
client.send_message("hello from Python"); client.shutdown()'`,
  Node: `${PREPARE}npm install azure-iot-device azure-iot-device-mqtt
NODE_EXTRA_CA_CERTS=$HUB_CA node -e 'const { Client, Message } = require("azure-iot-device");
const client = Client.fromConnectionString(process.env.DEVICE_CONNECTION_STRING, require("azure-iot-device-mqtt").Mqtt);
client.sendEvent(new Message("hello from Node")).then(() => client.close());'`,
  mosquitto: `${PREPARE}HOST=$(echo "$DEVICE_CONNECTION_STRING" | sed 's/HostName=//; s/;.*//')
mosquitto_pub -h "$HOST" -p 8883 --cafile "$HUB_CA" -i ${DEVICE} -u "$HOST/${DEVICE}/?api-version=2021-04-12" \\
  -P "$(ironhub device sas ${DEVICE})" -q 1 -t devices/${DEVICE}/messages/events/ -m 'hello from mosquitto'`,
};

/** Sends a message over HTTPS, as a device would. */
async function sendTestMessage() {
  const id = "test-device";
  const known = await call("GET", "/devices", { query: { prefix: id, top: 1 } });
  if (known[0]?.deviceId !== id) await call("PUT", path`/devices/${id}`, { body: { deviceId: id } });
  const headers = { "iothub-contenttype": "application/json", "iothub-contentencoding": "utf-8" };
  await call("POST", path`/devices/${id}/messages/events`, { body: { temperature: 21.5 }, headers });
}

/** @param {import("../parts/state.js").Visit} visit */
export function firstMinute(visit) {
  let recipe = "Simulate",
    first;
  const search = new AbortController();
  const load = async (/** @type {AbortSignal} */ signal) => {
    [first] = (await call("GET", "/messages", { query: { top: 1 }, signal })).messages;
    if (first) search.abort();
  };
  if (hasRole("operator")) visit.poll(load, 0.5, search.signal);
  // A hub that was started from a clone or an archive is not in the search path of the shell.
  const program = isLocal ? visit.poll((signal) => call("GET", "/console/program", { signal }), 3600) : null;
  const prepare = () => (program?.data?.folder ? `export PATH=${quote(program.data.folder)}:"$PATH"\n` : "");
  const choose = (/** @type {string} */ name) => {
    recipe = name;
    redraw();
  };
  const step = (
    /** @type {number} */ number,
    /** @type {boolean} */ isDone,
    /** @type {string} */ title,
    /** @type {any[]} */ ...content
  ) =>
    h(
      "li",
      { class: isDone ? "done" : null },
      h("b", { "aria-hidden": true }, isDone ? "✓" : number),
      h("div", h("h2", title), content),
    );
  const messageView = () => [
    h("p", deviceLink(first.deviceId), " has sent:"),
    h("div.snippet", h("pre", messageBody(first))),
    h(
      "div.actions",
      h("a.button.primary", { href: address("device", { id: first.deviceId }) }, "Watch this device"),
      h(
        "a.button",
        { href: address("message", { device: first.deviceId, key: first.key }) },
        "Where did the message go?",
      ),
    ),
  ];
  const view = (/** @type {any} */ problems) => {
    const hasArrived = Boolean(first) || app.status.data.hasMessages;
    return h(
      "div.first",
      head(
        hasArrived ? "The first message has arrived." : "Your hub is ready.",
        "It speaks the protocols of Azure IoT Hub. Connect a device with any Azure SDK, and its messages appear here.",
      ),
      problems,
      h(
        "ol",
        step(
          1,
          true,
          `The hub runs as ${app.status.data.hostname}`,
          h("p.quiet", "Devices connect over MQTT, AMQP or HTTPS."),
        ),
        step(
          2,
          hasArrived,
          "Connect a device",
          h(
            "p.quiet",
            "Run this in the folder in which you started the hub. The repository has examples in seven languages.",
          ),
          h(
            "div.actions",
            segmented("Client", Object.fromEntries(Object.keys(RECIPES).map((name) => [name, name])), recipe, choose),
            button("Or send a test message from here", sendTestMessage, {
              role: "owner",
              style: hasArrived ? "" : "primary",
            }),
          ),
          snippet(prepare() + RECIPES[recipe], "these commands"),
        ),
        step(
          3,
          hasArrived,
          "Watch its first message",
          h("div", { "aria-live": "polite" }, first ? messageView() : !hasArrived && waiting("Waiting for a message")),
        ),
      ),
      h("a.link", { href: address("", { figures: 1 }) }, "Show the overview"),
    );
  };
  return { command: () => SIMULATE, view };
}
