// Finds a message, so that people can ask about it.

import { call, path } from "../parts/api.js";
import { button, deviceLink, failure, head, section, state, table, waiting, whenLoaded } from "../parts/controls.js";
import { capital, clock, command, messageBody, sentence, visible } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, go, redraw } from "../parts/state.js";

const PAGE_ROWS = 50;
/** A search without a result reads this many parts of the logs, and then asks before it continues. */
const ROUNDS_MAX = 20;

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function messages(visit) {
  const { device, id, before } = visit.params;
  const isLive = !id && !before && !device;
  let searched = null,
    isPaused = false;
  const load = async (/** @type {AbortSignal} */ signal) => {
    if (isPaused && found.data) return found.data;
    let page = { messages: [], before };
    for (let round = 0; round < ROUNDS_MAX && !page.messages.length && (round === 0 || page.before); round++) {
      page = await call("GET", "/messages", {
        query: { deviceId: device, messageId: id, before: page.before, top: PAGE_ROWS },
        signal,
        seconds: 60,
      });
      searched = page.before;
      redraw();
    }
    return { ...page, time: Date.now() };
  };
  const found = visit.poll(load, isLive ? 2 : Infinity);
  const log = device && visit.poll((signal) => call("GET", path`/devices/${device}/log`, { signal }), 5);

  const onsubmit = (/** @type {any} */ event) => {
    event.preventDefault();
    const values = Object.fromEntries(
      [...new FormData(event.target)].map(([name, value]) => [name, String(value).trim()]),
    );
    go(
      address("messages", {
        device: values.device,
        id: values.message,
        before: values.before && new Date(values.before).toISOString(),
      }),
    );
  };
  const local =
    before && new Date(Date.parse(before) - new Date(before).getTimezoneOffset() * 60_000).toJSON()?.slice(0, 19);
  const field = (/** @type {string} */ label, /** @type {any} */ props) =>
    h("label.field", label, h("input", { autocomplete: "off", spellcheck: "false", ...props }));
  const row = (/** @type {any} */ it, /** @type {number} */ index) => ({
    key: `${it.key} ${isLive ? "" : index}`,
    cells: [
      h(
        "a.link.mono",
        { href: address("message", { device: it.deviceId, key: it.key }), "data-row": true },
        clock(it.time, 9),
      ),
      [deviceLink(it.deviceId), it.moduleId && h("span.quiet", ` / ${it.moduleId}`)],
      h("code.cut", visible(it.messageId ?? "")),
      h("code.cut.wide", it.source !== "DeviceMessages" && h("span.quiet", `${it.source} `), messageBody(it)),
    ],
  });
  const pause = (/** @type {boolean} */ value) => () => ((isPaused = value), redraw());
  const emptyText = (/** @type {any} */ page) =>
    page.before
      ? `Nothing was found back to ${clock(page.before, 6)}.`
      : !id && !device
        ? "No endpoint stores a message. Open a device to watch its messages as they arrive."
        : "The hub knows no such message. It never arrived, was refused, matched no route, has expired, or went to a webhook or blob long ago.";
  const pageView = (/** @type {any} */ page) => [
    h(
      "div.pager",
      h(
        "span",
        isLive && !isPaused
          ? "The newest messages. Select a time to see where its message went."
          : `As of ${clock(page.time, 6)}. Select a time to see where its message went.`,
      ),
      isLive && button(isPaused ? "Continue" : "Pause", pause(!isPaused), { style: "small" }),
    ),
    h(
      "div.rows",
      { onfocusin: isLive && pause(true) },
      table("Messages", ["Time", "Device", "Message id", "Body"], page.messages.map(row), emptyText(page)),
    ),
    page.before &&
      h(
        "p.pager",
        h("a.button", { href: address("messages", { device, id, before: page.before }) }, "Earlier messages"),
      ),
  ];
  const view = () => [
    head("Messages", "Find a message to see why it was delivered, or not."),
    h(
      "form.inline",
      { role: "search", onsubmit },
      field("Device id", { name: "device", value: device }),
      field("Message id", { name: "message", value: id }),
      field("Before", { name: "before", type: "datetime-local", step: 1, value: local }),
      h("button.primary", { type: "submit" }, "Find"),
    ),
    found.data
      ? pageView(found.data)
      : found.error
        ? failure(found.error)
        : waiting(searched ? `Searching, back to ${clock(searched, 6)}…` : "Searching…"),
    log && section("Refused and dropped messages of this device", null, whenLoaded(log, refusalsView)),
  ];
  return {
    title: "Messages",
    command: () => command("message list", [], { device, "message-id": id }),
    keys: [["j k", "move"]],
    view,
  };
}

/** @param {{entries: any[]}} log */
function refusalsView({ entries }) {
  const rows = entries
    .filter(({ event }) => event.startsWith("message_"))
    .toReversed()
    .map((it) => ({
      cells: [
        clock(it.time, 6),
        [state("bad", capital(visible(it.message))), it.fix && h("small.wrap", sentence(capital(it.fix)))],
        it.count,
      ],
    }));
  return table("Refusals", ["Last", "Problem", ">Times"], rows, "None since the start of the nodes.");
}
