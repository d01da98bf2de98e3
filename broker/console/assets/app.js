// The frame of the console: session, navigation, keys, and the line with the equivalent command.

import { access } from "./pages/access.js";
import { account } from "./pages/account.js";
import { changes } from "./pages/changes.js";
import { clientAddress } from "./pages/client_address.js";
import { cluster } from "./pages/cluster.js";
import { connections } from "./pages/connections.js";
import { device } from "./pages/device.js";
import { createDevice } from "./pages/device_forms.js";
import { devices } from "./pages/devices.js";
import { endpoint } from "./pages/endpoint.js";
import { enrollment, enrollmentGroup } from "./pages/enrollment.js";
import { eventLog } from "./pages/event_log.js";
import { eventLogs } from "./pages/event_logs.js";
import { HUB_TABS, hub } from "./pages/hub.js";
import { job, jobs } from "./pages/jobs.js";
import { kafkaGroup } from "./pages/kafka_group.js";
import { message } from "./pages/message.js";
import { messages } from "./pages/messages.js";
import { outage } from "./pages/outage.js";
import { overview } from "./pages/overview.js";
import { provisioning } from "./pages/provisioning.js";
import { rollout } from "./pages/rollout.js";
import { rollouts } from "./pages/rollouts.js";
import { route, routes } from "./pages/routes.js";
import { settings } from "./pages/settings.js";
import { signIn, useLink } from "./pages/sign_in.js";
import { topicSession } from "./pages/topic_sessions.js";
import { topics } from "./pages/topics.js";
import { TOKEN, call } from "./parts/api.js";
import { button, copyButton, facts, head, needsRole } from "./parts/controls.js";
import { openDialog } from "./parts/dialog.js";
import { openFinder } from "./parts/finder.js";
import { clock, count, sentence } from "./parts/format.js";
import { h, render } from "./parts/render.js";
import { Resource, Visit, address, announce, app, go, hasRole, redraw } from "./parts/state.js";

/** The pages by their path. `key` follows g. A page without a label belongs to the `section` of another one. */
const PAGES = [
  { path: "", open: overview, label: "Overview", key: "o" },
  { path: "devices", open: devices, label: "Devices", key: "d" },
  { path: "device", open: device, section: "devices" },
  { path: "connections", open: connections, label: "Connections", key: "n" },
  { path: "address", open: clientAddress, section: "connections" },
  { path: "messages", open: messages, label: "Messages", key: "m", role: "operator" },
  { path: "message", open: message, section: "messages", role: "operator" },
  { path: "topics", open: topics, label: "Topics", key: "t" },
  { path: "topic-session", open: topicSession, section: "topics" },
  { path: "account", open: account, section: "topics" },
  { path: "event-logs", open: eventLogs, label: "Event logs", key: "e" },
  { path: "event-log", open: eventLog, section: "event-logs" },
  { path: "kafka-group", open: kafkaGroup, section: "event-logs" },
  { path: "routes", open: routes, label: "Routes", key: "r" },
  { path: "route", open: route, section: "routes", role: "owner" },
  { path: "endpoint", open: endpoint, section: "routes" },
  { path: "rollouts", open: rollouts, label: "Rollouts", key: "u", role: "operator" },
  { path: "rollout", open: rollout, section: "rollouts", role: "operator" },
  { path: "jobs", open: jobs, label: "Jobs", key: "j", role: "operator" },
  { path: "job", open: job, section: "jobs", role: "operator" },
  { path: "provisioning", open: provisioning, label: "Provisioning", key: "p", role: "operator" },
  { path: "enrollment-group", open: enrollmentGroup, section: "provisioning", role: "operator" },
  { path: "enrollment", open: enrollment, section: "provisioning", role: "operator" },
  { path: "cluster", open: cluster, label: "Cluster", key: "c" },
  { path: "changes", open: changes, label: "Changes", key: "h" },
  { path: "hub", open: hub, label: "Backups, keys, files", key: "b", role: "owner", tabs: HUB_TABS },
  { path: "access", open: access, label: "Access", key: "a", role: "owner" },
  { path: "settings", open: settings, label: "Settings", key: "s", role: "owner" },
];
const MENU = PAGES.filter(({ label }) => label);
const STATUS_SECONDS = 3;
const SESSION_SECONDS = 60;

