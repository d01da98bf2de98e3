// One event log with its events, and one of its AMQP consumer groups with its partitions.

import { call, path } from "../parts/api.js";
import {
  button,
  crumbs,
  currentTab,
  facts,
  head,
  recordList,
  section,
  snippet,
  state,
  tabContent,
  tabs,
  whenLoaded,
} from "../parts/controls.js";
import { confirmDeletion, openForm } from "../parts/dialog.js";
import { ago, bytes, command, count, duration, number, sentence, visible } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, go, hasRole } from "../parts/state.js";
import {
  BUILT_IN,
  describeAccess,
  describeDeadline,
  findNamed,
  readRouting,
  refresher,
  sourceLinks,
} from "./destinations.js";
import { deleteButton } from "./endpoint_actions.js";
import {
  describeGroup,
  describeGroups,
  describeRetention,
  groupState,
  groupsView,
  listAmqpGroups,
  missingPartitionsView,
  readLogs,
} from "./event_logs.js";
import { kafkaClientsTab } from "./kafka_groups.js";
import { messageList, searchCommand } from "./message_list.js";

const TABS = {
  groups: { label: "Receivers", open: receiversTab },
  events: { label: "Events", role: "operator", open: eventsTab },
  kafka: {
    label: "Kafka clients",
    open: (visit, list) => kafkaClientsTab(visit, findNamed(list.data.logs, visit.params.id).name),
  },
};

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function eventLog(visit) {
  const { id = "", group } = visit.params;
  const list = visit.poll(readLogs, 3);
  const content = tabContent(visit, TABS, list);
  const parents = [
    ["Event logs", address("event-logs")],
    ...(group ? [[visible(id), address("event-log", { id })]] : []),
  ];
  const view = (/** @type {any} */ list) => {
    const log = findNamed(list.logs, id);
    if (!log) return head(["The event log ", h("span.mono", visible(id)), " does not exist."]);
    if (group) return groupView(log, group, refresher(visit));
    return [
      head(
        ["The log ", h("span.mono", log.name), ` has ${count(log.events, "event")}. `, describeGroups(log.groups)],
        `Its size is ${bytes(log.bytes)}. ${describeRetention(list)}`,
        log.name !== BUILT_IN && deleteButton({ name: log.name, type: "eventLog" }),
      ),
      missingPartitionsView(log),
      tabs(visit, TABS, { counts: { events: log.events } }),
      content(),
    ];
  };
  const describe = () => {
    if (group) return command("consumer-group show", [group], { log: id });
    return currentTab(visit, TABS) === "events"
      ? searchCommand(visit.params, { log: id })
      : "ironhub consumer-group lag";
  };
  return {
    title: group || id,
    parent: parents.at(-1)[1],
    command: describe,
    view: () => [crumbs(parents, group || id), whenLoaded(list, view)],
  };
}

/** @param {import("../parts/state.js").Visit} visit */
function eventsTab(visit) {
  return messageList(visit, {
    query: { log: visit.params.id },
    follows: true,
    empty: "This log has no event. Routes decide which messages it gets.",
  });
}

/** @param {import("../parts/state.js").Visit} visit @param {import("../parts/state.js").Resource} list */
function receiversTab(visit, list) {
  const { id } = visit.params;
  const routing = hasRole("owner") && visit.poll(readRouting, 30);
  return () => [
    groupsView(findNamed(list.data.logs, id).groups, refresher(visit)),
    h(
      "div.split",
      connectView(id),
      routing &&
        section(
          "Events from",
          null,
          whenLoaded(routing, (data) => sourceLinks(data, id)),
        ),
    ),
  ];
}

/** @param {string} log */
function connectView(log) {
  const { endpoint, entity, connectionString } = describeAccess(log);
  return section(
    "Connect a back end",
    null,
    facts("pairs", [
      ["Event Hubs-compatible endpoint", h("code", endpoint)],
      ["Event Hubs-compatible name", h("code", entity)],
    ]),
    snippet(connectionString, "the connection string"),
    h("p.empty", sentence("Replace KEY with the key that `ironhub policy show service` prints.")),
  );
}

