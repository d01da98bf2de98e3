// The dialogs about one device.

import { call, countRows, ifMatch, path, readOptional, runQuery } from "../parts/api.js";
import { patchUnchanged } from "../parts/conflicts.js";
import { snippet } from "../parts/controls.js";
import {
  confirmDeletion,
  openDialog,
  openForm,
  questioner,
  readJson,
  readLines,
  readProperties,
} from "../parts/dialog.js";
import { command, count } from "../parts/format.js";
import { h } from "../parts/render.js";
import { literal } from "../parts/search.js";
import { address, app, go } from "../parts/state.js";
import { content, createPatch, findRollouts, leaves } from "../parts/twin.js";

const TYPES = {
  sas: "Keys that the hub generates",
  selfSigned: "A certificate, by its thumbprint",
  certificateAuthority: "A certificate from a known authority",
};

/** @param {string} id @param {string} [module] */
export function twinPath(id, module) {
  return module ? path`/twins/${id}/modules/${module}` : path`/twins/${id}`;
}

/** @param {any} identity a device or module with its keys */
function connectionString({ deviceId, moduleId, authentication }, key = "primaryKey") {
  // The SDKs for C, Java and .NET refuse a host name without a dot.
  const host = app.access.hostname.toLowerCase() === "localhost" ? "127.0.0.1" : app.access.hostname;
  const secret = authentication.type === "sas" ? `SharedAccessKey=${authentication.symmetricKey[key]}` : "x509=true";
  return `HostName=${host};DeviceId=${deviceId};${moduleId ? `ModuleId=${moduleId};` : ""}${secret}`;
}

/** @param {any} identity @param {string} [key] */
function credentialsView(identity, key) {
  return [
    h("p", "Give this connection string to the program of the device. Everybody who has it can act as the device."),
    snippet(connectionString(identity, key), "the connection string"),
  ];
}

/** Keys reach the browser only on this request. @param {string} id @param {string} [module] */
export async function showConnectionString(id, module) {
  const options = { query: { keys: true } };
  const identity = module
    ? (await call("GET", path`/devices/${id}/modules`, options)).find(({ moduleId }) => moduleId === module)
    : await call("GET", path`/devices/${id}`, options);
  const title = `Connection string of ${module ?? id}`;
  openDialog(title, ({ close }) =>
    h(
      "div.form",
      h("h2", title),
      credentialsView(identity),
      h("footer", h("button.primary", { type: "button", onclick: close }, "Close")),
    ),
  );
}

export function createDevice() {
  openForm({
    title: "Create a device",
    fields: [
      { name: "id", label: "Device id", required: true },
      { name: "type", label: "It logs in with", type: "select", options: TYPES },
      {
        name: "thumbprint",
        label: "Thumbprint",
        required: true,
        hint: "SHA-256 or SHA-1, in hexadecimal",
        when: ({ type }) => type === "selfSigned",
      },
      { name: "edge", label: "It runs IoT Edge", type: "checkbox" },
    ],
    submit: "Create",
    command: ({ id, type, thumbprint, edge }) =>
      command("device create", [id || "ID"], {
        auth: type === "certificateAuthority" && "ca",
        "primary-thumbprint": type === "selfSigned" && thumbprint,
        edge,
      }),
    run: async ({ id: typed, type, thumbprint, edge }) => {
      const id = typed.trim();
      const x509Thumbprint =
        type === "selfSigned" ? { primaryThumbprint: thumbprint.replace(/[\s:]/g, "") } : undefined;
      const body = { deviceId: id, authentication: { type, x509Thumbprint }, capabilities: { iotEdge: edge } };
      const created = await call("PUT", path`/devices/${id}`, { body, query: { keys: true } });
      return [credentialsView(created), h("p", h("a.link", { href: address("device", { id }) }, `Open ${id}`))];
    },
  });
}

/** The devices that connect through a gateway. @param {string} id @param {AbortSignal} signal */
export async function describeChildren(id, signal) {
  return describeAllChildren(`deviceId = ${literal(id)}`, signal);
}

