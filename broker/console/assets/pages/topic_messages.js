// The live and the retained messages of a topic filter. Clients choose all topics and payloads.

import { call, readAfter } from "../parts/api.js";
import { button, copyButton, facts, failure } from "../parts/controls.js";
import { confirmDeletion } from "../parts/dialog.js";
import { bytes, clock, command, count, messageBody, visible } from "../parts/format.js";
import { pagedRows } from "../parts/paging.js";
import { h } from "../parts/render.js";
import { now, redraw } from "../parts/state.js";
import { ownerLink } from "./topic_sessions.js";

const LIVE_MAX = 200;
const PAUSE_SECONDS = 0.5;
/** The hub sends only the start of a payload. */
const PAYLOAD_BYTES_MAX = 4096;
/** The part of a payload in a closed row. */
const PREVIEW_CHARS = 200;
const COUNTED_MAX = 1000;

/** @param {import("../parts/state.js").Visit} visit */
export function openLive(visit) {
  return openFiltered(visit, "Live messages", "Watch", (part, filter) => {
    let after,
      messages = [],
      frozen = null,
      serial = 0,
      hasGap = false;
    const live = part.poll(async (signal) => {
      const page = await call("GET", "/topics/messages", { query: { filter, after }, signal });
      const fresh = page.value.map((it) => ({ ...it, key: serial++, time: now() }));
      messages = [...fresh.reverse(), ...messages].slice(0, LIVE_MAX);
      hasGap ||= page.hasGap;
      after = page.next;
      return true;
    }, PAUSE_SECONDS);
    const freeze = (/** @type {any[] | null} */ shown) => {
      frozen = shown;
      redraw();
    };
    // Rows that move cannot be read or chosen.
    const listView = messageList({ onfocus: () => freeze(frozen ?? messages) });
    const status = () => {
      if (frozen) return "Paused. New messages appear when you continue.";
      if (live.error || live.isOld) return "Not live.";
      if (hasGap) return "Live. This page has missed some messages. If it cannot keep up, use a narrower filter.";
      return live.data ? "Live" : "Starting…";
    };
    return {
      action: () => button(frozen ? "Continue" : "Pause", () => freeze(frozen ? null : messages)),
      view: () => [
        h("p.status", status()),
        live.error && failure(live.error),
        listView(frozen ?? messages, "Messages appear here when they are published."),
      ],
    };
  });
}

/** @param {import("../parts/state.js").Visit} visit */
export function openRetained(visit) {
  return openFiltered(visit, "Retained messages", "Search", (part, filter) => {
    // A filter with wildcards can read all retained messages, so the list does not reload itself.
    const list = pagedRows(part, (page) => readRetained(filter, page), Infinity);
    const listView = messageList({
      action: ({ topic }) => deleteButton("Delete…", topic, "small danger", visit.refresh),
    });
    return {
      action: () => list.first && deleteButton("Delete all that match…", filter, "danger", visit.refresh),
      view: () => list.view((rows) => listView(rows, "No retained message matches this filter.")),
    };
  });
}

/** @param {string} filter @param {{size: number, signal: AbortSignal}} page */
function readRetained(filter, page) {
  return readAfter("/topics/retained", ({ topic }) => topic, { ...page, query: { filter } });
}

/** @param {string} label @param {string} filter @param {string} style @param {() => void} refresh */
function deleteButton(label, filter, style, refresh) {
  const line = command("topic retained delete", [filter]);
  const remove = () =>
    confirmDeletion({
      kind: "retained data of",
      name: visible(filter),
      byName: /[+#]/.test(filter),
      text: "New subscribers no longer get it. Current subscribers are not notified.",
      effect: async (signal) => {
        const { rows, next } = await readRetained(filter, { size: COUNTED_MAX, signal });
        return `This deletes ${next ? "at least " : ""}${count(rows.length, "retained message")}.`;
      },
      command: line,
      run: () => call("DELETE", "/topics/retained", { query: { filter }, seconds: 300 }).finally(refresh),
    });
  return button(label, remove, { style, command: line });
}

/**
 * A box with a field for the filter. Its content starts again with each filter.
 * @param {import("../parts/state.js").Visit} visit @param {string} title @param {string} verb
 * @param {(part: import("../parts/state.js").Visit, filter: string) => {action: () => any, view: () => any}} open
 */
function openFiltered(visit, title, verb, open) {
  const value = visit.params.filter || "#";
  let part = visit.openPart();
  let content = open(part, value);
  const onsubmit = (/** @type {any} */ event) => {
    event.preventDefault();
    const filter = event.target.elements.filter.value;
    visit.setParams({ filter });
    part.leave();
    part = visit.openPart();
    content = open(part, filter);
  };
  return () =>
    h(
      "section.stream.topics",
      { key: title, "aria-label": title },
      h("h2.hidden", title),
      h(
        "form.tools",
        { onsubmit },
        h("input.mono", { name: "filter", value, required: true, spellcheck: "false", "aria-label": "Topic filter" }),
        h("button", { type: "submit" }, verb),
        content.action(),
      ),
      content.view(),
    );
}

/** Returns the view of a list in which one message can be open. @param {{action?: (message: any) => any, onfocus?: () => void}} options */
function messageList({ action, onfocus }) {
  let opened;
  const row = (/** @type {any} */ message) => {
    const { topic, time, key = topic } = message;
    const isOpen = opened === key;
    const onclick = () => {
      opened = isOpen ? null : key;
      // Safari does not focus a button on a click.
      onfocus?.();
      redraw();
    };
    return h(
      "li",
      { key, class: isOpen ? "open" : null },
      h(
        "button.entry",
        { type: "button", onclick, onfocus, "aria-expanded": isOpen, "data-row": true },
        h("span.body", visible(topic)),
        h("span.body", payloadView(message, isOpen)),
        time && h("time", clock(time, 6)),
      ),
      isOpen && detailView(message, action?.(message)),
    );
  };
  return (/** @type {any[]} */ messages, /** @type {string} */ empty) =>
    messages.length ? h("ul", messages.map(row)) : h("p.empty", empty);
}

/** @param {any} message @param {boolean} isOpen */
function payloadView({ payload, isBase64, bytes: size }, isOpen) {
  if (!size) return h("span.quiet", "empty");
  const body = isOpen ? payload : payload.slice(0, PREVIEW_CHARS);
  const isTruncated = body !== payload || size > PAYLOAD_BYTES_MAX;
  return [
    isBase64 && h("span.quiet", "base64 "),
    messageBody({ body, bodyEncoding: "text", isTruncated }, { isIndented: isOpen }),
  ];
}

/** @param {any} message @param {any} action */
function detailView({ payload, bytes: size, qos, retain, owner }, action) {
  return h(
    "div.detail",
    facts("pairs", [
      ["Publisher", owner && ownerLink(owner)],
      ["QoS", `${qos}${retain ? ", retained" : ""}`],
      ["Size", bytes(size)],
    ]),
    h("div.actions", size > 0 && size <= PAYLOAD_BYTES_MAX && copyButton(payload, "Copy the payload"), action),
  );
}
