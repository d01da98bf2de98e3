// Does this webhook, database or storage endpoint get its messages? If not, why, and how much time is left?

import { call, path } from "../parts/api.js";
import {
  button,
  crumbs,
  currentTab,
  facts,
  head,
  needsRole,
  problemBox,
  section,
  state,
  tabContent,
  tabs,
  whenLoaded,
} from "../parts/controls.js";
import { ago, bytes, capital, clock, command, count, duration, number, visible } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, app, hasRole } from "../parts/state.js";
import {
  TYPES,
  describeDeadline,
  destinationAddress,
  endpointLinks,
  findNamed,
  findTrouble,
  hasDeadLetters,
  listUsers,
  readRouting,
  refresher,
  sourceLinks,
} from "./destinations.js";
import {
  deleteButton,
  deliveryButtons,
  discard,
  listSharers,
  redeliver,
  responseView,
  retryButton,
} from "./endpoint_actions.js";
import { editEndpoint } from "./endpoint_forms.js";
import { messageList, searchCommand } from "./message_list.js";
import { BODY_FORMATS } from "./postgres_forms.js";

const STORAGE_TABS = {
  delivery: { label: "Delivery", open: (_visit, found) => () => deliveryView(found.data) },
  waiting: { label: "Waiting messages", role: "operator", open: waitingTab },
};
const ALL_TABS = {
  ...STORAGE_TABS,
  "dead-letters": { label: "Dead letters", role: "owner", open: deadLettersTab },
};

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function endpoint(visit) {
  const { id = "" } = visit.params;
  const found = visit.poll((signal) => readEndpoint(id, signal), 2);
  const parent = address("routes");
  const refresh = refresher(visit);
  let content;
  const view = ({ record, health, routing }) => {
    const name = h("span.mono", visible(id));
    if (!record) return head(["The endpoint ", name, " does not exist."]);
    if (!health)
      return head([name, " is an event log."], h("a.link", { href: destinationAddress(record) }, "Show the event log"));
    const all = hasDeadLetters(record) ? ALL_TABS : STORAGE_TABS;
    const { kind, text } = findTrouble({ health }) ?? describeWork(health);
    const place = record.url ?? record.containerName ?? record.containerUri;
    return [
      head(
        [
          name,
          ` ${text}.`,
          health.backlog > 0 && ` ${count(health.backlog, "message")} ${health.backlog === 1 ? "waits" : "wait"}.`,
        ],
        state(kind, capital(TYPES[record.type]), place && [" at ", h("code.wrap", visible(place))]),
        routing && [
          button("Edit…", () => editEndpoint(routing, record, refresh)),
          deliveryButtons(record, health, refresh),
          deleteButton(record),
        ],
      ),
      troubleView(record, health, refresh),
      tabs(visit, all, { counts: { waiting: health.backlog, "dead-letters": health.waitingDeadLetters } }),
      (content ??= tabContent(visit, all, found))(),
    ];
  };
  const commands = () => ({
    delivery: hasRole("owner") ? command("endpoint status", [id]) : "ironhub status",
    waiting: searchCommand(visit.params, { log: id }),
    "dead-letters": command("endpoint dead-letters", [id], { contains: visit.params.q }),
  });
  return {
    title: id,
    parent,
    command: () => commands()[currentTab(visit, ALL_TABS)],
    view: () => [crumbs([["Routes", parent]], id), whenLoaded(found, view)],
  };
}

/** Only owners get the settings and the last response. The status has the rest. @param {string} id @param {AbortSignal} signal */
async function readEndpoint(id, signal) {
  if (!hasRole("owner")) {
    const { destinations } = app.status.data ?? (await call("GET", "/status", { signal }));
    if (!destinations) throw new Error("A part of the hub does not answer.");
    const record = findNamed(destinations, id);
    return { record, health: record?.health, missingNodes: record?.health?.missingNodes };
  }
  const routing = await readRouting(signal);
  const record = findNamed(routing.endpoints, id);
  if (!record || record.type === "eventLog") return { record };
  const health = await call("GET", path`/routing/endpoints/${id}/health`, { signal });
  return { record, health, routing, missingNodes: health.missingNodes };
}

/** @param {any} health @returns {{kind: "good" | "off", text: string}} */
function describeWork({ healthStatus, backlog }) {
  if (healthStatus === "healthy") return { kind: "good", text: "gets its messages" };
  return { kind: "off", text: backlog ? "is ready" : "has nothing to deliver" };
}

/** @param {any} record @param {any} health */
function describeLoss({ maxDeliveryCount }, { giveUpTime, isPaused }) {
  if (!giveUpTime) return "Messages wait as long as the disks have room.";
  const when = describeDeadline(giveUpTime);
  if (isPaused) return `Unless it is resumed, the first message is dropped ${when}.`;
  const fate = !hasRole("owner") ? "is given up" : maxDeliveryCount ? "becomes a dead letter" : "is dropped";
  return `If no attempt succeeds, the first message ${fate} ${when}.`;
}

