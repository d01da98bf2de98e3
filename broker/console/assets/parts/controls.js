// The elements that several pages use.

import { queryString } from "./api.js";
import { number, sentence, visible } from "./format.js";
import { h } from "./render.js";
import { address, announce, go, hasRole } from "./state.js";

/**
 * A button. Without the role it is not shown. With a `reason` it does nothing and says why. The line at the bottom shows
 * its `command` while it has the focus.
 * @param {any} label @param {() => any} action
 * @param {{role?: string, style?: string, command?: string, reason?: string, name?: string, pressed?: boolean}} options
 */
export function button(label, action, { role, style, command, reason, name, pressed } = {}) {
  if (role && !hasRole(role)) return null;
  const onclick = async () => {
    try {
      await (reason ? announce(reason) : action());
    } catch (error) {
      if (error.name !== "AbortError") announce(error.message);
    }
  };
  const aria = { "aria-disabled": reason ? true : null, "aria-label": name, "aria-pressed": pressed };
  return h("button", { type: "button", class: style, onclick, title: reason, "data-command": command, ...aria }, label);
}

/** @param {string | (() => string)} text @param {string} name for screen readers */
export function copyButton(text, name) {
  const copy = async () => {
    await navigator.clipboard.writeText(typeof text === "string" ? text : text());
    announce("Copied.");
  };
  return button("Copy", copy, { style: "small", name });
}

/** Text to copy. @param {string} text @param {string} name */
export function snippet(text, name) {
  return h("div.snippet", h("pre", text), copyButton(text, `Copy ${name}`));
}

/** A state is always a shape and a word. @param {"good" | "off" | "warn" | "bad"} kind @param {...any} text */
export function state(kind, ...text) {
  return h(`span.state.${kind}`, h("span", text));
}

/** @param {string} id @param {boolean} isRow whether j and k stop here */
export function deviceLink(id, isRow = false) {
  return h("a.link.mono", { href: address("device", { id }), "data-row": isRow }, id);
}

/** The heading of a page. @param {any} title @param {any} [text] @param {...any} actions */
export function head(title, text, ...actions) {
  return h("div.head", h("div", h("h1", { tabindex: -1 }, title), text && h("p", text)), h("div.actions", actions));
}

/** The path to a detail page. @param {string[][]} parents each with its label and its address @param {string} id */
export function crumbs(parents, id) {
  return h(
    "p.crumbs",
    parents.map(([label, href]) => [h("a.link", { href }, label), " / "]),
    h("code", visible(id)),
  );
}

/**
 * Links to the parts of a page, at `?tab=NAME`. A click keeps the rest of the page and the focus.
 * @param {import("./state.js").Visit} visit
 * @param {Record<string, {label: string, role?: string, open?: (visit: any, shared: any) => () => any}>} all
 * @param {{counts?: Record<string, number>, current?: string, onChoice?: () => void}} options
 */
export function tabs(visit, all, { counts = {}, current = currentTab(visit, all), onChoice } = {}) {
  const links = Object.entries(all).map(([name, { label, role = "viewer" }], index) => {
    const tab = index > 0 && name;
    const onclick = (/** @type {MouseEvent} */ event) => {
      if (event.ctrlKey || event.metaKey || event.shiftKey) return;
      event.preventDefault();
      event.stopPropagation();
      visit.setParams({ tab });
      onChoice?.();
    };
    const href = location.pathname + queryString({ id: visit.params.id, tab });
    const total = counts[name] > 0 && h("span.quiet", ` ${number(counts[name])}`);
    return hasRole(role) && h("a", { href, onclick, "aria-current": name === current ? "page" : null }, label, total);
  });
  return h("nav.tabs", { "aria-label": "Parts of this page" }, links);
}

/**
 * Returns the view of the current tab. Its `open` starts its requests and returns its view; they end with the next tab.
 * @param {import("./state.js").Visit} visit @param {Parameters<typeof tabs>[1]} all @param {any} [shared] data of the whole page
 */
export function tabContent(visit, all, shared) {
  let name, part, view;
  return () => {
    if (name !== currentTab(visit, all)) {
      name = currentTab(visit, all);
      part?.leave();
      part = visit.openPart();
      view = all[name].open(part, shared);
    }
    return view();
  };
}

/** The tab in the address, or else the first. @param {import("./state.js").Visit} visit @param {Parameters<typeof tabs>[1]} all */
export function currentTab({ params }, all) {
  const names = Object.keys(all).filter((name) => hasRole(all[name].role ?? "viewer"));
  return names.includes(params.tab) ? params.tab : names[0];
}

