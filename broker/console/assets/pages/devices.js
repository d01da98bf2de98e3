// Which devices have this problem?

import { call, runQuery } from "../parts/api.js";
import { button, deviceLink, facts, failure, head, state, table, waiting } from "../parts/controls.js";
import { ago, clock, colored, command, count, number, visible } from "../parts/format.js";
import { h } from "../parts/render.js";
import { EXAMPLES, findPaths, isDeviceId, oneOf, parseSearch, readQuery } from "../parts/search.js";
import { address, app, hasRole, now, redraw } from "../parts/state.js";
import { compareProperties, leaves, valueAt } from "../parts/twin.js";
import { bulkButtons } from "./bulk.js";
import { createDevice } from "./device_forms.js";

const PAGE_ROWS = 50;
/** Up to this many devices, reading all of them is quick enough to search while people type. */
const SMALL_HUB = 20_000;
/** Devices that a query reads in a second (docs/reference/measurements.md). */
const SCAN_RATE = 300_000;
const TYPING_MS = 200;
const GROUPS_MAX = 6;

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function devices(visit) {
  const initial = visit.params.q ?? "";
  const selected = new Set();
  let text = initial,
    isAllSelected = false,
    timer,
    isStarted = false;
  /** @type {Results} */
  let results;
  const indexedTags = () => app.status.data?.indexedTags ?? [];
  const total = () => app.status.data?.devices?.total;

  const search = () => {
    clearTimeout(timer);
    visit.setParams({ q: text.trim() });
    selected.clear();
    isAllSelected = false;
    results?.stop();
    results = new Results(visit, text.trim(), indexedTags());
  };
  const isCheap = () => {
    try {
      const { prefix, index } = parseSearch(text, indexedTags());
      // Half of a condition is no error.
      return prefix !== null || index !== null || (total() <= SMALL_HUB && readQuery(text) === null);
    } catch {
      return false;
    }
  };
  const oninput = (/** @type {any} */ event) => {
    text = event.target.value;
    clearTimeout(timer);
    if (isCheap()) timer = setTimeout(() => visit.signal.aborted || search(), TYPING_MS);
    redraw();
  };
  const select = (/** @type {string[]} */ ids, /** @type {boolean} */ isSelected) => {
    if (isAllSelected) results.rows.forEach(({ deviceId }) => selected.add(deviceId));
    isAllSelected = false;
    ids.forEach((id) => (isSelected ? selected.add(id) : selected.delete(id)));
    redraw();
  };

  const searchView = () => {
    const isPending = text.trim() !== results.text && !isCheap();
    const cost =
      total() > SMALL_HUB ? `reads all ${number(total())} devices, about ${Math.ceil(total() / SCAN_RATE)} s` : "";
    const found = results.count ?? (results.text === "" ? total() : null);
    const onsubmit = (/** @type {Event} */ event) => (event.preventDefault(), search());
    const placeholder = hasRole("operator") ? "An id, site:lyon, firmware<4.3, is:offline" : "The start of an id";
    return h(
      "form.search",
      { role: "search", onsubmit },
      h(
        "div.box",
        h("input", {
          id: "search",
          type: "search",
          "aria-label": "Search devices",
          value: initial,
          placeholder,
          autocomplete: "off",
          spellcheck: "false",
          oninput,
        }),
        h(
          "span.quiet",
          { role: "status" },
          found != null && !isPending && [h("strong", number(found)), total() != null && ` of ${number(total())}`],
        ),
      ),
      h(
        "div.query",
        h("code", isPending ? "Press Enter to search" : results.query),
        h("span", isPending ? cost : results.describeWork(cost)),
      ),
    );
  };
  const rowsView = () => {
    const ids = results.rows.map(({ deviceId }) => deviceId);
    const isSelected = (/** @type {string} */ id) => isAllSelected || selected.has(id);
    const checkbox = (/** @type {string[]} */ some, /** @type {string} */ name) =>
      h("input", {
        type: "checkbox",
        "aria-label": name,
        checked: some.every(isSelected),
        onchange: (event) => select(some, event.target.checked),
      });
    const mayAct = hasRole("operator");
    const columns = [
      mayAct && checkbox(ids, "Select this page"),
      "Device",
      "Connection",
      ...results.names,
      ">Last activity",
      mayAct && "Twin",
      mayAct && "Tags",
    ];
    const rows = results.rows.map((twin) => ({
      key: twin.deviceId,
      class: isSelected(twin.deviceId) ? "on" : null,
      cells: [
        mayAct && checkbox([twin.deviceId], `Select ${twin.deviceId}`),
        deviceLink(twin.deviceId, true),
        connectionState(twin),
        ...results.names.map((name) => [findValue(twin, name, indexedTags())]),
        ago(twin.lastActivityTime),
        ...(mayAct ? [twinState(twin), tagsView(twin)] : []),
      ].slice(mayAct ? 0 : 1),
    }));
    return h("div.list", table("Devices", columns.filter(Boolean), rows));
  };
  const emptyView = () => {
    if (results.text === "")
      return h(
        "p.empty",
        "This hub has no devices yet. Create one, or run ",
        h("code", "ironhub device simulate dev1 --create"),
        ".",
      );
    const other = (/** @type {string} */ q, /** @type {string} */ label) => [
      " ",
      h("a.link", { href: address("devices", { q }) }, label),
    ];
    return h(
      "p.empty",
      "No device matches.",
      results.isList && hasRole("operator") && other(`*${results.text}`, `Search for ids that contain ${results.text}`),
      !results.isList &&
        /^[^*\s]+:/.test(results.text) &&
        isDeviceId(results.text) &&
        other(`id:${results.text}`, "Search for it as an id"),
    );
  };
  const pagerView = () =>
    h(
      "div.pager",
      h("span", `Page ${results.starts.length}, as of ${clock(results.time, 6)}`),
      h(
        "div.actions",
        button("Search again", search, { style: "small" }),
        results.starts.length > 1 && button("Previous", () => results.turn(-1), { style: "small" }),
        results.next && button("Next", () => results.turn(1), { style: "small" }),
      ),
    );
  const bulkView = () => {
    const all = results.count ?? (results.text === "" ? total() : null);
    const selectAll = () => {
      isAllSelected = true;
      results.countAll();
    };
    const target = isAllSelected
      ? { condition: results.condition || "*", count: all }
      : { ids: [...selected], count: selected.size };
    const onDone = () => results.live?.refresh();
    return h(
      "div.bulk",
      { role: "group", "aria-label": "Selected devices" },
      h("strong", target.count == null ? "Counting…" : `${number(target.count)} selected`),
      !isAllSelected &&
        all !== selected.size &&
        button(`Select all ${all == null ? "results" : number(all)}`, selectAll, { style: "plain" }),
      target.count != null && bulkButtons(target, onDone),
      button("Clear", () => select([...selected, ...results.rows.map(({ deviceId }) => deviceId)], false), {
        style: "plain",
      }),
    );
  };
  const view = () => {
    // A search needs the indexes, which the status names. The plain list does not wait for them.
    if (!isStarted && (initial === "" || app.status.data || app.status.error)) {
      isStarted = true;
      search();
    }
    return [
      head(
        "Devices",
        null,
        button("Create device…", createDevice, {
          role: "owner",
          style: "primary",
          command: "ironhub device create ID",
        }),
      ),
      !results
        ? waiting("Loading…")
        : [
            searchView(),
            hasRole("operator") && h("div.tools", helpView(), groupsView(visit, results)),
            results.error && failure(results.error),
            results.isLoading && waiting(results.rows.length ? "Searching for more…" : "Searching…"),
            results.rows.length > 0
              ? [rowsView(), pagerView()]
              : !results.isLoading && !results.error && [emptyView(), results.starts.length > 1 && pagerView()],
            (isAllSelected || selected.size > 0) && bulkView(),
          ],
    ];
  };
  const toggle = () =>
    /** @type {HTMLElement} */ (document.activeElement.closest("tr")?.querySelector("input"))?.click();
  return {
    title: "Devices",
    command: () => (results?.condition ? command("query", [results.query]) : "ironhub device list"),
    keys: [
      ["s", "search", () => document.getElementById("search").focus()],
      ["j k", "move"],
      ["x", "select", toggle],
      ["n", "new device", () => hasRole("owner") && createDevice()],
    ],
    view,
  };
}

