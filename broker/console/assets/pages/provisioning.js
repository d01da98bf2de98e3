// Provisioning: the lists of enrollments, registrations, attempts and linked hubs.

import { call, path, readOptional } from "../parts/api.js";
import {
  button,
  currentTab,
  facts,
  head,
  recordList,
  section,
  state,
  tabContent,
  tabs,
  whenLoaded,
} from "../parts/controls.js";
import { confirmDeletion } from "../parts/dialog.js";
import { ago, capital, clock, command, count, sentence, visible } from "../parts/format.js";
import { pagedList } from "../parts/paging.js";
import { h } from "../parts/render.js";
import { address, go, hasRole } from "../parts/state.js";
import { describeHubs, describeProof, pollAttempts, refusalView, registrationsView } from "./enrollment.js";
import { countRegistered } from "./enrollment_actions.js";
import { KINDS, editEnrollment, linkHub } from "./enrollment_forms.js";

/** `words` end the equivalent command. */
const TABS = {
  groups: { label: "Groups", words: "group list", open: (visit) => openEnrollments(visit, KINDS.group) },
  enrollments: {
    label: "Individual enrollments",
    words: "list",
    open: (visit) => openEnrollments(visit, KINDS.individual),
  },
  registrations: { label: "Registrations", words: "registration list", open: openRegistrations },
  attempts: { label: "Attempts", words: "log", open: openAttempts },
  hubs: { label: "Linked hubs", words: "hub list", open: openHubs, role: "owner" },
};

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function provisioning(visit) {
  const summary = visit.poll((signal) => call("GET", "/provisioning", { signal }), 5);
  const log = pollAttempts(visit, {});
  const tab = () => currentTab(visit, TABS);
  const tabView = tabContent(visit, TABS, { summary, log });
  const onsubmit = async (/** @type {any} */ event) => {
    event.preventDefault();
    const id = event.target.elements.registration.value.trim();
    if (!id) return;
    // The page of the enrollment explains an invalid id or an outage.
    const group = await readOptional(path`/enrollmentGroups/${id}`, visit.signal).catch(() => null);
    if (!visit.signal.aborted) go(address(group ? "enrollment-group" : "enrollment", { id }));
  };
  const view = () => {
    const { enrollmentGroups: groups, enrollments, registrations, linkedHubs } = summary.data ?? {};
    return [
      head(
        summary.data ? describe(summary.data) : "Provisioning",
        "Devices that share one firmware ask here for their identity and their hub.",
        h(
          "form.actions",
          { onsubmit },
          h("input", {
            name: "registration",
            "aria-label": "Registration id or group",
            placeholder: "Registration id or group",
          }),
          h("button", { type: "submit" }, "Find"),
        ),
      ),
      refusalView(
        log,
        tab() !== "attempts" && h("a.button", { href: address("provisioning", { tab: "attempts" }) }, "Show attempts"),
      ),
      whenLoaded(summary, summaryView),
      tabs(visit, TABS, { counts: { groups, enrollments, registrations, hubs: linkedHubs?.length } }),
      tabView(),
    ];
  };
  return { title: "Provisioning", command: () => `ironhub enrollment ${TABS[tab()].words}`, view };
}

/** @param {any} summary */
function describe({ enabled, enrollmentGroups, enrollments, registrations }) {
  if (!enabled) return "Provisioning is turned off. No device can register.";
  if (enrollmentGroups + enrollments === 0) return "Devices can register once a group or an enrollment exists.";
  if (registrations === 0) return "No device has registered yet.";
  return `${count(registrations, "device")} ${registrations === 1 ? "has" : "have"} registered.`;
}

/** @param {any} summary */
function summaryView({ enabled, hostName, idScope }) {
  const text = enabled ? "On" : "Off";
  const link =
    hasRole("owner") &&
    h("a.link", { href: address("settings", { tab: "provisioning" }), title: "Show the settings" }, text);
  return facts("facts", [
    ["Provisioning", state(enabled ? "good" : "off", link || text)],
    ["Host name", h("code", hostName)],
    ["ID scope", h("code", idScope)],
  ]);
}

