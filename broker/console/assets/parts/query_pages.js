// The results of a query, one page at a time. A query can read all devices, so nothing here repeats it by itself.

import { readRows } from "./api.js";
import { button, failure, waiting } from "./controls.js";
import { colored, number, visible } from "./format.js";
import { h } from "./render.js";
import { redraw } from "./state.js";

const PAGE_ROWS = 50;
const CELL_CHARS_MAX = 300;

/** @param {string} query @param {AbortSignal} signal */
export function queryPages(query, signal) {
  /** @type {{starts: string[], rows: any[], next: string}} */
  let page;
  let error, loading;
  // Groups arrive all at once, and there can be 10,000.
  let skipped = 0;
  const load = async (/** @type {string[]} */ starts) => {
    loading?.abort();
    loading = new AbortController();
    redraw();
    try {
      const options = { body: { query }, size: PAGE_ROWS, next: starts.at(-1), seconds: 300, keepsNumbers: true };
      const until = AbortSignal.any([signal, loading.signal]);
      page = { starts, ...(await readRows("POST", "/devices/query", { ...options, signal: until })) };
      error = null;
    } catch (thrown) {
      if (thrown.name === "AbortError") return;
      error = thrown;
    }
    loading = null;
    redraw();
  };
  const turn = (/** @type {number} */ step) => {
    if (page.rows.length <= PAGE_ROWS) return load(step > 0 ? [...page.starts, page.next] : page.starts.slice(0, -1));
    skipped += step * PAGE_ROWS;
    redraw();
  };
  const pageView = (/** @type {(rows: any[]) => any} */ rowsView) => {
    const rows = page.rows.slice(skipped, skipped + PAGE_ROWS);
    const before = (page.starts.length - 1) * PAGE_ROWS + skipped;
    const hasMore = page.next || skipped + PAGE_ROWS < page.rows.length;
    const range = rows.length ? `${number(before + 1)} to ${number(before + rows.length)}` : "The list ends here.";
    return [
      (!before || rows.length > 0) && rowsView(rows),
      (before > 0 || hasMore) &&
        h(
          "div.pager",
          h("span", { role: "status" }, loading ? "Loading…" : range),
          h(
            "div.actions",
            button("Previous", () => turn(-1), { style: "small", reason: before ? null : "This is the first page." }),
            button("Next", () => turn(1), { style: "small", reason: hasMore ? null : "This is the last page." }),
          ),
        ),
    ];
  };
  load([null]);
  return {
    refresh: () => load(page?.starts ?? [null]),
    /** @param {(rows: any[]) => any} rowsView */
    view: (rowsView) => [error && failure(error), page ? pageView(rowsView) : !error && waiting("Loading…")],
  };
}

/** The names in these rows, in the order of the query. @param {string} query @param {any[]} rows */
export function listColumns(query, rows) {
  const selected = query.split(/\sfrom\s/i)[0].split(",");
  const order = selected.map((it) => it.trim().match(/\[\[([^\]]*)]]$|\w*$/)).map((it) => it[1] ?? it[0]);
  order.push("deviceId", "moduleId", "jobId", "status", "connectionState", "lastActivityTime", "tags");
  const rank = (/** @type {string} */ name) => (order.includes(name) ? order.indexOf(name) : order.length);
  return [...new Set(rows.flatMap(Object.keys))].sort((a, b) => rank(a) - rank(b));
}

/** Any value of a twin, in a cell. @param {any} value */
export function valueView(value) {
  if (value === undefined) return h("span.quiet", "–");
  const text = (typeof value === "string" ? value : JSON.stringify(value)).slice(0, CELL_CHARS_MAX);
  return h("span.cut", typeof value === "string" ? visible(text) : colored(text));
}
