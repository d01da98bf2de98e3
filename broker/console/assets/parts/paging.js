// Lists of any length, one page at a time.

import { readRows } from "./api.js";
import { button, whenLoaded } from "./controls.js";
import { number } from "./format.js";
import { h } from "./render.js";
import { redraw } from "./state.js";

const PAGE_ROWS = 25;
const RELOAD_SECONDS = 5;

/**
 * Keeps one page of a list current. The list must continue with the header `x-ms-continuation`.
 * @param {import("./state.js").Visit} visit @param {string} method @param {string} url
 */
export function pagedList(visit, method, url) {
  /** The tokens of all pages up to the wanted one, because the hub only pages forward. */
  let wanted = [null];
  const resource = visit.poll(async (signal) => {
    const starts = wanted;
    return { starts, ...(await readRows(method, url, { size: PAGE_ROWS, next: starts.at(-1), signal })) };
  }, RELOAD_SECONDS);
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
