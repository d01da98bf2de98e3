// One device: its activity, twin, methods and queue.

import { call, exchange, path, runQuery } from "../parts/api.js";
import {
  button,
  facts,
  failure,
  head,
  needsRole,
  section,
  segmented,
  state,
  table,
  waiting,
  whenLoaded,
} from "../parts/controls.js";
import { connectionState, troubleState } from "../parts/device_state.js";
import { readJson } from "../parts/dialog.js";
import {
  ago,
  capital,
  clock,
  colored,
  command,
  count,
  duration,
  messageBody,
  sentence,
  shorten,
  visible,
} from "../parts/format.js";
import { h } from "../parts/render.js";
import { oneOf } from "../parts/search.js";
import { address, hasRole, now, redraw } from "../parts/state.js";
import { compareProperties, findRollouts, leaves } from "../parts/twin.js";
import { changeStatus, disconnect } from "./bulk.js";
import { deviceChart } from "./device_chart.js";
import {
  createModule,
  deleteDevice,
  deleteModule,
  editTwin,
  purgeQueue,
  readControlled,
  renewKeys,
  sendMessage,
  showConnectionString,
  twinPath,
} from "./device_forms.js";
import { Stream } from "./stream.js";

export const PROTOCOLS = {
  mqtt: "MQTT",
  "mqtt-plain": "MQTT without TLS",
  "mqtt-ws": "MQTT and WebSocket",
  amqp: "AMQP",
  "amqp-ws": "AMQP and WebSocket",
  https: "HTTPS",
  gateway: "an adapter",
};
const CREDENTIALS = {
  sas: "key",
  selfSigned: "certificate, by thumbprint",
  certificateAuthority: "certificate from an authority",
  none: "none",
};
const METHOD_SECONDS = 30;
const PROPERTIES_MAX = 100;

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function device(visit) {
  const { id = "", module } = visit.params;
  const get = (/** @type {string} */ url) => (/** @type {AbortSignal} */ signal) => call("GET", url, { signal });
  const identity = visit.poll(async (signal) => {
    const [device, { connections }] = await Promise.all(
      [path`/devices/${id}`, path`/devices/${id}/connections`].map((url) => get(url)(signal)),
    );
    return { ...device, connection: connections.find(({ moduleId }) => moduleId === null) };
  }, 3);
  // The log also knows why a device that is not registered was refused.
  const log = visit.poll((signal) => call("GET", path`/devices/${id}/log`, { query: { top: 30 }, signal }), 2);
  let parts;
  const openParts = () => {
    const modules = visit.poll(get(path`/devices/${id}/modules`), 10);
    if (!hasRole("operator")) return { modules };
    const twin = visit.poll(get(twinPath(id, module)), 5);
    const controlled = visit.poll((signal) => readControlled(id, module, signal), 5);
    const queue = visit.poll(get(path`/devices/${id}/commands`), 5);
    const trouble = visit.poll((signal) => runQuery(`SELECT trouble FROM devices WHERE ${oneOf([id])}`, { signal }), 3);
    const chart = deviceChart(visit, id);
    const onEntry = (/** @type {string} */ kind) =>
      ({ telemetry: chart, reported: twin, desired: twin, command: queue, settlement: queue })[kind]?.refresh();
    const stream = new Stream(visit, id, log, onEntry);
    return { modules, twin, controlled, queue, trouble, chart, stream, method: methodForm(id, module) };
  };
  const refresh = () => identity.refresh();
  const edit = () => parts?.twin?.data && editTwin(parts.twin.data, () => parts.twin.refresh());

  const deviceView = (/** @type {any} */ device) => {
    parts ??= openParts();
    const { connection, status } = device;
    const trouble = parts.trouble?.data?.rows[0]?.trouble ?? device.trouble;
    const toggle = status === "disabled" ? "enable" : "disable";
    const tags = [...leaves(parts.twin?.data?.tags)]
      .slice(0, 6)
      .map(([name, value]) => [`Tag ${visible(name)}`, h("span.cut", visible(value.replace(/^"|"$/g, "")))]);
    return [
      head(
        h("span.mono", id),
        h(
          "span.presence",
          presenceView(device),
          trouble && status !== "disabled" && troubleState(trouble, `, since ${clock(trouble.since)}`),
        ),
        button("Connection string", () => showConnectionString(id, module), {
          role: "owner",
          command: command("device show", [id], { "print-connection-string": true }),
        }),
        device.authentication.type === "sas" &&
          button("Renew keys…", () => renewKeys(id), {
            role: "owner",
            command: command("device renew-key", [id], { key: "both" }),
          }),
        connection &&
          button("Disconnect…", () => disconnect([id], refresh), {
            role: "operator",
            command: command("connection disconnect", [id]),
          }),
        button(`${capital(toggle)}…`, () => changeStatus(toggle, id, refresh), {
          role: "operator",
          command: command(`device ${toggle}`, [id]),
        }),
        button("Delete…", () => deleteDevice(id), {
          role: "owner",
          style: "danger",
          command: command("device delete", [id]),
        }),
      ),
      (!connection || trouble) && problemView(log.data, trouble),
      facts("facts", [
        ...tags,
        ["Address", connection?.address],
        ["Credential", CREDENTIALS[device.authentication.type]],
        ["Last activity", ago(device.lastActivityTime)],
        ["Model", parts.twin?.data?.modelId && visible(parts.twin.data.modelId)],
        ["Runs", device.capabilities?.iotEdge && "IoT Edge"],
      ]),
      parts.chart?.view(),
      h(
        "div.device",
        parts.stream
          ? parts.stream.view()
          : h("div", logView(log), needsRole("operator", "Messages, the twin and methods need")),
        h(
          "div",
          parts.twin && [twinView(visit, parts, edit), parts.method(), queueView(id, parts.queue)],
          modulesView(id, module, parts.modules),
        ),
      ),
    ];
  };
  const missingView = () => [
    head(
      [h("span.mono", visible(id)), " is not registered."],
      ["Ids are case-sensitive. ", h("a.link", { href: address("devices") }, "Show all devices")],
    ),
    log.data?.entries.length > 0 && logView(log),
  ];
  return {
    title: id,
    parent: address("devices"),
    command: () => command(hasRole("operator") ? "message watch" : "device show", [id]),
    keys: hasRole("operator")
      ? [
          ["p", "pause", () => parts?.stream.togglePause()],
          ["m", "method", () => document.getElementById("method")?.focus()],
          ["t", "edit twin", edit],
          ["s", "filter", () => document.getElementById("filter")?.focus()],
        ]
      : [],
    view: () => ([400, 404].includes(identity.error?.status) ? missingView() : whenLoaded(identity, deviceView)),
  };
}

