// Routes, their endpoints, and a test message.

import { call, exchange, ifMatch, path } from "../parts/api.js";
import { button, failure, head, needsRole, section, snippet, state, table, whenLoaded } from "../parts/controls.js";
import { confirmDeletion, openForm, questioner, readJson, readLines, readProperties } from "../parts/dialog.js";
import { capital, command, count, visible, word } from "../parts/format.js";
import { h } from "../parts/render.js";
import { app, hasRole, redraw } from "../parts/state.js";
import { routesView } from "./message.js";
import { destinationsView } from "./overview.js";

const SOURCES = {
  DeviceMessages: "Messages from devices",
  TwinChangeEvents: "Twin changes",
  DeviceLifecycleEvents: "Created and deleted devices",
  DeviceConnectionStateEvents: "Connects and disconnects",
  DeviceJobLifecycleEvents: "Jobs",
};
/** The lists of endpoints in the routing document. */
const LISTS = { eventHubs: "event log", webhooks: "webhook", storageContainers: "blob storage" };

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function routes(visit) {
  const delays = () =>
    section(
      "Destinations and their delay",
      null,
      whenLoaded(app.status, ({ destinations }) => destinationsView(destinations)),
    );
  if (!hasRole("owner")) {
    return {
      title: "Routes",
      command: () => "ironhub status",
      view: () => [head("Routes"), delays(), needsRole("owner", "The routes themselves need")],
    };
  }
  const routing = visit.poll(async (signal) => {
    const { json, headers } = await exchange("GET", "/routing", { signal });
    return { document: json, etag: headers.get("etag") };
  }, 5);
  const refresh = () => (routing.refresh(), app.status.refresh());
  const test = testForm();
  const routingView = (/** @type {any} */ data) => {
    const { routes, fallbackRoute, enrichments } = data.document;
    const enabled = routes.filter(({ isEnabled }) => isEnabled).length;
    const rest = fallbackRoute.isEnabled ? ["go to the event log ", h("span.mono", "events"), "."] : "are dropped.";
    return [
      head(
        enabled
          ? [
              `${capital(word(enabled))} ${enabled === 1 ? "route selects" : "routes select"} messages. All others `,
              rest,
            ]
          : ["All messages ", rest],
      ),
      section(
        "Routes",
        button("Create route…", () => editRoute(data, null, refresh), {
          style: "primary",
          command: "ironhub route create NAME --endpoint events",
        }),
        table(
          "Routes",
          ["Route", "Source", "Condition", "Endpoints", "State", "~Actions"],
          [...routes.map((it) => routeRow(data, it, refresh)), fallbackRow(data, refresh)],
        ),
      ),
      test(data.etag),
      section(
        "Endpoints",
        button("Create endpoint…", () => createEndpoint(data, refresh), { command: "ironhub endpoint list" }),
        table(
          "Endpoints",
          ["Endpoint", "Type", "Address", "~Actions"],
          listEndpoints(data).map((it) => endpointRow(it, refresh)),
          "Only the built-in event log exists. Create an endpoint to send messages to a webhook, to blobs, or to another event log.",
        ),
      ),
      enrichments.length > 0 &&
        section(
          "Enrichments",
          null,
          table(
            "Enrichments",
            ["Property", "Value", "Endpoints"],
            enrichments.map(({ key, value, endpointNames }) => ({
              cells: [h("code", key), h("code", value), endpointNames.join(", ")],
            })),
          ),
        ),
      delays(),
      section(
        "Consumer groups",
        button("Create consumer group…", () => createGroup(refresh), { command: "ironhub consumer-group create NAME" }),
        groupsView(refresh),
      ),
    ];
  };
  return { title: "Routes", command: () => "ironhub route list", view: () => whenLoaded(routing, routingView) };
}

/** @param {any} routing */
function listEndpoints({ document }) {
  return Object.entries(LISTS).flatMap(([list, type]) =>
    document.endpoints[list].map((/** @type {any} */ it) => ({ ...it, type })),
  );
}

/** The fate of the messages that a route no longer selects. @param {any} routing @param {any} route */
function describeRest({ document }, { source }) {
  const isCaught = source === "DeviceMessages" && document.fallbackRoute.isEnabled;
  return `Those that match no other route ${isCaught ? "go to the event log events" : "are acknowledged and dropped"}.`;
}

/** @param {any} routing @param {any} route @param {() => void} refresh */
function routeRow(routing, route, refresh) {
  const { name, source, condition, endpointNames, isEnabled } = route;
  const remove = () =>
    confirmDeletion({
      kind: "route",
      name,
      text: `New messages no longer follow it. ${describeRest(routing, route)} Stored ones are still delivered.`,
      command: command("route delete", [name]),
      run: () => call("DELETE", path`/routing/routes/${name}`).then(refresh),
    });
  return {
    key: name,
    cells: [
      h("code", name),
      SOURCES[source],
      h("code.wrap", visible(condition)),
      endpointNames.join(", "),
      isEnabled ? state("good", "Enabled") : state("off", "Disabled"),
      h(
        "div.actions",
        button("Edit…", () => editRoute(routing, route, refresh), { style: "small", name: `Edit ${name}` }),
        button("Delete…", remove, {
          style: "small danger",
          name: `Delete the route ${name}`,
          command: command("route delete", [name]),
        }),
      ),
    ],
  };
}

