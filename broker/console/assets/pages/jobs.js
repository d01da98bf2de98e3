// Rollouts (automatic device configurations) and jobs.

import { call, ifMatch, path, readPage, runQuery } from "../parts/api.js";
import { button, deviceLink, facts, head, section, segmented, state, table, whenLoaded } from "../parts/controls.js";
import { confirmDeletion, openForm } from "../parts/dialog.js";
import { capital, clock, colored, command, count, number, visible } from "../parts/format.js";
import { h } from "../parts/render.js";
import { literal } from "../parts/search.js";
import { address, go } from "../parts/state.js";
import { createJob, editRollout } from "./job_forms.js";
import { describeRollout } from "./rollout_effects.js";

const ROWS_MAX = 50;
const ENDED = ["completed", "failed", "cancelled"];

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function jobs(visit) {
  if (visit.params.job) return job(visit, visit.params.job);
  // The hub counts the targets of each rollout for this list, which can read all devices.
  const rollouts = visit.poll(
    (signal) => call("GET", "/configurations", { query: { top: 100 }, signal, seconds: 300 }),
    30,
  );
  const all = visit.poll(async (signal) => {
    const found = [];
    let next = null;
    do {
      const page = await readPage("GET", "/jobs/v2/query", { next, signal });
      found.push(...page.rows);
      next = page.next;
    } while (next);
    return found;
  }, 5);
  const refresh = () => rollouts.refresh();
  const jobRow = (/** @type {any} */ it) => ({
    key: it.jobId,
    cells: [
      h("a.link.mono", { href: address("jobs", { job: it.jobId }), "data-row": true }, it.jobId),
      describeAction(it),
      h("code.cut", it.queryCondition),
      jobState(it),
      clock(it.createdTime),
    ],
  });
  const view = () => [
    head("Rollouts and jobs", "A rollout keeps the twins of devices as you want them. A job does something once."),
    section(
      "Rollouts",
      button("Create rollout…", () => editRollout(null, refresh), {
        style: "primary",
        command: "ironhub configuration list",
      }),
      whenLoaded(rollouts, (list) =>
        table(
          "Rollouts",
          ["Rollout", "Devices", "Content", ">Priority", "Twins updated", "~Actions"],
          list.map((it) => rolloutRow(it, refresh)),
          "There is no rollout.",
        ),
      ),
    ),
    section(
      "Jobs",
      [button("Update twins…", () => createJob("twin")), button("Call method…", () => createJob("method"))],
      whenLoaded(all, (list) => [
        table(
          "Jobs",
          ["Job", "Action", "Devices", "State", ">Created"],
          list.slice(0, ROWS_MAX).map(jobRow),
          "There is no job. You can also start one from the results of a search.",
        ),
        list.length > ROWS_MAX &&
          h("p.quiet", `These are the newest ${ROWS_MAX} of ${number(list.length)}. The command below lists all.`),
      ]),
    ),
  ];
  return { title: "Rollouts and jobs", command: () => "ironhub job list", keys: [["j k", "move"]], view };
}

/** @param {number} done @param {number} all */
function progressView(done, all) {
  return [
    h("span.meter", h("i", { style: { width: `${(100 * done) / (all || 1)}%` } })),
    `${number(done)} of ${number(all)}`,
  ];
}

/** @param {any} rollout @param {() => void} refresh */
function rolloutRow(rollout, refresh) {
  const { id, targetCondition, content, priority, systemMetrics, metrics, etag } = rollout;
  const { appliedCount = 0, targetedCount } = systemMetrics.results;
  const remove = () =>
    confirmDeletion({
      kind: "rollout",
      name: id,
      byName: true,
      effect: (signal) => describeRollout(rollout, null, signal),
      command: command("configuration delete", [id]),
      run: () => call("DELETE", path`/configurations/${id}`, { headers: ifMatch(etag) }).finally(refresh),
    });
  const own = Object.entries(metrics.results ?? {})
    .map(([name, value]) => `${name}: ${number(value)}`)
    .join(", ");
  return {
    key: id,
    cells: [
      h("code", id),
      h("code.cut", targetCondition),
      h("code.cut", colored(JSON.stringify(Object.values(content)[0]).slice(0, 300))),
      priority,
      [
        targetedCount == null ? h("span.quiet", "not counted yet") : progressView(appliedCount, targetedCount),
        h("small", own),
      ],
      h(
        "div.actions",
        button("Edit…", () => editRollout(rollout, refresh), { style: "small", name: `Edit ${id}` }),
        button("Delete…", remove, {
          style: "small danger",
          name: `Delete ${id}`,
          command: command("configuration delete", [id]),
        }),
      ),
    ],
  };
}

