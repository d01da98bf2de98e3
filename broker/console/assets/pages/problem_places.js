// The page on which people can work on each problem.

import { call, path } from "../parts/api.js";
import { button } from "../parts/controls.js";
import { openForm } from "../parts/dialog.js";
import { command, sentence } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, app, hasRole } from "../parts/state.js";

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
  DeadLetters: (id) => ["dead letters", address("endpoint", { id, tab: "dead-letters" }), "owner"],
  EventsOverdue: (subject) => {
    const [id, reader] = subject.split("/");
    return reader && reader !== "dead-letters" ? PLACES.ConsumerBehind(subject) : endpoint(id);
  },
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

/** @param {string} id @param {string} summary */
function dismissButton(id, summary) {
  const line = command("loss dismiss", [id]);
  const dismiss = () =>
    openForm({
      title: "Dismiss this loss",
      text: [sentence(summary), ". Dismissing ends the problem and its alert. It brings no data back."],
      submit: "Dismiss",
      command: () => line,
      run: () =>
        call("POST", path`/losses/${id}/dismiss`)
          .then(() => app.status.refresh())
          .then(() => "The loss is dismissed."),
    });
  return button("Dismiss…", dismiss, { role: "owner", command: line });
}

/** @param {{name: string, subject: string, summary: string, lossId?: string}} problem */
export function problemButton({ name, subject, summary, lossId }) {
  if (lossId) return dismissButton(lossId, summary);
  const [label, href, role = "viewer"] = PLACES[name]?.(subject) ?? ["cluster", address("cluster")];
  return hasRole(role) && href !== location.pathname && h("a.button", { href }, `Show ${label}`);
}
