// Permissions: roles for people, and shared access policies for programs.

import { call, countRows, path } from "../parts/api.js";
import { createNew, patchSettings, patchUnchanged, readTagged } from "../parts/conflicts.js";
import { button, facts, head, section, snippet, table, whenLoaded } from "../parts/controls.js";
import { confirmDeletion, openForm, questioner } from "../parts/dialog.js";
import { command, count, sentence } from "../parts/format.js";
import { h } from "../parts/render.js";
import { app } from "../parts/state.js";

const RIGHTS = {
  RegistryRead: "RegistryRead: read devices with their keys",
  RegistryWrite: "RegistryWrite: create, change and delete devices",
  ServiceConnect: "ServiceConnect: events, twins, methods, messages",
  DeviceConnect: "DeviceConnect: connect as any device",
  GatewayConnect: "GatewayConnect: connect as an adapter",
};
const ROLES = {
  viewers: ["Viewer", "sees the state of the hub and its devices, without messages, twins and keys"],
  operators: ["Operator", "also reads messages and twins, calls methods, disables devices, runs jobs and rollouts"],
  owners: [
    "Owner",
    "also creates and deletes devices, sees their keys, and changes routes, nodes, policies and settings",
  ],
};

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function access(visit) {
  const policies = visit.poll((signal) => call("GET", "/policies", { signal }), 10);
  const settings = visit.poll((signal) => call("GET", "/settings", { signal }), 10);
  const refresh = () => policies.refresh();
  const teamView = ({ console: { oidc } }) => [
    oidc.issuer
      ? facts("facts", [
          ["Provider", oidc.issuer],
          ["Client id", oidc.client_id],
          ["Groups are in the claim", oidc.groups_claim],
        ])
      : h(
          "p.empty",
          "Let your team sign in with its own accounts, from any provider of OpenID Connect. Groups decide the roles.",
        ),
    table(
      "Roles",
      ["Role", "Rights", "Groups"],
      Object.entries(ROLES).map(([name, [label, rights]]) => ({
        cells: [h("strong", label), h("span.wrap", rights), h("span.wrap", oidc[name].join(", ") || "–")],
      })),
    ),
  ];
  const setUp = () => settings.data && editProvider(settings.data.console.oidc, () => settings.refresh());
  const view = () => [
    head("Access"),
    section(
      "People",
      button("Set up sign-in…", setUp, { command: "ironhub hub show" }),
      whenLoaded(settings, teamView),
    ),
    section(
      "Shared access policies",
      button("Create policy…", () => editPolicy(null, refresh), {
        command: "ironhub policy create NAME --rights ServiceConnect",
      }),
      h(
        "p.quiet",
        sentence(
          "Programs use their keys. The hub never sends them to a browser: `ironhub policy show NAME` prints the connection string.",
        ),
      ),
      whenLoaded(policies, ({ value }) =>
        table(
          "Policies",
          ["Policy", "Permissions", "~Actions"],
          value.map((it) => policyRow(it, refresh)),
        ),
      ),
    ),
  ];
  return { title: "Access", command: () => "ironhub policy list", view };
}

/** @param {any} oidc @param {() => void} onDone */
function editProvider(oidc, onDone) {
  const field = (/** @type {string} */ name, /** @type {string} */ label, hint = "") => ({
    name,
    label,
    hint,
    value: [oidc[name]].flat().join(", "),
  });
  const fields = [
    field(
      "issuer",
      "Issuer",
      "The URL of the provider, such as https://login.example.net/realms/iot. Leave it empty to switch this sign-in off.",
    ),
    field("client_id", "Client id"),
    field("scopes", "Scopes", "Some providers send groups only for the scope groups."),
    field("groups_claim", "Claim with the groups"),
    ...Object.entries(ROLES).map(([name, [label]]) =>
      field(name, `Groups of ${label.toLowerCase()}s`, "Separated by commas"),
    ),
  ];
  const changes = (/** @type {any} */ values) =>
    fields.filter(({ name, value }) => values[name] !== value).map(({ name }) => [name, values[name].trim()]);
  const host = location.protocol === "https:" ? location.host : app.access.hostname;
  openForm({
    title: "Sign-in with OpenID Connect",
    text: sentence(
      `Register the redirect address \`https://${host}/console/callback\` at the provider. A client secret goes into \`IRONHUB_CONSOLE_OIDC_CLIENT_SECRET\` on each node. After a change, all people must sign in again.`,
    ),
    fields,
    submit: "Save",
    command: (values) =>
      changes(values).length
        ? command(
            "hub set",
            changes(values).map(([name, value]) => `console.oidc.${name}=${value}`),
          )
        : "ironhub hub show",
    run: async (values) => {
      const toSettings = (pairs) => Object.fromEntries(pairs.map(([name, value]) => [`console.oidc.${name}`, value]));
      await patchSettings(toSettings(Object.entries(oidc)), toSettings(changes(values))).finally(onDone);
      return `Saved. People sign in at https://${host}/console.`;
    },
  });
}

