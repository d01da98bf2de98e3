// Explains refusals on free topics: with the rules, and with the device log.

import { call } from "../parts/api.js";
import { button, deviceLink, recordList, section, state, whenLoaded } from "../parts/controls.js";
import { capital, clock, command, number, sentence, visible } from "../parts/format.js";
import { h } from "../parts/render.js";
import { ACCOUNT_PREFIX, address } from "../parts/state.js";
import { ACTIONS, editRule, rulesView } from "./topic_rules.js";
import { stripShare } from "./topic_sessions.js";

/** The problems of all clients that are searched, and those that are shown. */
const SEARCHED_MAX = 1000;
const SHOWN_MAX = 50;
/** A device without any rule gets `unknown_topic`, as from Azure IoT Hub. */
const CAUSES = ["topic_not_allowed", "unknown_topic", "wrong_password"];

/** @param {any} params */
export function checkCommand({ owner, action, topic, clientId }) {
  const words = [owner || "account:NAME", action || "publish", topic || "TOPIC"];
  return command("topic check", words, { "client-id": clientId });
}

/** @param {any} entry */
function concernsTopics({ deviceId, event, cause }) {
  return deviceId?.startsWith(ACCOUNT_PREFIX) || event === "message_dropped" || CAUSES.includes(cause);
}

/** @param {import("../parts/state.js").Visit} visit */
export function openRefusals(visit) {
  const log = visit.poll((signal) => call("GET", "/deviceLog", { query: { top: SEARCHED_MAX }, signal }), 5);
  const checkView = openCheck(visit);
  return () => [
    checkView(),
    section(
      "Recent refusals and drops",
      h("span.quiet", `among the last ${number(SEARCHED_MAX)} problems of all clients`),
      whenLoaded(log, ({ entries }) => logView(entries.filter(concernsTopics).slice(-SHOWN_MAX))),
    ),
  ];
}

/** @param {any[]} entries of the device log, the oldest first */
export function logView(entries) {
  const row = (/** @type {any} */ it) => ({
    cells: [
      h("span.wrap", it.deviceId ? deviceLink(it.deviceId, true) : "Unidentified client"),
      h(
        "span.wrap",
        state(it.problem ? "bad" : "good", visible(capital(it.message)), it.fix && h("small", sentence(it.fix))),
      ),
      it.address && h("a.link", { href: address("address", { id: it.address }) }, it.address),
      number(it.count),
      clock(it.time, 6),
    ],
  });
  const columns = ["Client", "Event", "Address", ">Times", ">Last"];
  return recordList("Log", columns, entries.toReversed().map(row), "The running nodes have no entry.");
}

/** The question is in the address, so that people can pass it on. @param {import("../parts/state.js").Visit} visit */
function openCheck(visit) {
  const initial = { ...visit.params };
  let part, verdict;
  const check = () => {
    const { owner, action = "publish", topic, clientId } = visit.params;
    const query = { owner, action, topic, clientId };
    part?.leave();
    part = visit.openPart();
    const read = async (/** @type {AbortSignal} */ signal) => ({
      ...query,
      ...(await call("GET", "/topics/check", { query, signal })),
    });
    verdict = owner && topic && part.poll(read, 5);
  };
  const onsubmit = (/** @type {any} */ event) => {
    event.preventDefault();
    // The log names an account with a $.
    const { owner, ...rest } = Object.fromEntries(new FormData(event.target));
    visit.setParams({ owner: String(owner).trim().replace(/^\$/, ""), ...rest });
    check();
  };
  const oninput = () => {
    part.leave();
    verdict = null;
  };
  const field = (/** @type {string} */ name, /** @type {string} */ label, /** @type {string} */ placeholder) =>
    h(
      "label.field",
      label,
      h("input", { name, placeholder, value: initial[name], required: name !== "clientId", spellcheck: "false" }),
    );
  const actions = Object.entries(ACTIONS).map(([value, text]) =>
    h("option", { value, selected: value === initial.action }, text),
  );
  check();
  return () =>
    section(
      "Why was it refused?",
      h("span.quiet", "checks the current rules; nothing is sent"),
      h(
        "form.inline",
        { onsubmit, oninput },
        field("owner", "Client", "account:NAME or device:ID"),
        h("label.field", "Action", h("select", { name: "action" }, actions)),
        field("topic", "Topic or filter", "home/kitchen/light"),
        field("clientId", "Client id", "optional"),
        h("button", { type: "submit" }, "Check"),
      ),
      h("div", { "aria-live": "polite" }, verdict && whenLoaded(verdict, (it) => verdictView(it, visit.refresh))),
    );
}

/** @param {any} verdict @param {() => void} refresh */
function verdictView({ allowed, reason, rules, owner, action, topic }, refresh) {
  const rule = { who: owner, allow: [action], topics: [stripShare(topic)] };
  // A rule does not help against the other reasons.
  const lacksRule = reason.startsWith("no rule");
  return [
    h(
      "div.answer",
      state(allowed ? "good" : "bad", h("strong", allowed ? "Allowed: " : "Refused: "), visible(reason), "."),
      lacksRule && button("Allow it…", () => editRule(null, refresh, rule), { role: "owner", style: "small" }),
    ),
    rules.length > 0 && h("div.rules", rulesView(rules)),
  ];
}
