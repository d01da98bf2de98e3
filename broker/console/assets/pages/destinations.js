// Endpoints and consumer groups, as the overview and the pages about routing describe them.

import { exchange, path } from "../parts/api.js";
import { patchUnchanged } from "../parts/conflicts.js";
import { recordList, state } from "../parts/controls.js";
import { ago, clock, count, duration, number, visible } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, app, now } from "../parts/state.js";

export const TYPES = {
  eventLog: "event log",
  webhook: "webhook",
  storage: "blob storage",
  postgres: "PostgreSQL table",
};
export const BUILT_IN = "events";
/** The lists of endpoints in the routing document. */
const LISTS = { eventHubs: "eventLog", webhooks: "webhook", storageContainers: "storage", postgresTables: "postgres" };

/** The routing document with its `etag`, and with all endpoints in one list. Only for owners. @param {AbortSignal} [signal] */
export async function readRouting(signal) {
  const { json, headers } = await exchange("GET", "/routing", { signal });
  const own = Object.entries(LISTS).flatMap(([list, type]) =>
    (json.endpoints[list] ?? []).map((it) => ({ ...it, type })),
  );
  return { ...json, endpoints: [{ name: BUILT_IN, type: "eventLog" }, ...own], etag: headers.get("etag") };
}

/** Saves a form. @param {any} endpoint as the form has shown it @param {any} patch */
export function patchEndpoint(endpoint, patch) {
  const read = async () => {
    const { endpoints, etag } = await readRouting();
    return { json: findNamed(endpoints, endpoint.name) ?? {}, etag };
  };
  return patchUnchanged(path`/routing/endpoints/${endpoint.name}`, endpoint, patch, { read });
}

/** The hub ignores the letter case of these names. @param {string} one @param {string} [other] */
export function isSame(one, other) {
  return one.toLowerCase() === other?.toLowerCase();
}

/** @param {any[] | null} list @param {string} name */
export function findNamed(list, name) {
  return list?.find((it) => isSame(it.name, name));
}

/** The routes or enrichments that name an endpoint. @param {any[]} list @param {string} name */
export function listUsers(list, name) {
  return list.filter(({ endpointNames }) => endpointNames.some((used) => isSame(used, name)));
}

/** Whether an endpoint can refuse single messages. @param {{type: string}} endpoint */
export function hasDeadLetters({ type }) {
  return type === "webhook" || type === "postgres";
}

/** The endpoints that can store dead letters, as the options of a field. @param {any} routing */
export function listDeadLetterChoices({ endpoints }) {
  return Object.fromEntries(endpoints.filter((it) => !hasDeadLetters(it)).map(({ name }) => [name, name]));
}

/** The names under which clients read an event log. @param {string} log */
export function describeAccess(log) {
  const { hostname } = app.access;
  // Some SDKs do not accept a host name without a dot.
  const endpoint = `sb://${isSame(hostname, "localhost") ? "127.0.0.1" : hostname}/`;
  const entity = isSame(log, BUILT_IN) ? hostname.split(".")[0] : log;
  const connectionString = `Endpoint=${endpoint};SharedAccessKeyName=service;SharedAccessKey=KEY;EntityPath=${entity}`;
  return { endpoint, entity, connectionString };
}

/** An AMQP group and a Kafka group can have the same name. @param {string} log @param {string} group @param {string} protocol */
export function groupLabel(log, group, protocol) {
  return protocol === "kafka" ? h("span.wrap", `${log} / ${visible(group)} (Kafka)`) : `${log} / ${group}`;
}

/** Returns a function that reloads the page and the status, which has the states. @param {import("../parts/state.js").Visit} visit */
export function refresher(visit) {
  return () => (visit.refresh(), app.status.refresh());
}

/** @param {{name: string, type: string, consumerGroup?: string, protocol?: string}} destination */
export function destinationAddress({ name, type, consumerGroup, protocol }) {
  if (consumerGroup && protocol === "kafka") return address("kafka-group", { id: consumerGroup });
  return address(type === "eventLog" ? "event-log" : "endpoint", { id: name, group: consumerGroup });
}

/** @param {any} routing @param {string[]} names */
export function endpointLinks({ endpoints }, names) {
  return names.map((name, index) => [
    index > 0 && ", ",
    h("a.link.mono", { href: destinationAddress(findNamed(endpoints, name)) }, name),
  ]);
}