/** For the gateways that meet a condition, with all levels below them. @param {string} condition @param {AbortSignal} signal */
export async function describeAllChildren(condition, signal) {
  const GATEWAYS_MAX = 20;
  const findGateways = (/** @type {string} */ where) =>
    runQuery(
      `SELECT deviceScope FROM devices WHERE capabilities.iotEdge = true${where === "*" ? "" : ` AND (${where})`}`,
      { size: GATEWAYS_MAX, signal },
    );
  let level = await findGateways(condition);
  const pronoun = level.rows.length === 1 ? "it" : "them";
  const counted = new Set();
  let children = 0;
  let isPartial = false;
  while (true) {
    isPartial ||= Boolean(level.next);
    const scopes = level.rows.map(({ deviceScope }) => deviceScope).filter((scope) => !counted.has(scope));
    if (!scopes.length) break;
    scopes.forEach((scope) => counted.add(scope));
    const behind = scopes.map((scope) => `ARRAY_CONTAINS(parentScopes, ${literal(scope)})`).join(" OR ");
    children += await countRows(behind, signal);
    level = await findGateways(behind);
  }
  return children || isPartial
    ? `This also cuts off ${isPartial ? "at least " : ""}${count(children, "device")} behind ${pronoun}.`
    : "";
}

/** Replaces both keys, as after a theft, or one, so that the device can use the other meanwhile. @param {string} id */
export function renewKeys(id) {
  const createKey = () => btoa(String.fromCharCode(...crypto.getRandomValues(new Uint8Array(32))));
  openForm({
    title: `Renew the keys of ${id}`,
    text: "A renewed key stops working, and connections with it end. Modules keep their own keys.",
    effect: (signal) => describeChildren(id, signal),
    fields: [
      {
        name: "key",
        label: "Keys to renew",
        type: "select",
        options: { both: "Both keys", primary: "Only the primary key", secondary: "Only the secondary key" },
        hint: "If you renew only one, a device that uses the other stays connected, and so do those behind it.",
      },
    ],
    submit: "Renew",
    isDangerous: true,
    command: ({ key }) => command("device renew-key", [id], { key }),
    run: async ({ key }) => {
      const url = path`/devices/${id}`;
      const names = key === "both" ? ["primaryKey", "secondaryKey"] : [`${key}Key`];
      const device = await call("GET", url, { query: { keys: key !== "both" } });
      const symmetricKey = { ...device.authentication.symmetricKey };
      for (const name of names) symmetricKey[name] = createKey();
      const body = { ...device, authentication: { type: "sas", symmetricKey } };
      const renewed = await call("PUT", url, { body, query: { keys: true }, headers: ifMatch(device.etag) });
      return credentialsView(renewed, names[0]);
    },
  });
}

/** @param {string} id */
export function deleteDevice(id) {
  confirmDeletion({
    kind: "device",
    name: id,
    byName: true,
    command: command("device delete", [id]),
    text: "To lock it out for some time, disable it instead.",
    effect: async (signal) => {
      const [modules, { messages }] = await Promise.all(
        [path`/devices/${id}/modules`, path`/devices/${id}/commands`].map((url) => call("GET", url, { signal })),
      );
      return `This deletes its keys, its twin, ${count(modules.length, "module")} and ${count(messages.length, "queued message")} for good. ${await describeChildren(id, signal)}`;
    },
    run: () => call("DELETE", path`/devices/${id}`, { headers: ifMatch("*") }).then(() => go(address("devices"))),
  });
}

/** @param {string} id @param {() => void} onDone */
export function createModule(id, onDone) {
  openForm({
    title: `Create a module of ${id}`,
    fields: [{ name: "module", label: "Module id", required: true }],
    submit: "Create",
    command: ({ module }) => command("module create", [id, module || "MODULE"]),
    run: async ({ module }) => {
      const created = await call("PUT", path`/devices/${id}/modules/${module}`, { body: {}, query: { keys: true } });
      onDone();
      return credentialsView(created);
    },
  });
}

/** @param {string} id @param {string} module */
export function deleteModule(id, module) {
  confirmDeletion({
    kind: "module",
    name: module,
    byName: true,
    command: command("module delete", [id, module]),
    text: "Its keys and its twin are deleted for good.",
    run: () =>
      call("DELETE", path`/devices/${id}/modules/${module}`, { headers: ifMatch("*") }).then(() =>
        go(address("device", { id })),
      ),
  });
}

/** The desired properties that rollouts set, each with its rollout. @param {string} id @param {string} module @param {AbortSignal} signal */
export async function readControlled(id, module, signal) {
  const url = module ? path`/twins/${id}/modules/${module}/rollouts` : path`/twins/${id}/rollouts`;
  // A node of version 0.1 does not have this operation.
  return (await readOptional(url, signal))?.properties ?? {};
}

/** @param {Record<string, string>} controlled @param {any} patch of the desired properties */
function describeControlled(controlled, patch) {
  const found = [...leaves(patch).keys()].flatMap((name) =>
    findRollouts(controlled, name).map((id) => `The rollout \`${id}\` controls \`${name}\`.`),
  );
  return found.length
    ? `${found.join(" ")} The device can receive your change, but the hub undoes it at once. To keep it, take the device out of the rollout's condition first.`
    : "";
}

