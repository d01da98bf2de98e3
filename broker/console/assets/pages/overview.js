// Does everything work? Since when not?

import { call } from "../parts/api.js";
import { chart } from "../parts/chart.js";
import { head, section, segmented, state, whenLoaded } from "../parts/controls.js";
import { clock, duration, number, sentence, word } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, app, now } from "../parts/state.js";
import { recentChangesView } from "./changes.js";
import { destinationsView } from "./destinations.js";
import { firstMinute } from "./first_minute.js";
import { describeEvent } from "./nodes.js";
import { outage } from "./outage.js";
import { problemButton } from "./problem_places.js";
import { pollTroubles, troubleTotalsView } from "./troubles.js";

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function overview(visit) {
  let controller, history, first, down;
  const choose = (/** @type {string} */ span) => {
    visit.setParams({ span: span === "day" ? span : null });
    controller?.abort();
    controller = new AbortController();
    const load = (signal) => call("GET", "/status/history", { query: { span: visit.params.span }, signal });
    history = visit.poll(load, span === "day" ? 60 : 10, controller.signal);
  };
  choose(visit.params.span);
  const troubles = pollTroubles(visit);
  const isDown = () => app.status.error?.isOutage;

  const statusView = (/** @type {any} */ status) => {
    // It stays after the first message has arrived, so that the person sees it.
    if (first || (!status.hasMessages && !visit.params.figures))
      return (first ??= firstMinute(visit)).view(problemsView(status));
    const span = segmented("Time", { hour: "1 hour", day: "24 hours" }, visit.params.span ?? "hour", choose);
    const marks = status.events.map((event) => ({ time: event.time, text: describeEvent(event) }));
    return [
      head(describe(status), null, span),
      problemsView(status),
      whenLoaded(history, (data) => chart(data, listFigures(status, data), marks)),
      h(
        "div.split",
        section(
          "Where messages go",
          h("a.link", { href: address("routes") }, "Routes"),
          destinationsView(status.destinations),
        ),
        section("Changes", h("a.link", { href: address("changes") }, "All changes"), recentChangesView(status.changes)),
      ),
      section(
        "Recent problems of clients",
        h("a.link", { href: address("devices", { tab: "troubles" }) }, "Causes and fixes"),
        lossesView(status),
        whenLoaded(troubles, troubleTotalsView),
      ),
    ];
  };
  return {
    title: "Overview",
    command: () => (isDown() && down ? down.command() : (first?.command() ?? "ironhub status")),
    view: () =>
      isDown() ? (down ??= outage(visit, () => app.status.error)).view() : whenLoaded(app.status, statusView),
  };
}

/** @param {any} status */
function describe({ problems, figures }) {
  const traffic = figures.received > 0 ? "Messages are flowing." : "No messages are arriving now.";
  if (problems.length === 0)
    return figures.received > 0 ? `${traffic} Everything works.` : `Everything works. ${traffic}`;
  return problems.length === 1
    ? [traffic, " ", sentence(problems[0].summary), "."]
    : `${traffic} There are ${word(problems.length)} problems.`;
}

/** @param {any} status */
export function problemsView({ problems, cluster }) {
  return (
    problems.length > 0 &&
    h(
      "ul.problems",
      { "aria-label": "Problems" },
      problems.map((problem) => {
        const { name, subject, severity, summary, advice, since, nodes } = problem;
        const isOfSome =
          nodes.length > 0 && nodes.length < cluster.nodes.filter((node) => node.state !== "down").length;
        const when = since && ` since ${clock(since)} (${duration(Math.round((now() - Date.parse(since)) / 1000))})`;
        return h(
          "li",
          { key: name + subject },
          state(severity === "critical" ? "bad" : "warn", h("span.hidden", severity)),
          h(
            "div",
            h("p", h("strong", sentence(summary), isOfSome && ` on node ${nodes.join(" and ")}`), when),
            h("p", sentence(advice)),
          ),
          problemButton(problem),
        );
      }),
    )
  );
}

/** @param {any} status @param {any} history */
function listFigures({ figures, devices }, history) {
  const hasBacklog =
    figures.waiting > 0 || history.points.some(([, all]) => all[history.figures.indexOf("waiting")] > 0);
  const rows = [
    { name: "connected", label: "Connected devices", note: devices && `of ${number(devices.total)}` },
    { name: "received", label: "Messages from devices", note: "stored and acknowledged", unit: "/s" },
    { name: "delivered", label: "Reads and deliveries", note: "to all destinations", unit: "/s" },
    { name: "sent", label: "To devices", note: "messages and methods", unit: "/s" },
    { name: "refused", label: "Refused", note: "logins, messages, lost connections", unit: "/s", isBad: true },
    hasBacklog && { name: "waiting", label: "Waiting", note: "for delivery to endpoints" },
  ];
  return rows.filter(Boolean).map((row) => ({ ...row, value: figures[row.name] }));
}

/** A node that stops cannot report the end of its connections, and its log ends with it. @param {any} status */
function lossesView({ events, cluster }) {
  return cluster.nodes.map(({ id, state: current }) => {
    const event = events.find((it) => it.node === id && it.state === "down");
    return (
      (event || current === "down") &&
      h(
        "p",
        state(
          current === "down" ? "bad" : "off",
          `Node ${id} became unreachable${event ? ` at ${clock(event.time)}` : ""}. Its connections were lost with it, and so were the problems that it had recorded.`,
        ),
      )
    );
  });
}
