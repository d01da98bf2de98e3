// Creates, edits and deletes routes and enrichments.

import { call, ifMatch, path } from "../parts/api.js";
import { confirmDeletion, openForm, questioner } from "../parts/dialog.js";
import { command } from "../parts/format.js";
import { address, go } from "../parts/state.js";
import { findNamed, isSame, readRouting } from "./destinations.js";

export const SOURCES = {
  DeviceMessages: "Messages from devices",
  MqttBrokerMessages: "Messages on free topics",
  TwinChangeEvents: "Twin changes",
  DeviceLifecycleEvents: "Created and deleted devices",
  DeviceConnectionStateEvents: "Connects and disconnects",
  DeviceJobLifecycleEvents: "Jobs",
};
/** The command line changes enrichments as a part of the routing document. */
const ENRICHMENT_COMMAND = "ironhub route set routing.json";

/** The fate of the messages that a route no longer selects. @param {any} routing @param {any} route */
function describeRest({ fallbackRoute }, { source }) {
  if (source === "MqttBrokerMessages") return "Subscribers of their topics still get them.";
  const isCaught = source === "DeviceMessages" && fallbackRoute.isEnabled;
  return `Those that match no other route ${isCaught ? "go to the event log events" : "are acknowledged and dropped"}.`;
}

/** Whether a route leaves no telemetry for the fallback route. @param {any} route */
export function selectsAll({ isEnabled, source, condition }) {
  return isEnabled && source === "DeviceMessages" && ["", "true"].includes(condition.trim().toLowerCase());
}

/** Whether a route ends the telemetry that the fallback route sends to the event log. @param {any} routing @param {any} route */
function starvesEvents({ routes, fallbackRoute }, route) {
  const others = routes.filter((it) => it.name !== route.name);
  const feeds = route.endpointNames.some((name) => isSame(name, "events"));
  return fallbackRoute.isEnabled && selectsAll(route) && !feeds && !others.some(selectsAll);
}

/** @param {any} routing @param {any} route */
export function deleteRoute(routing, route) {
  const { name } = route;
  confirmDeletion({
    kind: "route",
    name,
    text: `New messages no longer follow it. ${describeRest(routing, route)} Stored ones are still delivered.`,
    command: command("route delete", [name]),
    run: () => call("DELETE", path`/routing/routes/${name}`).then(() => go(address("routes"))),
  });
}

/** @param {any} fallback @param {() => void} refresh */
export function toggleFallback({ name, isEnabled }, refresh) {
  const verb = isEnabled ? "Disable" : "Enable";
  openForm({
    title: `${verb} the fallback route`,
    text: isEnabled
      ? "Messages that match no other route are then acknowledged and dropped."
      : "Messages that match no other route then go to the event log events.",
    submit: verb,
    isDangerous: isEnabled,
    command: () => command("route create", [name], { disabled: isEnabled }),
    run: async () => {
      await call("PUT", path`/routing/routes/${name}`, { body: { isEnabled: !isEnabled } });
      refresh();
      return `The fallback route is ${verb.toLowerCase()}d.`;
    },
  });
}

