// Free topics: their figures, and the tabs with messages, sessions, accounts, rules and refusals.

import { call } from "../parts/api.js";
import { button, currentTab, facts, head, needsRole, tabContent, tabs, whenLoaded } from "../parts/controls.js";
import { bytes, command, count, number, sentence } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, hasRole } from "../parts/state.js";
import { openAccounts } from "./account.js";
import { createAccountButton } from "./account_forms.js";
import { checkCommand, openRefusals } from "./topic_check.js";
import { openLive, openRetained } from "./topic_messages.js";
import { editRule, openRules } from "./topic_rules.js";
import { openSessions } from "./topic_sessions.js";

/** `line` is the equivalent command. The first tab is not the live one, because watching costs the hub work. */
const TABS = {
  sessions: { label: "Sessions", open: (visit) => openSessions(visit), line: () => "ironhub topic session list" },
  live: {
    label: "Live messages",
    role: "operator",
    open: openLive,
    line: ({ filter }) => command("topic watch", [filter || "#"]),
  },
  retained: {
    label: "Retained messages",
    role: "operator",
    open: openRetained,
    line: ({ filter }) => command("topic retained list", [filter || "#"]),
  },
  accounts: { label: "Accounts", open: openAccounts, line: () => "ironhub account list" },
  rules: { label: "Rules", open: openRules, line: () => "ironhub topic rules" },
  refusals: { label: "Refusals", open: openRefusals, line: checkCommand },
};

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function topics(visit) {
  const summary = visit.poll((signal) => call("GET", "/topics", { signal }), 3);
  const tabView = tabContent(visit, TABS);
  const view = () => {
    const { accounts, rules, sessions, retainedMessages: retained } = summary.data ?? {};
    if (accounts + rules + sessions + retained === 0 && !visit.params.tab) return startView(visit);
    return [
      head(
        summary.data ? describe(summary.data) : "Topics",
        "Accounts and devices publish and subscribe to the MQTT topics that their rules allow.",
      ),
      whenLoaded(summary, figuresView),
      // The figures need all partitions. Accounts, rules and refusals do not.
      (summary.data || summary.error) && [
        tabs(visit, TABS, { counts: { accounts, rules, sessions, retained } }),
        tabView(),
      ],
    ];
  };
  return { title: "Topics", command: () => TABS[currentTab(visit, TABS)].line(visit.params), view };
}

/** @param {any} summary */
function describe({ rules, connections }) {
  if (!rules) return "Nobody can use a free topic until a rule allows it.";
  if (!connections) return "No client is connected to free topics.";
  return `${count(connections, "client")} ${connections === 1 ? "is" : "are"} connected to free topics.`;
}

/** @param {any} summary */
function figuresView({ subscriptions, queuedMessages, undistributedMessages, retainedBytes }) {
  return facts("facts.figures", [
    ["Subscriptions", number(subscriptions)],
    ["Waiting messages", number(queuedMessages)],
    ["Not yet distributed", number(undistributedMessages)],
    ["Retained data", bytes(retainedBytes)],
  ]);
}

/** @param {import("../parts/state.js").Visit} visit */
function startView(visit) {
  const choice = (/** @type {string} */ title, /** @type {string} */ text, /** @type {any} */ action) =>
    h("li", h("div", h("h2", title), h("p", sentence(text))), action);
  const devices = { who: "devices", topics: ["sensors/{deviceId}/#"] };
  return h(
    "div.first",
    head(
      "Use this hub as an MQTT broker.",
      "Clients of MQTT 3.1.1 and 5 can exchange messages on topics of your choice. Nobody can use such a free topic until you allow it.",
    ),
    h(
      "ul.causes",
      choice(
        "Programs and equipment with a password",
        "Home Assistant, Zigbee2MQTT, Node-RED and others log in with an account. `ironhub account import` reads the accounts of mosquitto.",
        createAccountButton("Create the first account…", visit.refresh),
      ),
      choice(
        "Devices of this hub",
        "They keep their credentials and their connection, and need only a rule.",
        button("Allow topics to devices…", () => editRule(null, visit.refresh, devices), { role: "owner" }),
      ),
      choice(
        "Clients that cannot connect or publish",
        "The hub records the cause of each refusal.",
        h("a.button", { href: address("topics", { tab: "refusals" }) }, "Show refusals"),
      ),
    ),
    !hasRole("owner") && needsRole("owner", "Creating accounts and rules needs"),
  );
}