/** @param {import("../parts/state.js").Visit} visit @param {any} kind */
function openEnrollments(visit, kind) {
  const list = pagedList(visit, "POST", `/${kind.list}/query`);
  const row = (/** @type {any} */ it) => ({
    key: it[kind.idField],
    href: address(kind.page, { id: it[kind.idField] }),
    cells: [
      it[kind.idField],
      it.provisioningStatus === "disabled" ? state("off", "Disabled") : state("good", "Enabled"),
      describeProof(it),
      h("span.wrap", describeHubs(it)),
      ago(it.lastUpdatedDateTimeUtc),
    ],
  });
  const empty =
    kind === KINDS.group
      ? "A group admits all devices of one certificate authority, or with a key that is derived from its own."
      : "An individual enrollment admits one device.";
  return () =>
    section(
      kind.title,
      button(`Create ${kind.noun}…`, () => editEnrollment(kind, null, visit.refresh), {
        role: "owner",
        style: "primary",
        command: `ironhub ${kind.words} create ID`,
      }),
      list.view((rows) => recordList(kind.title, ["Id", "State", "Proof", "Hub", ">Changed"], rows.map(row), empty)),
    );
}

/** @param {import("../parts/state.js").Visit} visit @param {any} shared */
function openRegistrations(visit, { summary }) {
  const list = pagedList(visit, "POST", "/registrations/query");
  return () => registrationsView(list, summary.data?.hostName, { showsGroup: true });
}

/** @param {any} _visit @param {any} shared */
function openAttempts(_visit, { log }) {
  const row = ({ time, registrationId: id, problem, message, fix, address: client, protocol }) => ({
    href: id && address("enrollment", { id }),
    cells: [
      id ? visible(id) : "Unidentified client",
      state(problem ? "bad" : "good", visible(capital(message)), fix && h("small", sentence(fix))),
      [client, " ", h("span.quiet", protocol)],
      clock(time, 6),
    ],
  });
  return () =>
    section(
      "Last attempts",
      null,
      whenLoaded(log, ({ entries }) =>
        recordList(
          "Last attempts",
          ["Registration", "Result", "Client", ">Time"],
          entries.map(row),
          "No device has tried to register since the nodes started.",
        ),
      ),
    );
}

/** @param {import("../parts/state.js").Visit} visit */
function openHubs(visit) {
  const hubs = visit.poll((signal) => call("GET", "/provisioning/linkedHubs", { signal }), 10);
  return () =>
    section(
      "Linked hubs",
      button("Link hub…", () => linkHub(visit.refresh), { style: "primary", command: "ironhub enrollment hub list" }),
      whenLoaded(hubs, (list) =>
        recordList(
          "Linked hubs",
          ["Hub", "Policy", ">Weight", "~Actions"],
          list.map((it) => hubRow(it, visit.refresh)),
          "All devices are assigned to this hub.",
        ),
      ),
    );
}

/** @param {any} hub @param {() => void} refresh */
function hubRow({ hostName, policy, weight }, refresh) {
  const remove = () =>
    confirmDeletion({
      kind: "link to",
      name: hostName,
      text: "No further device is assigned to this hub. Its devices keep their identity there.",
      effect: async (signal) =>
        `It has ${await countRegistered("/registrations", signal, { isChosen: (it) => it.assignedHub === hostName })} from this hub. Enrollments that permit no other hub can then register no device.`,
      command: command("enrollment hub delete", [hostName]),
      run: () => call("DELETE", path`/provisioning/linkedHubs/${hostName}`).then(refresh),
    });
  return {
    key: hostName,
    cells: [
      h("code", hostName),
      policy,
      weight,
      button("Delete…", remove, { style: "small", name: `Delete the link to ${hostName}` }),
    ],
  };
}
