// Creates and edits endpoints.

import { call, ifMatch, path } from "../parts/api.js";
import { failure, snippet } from "../parts/controls.js";
import { openForm } from "../parts/dialog.js";
import { command } from "../parts/format.js";
import { h } from "../parts/render.js";
import { findNamed, isSame, listDeadLetterChoices, patchEndpoint, readRouting } from "./destinations.js";
import { runTest } from "./endpoint_actions.js";
import { editPostgres, postgresChanges, postgresFields, postgresOptions } from "./postgres_forms.js";

/** The choice of a new event log for dead letters. No endpoint can have this name. */
const NEW_LOG = "+";
const URL_HINT = "An address on the hub's own machine or in a private network may need the option --outbound-allow.";
/** The hub shows this in place of the query of a URL, which can contain a secret. */
const HIDDEN_QUERY = "?****";

/** @param {any} routing @returns {import("../parts/dialog.js").Field} */
function deadLettersField(routing) {
  const options = {
    "": "the dead letters of this webhook",
    [NEW_LOG]: "a new event log for dead letters",
    ...listDeadLetterChoices(routing),
  };
  return { name: "deadLetters", label: "Undeliverable messages go to", type: "select", options, value: "" };
}

/** @param {string} webhook @param {string} choice */
function nameDeadLetters(webhook, choice) {
  return choice === NEW_LOG ? `${webhook}-dead-letters` : choice;
}

/** PUT alone would replace an endpoint of this name. @param {string} name @param {any} body */
async function addEndpoint(name, body) {
  const { endpoints, etag } = await readRouting();
  if (findNamed(endpoints, name)) throw new Error(`The endpoint ${name} exists already.`);
  await call("PUT", path`/routing/endpoints/${name}`, { body, headers: ifMatch(etag) });
}

/** Creates the chosen log first, and removes it if the hub refuses the webhook. @param {string} webhook @param {string} choice @param {() => Promise<any>} save */
async function saveWithLog(webhook, choice, save) {
  if (choice !== NEW_LOG) return save();
  const log = nameDeadLetters(webhook, choice);
  await addEndpoint(log, { type: "eventHub" });
  try {
    await save();
  } catch (error) {
    if (!error.isOutage) await call("DELETE", path`/routing/endpoints/${log}`);
    throw error;
  }
}

/** @param {() => void} refresh */
export async function createEndpoint(refresh, initialType = "webhook") {
  const routing = await readRouting();
  const isWebhook = ({ type }) => type === "webhook";
  const options = {
    webhook: "Webhook",
    "event-log": "Event log, for Event Hubs and Kafka clients",
    postgres: "PostgreSQL table",
    storage: "Blobs in the hub's storage",
  };
  openForm({
    title: "Create an endpoint",
    fields: [
      { name: "name", label: "Name", required: true },
      { name: "type", label: "Type", type: "select", options, value: initialType },
      { name: "url", label: "URL", required: true, hint: URL_HINT, when: isWebhook },
      {
        name: "authorization",
        label: "Authorization header",
        type: "password",
        hint: "Optional, such as Bearer TOKEN. It is never shown again.",
        when: isWebhook,
      },
      {
        ...deadLettersField(routing),
        hint: "These are messages that the server rejects. While it fails, all messages wait.",
        when: isWebhook,
      },
      {
        name: "container",
        label: "Container",
        required: true,
        hint: "Lower-case letters, digits and hyphens",
        when: ({ type }) => type === "storage",
      },
      ...postgresFields(routing).map((field) => ({ ...field, when: ({ type }) => type === "postgres" })),
    ],
    submit: "Create",
    command: ({ name, type, url, authorization, deadLetters, container, ...rest }) =>
      command(
        `endpoint create ${type}`,
        [name || "NAME"],
        {
          webhook: {
            url: url || "URL",
            header: authorization && "Authorization=VALUE",
            "dead-letters": nameDeadLetters(name || "NAME", deadLetters),
          },
          storage: { container: container || "NAME" },
          postgres: postgresOptions({ url: "URL", table: "TABLE", ...postgresChanges(rest) }),
        }[type],
      ),
    run: async ({ name, type, url, authorization, deadLetters, container, ...rest }, { signal }) => {
      if (type === "postgres") {
        await addEndpoint(name, { type: "postgresTable", ...postgresChanges(rest) }).finally(refresh);
        // The test also creates the table.
        const tested = await runTest(name, undefined, signal).catch(failure);
        return [h("p", `The endpoint ${name} is created. It needs a route.`), tested];
      }
      if (type !== "webhook") {
        await addEndpoint(
          name,
          type === "storage" ? { type: "storageContainer", containerName: container } : { type: "eventHub" },
        ).finally(refresh);
        return `The endpoint ${name} is created. It needs a route.`;
      }
      const secret = `whsec_${btoa(String.fromCharCode(...crypto.getRandomValues(new Uint8Array(32))))}`;
      const headers = authorization ? { Authorization: authorization } : undefined;
      const body = {
        type,
        url,
        secret,
        headers,
        deadLetterEndpointName: nameDeadLetters(name, deadLetters) || undefined,
      };
      await saveWithLog(name, deadLetters, () => addEndpoint(name, body)).finally(refresh);
      return [
        h(
          "p",
          "The webhook is created, and needs a route. Its server can check the signature of each request with this secret. It is shown only now.",
        ),
        snippet(secret, "the secret"),
      ];
    },
  });
}

