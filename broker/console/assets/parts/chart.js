// The figures of the hub or of a device over time, as rows on a common axis.

import { clock, number, visible } from "./format.js";
import { h } from "./render.js";
import { redraw } from "./state.js";

const WIDTH = 720;
const HEIGHT = 46;
/** The axis starts with five minutes, and grows in steps, so that it does not change with each point. */
const SPAN_MINUTES = [5, 10, 20, 40, 60, 120, 240, 480, 720];
/** The points of a day are too far apart for the shortest spans. */
const STEPS_MIN = 20;

/** Where the pointer is, from 0 to 1. The rows then show the figures of that time. @type {number | null} */
let pointer = null;

/**
 * @param {any} history the response of `GET /status/history`
 * @param {{name: string, label: string, note: any, value: number, unit?: string, isBad?: boolean}[]} rows
 * @param {{time: string, text: string}[]} marks the newest first
 */
export function chart(history, rows, marks) {
  const { stepSeconds, points, figures } = history;
  const end = Date.parse(history.time) / 1000;
  const needed = Math.max(points.length ? end - points[0][0] : 0, STEPS_MIN * stepSeconds);
  const seconds = Math.min(history.seconds, 60 * (SPAN_MINUTES.find((minutes) => minutes * 60 >= needed) ?? Infinity));
  const place = (/** @type {number} */ time) => Math.min(1, Math.max(0, 1 - (end - time) / seconds));
  const pointed = pointer !== null && points.find(([time]) => Math.abs(place(time) - pointer) * seconds <= stepSeconds);
  const rowView = ({ name, label, note, value, unit = "", isBad = false }) => {
    const index = figures.indexOf(name);
    const values = points.map(([, all]) => all[index]);
    const top = Math.max(...values, 0);
    // The line has a gap where the hub did not run.
    const runs = [];
    points.forEach(([time], at) => {
      if (!at || time - points[at - 1][0] > 2 * stepSeconds) runs.push([]);
      const y = (HEIGHT - 1 - (values[at] / (top || 1)) * (HEIGHT - 4)).toFixed(1);
      runs.at(-1).push([(place(time) * WIDTH).toFixed(1), y], [(place(time + stepSeconds / 2) * WIDTH).toFixed(1), y]);
    });
    const line = runs.map((run) => `M${run.join("L")}`).join("");
    const area = runs.map((run) => `M${run[0][0]},${HEIGHT}L${run.join("L")}V${HEIGHT}z`).join("");
    const range = values.length ? `between ${number(Math.min(...values))} and ${number(top)}` : "no history yet";
    return h(
      "div.row",
      { key: name, class: isBad ? "bad" : null },
      h("div.label", label, h("small", note)),
      plotView(`${label}: ${range}`, h("path.area", { d: area }), h("path.stroke", { d: line })),
      h(
        "div.now",
        number(pointed ? pointed[1][index] : value),
        h("small", unit),
        h("small.peak", top >= Math.max(value, 0.1) && `peak ${number(top)}`),
      ),
    );
  };
  const recent = marks.filter(({ time }) => end - Date.parse(time) / 1000 < seconds);
  const lines = pointed ? [{ time: pointed[0] * 1000, text: "" }] : recent;
  const markView = ({ time, text }, index) => {
    const at = place(new Date(time).getTime() / 1000);
    return h(
      "div.mark",
      { class: at > 0.7 ? "late" : null, style: { "--at": at } },
      index === 0 && h("span", `${clock(time)} ${text}`),
    );
  };
  // Five parts give whole minutes for each span.
  const ticks = [5, 4, 3, 2, 1].map((fifth) => h("span", clock((end - (seconds * fifth) / 5) * 1000)));
  return h("div.pulse", rows.map(rowView), lines.map(markView), h("div.axis", h("div", ticks, h("span", "now"))));
}

/** Measurements, each on a scale from its lowest to its highest value. @param {[string, number[][]][]} rows names with times in ms and values */
export function seriesChart(rows) {
  const end = Math.max(...rows.map(([, points]) => points.at(-1)[0]));
  const span = Math.max(1000, ...rows.map(([, points]) => end - points[0][0]));
  const timeAt = (/** @type {number} */ share) => end - (1 - share) * span;
  const distance = (/** @type {number[]} */ [time]) => Math.abs(time - timeAt(pointer ?? 1));
  const rowView = (/** @type {[string, number[][]]} */ [name, points]) => {
    const values = points.map(([, value]) => value);
    const [low, high] = [Math.min(...values), Math.max(...values)];
    const place = (/** @type {number[]} */ [time, value]) => {
      // The difference of two huge numbers can be infinite, but not that of their halves.
      const share = high / 2 > low / 2 ? (value / 2 - low / 2) / (high / 2 - low / 2) : 0.5;
      return `${((1 - (end - time) / span) * WIDTH).toFixed(1)},${(HEIGHT - 4 - share * (HEIGHT - 8)).toFixed(1)}`;
    };
    const nearest = points.reduce((best, it) => (distance(it) <= distance(best) ? it : best));
    const range = low === high ? `always ${measurement(low)}` : `${measurement(low)} to ${measurement(high)}`;
    return h(
      "div.row",
      { key: name },
      h("div.label", h("code.cut", visible(name)), h("small", range)),
      plotView(
        `${visible(name)}: ${range}`,
        h("path.stroke", { d: `M${points.map(place).join("L")}` }),
        h("path.stroke.dot", { d: `M${place(nearest)}h0` }),
      ),
      h("div.now", measurement(nearest[1]), h("small.peak", clock(nearest[0], 6))),
    );
  };
  const ticks = [0, 1, 2, 3].map((third) => h("span", clock(timeAt(third / 3), span < 600_000 ? 6 : 4)));
  return h("div.pulse.series", rows.map(rowView), h("div.axis", h("div", ticks)));
}

/** Keeps the decimals that `number` drops. @param {number} value */
function measurement(value) {
  const isExtreme = value !== 0 && (Math.abs(value) >= 1e7 || Math.abs(value) < 1e-3);
  return isExtreme ? value.toExponential(2) : value.toLocaleString("en-US", { maximumSignificantDigits: 7 });
}

/** @param {string} label @param {...any} paths */
function plotView(label, ...paths) {
  const point = (/** @type {any} */ event) => {
    const { left, width } = event.currentTarget.getBoundingClientRect();
    pointer = event.type === "pointerleave" ? null : (event.clientX - left) / width;
    redraw();
  };
  const frame = { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img" };
  return h("svg", { ...frame, "aria-label": label, onpointermove: point, onpointerleave: point }, paths);
}
