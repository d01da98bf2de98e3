// The page on which people can work on each problem.

import { h } from "../parts/render.js";
import { address, hasRole } from "../parts/state.js";

const endpoint = (/** @type {string} */ id) => ["endpoint", address("endpoint", { id })];
const troubles = () => ["devices", address("devices", { tab: "troubles" })];
const keys = () => ["keys", address("hub", { tab: "keys" }), "owner"];

/**
 * From the subject of a problem to the name, the address and the role of its page. All others lead to the cluster.
 * @type {Record<string, (subject: string) => string[]>}
 */
const PLACES = {
  ConsumerBehind: (subject) => {
    // LOG/GROUP or LOG/kafka/GROUP. Only the name of a Kafka group can contain slashes.
    const [id, group, ...rest] = subject.split("/");
    if (rest.length) return ["Kafka group", address("kafka-group", { id: rest.join("/") })];
    return ["consumer group", address("event-log", { id, group })];
  },
  EndpointFailing: endpoint,
  EndpointPaused: endpoint,
  MessagesDropped: endpoint,
  TopicMessagesDropped: () => ["drops", address("topics", { tab: "refusals" })],
  RetainedLimit: () => ["refusals", address("topics", { tab: "refusals" })],
  LoginsRefused: troubles,
  TelemetryRefused: troubles,
  DevicesRateLimited: () => ["senders", address("devices", { tab: "senders" })],
  RolloutHalted: (id) => ["rollout", address("rollout", { id }), "operator"],
  ProvisioningFailing: () => ["provisioning", address("provisioning"), "operator"],
  BackupOld: () => ["backups", address("hub", { tab: "backups" }), "owner"],
  CertificateExpires: keys,
  AuthorityExpires: keys,
  OldKeyValid: keys,
};

/** @param {{name: string, subject: string}} problem */
export function problemButton({ name, subject }) {
  const [label, href, role = "viewer"] = PLACES[name]?.(subject) ?? ["cluster", address("cluster")];
  return hasRole(role) && href !== location.pathname && h("a.button", { href }, `Show ${label}`);
}