/** @param {string} name @param {string} value @returns {import("../parts/dialog.js").Field} */
function urlField(name, value) {
  const hint = value.endsWith(HIDDEN_QUERY)
    ? "The part after ? is hidden. If you change the URL, type that part again."
    : URL_HINT;
  return { name, label: "URL", value, required: true, hint };
}

/** @param {any} routing @param {any} webhook @param {string} deadLetters @returns {import("../parts/dialog.js").Field[]} */
function webhookFields(routing, webhook, deadLetters) {
  const stored = Object.keys(webhook.headers ?? {});
  const headers = stored.some((name) => isSame(name, "Authorization")) ? stored : ["Authorization", ...stored];
  return [
    urlField("url", webhook.url),
    ...headers.map((name) => ({
      name: `header:${name}`,
      label: `${name} header`,
      type: /** @type {const} */ ("password"),
      hint: stored.includes(name)
        ? "Leave it empty to keep it. For another server, type it again or remove it."
        : "Optional, such as Bearer TOKEN",
      when: ({ removed }) => !removed.includes(name),
    })),
    { name: "removed", label: "Remove headers", type: "checkboxes", options: stored, when: () => stored.length > 0 },
    {
      name: "timeoutInSeconds",
      label: "Timeout in seconds",
      type: "number",
      required: true,
      value: webhook.timeoutInSeconds,
    },
    {
      name: "maxDeliveryCount",
      label: "Limit of attempts",
      type: "number",
      value: webhook.maxDeliveryCount,
      hint: "Without a limit, messages wait while the server fails. With one, they become dead letters.",
    },
    { ...deadLettersField(routing), value: deadLetters },
  ];
}

/** @param {any} storage @returns {import("../parts/dialog.js").Field[]} */
function storageFields({ containerName, containerUri, batchFrequencyInSeconds }) {
  return [
    containerUri
      ? urlField("containerUri", containerUri)
      : { name: "containerName", label: "Container", required: true, value: containerName },
    {
      name: "batchFrequencyInSeconds",
      label: "Seconds between blobs",
      type: "number",
      required: true,
      value: batchFrequencyInSeconds,
    },
  ];
}

/** A merge patch with only the changed settings, so that hidden values stay. @param {any} endpoint @param {any} values */
function buildPatch(endpoint, values) {
  const { url, containerName, containerUri, removed = [] } = values;
  const wanted = {
    url,
    containerName,
    containerUri,
    deadLetterEndpointName: nameDeadLetters(endpoint.name, values.deadLetters),
  };
  for (const name of ["timeoutInSeconds", "maxDeliveryCount", "batchFrequencyInSeconds"])
    wanted[name] = Number(values[name]);
  const changes = Object.entries(wanted)
    .map(([name, value]) => [name, value || null])
    .filter(([name, value]) => value !== (endpoint[name] ?? null));
  const headers = [
    ...Object.entries(values)
      .filter(([name, value]) => name.startsWith("header:") && value)
      .map(([name, value]) => [name.split(":")[1], value]),
    ...removed.map((name) => [name, null]),
  ];
  return { ...Object.fromEntries(changes), ...(headers.length && { headers: Object.fromEntries(headers) }) };
}

/** @param {string} name @param {any} patch */
function updateCommand(name, { headers = {}, ...patch }) {
  const names = Object.keys(headers);
  if (!names.length && !Object.keys(patch).length) return command("endpoint show", [name]);
  return command("endpoint update", [name], {
    url: patch.url,
    header: names.filter((it) => headers[it]).map((it) => `${it}=VALUE`),
    "no-header": names.filter((it) => !headers[it]),
    timeout: patch.timeoutInSeconds && `${patch.timeoutInSeconds}s`,
    attempts: patch.maxDeliveryCount === null ? 0 : patch.maxDeliveryCount,
    "dead-letters": patch.deadLetterEndpointName,
    "no-dead-letters": patch.deadLetterEndpointName === null,
    container: patch.containerName,
    "container-uri": patch.containerUri,
    "batch-interval": patch.batchFrequencyInSeconds && `${patch.batchFrequencyInSeconds}s`,
  });
}

/** @param {any} routing @param {any} endpoint @param {() => void} refresh */
export function editEndpoint(routing, endpoint, refresh) {
  const { name, type } = endpoint;
  if (type === "postgres") return editPostgres(routing, endpoint, refresh);
  const log = findNamed(routing.endpoints, endpoint.deadLetterEndpointName)?.name ?? "";
  openForm({
    title: `Edit the endpoint ${name}`,
    text: `It keeps its waiting messages${type === "webhook" ? " and its secret" : ""}.`,
    fields: type === "webhook" ? webhookFields(routing, endpoint, log) : storageFields(endpoint),
    submit: "Save",
    // A new log does not exist yet, and a test does not need it.
    test: (values, signal) => runTest(name, buildPatch(endpoint, { ...values, deadLetters: log }), signal),
    command: (values) => updateCommand(name, buildPatch(endpoint, values)),
    run: async (values) => {
      const body = buildPatch(endpoint, values);
      if (!Object.keys(body).length) return "Nothing has changed.";
      await saveWithLog(name, values.deadLetters, () => patchEndpoint(endpoint, body)).finally(refresh);
      return `The endpoint ${name} is saved.`;
    },
  });
}