/** The results of one search, one page at a time. The members of a page are fixed, but their rows stay current. */
class Results {
  #controller = new AbortController();
  /** Ends the requests of the current page. */
  #page = new AbortController();
  /** @type {any[]} */
  rows = [];
  /** The start of each page up to the current one. @type {any[]} */
  starts = [null];
  /** @type {string[]} */
  names = [];
  isLoading = true;
  isList = false;
  condition = "";
  query = "";
  time = now();
  /** @type {any} */ error;
  /** @type {any} */ next;
  /** @type {any} */ search;
  /** @type {any} */ groups;
  /** @type {number} */ count;
  /** @type {number} */ milliseconds;
  /** @type {import("../parts/state.js").Resource} */ live;

  /** @param {import("../parts/state.js").Visit} visit @param {string} text @param {string[]} indexedTags */
  constructor(visit, text, indexedTags) {
    this.visit = visit;
    this.text = text;
    this.indexedTags = indexedTags;
    this.signal = AbortSignal.any([visit.signal, this.#controller.signal]);
    this.#attempt(() => this.#start());
  }

  stop() {
    this.#controller.abort();
  }

  /** @param {() => Promise<any>} work */
  async #attempt(work) {
    redraw();
    await work().catch((error) => {
      if (error.name !== "AbortError") [this.error, this.isLoading] = [error, false];
    });
    redraw();
  }

  async #start() {
    const start = performance.now();
    // Viewers cannot read twins, so all that they type is an id.
    this.search = parseSearch(hasRole("operator") || !this.text ? this.text : `id:${this.text}`, this.indexedTags);
    this.isList = this.search.prefix !== null;
    this.names = this.search.names;
    this.condition = await this.search.build(async (path) => {
      const { rows } = await this.#query(
        `SELECT ${path} AS v, COUNT() AS n FROM devices WHERE IS_STRING(${path}) GROUP BY ${path}`,
      );
      return rows.map(({ v }) => v);
    });
    this.query = `SELECT * FROM devices${this.#where()}`;
    await this.#load();
    this.milliseconds = performance.now() - start;
    if (!this.next) this.count = this.rows.length;
    else if (!this.isList) await this.countAll();
    if (this.visit.params.by) await this.group(this.visit.params.by);
  }

  #where() {
    return this.condition && ` WHERE ${this.condition}`;
  }

  /** @param {string} query */
  #query(query, options = {}) {
    return runQuery(query, { signal: this.signal, ...options });
  }

  /** @param {number} step */
  turn(step) {
    if (this.isLoading) return;
    step > 0 ? this.starts.push(this.next) : this.starts.pop();
    this.#attempt(() => this.#load());
  }

  async #load() {
    this.#page.abort();
    this.#page = new AbortController();
    const signal = AbortSignal.any([this.signal, this.#page.signal]);
    const start = this.starts.at(-1);
    [this.isLoading, this.error, this.time] = [true, null, now()];
    if (this.isList) {
      const { prefix } = this.search;
      const list = (/** @type {AbortSignal} */ signal) =>
        call("GET", "/devices", { query: { prefix, after: start, top: PAGE_ROWS + 1 }, signal });
      // A list is cheap, so it also shows new devices.
      const load = async (/** @type {AbortSignal} */ signal) => {
        const found = prefix === "" || isDeviceId(prefix) ? await list(signal) : [];
        const rows = found.slice(0, PAGE_ROWS);
        this.rows = hasRole("operator") ? await this.#readTwins(rows, signal) : rows;
        [this.next, this.time] = [found.length > PAGE_ROWS && rows.at(-1).deviceId, now()];
        if (!this.next && start === null) this.count = this.rows.length;
        return true;
      };
      await load(signal);
      this.#keepCurrent(load, signal);
    } else {
      [this.rows, this.next] = [[], start];
      do {
        const page = await this.#query(this.query, { size: PAGE_ROWS - this.rows.length, next: this.next, signal });
        [this.rows, this.next] = [[...this.rows, ...page.rows], page.next];
        redraw();
      } while (this.next && this.rows.length < PAGE_ROWS);
      this.rows.sort((a, b) => (a.deviceId < b.deviceId ? -1 : 1));
      this.#keepCurrent(async (signal) => (this.rows = await this.#readTwins(this.rows, signal)), signal);
    }
    this.isLoading = false;
  }

  /** @param {(signal: AbortSignal) => Promise<any>} load @param {AbortSignal} until */
  #keepCurrent(load, until) {
    let isFresh = true;
    this.live = this.visit.poll(async (signal) => (isFresh ? !(isFresh = false) : load(signal)), 5, until);
  }

  /** Deleted devices are left out. @param {any[]} rows @param {AbortSignal} signal */
  async #readTwins(rows, signal) {
    const twins = new Map();
    for (let next = null; rows.length > 0; ) {
      const page = await this.#query(`SELECT * FROM devices WHERE ${oneOf(rows.map(({ deviceId }) => deviceId))}`, {
        next,
        signal,
        seconds: 15,
      });
      page.rows.forEach((twin) => twins.set(twin.deviceId, twin));
      if (!(next = page.next)) break;
    }
    return rows.map(({ deviceId }) => twins.get(deviceId)).filter(Boolean);
  }

  countAll() {
    return this.#attempt(
      async () =>
        (this.count ??= (await this.#query(`SELECT COUNT() AS n FROM devices${this.#where()}`)).rows[0]?.n ?? 0),
    );
  }

  /** Counts the results for each value of a tag or property. @param {string} name */
  group(name) {
    const groups = (this.groups = name ? { name, rows: null } : null);
    return this.#attempt(async () => {
      if (!groups) return;
      const found = [];
      for (const path of findPaths(name, this.indexedTags)) {
        const { rows } = await this.#query(
          `SELECT ${path} AS v, COUNT() AS n FROM devices${this.#where()} GROUP BY ${path}`,
        );
        found.push(...rows.filter(({ v }) => v != null && typeof v !== "object"));
      }
      groups.rows = found.sort((a, b) => b.n - a.n);
    });
  }

  /** @param {string} cost the cost of reading all devices, if that takes time */
  describeWork(cost) {
    const path = this.isList ? "by id" : this.search?.index ? `index on ${this.search.index}` : cost || "no index";
    return this.milliseconds == null ? path : `${path}, ${number(Math.round(this.milliseconds))} ms`;
  }
}

