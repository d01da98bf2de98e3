// One Kafka group: its members, its offsets, and the causes of its rebalances. Clients choose all names and ids on this page.

import { call, path, readOptional } from "../parts/api.js";
import { button, crumbs, facts, head, recordList, section, state, whenLoaded } from "../parts/controls.js";
import { confirmDeletion, openForm, questioner } from "../parts/dialog.js";
import { clock, command, count, duration, number, visible } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, app, go } from "../parts/state.js";
import { describeDeadline, refresher } from "./destinations.js";
import { describeGroup, missingPartitionsView, readLogs } from "./event_logs.js";
import { kafkaState, sumLag } from "./kafka_groups.js";

/** The causes of rebalances that are faults of a client. */
const FAULTS = ["session_timeout", "assignment_timeout", "invalid_assignment"];
const POSITIONS = {
  earliest: "the oldest stored event",
  latest: "the next new event",
  time: "a time",
  sequence: "an offset in one partition",
};

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function kafkaGroup(visit) {
  const { id = "" } = visit.params;
  const found = visit.poll(async (signal) => (id ? readOptional(path`/kafkaGroups/${id}`, signal) : null), 2);
  const parent = address("event-logs");
  const view = (/** @type {any} */ group) => {
    const title = ["The Kafka group ", h("span.mono", visible(id))];
    if (!group) return head([title, " does not exist."]);
    const logs = Object.entries(group.logs).map(([log, lag]) => ({ ...lag, log }));
    const worst = logs.find((it) => it.behindSince) ?? logs[0];
    const { events, seconds, expired } = sumLag(group);
    return [
      head(
        countOffsets(group) ? describeGroup(worst) : [title, " has committed no offset, so its lag is unknown."],
        kafkaState(group),
        groupButtons(group, refresher(visit)),
      ),
      facts("facts.figures", [
        ["Unread events", countOffsets(group) ? number(events) : "Unknown"],
        ["Behind", duration(seconds)],
        ["Expired unread", h(expired ? "span.bad-text" : "span", number(expired))],
        ["Group and offsets expire", group.expiryTime && describeDeadline(group.expiryTime)],
      ]),
      missingPartitionsView({ ...group, name: "this group" }),
      membersView(group),
      logs.map(offsetsView),
      rebalancesView(group),
    ];
  };
  return {
    title: visible(id),
    parent,
    command: () => command("kafka-group show", [id]),
    view: () => [crumbs([["Event logs", parent]], id), whenLoaded(found, view)],
  };
}

/** @param {any} group */
function countOffsets({ logs }) {
  return Object.values(logs).flatMap(({ partitions }) => partitions.filter((it) => it.sequenceNumber != null)).length;
}

/** @param {any} group */
function membersView({ members, strategy }) {
  const row = (/** @type {any} */ it) => {
    const assigned = Object.entries(it.partitions).map(([log, numbers]) => `${log}: ${numbers.join(", ")}`);
    return {
      key: it.id,
      cells: [
        h("span.wrap", visible(it.clientId), it.instanceId && h("small", `instance ${visible(it.instanceId)}`)),
        assigned.length ? state("good", h("span.wrap", assigned.join("; "))) : state("off", "No partition"),
        it.address,
        h("span.wrap.mono", visible(it.id)),
      ],
    };
  };
  return section(
    "Members",
    strategy && h("span.quiet.wrap", `assignment strategy: ${visible(strategy)}`),
    recordList(
      "Members",
      ["Client", "Partitions", "Address", "Member id"],
      members.map(row),
      "The group has no member.",
    ),
  );
}

/** @param {any} lag */
function offsetsView({ log, partitions, behindSince }) {
  const row = (/** @type {any} */ it) => ({
    key: it.partition,
    cells: [
      `Partition ${it.partition}`,
      it.receiver
        ? state("good", h("span.wrap", visible(it.receiver)))
        : state(behindSince && it.lagEvents ? "warn" : "off", "No member"),
      it.sequenceNumber ?? h("span.quiet", "none"),
      it.sequenceNumber == null && !it.lagEvents ? h("span.quiet", "unknown") : number(it.lagEvents),
      duration(it.lagSeconds),
    ],
  });
  return section(
    `Offsets in ${log}`,
    h("span.quiet", "an event counts as read when the group has committed a later offset"),
    recordList(
      `Offsets in ${log}`,
      ["Partition", "Client", ">Committed offset", ">Unread", ">Behind"],
      partitions.map(row),
    ),
  );
}

