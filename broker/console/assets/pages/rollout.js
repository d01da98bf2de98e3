// One rollout: its stages, and the reports of its devices.

import { call, path, readRows } from "../parts/api.js";
import {
  button,
  crumbs,
  facts,
  head,
  problemBox,
  recordList,
  section,
  state,
  waiting,
  whenLoaded,
} from "../parts/controls.js";
import { ago, capital, clock, colored, command, count, duration, number, visible } from "../parts/format.js";
import { pagedRows } from "../parts/paging.js";
import { h } from "../parts/render.js";
import { address, now } from "../parts/state.js";
import { leaves } from "../parts/twin.js";
import { readTarget } from "./rollout_effects.js";
import { contentView, rolloutButtons } from "./rollout_forms.js";
import { DEVICE_STATES, barView, nameDeviceState, pollCounts, rolloutState } from "./rollouts.js";

const MEANINGS = {
  done: "These devices have reported success.",
  failed: "These devices have reported a failure.",
  pending:
    "Their twins have the values, but these devices have reported no result. An offline device gets them when it connects.",
  waiting: "The twins of these devices do not have the values.",
  overridden: "Other rollouts control the same properties of these devices, or their twins are full.",
};
/** For each device in the list. */
const REPORTED_VALUES_MAX = 4;

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function rollout(visit) {
  const id = visit.params.id || "none";
  // The form sends the content back, so its numbers must not be rounded.
  const record = pollCounts(visit, (signal) =>
    call("GET", path`/rollouts/${id}`, { signal, keepsNumbers: true }).catch((error) =>
      error.status === 404 ? null : Promise.reject(error),
    ),
  );
  const devicesView = openDevices(visit);
  const metricsView = openMetrics(visit);
  const recordView = (/** @type {any} */ it) => {
    if (!it) return head([h("span.mono", visible(id)), " does not exist."]);
    const { configuration, devices } = it;
    const chosen =
      DEVICE_STATES.find((name) => name === visit.params.state) ??
      ["failed", "pending"].find((name) => devices?.[name]) ??
      "done";
    return [
      head(
        [h("span.mono", id), describe(it)],
        [rolloutState(it), h("span.quiet", ` since ${clock(it.changedTime)}`)],
        rolloutButtons(it, visit.refresh),
      ),
      configuration.content.modulesContent &&
        h(
          "p.empty",
          "The devices of an IoT Edge deployment stay pending here, because their modules report the result. Its metrics reportedSuccessfulCount and reportedFailedCount count them.",
        ),
      it.state === "halted" &&
        problemBox(
          h("strong", "Too many devices have failed, so no further twin gets the values."),
          "Read the reports of the failed devices below. Then roll back, or continue and accept these failures.",
        ),
      devices
        ? countsView(visit, it, chosen)
        : waiting(
            "The hub has not counted the devices yet. After an upgrade from 0.1, it starts when the upgrade is finalized.",
          ),
      h(
        "div.split",
        h("div", stagesView(it), devices && devicesView(it, chosen)),
        h(
          "div",
          section("Content", null, contentView(configuration)),
          rulesView(configuration),
          metricsView(configuration),
        ),
      ),
    ];
  };
  return {
    title: `Rollout ${id}`,
    parent: address("rollouts"),
    command: () => command("rollout show", [id]),
    view: () => [crumbs([["Rollouts", address("rollouts")]], id), whenLoaded(record, recordView)],
  };
}

/** @param {Record<string, number>} devices */
function countTargets(devices) {
  return DEVICE_STATES.reduce((sum, name) => sum + devices[name], 0);
}

/** @param {any} rollout */
function describe({ state: name, devices, configuration }) {
  if (name === "rolledBack") return " is rolled back.";
  if (!devices) return ` is ${name}.`;
  const { done, failed, pending } = devices;
  if (name === "halted") return ` has halted: ${number(failed)} of ${count(done + failed + pending, "device")} failed.`;
  if (!countTargets(devices)) return " has no device that meets its condition.";
  if (configuration.content.modulesContent) return ` deploys modules to ${count(done + failed + pending, "device")}.`;
  return ` is done on ${number(done)} of ${count(countTargets(devices), "device")}${failed ? `, and failed on ${number(failed)}` : ""}.`;
}