/** @param {string} title @param {any} actions @param {...any} content */
export function section(title, actions, ...content) {
  return h(
    "section",
    { key: title, "aria-label": title },
    h("header", h("h2", title), h("div.actions", actions)),
    content,
  );
}

/**
 * A column whose name starts with ">" is for numbers. One that starts with "~" is named only for screen readers.
 * @param {string} name @param {any[]} columns @param {{key?: string, class?: string, cells: any[]}[]} rows
 * @param {any} [empty] replaces a table without rows
 */
export function table(name, columns, rows, empty) {
  if (!rows.length && empty) return h("p.empty", empty);
  const align = columns.map((column) => (/^[>~]/.test(column) ? "n" : null));
  const labels = columns.map((column) => (typeof column === "string" && column.replace(/^>|^~.*/, "")) || null);
  const title = (/** @type {any} */ column) =>
    typeof column !== "string"
      ? column
      : column.startsWith("~")
        ? h("span.hidden", column.slice(1))
        : column.replace(/^>/, "");
  return h(
    "div.scroll",
    { role: "group", "aria-label": name, tabindex: 0 },
    h(
      "table",
      h(
        "thead",
        h(
          "tr",
          columns.map((column, index) => h("th", { scope: "col", class: align[index] }, title(column))),
        ),
      ),
      h(
        "tbody",
        rows.map(({ cells, ...props }, row) =>
          h(
            "tr",
            { key: row, ...props },
            cells.map((cell, index) =>
              h("td", { key: index, class: align[index], "data-label": labels[index] }, [cell]),
            ),
          ),
        ),
      ),
    ),
  );
}

/**
 * A `table` of things with a name and a state, which are its first two columns. A row with `href` opens that page. On a phone,
 * the other columns move below these two.
 * @param {string} name @param {string[]} columns @param {{key?: string, href?: string, cells: any[]}[]} rows @param {any} [empty]
 */
export function recordList(name, columns, rows, empty) {
  const linked = rows.map(({ href, ...row }) => {
    if (!href) return row;
    const [id, ...rest] = row.cells;
    // Selecting a text also ends with a click.
    const onclick = (/** @type {any} */ event) => {
      if (!event.target.closest("a, button") && getSelection().isCollapsed) go(href);
    };
    return { ...row, class: "opens", onclick, cells: [h("a.link.mono", { href, "data-row": true }, [id]), ...rest] };
  });
  return h("div.records", table(name, columns, linked, empty));
}

/** The cause of a problem and its fix, below the heading of a detail page. @param {any} cause @param {any} fix @param {any} [action] */
export function problemBox(cause, fix, action) {
  return h(
    "ul.problems",
    h("li", state("bad", h("span.hidden", "problem")), h("div", h("p", cause), fix && h("p", fix)), action),
  );
}

/** Names with their values. Pairs without a value are left out. @param {string} style @param {any[][]} pairs */
export function facts(style, pairs) {
  const present = pairs.filter(([, value]) => value != null && value !== "" && value !== false);
  return (
    present.length > 0 &&
    h(
      `dl.${style}`,
      present.map(([name, value]) => h("div", h("dt", [name]), h("dd", [value]))),
    )
  );
}

/** A choice of one. @param {string} name @param {Record<string, string>} labels @param {string} chosen @param {(value: string) => void} choose */
export function segmented(name, labels, chosen, choose) {
  const choices = Object.entries(labels).map(([value, label]) =>
    button(label, () => choose(value), { pressed: value === chosen }),
  );
  return h("div.segmented", { role: "group", "aria-label": name }, choices);
}

/** @param {...any} text */
export function waiting(...text) {
  return h("p.waiting", { role: "status" }, h("span", text));
}

/** @param {Error} error */
export function failure(error) {
  if (error.message.includes("requires version"))
    return h("p.empty", { role: "status" }, "This is available when the upgrade of the hub is finalized.");
  return h("p.failure", { role: "alert" }, sentence(error.message));
}

/** The view of data that may not have arrived. @param {import("./state.js").Resource} resource @param {(data: any) => any} view */
export function whenLoaded(resource, view) {
  if (resource.data !== undefined) return [view(resource.data), missingNodesView(resource.data?.missingNodes)];
  return resource.error ? failure(resource.error) : waiting("Loading…");
}

/** Says which nodes are not part of a response. @param {{node: number}[]} missing */
function missingNodesView(missing = []) {
  return missing.map(({ node }) => h("p.quiet", `Node ${node} did not answer, so its part is missing.`));
}

/** @param {string} role @param {string} what */
export function needsRole(role, what) {
  return h("p.empty", `${what} the role ${role}. Ask an owner of this hub for it.`);
}
