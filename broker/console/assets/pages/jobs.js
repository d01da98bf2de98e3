// The jobs, and one job with its result for each device.

import { call, path, readRows } from "../parts/api.js";
import {
  button,
  crumbs,
  facts,
  head,
  problemBox,
  recordList,
  section,
  segmented,
  state,
  whenLoaded,
} from "../parts/controls.js";
import { capital, clock, colored, command, count, number, shorten, visible, word } from "../parts/format.js";
import { pagedList } from "../parts/paging.js";
import { queryPages } from "../parts/query_pages.js";
import { h } from "../parts/render.js";
import { literal } from "../parts/search.js";
import { address, now } from "../parts/state.js";
import { KINDS, cancelJob, createJob, findKind, findRetried, retryJob } from "./job_forms.js";

const LIST = "/jobs/v2/query?all=true";
const ENDED = ["completed", "failed", "cancelled"];
/** The search for failures reads all rows of a job. The pause between two searches grows with them: 100 s for a million. */
const PAUSE_MS_PER_ROW = 0.1;

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function jobs(visit) {
  const list = pagedList(visit, "GET", LIST);
  const running = visit.poll((signal) => readRows("GET", `${LIST}&jobStatus=running`, { size: 100, signal }), 5);
  const describe = (/** @type {number} */ total) =>
    `${capital(word(total))} ${total > 1 ? "jobs are" : "job is"} running.`;
  const row = (/** @type {any} */ it) => ({
    key: it.jobId,
    href: address("job", { id: it.jobId }),
    cells: [
      it.jobId,
      jobState(it),
      describeAction(it),
      progressView(it),
      h("span.cut", targetView(it)),
      clock(it.startTime),
    ],
  });
  const columns = ["Job", "State", "Action", "Succeeded", "Devices", ">Start"];
  const view = () => [
    head(
      running.data ? describe(running.data.rows.length) : "Jobs",
      [
        "A job does something once on many devices. To disable, enable or delete devices, select them in ",
        h("a.link", { href: address("devices") }, "the list of devices"),
        ".",
      ],
      button("Update twins…", () => createJob("twin")),
      button("Call method…", () => createJob("method")),
    ),
    section(
      "Jobs",
      null,
      list.view((rows) => recordList("Jobs", columns, rows.map(row), "There was no job in the last 30 days.")),
    ),
  ];
  return { title: "Jobs", command: () => "ironhub job list", keys: [["j k", "move"]], view };
}

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function job(visit) {
  const { id = "" } = visit.params;
  let part, results, shown, progress;
  let reloadTime = 0;
  const show = (/** @type {string} */ only) => {
    part?.leave();
    [part, shown] = [visit.openPart(), only];
    const filter = only === "failed" ? " AND status = 'failed'" : "";
    results = queryPages(`SELECT * FROM devices.jobs WHERE jobId = ${literal(id)}${filter}`, part.signal);
  };
  const record = visit.poll(async (signal) => {
    const it = await call("GET", path`/jobs/v2/${id}`, { signal, keepsNumbers: true });
    const { failedCount, deviceCount } = it.deviceJobStatistics;
    const current = JSON.stringify([it.status, it.deviceJobStatistics]);
    if (current !== progress && (ENDED.includes(it.status) || Date.now() >= reloadTime)) {
      [progress, reloadTime] = [current, Date.now() + deviceCount * PAUSE_MS_PER_ROW];
      const only = visit.params.only ?? (failedCount ? "failed" : "all");
      only === shown ? results.refresh() : show(only);
    }
    return it;
  }, 2);
  const choose = (/** @type {string} */ only) => {
    visit.setParams({ only });
    show(only);
  };
  const recordView = (/** @type {any} */ it) => {
    const hasEnded = ENDED.includes(it.status);
    const empty =
      shown === "failed"
        ? "No device has failed."
        : hasEnded
          ? "The job had no devices."
          : "The hub selects the devices when the job starts.";
    return [
      head(
        describeProgress(it),
        !it.failureReason && it.statusMessage,
        !hasEnded &&
          button("Cancel job…", () => cancelJob(id, visit.refresh), {
            style: "danger",
            command: command("job cancel", [id]),
          }),
        hasEnded &&
          it.deviceJobStatistics.failedCount > 0 &&
          button("Retry the failed devices…", () => retryJob(it), {
            role: KINDS[findKind(it)].role,
            style: "primary",
            command: command("job retry", [id]),
          }),
      ),
      it.failureReason && problemBox(capital(visible(it.failureReason)), null),
      h(
        "div.split",
        section(
          "Results",
          segmented("Results to show", { all: "All", failed: "Failed" }, shown, choose),
          results.view((rows) => recordList("Results", ["Device", "State", "Response"], rows.map(resultRow), empty)),
        ),
        detailsView(it),
      ),
    ];
  };
  return {
    title: `Job ${id}`,
    parent: address("jobs"),
    command: () => command("job show", [id]),
    view: () => [
      crumbs([["Jobs", address("jobs")]], id),
      record.error?.status === 404
        ? head("This job does not exist.", "The hub keeps a job for up to 30 days.")
        : whenLoaded(record, recordView),
    ],
  };
}

