// Runs any query of the query language (docs/features/queries.md).

import { button, deviceLink, section, segmented, table } from "../parts/controls.js";
import { exportCsv } from "../parts/csv.js";
import { colored, command, shorten } from "../parts/format.js";
import { listColumns, queryPages, valueView } from "../parts/query_pages.js";
import { h } from "../parts/render.js";
import { isDeviceId } from "../parts/search.js";

const FIRST = "SELECT deviceId, connectionState, lastActivityTime, tags\nFROM devices";
const EXAMPLES = {
  "Count by firmware":
    "SELECT properties.reported.firmware, COUNT() AS devices\nFROM devices\nGROUP BY properties.reported.firmware",
  "Refusals by address":
    "SELECT trouble.address, trouble.cause, COUNT() AS devices\nFROM devices\nWHERE trouble.kind = 'refused'\nGROUP BY trouble.address, trouble.cause",
  "Without a tag": "SELECT deviceId, tags\nFROM devices\nWHERE NOT IS_DEFINED(tags.site)",
  Modules: "SELECT deviceId, moduleId, connectionState\nFROM devices.modules",
  "Failures of jobs": "SELECT *\nFROM devices.jobs\nWHERE status = 'failed'",
};

/** @param {import("../parts/state.js").Visit} visit @param {any} shared */
export function openQuery(visit, shared) {
  const { params } = visit;
  const initial = params.query || FIRST;
  const editor = () => /** @type {HTMLTextAreaElement} */ (document.getElementById("search"));
  let part, pages;
  const run = (/** @type {string} */ query) => {
    visit.setParams({ query });
    part?.leave();
    part = visit.openPart();
    pages = query && queryPages(query, part.signal);
  };
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    run(editor().value.trim());
  };
  const onkeydown = (/** @type {KeyboardEvent} */ event) => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) onsubmit(event);
  };
  const resultsView = (/** @type {any[]} */ rows) =>
    rows.length === 0
      ? h("p.empty", "The query has no results. Names of tags and properties are case-sensitive.")
      : section(
          "Results",
          [
            segmented("Form", { table: "Table", json: "JSON" }, params.form ?? "table", (form) =>
              visit.setParams({ form }),
            ),
            button("Export…", () => exportCsv({ query: params.query, noun: "row" }), { style: "small" }),
          ],
          params.form === "json" ? jsonView(rows) : tableView(params.query, rows),
        );
  run(params.query);
  shared.command = () => command("query", [params.query || FIRST]);
  return () => [
    h(
      "form.editor",
      { onsubmit },
      h("textarea.mono", { id: "search", "aria-label": "Query", rows: 5, spellcheck: "false", onkeydown }, initial),
      h(
        "div.actions",
        h("button.primary", { type: "submit", title: "Ctrl+Enter" }, "Run"),
        h("span.quiet", "or try"),
        Object.entries(EXAMPLES).map(([label, query]) =>
          button(label, () => run((editor().value = query)), { style: "small" }),
        ),
      ),
    ),
    pages
      ? pages.view(resultsView)
      : h("p.empty", "This is the query language of Azure IoT Hub. A query changes nothing."),
  ];
}

/** @param {string} query @param {any[]} rows */
function tableView(query, rows) {
  const names = listColumns(query, rows);
  if (!names.length) return h("p.empty", "These rows have none of the selected values.");
  const cell = (/** @type {string} */ name, /** @type {any} */ value) =>
    name === "deviceId" && typeof value === "string" && isDeviceId(value) ? deviceLink(value, true) : valueView(value);
  return table(
    "Rows",
    names.map((name) => h("span", name)),
    rows.map((row) => ({ cells: names.map((name) => cell(name, Object.hasOwn(row, name) ? row[name] : undefined)) })),
  );
}

/** @param {any[]} rows */
function jsonView(rows) {
  const text = rows.map((row) => shorten(JSON.stringify(row, null, 2))).join("\n");
  return h("pre.block", { tabindex: 0, role: "group", "aria-label": "Rows as JSON" }, colored(text));
}
