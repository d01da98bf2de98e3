// Provisioning: enrollments, registrations, and the causes of refusals.

import { call, ifMatch, path, readPage } from "../parts/api.js";
import { button, deviceLink, facts, head, section, snippet, state, table, whenLoaded } from "../parts/controls.js";
import { confirmDeletion, openDialog, openForm } from "../parts/dialog.js";
import { ago, capital, clock, command, count, sentence, visible } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, announce, go, hasRole } from "../parts/state.js";
import { KINDS, editEnrollment, linkHub, showKeys } from "./enrollment_forms.js";

const ROWS_MAX = 25;
/** The most registrations that are read to count those of a group or a hub. */
const COUNTED_MAX = 20_000;

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function provisioning(visit) {
  const id = visit.params.id?.trim();
  const summary = visit.poll((signal) => call("GET", "/provisioning", { signal }), 5);
  const isGroup = async (/** @type {AbortSignal} */ signal) =>
    Boolean(id) && (await readOne("enrollmentGroups", id, signal)).rows.length > 0;
  const log = visit.poll(
    async (signal) =>
      call("GET", "/provisioning/log", {
        query: { [(await isGroup(signal)) ? "enrollmentGroupId" : "registrationId"]: id, top: ROWS_MAX },
        signal,
      }),
    3,
  );
  const read = (/** @type {string} */ list, /** @type {AbortSignal} */ signal) =>
    id ? readOne(list, id, signal) : readFirst(`/${list}`, signal);
  const [groups, enrollments] = ["enrollmentGroups", "enrollments"].map((list) =>
    visit.poll((signal) => read(list, signal), 5),
  );
  const registrations = visit.poll(
    async (signal) =>
      (await isGroup(signal)) ? readFirst(path`/registrations/${id}`, signal) : read("registrations", signal),
    5,
  );
  const showsGroup = () => Boolean(id) && groups.data?.rows.length > 0;
  const hubs = hasRole("owner") && visit.poll((signal) => call("GET", "/provisioning/linkedHubs", { signal }), 10);
  const refresh = () => visit.resources.forEach((it) => it.refresh());
  const listView = (
    /** @type {any} */ resource,
    /** @type {string} */ name,
    /** @type {string[]} */ columns,
    /** @type {any} */ row,
    /** @type {string} */ empty,
  ) =>
    whenLoaded(resource, ({ rows, hasMore }) => [
      table(
        name,
        columns,
        rows.map(row),
        id && !(resource === registrations && showsGroup()) ? "None has this id." : empty,
      ),
      hasMore &&
        h("p.quiet", `There are more than these ${ROWS_MAX}. Find one by its id, or list all with the command line.`),
    ]);
  const enrollmentsView = (/** @type {any} */ kind, /** @type {any} */ resource, /** @type {string} */ empty) =>
    section(
      kind.title,
      button(`Create ${kind.noun}…`, () => editEnrollment(kind, null, refresh), {
        role: "owner",
        command: `ironhub ${kind.words} create ID`,
      }),
      listView(
        resource,
        kind.title,
        ["Id", "Proof", "State", "Hub", "~Actions"],
        (/** @type {any} */ it) => enrollmentRow(kind, it, refresh),
        empty,
      ),
    );
  const onsubmit = (/** @type {any} */ event) => {
    event.preventDefault();
    go(address("provisioning", { id: event.target.elements.registration.value }));
  };
  const view = () => [
    head(
      "Provisioning",
      "Devices that share one firmware ask here for their identity and their hub.",
      h(
        "form.actions",
        { onsubmit },
        h("input", {
          name: "registration",
          "aria-label": "Registration id or group",
          placeholder: "Registration id or group",
          value: id ?? "",
        }),
        h("button", { type: "submit" }, "Find"),
      ),
    ),
    whenLoaded(summary, (it) =>
      facts("facts", [
        ["State", it.enabled ? state("good", "On") : state("off", "Turned off by provisioning.enabled")],
        ["Host name", h("code", it.hostName)],
        ["ID scope", h("code", it.idScope)],
        ["Enrolled", `${count(it.enrollmentGroups, "group")}, ${count(it.enrollments, "device")}`],
        ["Registered", count(it.registrations, "device")],
      ]),
    ),
    section(
      "Last attempts",
      null,
      whenLoaded(log, ({ entries }) =>
        table(
          "Last attempts",
          ["Time", "Registration", "Result", "Client"],
          entries.map(attemptRow),
          `No device has tried to register${id ? ` with this ${showsGroup() ? "group" : "id"}` : ""} since the nodes started.`,
        ),
      ),
    ),
    enrollmentsView(
      KINDS.group,
      groups,
      "A group admits all devices of one certificate authority, or with a key that is derived from its own.",
    ),
    enrollmentsView(KINDS.individual, enrollments, "An individual enrollment admits one device."),
    section(
      "Registrations",
      null,
      listView(
        registrations,
        "Registrations",
        ["Id", "Device", "Hub", "Group", "Last time", "~Actions"],
        (/** @type {any} */ it) => registrationRow(it, summary.data?.hostName, refresh),
        "No device has registered.",
      ),
    ),
    hubs &&
      section(
        "Linked hubs",
        button("Link hub…", () => linkHub(refresh), { command: "ironhub enrollment hub list" }),
        whenLoaded(hubs, (list) =>
          table(
            "Linked hubs",
            ["Hub", "Policy", ">Weight", "~Actions"],
            list.map((/** @type {any} */ it) => hubRow(it, refresh)),
            "All devices are assigned to this hub.",
          ),
        ),
      ),
  ];
  return {
    title: "Provisioning",
    parent: id && address("provisioning"),
    command: () =>
      showsGroup() ? command("enrollment log", [], { group: id }) : command("enrollment log", id ? [id] : []),
    view,
  };
}