/** @param {any} job */
function describeProgress({ status, startTime, deviceJobStatistics: { deviceCount, succeededCount, failedCount } }) {
  if (status !== "running" && !ENDED.includes(status))
    return Date.parse(startTime) > now() ? `The job waits until ${clock(startTime)}.` : "The job waits for its start.";
  const failures = failedCount ? `, ${number(failedCount)} failed` : "";
  return `The job ${status === "failed" ? "has" : "is"} ${status}: ${number(succeededCount)} of ${count(deviceCount, "device")} succeeded${failures}.`;
}

/** @param {any} job */
function describeAction(job) {
  const method = job.cloudToDeviceMethod?.methodName;
  if (method) return ["Call ", h("code", visible(method))];
  return job.updateTwin ? "Update twins" : `${capital(findKind(job))} devices`;
}

/** @param {any} job a job, or its result for one device */
function jobState({ status, deviceJobStatistics }) {
  const failed = deviceJobStatistics?.failedCount;
  if (status === "completed" && failed) return state("warn", `Completed, ${number(failed)} failed`);
  return state({ completed: "good", failed: "bad", running: "good" }[status] ?? "off", capital(status));
}

/** @param {any} job */
function progressView({ deviceJobStatistics: { deviceCount, succeededCount } }) {
  if (!deviceCount) return "–";
  return [
    h("span.meter", h("i", { style: { width: `${(100 * succeededCount) / deviceCount}%` } })),
    `${number(succeededCount)} of ${number(deviceCount)}`,
  ];
}

/** @param {any} job */
function targetView(job) {
  const [id, condition] = [findRetried(job), job.queryCondition.trim()];
  if (id) return ["Failures of ", h("a.link.mono", { href: address("job", { id }) }, id)];
  return ["", "*"].includes(condition) ? "All" : h("code", visible(condition));
}

/** @param {any} job */
function detailsView(job) {
  const json = (/** @type {any} */ value) => value != null && h("code", colored(shorten(JSON.stringify(value))));
  const condition = job.queryCondition.trim().replace(/^\*$/, "");
  const q = /^from\s/i.test(condition) ? `SELECT * ${condition}` : condition && `where ${condition}`;
  return section(
    "Details",
    !findRetried(job) && h("a.link", { href: address("devices", { q }) }, "Show the devices"),
    facts("pairs", [
      ["Action", describeAction(job)],
      ["Desired", json(job.updateTwin?.properties?.desired)],
      ["Tags", json(job.updateTwin?.tags)],
      ["Payload", json(job.cloudToDeviceMethod?.payload)],
      ["Reason", job.statusReason && visible(job.statusReason)],
      ["Devices", targetView(job)],
      ["Succeeded", progressView(job)],
      ["Start", clock(job.startTime, 6)],
      ["End", ENDED.includes(job.status) && job.endTime && clock(job.endTime, 6)],
    ]),
    job.updateTwin?.properties &&
      h(
        "p.empty",
        "These numbers count the twins in the hub. A device receives its change when it is connected. The column Twin in the list of devices shows whether it has confirmed it.",
      ),
  );
}

/** @param {any} result */
function resultRow({ deviceId, moduleId, outcome, error, status }) {
  const response = outcome?.deviceMethodResponse;
  const name = moduleId ? `${deviceId}/${moduleId}` : deviceId;
  const text = error
    ? visible(error.description)
    : response && [`${response.status} `, h("code", colored(JSON.stringify(response.payload).slice(0, 300)))];
  return {
    key: name,
    href: address("device", { id: deviceId, module: moduleId }),
    cells: [name, jobState({ status }), text && h("span.wrap", text)],
  };
}
