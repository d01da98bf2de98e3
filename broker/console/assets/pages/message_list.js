// A searchable list of stored messages: of the whole hub, of one endpoint, or its dead letters.

import { call, queryString } from "../parts/api.js";
import { button, deviceLink, failure, recordList, waiting } from "../parts/controls.js";
import { clock, command, messageBody, visible } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, go, redraw } from "../parts/state.js";

const PAGE_ROWS = 50;
/** A search without a result reads this many parts of the logs, and then asks before it continues. */
const ROUNDS_MAX = 20;

/** @param {Record<string, string>} params @param {Record<string, string>} options */
export function searchCommand({ q, device, before }, options) {
  return command("message list", [], { ...options, device, contains: q, before });
}

/**
 * Starts the search in the address (`q`, `device`, `before`), and returns its view.
 * @param {import("../parts/state.js").Visit} visit
 * @param {object} list
 * @param {string} [list.url]
 * @param {Record<string, string>} [list.query] further parameters of the request
 * @param {Record<string, string>} [list.fields] further fields, by their names in the address
 * @param {boolean} [list.follows] reloads the newest messages. A search is never repeated, because it can read a whole log
 * @param {string} list.empty @param {string} [list.notFound]
 */
export function messageList(
  visit,
  { url = "/messages", query, fields, follows, empty, notFound = "No message matches." },
) {
  const { q, device, before } = visit.params;
  const labels = { q: "Text in the body or a property", device: "Device id", ...fields };
  const isSearch = Boolean(before) || Object.keys(labels).some((name) => visit.params[name]);
  const isLive = follows && !isSearch;
  let searched = null,
    isPaused = false;
  const load = async (/** @type {AbortSignal} */ signal) => {
    if (isPaused && found.data) return found.data;
    let page = { messages: [], before };
    for (let round = 0; round < ROUNDS_MAX && !page.messages.length && (round === 0 || page.before); round++) {
      page = await call("GET", url, {
        query: { ...query, deviceId: device, contains: q, before: page.before, top: PAGE_ROWS },
        signal,
        seconds: 60,
      });
      searched = page.before;
      redraw();
    }
    return { ...page, time: Date.now() };
  };
  const found = visit.poll(load, isLive ? 2 : Infinity);
  const pause = (/** @type {boolean} */ value) => () => ((isPaused = value), redraw());
  const pageView = (/** @type {any} */ page) => [
    h(
      "div.pager",
      h(
        "span",
        isLive && !isPaused ? "The newest messages." : `As of ${clock(page.time, 6)}.`,
        " Select one to see where it went.",
      ),
      isLive
        ? button(isPaused ? "Continue" : "Pause", pause(!isPaused), { style: "small" })
        : button("Reload", () => found.refresh(), { style: "small" }),
    ),
    h(
      "div.rows",
      { onfocusin: isLive ? pause(true) : null },
      rowsView(
        page.messages,
        page.before ? `Nothing was found back to ${clock(page.before, 6)}.` : isSearch ? notFound : empty,
      ),
    ),
    page.before &&
      h("p.pager", h("a.button", { href: changedAddress(visit, { before: page.before }) }, "Earlier messages")),
  ];
  return () => [
    formView(visit, labels),
    found.data
      ? pageView(found.data)
      : found.error
        ? failure(found.error)
        : waiting(searched ? `Searching, back to ${clock(searched, 6)}…` : "Searching…"),
  ];
}

/** @param {import("../parts/state.js").Visit} visit @param {Record<string, string>} changes */
function changedAddress({ params }, changes) {
  return location.pathname + queryString({ ...params, ...changes });
}

/** @param {import("../parts/state.js").Visit} visit @param {Record<string, string>} labels */
function formView(visit, labels) {
  const { before } = visit.params;
  const onsubmit = (/** @type {any} */ event) => {
    event.preventDefault();
    const values = Object.fromEntries(
      [...event.target.querySelectorAll("input")].map((it) => [it.dataset.name, it.value.trim()]),
    );
    go(changedAddress(visit, { ...values, before: values.before && new Date(values.before).toISOString() }));
  };
  const local =
    before && new Date(Date.parse(before) - new Date(before).getTimezoneOffset() * 60_000).toJSON()?.slice(0, 19);
  // An input with the name "id" would replace that property of its form.
  const field = (/** @type {string} */ name, /** @type {string} */ label, /** @type {any} */ props) =>
    h("label.field", label, h("input", { "data-name": name, autocomplete: "off", spellcheck: "false", ...props }));
  return h(
    "form.inline",
    { role: "search", onsubmit },
    Object.entries(labels).map(([name, label]) => field(name, label, { value: visit.params[name] })),
    field("before", "Before", { type: "datetime-local", step: 1, value: local }),
    h("button.primary", { type: "submit" }, "Find"),
  );
}

/** @param {any[]} messages @param {string} empty */
function rowsView(messages, empty) {
  const row = (/** @type {any} */ it) => ({
    key: it.key,
    href: address("message", { device: it.deviceId, key: it.key }),
    cells: [
      clock(it.time, 9),
      [deviceLink(it.deviceId), it.moduleId && h("span.quiet", ` / ${it.moduleId}`)],
      it.messageId && h("code.cut", visible(it.messageId)),
      [
        h("code.cut.wide", it.source !== "DeviceMessages" && h("span.quiet", `${it.source} `), messageBody(it)),
        it.deadLetterReason && h("small.cut.wide", `Dead letter: ${visible(it.deadLetterReason)}`),
      ],
    ],
  });
  return recordList("Messages", ["Time", "Device", "Message id", "Body"], messages.map(row), empty);
}
