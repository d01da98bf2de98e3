// Where do messages go, and do they arrive? The lists of routes, endpoints and enrichments, and the page of one route.

import {
  button,
  crumbs,
  currentTab,
  facts,
  head,
  needsRole,
  recordList,
  section,
  state,
  tabContent,
  tabs,
  whenLoaded,
} from "../parts/controls.js";
import { capital, command, visible, word } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, app, hasRole } from "../parts/state.js";
import {
  TYPES,
  destinationsView,
  endpointLinks,
  findNamed,
  isSame,
  listEndpointStates,
  listTroubles,
  readRouting,
  refresher,
} from "./destinations.js";
import { createEndpoint } from "./endpoint_forms.js";
import { problemsView } from "./overview.js";
import {
  SOURCES,
  deleteEnrichment,
  deleteRoute,
  editEnrichment,
  editRoute,
  selectsAll,
  toggleFallback,
} from "./route_forms.js";
import { testForm } from "./route_test.js";

const FALLBACK = "$fallback";
const PROBLEMS = [
  "EndpointFailing",
  "EndpointPaused",
  "DeadLetters",
  "EventsOverdue",
  "MessagesDropped",
  "ConsumerBehind",
];
const TABS = {
  routes: { label: "Routes", open: routesTab, command: "ironhub route list" },
  enrichments: { label: "Enrichments", open: enrichmentsTab, command: "ironhub route show" },
  test: { label: "Test a message", open: testTab, command: "ironhub route test" },
};

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function routes(visit) {
  if (!hasRole("owner")) {
    const view = ({ destinations }) => [
      head(
        describeTroubles() ?? (destinations ? "No endpoint is failing now." : "The state of the endpoints is unknown."),
      ),
      routingProblemsView(),
      section("Endpoints", null, endpointsView()),
      needsRole("owner", "The routes themselves need"),
    ];
    return { title: "Routes", command: () => "ironhub status", view: () => whenLoaded(app.status, view) };
  }
  const routing = visit.poll(readRouting, 5);
  const content = tabContent(visit, TABS, routing);
  const view = (/** @type {any} */ data) => {
    const troubles = describeTroubles();
    return [
      head(troubles ?? describeRoutes(data), troubles && describeRoutes(data)),
      routingProblemsView(),
      tabs(visit, TABS, { counts: { enrichments: data.enrichments.length } }),
      content(),
    ];
  };
  return {
    title: "Routes",
    command: () => TABS[currentTab(visit, TABS)].command,
    keys: [["j k", "move"]],
    view: () => whenLoaded(routing, view),
  };
}

function describeTroubles() {
  const [first, ...rest] = listTroubles();
  const more =
    rest.length > 0 &&
    ` ${capital(word(rest.length))} more ${rest.length > 1 ? "endpoints need" : "endpoint needs"} attention.`;
  return first && [`The ${TYPES[first.type]} `, h("span.mono", first.name), ` ${first.text}.`, more];
}

/** @param {any} routing */
function describeRoutes({ routes, fallbackRoute }) {
  const enabled = routes.filter(({ isEnabled }) => isEnabled).length;
  const all = routes.find(selectsAll);
  if (all)
    return ["The route ", h("span.mono", all.name), ` sends all telemetry to ${all.endpointNames.join(" and ")}.`];
  return [
    enabled
      ? `${capital(word(enabled))} ${enabled === 1 ? "route selects" : "routes select"} messages. All others `
      : "All messages ",
    fallbackRoute.isEnabled ? ["go to the event log ", h("span.mono", "events"), "."] : "are dropped.",
  ];
}

/** @param {string[]} [names] only the problems of these endpoints */
function routingProblemsView(names) {
  const status = app.status.data;
  const isShown = ({ name, subject }) =>
    PROBLEMS.includes(name) && (names?.some((it) => isSame(it, subject.split("/")[0])) ?? true);
  return status && problemsView({ ...status, problems: status.problems.filter(isShown) });
}

/** @param {string[]} [names] by default all */
function endpointsView(names) {
  const rows = listEndpointStates().filter(({ name }) => names?.some((it) => isSame(it, name)) ?? true);
  return whenLoaded(app.status, ({ destinations }) => destinationsView(destinations && rows));
}

/** A route is green only if its endpoints are known to work. @param {any} route */
function routeState({ isEnabled, endpointNames }) {
  if (!isEnabled) return state("off", "Disabled");
  const [trouble] = listTroubles(endpointNames);
  if (trouble) return state(trouble.kind, `${trouble.name} ${trouble.text}`);
  return state(app.status.data?.destinations ? "good" : "off", "Enabled");
}