function helpView() {
  return h(
    "details.help",
    h("summary", "How to search"),
    facts(
      "pairs",
      EXAMPLES.map(([example, meaning]) => [h("code", example), meaning]),
    ),
    h("p.quiet", "All words must match. Put quotes around values with spaces."),
  );
}

/** @param {import("../parts/state.js").Visit} visit @param {Results} results */
function groupsView(visit, results) {
  const onsubmit = (/** @type {any} */ event) => {
    event.preventDefault();
    visit.setParams({ by: event.target.querySelector("input").value.trim() });
    results.group(visit.params.by);
  };
  const { name, rows } = results.groups ?? {};
  const bar = ({ v, n }) => {
    const q =
      readQuery(results.text) !== null ? results.text : `${results.text} ${name}:${/\s/.test(v) ? `"${v}"` : v}`.trim();
    return h(
      "a",
      { href: address("devices", { q }), style: { "--share": n } },
      h("strong", visible(String(v))),
      number(n),
    );
  };
  const bars = !rows
    ? waiting("Counting…")
    : !rows.length
      ? h("span.quiet", `No result has ${name}.`)
      : h(
          "div.bars",
          rows.slice(0, GROUPS_MAX).map(bar),
          rows.length > GROUPS_MAX && h("span.quiet", `and ${count(rows.length - GROUPS_MAX, "other")}`),
        );
  return h(
    "form.breakdown",
    { onsubmit },
    h(
      "label",
      "Count by ",
      h("input", {
        value: visit.params.by,
        placeholder: "firmware",
        size: 10,
        pattern: "[\\w$.\\-]*",
        autocomplete: "off",
      }),
    ),
    name && bars,
  );
}

/** @param {any} device a twin or an identity */
export function connectionState({ status, statusReason, connectionState }) {
  if (status === "disabled")
    return state("warn", "Disabled ", statusReason && h("span.quiet", `“${visible(statusReason)}”`));
  return connectionState === "Connected" ? state("good", "Connected") : state("off", "Offline");
}

/** @param {any} twin @param {string} name @param {string[]} indexedTags */
function findValue(twin, name, indexedTags) {
  const value = findPaths(name, indexedTags)
    .map((path) => valueAt(twin, path))
    .find((it) => it !== undefined);
  return h(
    "span.cut",
    value === undefined ? "–" : typeof value === "string" ? visible(value) : colored(JSON.stringify(value)),
  );
}

/** @param {any} twin */
function twinState(twin) {
  const pending = compareProperties(twin).filter(({ differs }) => differs).length;
  return pending ? h("span.warn-text", `${count(pending, "change")} pending`) : h("span.quiet", "in sync");
}

/** @param {any} twin */
function tagsView({ tags }) {
  return h(
    "span.cut.quiet",
    visible(
      [...leaves(tags)]
        .slice(0, 4)
        .map(([name, value]) => `${name}: ${value.replace(/^"|"$/g, "")}`)
        .join(", "),
    ),
  );
}