/** @param {any} policy @param {() => void} refresh */
function policyRow(policy, refresh) {
  const { keyName: name, rights } = policy;
  const remove = () =>
    confirmDeletion({
      kind: "policy",
      name,
      byName: true,
      text: "All connections and sessions with its keys end within two seconds.",
      effect: (signal) => describeDevices(rights, signal),
      command: command("policy delete", [name]),
      run: () => call("DELETE", path`/policies/${name}`).then(refresh),
    });
  const isOwner = name === "iothubowner";
  return {
    key: name,
    cells: [
      h("code", name),
      h("span.wrap", rights),
      h(
        "div.actions",
        !isOwner && button("Edit…", () => editPolicy(policy, refresh), { style: "small", name: `Edit ${name}` }),
        button("Renew key…", () => renewKey(policy), {
          style: "small",
          name: `Renew key of ${name}`,
          command: command("policy renew-key", [name], { key: "secondary" }),
        }),
        !isOwner &&
          button("Delete…", remove, {
            style: "small danger",
            name: `Delete ${name}`,
            command: command("policy delete", [name]),
          }),
      ),
    ],
  };
}

/** The hub does not list connections by their policy. @param {string} rights @param {AbortSignal} signal */
async function describeDevices(rights, signal) {
  if (!/DeviceConnect|GatewayConnect/.test(rights)) return "";
  return `Devices can use this policy: up to ${count(await countRows("connectionState = 'Connected'", signal), "connected device")}.`;
}

/** @param {string} name */
async function readPolicy(name) {
  const { json, etag } = await readTagged("/policies");
  return { json: json.value.find(({ keyName }) => keyName === name) ?? {}, etag };
}

/** @param {any} policy null for a new one @param {() => void} refresh */
function editPolicy(policy, refresh) {
  const ask = questioner();
  openForm({
    title: policy ? `Edit the policy ${policy.keyName}` : "Create a policy",
    fields: [
      { name: "name", label: "Name", required: true, value: policy?.keyName, when: () => !policy },
      { name: "rights", label: "Permissions", type: "checkboxes", options: RIGHTS, value: policy?.rights.split(", ") },
    ],
    submit: "Save",
    command: ({ name, rights }) =>
      command("policy create", [name || "NAME"], { rights: rights.join(",") || "RIGHTS", replace: Boolean(policy) }),
    run: async ({ name, rights }, { signal }) => {
      if (!rights.length) throw new Error("Choose at least one permission.");
      const lost = policy?.rights
        .split(", ")
        .filter((it) => !rights.includes(it))
        .join(", ");
      if (lost) ask(`All clients of this policy lose ${lost}. ${await describeDevices(lost, signal)}`);
      const [url, body] = [path`/policies/${name}`, { rights: rights.join(", ") }];
      const exists = `The policy ${name} exists already.`;
      // A leader of version 0.2 ignores the condition of `createNew`.
      if (!policy && (await readPolicy(name)).json.keyName) throw new Error(exists);
      if (policy)
        await patchUnchanged(url, policy, body, { method: "PUT", read: () => readPolicy(name) }).finally(refresh);
      else await createNew(url, exists, { body }).finally(refresh);
      return policy
        ? `The policy ${name} is saved.`
        : [
            h("p", "The policy is created. This command prints its connection string:"),
            snippet(command("policy show", [name]), "the command"),
          ];
    },
  });
}

/** @param {any} policy */
function renewKey({ keyName: name, rights }) {
  const isOwn = name === app.access.session.policy;
  openForm({
    title: `Renew a key of ${name}`,
    text: `Programs that use the old key are disconnected within two seconds.${isOwn ? " Your own session may end, too." : ""}`,
    effect: (signal) => describeDevices(rights, signal),
    fields: [{ name: "key", label: "Key", type: "select", options: ["secondary", "primary"] }],
    submit: "Renew",
    isDangerous: true,
    command: ({ key }) => command("policy renew-key", [name], { key }),
    run: ({ key }) =>
      call("POST", path`/policies/${name}/regenerate`, { body: { key } }).then(
        () => `The ${key} key of ${name} is new.`,
      ),
  });
}
