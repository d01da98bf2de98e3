// Everything between one device and the hub, the newest entry first.

import { call, path } from "../parts/api.js";
import { button, copyButton, facts, failure, segmented, waiting } from "../parts/controls.js";
import { bytes, clock, count, messageBody, number, visible } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, now, redraw } from "../parts/state.js";

/** Of telemetry, and of all other entries. Each has its own list, so that a flood of telemetry does not displace a method call. */
const ENTRIES_MAX = 200;
/** The hub sends at most 50 messages in a response, so a page gets at most 250 per second. */
const PAUSE_SECONDS = 0.2;
/** For each kind: its label, its tab, and whether it goes to the device. */
const KINDS = {
  telemetry: ["Telemetry", "telemetry"],
  upload: ["File", "telemetry"],
  reported: ["Reported", "twin"],
  desired: ["Desired", "twin", true],
  twinRead: ["Twin", "twin", true],
  method: ["Method", "commands", true],
  response: ["Response", "commands"],
  command: ["Message", "commands", true],
  settlement: ["Settled", "commands"],
  connection: ["Connection", "connection"],
  gap: ["Gap", "connection"],
};
const TABS = { all: "All", telemetry: "Telemetry", twin: "Twin", commands: "Commands", connection: "Connection" };

export class Stream {
  /** @type {any[]} */
  #telemetry = [];
  /** @type {any[]} */
  #others = [];
  /** The entries at the moment of the pause. @type {any[] | null} */
  #frozen = null;
  /** The id of the entry that shows its details. */
  #open = "";
  /** When the hub last left entries out, and how many in total. */
  #omitted = { time: 0, count: 0 };
  /** The search for stored messages: where it continues, whether it runs, and its error. @type {any} */
  #earlier = {};
  #controller = new AbortController();
  /** Rows do not change, so each is described once. */
  #rows = new WeakMap();
  /** @type {import("../parts/state.js").Resource} */
  #live;

  /**
   * @param {import("../parts/state.js").Visit} visit @param {string} id
   * @param {import("../parts/state.js").Resource} log the device log @param {(kind: string) => void} onEntry
   */
  constructor(visit, id, log, onEntry) {
    this.visit = visit;
    this.id = id;
    this.log = log;
    this.onEntry = onEntry;
    this.initialFilter = visit.params.filter;
    this.#restart();
    this.#loadEarlier(20);
  }

