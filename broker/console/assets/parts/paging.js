// Lists of any length, one page at a time.

import { call, readRows } from "./api.js";
import { button, whenLoaded } from "./controls.js";
import { hasWords, number } from "./format.js";
import { h } from "./render.js";
import { redraw } from "./state.js";

const PAGE_ROWS = 25;
const RELOAD_SECONDS = 5;
const FOUND_ROWS_MAX = 100;

/**
 * Keeps one page of a list current. The list must continue with the header `x-ms-continuation`.
 * @param {import("./state.js").Visit} visit @param {string} method @param {string} url
 */
export function pagedList(visit, method, url) {
  return pagedRows(visit, (page) => readRows(method, url, page));
}

/**
 * The same for a response with its rows in `member`, and a `continuation`. It can be empty although more follow.
 * @param {import("./state.js").Visit} visit @param {string} url @param {string} member @param {Record<string, any>} query @param {number} [seconds]
 */
export function continuedList(visit, url, member, query, seconds) {
  const read = async ({ size, next, signal }) => {
    const rows = [];
    const missing = new Map();
    do {
      const page = await call("GET", url, { query: { ...query, top: size - rows.length, continuation: next }, signal });
      rows.push(...page[member]);
      page.missingNodes?.forEach((it) => missing.set(it.node, it));
      next = page.continuation;
    } while (next && rows.length < size);
    return { rows, next, missingNodes: [...missing.values()] };
  };
  return pagedRows(visit, read, seconds);
}

/**
 * @param {import("./state.js").Visit} visit
 * @param {(page: {size: number, next: string | null, signal: AbortSignal}) => Promise<{rows: any[], next: string | null}>} read
 * @param {number} seconds between reloads; Infinity for a list that is costly to read
 */
export function pagedRows(visit, read, seconds = RELOAD_SECONDS) {
  let first;
  /** The tokens of all pages up to the wanted one, because the hub only pages forward. */
  let wanted = [null];
  const resource = visit.poll(async (signal) => {
    const starts = wanted;
    const page = await read({ size: PAGE_ROWS, next: starts.at(-1), signal });
    if (starts.length === 1) first = page.rows[0];
    return { starts, ...page };
  }, seconds);
  // The buttons stay on the first and the last page, so that they keep the focus.
  const turnButton = (/** @type {string} */ label, /** @type {string[]} */ starts, /** @type {string} */ reason) => {
    const turn = () => {
      wanted = starts;
      resource.refresh();
      redraw();
    };
    return button(label, turn, { style: "small", reason });
  };
  const pagerView = ({ starts, rows, next }) => {
    const before = (starts.length - 1) * PAGE_ROWS;
    const range = rows.length ? `${number(before + 1)} to ${number(before + rows.length)}` : "The list ends here.";
    return h(
      "div.pager",
      h("span", { role: "status" }, starts === wanted ? range : "Loading…"),
      h(
        "div.actions",
        turnButton("Previous", starts.slice(0, -1), before ? null : "This is the first page."),
        turnButton("Next", [...starts, next], next ? null : "This is the last page."),
      ),
    );
  };
  return {
    /** The first row of the first page. */
    get first() {
      return first;
    },
    /** The number of rows, if they all fit on the first page. @returns {number | undefined} */
    get total() {
      const page = resource.data;
      return page?.starts.length === 1 && !page.next ? page.rows.length : undefined;
    },
    /** @param {(rows: any[]) => any} rowsView */
    view: (rowsView) =>
      whenLoaded(resource, (page) => {
        const isFirst = page.starts.length === 1;
        return [(isFirst || page.rows.length > 0) && rowsView(page.rows), (!isFirst || page.next) && pagerView(page)];
      }),
  };
}

/**
 * A list that the hub sends as a whole. The page shows its start, and a field to search the rest.
 * @param {string} label @param {(row: any) => string[]} wordsOf
 */
export function searchedList(label, wordsOf) {
  let search = "";
  const oninput = (/** @type {any} */ event) => {
    search = event.target.value;
    redraw();
  };
  return {
    field: () => h("input", { type: "search", value: search, oninput, "aria-label": label, placeholder: "Search" }),
    /** @param {any[]} rows @param {(rows: any[]) => any} rowsView */
    view: (rows, rowsView) => {
      const found = search ? rows.filter((row) => hasWords(wordsOf(row).join(" "), search)) : rows;
      if (search && !found.length) return h("p.empty", "Nothing matches this search.");
      const rest = found.length - FOUND_ROWS_MAX;
      return [
        rowsView(found.slice(0, FOUND_ROWS_MAX)),
        rest > 0 && h("p.pager", `Search to find ${number(rest)} more.`),
      ];
    },
  };
}
