// The list of Kafka groups, and the settings of Kafka clients.

import { call } from "../parts/api.js";
import { facts, recordList, section, snippet, state, whenLoaded } from "../parts/controls.js";
import { ago, count, duration, number, sentence, visible } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, app, hasRole } from "../parts/state.js";
import { BUILT_IN, describeAccess } from "./destinations.js";

const DEFAULT_PORT = 9093;

/** The lag of a group in all its logs. @param {any} group */
export function sumLag({ logs }) {
  const all = Object.values(logs);
  return {
    events: all.reduce((sum, it) => sum + it.lagEvents, 0),
    expired: all.reduce((sum, it) => sum + it.expiredEvents, 0),
    seconds: Math.max(0, ...all.map((it) => it.lagSeconds)),
    isBehind: all.some((it) => it.behindSince),
  };
}

/** @param {any} group */
export function kafkaState(group) {
  const { isBehind } = sumLag(group);
  const members = count(group.members.length, "member");
  if (group.state === "Empty") return isBehind ? state("warn", "Behind, no member") : state("off", "No member");
  if (group.state !== "Stable") return state("warn", `Rebalancing, ${members}`);
  return isBehind ? state("warn", `Behind, ${members}`) : state("good", `Stable, ${members}`);
}

/** Starts the request, and returns the view. @param {import("../parts/state.js").Visit} visit */
export function kafkaGroupList(visit) {
  const list = visit.poll((signal) => call("GET", "/kafkaGroups", { signal }), 3);
  const row = (/** @type {any} */ it) => ({
    key: it.name,
    href: address("kafka-group", { id: it.name }),
    cells: [
      h("span.wrap", visible(it.name)),
      kafkaState(it),
      Object.keys(it.logs).join(", "),
      number(sumLag(it).events),
      duration(sumLag(it).seconds),
      ago(it.rebalances[0]?.time),
    ],
  });
  return () =>
    section(
      "Kafka groups",
      h("a.link", { href: address("event-log", { id: BUILT_IN, tab: "kafka" }) }, "Connect a Kafka client"),
      whenLoaded(list, ({ value }) =>
        recordList(
          "Kafka groups",
          ["Kafka group", "State", "Event logs", ">Unread", ">Behind", ">Last rebalance"],
          value.map(row),
          "There is no Kafka group. Clients create their group by using it.",
        ),
      ),
    );
}

/** A tab of an event log. @param {import("../parts/state.js").Visit} visit @param {string} log */
export function kafkaClientsTab(visit, log) {
  const settings = hasRole("owner") && visit.poll((signal) => call("GET", "/settings", { signal }), 30);
  return () =>
    settings ? whenLoaded(settings, ({ kafka }) => connectView(log, kafka?.advertise_port)) : connectView(log);
}

/** @param {string} log @param {number} [port] */
function connectView(log, port) {
  const { entity, connectionString } = describeAccess(log);
  const server = `${app.access.hostname}:${port ?? DEFAULT_PORT}`;
  const common = [
    `bootstrap.servers=${server}`,
    "group.id=my-back-end",
    // With the default, a client skips the stored events of each partition in which its group has no offset.
    "auto.offset.reset=earliest",
    "security.protocol=SASL_SSL",
    "sasl.mechanism=PLAIN",
  ];
  const clients = {
    "librdkafka and kcat": [
      "sasl.username=$ConnectionString",
      `sasl.password=${connectionString}`,
      "ssl.ca.location=ca.pem",
    ],
    Java: [
      `sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="$ConnectionString" password="${connectionString}";`,
      "ssl.truststore.type=PEM",
      "ssl.truststore.location=ca.pem",
    ],
  };
  return [
    section(
      "Connect a Kafka client",
      null,
      facts("pairs", [
        ["Bootstrap server", [h("code", server), !port && h("span.quiet", " with the default port")]],
        ["Topic", h("code", entity)],
      ]),
      h(
        "p.empty",
        sentence(
          "Give each back end its own `group.id`. Replace KEY with the key that `ironhub policy show service` prints. The file `ca.pem` is in the data directory of the hub. With a certificate of a public authority, omit the `ssl` settings.",
        ),
      ),
    ),
    Object.entries(clients).map(([name, own]) =>
      section(`Settings for ${name}`, null, snippet([...common, ...own].join("\n"), `the settings for ${name}`)),
    ),
  ];
}