/** @param {any} group */
function rebalancesView({ rebalances }) {
  const row = (/** @type {any} */ it) => ({
    cells: [
      clock(it.time, 6),
      state(FAULTS.includes(it.cause) ? "warn" : "off", h("span.wrap", it.description)),
      it.member && h("span.wrap.mono", visible(it.member)),
      it.generation,
    ],
  });
  return section(
    "Rebalances",
    null,
    recordList(
      "Rebalances",
      ["Time", "Cause", "Member id", ">Generation"],
      rebalances.map(row),
      "No member has joined yet.",
    ),
  );
}

/** @param {any} group @param {() => void} refresh */
function groupButtons(group, refresh) {
  const { name, members } = group;
  const options = { role: "owner", reason: members.length ? "Stop all members of the group first." : undefined };
  const line = command("kafka-group delete", [name]);
  const remove = () =>
    confirmDeletion({
      kind: "Kafka group",
      name: visible(name),
      text: "No event is deleted. If clients use the group again, their setting auto.offset.reset decides where they start.",
      effect: async () => `This deletes ${count(countOffsets(group), "committed offset")}.`,
      command: line,
      run: async () => {
        await call("DELETE", path`/kafkaGroups/${name}`);
        app.status.refresh();
        go(address("event-logs"));
      },
    });
  return [
    button("Reset offsets…", () => resetOffsets(group, refresh), options),
    button("Delete…", remove, { ...options, style: "danger", command: line }),
  ];
}

/** The body of the request, and also the options of the command. @param {any} values */
function buildReset({ position, time, offset, log, partition }) {
  const detail = { time: new Date(time).toJSON() ?? "TIME", sequence: offset || "N" }[position];
  return {
    to: detail ? `${position}:${detail}` : position,
    log: log || undefined,
    partition: partition ? Number(partition) : undefined,
  };
}

/** @param {any[]} changes */
function describeReset(changes) {
  const [skipped, repeated] = ["skippedEvents", "repeatedEvents"].map((name) =>
    changes.reduce((sum, it) => sum + it[name], 0),
  );
  return `The group skips ${count(skipped, "unread event")}, and reads ${count(repeated, "event")} again.`;
}

/** @param {any} group @param {() => void} refresh */
async function resetOffsets({ name, logs: used }, refresh) {
  const { logs } = await readLogs();
  const options = {
    ...(Object.keys(used).length && { "": "all logs of the group" }),
    ...Object.fromEntries(logs.map((it) => [it.name, it.name])),
  };
  const send = async (/** @type {any} */ body) =>
    describeReset((await call("POST", path`/kafkaGroups/${name}/reset`, { body, seconds: 60 })).value);
  let previewed;
  openForm({
    title: `Reset the offsets of ${visible(name)}`,
    text: "You see the effect before anything changes.",
    fields: [
      { name: "position", label: "Continue at", type: "select", options: POSITIONS },
      {
        name: "time",
        label: "Local time",
        type: "datetime-local",
        required: true,
        when: ({ position }) => position === "time",
      },
      {
        name: "offset",
        label: "Offset",
        type: "number",
        required: true,
        hint: "The sequence number of the next event to read",
        when: ({ position }) => position === "sequence",
      },
      { name: "log", label: "Event log", type: "select", options },
      { name: "partition", label: "Partition", type: "number", hint: "Leave it empty for all partitions." },
    ],
    submit: "Reset",
    isDangerous: true,
    command: (values) => command("kafka-group reset", [name], buildReset(values)),
    run: async (values) => {
      const body = buildReset(values);
      // The numbers change with each new event, so only other input needs another confirmation.
      if (previewed !== JSON.stringify(body)) {
        const effect = await send({ ...body, dryRun: true });
        previewed = JSON.stringify(body);
        questioner()(effect);
      }
      return `The offsets are reset. ${await send(body).finally(refresh)}`;
    },
  });
}
