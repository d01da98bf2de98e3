// Saves all results of a query as a file for spreadsheets.

import { runQuery } from "./api.js";
import { openForm } from "./dialog.js";
import { command, count, number, visible } from "./format.js";
import { listColumns } from "./query_pages.js";

/** The hub reads all results again for each sorted page of 1,000 rows. */
const SORTED_ROWS_MAX = 5000;

/** @param {{query: string, noun: string, total?: number, sort?: string}} results */
export function exportCsv({ query, noun, total, sort }) {
  const orderBy = total <= SORTED_ROWS_MAX && sort;
  openForm({
    title: `Export ${total == null ? `all ${noun}s` : count(total, noun)}`,
    text: [
      "The CSV file has the results of all pages. Keep this dialog open until it is saved.",
      sort && !orderBy && ` A file with more than ${number(SORTED_ROWS_MAX)} rows is not sorted.`,
    ],
    submit: "Export",
    command: () => command("query", [query], { sort: orderBy, csv: true }),
    run: async (_values, { signal, report }) => {
      const pages = [];
      let columns = [],
        done = 0,
        next = null;
      do {
        const page = await runQuery(query, { query: { orderBy }, next, signal, keepsNumbers: true });
        // The hub omits missing values, so a later page can add a column.
        columns = [...new Set([...columns, ...listColumns(query, page.rows)])];
        const lines = page.rows.map((row) =>
          toLine(columns.map((name) => (Object.hasOwn(row, name) ? row[name] : ""))),
        );
        pages.push({ lines, width: columns.length });
        done += lines.length;
        report(total == null ? count(done, noun) : `${number(done)} of ${count(total, noun)}`);
        next = page.next;
      } while (next);
      const texts = pages.map(({ lines, width }) =>
        lines.map((line) => `${line}${",".repeat(columns.length - width)}\r\n`).join(""),
      );
      // Excel reads UTF-8 only after a byte order mark.
      save(`${noun}s.csv`, [`\ufeff${toLine(columns)}\r\n`, ...texts]);
      return `Exported ${count(done, noun)}.`;
    },
  });
}

/** @param {any[]} values */
function toLine(values) {
  return values.map((value) => toCell(value ?? "")).join(",");
}

/** Devices choose some of the texts, and a spreadsheet must not run them as formulas (OWASP, "CSV Injection"). @param {any} value */
function toCell(value) {
  const text = visible(typeof value === "string" ? value.replace(/^(?=\s*[=+\-@])/, "'") : JSON.stringify(value));
  return /[",;\n\t]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}

/** @param {string} name @param {string[]} texts */
function save(name, texts) {
  const href = URL.createObjectURL(new Blob(texts, { type: "text/csv" }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
