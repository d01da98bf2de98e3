// Which devices cannot log in or fail, and why?

import { call } from "../parts/api.js";
import { needsRole, section, state, whenLoaded } from "../parts/controls.js";
import { describeCause, troubleState } from "../parts/device_state.js";
import { capital, count, number, sentence, visible } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, hasRole } from "../parts/state.js";

/** The most unregistered clients that the page names for one cause. */
const NAMES_MAX = 100;
const NAMES_OPEN_MAX = 10;

/** @param {import("../parts/state.js").Visit} visit */
export function pollTroubles(visit) {
  return visit.poll((signal) => call("GET", "/statistics/troubles", { query: { top: NAMES_MAX }, signal }), 10);
}

/** @param {any} summary @param {string} [kind] @returns {number} */
export function countTroubles(summary, kind) {
  return (summary?.devices ?? []).reduce((sum, it) => sum + (!kind || it.kind === kind ? it.count : 0), 0);
}

/** @param {any} _visit @param {any} shared */
export function openTroubles(_visit, shared) {
  shared.command = () => "ironhub device troubles";
  return () =>
    whenLoaded(shared.troubles, ({ devices, strangers }) => [
      section(
        "Registered devices",
        null,
        devices.length
          ? h("ul.causes", devices.map(devicesView))
          : h("p", state("good", "No device is refused or failing.")),
        h(
          "p.empty",
          "A refused device cannot log in. It is counted until it logs in, or for about a day after its last attempt. A failing device logs in, but the hub refuses or delays its requests. It is counted until about 15 minutes after its last failure.",
        ),
        devices.length > 0 && !hasRole("operator") && needsRole("operator", "The lists of these devices need"),
      ),
      section(
        "Unregistered clients",
        h("span.quiet", "in the last hour"),
        strangers.length
          ? h("ul.causes", strangers.map(strangersView))
          : h("p.empty", "The running nodes have refused none."),
      ),
    ]);
}

/** The totals for the overview. @param {any} summary */
export function troubleTotalsView({ devices, strangers }) {
  const tab = address("devices", { tab: "troubles" });
  const total = (/** @type {string} */ href, /** @type {string} */ amount, /** @type {any} */ cause) =>
    h("li", h("a", { href, "data-row": true }, h("strong.link", amount), " ", cause));
  if (!devices.length && !strangers.length) return h("p.empty", "No device is refused or failing.");
  return h(
    "ul.totals",
    devices.map((it) =>
      total(hasRole("operator") ? listAddress(it) : tab, count(it.count, "device"), troubleState(it)),
    ),
    strangers.map((it) => total(tab, count(it.count, "unregistered client"), strangerState(it))),
  );
}

/** @param {any} trouble */
function listAddress({ kind, cause }) {
  return address("devices", { q: `is:${kind} cause:${cause}` });
}

/** @param {any} strangers */
function strangerState({ cause }) {
  return state("off", capital(describeCause(cause)));
}

/** @param {any} cause @param {any} title @param {{action?: any, details?: any}} more */
function causeView({ kind, cause, count: amount, summary, fix }, title, { action, details }) {
  // The title already has the name of the cause.
  const meaning = capital(summary.replace(`${describeCause(cause)}: `, ""));
  return h(
    "li",
    { key: `${kind} ${cause}` },
    h("strong.amount", number(amount)),
    h("div", h("strong", title), h("p", sentence(meaning), "."), h("p.quiet", sentence(fix)), details),
    action,
  );
}

/** @param {any} trouble */
function devicesView(trouble) {
  const link = h(
    "a.button",
    { href: listAddress(trouble), "data-row": true },
    `Show ${count(trouble.count, "device")}`,
  );
  return causeView(trouble, troubleState(trouble), { action: hasRole("operator") && link });
}

/** @param {any} strangers */
function strangersView(strangers) {
  const { names, count: amount } = strangers;
  const link = (/** @type {string} */ id) => {
    // A client that has claimed no id is named by its address.
    const isAddress = /^\d+(\.\d+){3}$/.test(id) || URL.canParse(`http://[${id}]`);
    return h("a.link.mono", { href: address(isAddress ? "address" : "device", { id }) }, visible(id));
  };
  const list = h("p.names", names.map(link));
  const label = amount > names.length ? `Show the first ${names.length}` : "Show them";
  const details = names.length > NAMES_OPEN_MAX ? h("details.help", h("summary", label), list) : list;
  return causeView(strangers, strangerState(strangers), { details });
}
