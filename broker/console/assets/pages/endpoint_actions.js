// Tests, retries, pauses and deletes an endpoint, and sends its dead letters again.

import { call, path } from "../parts/api.js";
import { button, state } from "../parts/controls.js";
import { confirmDeletion, openForm } from "../parts/dialog.js";
import { colored, command, count, duration, indented, visible } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, announce, app, go } from "../parts/state.js";
import { TYPES, findNamed, isSame, listUsers, readRouting } from "./destinations.js";

/** A test can take as long as the timeout of its webhook. */
const TEST_SECONDS = 330;
const TEST_TEXTS = {
  webhook: "The hub sends a signed request with an empty list of messages.",
  storage: "The hub writes an empty blob.",
  postgres: "The hub connects to the database, and runs an insert without rows.",
};

/** @param {string} name @param {string} action @param {import("../parts/api.js").Options} [options] */
function post(name, action, options) {
  return call("POST", path`/routing/endpoints/${name}/${action}`, options);
}

/** @param {{status: number, body: string}} response */
export function responseView({ status, body }) {
  return h(
    "pre.block",
    { tabindex: 0, role: "group", "aria-label": "Response" },
    h(status < 300 ? "strong" : "strong.bad-text", `HTTP ${status}\n`),
    body ? colored(indented(body)) : h("span.quiet", "no body"),
  );
}

/** Returns the view of the result. @param {string} name @param {any} changes which are not stored @param {AbortSignal} signal */
export async function runTest(name, changes, signal) {
  const { error, response, seconds } = await post(name, "test", { body: changes, signal, seconds: TEST_SECONDS });
  return [
    h(
      "p",
      error
        ? state("bad", `The test has failed: ${visible(error)}`)
        : state("good", `The test has succeeded in ${duration(seconds)}.`),
    ),
    response && responseView(response),
  ];
}

/** @param {any} endpoint @param {() => void} refresh */
export function retryButton({ name }, refresh) {
  const retry = () =>
    post(name, "retry")
      .then(refresh)
      .then(() => announce("The hub tries again now."));
  return button("Retry now", retry, { role: "owner", style: "button", command: command("endpoint retry", [name]) });
}

/** @param {any} endpoint @param {any} health @param {() => void} refresh */
export function deliveryButtons({ name, type }, { isPaused }, refresh) {
  const describe = (/** @type {string} */ action) => command(`endpoint ${action}`, [name]);
  const test = () =>
    openForm({
      title: `Test the endpoint ${name}`,
      text: TEST_TEXTS[type],
      submit: "Test",
      command: () => describe("test"),
      run: (_values, { signal }) => runTest(name, undefined, signal),
    });
  const pause = () =>
    openForm({
      title: `Pause the endpoint ${name}`,
      text: "Its messages wait, and are delivered when you resume it. The hub keeps them like unread events.",
      submit: "Pause",
      command: () => describe("pause"),
      run: () =>
        post(name, "pause")
          .then(refresh)
          .then(() => `The endpoint ${name} is paused.`),
    });
  const resume = () =>
    post(name, "resume")
      .then(refresh)
      .then(() => announce(`The endpoint ${name} is resumed.`));
  return [
    button("Test…", test, { command: describe("test") }),
    isPaused
      ? button("Resume", resume, { style: "primary", command: describe("resume") })
      : button("Pause…", pause, { command: describe("pause") }),
  ];
}

/** The other endpoints with the same dead-letter endpoint. @param {any} routing @param {any} endpoint */
export function listSharers({ endpoints }, { name, deadLetterEndpointName: log }) {
  return endpoints
    .filter((it) => log && it.name !== name && isSame(log, it.deadLetterEndpointName))
    .map((it) => it.name);
}