const root = document.getElementById("app");
const isDark = matchMedia("(prefers-color-scheme: dark)");
/** @type {Visit} */
let visit = new Visit();
/** @type {import("./parts/state.js").Page} */
let page;
let section = "";
/** Ends the requests of a session. */
let session = new AbortController();
/** The session for which the page was opened, as JSON. */
let identity;
let isAfterG = false;
/** On a phone, the links to the pages are behind a button. */
let isMenuOpen = false;
/** The command of the element that had the focus last. */
let focusedCommand = null;

function openPage() {
  visit.leave();
  visit = new Visit();
  isMenuOpen = false;
  focusedCommand = null;
  document.querySelectorAll("dialog").forEach((dialog) => dialog.close());
  const path = location.pathname.replace(/^\/console\/?|\/$/g, "");
  const entry = PAGES.find((known) => known.path === path);
  const notice = (/** @type {string} */ title, /** @type {any} */ text) => ({
    title,
    command: () => "ironhub status",
    view: () => [head(title), text],
  });
  section = entry?.section ?? path;
  if (!app.access) page = outage(visit, () => sessionCheck.error);
  else if (!app.access.session) page = signIn(() => sessionCheck.refresh());
  else if (!entry) page = notice("This page does not exist.", h("a.link", { href: address("") }, "Show the overview"));
  else if (!hasRole(entry.role ?? "viewer"))
    page = notice("You cannot see this page.", needsRole(entry.role, "It needs"));
  else page = entry.open(visit);
  document.title = `${page.title} · Ironhub`;
  // No input of the previous page may survive in an element of the same kind.
  render(root);
  draw();
  // On a phone, the tabs scroll sideways.
  root.querySelector(".tabs [aria-current]")?.scrollIntoView({ inline: "center" });
  scrollTo(0, 0);
  // Screen readers then speak the new page.
  root.querySelector("main").focus({ preventScroll: true });
}

/** Opens the page again if the person has signed in or out, or has another role. */
async function checkSession() {
  const known = await call("GET", "/console/session", { seconds: 8 }).catch((error) => {
    if (!page) openPage();
    throw error;
  });
  const { role, person, policy } = known.session ?? {};
  const current = JSON.stringify([role, person, policy]);
  app.access = known;
  if (current === identity) return known;
  identity = current;
  session.abort();
  session = new AbortController();
  app.status = role && new Resource(readStatus, STATUS_SECONDS * 1000, session.signal);
  openPage();
  return known;
}

/** @param {AbortSignal} signal */
async function readStatus(signal) {
  const status = await call("GET", "/status", { signal, seconds: 8 });
  app.clockOffset = Date.parse(status.time) - Date.now();
  return status;
}

async function signOut() {
  await call("DELETE", "/console/session");
  localStorage.removeItem(TOKEN);
  sessionCheck.refresh();
}

function applyTheme() {
  document.documentElement.dataset.theme = localStorage.getItem("theme") ?? (isDark.matches ? "dark" : "light");
  redraw();
}

/** Follows the system again when the choice equals it. */
function switchTheme() {
  const wantsDark = document.documentElement.dataset.theme !== "dark";
  if (wantsDark === isDark.matches) localStorage.removeItem("theme");
  else localStorage.setItem("theme", wantsDark ? "dark" : "light");
  applyTheme();
}

function find() {
  const pages = MENU.filter(({ role }) => hasRole(role ?? "viewer")).flatMap(({ label, path, tabs }) =>
    Object.entries(tabs ?? { "": { label } }).map(([tab, it]) => ({ ...it, href: address(path, { tab }) })),
  );
  const actions = [
    hasRole("owner") && ["Create a device", createDevice],
    ["Switch between light and dark", switchTheme],
    ["Sign out", signOut],
  ];
  openFinder([
    ...pages.map(({ label, words, href }) => ({ label, words, note: "page", run: () => go(href) })),
    ...actions.filter(Boolean).map((/** @type {any} */ [label, run]) => ({ label, note: "action", run })),
  ]);
}