/** The bar. Its legend chooses the devices to list. @param {import("../parts/state.js").Visit} visit @param {any} rollout @param {string} chosen */
function countsView(visit, rollout, chosen) {
  const { devices, countedTime, configuration } = rollout;
  const choices = DEVICE_STATES.filter((name) => name !== "overridden" || devices[name]).map((name) =>
    button(
      [h(`i.is-${name}`), h("strong", number(devices[name])), ` ${nameDeviceState(rollout, name)}`],
      () => visit.setParams({ state: name }),
      { pressed: name === chosen, command: command("rollout devices", [configuration.id], { state: name }) },
    ),
  );
  return h(
    "div.tally",
    barView(devices),
    h(
      "div.actions",
      { role: "group", "aria-label": "Devices to list" },
      choices,
      h("span.quiet", `counted ${ago(countedTime)}`),
    ),
  );
}

/** @param {any} rollout */
function stagesView(rollout) {
  const {
    state: name,
    stage,
    devices,
    configuration: { id, plan },
  } = rollout;
  const current = { completed: Infinity, rolledBack: 0 }[name] ?? stage;
  const stages = plan?.stages.map((percent, index) =>
    h(
      "li",
      { "aria-current": index + 1 === current ? "step" : null },
      h("strong", `${percent} %`),
      devices && h("small", count(Math.ceil((countTargets(devices) * percent) / 100), "device")),
      index + 1 === current
        ? state({ halted: "bad", paused: "warn" }[name] ?? "good", capital(name))
        : index < current
          ? state("good", "Ended")
          : state("off", "Not begun"),
    ),
  );
  return section(
    "Stages",
    h("a.link", { href: address("changes", { kind: "hub", q: `rollout ${id}` }) }, "History"),
    plan && h("ol.stages", stages),
    h("p", describeNextStep(rollout)),
  );
}

/** @param {any} rollout */
function describeNextStep({ state: name, stage, devices, devicesNeeded, stageEndTime, configuration: { plan } }) {
  if (name === "rolledBack") return "No twin keeps the values. You can start the rollout again, or delete it.";
  if (name === "completed")
    return "New devices that meet the condition get the values at once. Keep this rollout: deleting it takes the values back.";
  if (name !== "running")
    return "No further twin gets the values until you continue. Pending devices can still apply them.";
  if (!plan)
    return "This rollout has no stages, and never halts. Each device that meets the condition gets the values at once.";
  const next = stage < plan.stages.length ? `Stage ${stage + 1} begins` : "The rollout completes";
  if (stageEndTime)
    return `Enough devices are done. ${next} in ${duration(Math.round((Date.parse(stageEndTime) - now()) / 1000))}, unless too many fail.`;
  if (devices && !countTargets(devices)) return "It waits for a device that meets the condition.";
  if (devices?.overridden && devices.done + devices.pending + devices.failed === 0)
    return "Other rollouts override all devices of this stage, so it cannot end. Raise the priority of this one.";
  if (devicesNeeded)
    return `${next} ${plan.waitSeconds ? `${duration(plan.waitSeconds)} after` : "when"} ${count(devicesNeeded, "more device")} ${devicesNeeded === 1 ? "is" : "are"} done.`;
  return `${next} after the next count.`;
}

/** The query can read all twins, so it runs only for a new stage or state, and on request. @param {import("../parts/state.js").Visit} visit */
function openDevices(visit) {
  let listed, part, list, time;
  return (/** @type {any} */ rollout, /** @type {string} */ chosen) => {
    const { configuration, devices } = rollout;
    const wanted = [chosen, rollout.state, rollout.stage, configuration.etag, devices[chosen] > 0].join();
    if (listed !== wanted) {
      listed = wanted;
      part?.leave();
      part = visit.openPart();
      const read = (/** @type {any} */ page) => {
        time = now();
        return readRows("POST", "/devices/query", {
          ...page,
          body: { query: selectDevices(configuration, chosen) },
          seconds: 300,
        });
      };
      list = devices[chosen] > 0 && pagedRows(part, read, Infinity);
    }
    const names = listReportedNames(configuration);
    const rowsView = (/** @type {any[]} */ rows) =>
      recordList(
        "Devices",
        ["Device", "Connection", "Reports"],
        rows.map((it) => deviceRow(it, names)),
        `No device is ${nameDeviceState(rollout, chosen)}.`,
      );
    return section(
      `${capital(nameDeviceState(rollout, chosen))} devices`,
      list && [h("span.quiet", `listed at ${clock(time, 6)}`), button("Refresh", visit.refresh, { style: "small" })],
      list ? [h("p.quiet", MEANINGS[chosen]), list.view(rowsView)] : rowsView([]),
    );
  };
}