/** @param {string} list its path @param {AbortSignal} signal */
async function readFirst(list, signal, max = ROWS_MAX) {
  const rows = [];
  let next = null;
  do {
    const page = await readPage("POST", `${list}/query`, { size: Math.min(1000, max - rows.length), next, signal });
    rows.push(...page.rows);
    next = page.next;
  } while (next && rows.length < max);
  return { rows, hasMore: Boolean(next) };
}

/** @param {string} list its path @param {AbortSignal} signal @param {(registration: any) => boolean} isChosen */
async function countRegistered(list, signal, isChosen = () => true) {
  const { rows, hasMore } = await readFirst(list, signal, COUNTED_MAX);
  return `${hasMore ? "at least " : ""}${count(rows.filter(isChosen).length, "device")}`;
}

/** @param {string} list @param {string} id @param {AbortSignal} signal */
async function readOne(list, id, signal) {
  try {
    return { rows: [await call("GET", path`/${list}/${id}`, { signal })] };
  } catch (error) {
    if (error.status !== 404) throw error;
    return { rows: [] };
  }
}

/** @param {string} id */
function idLink(id) {
  return h("a.link.mono", { href: address("provisioning", { id }), "data-row": true }, visible(id));
}

/** @param {any} attempt */
function attemptRow({ time, registrationId, problem, message, fix, address: client, protocol }) {
  return {
    cells: [
      clock(time, 6),
      registrationId ? idLink(registrationId) : "–",
      h("span.wrap", state(problem ? "bad" : "good", visible(capital(message))), fix && h("small", sentence(fix))),
      [client, h("small", protocol)],
    ],
  };
}

/** @param {any} kind @param {any} record @param {() => void} refresh */
function enrollmentRow(kind, record, refresh) {
  const { attestation, provisioningStatus, allocationPolicy, iotHubs, etag } = record;
  const id = record[kind.idField];
  const url = path`/${kind.list}/${id}`;
  const isEnabled = provisioningStatus !== "disabled";
  const verb = isEnabled ? "disable" : "enable";
  const countDevices = async (/** @type {AbortSignal} */ signal) =>
    kind === KINDS.group ? countRegistered(path`/registrations/${id}`, signal) : "1 device";
  const effect = async (/** @type {AbortSignal} */ signal) => {
    if (kind !== KINDS.group) return "The device can then no longer register. It keeps its identity.";
    return `The group has registered ${await countDevices(signal)}. They keep their identity, but cannot register again, which many do at each start.`;
  };
  const save = async () => {
    await call("PUT", url, { body: { ...record, provisioningStatus: `${verb}d` }, headers: ifMatch(etag) }).finally(
      refresh,
    );
    return `The ${kind.noun} ${id} is ${verb}d.`;
  };
  const toggle = async () =>
    !isEnabled
      ? announce(await save())
      : openForm({
          title: `Disable the ${kind.noun} ${id}`,
          effect,
          submit: "Disable",
          isDangerous: true,
          command: () => command(`${kind.words} disable`, [id]),
          run: save,
        });
  const remove = () =>
    confirmDeletion({
      kind: kind.noun,
      name: id,
      byName: true,
      effect,
      command: command(`${kind.words} delete`, [id]),
      run: () => call("DELETE", url).then(refresh),
    });
  const hasKeys = attestation.type === "symmetricKey";
  const action = (
    /** @type {string} */ label,
    /** @type {() => any} */ run,
    /** @type {string} */ text,
    style = "small",
  ) => button(label, run, { role: "owner", style, name: `${label.replace("…", "")} ${id}`, command: text });
  return {
    key: id,
    cells: [
      idLink(id),
      hasKeys ? "Key" : "Certificate",
      isEnabled ? state("good", "Enabled") : state("off", "Disabled"),
      h("span.wrap", allocationPolicy === "custom" ? "a webhook decides" : iotHubs?.join(", ") || "any"),
      h(
        "div.actions",
        hasKeys && action("Keys", () => showKeys(kind, id), command(`${kind.words} show`, [id], { keys: true })),
        action("Edit…", () => editEnrollment(kind, record, refresh, countDevices), command(`${kind.words} show`, [id])),
        action(isEnabled ? "Disable…" : "Enable", toggle, command(`${kind.words} ${verb}`, [id])),
        action("Delete…", remove, command(`${kind.words} delete`, [id]), "small danger"),
      ),
    ],
  };
}

