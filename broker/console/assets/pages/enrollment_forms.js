// The forms of provisioning.

import { call, ifMatch, path } from "../parts/api.js";
import { createNew } from "../parts/conflicts.js";
import { button, snippet } from "../parts/controls.js";
import { openDialog, openForm, questioner, readJson } from "../parts/dialog.js";
import { command } from "../parts/format.js";
import { h } from "../parts/render.js";
import { content } from "../parts/twin.js";

/** The two kinds of enrollments, as the page, the REST API and the command line name them. */
export const KINDS = {
  group: {
    title: "Enrollment groups",
    noun: "group",
    page: "enrollment-group",
    tab: null,
    list: "enrollmentGroups",
    idField: "enrollmentGroupId",
    words: "enrollment group",
    certificates: "signingCertificates",
  },
  individual: {
    title: "Individual enrollments",
    noun: "enrollment",
    page: "enrollment",
    tab: "enrollments",
    list: "enrollments",
    idField: "registrationId",
    words: "enrollment",
    certificates: "clientCertificates",
  },
};
export const REPROVISIONING = {
  migrate: "moves there with its twin",
  reset: "moves there with the first twin",
  never: "stays where it is",
};

/** The key of `REPROVISIONING` for an enrollment. @param {any} record */
export function readReprovisioning(record) {
  const { updateHubAssignment = true, migrateDeviceData = true } = record?.reprovisionPolicy ?? {};
  return updateHubAssignment ? (migrateDeviceData ? "migrate" : "reset") : "never";
}

/**
 * @param {any} kind one of `KINDS` @param {any} record null for a new one @param {() => void} refresh
 * @param {(signal: AbortSignal) => Promise<string>} [countDevices] of an existing one
 */
export function editEnrollment(kind, record, refresh, countDevices) {
  const ask = questioner();
  const isGroup = kind === KINDS.group;
  const json = (/** @type {any} */ section) => JSON.stringify(content(section));
  const proofs = {
    key: "Keys that the hub generates",
    certificate: isGroup ? "A certificate that signs theirs" : "Its certificate",
    ...(isGroup && { ca: "An authority that the hub knows" }),
  };
  /** @type {import("../parts/dialog.js").Field[]} */
  const fields = [
    {
      name: "id",
      label: isGroup ? "Name" : "Registration id",
      required: true,
      value: record?.[kind.idField],
      when: () => !record,
    },
    { name: "proof", label: "Proof", type: "select", options: proofs, when: () => !record },
    {
      name: "certificate",
      label: "Certificate as PEM",
      type: "lines",
      required: true,
      when: ({ proof }) => proof === "certificate",
    },
    {
      name: "ca",
      label: "Authority",
      required: true,
      hint: "Its name in: ironhub ca list",
      when: ({ proof }) => proof === "ca",
    },
    { name: "tags", label: "Tags of a new device", hint: "JSON", value: json(record?.initialTwin?.tags) },
    {
      name: "desired",
      label: "Desired properties of a new device",
      hint: "JSON",
      value: json(record?.initialTwin?.properties?.desired),
    },
    { name: "edge", label: "Devices run IoT Edge", type: "checkbox", value: Boolean(record?.capabilities?.iotEdge) },
    {
      name: "issue-certificates",
      label: "The hub signs their certificate requests",
      type: "checkbox",
      value: Boolean(record?.credentialPolicyName),
    },
    ...(isGroup
      ? [
          {
            name: "max-devices",
            label: "Maximum number of devices",
            hint: "A number, or default: 90 % of the registrations that the hub permits",
            value: String(record?.maxDevices ?? "default"),
          },
        ]
      : []),
    {
      name: "hub",
      label: "Permitted hubs",
      hint: "Host names, separated by commas. Empty permits all.",
      value: record?.iotHubs?.join(",") || (record?.iotHubHostName ?? ""),
    },
    {
      name: "take-over",
      label: "Replace the credentials of existing devices from",
      hint: "imported, or other enrollments, separated by commas",
      value: record?.takeOver?.join(",") ?? "",
    },
    {
      name: "webhook",
      label: "Webhook that decides about each device",
      hint: "A URL, or empty",
      value: record?.allocationPolicy === "custom" ? record.customAllocationDefinition.webhookUrl : "",
    },
    {
      name: "reprovision",
      label: "A device that gets another hub",
      type: "select",
      options: REPROVISIONING,
      value: readReprovisioning(record),
    },
  ];
  const options = (/** @type {any} */ values) =>
    Object.fromEntries(
      fields
        .filter(({ name, value, when }) => !when && values[name] !== value)
        .map(({ name }) => (values[name] === false ? [`${name}=false`, true] : [name, values[name]])),
    );
  openForm({
    title: record
      ? `Edit the ${kind.noun} ${record[kind.idField]}`
      : `Create ${isGroup ? "an enrollment group" : "an individual enrollment"}`,
    fields,
    submit: "Save",
    command: (values) =>
      command(`${kind.words} ${record ? "update" : "create"}`, [values.id || "ID"], {
        certificate: values.proof === "certificate" && "FILE",
        ca: values.proof === "ca" && (values.ca || "NAME"),
        ...options(values),
      }),
    run: async (values, { signal }) => {
      if (record?.credentialPolicyName && !values["issue-certificates"]) {
        ask(
          `Devices that request a certificate can no longer register. ${values.id} has ${await countDevices(signal)}.`,
        );
      }
      const url = path`/${kind.list}/${values.id}`;
      await call("PUT", url, { body: createRecord(kind, record, values), headers: ifMatch(record?.etag) }).finally(
        refresh,
      );
      return record || values.proof !== "key" ? `The ${kind.noun} ${values.id} is saved.` : keysView(kind, values.id);
    },
  });
}

