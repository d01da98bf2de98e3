// The changes of the hub and its devices, with their authors.

import { head, recordList, segmented, state } from "../parts/controls.js";
import { ago, clock, command, visible } from "../parts/format.js";
import { continuedList } from "../parts/paging.js";
import { h } from "../parts/render.js";
import { address } from "../parts/state.js";

const KINDS = { "": "All", hub: "Hub", device: "Devices", twin: "Twins and methods", backup: "Backups" };
const RECENT_MAX = 6;

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function changes(visit) {
  let part, list;
  const filter = () => ({ kind: visit.params.kind, contains: visit.params.q });
  const search = (/** @type {Record<string, string>} */ params) => {
    visit.setParams(params);
    part?.leave();
    part = visit.openPart();
    list = listChanges(part, filter());
  };
  search({});
  const onsubmit = (/** @type {any} */ event) => {
    event.preventDefault();
    search({ q: event.target.elements.q.value.trim() });
  };
  const view = () => {
    const { kind = "", q } = visit.params;
    const noun = kind || q ? "matching change" : "change";
    const time = list.first && ago(list.first.time).replace("now", "just now");
    return [
      head(
        time ? `The last ${noun} was ${time}.` : list.total === 0 ? `There is no ${noun}.` : "Changes",
        "The hub records who changed its settings, routes, rollouts, keys and devices.",
        segmented("Kind", KINDS, kind, (chosen) => search({ kind: chosen })),
        h(
          "form.actions",
          { onsubmit },
          h("input", {
            name: "q",
            value: q,
            "aria-label": "Search the changes",
            placeholder: "A word, id or person",
          }),
          h("button", { type: "submit" }, "Search"),
        ),
      ),
      changesView(
        list,
        q ? "Try a shorter text, or another kind." : "Changes appear here as people and programs make them.",
      ),
    ];
  };
  return { title: "Changes", command: () => command("changes", [], filter()), view };
}

/** A search can read all changes, so it is not repeated. @param {import("../parts/state.js").Visit} visit @param {{kind?: string, contains?: string}} filter */
export function listChanges(visit, filter) {
  return continuedList(visit, "/changes", "changes", filter, filter.contains ? Infinity : undefined);
}

/** @param {ReturnType<typeof listChanges>} list @param {string} empty */
export function changesView(list, empty) {
  const row = (/** @type {any} */ it) => ({
    cells: [
      h("span.wrap", summaryView(it)),
      clock(it.time, 6),
      describeAuthor(it),
      it.address && h("a.link", { href: address("address", { id: it.address }) }, it.address),
    ],
  });
  return list.view((rows) => recordList("Changes", ["Change", "Time", "By", ">From"], rows.map(row), empty));
}

/** For the overview. @param {any[]} recent */
export function recentChangesView(recent) {
  if (!recent.length) return h("p.empty", "The hub has recorded no change of its settings yet.");
  return h(
    "ul.changes",
    recent
      .slice(0, RECENT_MAX)
      .map((it) => h("li", h("time", clock(it.time)), h("div", summaryView(it), h("small", describeAuthor(it))))),
  );
}

/** @param {any} change */
function summaryView({ summary, isUncertain }) {
  return [
    h("span.summary", visible(summary)),
    isUncertain && h("small", state("warn", "The request failed, but may have taken effect.")),
  ];
}

/** People can often choose their name, but not their account. @param {any} change */
function describeAuthor({ person, subject: account, policy }) {
  if (person) return visible(person === account ? person : `${person} (${account})`);
  return policy ? `policy ${visible(policy)}` : "the hub itself";
}
