// Do the back ends read their events? The event logs, and the lag of their consumer groups.

import { call, path } from "../parts/api.js";
import { button, head, recordList, section, state, whenLoaded } from "../parts/controls.js";
import { openForm } from "../parts/dialog.js";
import { bytes, capital, command, count, duration, number, visible, word } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, hasRole } from "../parts/state.js";
import { describeDeadline, destinationAddress, groupLabel, readingState, refresher } from "./destinations.js";
import { createEndpoint } from "./endpoint_forms.js";
import { kafkaGroupList } from "./kafka_groups.js";

/** Each group also gets the name of its `log`. @param {AbortSignal} [signal] */
export async function readLogs(signal) {
  const list = await call("GET", "/eventLogs", { signal });
  for (const log of list.logs) for (const group of log.groups) group.log = log.name;
  return list;
}

/** @param {any[]} groups */
export function listAmqpGroups(groups) {
  return groups.filter(({ protocol }) => protocol !== "kafka");
}

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function eventLogs(visit) {
  const list = visit.poll(readLogs, 3);
  const kafkaGroups = kafkaGroupList(visit);
  const refresh = refresher(visit);
  const view = (/** @type {any} */ list) => {
    const { logs } = list;
    const used = logs.flatMap(({ groups }) => groups).filter((it) => it.state !== "unused");
    const amqp = listAmqpGroups(used);
    // Each AMQP group exists in each log. One that reads none is listed with the built-in log.
    const unused = listAmqpGroups(logs[0].groups).filter(({ name }) => !amqp.some((it) => it.name === name));
    return [
      head(describeGroups(used), [
        `Back ends read these logs with an Event Hubs or Kafka client. ${describeRetention(list)} `,
        hasRole("owner") && h("a.link", { href: address("settings", { q: "events." }) }, "Change the limits"),
      ]),
      section(
        "Event logs",
        button("Create event log…", () => createEndpoint(refresh, "event-log"), {
          role: "owner",
          command: "ironhub endpoint create event-log NAME",
        }),
        recordList("Event logs", ["Event log", "State", ">Events", ">Size"], logs.map(logRow)),
        logs.map(missingPartitionsView),
      ),
      groupsView([...amqp, ...unused], refresh),
      kafkaGroups(),
    ];
  };
  return {
    title: "Event logs",
    command: () => "ironhub consumer-group lag",
    keys: [["j k", "move"]],
    view: () => whenLoaded(list, view),
  };
}

/** @param {any[]} groups */
export function describeGroups(groups) {
  const [worst, ...rest] = groups.filter((it) => it.behindSince).sort((a, b) => b.lagSeconds - a.lagSeconds);
  if (worst)
    return [
      describeGroup(worst),
      rest.length > 0 && ` ${capital(word(rest.length))} more ${rest.length > 1 ? "groups are" : "group is"} behind.`,
    ];
  return groups.some((it) => it.receivers) ? "No consumer group is behind." : "No back end is reading now.";
}

/** @param {any} group */
export function describeGroup({ name, log, protocol, state: current, behindSince, lagSeconds }) {
  if (current === "neverRead" && name !== "$Default") return [h("span.mono", visible(name)), " has never read."];
  if (current === "neverRead") return ["Nobody has read ", h("span.mono", log), " yet."];
  const reading = behindSince ? `is ${duration(lagSeconds)} behind in` : "keeps up with";
  const text = { unused: "does not read", stopped: "has stopped reading", reading }[current];
  return [
    protocol === "kafka" && "The Kafka group ",
    h("span.mono", visible(name)),
    ` ${text} `,
    h("span.mono", log),
    ".",
  ];
}

/** @param {any} list the reply of /eventLogs */
export function describeRetention({ retentionSeconds, keepsUnread }) {
  const exception = keepsUnread ? ". Unread ones stay longer while the disks have room" : ", read or not";
  return `Events expire after ${duration(retentionSeconds)}${exception}.`;
}

/** @param {any} log */
function logRow({ name, events, bytes: size, groups }) {
  const behind = groups.filter((it) => it.behindSince).length;
  const reading = groups.filter((it) => it.receivers).length;
  const calm = reading ? state("good", `Read by ${count(reading, "group")}`) : state("off", "No receiver");
  return {
    key: name,
    href: address("event-log", { id: name }),
    cells: [name, behind ? state("warn", `${count(behind, "group")} behind`) : calm, number(events), bytes(size)],
  };
}

/** @param {any} log */
export function missingPartitionsView({ name, missingPartitions: missing }) {
  return (
    missing.length > 0 &&
    h("p.empty", `The figures of ${name} lack ${count(missing.length, "partition")} that did not answer.`)
  );
}

/** @param {any} group */
export function groupState({ receivers, behindSince, lastActiveTime, protocol }) {
  return readingState({ readers: receivers, isBehind: Boolean(behindSince), lastActiveTime, protocol });
}

/** @param {any[]} groups @param {() => void} refresh */
export function groupsView(groups, refresh) {
  const row = (/** @type {any} */ it) => ({
    key: `${it.log} ${it.protocol} ${it.name}`,
    href: destinationAddress({ name: it.log, type: "eventLog", consumerGroup: it.name, protocol: it.protocol }),
    cells: [
      groupLabel(it.log, it.name, it.protocol),
      groupState(it),
      it.state !== "unused" && number(it.lagEvents),
      it.state !== "unused" && duration(it.lagSeconds),
      it.expiredEvents
        ? h("span.bad-text", `${number(it.expiredEvents)} expired unread`)
        : it.expiryTime && describeDeadline(it.expiryTime),
    ],
  });
  return section(
    "Consumer groups",
    button("Create consumer group…", () => createGroup(refresh), {
      role: "owner",
      command: "ironhub consumer-group create NAME",
    }),
    recordList("Consumer groups", ["Consumer group", "State", ">Unread", ">Behind", ">First expiry"], groups.map(row)),
  );
}

/** @param {() => void} refresh */
function createGroup(refresh) {
  openForm({
    title: "Create a consumer group",
    text: "Each application that reads events over AMQP needs its own. Kafka clients create their groups themselves.",
    fields: [{ name: "name", label: "Name", required: true }],
    submit: "Create",
    command: ({ name }) => command("consumer-group create", [name || "NAME"]),
    run: ({ name }) =>
      call("PUT", path`/consumerGroups/${name}`)
        .then(refresh)
        .then(() => `The consumer group ${name} is created.`),
  });
}
