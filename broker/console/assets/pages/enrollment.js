// The page of an enrollment group, and the page of one registration id: its individual enrollment, its registration, or both.

import { call, path, readOptional } from "../parts/api.js";
import {
  button,
  crumbs,
  deviceLink,
  facts,
  head,
  problemBox,
  recordList,
  section,
  state,
  whenLoaded,
} from "../parts/controls.js";
import { ago, capital, clock, colored, command, count, sentence, visible } from "../parts/format.js";
import { pagedList } from "../parts/paging.js";
import { h } from "../parts/render.js";
import { address, now } from "../parts/state.js";
import { leaves } from "../parts/twin.js";
import { countRegistered, deleteRegistration, enrollmentButtons, revokeCertificate } from "./enrollment_actions.js";
import { KINDS, REPROVISIONING, readReprovisioning } from "./enrollment_forms.js";

const ATTEMPTS_MAX = 25;
const ATTEMPTS_OF_DETAIL_MAX = 10;
/** The API has no count for a group, so its heading reads up to this many registrations. */
const COUNTED_MAX = 2000;
/** An older refusal is only listed, and no longer shown as a problem. */
const RECENT_MS = 3_600_000;

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function enrollmentGroup(visit) {
  const { id = "" } = visit.params;
  const group = pollTogether(visit, [path`/enrollmentGroups/${id}`, "/provisioning"]);
  const list = pagedList(visit, "POST", path`/registrations/${id}/query`);
  const total = visit.poll((signal) => countRegistered(path`/registrations/${id}`, signal, { size: COUNTED_MAX }), 60);
  const log = pollAttempts(visit, { enrollmentGroupId: id, top: ATTEMPTS_OF_DETAIL_MAX });
  const parent = address("provisioning");
  const groupView = ([record, summary]) => {
    const name = h("span.mono", visible(id));
    if (!record)
      return head(["The group ", name, " does not exist."], "The devices of a deleted group keep their identity.");
    const devices = list.total === undefined ? total.data : list.total ? count(list.total, "device") : "no device yet";
    const text =
      record.provisioningStatus === "disabled" ? "is disabled" : devices ? `has registered ${devices}` : "is enabled";
    return [
      head(
        [name, ` ${text}.`],
        stateView("Enrollment group", record, summary),
        enrollmentButtons(KINDS.group, record, visit.refresh),
      ),
      refusalView(log),
      h(
        "div.split",
        registrationsView(list, summary.hostName),
        h("div", rulesView(record), attemptsView(log, { showsId: true })),
      ),
    ];
  };
  return {
    title: id,
    parent,
    command: () => command("enrollment registration list", [], { group: id }),
    view: () => [crumbs([["Provisioning", parent]], id), whenLoaded(group, groupView)],
  };
}

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function enrollment(visit) {
  const { id = "" } = visit.params;
  const records = pollTogether(visit, [path`/enrollments/${id}`, path`/registrations/${id}`, "/provisioning"]);
  const log = pollAttempts(visit, { registrationId: id, top: ATTEMPTS_OF_DETAIL_MAX });
  const parent = address("provisioning");
  const recordsView = ([record, registration, summary]) => [
    head(
      [h("span.mono", visible(id)), ` ${describe(record, registration)}.`],
      record && stateView("Individual enrollment", record, summary),
      record && enrollmentButtons(KINDS.individual, record, visit.refresh),
    ),
    refusalView(log),
    h(
      "div.split",
      h("div", registration?.issuedCertificates && certificatesView(registration, visit.refresh), attemptsView(log)),
      h(
        "div",
        registration && registrationView(registration, summary.hostName, visit.refresh),
        record && rulesView(record),
      ),
    ),
  ];
  return {
    title: id,
    parent,
    command: () => command("enrollment log", [id]),
    view: () => [crumbs([["Provisioning", parent]], id), whenLoaded(records, recordsView)],
  };
}

/** The heading depends on all these records. @param {import("../parts/state.js").Visit} visit @param {string[]} urls */
function pollTogether(visit, urls) {
  return visit.poll((signal) => Promise.all(urls.map((url) => readOptional(url, signal))), 5);
}

/** @param {import("../parts/state.js").Visit} visit @param {Record<string, any>} filter */
export function pollAttempts(visit, filter) {
  return visit.poll(
    (signal) => call("GET", "/provisioning/log", { query: { top: ATTEMPTS_MAX, ...filter }, signal }),
    3,
  );
}

/** @param {any} record @param {any} registration */
function describe(record, registration) {
  if (record?.provisioningStatus === "disabled") return "is disabled";
  if (registration) return "is registered";
  return record ? "has not registered yet" : "has no individual enrollment and no registration";
}

/** @param {string} noun @param {any} record @param {any} summary */
function stateView(noun, { provisioningStatus }, { enabled }) {
  if (provisioningStatus === "disabled") return state("off", `${noun}. No device can register with it.`);
  return enabled
    ? state("good", `${noun}, enabled`)
    : state("warn", `${noun}. Provisioning is turned off for the whole hub.`);
}

/** @param {any} record */
export function describeProof({ attestation: { type, x509 } }) {
  if (type === "symmetricKey") return "Key";
  return x509?.caReferences ? `Certificate from ${x509.caReferences.primary}` : "Certificate";
}

/** @param {any} record */
export function describeHubs({ allocationPolicy, iotHubs, iotHubHostName }) {
  return allocationPolicy === "custom" ? "A webhook decides" : iotHubs?.join(", ") || iotHubHostName || "Any";
}

