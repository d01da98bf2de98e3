// The numbers in the telemetry of one device.

import { call, path } from "../parts/api.js";
import { seriesChart } from "../parts/chart.js";
import { button, failure, section } from "../parts/controls.js";
import { clock, command } from "../parts/format.js";
import { h } from "../parts/render.js";
import { redraw } from "../parts/state.js";

const PAGE_MESSAGES = 300;
const POINTS_MAX = 6000;
const ROWS_AT_FIRST = 3;
/** A device can invent new names in each message. */
const ROWS_MAX = 40;
/** Each request searches an event log. So the chart reloads only after a new message, and at most this often. */
const RELOAD_MS = 30_000;

/** @param {import("../parts/state.js").Visit} visit @param {string} id */
export function deviceChart(visit, id) {
  /** @type {[string, number[][]][]} */
  let rows = [];
  let before, error, isLoading, hasNews, showsEarlier;
  let reloadTime = 0;
  const load = async (/** @type {string} */ end = null) => {
    if (isLoading) return;
    [isLoading, hasNews, showsEarlier] = [true, false, Boolean(end)];
    redraw();
    try {
      const query = { before: end, top: PAGE_MESSAGES };
      const page = await call("GET", path`/devices/${id}/series`, { query, signal: visit.signal });
      const series = new Map(end ? rows : []);
      for (const [name, points] of Object.entries(page.series))
        series.set(name, [...points, ...(series.get(name) ?? [])].slice(0, POINTS_MAX));
      [rows, before, error] = [[...series].slice(0, ROWS_MAX), page.before, null];
    } catch (thrown) {
      error = thrown;
    }
    isLoading = false;
    redraw();
  };
  const view = () => {
    if (hasNews && !isLoading && !showsEarlier && Date.now() >= reloadTime) {
      reloadTime = Date.now() + RELOAD_MS;
      load();
    }
    const showsAll = visit.params.charts === "all";
    const toggle = () => visit.setParams({ charts: !showsAll && "all" });
    const options = { style: "small", command: command("message chart", [id]) };
    const none = `No stored message ${before ? `since ${clock(before)} ` : ""}has a JSON body with numbers.`;
    return section(
      "Charts",
      [
        isLoading && h("span.quiet", "Loading…"),
        rows.length > ROWS_AT_FIRST &&
          button(showsAll ? "Show fewer" : `Show ${rows.length - ROWS_AT_FIRST} more`, toggle, options),
        before && button("Earlier values", () => load(before), options),
        button("Newest values", () => load(), options),
      ],
      error && failure(error),
      rows.length
        ? seriesChart(showsAll ? rows : rows.slice(0, ROWS_AT_FIRST))
        : before !== undefined && h("p.quiet", none),
    );
  };
  load();
  return { view, refresh: () => (hasNews = true) };
}
