// The things that "Find anything" finds by name.

import { call, readRows } from "./api.js";
import { visible } from "./format.js";
import { listSettings } from "./setting_texts.js";
import { address, app } from "./state.js";

/** A hub has at most this many enrollment groups. For jobs, it limits the search to the newest. */
const NAMES_MAX = 200;

/**
 * `list` runs at most once each time the finder is open. A result is found by its `label` and its further `words`.
 * @type {{note: string, role: string, list: (signal: AbortSignal) => Promise<any[]>,
 *   result: (item: any) => {label: string, href: string, words?: string}}[]}
 */
export const SOURCES = [
  {
    note: "endpoint",
    role: "viewer",
    list: async () => [...new Map(listDestinations().map(({ name, type }) => [name, type]))],
    result: ([id, type]) => ({ label: id, href: address(type === "eventLog" ? "event-log" : "endpoint", { id }) }),
  },
  {
    note: "consumer group",
    role: "viewer",
    list: async () => listDestinations().filter(({ consumerGroup, protocol }) => consumerGroup && protocol !== "kafka"),
    result: ({ name, consumerGroup }) => ({
      label: `${name} / ${consumerGroup}`,
      href: address("event-log", { id: name, group: consumerGroup }),
    }),
  },
  {
    note: "Kafka group",
    role: "viewer",
    list: async () => [
      ...new Set(
        listDestinations()
          .filter(({ protocol }) => protocol === "kafka")
          .map((it) => it.consumerGroup),
      ),
    ],
    result: (id) => ({ label: visible(id), href: address("kafka-group", { id }) }),
  },
  {
    note: "account",
    role: "viewer",
    list: async (signal) => (await call("GET", "/accounts", { signal })).value,
    result: ({ name }) => ({ label: name, href: address("account", { id: name }) }),
  },
  {
    note: "route",
    role: "owner",
    list: async (signal) => (await call("GET", "/routing", { signal })).routes,
    result: ({ name }) => ({ label: name, href: address("route", { id: name }) }),
  },
  {
    note: "rollout",
    role: "operator",
    list: (signal) => call("GET", "/rollouts", { query: { count: "false" }, signal }),
    result: ({ configuration: { id } }) => ({ label: id, href: address("rollout", { id }) }),
  },
  {
    note: "job",
    role: "operator",
    list: async (signal) => (await readRows("GET", "/jobs/v2/query?all=true", { size: NAMES_MAX, signal })).rows,
    result: ({ jobId }) => ({ label: jobId, href: address("job", { id: jobId }) }),
  },
  {
    note: "enrollment group",
    role: "operator",
    list: async (signal) => (await readRows("POST", "/enrollmentGroups/query", { size: NAMES_MAX, signal })).rows,
    result: ({ enrollmentGroupId: id }) => ({ label: id, href: address("enrollment-group", { id }) }),
  },
  {
    note: "setting",
    role: "owner",
    list: listSettings,
    result: ({ title, key }) => ({ label: title, words: key, href: address("settings", { q: key }) }),
  },
];

/** @returns {any[]} */
function listDestinations() {
  return app.status.data?.destinations ?? [];
}