/** @param {string | null} id null for a new route @param {() => void} refresh */
export async function editRoute(id, refresh) {
  // An endpoint may have been created a moment ago.
  const routing = await readRouting();
  const route = findNamed(routing.routes, id);
  const ask = questioner();
  openForm({
    title: route ? `Edit the route ${route.name}` : "Create a route",
    fields: [
      { name: "name", label: "Name", required: true, value: route?.name, when: () => !route },
      { name: "source", label: "Source", type: "select", options: SOURCES, value: route?.source },
      {
        name: "condition",
        label: "Condition",
        type: "lines",
        value: route?.condition,
        hint: "Such as level = 'high' AND $body.temperature > 30. A name without $body. is a property, not a part of the body. Without a condition, all messages match.",
      },
      {
        name: "endpoints",
        label: "Endpoints",
        type: "checkboxes",
        options: routing.endpoints.map(({ name }) => name),
        value: route?.endpointNames,
        hint:
          routing.fallbackRoute.isEnabled &&
          "The fallback route skips the messages that this route selects. Select events, too, if its readers need them.",
      },
      { name: "isEnabled", label: "Enabled", type: "checkbox", value: route?.isEnabled ?? true },
    ],
    submit: "Save",
    command: ({ name, source, condition, endpoints, isEnabled }) =>
      command("route create", [name || "NAME"], {
        source: source !== "DeviceMessages" && source,
        condition,
        endpoint: endpoints,
        disabled: !isEnabled,
        replace: Boolean(route),
      }),
    run: async ({ name, endpoints, ...rest }) => {
      if (!route && findNamed(routing.routes, name)) throw new Error(`The route ${name} exists already.`);
      const selectsOthers =
        route?.isEnabled && (!rest.isEnabled || rest.source !== route.source || rest.condition !== route.condition);
      const removed = route?.isEnabled ? route.endpointNames.filter((endpoint) => !endpoints.includes(endpoint)) : [];
      ask(
        [
          removed.length && `This route then sends nothing more to ${removed.join(" and ")}.`,
          starvesEvents(routing, { ...rest, name, endpointNames: endpoints }) &&
            !(route && starvesEvents(routing, route)) &&
            "This route selects all telemetry, so the fallback route then sends nothing to the event log events, and its readers miss these messages. To keep them, also select events.",
          selectsOthers && `Messages may no longer follow this route. ${describeRest(routing, route)}`,
        ]
          .filter(Boolean)
          .join(" "),
      );
      await call("PUT", path`/routing/routes/${name}`, {
        body: { ...rest, name, endpointNames: endpoints },
        headers: ifMatch(routing.etag),
      }).finally(refresh);
      return `The route ${name} is saved.`;
    },
  });
}

/**
 * A key can have other values for other endpoints, and the hub replaces them all at once.
 * @param {any} routing @param {any} old null to add one @param {any} changed null to delete the old one
 */
function replaceEnrichment({ enrichments, etag }, old, changed) {
  const { key } = old ?? changed;
  const body = [...enrichments.filter((it) => it !== old && isSame(it.key, key)), changed].filter(Boolean);
  const url = path`/routing/enrichments/${key}`;
  return body.length
    ? call("PUT", url, { body, headers: ifMatch(etag) })
    : call("DELETE", url, { headers: ifMatch(etag) });
}

/** @param {any} routing @param {any} old null for a new one @param {() => void} refresh */
export function editEnrichment(routing, old, refresh) {
  openForm({
    title: old ? `Edit the enrichment ${old.key}` : "Create an enrichment",
    text: "New messages for these endpoints get the property.",
    fields: [
      { name: "key", label: "Property", required: true, value: old?.key, when: () => !old },
      {
        name: "value",
        label: "Value",
        required: true,
        value: old?.value,
        hint: "A text, $iothubname, or a part of the twin, such as $twin.tags.site",
      },
      {
        name: "endpointNames",
        label: "Endpoints",
        type: "checkboxes",
        options: routing.endpoints.map(({ name }) => name),
        value: old?.endpointNames,
      },
    ],
    submit: "Save",
    command: () => ENRICHMENT_COMMAND,
    run: async (values) => {
      await replaceEnrichment(routing, old, values).finally(refresh);
      return `The enrichment ${values.key} is saved.`;
    },
  });
}

/** @param {any} routing @param {any} old @param {() => void} refresh */
export function deleteEnrichment(routing, old, refresh) {
  confirmDeletion({
    kind: "enrichment",
    name: old.key,
    text: `New messages for ${old.endpointNames.join(" and ")} no longer get this property.`,
    command: ENRICHMENT_COMMAND,
    run: () => replaceEnrichment(routing, old, null).finally(refresh),
  });
}
