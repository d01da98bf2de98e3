// The columns of the device list: their choice, their order, and their export.

import { button, deviceLink } from "../parts/controls.js";
import { exportCsv } from "../parts/csv.js";
import { connectionState } from "../parts/device_state.js";
import { openForm } from "../parts/dialog.js";
import { ago, command, count, visible } from "../parts/format.js";
import { valueView } from "../parts/query_pages.js";
import { h } from "../parts/render.js";
import { findPaths } from "../parts/search.js";
import { hasRole } from "../parts/state.js";
import { compareProperties, leaves, valueAt } from "../parts/twin.js";

/** @typedef {import("./device_results.js").Results} Results */
/** @typedef {{label: string, paths: string[], view: (twin: any) => any, isUnsorted?: boolean}} Column */

/** Names become part of a query, and devices choose those of their properties. */
const NAME = /^[\p{L}\p{N}_$-]+(\.[\p{L}\p{N}_$-]+)*$/u;
const OFFERS_MAX = 24;
/** @type {Record<string, Column>} */
const STANDARD = {
  deviceId: { label: "Device", paths: ["deviceId"], view: ({ deviceId }) => deviceLink(deviceId, true) },
  connectionState: {
    label: "Connection",
    paths: ["connectionState", "status", "trouble.kind", "trouble.cause"],
    view: connectionState,
  },
  "trouble.since": {
    label: "Trouble began",
    paths: ["trouble.since"],
    view: ({ trouble }) => (trouble ? ago(trouble.since) : "–"),
  },
  "trouble.address": {
    label: "Address of trouble",
    paths: ["trouble.address"],
    view: ({ trouble }) => trouble?.address ?? "–",
  },
  lastActivityTime: { label: "Last activity", paths: ["lastActivityTime"], view: (twin) => ago(twin.lastActivityTime) },
  twin: { label: "Twin", paths: [], view: twinState, isUnsorted: true },
  tags: { label: "Tags", paths: ["tags"], view: tagsView, isUnsorted: true },
};

/** The chosen columns, or else those that suit the search. @param {Results} results */
function listNames({ visit, names, condition }) {
  if (!hasRole("operator")) return ["deviceId", "connectionState", "lastActivityTime"];
  const ofTrouble = condition.includes("trouble.") ? ["trouble.since", "trouble.address"] : [];
  const usual = ["connectionState", ...ofTrouble, ...names, "lastActivityTime", "twin", "tags"];
  return [...new Set(["deviceId", ...(visit.params.columns?.split(",") ?? usual)])].filter((name) => NAME.test(name));
}

/** @param {Results} results @returns {Column[]} */
export function listColumns(results, names = listNames(results)) {
  return names.map((name) => {
    if (Object.hasOwn(STANDARD, name)) return STANDARD[name];
    const paths = findPaths(name, results.indexedTags);
    const view = (/** @type {any} */ twin) =>
      valueView(paths.map((path) => valueAt(twin, path)).find((it) => it !== undefined));
    return { label: name, paths, view };
  });
}

/** A heading that sorts: up, down, and not at all. @param {Column} column @param {Results} results @param {(sort: string) => void} choose */
export function headingView({ label, paths, isUnsorted }, { rows, sort }, choose) {
  if (isUnsorted || !hasRole("operator")) return label;
  // A short name can mean a tag or a property.
  const path = paths.find((it) => rows.some((twin) => valueAt(twin, it) !== undefined)) ?? paths[0];
  const [arrow, name, next] = paths.includes(sort)
    ? ["↑", `${label}, ascending`, `-${sort}`]
    : paths.includes(sort.slice(1))
      ? ["↓", `${label}, descending`, ""]
      : ["↕", `Sort by ${label}`, path];
  return button([label, h("span", arrow)], () => choose(next), { name, style: next === path ? "sort" : "sort on" });
}

/** @param {Results} results */
export function listCommand(results, names = results.visit.params.columns && listNames(results)) {
  const columns =
    names &&
    listColumns(results, names)
      .flatMap(({ paths }) => paths)
      .join(",");
  return command("device list", [], { where: results.condition, columns, sort: results.sort });
}

/** @param {Results} results */
export function chooseColumns(results) {
  const current = listNames(results);
  const seen = results.rows.flatMap(({ tags, properties }) => [...leaves({ tags, ...properties }).keys()]);
  const offers = [...new Set(seen)].filter((name) => name.includes(".") && NAME.test(name)).slice(0, OFFERS_MAX);
  const names = [...new Set([...Object.keys(STANDARD), ...current, ...offers.sort()])].slice(1);
  const options = Object.fromEntries(listColumns(results, names).map(({ label }, at) => [names[at], label]));
  const read = ({ chosen, more }) => [...chosen, ...more.split(/[\s,]+/).filter(Boolean)];
  openForm({
    title: "Choose the columns",
    text: "The address of the page keeps your choice, so you can bookmark or share it.",
    fields: [
      { name: "chosen", label: "Columns", type: "checkboxes", options, value: current },
      {
        name: "more",
        label: "Other tags or properties",
        hint: "Such as tags.site, reported.battery, desired.interval",
      },
    ],
    submit: "Show",
    command: (values) => listCommand(results, read(values)),
    run: async (values) => {
      const wrong = read(values).find((name) => !NAME.test(name));
      if (wrong) throw new Error(`\`${wrong}\` is not a valid name. Use one such as \`tags.site\`.`);
      results.visit.setParams({ columns: read(values).join(",") });
      return "";
    },
  });
}

/** @param {Results} results @param {number} [total] */
export function exportDevices(results, total) {
  const toName = (/** @type {string} */ path) => path.replace(/[[\]]/g, "");
  const paths = new Set([
    ...listColumns(results).flatMap((it) => it.paths),
    results.sort.replace(/^-/, "") || "deviceId",
  ]);
  const columns = [...paths].map((path) => (path.includes(".") ? `${path} AS [[${toName(path)}]]` : path));
  const query = `SELECT ${columns.join(", ")} FROM devices${results.where()}`;
  exportCsv({ query, noun: "device", total, sort: toName(results.sort) });
}

/** @param {any} twin */
function twinState(twin) {
  const wanted = compareProperties(twin).filter(({ desired }) => desired !== undefined);
  const pending = wanted.filter(({ differs }) => differs).length;
  if (pending) return h("span.warn-text", `${count(pending, "change")} pending`);
  const isSilent = wanted.length > 0 && wanted.every(({ reported }) => reported === undefined);
  return h("span.quiet", isSilent ? "not reported" : "in sync");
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