/** @param {any} configuration @param {string} chosen */
function selectDevices({ id, content, targetCondition }, chosen) {
  const { source, noun, condition } = readTarget(targetCondition, Boolean(content.moduleContent));
  // The condition of the rollout lets the hub use an index.
  return `SELECT deviceId, ${noun === "module" ? "moduleId, " : ""}connectionState, properties.reported FROM ${source} WHERE (${condition}) AND rollouts.[[${id}]].state = '${chosen}'`;
}

/** The top-level properties that the rollout sets, or that its conditions read. @param {any} configuration */
function listReportedNames({ content, plan }) {
  const read = `${plan?.failedWhen} ${plan?.doneWhen}`.matchAll(/properties\.reported\.(?:\[\[(.+?)]]|(\w+))/g);
  const set = Object.entries(content.deviceContent ?? content.moduleContent ?? {}).flatMap(
    ([name, value]) => name.split(".")[2] ?? Object.keys(value),
  );
  return [...set, ...Array.from(read, (match) => match[1] ?? match[2])];
}

/** @param {any} device @param {string[]} names */
function deviceRow({ deviceId: id, moduleId: module, connectionState, reported }, names) {
  const values = [...leaves(reported)].filter(([name]) => names.includes(name.split(".")[0]));
  const label = module ? `${id}/${module}` : id;
  return {
    key: label,
    href: address("device", { id, module }),
    cells: [
      label,
      connectionState === "Connected" ? state("good", "Connected") : state("off", "Offline"),
      [
        values
          .slice(0, REPORTED_VALUES_MAX)
          .map(([name, json]) => h("code.cut", `${visible(name)}: `, colored(json.slice(0, 300)))),
        values.length > REPORTED_VALUES_MAX && h("small", `and ${values.length - REPORTED_VALUES_MAX} more`),
        !values.length && h("span.quiet", "not reported"),
      ],
    ],
  };
}

/** @param {any} configuration */
function rulesView({ targetCondition, priority, plan, labels }) {
  const code = (/** @type {string} */ text) => text && h("code", visible(text));
  return section(
    "Rules",
    null,
    facts("pairs", [
      ["Devices", code(targetCondition) || "None"],
      ["Done when", code(plan?.doneWhen) ?? "A device reports the values that it got"],
      ["Failed when", code(plan?.failedWhen) ?? "A device answers with an IoT Plug and Play error"],
      ["Halts above", plan && `${plan.maxFailedPercent} % failed`],
      ["A stage needs", plan && `${plan.minDonePercent ?? 100 - plan.maxFailedPercent} % done`],
      ["Then waits", plan?.waitSeconds > 0 && duration(plan.waitSeconds)],
      ["Priority", priority],
      ...Object.entries(labels).map(([name, value]) => [`Label ${visible(name)}`, visible(value)]),
    ]),
  );
}

/** Each metric can read all twins, so they are counted once, and on request. @param {import("../parts/state.js").Visit} visit */
function openMetrics(visit) {
  let counted;
  return ({ id, metrics: { queries } }) => {
    if (!Object.keys(queries).length) return null;
    counted ??= visit.poll((signal) => call("GET", path`/configurations/${id}`, { signal, seconds: 300 }), Infinity);
    return section(
      "Metrics",
      [
        counted.data && h("span.quiet", `read at ${clock(counted.time, 6)}`),
        button("Refresh", () => counted.refresh(), {
          style: "small",
          name: "Refresh the metrics",
          command: command("rollout metrics", [id]),
        }),
      ],
      whenLoaded(counted, ({ metrics: { results } }) =>
        facts(
          "pairs",
          Object.entries(queries).map(([name, query]) => [
            visible(name),
            [
              h("strong", Object.hasOwn(results, name) ? number(results[name]) : "not counted yet"),
              h("small.mono", visible(query)),
            ],
          ]),
        ),
      ),
    );
  };
}
