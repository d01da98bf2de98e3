// The rules that allow free topics, and their forms.

import { call, exchange, ifMatch } from "../parts/api.js";
import { button, recordList, section, whenLoaded } from "../parts/controls.js";
import { confirmDeletion, openForm, questioner } from "../parts/dialog.js";
import { capital, command, number, visible } from "../parts/format.js";
import { searchedList } from "../parts/paging.js";
import { h } from "../parts/render.js";
import { countSessions, ownerLink } from "./topic_sessions.js";

export const ACTIONS = { publish: "Publish", subscribe: "Subscribe" };
export const FILTERS_HINT = "One filter in each line, such as home/#. + stands for one level, and # for all the rest.";
/** The longer lists of topics start closed. */
const TOPICS_OPEN_MAX = 8;

/** @param {import("../parts/state.js").Visit} visit */
export function openRules(visit) {
  const rules = visit.poll(async (signal) => (await call("GET", "/topics/rules", { signal })).rules, 5);
  const list = searchedList("Search rules", ({ who, topics }) => [who, ...topics]);
  return () =>
    section(
      "Rules",
      [list.field(), button("Add rule…", () => editRule(null, visit.refresh), { role: "owner", style: "primary" })],
      whenLoaded(rules, (all) => list.view(all, (rows) => rulesView(rows, visit.refresh))),
    );
}

/** @param {any[]} rules @param {() => void} [refresh] without it, the rules have no buttons */
export function rulesView(rules, refresh) {
  const row = (/** @type {any} */ rule) => {
    const topics = h("code.wrap.lines", visible(rule.topics.join("\n")));
    const action = (/** @type {string} */ verb, /** @type {typeof deleteRule} */ open) =>
      button(`${verb}…`, () => open(rule, refresh), {
        role: "owner",
        style: "small",
        name: `${verb} the rule for ${rule.who}`,
      });
    return {
      cells: [
        h("span.wrap", ownerLink(rule.who)),
        capital(rule.allow.toSorted().join(" and ")),
        rule.topics.length > TOPICS_OPEN_MAX
          ? h("details.help", h("summary", `${number(rule.topics.length)} filters`), topics)
          : topics,
        refresh && h("div.actions", action("Edit", editRule), action("Delete", deleteRule)),
      ],
    };
  };
  return recordList("Rules", ["For", "Allows", "Topics", "~Actions"], rules.map(row), "No rule allows a topic.");
}

/** Spaces are a part of a topic, also at its ends. @param {string} text */
export function readFilters(text) {
  return text.split("\n").filter((line) => line.trim());
}

/** Keeps the changes of other people. @param {any} old null to add a rule @param {any} changed null to delete the old one */
export async function replaceRule(old, changed) {
  const { json, headers } = await exchange("GET", "/topics/rules");
  const index = old ? json.rules.findIndex((it) => JSON.stringify(it) === JSON.stringify(old)) : json.rules.length;
  if (index < 0) throw new Error("Somebody has changed this rule in the meantime. Close this form, and try again.");
  const rules = json.rules.toSpliced(index, 1, changed).filter(Boolean);
  await call("PUT", "/topics/rules", { body: { rules }, headers: ifMatch(headers.get("etag")) });
}

/** @param {string} verb @param {any} rule */
function ruleCommand(verb, { who, allow, topics }) {
  const only = verb === "allow" && allow.length === 1 ? { [allow[0]]: true } : {};
  return command(`topic ${verb}`, [who || "WHO", ...(topics.length ? topics : ["TOPIC"])], only);
}

/** @param {any} rule @param {AbortSignal} signal */
async function describeLoss({ who }, signal) {
  return `The rule applies to ${await countSessions(who, signal)}. Subscriptions end if no rule allows them any more.`;
}

/** @param {any} old null for a new rule @param {() => void} refresh @param {any} [initial] the values of the fields */
export function editRule(old, refresh, initial = old) {
  const { who, allow = Object.keys(ACTIONS), topics = [] } = initial ?? {};
  const build = (/** @type {any} */ it) => ({ who: it.who.trim(), allow: it.allow, topics: readFilters(it.topics) });
  const isNarrower = (/** @type {any} */ rule) =>
    old && ["allow", "topics"].some((name) => old[name].some((it) => !rule[name].includes(it)));
  let isConfirmed = false;
  openForm({
    title: old ? `Edit the rule for ${who}` : "Add a rule",
    fields: [
      {
        name: "who",
        label: "For",
        required: true,
        value: who,
        hint: "account:NAME, group:NAME, device:ID, or all accounts or devices with the word accounts or devices",
        when: () => !old,
      },
      { name: "allow", label: "Allow", type: "checkboxes", options: ACTIONS, value: allow },
      {
        name: "topics",
        label: "Topics",
        type: "lines",
        required: true,
        value: topics.join("\n"),
        hint: `${FILTERS_HINT} A level can also be {userName}, {clientId}, {deviceId} or {moduleId}.`,
      },
    ],
    submit: "Save",
    command: (values) =>
      (isNarrower(build(values)) ? `${ruleCommand("revoke", old)} && ` : "") + ruleCommand("allow", build(values)),
    run: async (values, { signal }) => {
      const rule = build(values);
      // The numbers change with each message, so the form asks only once.
      if (isNarrower(rule) && !isConfirmed) {
        const loss = await describeLoss(old, signal).catch((error) => `Counting has failed: ${error.message}`);
        isConfirmed = true;
        questioner()(loss);
      }
      await replaceRule(old, rule).finally(refresh);
      return `The rule for ${rule.who} is saved.`;
    },
  });
}

/** @param {any} rule @param {() => void} refresh */
function deleteRule(rule, refresh) {
  confirmDeletion({
    kind: "rule for",
    name: rule.who,
    text: "The hub then refuses its topics, unless another rule allows them.",
    effect: (signal) => describeLoss(rule, signal),
    command: ruleCommand("revoke", rule),
    run: () => replaceRule(rule, null).finally(refresh),
  });
}