/** @param {any} device */
function presenceView(device) {
  const { connection, connectionStateUpdatedTime: changed } = device;
  if (connection)
    return state(
      "good",
      `Connected over ${PROTOCOLS[connection.protocol] ?? "another protocol"} since ${clock(connection.connectedTime)}`,
    );
  if (device.status === "disabled") return connectionState(device);
  return state("off", Date.parse(changed) > 0 ? `Offline since ${clock(changed)}` : "It has never been connected");
}

/** Why the device fails or is not connected, if the hub knows. @param {any} log @param {any} trouble */
function problemView(log, trouble) {
  const last = log?.entries.findLast((it) => it.moduleId === null && (it.problem || !trouble));
  const entry = last?.problem ? last : log?.unidentified.at(-1);
  return (
    entry &&
    h(
      "ul.problems",
      h(
        "li",
        state("bad", h("span.hidden", "problem")),
        h(
          "div",
          h(
            "p",
            h(
              "strong",
              entry === last ? "" : `A client at ${entry.address} may be this device: `,
              capital(visible(entry.message)),
            ),
            ` (${count(entry.count, "time")}, last ${ago(entry.time)})`,
          ),
          entry.fix && h("p", sentence(capital(entry.fix))),
        ),
      ),
    )
  );
}

/** @param {import("../parts/state.js").Resource} log */
function logView(log) {
  return section(
    "Connections and refusals",
    null,
    whenLoaded(log, ({ entries }) =>
      table(
        "Log",
        ["Time", "Event", "Address", ">Times"],
        entries.toReversed().map((it) => ({
          cells: [clock(it.time, 6), state(it.problem ? "bad" : "good", visible(it.message)), it.address, it.count],
        })),
        "The nodes have seen nothing of this device since their start.",
      ),
    ),
  );
}

/** @param {import("../parts/state.js").Visit} visit @param {Record<string, import("../parts/state.js").Resource>} parts @param {() => void} edit */
function twinView(visit, { twin, controlled }, edit) {
  const { id, module, twin: form = "table" } = visit.params;
  const value = (/** @type {string} */ json) =>
    json === undefined ? h("span.quiet", "–") : h("code.cut", colored(json));
  const rolloutMark = (/** @type {string} */ name) =>
    h("small.wrap", "rollout ", h("a.link", { href: address("rollout", { id: name }) }, name));
  const tableView = (/** @type {any} */ data) => {
    const rows = compareProperties(data);
    return [
      h(
        "div.twin",
        table(
          "Properties",
          ["Property", "Desired", "Reported", ">Differs since"],
          rows.slice(0, PROPERTIES_MAX).map((it) => ({
            key: it.path,
            class: it.differs ? "differs" : null,
            cells: [
              [
                h("code.cut", visible(it.path)),
                it.desired && findRollouts(controlled.data ?? {}, it.path).map(rolloutMark),
              ],
              value(it.desired),
              it.reported === undefined ? h("span.quiet", "not reported") : value(it.reported),
              it.differs && (it.since ? clock(it.since) : "differs"),
            ],
          })),
          "The twin has no properties yet.",
        ),
      ),
      rows.length > PROPERTIES_MAX && h("p.quiet", `The JSON has all ${rows.length} properties.`),
    ];
  };
  const jsonView = (/** @type {any} */ data) =>
    h(
      "pre.block",
      { tabindex: 0, role: "group", "aria-label": "Twin as JSON" },
      colored(JSON.stringify(data, (name, it) => (name === "$metadata" ? undefined : it), 2)),
    );
  return section(
    module ? `Twin of the module ${module}` : "Twin",
    [
      twin.data && h("span.quiet", `version ${twin.data.version}`),
      segmented("Form", { table: "Table", json: "JSON" }, form, (chosen) => visit.setParams({ twin: chosen })),
      button("Edit…", edit, {
        style: "small",
        name: "Edit the twin",
        command: command("twin update", [id], { module, desired: "{}" }),
      }),
    ],
    whenLoaded(twin, form === "json" ? jsonView : tableView),
  );
}

