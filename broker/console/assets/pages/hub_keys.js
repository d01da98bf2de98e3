// The keys and certificates of the hub, and the certificate authorities of devices.

import { call, countRows, ifMatch, path } from "../parts/api.js";
import { button, recordList, section, state, whenLoaded } from "../parts/controls.js";
import { confirmDeletion, openForm } from "../parts/dialog.js";
import { ago, capital, command, count, duration, sentence, visible, word } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, app, now } from "../parts/state.js";

const PURPOSES = {
  "join-token": "Admits new nodes",
  "node-ca": "Signs the certificates of the nodes",
  "hub-ca": "Signs the server certificates that clients verify",
  storage: "Signs access to the hub's files",
  "device-ca": "Signs the certificates that the hub issues to devices",
};
const WARNING_SECONDS = 30 * 86_400;

/** @param {string} time */
function secondsUntil(time) {
  return (Date.parse(time) - now()) / 1000;
}

/** @param {string | null} time */
function expiryState(time) {
  const left = time ? secondsUntil(time) : Infinity;
  if (left <= 0) return state("bad", "Expired");
  return left < WARNING_SECONDS ? state("warn", `Expires in ${duration(left)}`) : state("good", "Valid");
}

/** @param {string} time */
function date(time) {
  return new Date(time).toLocaleDateString("en-GB", { dateStyle: "medium" });
}

/** @param {string[]} times */
function describeExpiry(times) {
  const left = Math.min(...times.filter(Boolean).map(secondsUntil));
  if (left === Infinity) return "No key expires.";
  return left <= 0 ? "A certificate has expired." : `The next certificate expires in ${duration(left)}.`;
}

/** @param {import("../parts/state.js").Visit} visit */
export function openKeys(visit) {
  const list = visit.poll((signal) => call("GET", "/keys", { signal }), 10);
  return () => {
    const all = list.data?.keys ?? [];
    const keys = all.filter(({ name }) => name in PURPOSES);
    const otherRows = all
      .filter((key) => !keys.includes(key))
      .map(({ name, created }) => ({ cells: [h("code", visible(name)), created ? ago(created) : "unknown"] }));
    const servers = (app.status.data?.cluster.nodes ?? []).map(({ id, resources }) => ({
      id,
      expires: resources?.certificateExpiryTime,
    }));
    const renewed = keys.filter(({ old }) => old).map(({ name }) => name);
    const pem = keys.find(({ certificates }) => certificates)?.certificates;
    const serverRow = ({ id, expires }) => ({
      cells: [`Node ${id}`, expires ? expiryState(expires) : state("off", "Unknown"), expires && date(expires)],
    });
    return {
      title: list.data && [
        describeExpiry([...keys, ...servers].map(({ expires }) => expires)),
        renewed.length > 0 && ` The renewal of ${renewed.join(" and ")} is not finished.`,
      ],
      text: "Devices and programs need the file ca.pem to trust the hub. This page shows no secret.",
      content: [
        section(
          "Keys of the hub",
          pem && button("Download ca.pem", () => download("ca.pem", pem), { command: "ironhub ca download" }),
          whenLoaded(list, () =>
            recordList("Keys", ["Key", "State", "Purpose", ">Created", ">Expires"], keys.map(keyRow)),
          ),
          h("p.empty", sentence("Renew a key with `ironhub key renew KEY`. The old one stays valid until you end it.")),
        ),
        h(
          "div.split",
          section(
            "Server certificates",
            null,
            recordList("Server certificates", ["Node", "State", ">Expires"], servers.map(serverRow)),
            h(
              "p.empty",
              sentence(
                "The hub renews those that `hub-ca` signs. To renew your own, replace the files of `tls.cert` and `tls.key`.",
              ),
            ),
          ),
          section(
            "Keys of policies",
            h("a.link", { href: address("access") }, "Renew them under Access"),
            recordList("Keys of policies", ["Key", ">Created"], otherRows),
          ),
        ),
      ],
    };
  };
}

/** @param {any} key */
function keyRow(key) {
  const { name, created, expires, old } = key;
  return {
    key: name,
    cells: [
      h("code", name),
      old ? state("warn", "Being renewed", h("small", sentence(describeRenewal(key)))) : expiryState(expires),
      h("span.wrap", PURPOSES[name]),
      created && ago(created),
      expires ? date(expires) : created && !name.endsWith("-ca") && "never",
    ],
  };
}

