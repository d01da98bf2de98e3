// The dialogs that start, repeat and cancel jobs.

import { call, path, runQuery } from "../parts/api.js";
import { openForm, questioner, readJson } from "../parts/dialog.js";
import { command, count, visible } from "../parts/format.js";
import { literal } from "../parts/search.js";
import { address, announce, go, now } from "../parts/state.js";
import { describeAllChildren } from "./device_forms.js";
import { checkSyntax, describeJob, readTarget } from "./rollout_effects.js";

/** @typedef {import("../parts/dialog.js").Field} Field */

/**
 * The kinds of jobs, by their names on the command line. Those without an `action` change the registry.
 * @type {Record<string, {type: string, verb: string, fields: Field[], text?: string, role?: string, cutsOff?: boolean, action?: (values: any) => any}>}
 */
export const KINDS = {
  twin: {
    type: "scheduleUpdateTwin",
    verb: "Update the twins of",
    fields: [
      {
        name: "desired",
        label: "Desired properties",
        type: "lines",
        hint: 'JSON such as {"interval": 10}. Other properties stay, and null deletes one.',
      },
      { name: "tags", label: "Tags", type: "lines", hint: "JSON, optional" },
    ],
    action: describeUpdate,
  },
  method: {
    type: "scheduleDeviceMethod",
    verb: "Call a method on",
    fields: [
      { name: "method", label: "Method name", required: true },
      {
        name: "payload",
        label: "Payload",
        type: "lines",
        hint: "JSON, optional. The call fails for devices that are not connected.",
      },
    ],
    action: ({ method, payload }) => ({
      cloudToDeviceMethod: { methodName: method, payload: readJson("The payload", payload) },
    }),
  },
  disable: {
    type: "disableDevices",
    verb: "Disable",
    text: "A disabled device and its modules lose their connections, and the hub refuses them until it is enabled.",
    fields: [{ name: "reason", label: "Reason", hint: "Optional. It is shown with each device." }],
    cutsOff: true,
  },
  enable: { type: "enableDevices", verb: "Enable", text: "An enabled device can connect again.", fields: [] },
  delete: {
    type: "deleteDevices",
    verb: "Delete",
    text: "This deletes their keys, twins, modules and queued messages for good.",
    fields: [{ name: "confirmation", label: "Type delete to confirm", required: true }],
    role: "owner",
    cutsOff: true,
  },
};
/** @type {Field} */
const START = {
  name: "start",
  label: "Start",
  type: "datetime-local",
  hint: "Optional, in your time zone. The job takes the devices that match when it starts.",
};
/** The most reasons that the form for enabling devices offers. */
const REASONS_MAX = 20;
const WHERE = {
  name: "condition",
  label: "Devices",
  required: true,
  hint: "A condition such as tags.site = 'lyon', or * for all",
};

/** @param {any} job */
export function findKind({ type }) {
  return Object.keys(KINDS).find((kind) => KINDS[kind].type === type);
}

/** @param {string} kind one of `KINDS` @param {{condition: string, count: number}} [target] from a search; otherwise the form asks */
export function createJob(kind, target) {
  const { verb, text, fields, cutsOff, action } = KINDS[kind];
  const ask = questioner();
  const title = `${verb} ${target ? count(target.count, "device") : "many devices"}`;
  // The search may be old, so the devices are counted again.
  const effect = async (/** @type {AbortSignal} */ signal) =>
    `${await describeJob(target.condition, signal)} ${await describeAllChildren(target.condition, signal)}`;
  openForm({
    title,
    text: [text, " The hub does this as a job, also when you close the page."],
    effect: cutsOff && effect,
    fields: [...(target ? [] : [WHERE]), ...fields, START],
    submit: action ? "Start job" : title,
    isDangerous: cutsOff,
    command: ({ condition = target.condition, desired, tags, method, payload, reason, start }) =>
      command(`job create ${kind}`, kind === "method" ? [method || "NAME"] : [], {
        where: condition || "*",
        desired: desired || (kind === "twin" && !tags && "{}"),
        tags,
        payload,
        reason,
        start: toUtc(start),
      }),
    run: async ({ condition = target.condition, start, ...values }, { signal }) => {
      const content = action?.(values) ?? { statusReason: values.reason };
      if (kind === "delete" && values.confirmation.trim() !== "delete") throw new Error("The word must be `delete`.");
      checkStart(start);
      if (!target) {
        checkSyntax(condition);
        ask(await describeJob(condition, signal));
      }
      return startJob(kind, { queryCondition: condition, startTime: toUtc(start), ...content });
    },
  });
}