/** @param {any} registration @param {string} ownHost @param {() => void} refresh */
function registrationRow(registration, ownHost, refresh) {
  const {
    registrationId: id,
    deviceId,
    assignedHub,
    enrollmentGroupId,
    lastUpdatedDateTimeUtc,
    issuedCertificates,
  } = registration;
  const remove = () =>
    confirmDeletion({
      kind: "registration",
      name: id,
      text: issuedCertificates
        ? "Revokes the certificates that the hub issued to this device, which can then no longer connect. It keeps its identity and its twin, and can register again only after you delete the device."
        : "The device keeps its identity. When it registers again, it counts as new.",
      command: command("enrollment registration delete", [id]),
      run: () => call("DELETE", path`/registrations/${id}`).then(refresh),
    });
  return {
    key: id,
    cells: [
      idLink(id),
      assignedHub === ownHost ? deviceLink(deviceId) : h("code", deviceId),
      assignedHub,
      enrollmentGroupId ?? "–",
      ago(lastUpdatedDateTimeUtc),
      h(
        "div.actions",
        issuedCertificates &&
          button("Certificates", () => showCertificates(registration, refresh), {
            style: "small",
            name: `Certificates of ${id}`,
            command: command("enrollment certificate list", [id]),
          }),
        button("Delete…", remove, { role: "owner", style: "small danger", name: `Delete the registration ${id}` }),
      ),
    ],
  };
}

/** @param {any} registration @param {() => void} refresh */
function showCertificates({ registrationId: id, issuedCertificates }, refresh) {
  openDialog(`Certificates of ${id}`, ({ close }) => {
    const revoke = (/** @type {string} */ serialNumber) => {
      close();
      openForm({
        title: `Revoke a certificate of ${id}`,
        text: "The device cannot log in with it any more. This cannot be undone.",
        submit: "Revoke",
        isDangerous: true,
        command: () => command("enrollment certificate revoke", [id], { serial: serialNumber }),
        run: () =>
          call("POST", path`/registrations/${id}/revoke`, { query: { serialNumber } }).then(
            () => (refresh(), "The certificate is revoked."),
          ),
      });
    };
    const row = ({ serialNumber, status, notAfterUtc }) => ({
      cells: [
        h("code.cut", serialNumber),
        state(status === "active" ? "good" : "off", capital(status)),
        clock(notAfterUtc),
        ["active", "replaced"].includes(status) &&
          button("Revoke…", () => revoke(serialNumber), {
            role: "owner",
            style: "small danger",
            name: `Revoke ${serialNumber}`,
          }),
      ],
    });
    return h(
      "div.form",
      h("h2", `Certificates of ${id}`),
      table("Certificates", ["Serial number", "State", "Valid until", "~Actions"], issuedCertificates.map(row)),
      h("footer", button("Close", close, { style: "primary" })),
      h("div.command", snippet(command("enrollment certificate list", [id]), "the command")),
    );
  });
}

/** @param {any} hub @param {() => void} refresh */
function hubRow({ hostName, policy, weight }, refresh) {
  const remove = () =>
    confirmDeletion({
      kind: "link to",
      name: hostName,
      text: "No further device is assigned to this hub. Its devices keep their identity there.",
      effect: async (signal) =>
        `It has ${await countRegistered("/registrations", signal, ({ assignedHub }) => assignedHub === hostName)} from this hub. Enrollments that permit no other hub can then register no device.`,
      command: command("enrollment hub delete", [hostName]),
      run: () => call("DELETE", path`/provisioning/linkedHubs/${hostName}`).then(refresh),
    });
  return {
    key: hostName,
    cells: [
      h("code", hostName),
      policy,
      weight,
      button("Delete…", remove, { style: "small danger", name: `Delete the link to ${hostName}` }),
    ],
  };
}