/** @param {any} record @param {any} health @param {() => void} refresh */
function troubleView(record, health, refresh) {
  const { isPaused, healthStatus, unhealthySince, lastKnownError, nextAttemptTime } = health;
  const loss = describeLoss(record, health);
  if (isPaused) return h("p.question.lead", h("strong", "The hub keeps the messages, and sends none. "), loss);
  if (healthStatus !== "unhealthy") return null;
  return problemBox(
    [h("strong", capital(visible(lastKnownError))), unhealthySince && `, failing since ${clock(unhealthySince)}`],
    !health.backlog
      ? "No message waits, so the next attempt comes with the next message."
      : [nextAttemptTime && `The next attempt is ${describeDeadline(nextAttemptTime)}. `, loss],
    health.backlog > 0 && retryButton(record, refresh),
  );
}

/** @param {any} found */
function deliveryView({ record, health, routing }) {
  const { lastResponse, lastSuccessfulSendAttemptTime: success, oldestMessageTime: oldest, countingSince } = health;
  const figures = section(
    "Messages",
    countingSince && h("span.quiet", `counted since ${clock(countingSince)}`),
    facts("facts.figures", [
      ["Waiting", [number(health.backlog), oldest && h("small", `oldest ${ago(oldest)}`)]],
      ["Delivered", [number(health.delivered), success && h("small", `last ${ago(success)}`)]],
      [
        "Failed attempts",
        [
          number(health.failedAttempts),
          health.lastKnownErrorTime && h("small", `last ${ago(health.lastKnownErrorTime)}`),
        ],
      ],
      ["Dead letters", hasDeadLetters(record) && number(health.deadLettered)],
      ["Dropped", h(health.dropped ? "span.bad-text" : "span", number(health.dropped))],
    ]),
  );
  if (!routing) return [figures, needsRole("owner", "The settings and the last response need")];
  const response = section(
    "Last response",
    lastResponse && h("span.quiet", `${clock(lastResponse.time, 6)}, ${ago(lastResponse.time)}`),
    lastResponse
      ? responseView(lastResponse)
      : h("p.empty", "The hub has no response of this server. Test sends a request now."),
  );
  return h("div.split.close", h("div", figures, record.type === "webhook" && response), settingsView(routing, record));
}

/** @param {any} routing @param {any} it */
function listOwnSettings(routing, it) {
  if (it.type === "webhook")
    return [
      ["Headers", Object.keys(it.headers ?? {}).join(", ")],
      ["Timeout", duration(it.timeoutInSeconds)],
      ["Attempts", it.maxDeliveryCount ? `At most ${it.maxDeliveryCount}` : "No limit"],
      [
        "Between attempts",
        [...new Set([it.retryDelayInSeconds, it.maxRetryDelayInSeconds])].map(duration).join(", growing to "),
      ],
      [
        "Undeliverable messages",
        it.deadLetterEndpointName
          ? ["Go to ", endpointLinks(routing, [it.deadLetterEndpointName])]
          : "Stay here as dead letters",
      ],
    ];
  if (it.type === "postgres")
    return [
      ["Table", [h("code", it.table), it.createTable && ", created if it is missing"]],
      ["Password", it.password ? "Stored" : "None"],
      ["Bodies", BODY_FORMATS[it.bodyFormat]],
      ["Refused messages", ["Go to ", endpointLinks(routing, [it.deadLetterEndpointName])]],
    ];
  return [
    ["Format", it.encoding],
    ["New blob", `After ${duration(it.batchFrequencyInSeconds)} or ${bytes(it.maxChunkSizeInBytes)}`],
    ["Names", h("code", it.fileNameFormat)],
  ];
}

/** @param {any} routing @param {any} it */
function settingsView(routing, it) {
  const added = listUsers(routing.enrichments, it.name)
    .map(({ key }) => key)
    .join(", ");
  const enrichments = added && h("a.link.mono", { href: address("routes", { tab: "enrichments" }) }, added);
  return section(
    "Settings",
    null,
    facts("pairs", [
      ["Messages from", sourceLinks(routing, it.name)],
      ["Enrichments", enrichments],
      ...listOwnSettings(routing, it),
    ]),
  );
}

/** @param {import("../parts/state.js").Visit} visit */
function waitingTab(visit) {
  return messageList(visit, { query: { log: visit.params.id }, empty: "No message waits." });
}

/** @param {import("../parts/state.js").Visit} visit @param {import("../parts/state.js").Resource} found */
function deadLettersTab(visit, found) {
  let list;
  return () => {
    const { record, health, routing } = found.data;
    const log = findNamed(routing.endpoints, record.deadLetterEndpointName);
    const link = log && endpointLinks(routing, [log.name]);
    if (log && log.type !== "eventLog")
      return h(
        "p.empty",
        "The dead letters are blobs of ",
        link,
        ". Only those in an event log can be read here and sent again.",
      );
    list ??= messageList(visit, {
      url: path`/routing/endpoints/${record.name}/deadLetters`,
      empty: "There is no dead letter.",
    });
    const unsent = health.waitingDeadLetters;
    return section(
      "Dead letters",
      h(
        "div.actions",
        button("Send again…", () => redeliver(routing, record, visit.refresh), {
          command: command("endpoint redeliver", [record.name]),
        }),
        button("Discard…", () => discard(routing, record, visit.refresh), {
          command: command("endpoint discard", [record.name]),
        }),
      ),
      h(
        "p",
        link && ["They go to the event log ", link, ". "],
        "The hub keeps them like unread events, until you send them again or discard them. ",
        unsent != null && h("strong", `Not yet sent again: ${number(unsent)}.`),
        unsent > 0 && listSharers(routing, record).length > 0 && " That includes those of other endpoints in this log.",
      ),
      list(),
    );
  };
}
