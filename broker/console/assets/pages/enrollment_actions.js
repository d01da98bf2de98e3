// The actions on the page of a group or an enrollment.

import { call, ifMatch, path, readRows } from "../parts/api.js";
import { button } from "../parts/controls.js";
import { confirmDeletion, openForm } from "../parts/dialog.js";
import { command, count } from "../parts/format.js";
import { address, announce, go } from "../parts/state.js";
import { KINDS, editEnrollment, showKeys } from "./enrollment_forms.js";

/** The most registrations that a dialog reads to count those of a group or a hub. */
const COUNTED_MAX = 20_000;

/** @param {string} list its path @param {AbortSignal} signal @param {{size?: number, isChosen?: (registration: any) => boolean}} options */
export async function countRegistered(list, signal, { size = COUNTED_MAX, isChosen = () => true } = {}) {
  const { rows, next } = await readRows("POST", `${list}/query`, { size, signal });
  return `${next ? "at least " : ""}${count(rows.filter(isChosen).length, "device")}`;
}

/** @param {any} kind @param {any} record @param {() => void} refresh */
export function enrollmentButtons(kind, record, refresh) {
  const { attestation, provisioningStatus, etag } = record;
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
      run: () => call("DELETE", url).then(() => go(address("provisioning", { tab: kind.tab }))),
    });
  const action = (/** @type {string} */ label, /** @type {() => any} */ run, /** @type {string} */ text, style = "") =>
    button(label, run, { role: "owner", style, name: `${label.replace("…", "")} ${id}`, command: text });
  return [
    attestation.type === "symmetricKey" &&
      action("Keys", () => showKeys(kind, id), command(`${kind.words} show`, [id], { keys: true })),
    action("Edit…", () => editEnrollment(kind, record, refresh, countDevices), command(`${kind.words} show`, [id])),
    action(isEnabled ? "Disable…" : "Enable", toggle, command(`${kind.words} ${verb}`, [id])),
    action("Delete…", remove, command(`${kind.words} delete`, [id]), "danger"),
  ];
}

/** @param {any} registration @param {() => void} refresh */
export function deleteRegistration({ registrationId: id, issuedCertificates }, refresh) {
  confirmDeletion({
    kind: "registration",
    name: id,
    text: issuedCertificates
      ? "Revokes the certificates that the hub issued to this device, which can then no longer connect. It keeps its identity and its twin, and can register again only after you delete the device."
      : "The device keeps its identity. When it registers again, it counts as new.",
    command: command("enrollment registration delete", [id]),
    run: () => call("DELETE", path`/registrations/${id}`).then(refresh),
  });
}

/** @param {string} id of the registration @param {string} serialNumber @param {() => void} refresh */
export function revokeCertificate(id, serialNumber, refresh) {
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
}
