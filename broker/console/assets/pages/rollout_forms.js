// The dialogs that create and control a rollout.

import { call, ifMatch, path } from "../parts/api.js";
import { button } from "../parts/controls.js";
import { confirmDeletion, openForm, questioner, readJson, readLines, readProperties } from "../parts/dialog.js";
import { colored, command, count } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, announce, go } from "../parts/state.js";
import { checkSyntax, describeRollout, isBaseDeployment } from "./rollout_effects.js";

const NEW_ROLLOUT = {
  priority: 0,
  metrics: { queries: {} },
  plan: { stages: [1, 10, 100], maxFailedPercent: 5, waitSeconds: 0 },
};

/** @param {any} configuration */
export function contentView({ content }) {
  const settings = content.modulesContent ?? content.moduleContent ?? content.deviceContent ?? {};
  return h(
    "pre.block",
    { tabindex: 0, role: "group", "aria-label": "Content as JSON" },
    colored(JSON.stringify(settings, null, 2)),
  );
}

/** The actions that the state of a rollout permits. @param {any} rollout @param {() => void} onDone */
export function rolloutButtons(rollout, onDone) {
  const { state, stage, configuration } = rollout;
  const { id, plan, etag } = configuration;
  const line = (/** @type {string} */ action) => command(`rollout ${action}`, [id]);
  // The stage can end while its dialog is open, and the request must not end the next one.
  const post = (/** @type {string} */ action) =>
    call("POST", path`/rollouts/${id}/${action}`, { query: { stage: action === "advance" && stage } }).finally(onDone);
  const control = (/** @type {string} */ label, /** @type {string} */ action, /** @type {any} */ { done, ...form }) =>
    button(
      `${label}…`,
      () => openForm({ ...form, submit: label, command: () => line(action), run: () => post(action).then(() => done) }),
      { command: line(action) },
    );
  const effect = (/** @type {AbortSignal} */ signal) => describeRollout(configuration, null, signal);
  // Without a dialog, because it is urgent and harmless.
  const pause = () => post("pause").then(() => announce("The rollout is paused. No further twin gets the values."));
  const remove = () =>
    confirmDeletion({
      kind: "rollout",
      name: id,
      byName: true,
      text:
        state === "completed" &&
        "Deleting a completed rollout also rolls it back. Keep it as long as devices need its values.",
      effect,
      command: line("delete"),
      run: () => call("DELETE", path`/rollouts/${id}`, { headers: ifMatch(etag) }).then(() => go(address("rollouts"))),
    });
  return [
    ["running", "completed"].includes(state)
      ? button("Pause", pause, { command: line("pause") })
      : control(state === "rolledBack" ? "Start again" : "Continue", "resume", {
          title: state === "rolledBack" ? `Start the rollout ${id} again` : `Continue the rollout ${id}`,
          text: describeResume(rollout),
          isDangerous: state !== "paused",
          done: "The rollout is running.",
        }),
    state === "running" &&
      plan &&
      control(stage < plan.stages.length ? "Next stage" : "Complete", "advance", {
        title: `End stage ${stage} of ${id} now`,
        text: describeAdvance(rollout),
        isDangerous: true,
        done: "The stage ends after the next count.",
      }),
    state !== "rolledBack" &&
      control("Roll back", "rollback", {
        title: `Roll back ${id}`,
        text: "This changes all its twins at once, without stages. The rollout stays in the list, and you can start it again.",
        effect,
        isDangerous: true,
        done: "The rollout is rolled back.",
      }),
    button("Edit…", () => editRollout(configuration, onDone), { command: line("update") }),
    button("Delete…", remove, { style: "danger", command: line("delete") }),
  ];
}

/** @param {any} rollout */
function describeResume({ state, devices, configuration: { plan } }) {
  if (!plan) return "All devices that meet the condition get the values at once.";
  if (state === "rolledBack")
    return `It starts with its first stage: ${plan.stages[0]} % of the devices get the values.`;
  const next = "Further devices get the values, stage by stage.";
  if (state === "paused") return next;
  const failed = devices ? ` So far, ${count(devices.failed, "device")} failed.` : "";
  return `This accepts the failures that halted the rollout.${failed} ${next} It halts again if more than another ${plan.maxFailedPercent} % fail.`;
}

/** @param {any} rollout */
function describeAdvance({ stage, devices, configuration: { plan } }) {
  const next =
    stage < plan.stages.length
      ? `${plan.stages[stage]} % of the devices then have the values.`
      : "The rollout is then completed, and failures no longer halt it.";
  return `The hub stops waiting${devices?.pending ? ` for ${count(devices.pending, "pending device")}` : ""}. ${next}`;
}

/** @param {any} configuration @returns {import("../parts/dialog.js").Field[]} */
function listFields({ id, targetCondition, priority, metrics, plan }) {
  const isNew = () => !id;
  const queries = Object.entries(metrics.queries).map(([name, query]) => `${name}=${query.replace(/\s*\n\s*/g, " ")}`);
  return [
    {
      name: "id",
      label: "Name",
      required: true,
      value: id,
      hint: "Lower-case letters, digits and hyphens",
      when: isNew,
    },
    {
      name: "condition",
      label: "Devices",
      required: true,
      value: targetCondition,
      hint: "A condition such as tags.site = 'lyon', or * for all. It also selects devices that meet it later.",
    },
    {
      name: "desired",
      label: "Desired properties",
      type: "lines",
      required: true,
      hint: 'JSON such as {"firmware": {"version": "4.3"}}',
      when: isNew,
    },
    ...(plan ? listPlanFields(plan) : []),
    {
      name: "priority",
      label: "Priority",
      type: "number",
      value: priority,
      hint: "If two rollouts set a property, the higher one wins.",
    },
    {
      name: "metrics",
      label: "Metrics",
      type: "lines",
      value: queries.join("\n"),
      hint: "One name=query in each line, such as low=SELECT deviceId FROM devices WHERE properties.reported.battery < 20",
    },
  ];
}