  /** The hub applies the filter, so that it finds rare messages in a flood. */
  #restart() {
    this.#controller.abort();
    this.#controller = new AbortController();
    let after;
    const load = async (/** @type {AbortSignal} */ signal) => {
      const activity = await call("GET", path`/devices/${this.id}/activity`, {
        query: { after, contains: this.visit.params.filter },
        signal,
      });
      after = activity.next;
      this.#take(activity);
      return true;
    };
    this.#live = this.visit.poll(load, PAUSE_SECONDS, this.#controller.signal);
  }

  /** @param {{entries: any[], omitted: number, hasGap: boolean}} activity */
  #take({ entries, omitted, hasGap }) {
    const time = new Date(now()).toISOString();
    if (hasGap)
      this.#add([
        { kind: "gap", time, number: time, text: "The recording has started again. Entries before it may be missing." },
      ]);
    if (omitted && !this.visit.params.filter)
      this.#omitted = { time: Date.now(), count: this.#omitted.count + omitted };
    this.#add(entries.toReversed());
    new Set(entries.map(({ kind }) => kind)).forEach((kind) => this.onEntry(kind));
  }

  /** A message can come from the recording and from a log. @param {any[]} entries the newest first */
  #add(entries, max = ENTRIES_MAX) {
    const all = [...this.#telemetry, ...this.#others];
    const numbers = new Set(all.map((it) => it.number));
    // Equal messages of one millisecond share a key. Only the recording tells them apart, by their numbers.
    const keys = new Set(all.filter((it) => !it.number || !entries[0]?.number).map((it) => it.key));
    const fresh = entries.filter((it) => !(it.number && numbers.has(it.number)) && !(it.key && keys.has(it.key)));
    fresh.forEach((it, index) => (it.id = it.number ?? `${it.key}-${index}`));
    const merge = (/** @type {any[]} */ known, /** @type {boolean} */ isTelemetry) =>
      sortByTime([...fresh.filter((it) => (it.kind === "telemetry") === isTelemetry), ...known]).slice(
        0,
        Math.max(max, known.length),
      );
    this.#telemetry = merge(this.#telemetry, true);
    this.#others = merge(this.#others, false);
  }

  /** @param {number} top */
  async #loadEarlier(top) {
    const { before } = this.#earlier;
    this.#earlier = { before, isLoading: true };
    redraw();
    try {
      const oldest = this.#telemetry.at(-1)?.time;
      const query = { deviceId: this.id, top, before: before && before < (oldest ?? "9") ? before : oldest };
      const page = await call("GET", "/messages", { query, signal: this.visit.signal });
      const messages = page.messages.filter(({ source }) => source === "DeviceMessages");
      this.#add(messages, Math.min(5 * ENTRIES_MAX, this.#telemetry.length + messages.length));
      this.#earlier = { before: page.before, isComplete: !page.before };
      this.#frozen &&= this.#list();
    } catch (error) {
      this.#earlier = { before, error };
    }
    redraw();
  }

  togglePause() {
    this.#frozen = this.#frozen ? null : this.#list();
    this.#open = "";
    redraw();
  }

  /** Rows that move cannot be read or chosen. */
  #pause() {
    this.#frozen ??= this.#list();
    redraw();
  }

  #list() {
    const connections = (this.log.data?.entries ?? []).map((it) => ({
      kind: "connection",
      id: `${it.firstTime} ${it.cause} ${it.event}`,
      time: it.time,
      moduleId: it.moduleId,
      fix: it.fix,
      address: it.address,
      [it.problem ? "error" : "text"]: it.message + (it.count > 1 ? ` (${count(it.count, "time")})` : ""),
    }));
    return sortByTime([...this.#telemetry, ...this.#others, ...connections.toReversed()]);
  }

  view() {
    const { tab = "all", filter = "" } = this.visit.params;
    const has = (/** @type {any} */ it) =>
      [it.body, it.text, it.error, it.messageId, it.properties?.map((pair) => pair.join("="))].join(" ").toLowerCase();
    // The hub has seen the whole body.
    const matches = (/** @type {any} */ it) =>
      !filter || (it.isTruncated && it.number) || has(it).includes(filter.toLowerCase());
    const entries = (this.#frozen ?? this.#list()).filter(
      (it) => (tab === "all" || KINDS[it.kind]?.[1] === tab) && matches(it),
    );
    const oninput = (/** @type {any} */ event) => {
      this.visit.setParams({ filter: event.target.value.trim() });
      this.#telemetry = this.#telemetry.filter((it) => !it.isTruncated || !it.number);
      this.#restart();
    };
    const { before, isLoading, isComplete, error } = this.#earlier;
    const status = this.#frozen
      ? "Paused. New entries appear when you continue."
      : Date.now() - this.#omitted.time < 3000
        ? `Live. The device sends more than a page can show: ${number(this.#omitted.count)} entries are left out. The filter sees all.`
        : this.#live.error || this.#live.isOld
          ? "Not live."
          : this.#live.data
            ? "Live"
            : "Starting…";
    return h(
      "section.stream",
      { "aria-label": "Activity" },
      h("h2.hidden", "Activity"),
      h(
        "div.tools",
        h("input", {
          id: "filter",
          type: "search",
          "aria-label": "Filter the activity",
          placeholder: "Filter",
          value: this.initialFilter,
          oninput,
        }),
        segmented("Kind", TABS, tab, (chosen) => this.visit.setParams({ tab: chosen })),
        button(this.#frozen ? "Continue" : "Pause", () => this.togglePause()),
      ),
      h("p.status", status),
      this.#live.error && failure(this.#live.error),
      entries.length
        ? h(
            "ul",
            { onfocusin: () => this.#pause() },
            entries.map((entry) => this.#rowView(entry)),
          )
        : h(
            "p.empty",
            filter || tab !== "all"
              ? "Nothing matches yet."
              : "Nothing has happened yet. Messages, twin changes and method calls appear here at once.",
          ),
      h(
        "div.more",
        isLoading
          ? waiting("Searching for earlier messages…")
          : [
              error && failure(error),
              isComplete
                ? h("span.quiet", "The hub stores no earlier message.")
                : button("Earlier messages", () => (this.#pause(), this.#loadEarlier(100)), { style: "small" }),
              before && h("span.quiet", `searched back to ${clock(before, 6)}`),
            ],
      ),
    );
  }

  /** @param {any} entry */
  #rowView(entry) {
    const isOpen = this.#open === entry.id;
    if (!isOpen && this.#rows.has(entry)) return this.#rows.get(entry);
    const [label, , isDown] = KINDS[entry.kind] ?? [entry.kind];
    const onclick = () => {
      this.#open = this.#open === entry.id ? "" : entry.id;
      this.#pause();
    };
    const row = h(
      "li",
      { key: entry.id, class: isOpen ? "open" : null },
      h(
        "button.entry",
        { type: "button", onclick, "aria-expanded": isOpen, "data-row": true },
        h("time", clock(entry.time, 9)),
        h("span.kind", { class: isDown ? "down" : null }, isDown && "↓ ", label),
        h(
          "span.body",
          entry.moduleId && h("span.quiet", `${entry.moduleId}: `),
          entry.error && h("span.bad-text", visible(entry.error), " "),
          entry.text && h("span.note", visible(entry.text), " "),
          entry.body && messageBody(entry, { isIndented: isOpen }),
        ),
      ),
      isOpen && this.#detailView(entry),
    );
    if (!isOpen) this.#rows.set(entry, row);
    return row;
  }

  /** @param {any} entry */
  #detailView({ key, messageId, properties = [], body, bytes: size, isTruncated, address: from, fix }) {
    return h(
      "div.detail",
      facts("pairs", [
        ["Message id", messageId && h("code", visible(messageId))],
        ...properties.map(([name, value]) => [visible(name), h("code", visible(value ?? "null"))]),
        ["Size", size > 0 && bytes(size)],
        ["Address", from],
        ["What to do", fix],
      ]),
      h(
        "div.actions",
        key && h("a.link", { href: address("message", { device: this.id, key }) }, "Where did it go?"),
        body && !isTruncated && copyButton(body, "Copy the body"),
      ),
    );
  }
}

/** Entries of the same millisecond keep their order. @param {any[]} entries */
function sortByTime(entries) {
  return entries.sort((a, b) => (a.time < b.time ? 1 : a.time > b.time ? -1 : 0));
}
