// Creates, edits and deletes accounts. No command on the screen contains a password.

import { call, ifMatch, path } from "../parts/api.js";
import { patchUnchanged, readTagged } from "../parts/conflicts.js";
import { button } from "../parts/controls.js";
import { confirmDeletion, openForm, readLines } from "../parts/dialog.js";
import { command, count } from "../parts/format.js";
import { address, go } from "../parts/state.js";
import { createPatch } from "../parts/twin.js";
import { ACTIONS, FILTERS_HINT, readFilters, replaceRule } from "./topic_rules.js";
import { countSessions } from "./topic_sessions.js";

/** @type {import("../parts/dialog.js").Field} */
const PASSWORD = {
  name: "password",
  label: "Password",
  type: "password",
  required: true,
  hint: "The hub stores only a hash, and cannot show the password later.",
};

/** @param {string} label @param {() => void} refresh */
export function createAccountButton(label, refresh) {
  const line = "ironhub account create NAME --password-stdin --allow 'home/#'";
  return button(label, () => createAccount(refresh), { role: "owner", style: "primary", command: line });
}

/** @param {() => void} refresh */
function createAccount(refresh) {
  // If the hub refuses the topics, the next attempt adds only the rule.
  let exists = false;
  openForm({
    title: "Create an account",
    fields: [
      { name: "name", label: "User name", required: true, when: () => !exists },
      { ...PASSWORD, when: () => !exists },
      { name: "topics", label: "Topics to publish and subscribe to", type: "lines", hint: FILTERS_HINT },
    ],
    submit: "Create",
    command: ({ name, topics }) =>
      command("account create", [name || "NAME"], { "password-stdin": true, allow: readFilters(topics) }),
    run: async ({ name, password, topics }) => {
      const rule = { who: `account:${name}`, allow: Object.keys(ACTIONS), topics: readFilters(topics) };
      if (!exists) await call("PUT", path`/accounts/${name}`, { body: { password } });
      exists = true;
      try {
        if (rule.topics.length) await replaceRule(null, rule);
      } catch (error) {
        refresh();
        throw new Error(`The account ${name} is created, but its rule is not: ${error.message}`);
      }
      go(address("account", { id: name }));
      return `The account ${name} is created.`;
    },
  });
}

/** @param {any} account @param {() => void} refresh */
export function accountButtons(account, refresh) {
  return [
    button("Edit…", () => editAccount(account, refresh), { role: "owner" }),
    button("Change password…", () => changePassword(account, refresh), { role: "owner" }),
    button("Delete…", () => deleteAccount(account), { role: "owner", style: "danger" }),
  ];
}

/** @param {string} name @param {AbortSignal} signal */
async function describeSessions(name, signal) {
  return `The account has ${await countSessions(`account:${name}`, signal)}.`;
}

/** @param {any} account @param {() => void} refresh */
function editAccount({ name, groups, wideFilters }, refresh) {
  openForm({
    title: `Edit the account ${name}`,
    text: "Subscriptions end if no rule allows them any more.",
    effect: (signal) => describeSessions(name, signal),
    fields: [
      {
        name: "groups",
        label: "Groups",
        type: "lines",
        value: groups.join("\n"),
        hint: "One name in each line. The account gets the rules for group:NAME.",
      },
      {
        name: "wideFilters",
        label: "Wide filters: accept any subscription, such as #, and deliver only the allowed topics",
        type: "checkbox",
        value: wideFilters,
      },
    ],
    submit: "Save",
    command: (values) =>
      command("account update", [name], {
        group: readLines(values.groups),
        "no-groups": !values.groups.trim(),
        [`wide-filters=${values.wideFilters}`]: true,
      }),
    run: async (values) => {
      const shown = { groups, wideFilters };
      const patch = createPatch(shown, { ...values, groups: readLines(values.groups) }) ?? {};
      await patchUnchanged(path`/accounts/${name}`, shown, patch).finally(refresh);
      return `The account ${name} is saved.`;
    },
  });
}

/** @param {any} account @param {() => void} refresh */
function changePassword({ name }, refresh) {
  const shown = readTagged(path`/accounts/${name}`);
  // The form shows a failure when it is sent.
  shown.catch(() => {});
  openForm({
    title: `Change the password of ${name}`,
    text: "This closes its connections. Its clients cannot connect again until they have the new password.",
    effect: (signal) => describeSessions(name, signal),
    fields: [PASSWORD],
    submit: "Change",
    isDangerous: true,
    command: () => command("account update", [name], { "password-stdin": true }),
    run: async (body) => {
      await call("PATCH", path`/accounts/${name}`, { body, headers: ifMatch((await shown).etag) }).finally(refresh);
      return `The password of ${name} is changed.`;
    },
  });
}

/** @param {any} account */
function deleteAccount({ name, rules }) {
  const who = `account:${name}`;
  const own = count(rules.filter((rule) => rule.who === who).length, "rule");
  confirmDeletion({
    kind: "account",
    name,
    text: "Its clients are disconnected, and cannot log in again. Its retained messages stay.",
    effect: async (signal) => `This deletes ${own}, and ${await countSessions(who, signal)}.`,
    byName: true,
    command: command("account delete", [name]),
    run: () => call("DELETE", path`/accounts/${name}`).then(() => go(address("topics", { tab: "accounts" }))),
  });
}