/** @param {any} plan @returns {import("../parts/dialog.js").Field[]} */
function listPlanFields({ stages, doneWhen, failedWhen, maxFailedPercent, minDonePercent, waitSeconds }) {
  return [
    {
      name: "stages",
      label: "Stages, in %",
      required: true,
      value: stages.join(", "),
      hint: "Each stage waits for the reports of its devices. 100 alone updates all at once.",
    },
    {
      name: "doneWhen",
      label: "Done when",
      value: doneWhen,
      hint: "Such as properties.reported.firmware.version = '4.3'. If empty, a device must report the values that it got, under the same names.",
    },
    {
      name: "failedWhen",
      label: "Failed when",
      value: failedWhen,
      hint: "Such as properties.reported.firmware.status = 'failed'. If empty, only errors of IoT Plug and Play halt the rollout.",
    },
    { name: "more", label: "Show failure limit, waiting time, priority and metrics", type: "checkbox" },
    { name: "maxFailed", label: "Halt above, in % failed", required: true, value: String(maxFailedPercent) },
    {
      name: "minDone",
      label: "A stage needs, in % done",
      value: String(minDonePercent ?? ""),
      hint: "If empty, 100 less the share that may fail. Lower it if many devices are offline.",
    },
    {
      name: "minutes",
      label: "Wait after each stage, in minutes",
      value: String(waitSeconds / 60),
      hint: "Failures in this time still halt the rollout.",
    },
  ];
}

/** Hides the fields after the checkbox, but never one that the person has changed. @param {import("../parts/dialog.js").Field[]} fields */
function foldOptions(fields) {
  const last = fields.findIndex(({ name }) => name === "more");
  return fields.map((field, index) =>
    last < 0 || index <= last
      ? field
      : { ...field, when: (values) => values.more || values[field.name] !== field.value },
  );
}

/** Invalid numbers are NaN, so that the command can follow the typing. @param {any} values */
function readPlan({ stages, doneWhen, failedWhen, maxFailed, minDone, minutes }) {
  const percent = (/** @type {string} */ text) => Number(text.replace("%", ""));
  return {
    stages: stages
      .split(/[\s,%]+/)
      .filter(Boolean)
      .map(Number),
    doneWhen: doneWhen.trim() || null,
    failedWhen: failedWhen.trim() || null,
    maxFailedPercent: percent(maxFailed),
    minDonePercent: minDone.trim() ? percent(minDone) : null,
    waitSeconds: Math.round(minutes * 60),
  };
}

/** @param {string} text */
function readContent(text) {
  const desired = readJson("The desired properties", text);
  if (desired?.constructor !== Object || !Object.keys(desired).length)
    throw new Error('The desired properties must be an object, such as `{"firmware": "4.3"}`.');
  return {
    deviceContent: Object.fromEntries(
      Object.entries(desired).map(([name, value]) => [`properties.desired.${name}`, value]),
    ),
  };
}

/** @param {any} before the configuration, or null for a new rollout @param {() => void} onDone @param {string} [targetCondition] of a new one */
export function editRollout(before, onDone, targetCondition) {
  const ask = questioner();
  const start = before ?? { ...NEW_ROLLOUT, targetCondition };
  openForm({
    title: before ? `Edit the rollout ${before.id}` : "Create a rollout",
    text: before && ["For other values than these, create another rollout.", contentView(before)],
    fields: foldOptions(listFields(start)),
    submit: before ? "Save" : "Start rollout",
    command: (values) => {
      const plan = start.plan && readPlan(values);
      return command(`rollout ${before ? "update" : "create"}`, [values.id || "ID"], {
        where: values.condition || "*",
        desired: !before && (values.desired || "{}"),
        stages: plan?.stages.join(),
        "done-when": plan?.doneWhen,
        "failed-when": plan?.failedWhen,
        "max-failed": plan?.maxFailedPercent,
        "min-done": plan?.minDonePercent,
        "stage-delay": plan?.waitSeconds !== start.plan?.waitSeconds && `${plan.waitSeconds}s`,
        priority: values.priority,
        metric: readLines(values.metrics),
      });
    },
    run: async (values, { signal }) => {
      const id = values.id.trim();
      const body = {
        ...before,
        id,
        content: before?.content ?? readContent(values.desired),
        targetCondition: values.condition,
        priority: Number(values.priority),
        metrics: { queries: readProperties(values.metrics) },
        plan: start.plan && readPlan(values),
      };
      if (
        Object.values(body.plan ?? {})
          .flat()
          .some(Number.isNaN)
      )
        throw new Error("The stages, the shares and the minutes must be numbers, such as 10 or 0.5.");
      if (
        body.targetCondition !== before?.targetCondition ||
        (isBaseDeployment(body.content) && body.priority !== before.priority)
      ) {
        checkSyntax(body.targetCondition);
        ask(await describeRollout(before, body, signal));
      }
      await call("PUT", path`/rollouts/${id}`, { body, headers: ifMatch(before?.etag), seconds: 120 });
      if (before) onDone();
      else go(address("rollout", { id }));
      return `The rollout ${id} ${before ? "is saved" : "has started"}.`;
    },
  });
}
