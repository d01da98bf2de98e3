// The accounts for free topics, and one account with its rules, sessions and log.

import { call, path, readOptional } from "../parts/api.js";
import { button, crumbs, facts, head, recordList, section, snippet, whenLoaded } from "../parts/controls.js";
import { command, count, quote, visible } from "../parts/format.js";
import { searchedList } from "../parts/paging.js";
import { h } from "../parts/render.js";
import { ACCOUNT_PREFIX, address, app } from "../parts/state.js";
import { accountButtons, createAccountButton } from "./account_forms.js";
import { logView } from "./topic_check.js";
import { editRule, rulesView } from "./topic_rules.js";
import { openSessions } from "./topic_sessions.js";

/** @param {import("../parts/state.js").Visit} visit */
export function openAccounts(visit) {
  const accounts = visit.poll(async (signal) => (await call("GET", "/accounts", { signal })).value, 10);
  const list = searchedList("Search accounts", ({ name, groups }) => [name, ...groups]);
  const row = ({ name, groups, wideFilters }) => ({
    key: name,
    href: address("account", { id: name }),
    cells: [name, h("span.wrap", groups.join(", ")), wideFilters ? "On" : "Off"],
  });
  const empty = "An account lets a client log in with a user name and a password.";
  return () =>
    section(
      "Accounts",
      [list.field(), createAccountButton("Create account…", visit.refresh)],
      whenLoaded(accounts, (all) =>
        list.view(all, (rows) => recordList("Accounts", ["Name", "Groups", "Wide filters"], rows.map(row), empty)),
      ),
    );
}

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function account(visit) {
  const { id = "" } = visit.params;
  const who = `account:${id}`;
  const found = visit.poll(async (signal) => (id ? readOptional(path`/accounts/${id}`, signal) : null), 5);
  // The log also has the refused logins of an account that does not exist.
  const log = visit.poll(
    (signal) => call("GET", path`/devices/${ACCOUNT_PREFIX + id}/log`, { query: { top: 30 }, signal }),
    3,
  );
  const sessionsView = openSessions(visit, who);
  const parent = address("topics", { tab: "accounts" });
  const view = (/** @type {any} */ it) => {
    const title = ["The account ", h("span.mono", visible(id))];
    if (!it) return head([title, " does not exist."], "Names are case-sensitive.");
    const filters = new Set(it.rules.flatMap(({ topics }) => topics)).size;
    return [
      head(
        [title, filters ? ` may use ${count(filters, "topic filter")}.` : " needs a rule before it can use a topic."],
        null,
        accountButtons(it, visit.refresh),
      ),
      facts("facts.wrap", [
        ["Host name", h("code", app.access.hostname)],
        ["User name", h("code", id)],
        ["Groups", it.groups.join(", ")],
        ["Wide filters", it.wideFilters ? "On" : "Off"],
      ]),
      section(
        "Rules",
        [
          h("a.button", { href: address("topics", { tab: "refusals", owner: who }) }, "Check a topic"),
          button("Add rule…", () => editRule(null, visit.refresh, { who }), { role: "owner" }),
        ],
        rulesView(it.rules, visit.refresh),
      ),
      log.data?.entries.length === 0 && exampleView(it),
      sessionsView(),
    ];
  };
  return {
    title: visible(id),
    parent,
    command: () => command("account show", [id]),
    view: () => [
      crumbs([["Topics", parent]], id),
      whenLoaded(found, view),
      section(
        "Log",
        null,
        whenLoaded(log, ({ entries }) => logView(entries)),
      ),
    ],
  };
}

/** @param {any} account */
function exampleView({ name, rules }) {
  const filters = rules.filter(({ allow }) => allow.includes("subscribe")).flatMap(({ topics }) => topics);
  const filter = filters.find((it) => !it.includes("{"));
  if (!filter) return null;
  const login = `-h ${quote(app.access.hostname)} -p 8883 --cafile ca.pem -u ${quote(name)} -P PASSWORD`;
  return section(
    "Connect a client",
    h("span.quiet", "ca.pem is in the data directory of the hub"),
    snippet(`mosquitto_sub ${login} -v -t ${quote(filter)}`, "the example"),
  );
}