/** @param {any} job */
function describeAction({ cloudToDeviceMethod }) {
  return cloudToDeviceMethod ? ["Call ", h("code", visible(cloudToDeviceMethod.methodName))] : "Update twins";
}

/** @param {any} job a job, or its result for one device */
function jobState({ status, deviceJobStatistics }) {
  const failed = deviceJobStatistics?.failedCount;
  if (status === "completed" && failed) return state("warn", `Completed, ${number(failed)} failed`);
  return state({ completed: "good", failed: "bad", running: "good" }[status] ?? "off", capital(status));
}

/** @param {import("../parts/state.js").Visit} visit @param {string} id @returns {import("../parts/state.js").Page} */
function job(visit, id) {
  const { only } = visit.params;
  const record = visit.poll((signal) => call("GET", path`/jobs/v2/${id}`, { signal }), 2);
  const query = `SELECT * FROM devices.jobs WHERE devices.jobs.jobId = ${literal(id)}${only === "failed" ? " AND devices.jobs.status = 'failed'" : ""}`;
  const results = visit.poll(async (signal) => {
    const rows = [];
    let next = null;
    do {
      const page = await runQuery(query, { size: ROWS_MAX - rows.length, next, signal });
      rows.push(...page.rows);
      next = page.next;
    } while (next && rows.length < ROWS_MAX);
    return { rows, hasMore: Boolean(next) };
  }, 4);
  const cancel = () =>
    openForm({
      title: `Cancel the job ${id}`,
      text: "Devices that are done stay as they are.",
      submit: "Cancel job",
      isDangerous: true,
      command: () => command("job cancel", [id]),
      run: () => call("POST", path`/jobs/v2/${id}/cancel`).then(() => (record.refresh(), "The job is canceled.")),
    });
  const resultRow = ({ deviceId, moduleId, outcome, error, ...rest }) => {
    const response = outcome?.deviceMethodResponse;
    return {
      key: `${deviceId}/${moduleId}`,
      cells: [
        deviceLink(deviceId, true),
        jobState(rest),
        h(
          "span.cut.wide",
          error
            ? visible(error.description)
            : response && [`${response.status} `, h("code", colored(JSON.stringify(response.payload).slice(0, 300)))],
        ),
      ],
    };
  };
  const recordView = (/** @type {any} */ it) => {
    const { deviceCount, succeededCount, failedCount } = it.deviceJobStatistics;
    const title =
      `${ENDED.includes(it.status) ? `The job is ${it.status}` : "The job is running"}: ${number(succeededCount)} of ${count(deviceCount, "device")} succeeded` +
      (failedCount ? `, ${number(failedCount)} failed.` : ".");
    const choose = (/** @type {string} */ chosen) =>
      go(address("jobs", { job: id, only: chosen === "failed" && chosen }));
    return [
      head(
        ["scheduled", "queued", "enqueued"].includes(it.status) ? "The job waits for its start." : title,
        it.failureReason ?? it.statusMessage,
        !ENDED.includes(it.status) &&
          button("Cancel job…", cancel, { style: "danger", command: command("job cancel", [id]) }),
      ),
      it.updateTwin &&
        h(
          "p.quiet",
          "These numbers count the twins in the hub. A device receives its change when it is connected; the column Twin in ",
          h(
            "a.link",
            { href: address("devices", { q: it.queryCondition.trim() !== "*" && `where ${it.queryCondition}` }) },
            "the list of these devices",
          ),
          " shows whether it has confirmed it.",
        ),
      facts("facts", [
        ["Action", describeAction(it)],
        [
          "Content",
          h("code.cut.wide", colored(JSON.stringify(it.updateTwin ?? it.cloudToDeviceMethod.payload ?? null))),
        ],
        ["Devices", h("code.cut.wide", it.queryCondition)],
        ["Start", clock(it.startTime, 6)],
        ["Progress", progressView(succeededCount + failedCount, deviceCount)],
      ]),
      section(
        "Results",
        segmented("Results to show", { all: "All", failed: "Failed" }, only ?? "all", choose),
        whenLoaded(results, ({ rows, hasMore }) => [
          table("Results", ["Device", "State", "Response"], rows.map(resultRow), "There are none."),
          hasMore &&
            h("p.quiet", `These are the first ${ROWS_MAX}. For all, run `, h("code", command("query", [query]))),
        ]),
      ),
    ];
  };
  return {
    title: `Job ${id}`,
    parent: address("jobs"),
    command: () => command("job show", [id]),
    view: () => [
      h("p.crumbs", h("a.link", { href: address("jobs") }, "Rollouts and jobs"), " / ", h("code", visible(id))),
      whenLoaded(record, recordView),
    ],
  };
}