function showKeys() {
  const keys = [
    ...(page.keys ?? []),
    ["/", "find anything"],
    ["j k", "next and previous row"],
    ["Enter", "open"],
    ["Esc", "back"],
    ...MENU.map(({ key, label }) => [`g ${key}`, label]),
    ["y", "copy the command"],
    ["d", "light or dark"],
  ];
  openDialog("Keys", ({ close, draw }) => {
    const toggle = (/** @type {any} */ event) => {
      localStorage.setItem("keys", event.target.checked ? "on" : "off");
      draw();
    };
    // Speech input types letters, and would trigger them.
    const choice = h(
      "label.choice",
      h("input", { type: "checkbox", checked: hasKeys(), onchange: toggle }),
      "Use these keys",
    );
    return h(
      "div.form",
      h("h2", "Keys"),
      facts(
        "keylist",
        keys.map(([key, text]) => [h("kbd", key), text]),
      ),
      choice,
      h("footer", button("Close", close, { style: "primary" })),
    );
  });
}

function hasKeys() {
  return localStorage.getItem("keys") !== "off";
}

/** @param {number} step */
function moveFocus(step) {
  const rows = /** @type {HTMLElement[]} */ ([...root.querySelectorAll("[data-row]")]);
  const current = rows.findIndex((row) => (row.closest("tr, li") ?? row).contains(document.activeElement));
  rows[Math.min(rows.length - 1, Math.max(0, current + step))]?.focus();
}

/** @param {KeyboardEvent} event */
function onKey(event) {
  const target = /** @type {HTMLElement} */ (event.target);
  if (event.ctrlKey || event.metaKey || event.altKey || event.key === "Shift") return;
  if (document.querySelector("dialog[open]") || !app.access?.session) return;
  if (target.matches("input:not([type=checkbox]), textarea, select")) {
    if (event.key !== "Escape") return;
    event.preventDefault();
    return root.querySelector("main").focus({ preventScroll: true });
  }
  const goal = isAfterG && MENU.find(({ key }) => key === event.key);
  const back = () => page.parent && (history.state?.isInside ? history.back() : go(page.parent));
  const copy = () =>
    navigator.clipboard.writeText(focusedCommand ?? page.command()).then(() => announce("Copied the command."));
  const general = {
    "/": find,
    "?": showKeys,
    j: () => moveFocus(1),
    k: () => moveFocus(-1),
    d: switchTheme,
    y: copy,
    Escape: isMenuOpen ? toggleMenu : back,
  };
  const action = goal
    ? () => go(address(goal.path))
    : (page.keys?.find(([key]) => key === event.key)?.[2] ?? general[event.key]);
  isAfterG = event.key === "g";
  if (!action || (!hasKeys() && event.key !== "Escape")) return;
  event.preventDefault();
  action();
}