/** @param {any} log @param {string} name @param {() => void} refresh */
function groupView(log, name, refresh) {
  const group = findNamed(listAmqpGroups(log.groups), name);
  if (!group) return head(["The consumer group ", h("span.mono", visible(name)), " does not exist."]);
  const heading = head(describeGroup(group), groupState(group), groupButtons(group, refresh));
  if (group.state === "unused") return [heading, connectView(log.name)];
  const { lagEvents, lagSeconds, expiredEvents, expiryTime, partitions } = group;
  const most = Math.max(1, ...partitions.map((it) => it.lagEvents));
  const row = (/** @type {any} */ it) => {
    const isLate = group.behindSince && it.lagEvents > 0;
    return {
      key: it.partition,
      cells: [
        `Partition ${it.partition}`,
        it.receivers
          ? state(
              "good",
              h("span.wrap", visible(it.receiver ?? "Reading"), it.receivers > 1 && ` and ${it.receivers - 1} more`),
            )
          : state(isLate ? "warn" : "off", "No receiver"),
        [
          h("span.meter", h("i", { class: isLate && "warn", style: { width: `${(100 * it.lagEvents) / most}%` } })),
          number(it.lagEvents),
        ],
        duration(it.lagSeconds),
        it.sequenceNumber,
        ago(it.lastActiveTime),
      ],
    };
  };
  return [
    heading,
    group.behindSince && h("p.question.lead", describeFix(group)),
    facts("facts.figures", [
      ["Unread events", number(lagEvents)],
      ["Behind", duration(lagSeconds)],
      ["Retention of the first one ends", expiryTime ? describeDeadline(expiryTime) : "–"],
      ["Expired unread", h(expiredEvents ? "span.bad-text" : "span", number(expiredEvents))],
    ]),
    section(
      "Partitions",
      h("span.quiet", "an event counts as read when the hub has sent it"),
      recordList(
        "Partitions",
        ["Partition", "Receiver", "Unread", ">Behind", ">Next sequence number", ">Last read"],
        partitions.map(row),
      ),
      missingPartitionsView(log),
    ),
    group.state === "neverRead" && connectView(log.name),
  ];
}

/** @param {any} group */
function describeFix({ receivers, partitions }) {
  if (!receivers)
    return "Start the back end before its events are deleted. If it no longer has to read them, an owner can end this warning with Forget.";
  return partitions.some((it) => it.lagEvents && !it.receivers)
    ? "Some partitions have no receiver. Check that all instances of the back end are running."
    : "The receivers have not caught up. If the lag keeps growing, check the back end, or start more instances of it.";
}

/** @param {any} group @param {() => void} refresh */
function groupButtons({ name, log, state: current }, refresh) {
  const lines = {
    forget: command("consumer-group forget", [name], { log }),
    remove: command("consumer-group delete", [name]),
  };
  const forget = () =>
    openForm({
      title: `Forget the lag of ${name}`,
      text: `The hub no longer warns about this group in ${log}, until it reads again. The group and all events stay.`,
      submit: "Forget",
      command: () => lines.forget,
      run: () =>
        call("POST", path`/eventLogs/${log}/consumerGroups/${name}/forget`)
          .then(refresh)
          .then(() => `The lag of ${name} is forgotten.`),
    });
  const remove = () =>
    confirmDeletion({
      kind: "consumer group",
      name,
      text: "It is removed from all event logs. No message is deleted.",
      effect: async (signal) => {
        const { logs } = await readLogs(signal);
        const receivers = logs.reduce((sum, { groups }) => sum + findNamed(listAmqpGroups(groups), name).receivers, 0);
        return `This disconnects ${count(receivers, "receiver")}.`;
      },
      command: lines.remove,
      run: () => call("DELETE", path`/consumerGroups/${name}`).then(() => go(address("event-logs"))),
    });
  return [
    ["stopped", "neverRead"].includes(current) && button("Forget…", forget, { role: "owner", command: lines.forget }),
    name !== "$Default" &&
      button("Delete…", remove, {
        role: "owner",
        style: "danger",
        name: `Delete the consumer group ${name}`,
        command: lines.remove,
      }),
  ];
}