/** @param {any} routing @param {() => void} refresh */
function fallbackRow({ document, etag }, refresh) {
  const { isEnabled } = document.fallbackRoute;
  const verb = isEnabled ? "Disable" : "Enable";
  const toggle = () =>
    openForm({
      title: `${verb} the fallback route`,
      text: isEnabled
        ? "Messages that match no other route are then acknowledged and dropped."
        : "Messages that match no other route then go to the event log events.",
      submit: verb,
      isDangerous: isEnabled,
      command: () => command("route create", ["$fallback"], { disabled: isEnabled }),
      run: async () => {
        await call("PUT", "/routing", {
          body: { ...document, fallbackRoute: { ...document.fallbackRoute, isEnabled: !isEnabled } },
          headers: ifMatch(etag),
        });
        refresh();
        return `The fallback route is ${verb.toLowerCase()}d.`;
      },
    });
  return {
    key: "$fallback",
    cells: [
      h("code", "$fallback"),
      SOURCES.DeviceMessages,
      h("span.quiet", "no other route matches"),
      "events",
      isEnabled ? state("good", "Enabled") : state("off", "Disabled"),
      button(`${verb}…`, toggle, { style: "small", name: `${verb} the fallback route` }),
    ],
  };
}

/** @param {any} routing @param {any} route null for a new one @param {() => void} refresh */
function editRoute(routing, route, refresh) {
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
        options: ["events", ...listEndpoints(routing).map(({ name }) => name)],
        value: route?.endpointNames,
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
      if (!route && routing.document.routes.some((it) => it.name.toLowerCase() === name.toLowerCase()))
        throw new Error(`The route ${name} exists already.`);
      const selectsOthers =
        route?.isEnabled && (!rest.isEnabled || rest.source !== route.source || rest.condition !== route.condition);
      const removed = route?.isEnabled ? route.endpointNames.filter((endpoint) => !endpoints.includes(endpoint)) : [];
      ask(
        [
          removed.length && `This route then sends nothing more to ${removed.join(" and ")}.`,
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

/** @param {string} figure @param {(destination: any) => boolean} isChosen @param {AbortSignal} signal */
async function sumDestinations(figure, isChosen, signal) {
  const { destinations } = await call("GET", "/status", { signal });
  if (!destinations) throw new Error("A part of the hub does not answer.");
  return destinations.filter(isChosen).reduce((sum, it) => sum + it[figure], 0);
}

/** @param {any} endpoint @param {() => void} refresh */
function endpointRow({ name, type, url, containerName, containerUri }, refresh) {
  const remove = () =>
    confirmDeletion({
      kind: "endpoint",
      name,
      byName: true,
      command: command("endpoint delete", [name]),
      text: "All messages in it are deleted for good.",
      effect: async (signal) =>
        type === "event log"
          ? `This disconnects ${count(await sumDestinations("readers", (it) => it.name === name, signal), "receiver")}.`
          : `It has ${count(await sumDestinations("waiting", (it) => it.name === name, signal), "waiting message")}.`,
      run: () => call("DELETE", path`/routing/endpoints/${name}`).then(refresh),
    });
  return {
    key: name,
    cells: [
      h("code", name),
      type,
      h("code.cut.wide", url ?? containerName ?? containerUri),
      button("Delete…", remove, {
        style: "small danger",
        name: `Delete the endpoint ${name}`,
        command: command("endpoint delete", [name]),
      }),
    ],
  };
}

/** @param {any} routing @param {() => void} refresh */
function createEndpoint(routing, refresh) {
  const endpoints = listEndpoints(routing);
  const logs = ["events", ...endpoints.filter(({ type }) => type !== "webhook").map(({ name }) => name)];
  const isWebhook = ({ type }) => type === "webhook";
  openForm({
    title: "Create an endpoint",
    fields: [
      { name: "name", label: "Name", required: true },
      {
        name: "type",
        label: "Type",
        type: "select",
        options: {
          webhook: "Webhook",
          "event-log": "Event log, for Event Hubs clients",
          storage: "Blobs in the hub's storage",
        },
      },
      {
        name: "url",
        label: "URL",
        required: true,
        hint: "An address on the hub's own machine or in a private network may need the option --outbound-allow.",
        when: isWebhook,
      },
      {
        name: "authorization",
        label: "Authorization header",
        type: "password",
        hint: "Optional, such as Bearer TOKEN. It is never shown again.",
        when: isWebhook,
      },
      {
        name: "deadLetters",
        label: "Undeliverable messages go to",
        type: "select",
        when: isWebhook,
        options: { "": "nowhere; they are dropped", ...Object.fromEntries(logs.map((it) => [it, it])) },
      },
      {
        name: "container",
        label: "Container",
        required: true,
        hint: "Lower-case letters, digits and hyphens",
        when: ({ type }) => type === "storage",
      },
    ],
    submit: "Create",
    command: ({ name, type, url, authorization, deadLetters, container }) =>
      command(
        `endpoint create ${type}`,
        [name || "NAME"],
        {
          webhook: { url: url || "URL", header: authorization && "Authorization=VALUE", "dead-letters": deadLetters },
          storage: { container: container || "NAME" },
        }[type],
      ),
    run: async ({ name, type, url, authorization, deadLetters, container }) => {
      if (endpoints.some((it) => it.name.toLowerCase() === name.toLowerCase()))
        throw new Error(`The endpoint ${name} exists already.`);
      const secret = `whsec_${btoa(String.fromCharCode(...crypto.getRandomValues(new Uint8Array(32))))}`;
      const body = {
        webhook: {
          type,
          url,
          secret,
          headers: authorization ? { Authorization: authorization } : undefined,
          deadLetterEndpointName: deadLetters || undefined,
        },
        "event-log": { type: "eventHub" },
        storage: { type: "storageContainer", containerName: container },
      }[type];
      await call("PUT", path`/routing/endpoints/${name}`, {
        body: { name, ...body },
        headers: ifMatch(routing.etag),
      }).finally(refresh);
      if (type !== "webhook") return `The endpoint ${name} is created. It needs a route.`;
      return [
        h(
          "p",
          "The webhook is created, and needs a route. Its server can check the signature of each request with this secret. It is shown only now.",
        ),
        snippet(secret, "the secret"),
      ];
    },
  });
}

/** @param {() => void} refresh */
function groupsView(refresh) {
  const names = (app.status.data?.destinations ?? [])
    .filter(({ name }) => name === "events")
    .map(({ consumerGroup }) => consumerGroup);
  const remove = (/** @type {string} */ name) =>
    confirmDeletion({
      kind: "consumer group",
      name,
      text: "No message is deleted.",
      effect: async (signal) =>
        `This disconnects ${count(await sumDestinations("readers", (it) => it.consumerGroup === name, signal), "receiver")}.`,
      command: command("consumer-group delete", [name]),
      run: () => call("DELETE", path`/consumerGroups/${name}`).then(refresh),
    });
  return table(
    "Consumer groups",
    ["Name", "~Actions"],
    names.map((name) => ({
      key: name,
      cells: [
        h("code", name),
        name !== "$Default" &&
          button("Delete…", () => remove(name), { style: "small danger", name: `Delete the consumer group ${name}` }),
      ],
    })),
  );
}

/** @param {() => void} refresh */
function createGroup(refresh) {
  openForm({
    title: "Create a consumer group",
    text: "Each application that reads events needs its own.",
    fields: [{ name: "name", label: "Name", required: true }],
    submit: "Create",
    command: ({ name }) => command("consumer-group create", [name || "NAME"]),
    run: ({ name }) =>
      call("PUT", path`/consumerGroups/${name}`)
        .then(refresh)
        .then(() => `The consumer group ${name} is created.`),
  });
}

/** Returns the view of the form, which keeps the last result. */
function testForm() {
  const initial = { body: '{"temperature": 31}', properties: "level=high", twin: '{"tags": {}}' };
  const values = { ...initial };
  const systemProperties = { contentType: "application/json", contentEncoding: "utf-8" };
  let result = null,
    tested;
  const explain = async () => {
    const message = { body: values.body, appProperties: readProperties(values.properties), systemProperties };
    const { routes } = await call("POST", "/routing/explain", {
      body: { message, twin: readJson("The twin", values.twin) },
    });
    const names = [...new Set(routes.filter(({ matches }) => matches).flatMap(({ endpointNames }) => endpointNames))];
    return [
      h(
        "p",
        h(
          "strong",
          names.length ? `This message would go to ${names.join(" and ")}.` : "This message would be dropped.",
        ),
      ),
      routesView(routes),
    ];
  };
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    result = await explain().catch((error) => failure(error));
    redraw();
  };
  const field = (/** @type {string} */ name, /** @type {string} */ label) =>
    h(
      "label.field",
      label,
      h(
        "textarea.mono",
        {
          rows: 2,
          spellcheck: "false",
          oninput: (event) => ((values[name] = event.target.value), (result = null), redraw()),
        },
        initial[name],
      ),
    );
  const describe = () =>
    command("route test", [], {
      body: values.body,
      property: readLines(values.properties),
      twin: values.twin,
      system: Object.entries(systemProperties).map((pair) => pair.join("=")),
    });
  const view = () =>
    section(
      "Test a message",
      h("span.quiet", "nothing is sent"),
      h(
        "form.inline",
        { onsubmit, "data-command": describe() },
        field("body", "Body, as JSON in UTF-8"),
        field("properties", "Properties, one name=value in each line"),
        field("twin", "Twin of the sender"),
        h("button", { type: "submit" }, "Test"),
      ),
      h("div", { "aria-live": "polite" }, result),
    );
  // A result is valid only for the routes with which it was made.
  return (/** @type {string} */ etag) => {
    if (etag !== tested) [result, tested] = [null, etag];
    return view();
  };
}
