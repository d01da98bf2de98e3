// Which devices have this problem?

import { button, facts, failure, head, tabContent, table, tabs, waiting } from "../parts/controls.js";
import { clock, count, number, visible } from "../parts/format.js";
import { h } from "../parts/render.js";
import { EXAMPLES, isDeviceId, isOtherQuery, parseSearch, readQuery } from "../parts/search.js";
import { address, app, hasRole, redraw } from "../parts/state.js";
import { bulkButtons } from "./bulk.js";
import { chooseColumns, exportDevices, headingView, listColumns, listCommand } from "./device_columns.js";
import { createDevice } from "./device_forms.js";
import { openQuery } from "./device_query.js";
import { Results } from "./device_results.js";
import { openSenders } from "./senders.js";
import { countTroubles, openTroubles, pollTroubles } from "./troubles.js";

const TABS = {
  list: { label: "List", open: openList },
  troubles: { label: "Troubles", open: openTroubles },
  senders: { label: "Senders", open: openSenders },
  query: { label: "Query", open: openQuery, role: "operator" },
};
/** Each button writes its word into the search box, which teaches the words. */
const FILTERS = {
  "is:connected": "Connected",
  "is:offline": "Offline",
  "is:refused": "Refused",
  "is:failing": "Failing",
  "silent:1d": "Silent for a day",
  "is:disabled": "Disabled",
};
/** Up to this many devices, reading all of them is quick enough to search while people type. */
const SMALL_HUB = 20_000;
/** Devices that a query reads in a second (docs/reference/measurements.md). */
const SCAN_RATE = 300_000;
const TYPING_MS = 200;
const GROUPS_MAX = 6;

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function devices(visit) {
  // Each tab sets its own command.
  const shared = { troubles: pollTroubles(visit), command: () => "ironhub device list" };
  const content = tabContent(visit, TABS, shared);
  const toggle = () =>
    /** @type {HTMLElement} */ (document.activeElement.closest("tr")?.querySelector("input"))?.click();
  return {
    title: "Devices",
    command: () => shared.command(),
    keys: [
      ["s", "search", () => document.getElementById("search")?.focus()],
      ["j k", "move"],
      ["x", "select", toggle],
      ["n", "new device", () => hasRole("owner") && createDevice()],
    ],
    view: () => [
      head(
        describe(app.status.data, shared.troubles.data),
        null,
        button("Create device…", createDevice, {
          role: "owner",
          style: "primary",
          command: "ironhub device create ID",
        }),
      ),
      tabs(visit, TABS, { counts: { troubles: countTroubles(shared.troubles.data) } }),
      content(),
    ],
  };
}

/** @param {any} status @param {any} troubles */
function describe(status, troubles) {
  const total = status?.devices?.total;
  if (!total) return total === 0 ? "No device is registered." : "Devices";
  const verb = (/** @type {number} */ amount) => (amount === 1 ? "is" : "are");
  const connected = troubles?.connected ?? status.figures.connected;
  const problems = ["refused", "failing"].flatMap((kind) => {
    const amount = countTroubles(troubles, kind);
    return amount ? [`${number(amount)} ${verb(amount)} ${kind}`] : [];
  });
  const first = `${number(connected)} of ${count(total, "device")} ${verb(connected)} connected.`;
  return problems.length ? `${first} ${problems.join(", and ")}.` : first;
}

/** @param {import("../parts/state.js").Visit} visit @param {any} shared */
function openList(visit, shared) {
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
    if (hasRole("operator") && isOtherQuery(text))
      return visit.setParams({ tab: "query", query: text.trim(), q: null });
    visit.setParams({ q: text.trim() });
    selected.clear();
    isAllSelected = false;
    results?.stop();
    results = new Results(visit, text.trim(), indexedTags());
  };
  const searchFor = (/** @type {string} */ words) => {
    text = /** @type {HTMLInputElement} */ (document.getElementById("search")).value = words;
    search();
  };
  const sortBy = (/** @type {string} */ sort) => {
    visit.setParams({ sort });
    results.reorder(sort);
  };
  const countResults = () => results.count ?? (results.text === "" ? total() : undefined);
  const isCheap = () => {
    if (visit.params.sort && total() > SMALL_HUB) return false;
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
    const found = countResults();
    const onsubmit = (/** @type {Event} */ event) => (event.preventDefault(), search());
    const placeholder = hasRole("operator")
      ? "An id, site:lyon, firmware<4.3, silent:2h, or a query"
      : "The start of an id";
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
    const columns = listColumns(results);
    const headings = [
      mayAct && checkbox(ids, "Select this page"),
      ...columns.map((it) => headingView(it, results, sortBy)),
    ];
    const rows = results.rows.map((twin) => ({
      key: twin.deviceId,
      class: isSelected(twin.deviceId) ? "on" : null,
      cells: [
        mayAct && checkbox([twin.deviceId], `Select ${twin.deviceId}`),
        ...columns.map((column) => column.view(twin)),
      ].slice(mayAct ? 0 : 1),
    }));
    return h("div.list", table("Devices", headings.filter(Boolean), rows));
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
    const all = countResults();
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
  const toolsView = () => [
    h(
      "div.tools",
      filtersView(text, searchFor),
      h(
        "div.actions",
        results.sort && button("Stop sorting", () => sortBy(""), { style: "small" }),
        button("Columns…", () => chooseColumns(results), { style: "small" }),
        button("Export…", () => exportDevices(results, countResults()), {
          style: "small",
          reason: results.rows.length ? null : "There are no results.",
        }),
      ),
    ),
    h("div.tools", helpView(), groupsView(visit, results)),
  ];
  const view = () => {
    // A search needs the indexes, which the status names. The plain list does not wait for them.
    if (!isStarted && (initial === "" || app.status.data || app.status.error)) {
      isStarted = true;
      search();
    }
    if (!results) return waiting("Loading…");
    return [
      searchView(),
      hasRole("operator") && toolsView(),
      results.error && failure(results.error),
      results.isLoading && waiting("Searching…"),
      results.rows.length > 0
        ? [rowsView(), pagerView()]
        : !results.isLoading && !results.error && [emptyView(), results.starts.length > 1 && pagerView()],
      (isAllSelected || selected.size > 0) && bulkView(),
    ];
  };
  shared.command = () => (results ? listCommand(results) : "ironhub device list");
  return view;
}

/** @param {string} text the search @param {(text: string) => void} search */
function filtersView(text, search) {
  // The words cannot be combined with the query language.
  const words = readQuery(text) === null ? text.split(" ") : [];
  const others = words.filter((word) => !Object.hasOwn(FILTERS, word) && !/^(cause|silent):/.test(word));
  const filter = ([word, label]) => {
    const pressed = words.includes(word);
    return button(label, () => search([...others, pressed ? "" : word].join(" ").trim()), { style: "small", pressed });
  };
  return h("div.actions.states", { role: "group", "aria-label": "States" }, Object.entries(FILTERS).map(filter));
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