/** @param {any} record */
function rulesView(record) {
  const json = (/** @type {any} */ part) => {
    const lines = [...leaves(part)].map(([name, value]) => h("p.mono", visible(name), ": ", colored(value)));
    return lines.length > 0 && lines;
  };
  return section(
    "Rules",
    h("span.quiet", `changed ${ago(record.lastUpdatedDateTimeUtc)}`),
    facts("pairs", [
      ["Proof", describeProof(record)],
      ["Limit", record.maxDevices != null && count(record.maxDevices, "device")],
      ["Hub", describeHubs(record)],
      ["With another hub", `A device ${REPROVISIONING[readReprovisioning(record)]}`],
      ["Initial tags", json(record.initialTwin?.tags)],
      ["Initial properties", json(record.initialTwin?.properties?.desired)],
      ["Certificate requests", record.credentialPolicyName && "The hub signs them"],
      ["Takes over from", record.takeOver?.join(", ")],
      ["Runs", record.capabilities?.iotEdge && "IoT Edge"],
    ]),
  );
}

/** @param {string} page @param {string} id */
function idLink(page, id) {
  return h("a.link.mono", { href: address(page, { id }) }, visible(id));
}

/** The newest refusal that no success has followed. @param {import("../parts/state.js").Resource} log @param {any} [action] */
export function refusalView(log, action) {
  const byDevice = Map.groupBy(log.data?.entries ?? [], (/** @type {any} */ it) => it.registrationId);
  const refusal = [...byDevice.values()].map(([newest]) => newest).find(({ problem }) => problem);
  if (!refusal || now() - Date.parse(refusal.time) > RECENT_MS) return null;
  const { registrationId: id, message, fix, time } = refusal;
  return problemBox(
    [h("strong", id ? h("code", visible(id)) : "A client", ` was refused at ${clock(time)}: `), visible(message)],
    fix && sentence(fix),
    action,
  );
}

/** @param {import("../parts/state.js").Resource} log */
function attemptsView(log, { showsId = false } = {}) {
  const item = ({ time, registrationId: id, problem, message, address: client, protocol }) =>
    h(
      "li",
      state(
        problem ? "bad" : "good",
        problem ? "Refused" : "Registered",
        showsId && id && [" ", idLink("enrollment", id)],
        (problem || !showsId) && `: ${visible(message)}`,
      ),
      h("small", clock(time, 6), client && ` from ${client} over ${protocol}`),
    );
  return section(
    "Last attempts",
    null,
    whenLoaded(log, ({ entries }) =>
      entries.length
        ? h("ul.attempts", entries.map(item))
        : h("p.empty", "There was no attempt since the nodes started."),
    ),
  );
}

/** Only the devices of this hub have a page here. @param {any} registration @param {string} ownHost */
function assignmentView({ deviceId, assignedHub }, ownHost) {
  return assignedHub === ownHost ? deviceLink(deviceId) : [h("code", deviceId), ` in ${assignedHub}`];
}

/** @param {ReturnType<typeof pagedList>} list @param {string} ownHost */
export function registrationsView(list, ownHost, { showsGroup = false } = {}) {
  const columns = ["Registration", "Last registered", "Device", ...(showsGroup ? ["Group"] : [])];
  const row = (/** @type {any} */ it) => ({
    key: it.registrationId,
    href: address("enrollment", { id: it.registrationId }),
    cells: [
      it.registrationId,
      ago(it.lastUpdatedDateTimeUtc),
      assignmentView(it, ownHost),
      it.enrollmentGroupId && idLink("enrollment-group", it.enrollmentGroupId),
    ].slice(0, columns.length),
  });
  return section(
    "Registrations",
    null,
    list.view((rows) =>
      recordList("Registrations", columns, rows.map(row), "A device appears here when it has registered."),
    ),
  );
}

/** @param {any} registration @param {string} ownHost @param {() => void} refresh */
function registrationView(registration, ownHost, refresh) {
  const { registrationId: id, enrollmentGroupId: group } = registration;
  return section(
    "Registration",
    button("Delete…", () => deleteRegistration(registration, refresh), {
      role: "owner",
      style: "small",
      name: `Delete the registration ${id}`,
      command: command("enrollment registration delete", [id]),
    }),
    facts("pairs", [
      ["Device", assignmentView(registration, ownHost)],
      ["Group", group && idLink("enrollment-group", group)],
      ["First registered", ago(registration.createdDateTimeUtc)],
      ["Last registered", ago(registration.lastUpdatedDateTimeUtc)],
    ]),
  );
}

/** @param {any} registration @param {() => void} refresh */
function certificatesView({ registrationId: id, issuedCertificates }, refresh) {
  const row = ({ serialNumber, status, notAfterUtc }) => ({
    key: serialNumber,
    cells: [
      h("code.cut", serialNumber),
      state(status === "active" ? "good" : "off", capital(status)),
      new Date(notAfterUtc).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "short" }),
      ["active", "replaced"].includes(status) &&
        button("Revoke…", () => revokeCertificate(id, serialNumber, refresh), {
          role: "owner",
          style: "small",
          name: `Revoke ${serialNumber}`,
        }),
    ],
  });
  return section(
    "Issued certificates",
    null,
    recordList("Certificates", ["Serial number", "State", "Valid until", "~Actions"], issuedCertificates.map(row)),
  );
}
