// The settings as people read them. The list, the descriptions and the defaults come from the hub's OpenAPI document, so a
// new setting appears without a change here.

import { call } from "./api.js";
import { capital, count, number } from "./format.js";

/** The groups in the order of the page, each with the first parts of its keys. `hub` takes all other keys. */
export const GROUPS = {
  events: { label: "Events", prefixes: ["events", "kafka"] },
  devices: { label: "Devices", prefixes: ["query", "twin", "amqp", "fault_injection"] },
  mqtt: { label: "MQTT", prefixes: ["mqtt"] },
  topics: { label: "Topics", prefixes: ["topics"] },
  limits: { label: "Limits", prefixes: ["limits"] },
  c2d: { label: "Messages to devices", prefixes: ["c2d", "feedback"] },
  files: { label: "File uploads", prefixes: ["upload", "file_notifications"] },
  provisioning: { label: "Provisioning", prefixes: ["provisioning"] },
  console: { label: "Console and sign-in", prefixes: ["console"] },
  hub: { label: "Hub and cluster", prefixes: [] },
};

/** The title of each setting, and the meaning of no value, in the order of the page. */
const TEXTS = {
  "events.retention_hours": ["Keep events for"],
  "events.retention_bytes": ["Keep events up to", "Unlimited"],
  "events.keep_unread": ["Keep unread events longer"],
  "events.max_lag_seconds": ["Warn when events stay unread for"],
  "kafka.headers": ["Headers of Kafka records"],
  "kafka.advertise_port": ["Port for Kafka clients", "The port of the listener"],
  "query.indexed_tags": ["Tags for fast searches"],
  "twin.notify_at_reconnect": ["Send missed twin changes"],
  "amqp.sas_grace_seconds": ["Grace period of AMQP tokens"],
  fault_injection: ["Fault injection"],
  "mqtt.sas_grace_seconds": ["Grace period of MQTT tokens"],
  "mqtt.max_session_expiry_seconds": ["Keep offline sessions up to"],
  "mqtt.max_keep_alive_seconds": ["Longest keep alive"],
  "mqtt.max_packet_bytes": ["Size of a packet"],
  "mqtt.receive_maximum": ["Unacknowledged messages from a client"],
  "mqtt.anonymous_account": ["Account of local clients without a login"],
  "topics.max_sessions": ["Sessions of an account"],
  "topics.max_subscriptions": ["Subscriptions of a session"],
  "topics.max_messages_per_minute": ["Messages from each account"],
  "topics.max_offline_messages": ["Queue of an offline session"],
  "topics.max_online_messages": ["Queue of a connected client"],
  "topics.max_queued_bytes": ["Space for queues"],
  "topics.max_retained_messages": ["Retained messages"],
  "topics.max_retained_per_account": ["Retained messages of an account"],
  "topics.max_retained_bytes": ["Space for retained messages"],
  "limits.device_messages_per_minute": ["Messages from each device"],
  "limits.device_bytes_per_minute": ["Data from each device"],
  "limits.profile": ["Size of twins and methods"],
  "c2d.default_ttl_seconds": ["Messages expire after"],
  "c2d.max_delivery_count": ["Delivery attempts of a message"],
  "feedback.ttl_seconds": ["Feedback expires after"],
  "feedback.max_delivery_count": ["Delivery attempts of feedback"],
  "feedback.lock_seconds": ["Time to complete feedback"],
  "upload.retention_hours": ["Keep files for", "Unlimited"],
  "upload.device_quota_bytes": ["Space for each device", "A tenth of the disk"],
  "upload.sas_seconds": ["Time to finish an upload"],
  "upload.notifications": ["Notifications of new files"],
  "file_notifications.ttl_seconds": ["Notifications expire after"],
  "file_notifications.max_delivery_count": ["Delivery attempts of a notification"],
  "file_notifications.lock_seconds": ["Time to complete a notification"],
  "provisioning.enabled": ["Registration of devices"],
  "provisioning.id_scope": ["ID scope"],
  "provisioning.max_registrations": ["Limit of registered devices"],
  "provisioning.registrations_per_second": ["Rate of registrations"],
  "provisioning.certificate_hours": ["Issued certificates expire after"],
  "console.enabled": ["Console on the HTTPS port"],
  "console.oidc.issuer": ["Single sign-on provider", "No single sign-on"],
  "console.oidc.client_id": ["Client id"],
  "console.oidc.owners": ["Owners", "No group"],
  "console.oidc.operators": ["Operators", "No group"],
  "console.oidc.viewers": ["Viewers", "No group"],
  "console.oidc.groups_claim": ["Groups claim"],
  "console.oidc.scopes": ["Scopes"],
  hostname: ["Host name"],
  "hub.partitions": ["Partitions"],
  "cluster.replace_after_seconds": ["Replace a failed node after"],
  "cluster.move_bytes_per_second": ["Speed of moving replicas"],
};
const TIME_UNITS = { day: 86_400, hour: 3600, minute: 60, second: 1 };
const SIZE_UNITS = { TB: 1e12, GiB: 2 ** 30, GB: 1e9, MiB: 2 ** 20, MB: 1e6, kB: 1e3, KiB: 1024, bytes: 1 };

/** The document is large, and changes only with an upgrade. */
let schema;

/** The schema of each setting, with its `key`, `group`, `title` and `unset`. @param {AbortSignal} signal */
export async function listSettings(signal) {
  schema ??= (await call("GET", "/openapi.json", { signal, seconds: 120 })).components.schemas.Settings;
  const order = Object.keys(TEXTS);
  const rank = ({ key }) => (key in TEXTS ? order.indexOf(key) : order.length);
  return flatten(schema).sort((a, b) => rank(a) - rank(b));
}

/** @param {any} parent @returns {any[]} */
function flatten(parent, prefix = "") {
  return Object.entries(parent.properties).flatMap(([name, /** @type {any} */ member]) => {
    const key = prefix + name;
    if (member.properties) return flatten(member, `${key}.`);
    const group = Object.keys(GROUPS).find((it) => GROUPS[it].prefixes.includes(key.split(".")[0])) ?? "hub";
    const [title = capital(name.replaceAll("_", " ")), unset = group === "limits" ? "Unlimited" : "None"] =
      TEXTS[key] ?? [];
    return [{ ...member, key, group, title, unset }];
  });
}

/** A value with the unit that its key names. @param {any} setting @param {any} value */
export function describeValue({ key, unset, description }, value) {
  if (typeof value === "boolean") return value ? "On" : "Off";
  if (typeof value !== "number") return [value ?? ""].flat().join(", ") || unset;
  const zero = value === 0 && description.match(/\b0 is ([^;,]+)/);
  if (zero) return capital(zero[1]);
  if (key.endsWith("_port")) return String(value);
  if (key.endsWith("_seconds")) return count(...scale(value, TIME_UNITS));
  if (key.endsWith("_hours")) return count(...scale(value * 3600, TIME_UNITS));
  const [amount, unit] = /[._]bytes/.test(key) ? scale(value, SIZE_UNITS) : [value];
  const period = key.match(/_per_(second|minute|hour|day)$/);
  return [number(amount), unit, period && `per ${period[1]}`].filter(Boolean).join(" ");
}

/** Converts to the first unit that needs no rounding. @param {number} value @param {Record<string, number>} units @returns {[number, string]} */
function scale(value, units) {
  const [unit, size] = Object.entries(units).find(([, size]) => (value || 1) % size === 0);
  return [value / size, unit];
}