/** @param {MouseEvent} event */
function onClick(event) {
  const link = /** @type {HTMLElement} */ (event.target).closest("a[href^='/console/']:not([data-leaves])");
  if (!link || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  go(link.getAttribute("href"));
}

/** @param {Event} event */
function onFocus(event) {
  const target = /** @type {HTMLElement} */ (event.target);
  if (target.closest("footer.cli")) return;
  // After the page has drawn the new command of a field.
  requestAnimationFrame(() => {
    focusedCommand = target.closest("[data-command]")?.getAttribute("data-command") ?? null;
    draw();
  });
}

function toggleMenu() {
  isMenuOpen = !isMenuOpen;
  document.getElementById("menu").focus();
  redraw();
}

function railView() {
  const problems = app.status?.isOld ? [] : (app.status?.data?.problems ?? []);
  const isCritical = problems.some(({ severity }) => severity === "critical");
  const badge =
    problems.length > 0 &&
    h(
      "b",
      { class: isCritical ? "bad-text" : "warn-text", role: "img", "aria-label": count(problems.length, "problem") },
      problems.length,
    );
  const links = MENU.filter(({ role }) => !role || hasRole(role)).map(({ path, label }) =>
    h("a", { href: address(path), "aria-current": path === section ? "page" : null }, label, path === "" && badge),
  );
  const { person, policy, role } = app.access?.session ?? {};
  const theme = document.documentElement.dataset.theme === "dark" ? "Light" : "Dark";
  return h(
    "header.rail",
    h(
      "a.skip",
      { href: "#main", onclick: (event) => (event.preventDefault(), root.querySelector("main").focus()) },
      "Skip to the content",
    ),
    brandView(),
    role && [
      h(
        "button.find",
        { type: "button", onclick: find, "aria-keyshortcuts": "/" },
        "Find anything",
        h("kbd", { "aria-hidden": true }, "/"),
      ),
      h("button.menu", { id: "menu", type: "button", onclick: toggleMenu, "aria-expanded": isMenuOpen }, "Menu", badge),
      h("nav", { "aria-label": "Main" }, links),
      h(
        "div.who",
        h("strong", app.access.hostname),
        h("span", `${person ?? `Policy ${policy}`}, ${role}`),
        h(
          "div.actions",
          button(theme, switchTheme, { style: "small", name: `${theme} theme` }),
          button("Sign out", signOut, { style: "small" }),
        ),
      ),
    ],
  );
}

function brandView() {
  return h(
    "a.brand",
    { href: address("") },
    h(
      "svg",
      { width: 20, height: 20, viewBox: "0 0 20 20", "aria-hidden": true },
      h("path", { fill: "currentColor", d: "M10 .9 18 5.4v9.2l-8 4.5-8-4.5V5.4z" }),
      h("path.beam", { d: "M5.6 7.4h8.8M5.6 12.6h8.8M10 7.4v5.2" }),
    ),
    "Ironhub",
  );
}

/** Says since when the page is old, if any of its data is. */
function ageView() {
  const old = [app.status, ...visit.resources].filter((resource) => resource?.isOld);
  if (!old.length) return null;
  const since = clock(Math.min(...old.map(({ time }) => time)) + app.clockOffset, 6);
  const error = old.find((resource) => resource.error)?.error;
  const help =
    app.status.error && !["", "cluster"].includes(section) && h("a.link", { href: address("cluster") }, "What to do");
  return h(
    "p.old",
    h("strong", `This page shows the state of ${since}. `),
    sentence(error?.message ?? "It waits for the hub."),
    " ",
    help,
  );
}

function draw() {
  if (!page) return;
  const main = (/** @type {any} */ ...content) => h("main", { id: "main", tabindex: -1 }, content);
  if (app.access && !app.access.session) return render(root, h("div.sign", main(brandView(), page.view())));
  const age = ageView();
  const command = focusedCommand ?? page.command();
  const hints = (page.keys ?? []).slice(0, 3).map(([key, text]) => h("span", h("kbd", key), text));
  render(
    root,
    h(
      "div.app",
      { class: age ? "is-old" : null },
      railView(),
      main(h("div.age", { role: "status" }, age), page.view()),
      h(
        "footer.cli",
        h("code", { title: command }, command),
        copyButton(command, "Copy the command"),
        h("div.keys", hints, button([h("kbd", "?"), "all keys"], showKeys, { style: "plain small" })),
        h("div.notice", { role: "status" }, app.notice && h("p", sentence(app.notice))),
      ),
    ),
  );
}

app.draw = draw;
applyTheme();
await useLink();
const sessionCheck = new Resource(checkSession, SESSION_SECONDS * 1000, new AbortController().signal);
isDark.addEventListener("change", applyTheme);
addEventListener("popstate", () => (location.hash ? useLink().then(() => sessionCheck.refresh()) : openPage()));
addEventListener("unauthorized", () => sessionCheck.refresh());
addEventListener("keydown", onKey);
addEventListener("click", onClick);
root.addEventListener("focusin", onFocus);
root.addEventListener("input", onFocus);
// Times such as "5 s ago", and the age of the data.
setInterval(redraw, 1000);