/** @param {any} route */
function conditionView({ name, condition }) {
  if (name === FALLBACK) return h("span.quiet", "no other route matches");
  return condition === "true" ? h("span.quiet", "all match") : h("code.wrap", visible(condition));
}

/** @param {import("../parts/state.js").Visit} visit @param {import("../parts/state.js").Resource} routing */
function routesTab(visit, routing) {
  const refresh = refresher(visit);
  const row = (/** @type {any} */ it) => ({
    key: it.name,
    href: address("route", { id: it.name }),
    cells: [
      it.name,
      routeState(it),
      SOURCES[it.source] ?? it.source,
      conditionView(it),
      h("span.wrap", endpointLinks(routing.data, it.endpointNames)),
    ],
  });
  return () => [
    section(
      "Routes",
      button("Create route…", () => editRoute(null, refresh), {
        style: "primary",
        command: "ironhub route create NAME --endpoint events",
      }),
      recordList(
        "Routes",
        ["Route", "State", "Source", "Condition", "Sends to"],
        [...routing.data.routes, routing.data.fallbackRoute].map(row),
      ),
    ),
    section(
      "Endpoints",
      button("Create endpoint…", () => createEndpoint(refresh), { command: "ironhub endpoint list" }),
      endpointsView(),
      routing.data.endpoints.length === 1 &&
        h(
          "p.empty",
          "Create an endpoint to send messages to a webhook, to a PostgreSQL table, to blobs, or to another event log.",
        ),
    ),
  ];
}

/** @param {import("../parts/state.js").Visit} visit @param {import("../parts/state.js").Resource} routing */
function enrichmentsTab({ refresh }, routing) {
  const row = (/** @type {any} */ data, /** @type {any} */ it) => ({
    cells: [
      h("code", it.key),
      h("code.wrap", visible(it.value)),
      h("span.wrap", endpointLinks(data, it.endpointNames)),
      h(
        "div.actions",
        button("Edit…", () => editEnrichment(data, it, refresh), { style: "small", name: `Edit ${it.key}` }),
        button("Delete…", () => deleteEnrichment(data, it, refresh), { style: "small", name: `Delete ${it.key}` }),
      ),
    ],
  });
  return () =>
    section(
      "Enrichments",
      button("Create enrichment…", () => editEnrichment(routing.data, null, refresh), { style: "primary" }),
      recordList(
        "Enrichments",
        ["Property", "Value", "Added for", "~Actions"],
        routing.data.enrichments.map((it) => row(routing.data, it)),
        "An enrichment adds a property to each message for an endpoint, such as the site from the twin of its device.",
      ),
    );
}

/** @param {import("../parts/state.js").Visit} _visit @param {import("../parts/state.js").Resource} routing */
function testTab(_visit, routing) {
  const view = testForm();
  return () => view(routing.data.etag);
}

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function route(visit) {
  const { id = "" } = visit.params;
  const routing = visit.poll(readRouting, 5);
  const parent = address("routes");
  const test = testForm();
  const view = (/** @type {any} */ data) => {
    const found = findNamed([...data.routes, data.fallbackRoute], id);
    if (!found) return head(["The route ", h("span.mono", visible(id)), " does not exist."]);
    const { name, source, endpointNames, isEnabled } = found;
    return [
      head(
        [h("span.mono", name), isEnabled ? ` sends messages to ${endpointNames.join(" and ")}.` : " is disabled."],
        routeState(found),
        routeButtons(data, found, visit.refresh),
      ),
      routingProblemsView(endpointNames),
      h(
        "div.split",
        section("Endpoints", null, endpointsView(endpointNames)),
        section(
          "Selected messages",
          null,
          facts("pairs", [
            ["Source", SOURCES[source] ?? source],
            ["Condition", conditionView(found)],
          ]),
        ),
      ),
      source === "DeviceMessages" && test(data.etag),
    ];
  };
  return {
    title: id,
    parent,
    command: () => command("route show", [id]),
    view: () => [crumbs([["Routes", parent]], id), whenLoaded(routing, view)],
  };
}

/** @param {any} routing @param {any} route @param {() => void} refresh */
function routeButtons(routing, route, refresh) {
  const { name, isEnabled } = route;
  const verb = isEnabled ? "Disable" : "Enable";
  if (name === FALLBACK)
    return button(`${verb}…`, () => toggleFallback(route, refresh), { name: `${verb} the fallback route` });
  return [
    button("Edit…", () => editRoute(name, refresh), { name: `Edit ${name}` }),
    button("Delete…", () => deleteRoute(routing, route), {
      style: "danger",
      name: `Delete the route ${name}`,
      command: command("route delete", [name]),
    }),
  ];
}
