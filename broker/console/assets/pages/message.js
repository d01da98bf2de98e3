// Why was this message delivered, or not?

import { call, path } from "../parts/api.js";
import { copyButton, deviceLink, facts, head, state, table, whenLoaded } from "../parts/controls.js";
import {
  bytes,
  capital,
  clock,
  command,
  count,
  duration,
  messageBody,
  shorten,
  visible,
  word,
} from "../parts/format.js";
import { h } from "../parts/render.js";
import { address } from "../parts/state.js";
import { TYPES, destinationAddress } from "./destinations.js";

const READING = { read: "has read it", unread: "has not read it yet", passed: "has a receiver that started behind it" };
const CREDENTIALS = {
  hub: "the key of a policy",
  device: "the credential of the device",
  module: "the credential of the module",
};

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function message(visit) {
  const { device = "", key = "" } = visit.params;
  // The hub forgets a message some seconds after its last delivery. The page keeps what it has seen.
  let known = {};
  const trace = visit.poll(async (signal) => {
    const current = await call("GET", path`/devices/${device}/traces/${key}`, { signal });
    return (known = current.message ? current : { ...current, message: known.message, routes: known.routes ?? [] });
  }, 3);
  const crumbs = () =>
    h(
      "p.crumbs",
      h("a.link", { href: address("messages", { device }) }, "Messages"),
      " / ",
      h("code", visible(trace.data?.message?.messageId ?? key)),
      " from ",
      deviceLink(device),
    );
  const missingView = () =>
    head(
      "The hub no longer has this message.",
      "It keeps messages in event logs until they expire, and for other endpoints until they are delivered. It also records a device for ten minutes after somebody has watched it.",
    );
  return {
    title: "Message",
    parent: address("device", { id: device }),
    command: () => command("message trace", [device, key]),
    keys: [["Esc", "back"]],
    view: () => [crumbs(), trace.error?.status === 404 && !trace.data ? missingView() : whenLoaded(trace, traceView)],
  };
}

/** @param {any} destination */
function isFailing({ state, health }) {
  return state === "waiting" && health?.healthStatus === "unhealthy" && !health.isPaused;
}

/** @param {any} trace */
function describe({ error, destinations, routes }) {
  if (error) return `The hub has refused this message: ${visible(error)}.`;
  if (!destinations.length)
    return routes.length ? "Not delivered. No route has matched, so the message was dropped." : "Not delivered.";
  const done = destinations.filter(({ state }) => state === "stored" || state === "delivered").length;
  const all = destinations.length;
  const lost = destinations.find(({ state }) => state === "dropped" || state === "deadLettered");
  const trouble = lost ?? destinations.find(isFailing) ?? destinations.find(({ state }) => state === "waiting");
  const name = (/** @type {any} */ it) => [`${TYPES[it.type]} `, h("span.mono", it.name)];
  if (done === all)
    return all === 1
      ? [destinations[0].state === "stored" ? "Stored in the " : "Delivered to the ", name(destinations[0]), "."]
      : `Delivered to ${all === 2 ? "both" : `all ${word(all)}`} destinations.`;
  const summary = done
    ? `Delivered to ${word(done)} of ${word(all)} destinations.`
    : trouble
      ? `Not delivered${lost ? "" : " yet"}.`
      : "";
  if (!trouble) return `${summary} The hub has no record for the rest.`;
  const reason = lost
    ? " has failed too often."
    : isFailing(trouble)
      ? ` is failing: ${visible(trouble.health.lastKnownError)}.`
      : trouble.health?.isPaused
        ? " is paused."
        : " has not got it yet.";
  return [summary, " The ", name(trouble), reason];
}

/** @param {any} trace */
function traceView(trace) {
  const { message, routes, destinations, time, storeSeconds, isRecorded, error, partition } = trace;
  const step = (
    /** @type {any} */ when,
    /** @type {string} */ kind,
    /** @type {any} */ title,
    /** @type {any[]} */ ...content
  ) => h("li.step", h("time", when), h(`i.${kind}`), h("div", h("h2", title), content));
  const after = (/** @type {string} */ later) =>
    `+ ${duration(Math.max(0.001, (Date.parse(later) - Date.parse(time)) / 1000))}`;
  const scope = message?.source === "DeviceMessages" && JSON.parse(message.systemProperties.connectionAuthMethod).scope;
  const matched = routes.filter(({ matches }) => matches).length;
  const isStored = !error && destinations.length > 0;
  return [
    head(describe(trace)),
    h(
      "div.trace",
      h(
        "ol",
        step(
          clock(time, 9),
          "good",
          scope === false && message && message.source !== "MqttBrokerMessages" ? "Created by the hub" : "Received",
          h(
            "p",
            message
              ? [bytes(message.bytes), scope && `, with ${CREDENTIALS[scope] ?? scope}`]
              : "The hub no longer has its content.",
          ),
        ),
        routes.length > 0 &&
          step(
            "",
            matched ? "good" : "bad",
            `${capital(word(matched))} ${matched > 1 ? "routes" : "route"} matched`,
            routesView(routes),
            h(
              "p.quiet",
              isRecorded
                ? "These are the routes of that moment, with the twin as it is now."
                : "These are the routes and the twin as they are now. The destinations below are those of that moment.",
            ),
          ),
        isStored
          ? step(
              storeSeconds && `+ ${duration(storeSeconds)}`,
              "good",
              "Stored and acknowledged",
              h("p", `It is on the disks of a majority of the nodes, in partition ${partition}.`),
            )
          : step(
              "",
              "bad",
              error ? "Refused" : "Dropped",
              h(
                "p",
                error
                  ? "The device got an error, and can send the message again."
                  : "The device got an acknowledgement. Enable the fallback route to keep such messages.",
              ),
            ),
        !error &&
          destinations.map((it) => {
            const [kind, ...content] = destinationView(it);
            return step(
              it.time ? after(it.time) : it.state === "waiting" && "waiting",
              kind,
              [h("a.link.mono", { href: destinationAddress(it) }, it.name), ` ${TYPES[it.type]}`],
              content,
            );
          }),
      ),
      message &&
        h(
          "div.content",
          h("header", h("h2", "Body"), copyButton(message.body, "Copy the body")),
          h(
            "pre.block",
            { tabindex: 0, role: "group", "aria-label": "Body" },
            message.bytes ? messageBody(message, { isIndented: true }) : h("span.quiet", "empty"),
          ),
          message.properties.length > 0 && [
            h("h2", "Properties"),
            facts(
              "pairs",
              message.properties.map(([name, value]) => [
                visible(shorten(name)),
                h("code", visible(shorten(value ?? "null"))),
              ]),
            ),
          ],
          h("h2", "System properties"),
          facts(
            "pairs.stacked",
            Object.entries(message.systemProperties).map(([name, value]) => [name, h("code", visible(shorten(value)))]),
          ),
        ),
    ),
  ];
}

