// The list of rollouts, and the views of their progress that the page of a rollout shares.

import { call } from "../parts/api.js";
import { button, head, recordList, state, whenLoaded } from "../parts/controls.js";
import { ago, capital, count, number, visible, word } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, app } from "../parts/state.js";
import { editRollout } from "./rollout_forms.js";

/** In the order of the bar. */
export const DEVICE_STATES = ["done", "failed", "pending", "waiting", "overridden"];
/** In the order of the list. */
const STATES = {
  halted: state("bad", "Halted"),
  running: state("good", "Running"),
  paused: state("warn", "Paused"),
  completed: state("good", "Completed"),
  rolledBack: state("off", "Rolled back"),
};
const RELOAD_MS_MIN = 2000;
const RELOAD_MS_MAX = 60_000;
const RELOAD_MS_PER_DEVICE = 0.5;

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function rollouts(visit) {
  const list = pollCounts(visit, (signal) => call("GET", "/rollouts", { signal }));
  const condition = visit.params.new;
  if (condition !== undefined) {
    // Otherwise the browser's button Back would open the form again.
    visit.setParams({ new: null });
    queueMicrotask(() => editRollout(null, visit.refresh, condition));
  }
  const rank = (/** @type {any} */ it) => Object.keys(STATES).indexOf(it.state);
  const view = () => [
    head(
      list.data ? describe(list.data) : "Rollouts",
      "A rollout gives desired properties, such as a firmware version, to devices in stages. It halts if too many fail.",
      button("Create rollout…", () => editRollout(null, visit.refresh), {
        style: "primary",
        command: "ironhub rollout create ID --where '*' --desired '{}' --stages 1,10,100",
      }),
    ),
    whenLoaded(list, (all) =>
      recordList(
        "Rollouts",
        ["Rollout", "State", "Reports", "Devices", ">Changed"],
        all.toSorted((a, b) => rank(a) - rank(b) || b.changedTime.localeCompare(a.changedTime)).map(row),
        "Create one to update 1 %, then 10 %, then all of the devices that meet a condition.",
      ),
    ),
  ];
  return { title: "Rollouts", command: () => "ironhub rollout list", keys: [["j k", "move"]], view };
}

/**
 * A request can make the hub read all twins, so the pause grows with the fleet.
 * @param {import("../parts/state.js").Visit} visit @param {(signal: AbortSignal) => Promise<any>} load one rollout or a list
 */
export function pollCounts(visit, load) {
  const resource = visit.poll(async (signal) => {
    const data = await load(signal);
    // The hub answers before a long count has ended, and further requests do not start another one.
    const isCounting = [data ?? []].flat().some((it) => !it.devices);
    const devices = isCounting ? 0 : (app.status.data?.devices?.total ?? 0);
    resource.interval = Math.min(RELOAD_MS_MAX, RELOAD_MS_MIN + devices * RELOAD_MS_PER_DEVICE);
    return data;
  }, RELOAD_MS_MIN / 1000);
  return resource;
}

/** @param {any[]} all */
function describe(all) {
  const parts = ["halted", "running", "paused"].flatMap((name) => {
    const found = all.filter((it) => it.state === name).length;
    return found ? `${capital(word(found))} ${found === 1 ? "rollout is" : "rollouts are"} ${name}.` : [];
  });
  return parts.join(" ") || (all.length ? "No rollout is running." : "There is no rollout.");
}

/** @param {any} rollout */
function row(rollout) {
  const {
    devices,
    changedTime,
    configuration: { id, targetCondition },
  } = rollout;
  const numbers = DEVICE_STATES.filter((name) => devices?.[name]).map(
    (name) => `${number(devices[name])} ${nameDeviceState(rollout, name)}`,
  );
  return {
    key: id,
    href: address("rollout", { id }),
    cells: [
      id,
      rolloutState(rollout),
      devices ? [barView(devices), h("small", numbers.join(", ") || count(0, "device"))] : "not counted yet",
      h("code.cut", visible(targetCondition)),
      ago(changedTime),
    ],
  };
}

/** @param {any} rollout */
export function rolloutState({ state: name, stage, configuration: { plan } }) {
  const isInStage = plan && stage > 0 && !["completed", "rolledBack"].includes(name);
  return [STATES[name], isInStage && h("span.quiet", ` in stage ${stage} of ${plan.stages.length}`)];
}

/** After a rollback, no device waits, and one that is done has yet to go back. @param {any} rollout @param {string} name */
export function nameDeviceState(rollout, name) {
  return (rollout.state === "rolledBack" && { done: "still updated", waiting: "not updated" }[name]) || name;
}

/** The numbers are always next to it. @param {Record<string, number>} devices */
export function barView(devices) {
  return h(
    "div.reports",
    DEVICE_STATES.map((name) => devices[name] > 0 && h(`i.is-${name}`, { style: { "flex-grow": devices[name] } })),
  );
}