/** Sends only what the person has changed, unless somebody else has changed the same. @param {any} twin @param {() => void} onDone */
export function editTwin({ deviceId, moduleId, tags, properties }, onDone) {
  const ask = questioner();
  const before = { desired: content(properties.desired), tags: content(tags) };
  const diff = (/** @type {any} */ values) => ({
    desired: createPatch(before.desired, readJson("The desired properties", values.desired) ?? {}),
    tags: createPatch(before.tags, readJson("The tags", values.tags) ?? {}),
  });
  const describe = (/** @type {any} */ values) => {
    try {
      const { desired, tags } = diff(values);
      return { desired: JSON.stringify(desired) ?? (!tags && "{}"), tags: JSON.stringify(tags) };
    } catch {
      return { desired: "{}" };
    }
  };
  openForm({
    title: `Edit the twin of ${moduleId ?? deviceId}`,
    fields: [
      {
        name: "desired",
        label: "Desired properties",
        type: "lines",
        value: JSON.stringify(before.desired, null, 2),
        hint: "JSON. The device receives the changes.",
      },
      {
        name: "tags",
        label: "Tags",
        type: "lines",
        value: JSON.stringify(before.tags, null, 2),
        hint: "JSON. For searches and routes; the device does not see them.",
      },
    ],
    submit: "Save",
    command: (values) => command("twin update", [deviceId], { module: moduleId, ...describe(values) }),
    run: async (values, { signal }) => {
      const { desired, tags } = diff(values);
      if (!desired && !tags) return "Nothing was changed.";
      const isEmptied = (/** @type {string} */ name) =>
        Object.keys(before[name]).length > 0 && !Object.keys(JSON.parse(values[name].trim() || "{}") ?? {}).length;
      const effects = [
        isEmptied("desired") && "This deletes all desired properties.",
        isEmptied("tags") && "This deletes all tags.",
        desired && describeControlled(await readControlled(deviceId, moduleId, signal), desired),
      ];
      ask(effects.filter(Boolean).join(" "));
      const url = twinPath(deviceId, moduleId);
      const read = async () => {
        const twin = await call("GET", url, { signal });
        return { json: { desired: content(twin.properties.desired), tags: content(twin.tags) }, etag: twin.etag };
      };
      const body = { tags, properties: desired && { desired } };
      await patchUnchanged(url, before, { ...(desired && { desired }), ...(tags && { tags }) }, { body, read }).finally(
        onDone,
      );
      return "The twin is saved.";
    },
  });
}

/** @param {string} id @param {() => void} onDone */
export function sendMessage(id, onDone) {
  openForm({
    title: `Send a message to ${id}`,
    text: "It waits in the queue until the device completes it, or until it expires.",
    fields: [
      { name: "body", label: "Body", type: "lines" },
      { name: "messageId", label: "Message id", hint: "Optional" },
      { name: "properties", label: "Properties", type: "lines", hint: "Optional. One name=value in each line." },
    ],
    submit: "Send",
    command: ({ body, messageId, properties }) =>
      command("c2d send", [id, body], { "message-id": messageId, property: readLines(properties) }),
    run: async ({ body, messageId, properties }) => {
      const pairs = Object.entries(readProperties(properties));
      // Browsers send the names of headers in lower case.
      const wrong = pairs.find(([name, value]) => !/^[a-z0-9!#$%&'*+.^_`|~-]+$/.test(name) || !/^[ -~]*$/.test(value));
      if (wrong)
        throw new Error(
          `A browser can send only names in lower case and values in ASCII. For \`${wrong[0]}\`, use the command below.`,
        );
      const headers = Object.fromEntries(pairs.map(([name, value]) => [`iothub-app-${name}`, value]));
      await call("POST", path`/devices/${id}/messages/deviceBound`, {
        body,
        headers: { ...headers, "iothub-messageid": messageId, "content-type": "" },
      });
      onDone();
      return "The hub has accepted the message. The activity shows when the device has received it.";
    },
  });
}

/** @param {string} id @param {() => void} onDone */
export function purgeQueue(id, onDone) {
  openForm({
    title: `Delete all queued messages of ${id}`,
    effect: async (signal) =>
      `The device will not receive ${count((await call("GET", path`/devices/${id}/commands`, { signal })).messages.length, "message")}.`,
    submit: "Delete",
    isDangerous: true,
    command: () => command("c2d purge", [id]),
    run: () =>
      call("DELETE", path`/devices/${id}/commands`)
        .then(onDone)
        .then(() => "The queue is empty."),
  });
}