/** Returns the view of the form, which keeps the last answer. @param {string} id @param {string} [module] */
function methodForm(id, module) {
  const values = { name: "", payload: "" };
  let answer = null,
    isWaiting = false;
  const invoke = async () => {
    readJson("The payload", values.payload);
    // The payload stays text, because JavaScript would round large numbers.
    const body = `{"methodName":${JSON.stringify(values.name.trim())},"responseTimeoutInSeconds":${METHOD_SECONDS},"payload":${values.payload.trim() || "null"}}`;
    const start = performance.now();
    const url = module ? path`/twins/${id}/modules/${module}/methods` : path`/twins/${id}/methods`;
    const {
      json: { status, payload },
    } = await exchange("POST", url, { body, seconds: METHOD_SECONDS + 10, keepsNumbers: true });
    return h(
      "p.answer",
      state(status < 400 ? "good" : "bad", status),
      h("code", colored(shorten(JSON.stringify(payload ?? null)))),
      h("span.quiet", `${duration((performance.now() - start) / 1000)}, ${clock(now(), 6)}`),
    );
  };
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    if (isWaiting) return;
    isWaiting = true;
    redraw();
    answer = await invoke().catch((error) => failure(error));
    isWaiting = false;
    redraw();
  };
  const input = (/** @type {string} */ name, /** @type {any} */ props) =>
    h("input.mono", {
      key: name,
      autocomplete: "off",
      spellcheck: "false",
      ...props,
      oninput: (event) => ((values[name] = event.target.value), redraw()),
    });
  return () =>
    section(
      "Call a method",
      h("span.quiet", `waits up to ${METHOD_SECONDS} s`),
      h(
        "form.call",
        {
          onsubmit,
          "data-command": command("method invoke", [values.name || "NAME", id], { module, payload: values.payload }),
        },
        input("name", { id: "method", "aria-label": "Method name", placeholder: "name", required: true }),
        input("payload", { "aria-label": "Payload as JSON", placeholder: "payload as JSON" }),
        h("button.primary", { type: "submit" }, "Call"),
      ),
      h("div", { "aria-live": "polite" }, isWaiting ? waiting("Waiting for the device") : answer),
    );
}

/** @param {string} id @param {import("../parts/state.js").Resource} queue */
function queueView(id, queue) {
  const refresh = () => queue.refresh();
  const row = (/** @type {any} */ it) => ({
    key: it.sequenceNumber,
    cells: [
      [it.messageId && h("code.cut", visible(it.messageId)), h("small.cut.mono", messageBody(it))],
      [
        it.isLocked ? state("warn", "Delivered, not completed") : state("off", "Waiting"),
        it.deliveryCount > 0 && h("small", `after ${count(it.deliveryCount, "attempt")}`),
      ],
      duration((Date.parse(it.expiryTime) - now()) / 1000),
    ],
  });
  return section(
    "Messages to the device",
    [
      button("Send…", () => sendMessage(id, refresh), {
        style: "small",
        name: "Send a message",
        command: command("c2d send", [id, "BODY"]),
      }),
      queue.data?.messages.length > 0 &&
        button("Purge…", () => purgeQueue(id, refresh), { style: "small danger", command: command("c2d purge", [id]) }),
    ],
    whenLoaded(queue, ({ messages }) =>
      table("Queue", ["Message", "State", ">Expires in"], messages.map(row), "The queue is empty."),
    ),
  );
}

/** @param {string} id @param {string | undefined} chosen @param {import("../parts/state.js").Resource} modules */
function modulesView(id, chosen, modules) {
  const row = (/** @type {any} */ it) => ({
    key: it.moduleId,
    class: it.moduleId === chosen ? "on" : null,
    cells: [
      h("a.link.mono", { href: address("device", { id, module: it.moduleId }) }, it.moduleId),
      connectionState(it),
      !it.moduleId.startsWith("$") &&
        button("Delete…", () => deleteModule(id, it.moduleId), {
          role: "owner",
          style: "small danger",
          name: `Delete ${it.moduleId}`,
        }),
    ],
  });
  return section(
    "Modules",
    [
      chosen && h("a.link", { href: address("device", { id }) }, "Show the device itself"),
      button("Create…", () => createModule(id, () => modules.refresh()), {
        role: "owner",
        style: "small",
        name: "Create a module",
        command: command("module create", [id, "MODULE"]),
      }),
    ],
    whenLoaded(modules, (all) =>
      table("Modules", ["Module", "Connection", "~Action"], all.map(row), "The device has no modules."),
    ),
  );
}