/** @param {any} kind @param {any} record @param {any} values of the form */
function createRecord(kind, record, values) {
  const { id, proof, certificate, ca, tags, desired, edge, hub, webhook, reprovision } = values;
  const x509 =
    proof === "ca" ? { caReferences: { primary: ca } } : { [kind.certificates]: { primary: { certificate } } };
  const split = (/** @type {string} */ list) =>
    list
      .split(",")
      .map((name) => name.trim())
      .filter(Boolean);
  const allocation = record?.allocationPolicy === "custom" ? "hashed" : record?.allocationPolicy;
  return {
    ...(record ?? {
      [kind.idField]: id,
      attestation: proof === "key" ? { type: "symmetricKey", symmetricKey: {} } : { type: "x509", x509 },
    }),
    initialTwin: {
      tags: readJson("The tags", tags),
      properties: { desired: readJson("The desired properties", desired) },
    },
    capabilities: { iotEdge: edge },
    maxDevices: readLimit(values["max-devices"]),
    iotHubHostName: undefined,
    credentialPolicyName: values["issue-certificates"] ? (record?.credentialPolicyName ?? "default") : undefined,
    iotHubs: split(hub),
    takeOver: split(values["take-over"]),
    allocationPolicy: webhook ? "custom" : allocation,
    customAllocationDefinition: webhook
      ? { apiVersion: "2021-10-01", ...record?.customAllocationDefinition, webhookUrl: webhook }
      : undefined,
    reprovisionPolicy: { updateHubAssignment: reprovision !== "never", migrateDeviceData: reprovision === "migrate" },
  };
}

/** @param {string} [text] */
function readLimit(text = "") {
  if (["", "default"].includes(text.trim())) return undefined;
  if (!/^\s*\d+\s*$/.test(text)) throw new Error("The maximum number of devices must be a number, or default.");
  return Number(text);
}

/** The key of a group stands for all its devices, so it never reaches a browser. @param {any} kind @param {string} id */
async function keysView(kind, id) {
  if (kind === KINDS.group) {
    return [
      h("p", "Each device needs a key that is derived from the key of the group. This command prints them:"),
      snippet(command("enrollment derive-keys", [id, "REGISTRATION_ID"]), "the command"),
    ];
  }
  const { symmetricKey } = await call("POST", path`/enrollments/${id}/attestationmechanism`, { query: { keys: true } });
  return [h("p", "The device registers with this key:"), snippet(symmetricKey.primaryKey, "the key")];
}

/** @param {any} kind @param {string} id */
export async function showKeys(kind, id) {
  const view = await keysView(kind, id);
  openDialog(`Keys of ${id}`, ({ close }) =>
    h("div.form", h("h2", `Keys of ${id}`), view, h("footer", button("Close", close, { style: "primary" }))),
  );
}

/** @param {() => void} refresh */
export function linkHub(refresh) {
  const ask = questioner();
  openForm({
    title: "Link a hub",
    text: "Devices can then be assigned to it. It may be another Ironhub, or a hub in Azure.",
    fields: [
      {
        name: "connectionString",
        label: "Connection string",
        type: "password",
        required: true,
        hint: "Of a policy of that hub that may write devices and twins",
      },
      {
        name: "weight",
        label: "Weight",
        type: "number",
        value: "0",
        hint: "This hub has 100. With 0, only enrollments and webhooks that name the hub send devices there.",
      },
    ],
    submit: "Link",
    command: ({ weight }) =>
      command("enrollment hub create", ["HostName=HOST;SharedAccessKeyName=POLICY;SharedAccessKey=KEY="], { weight }),
    run: async ({ connectionString, weight }) => {
      const host = connectionString.match(/(?:^|;)HostName=([^;]+)/)?.[1];
      if (!host) throw new Error("The connection string must contain HostName=.");
      const linked = await call("GET", "/provisioning/linkedHubs");
      const url = path`/provisioning/linkedHubs/${host}`;
      const options = { body: { connectionString, weight: Number(weight) }, seconds: 60 };
      if (linked.some(({ hostName }) => hostName === host.toLowerCase())) {
        ask(`The hub ${host} is linked already. This replaces its connection string and its weight.`);
        await call("PUT", url, options).finally(refresh);
      } else await createNew(url, `Somebody has linked ${host} in the meantime.`, options).finally(refresh);
      return `The hub ${host} is linked.`;
    },
  });
}