/** @param {any} routing @param {any} endpoint @param {() => void} refresh */
export function redeliver(routing, endpoint, refresh) {
  const { name } = endpoint;
  const others = listSharers(routing, endpoint);
  openForm({
    title: "Send the dead letters again",
    text: "The search does not limit this. A message that fails again becomes a new dead letter.",
    effect: async (signal) => {
      const { waitingDeadLetters: unsent } = await call("GET", path`/routing/endpoints/${name}/health`, { signal });
      const shared = others.length
        ? ` That includes those of ${others.join(" and ")}, which are in the same event log. Each goes to its own endpoint.`
        : "";
      return `This sends ${unsent == null ? "all new dead letters" : count(unsent, "dead letter")}.${shared}`;
    },
    submit: "Send again",
    command: () => command("endpoint redeliver", [name]),
    run: async (_values, { signal, report }) => {
      let total = 0,
        before;
      do {
        const step = await post(name, "redeliver", { query: { before }, signal, seconds: 60 });
        total += step.count;
        before = step.before;
        report(`${count(total, "dead letter")} so far…`);
      } while (before);
      refresh();
      return `The hub sends ${count(total, "dead letter")} again.`;
    },
  });
}

/** @param {any} routing @param {any} endpoint @param {() => void} refresh */
export function discard(routing, endpoint, refresh) {
  const { name } = endpoint;
  const others = listSharers(routing, endpoint);
  const shared = others.length ? ` That includes those of ${others.join(" and ")}.` : "";
  openForm({
    title: "Discard the dead letters",
    text: `The endpoint will never get them. The search does not limit this.${shared}`,
    submit: "Discard",
    isDangerous: true,
    command: () => command("endpoint discard", [name]),
    run: async (_values, { signal }) => {
      const discarded = await post(name, "discard", { signal, seconds: 60 });
      refresh();
      return `The hub has discarded ${count(discarded.count, "dead letter")}.`;
    },
  });
}

/** @param {any} endpoint @param {AbortSignal} signal */
async function describeContent({ name, type }, signal) {
  if (type !== "eventLog") {
    const { backlog, waitingDeadLetters } = await call("GET", path`/routing/endpoints/${name}/health`, { signal });
    const letters = waitingDeadLetters ? ` and ${count(waitingDeadLetters, "unsent dead letter")}` : "";
    return `It has ${count(backlog, "waiting message")}${letters}.`;
  }
  const { events, groups, missingPartitions } = findNamed((await call("GET", "/eventLogs", { signal })).logs, name);
  const receivers = groups.reduce((sum, it) => sum + it.receivers, 0);
  return `It has ${missingPartitions.length ? "at least " : ""}${count(events, "event")}. This disconnects ${count(receivers, "receiver")}.`;
}

/** The hub refuses to delete an endpoint that is in use. @param {string} name @param {AbortSignal} signal */
async function describeUsers(name, signal) {
  const { routes, enrichments, endpoints } = await readRouting(signal);
  const users = [
    ...listUsers(routes, name).map((it) => `the route ${it.name}`),
    ...listUsers(enrichments, name).map((it) => `the enrichment ${it.key}`),
    ...endpoints
      .filter((it) => isSame(name, it.deadLetterEndpointName))
      .map((it) => `the ${TYPES[it.type]} ${it.name}`),
  ];
  return users.length ? ` First remove it from ${users.join(" and ")}.` : "";
}

/** @param {{name: string, type: string}} endpoint */
export function deleteButton(endpoint) {
  const { name, type } = endpoint;
  const [kind, list] = type === "eventLog" ? ["event log", "event-logs"] : ["endpoint", "routes"];
  const line = command("endpoint delete", [name]);
  const remove = () =>
    confirmDeletion({
      kind,
      name,
      byName: true,
      command: line,
      text: `All messages ${type === "eventLog" ? "in it" : "that wait for it"} are deleted for good.`,
      effect: async (signal) => (await describeContent(endpoint, signal)) + (await describeUsers(name, signal)),
      run: async () => {
        await call("DELETE", path`/routing/endpoints/${name}`);
        app.status.refresh();
        go(address(list));
      },
    });
  return button("Delete…", remove, {
    role: "owner",
    style: "danger",
    name: `Delete the ${kind} ${name}`,
    command: line,
  });
}