/** The job selects the devices by the reasons that the person has seen, so it readmits no others. @param {string} text a condition */
export async function enableDevices(text) {
  const disabled = `(${readTarget(text).condition}) AND status = 'disabled'`;
  const query = `SELECT statusReason, COUNT() AS n FROM devices WHERE ${disabled} GROUP BY statusReason`;
  const { rows } = await runQuery(query, {});
  if (!rows.length) return announce("None of these devices is disabled.");
  const groups = rows.sort((a, b) => b.n - a.n).slice(0, REASONS_MAX);
  const select = (/** @type {string[]} */ chosen) => {
    const reasons = chosen.map((index) => groups[index].statusReason);
    const parts = reasons.map((it) => (it == null ? "IS_NULL(statusReason)" : `statusReason = ${literal(it)}`));
    return `${disabled} AND (${parts.join(" OR ") || "false"})`;
  };
  const describe = ({ statusReason, n }) =>
    `${statusReason ? visible(statusReason) : "No reason"}: ${count(n, "device")}`;
  openForm({
    title: "Enable devices",
    text: [KINDS.enable.text, " Devices that are disabled for another reason stay disabled."],
    fields: [
      {
        name: "reasons",
        label: "Disabled for the reason",
        type: "checkboxes",
        options: Object.fromEntries(groups.map((group, index) => [index, describe(group)])),
        value: groups.length === 1 ? ["0"] : [],
      },
      START,
    ],
    submit: ({ reasons }) =>
      `Enable ${count(
        reasons.reduce((sum, index) => sum + groups[index].n, 0),
        "device",
      )}`,
    command: ({ reasons, start }) => command("job create enable", [], { where: select(reasons), start: toUtc(start) }),
    run: async ({ reasons, start }) => {
      if (!reasons.length) throw new Error("Choose at least one reason.");
      checkStart(start);
      return startJob("enable", { queryCondition: select(reasons), startTime: toUtc(start) });
    },
  });
}

/** @param {string} start */
function toUtc(start) {
  return new Date(start).toJSON() ?? undefined;
}

/** The hub would start at once, which nobody wants who has mistyped a date. @param {string} start */
function checkStart(start) {
  if (Date.parse(start) < now()) throw new Error("The start must be in the future. Leave it empty to start now.");
}

/** @param {string} kind @param {any} content */
async function startJob(kind, content) {
  const { type, action } = KINDS[kind];
  const id = `${kind}-${new Date().toISOString().replace(/\D/g, "")}`;
  await call("PUT", path`/jobs/${action ? "v2" : "registry"}/${id}`, { body: { type, ...content } });
  go(address("job", { id }));
  return content.startTime ? "The job is scheduled." : "The job has started.";
}

/** @param {any} values */
function describeUpdate(values) {
  const desired = readJson("The desired properties", values.desired);
  const tags = readJson("The tags", values.tags);
  if (!desired && !tags) throw new Error("Enter desired properties or tags.");
  return { updateTwin: { etag: "*", tags, properties: desired && { desired } } };
}

/** @param {any} job */
export function retryJob(job) {
  const { jobId, updateTwin, cloudToDeviceMethod, statusReason, maxExecutionTimeInSeconds } = job;
  const kind = findKind(job);
  const queryCondition = `FROM devices.jobs WHERE jobId = "${jobId}" AND status = 'failed'`;
  openForm({
    title: `Retry ${count(job.deviceJobStatistics.failedCount, "failed device")}`,
    text: [
      "A new job does the same for only these devices. ",
      cloudToDeviceMethod ? "A device that did not answer in time may then run the method twice." : KINDS[kind].text,
    ],
    submit: "Start job",
    isDangerous: KINDS[kind].cutsOff,
    command: () => command("job retry", [jobId]),
    run: () =>
      startJob(kind, { queryCondition, updateTwin, cloudToDeviceMethod, statusReason, maxExecutionTimeInSeconds }),
  });
}

/** The id of the job whose failures this one repeats. @param {any} job */
export function findRetried({ queryCondition }) {
  return queryCondition.match(/^FROM devices\.jobs WHERE jobId = "([\w-]+)" AND status = 'failed'$/)?.[1];
}

/** @param {string} id @param {() => void} onDone */
export function cancelJob(id, onDone) {
  openForm({
    title: `Cancel the job ${id}`,
    text: "Devices that are done stay as they are.",
    submit: "Cancel job",
    isDangerous: true,
    command: () => command("job cancel", [id]),
    run: () => call("POST", path`/jobs/v2/${id}/cancel`).then(() => (onDone(), "The job is canceled.")),
  });
}