/** The routes and other endpoints from which an endpoint gets messages. @param {any} routing @param {string} name */
export function sourceLinks(routing, name) {
  const routes = listUsers([...routing.routes, routing.fallbackRoute], name).map((it) =>
    h(
      "p",
      "Route ",
      h("a.link.mono", { href: address("route", { id: it.name }) }, it.name),
      !it.isEnabled && ", disabled",
    ),
  );
  const senders = routing.endpoints
    .filter((it) => isSame(name, it.deadLetterEndpointName))
    .map((it) => h("p", "Dead letters of ", endpointLinks(routing, [it.name])));
  return routes.length || senders.length ? [routes, senders] : h("a.link", { href: address("routes") }, "No route yet");
}

/** "in 25 min (14:31)". @param {string} time */
export function describeDeadline(time) {
  const seconds = Math.round((Date.parse(time) - now()) / 1000);
  return seconds < 1 ? "now" : `in ${duration(seconds)}${seconds < 90 ? "" : ` (${clock(time)})`}`;
}

/** @param {any} destination a row of the status @returns {{kind: "bad" | "warn", text: string} | undefined} */
export function findTrouble({ health, isBehind }) {
  if (health?.isPaused) return { kind: "warn", text: "is paused" };
  if (health?.healthStatus === "unhealthy") return { kind: "bad", text: "is failing" };
  if (health?.waitingDeadLetters)
    return { kind: "warn", text: `has ${count(health.waitingDeadLetters, "dead letter")}` };
  return isBehind ? { kind: "warn", text: "has unread events" } : undefined;
}

/** One row of the status for each endpoint. An event log has that of its slowest consumer group. @returns {any[]} */
export function listEndpointStates() {
  const slowestFirst = (a, b) =>
    b.isBehind - a.isBehind || b.waiting - a.waiting || b.readers - a.readers || b.partitions - a.partitions;
  const byName = Map.groupBy(app.status.data?.destinations ?? [], (/** @type {any} */ it) => it.name);
  return [...byName.values()].map((rows) => ({ ...rows.sort(slowestFirst)[0], consumerGroup: null }));
}

/** The endpoints that need attention, the failing ones first. @param {string[]} [names] by default all */
export function listTroubles(names) {
  return listEndpointStates()
    .filter((it) => findTrouble(it) && (names?.some((name) => isSame(name, it.name)) ?? true))
    .map((it) => ({ ...it, ...findTrouble(it) }))
    .sort((a, b) => Number(b.kind === "bad") - Number(a.kind === "bad") || a.isBehind - b.isBehind);
}

/** @param {any} destination */
function isUsed({ health, partitions, waiting, readers }) {
  return Boolean(health || partitions || waiting || readers);
}

/** @param {any[] | null} destinations rows of the status */
export function destinationsView(destinations) {
  if (!destinations) return h("p.empty", "A part of the hub does not answer, so the delays are unknown.");
  // Each consumer group exists in each event log, but reads few of them.
  const shown = [...Map.groupBy(destinations, (it) => it.name).values()].flatMap((rows) =>
    rows.some(isUsed) ? rows.filter(isUsed) : [{ ...rows[0], consumerGroup: null }],
  );
  return recordList(
    "Destinations",
    ["Destination", "State", "Type", ">Waiting", ">Behind"],
    shown.map((it) => ({
      key: `${it.name} ${it.protocol} ${it.consumerGroup}`,
      href: destinationAddress(it),
      cells: [
        it.consumerGroup ? groupLabel(it.name, it.consumerGroup, it.protocol) : it.name,
        it.health ? deliveryState(it.health) : readingState(it),
        h("span.quiet", TYPES[it.type]),
        isUsed(it) && number(it.waiting),
        isUsed(it) && duration(it.delaySeconds),
      ],
    })),
  );
}

/** @param {any} health */
function deliveryState({ isPaused, healthStatus, lastKnownError, delivered, backlog }) {
  if (isPaused) return state("warn", "Paused");
  if (healthStatus === "unhealthy") return state("bad", h("span.wrap", `Failing: ${visible(lastKnownError)}`));
  return delivered || backlog ? state("good", "Delivering") : state("off", "Nothing to deliver yet");
}

/** @param {{readers: number, isBehind: boolean, lastActiveTime: string, protocol?: string}} group */
export function readingState({ readers, isBehind, lastActiveTime, protocol }) {
  // For a Kafka group, the hub counts the assigned partitions.
  const unit = protocol === "kafka" ? "partition" : "receiver";
  if (readers) return state(isBehind ? "warn" : "good", `${isBehind ? "Behind" : "Reading"}, ${count(readers, unit)}`);
  return state(isBehind ? "warn" : "off", lastActiveTime ? `Stopped, last read ${ago(lastActiveTime)}` : "No receiver");
}