/** The kind of the step, and its content. @param {any} destination @returns {any[]} */
function destinationView(destination) {
  const { state: current, type, detail, sequenceNumber, consumerGroups, ahead, health } = destination;
  const box = (/** @type {any[]} */ ...content) => h("div.failure", content);
  switch (current) {
    case "stored": {
      const groups = Object.entries(consumerGroups).map(([group, it]) =>
        h("p", "The consumer group ", h("code", visible(group)), ` ${READING[it]}.`),
      );
      return [
        "good",
        h("p", `Sequence number ${sequenceNumber}.`),
        groups.length ? groups : h("p", "No receiver has read this partition since the start of the nodes."),
      ];
    }
    case "delivered":
      if (type === "postgres") return ["good", h("p", "The database has committed its row.")];
      return ["good", h("p", type === "storage" ? ["Written to ", h("code", detail)] : "The server has accepted it.")];
    case "dropped":
    case "deadLettered":
      return [
        "bad",
        box(
          h("p", visible(detail)),
          h(
            "p",
            current === "dropped"
              ? "The message is lost for this endpoint, which has no dead-letter endpoint."
              : "It was moved to the dead-letter endpoint.",
          ),
        ),
      ];
    case "waiting": {
      const line = ahead ? `It waits behind ${count(ahead, "message")}.` : "It is the next message.";
      if (health?.isPaused) return ["wait", h("p", `${line} The endpoint is paused.`)];
      if (!isFailing(destination))
        return [
          "wait",
          h("p", line, type === "storage" && " Messages are collected for some time before a blob is written."),
        ];
      return [
        "bad",
        box(
          h("p", h("code", visible(health.lastKnownError))),
          h(
            "p",
            `${line} The endpoint has failed since ${clock(health.unhealthySince ?? health.lastKnownErrorTime, 6)}, last at ${clock(health.lastKnownErrorTime, 6)}. The hub tries again.`,
          ),
          h("p", h("a.link", { href: destinationAddress(destination) }, "Examine and repair the endpoint")),
        ),
      ];
    }
    case "ended":
      return ["wait", h("p", "It no longer waits. No running node remembers whether it was delivered or given up.")];
    default:
      return [
        "wait",
        h(
          "p",
          `The endpoint has no copy. The route is newer than the message, or the copy ${type === "eventLog" ? "has expired" : "left before the oldest record of the running nodes"}.`,
        ),
      ];
  }
}

/** Each route with the parts of its condition, from a trace or from `POST /routing/explain`. @param {any[]} routes */
export function routesView(routes) {
  const part = ({ operator, text, result }) => [
    operator && ` ${operator} `,
    h(result ? "mark" : "span.unmet", visible(text), h("span.hidden", result ? " (true)" : " (not true)")),
  ];
  const reasons = (/** @type {any[]} */ parts) =>
    parts
      .filter(({ result }) => !result)
      .flatMap(({ values = {}, hint }) => [
        ...Object.entries(values).map(([name, value]) => `${name} is ${value ?? "not set"}`),
        ...(hint ? [hint] : []),
      ]);
  const outcome = ({ name, matches, isEnabled, endpointNames, parts }) => {
    if (matches) return state("good", `to ${endpointNames.join(", ")}`);
    return state(
      "off",
      !isEnabled
        ? "disabled"
        : name === "$fallback"
          ? "only if no other route matches"
          : visible([...new Set(reasons(parts))].join("; ")) || "no match",
    );
  };
  return h(
    "div.rules",
    table(
      "Routes",
      ["Route", "Condition", "Result"],
      routes.map((route) => ({
        key: route.name,
        cells: [h("code", route.name), h("code.wrap", route.parts.map(part)), outcome(route)],
      })),
    ),
  );
}
