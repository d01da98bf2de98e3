// The sessions on free topics, and one session with its subscriptions. Clients choose all client ids and filters.

import { call, queryString, readAfter, readOptional } from "../parts/api.js";
import { button, crumbs, facts, head, problemBox, recordList, section, state, whenLoaded } from "../parts/controls.js";
import { confirmDeletion } from "../parts/dialog.js";
import { command, count, duration, number, visible } from "../parts/format.js";
import { pagedRows, searchedList } from "../parts/paging.js";
import { h } from "../parts/render.js";
import { address, go, hasRole } from "../parts/state.js";

const COUNTED_MAX = 1000;

/** Links `account:NAME` and `device:ID` to their pages. Shows other names as they are. @param {string} who */
export function ownerLink(who) {
  const [, page, id] = who.match(/^(account|device):(.+)/) ?? [];
  return page ? h("a.link.mono", { href: address(page, { id }) }, visible(who)) : h("code", visible(who));
}

/** @param {string | undefined} owner @param {{size: number, signal: AbortSignal}} page */
function readSessions(owner, page) {
  return readAfter("/topics/sessions", (it) => `${it.owner}/${it.clientId}`, { ...page, query: { owner } });
}

/** Counts for the `effect` of a form. @param {string} who as in a rule @param {AbortSignal} signal */
export async function countSessions(who, signal) {
  const [, kind, name] = who.match(/^(account|device|group)[s:](.*)/);
  const isGroup = kind === "group";
  const accounts = isGroup ? (await call("GET", "/accounts", { signal })).value : [];
  const members = new Set(accounts.filter(({ groups }) => groups.includes(name)).map((it) => `account:${it.name}`));
  const { rows, next } = await readSessions(name && !isGroup ? who : undefined, { size: COUNTED_MAX, signal });
  const found = rows.filter(({ owner }) => (isGroup ? members.has(owner) : owner.startsWith(kind)));
  const waiting = found.reduce((sum, it) => sum + it.queuedMessages, 0);
  return `${next ? "at least " : ""}${count(found.length, "session")} with ${count(waiting, "waiting message")}`;
}

/** @param {import("../parts/state.js").Visit} visit @param {string} [owner] */
export function openSessions(visit, owner) {
  const list = pagedRows(visit, (page) => readSessions(owner, page));
  const row = (/** @type {any} */ it) => ({
    key: `${it.owner}/${it.clientId}`,
    href: address("topic-session", { owner: it.owner, id: it.clientId }),
    cells: [
      h("span.cut", visible(it.clientId)),
      sessionState(it),
      h("span.wrap", ownerLink(it.owner)),
      it.subscriptionCount > 0 && [
        h("code.cut", visible(it.subscriptions[0].filter)),
        it.subscriptionCount > 1 && h("small", `and ${number(it.subscriptionCount - 1)} more`),
      ],
      number(it.queuedMessages),
      droppedView(it),
    ],
  });
  const columns = ["Client id", "State", "Owner", "Subscriptions", ">Waiting", ">Dropped"];
  return () =>
    section(
      "Sessions",
      null,
      list.view((rows) => recordList("Sessions", columns, rows.map(row), "No client has a session.")),
    );
}

/** @param {any} session */
function sessionState({ connected, members, expirySeconds }) {
  if (members != null) return state(connected ? "good" : "off", count(members, "member"), !connected && ", offline");
  return connected ? state("good", "Connected") : state("off", `Offline, ends in ${duration(expirySeconds)}`);
}

/** @param {any} session */
function droppedView({ droppedMessages }) {
  return h(droppedMessages ? "span.bad-text" : "span", number(droppedMessages));
}

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function topicSession(visit) {
  const { owner = "", id = "" } = visit.params;
  const url = `/topics/session${queryString({ owner, clientId: id })}`;
  const found = visit.poll((signal) => readOptional(url, signal), 3);
  const parent = address("topics");
  const list = searchedList("Search subscriptions", ({ filter }) => [filter]);
  const isShared = owner === "shared";
  const line = command("topic session delete", [owner, id]);
  const remove = () =>
    confirmDeletion({
      kind: "session",
      name: visible(id),
      text: "Its connection is closed. The client can connect again at once, and must then subscribe again.",
      effect: async (signal) => {
        const { subscriptionCount, queuedMessages } = await call("GET", url, { signal });
        return `This deletes ${count(subscriptionCount, "subscription")} and ${count(queuedMessages, "waiting message")}.`;
      },
      command: line,
      run: () => call("DELETE", url).then(() => go(parent)),
    });
  const view = (/** @type {any} */ it) => {
    const title = [isShared ? "The shared subscription " : "The session ", h("span.mono", visible(id))];
    if (!it) return head([title, " does not exist."]);
    const afterwards = it.expirySeconds ? `Stays for ${duration(it.expirySeconds)}` : "Ends";
    return [
      head(
        [title, ` has ${it.queuedMessages ? count(it.queuedMessages, "waiting message") : "no waiting message"}.`],
        sessionState(it),
        !isShared && button("Delete…", remove, { role: "operator", style: "danger", command: line }),
      ),
      it.droppedMessages > 0 &&
        problemBox(
          `The hub has dropped ${count(it.droppedMessages, "message")} for it.`,
          "This happens when too many wait, when they expire, or when no rule allows them any more.",
        ),
      facts("facts.wrap", [
        ["Owner", !isShared && ownerLink(owner)],
        ["Address", it.address],
        ["After a disconnect", it.connected && !isShared && afterwards],
        ["Topic of its will", it.willTopic && h("code", visible(it.willTopic))],
        ["Partition", it.partition],
      ]),
      section("Subscriptions", list.field(), list.view(it.subscriptions, subscriptionsView)),
    ];
  };
  return {
    title: visible(id),
    parent,
    command: () => command("topic session show", [owner, id]),
    view: () => [crumbs([["Topics", parent]], id), whenLoaded(found, view)],
  };
}

/** @param {any[]} subscriptions */
function subscriptionsView(subscriptions) {
  const row = ({ filter, qos }) => ({
    key: filter,
    href: hasRole("operator") && address("topics", { tab: "live", filter: stripShare(filter) }),
    cells: [h("span.wrap", visible(filter)), `QoS ${qos}`],
  });
  return recordList("Subscriptions", ["Filter", ">Delivery"], subscriptions.map(row), "It has no subscription.");
}

/** Removes `$share/GROUP/`. @param {string} filter */
export function stripShare(filter) {
  return filter.replace(/^\$share\/[^/]+\//, "");
}