/** The state of a renewal, and its next step. @param {any} key */
function describeRenewal({ name, old, switched, refusals = {} }) {
  const end = `\`ironhub key end ${name}\``;
  const refusing = Object.keys(refusals);
  if (switched === false)
    return "The old one still signs. Give ca.pem to all clients, then run `ironhub key switch hub-ca`.";
  if (refusing.length)
    return `The new one signs, but clients refuse it, for example at ${refusing[0]}. Give them ca.pem.`;
  if (switched) return `The new one signs. When \`ironhub key devices\` lists no device, run ${end}.`;
  if (old.nodes.length) return `Node ${old.nodes.join(" and ")} still needs the old one.`;
  return `The old one is still valid${old.lastUsed ? `, and was used ${ago(old.lastUsed)}` : ""}. End it with ${end}.`;
}

/** @param {string} name @param {string} text */
function download(name, text) {
  const href = URL.createObjectURL(new Blob([text], { type: "application/x-pem-file" }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  URL.revokeObjectURL(href);
}

/** @param {import("../parts/state.js").Visit} visit */
export function openAuthorities(visit) {
  const list = visit.poll(async (signal) => (await call("GET", "/certificates", { signal })).value, 10);
  const describe = (/** @type {any[]} */ all) =>
    `${capital(word(all.length))} ${all.length > 1 ? "authorities are" : "authority is"} registered.` +
    (all.length ? ` ${describeExpiry(all.map((it) => it.properties.expiry))}` : "");
  return () => ({
    title: list.data && describe(list.data),
    text: "A device can log in with a certificate that one of these authorities has signed for its id.",
    content: section(
      "Authorities for devices",
      button("Add authority…", () => addAuthority(visit.refresh), {
        style: "primary",
        command: "ironhub ca create NAME FILE",
      }),
      whenLoaded(list, (all) =>
        recordList(
          "Authorities",
          ["Name", "State", "Subject", ">Expires", "~Action"],
          all.map((it) => authorityRow(it, visit.refresh)),
          "Add the certificate of your authority. Then create devices that log in with a certificate from a known authority.",
        ),
      ),
    ),
  });
}

/** @param {any} authority @param {() => void} refresh */
function authorityRow({ name, etag, properties: { subject, thumbprint, expiry, isVerified } }, refresh) {
  const line = command("ca delete", [name]);
  const remove = () =>
    confirmDeletion({
      kind: "certificate authority",
      name,
      byName: true,
      effect: async (signal) =>
        `This cuts off the devices with its certificates: up to ${count(await countRows("authenticationType = 'certificateAuthority'", signal), "device")}.`,
      command: line,
      run: () => call("DELETE", path`/certificates/${name}`, { headers: ifMatch(etag) }).finally(refresh),
    });
  return {
    key: name,
    cells: [
      h("code", name),
      isVerified ? expiryState(expiry) : state("off", "Not verified, admits no device"),
      h("span.wrap", visible(subject), h("small.mono", thumbprint)),
      date(expiry),
      button("Delete…", remove, { style: "small plain", name: `Delete ${name}`, command: line }),
    ],
  };
}

/** @param {() => void} onDone */
function addAuthority(onDone) {
  openForm({
    title: "Add a certificate authority",
    text: "Its owner can then act as each device that logs in with a certificate from a known authority.",
    fields: [
      { name: "name", label: "Name", required: true },
      {
        name: "pem",
        label: "Certificate",
        type: "lines",
        required: true,
        hint: "The text that starts with -----BEGIN CERTIFICATE-----, without the private key",
      },
    ],
    submit: "Add",
    command: ({ name }) => command("ca create", [name || "NAME", "FILE"]),
    run: async ({ name, pem }) => {
      if (pem.includes("PRIVATE KEY")) throw new Error("Remove the private key. The hub needs only the certificate.");
      await call("PUT", path`/certificates/${name.trim()}`, {
        body: { properties: { certificate: pem, isVerified: true } },
      });
      onDone();
      return "The certificate authority is added.";
    },
  });
}
