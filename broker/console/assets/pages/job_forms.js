// The dialogs that start jobs and rollouts.

import { call, ifMatch, path } from "../parts/api.js";
import { openForm, questioner, readJson } from "../parts/dialog.js";
import { command, count } from "../parts/format.js";
import { address, go } from "../parts/state.js";
import { describeJob, describeRollout, isBaseDeployment } from "./rollout_effects.js";

const WHERE = {
  name: "condition",
  label: "Devices",
  required: true,
  hint: "A condition such as tags.site = 'lyon', or * for all",
};

/** Explains the forms of the search box, which the hub would refuse or misread. @param {string} condition */
function checkSyntax(condition) {
  const bare = condition.replace(/'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|\[\[.*?\]\]/g, "''");
  const [, name, value] = bare.match(/(?:tags\.)?([\w.]+):(\S+)/) ?? [];
  const date = bare.match(/\d{4}-\d\d-\d\d\S*/);
  if (date) throw new Error(`Put quotes around the date: \`'${date[0]}'\`.`);
  if (name)
    throw new Error(`This field needs a condition of the query language, such as \`tags.${name} = '${value}'\`.`);
  if (/^\s*(select|where)\s/i.test(bare)) throw new Error("This field needs only the condition that follows `WHERE`.");
}

/** @param {"twin" | "method"} kind @param {{condition: string, count: number}} [target] from a search; otherwise the form asks */
export function createJob(kind, target) {
  const ask = questioner();
  const subject = target ? count(target.count, "device") : "many devices";
  /** @type {import("../parts/dialog.js").Field[]} */
  const fields =
    kind === "twin"
      ? [
          {
            name: "desired",
            label: "Desired properties",
            type: "lines",
            hint: 'JSON such as {"interval": 10}. Other properties stay, and null deletes one.',
          },
          { name: "tags", label: "Tags", type: "lines", hint: "JSON, optional" },
        ]
      : [
          { name: "method", label: "Method name", required: true },
          {
            name: "payload",
            label: "Payload",
            type: "lines",
            hint: "JSON, optional. The call fails for devices that are not connected.",
          },
        ];
  openForm({
    title: kind === "twin" ? `Update the twins of ${subject}` : `Call a method on ${subject}`,
    text: "The hub does this as a job, also when you close the page.",
    fields: target ? fields : [WHERE, ...fields],
    submit: "Start job",
    command: ({ condition = target.condition, desired, tags, method, payload }) =>
      kind === "twin"
        ? command("job create twin", [], { where: condition || "*", desired: desired || (!tags && "{}"), tags })
        : command("job create method", [method || "NAME"], { where: condition || "*", payload }),
    run: async ({ condition = target.condition, ...values }, { signal }) => {
      const jobId = `${kind}-${new Date().toISOString().replace(/\D/g, "")}`;
      const action = kind === "twin" ? describeUpdate(values) : describeCall(values);
      if (!target) {
        checkSyntax(condition);
        ask(await describeJob(condition, signal));
      }
      await call("PUT", path`/jobs/v2/${jobId}`, { body: { jobId, queryCondition: condition, ...action } });
      go(address("jobs", { job: jobId }));
      return "The job has started.";
    },
  });
}

/** @param {any} values */
function describeUpdate(values) {
  const desired = readJson("The desired properties", values.desired);
  const tags = readJson("The tags", values.tags);
  if (!desired && !tags) throw new Error("Enter desired properties or tags.");
  return { type: "scheduleUpdateTwin", updateTwin: { etag: "*", tags, properties: desired && { desired } } };
}

/** @param {any} values */
function describeCall({ method, payload }) {
  return {
    type: "scheduleDeviceMethod",
    cloudToDeviceMethod: { methodName: method, payload: readJson("The payload", payload) },
  };
}

/** The content of a rollout cannot change. @param {any} rollout null for a new one @param {() => void} onDone */
export function editRollout(rollout, onDone) {
  const ask = questioner();
  const isNew = () => !rollout;
  openForm({
    title: rollout ? `Edit the rollout ${rollout.id}` : "Create a rollout",
    text: "A rollout keeps desired properties set on all devices that meet its condition, also on those that do so later. It removes them from a device that stops meeting it.",
    fields: [
      {
        name: "id",
        label: "Name",
        required: true,
        value: rollout?.id,
        hint: "Lower-case letters, digits and hyphens",
        when: isNew,
      },
      { ...WHERE, value: rollout?.targetCondition },
      {
        name: "desired",
        label: "Desired properties",
        type: "lines",
        required: true,
        hint: 'JSON such as {"firmware": "4.3"}',
        when: isNew,
      },
      {
        name: "priority",
        label: "Priority",
        type: "number",
        value: rollout?.priority ?? 10,
        hint: "If two rollouts set a property, the higher one wins.",
      },
    ],
    submit: "Save",
    command: ({ id, condition, desired, priority }) =>
      command(`configuration ${rollout ? "update" : "create"}`, [id || "ID"], {
        where: condition || "*",
        desired: !rollout && (desired || "{}"),
        priority,
      }),
    run: async ({ id, condition, desired, priority }, { signal }) => {
      const properties = Object.entries(readJson("The desired properties", desired) ?? {});
      const content = rollout?.content ?? {
        deviceContent: Object.fromEntries(properties.map(([name, value]) => [`properties.desired.${name}`, value])),
      };
      const body = {
        id,
        content,
        labels: rollout?.labels,
        metrics: rollout && { queries: rollout.metrics.queries },
        targetCondition: condition,
        priority: Number(priority),
      };
      if (condition !== rollout?.targetCondition || (isBaseDeployment(content) && body.priority !== rollout.priority)) {
        checkSyntax(condition);
        ask(await describeRollout(rollout, body, signal));
      }
      await call("PUT", path`/configurations/${id}`, { body, headers: ifMatch(rollout?.etag), seconds: 120 });
      onDone();
      return `The rollout ${id} is saved.`;
    },
  });
}
