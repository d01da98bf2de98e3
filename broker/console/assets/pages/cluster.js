// May I stop a node now?

import { call, path } from "../parts/api.js";
import { button, head, section, state, table, whenLoaded } from "../parts/controls.js";
import { openForm } from "../parts/dialog.js";
import { capital, clock, command, count } from "../parts/format.js";
import { h } from "../parts/render.js";
import { announce, app } from "../parts/state.js";
import { doublingButton, doublingView, finalizeButton } from "./growth.js";
import { movesView, rebalanceButton, removalButton } from "./moves.js";
import { describeEvent, nodesView } from "./nodes.js";
import { outage } from "./outage.js";
import { problemsView } from "./overview.js";

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function cluster(visit) {
  let down;
  const isDown = () => app.status.error?.isOutage;
  return {
    title: "Cluster",
    command: () => (isDown() && down ? down.command() : "ironhub cluster status"),
    view: () =>
      isDown() ? (down ??= outage(visit, () => app.status.error)).view() : whenLoaded(app.status, statusView),
  };
}

/** @param {any} status */
function statusView(status) {
  const { cluster, events } = status;
  const hasOthers = cluster.nodes.length > 1;
  const [title, text] = app.status.isOld
    ? ["The state of the nodes is not current.", "Do not stop a node until it is."]
    : describe(cluster);
  const rows = cluster.nodes.map((node) => ({
    key: node.id,
    cells: [
      h("strong", `Node ${node.id}`),
      effect(node, cluster),
      [hasOthers && drainButton(node), " ", cluster.nodes.length > 3 && removalButton(node)],
    ],
  }));
  const history = events
    .slice(0, 8)
    .map((event) => h("li", h("time", clock(event.time)), h("div", describeEvent(event))));
  return [
    head(
      title,
      text,
      finalizeButton(cluster),
      doublingButton(cluster),
      hasOthers && rebalanceButton(),
      hasOthers &&
        button("Compare replicas…", () => compare(cluster), { role: "owner", command: "ironhub cluster verify" }),
    ),
    problemsView(status),
    nodesView(cluster, events),
    movesView(cluster),
    doublingView(cluster),
    h(
      "div.split",
      section("If a node stops now", null, table("Effects", ["Node", "Effect", "~Action"], rows)),
      section(
        "Events",
        null,
        history.length ? h("ul.changes", history) : h("p.empty", "No node has changed its state since the start."),
      ),
    ),
  ];
}

/** @param {any} cluster */
function describe({ nodes, partitions }) {
  if (nodes.length === 1)
    return [
      "This hub has one node, and stops with it.",
      "Nothing that it has acknowledged is lost by a stop. Three nodes survive the loss of one.",
    ];
  const leaderless = partitions.filter(({ leader }) => leader === null).length;
  if (leaderless)
    return [
      `Do not stop a node. ${count(leaderless, "partition")} without a leader.`,
      "Their devices wait. An election takes a few seconds.",
    ];
  const running = nodes.filter(({ state }) => state !== "down");
  const free = running.filter(({ obstacle }) => !obstacle).map(({ id }) => id);
  if (free.length === nodes.length)
    return [
      "You may stop any one node now.",
      "The hub survives the loss of any one node. Drain it first, and no device on another node notices it.",
    ];
  const drained = findDrained(nodes);
  if (drained && free.includes(drained.id))
    return [
      `You may stop only node ${drained.id} now.`,
      `Node ${drained.id} is drained. Undrain or restart it before you stop another node.`,
    ];
  const reasons = nodes
    .filter(({ state }) => state !== "up")
    .map(({ id, state }) => `${describeEvent({ node: id, state })}.`);
  const text = `${reasons.join(" ") || "A node is catching up."} Until this has ended, the hub does not survive the loss of another node.`;
  return [free.length ? `You may stop only node ${free.join(" or ")} now.` : "Do not stop another node now.", text];
}

/** The drained node, if all others are up. It still votes, but it may stop at any moment. @param {any[]} nodes */
function findDrained(nodes) {
  const [first, ...rest] = nodes.filter(({ state }) => state !== "up");
  return first?.state === "draining" && !rest.length ? first : null;
}

/** @param {any} node @param {any} cluster */
function effect({ state: current, obstacle, connections, leaders }, { nodes }) {
  if (current === "down") return state("off", "It is already down");
  if (nodes.length === 1) return state("warn", "Devices wait until it runs again");
  if (obstacle?.includes("is drained")) return state("warn", capital(obstacle));
  if (obstacle) return state("bad", `${nodes.length > 3 ? "Not safe" : "The hub stops"}: ${obstacle}`);
  const pause = leaders ? `, and ${count(leaders, "partition")} get a new leader` : "";
  return state("good", `Safe. Its ${count(connections, "connection")} move to the others${pause}`);
}

/** @param {any} node */
function drainButton({ id, state, draining, obstacle }) {
  const action = draining ? "undrain" : "drain";
  const run = async () => {
    await call("POST", path`/cluster/nodes/${id}/${action}`);
    announce(draining ? `Node ${id} may lead again.` : `Node ${id} hands its partitions over.`);
    app.status.refresh();
  };
  const reason = !draining && obstacle ? capital(`${obstacle}.`) : null;
  const options = {
    role: "owner",
    style: "small",
    reason,
    name: `${capital(action)} node ${id}`,
    command: command(`node ${action}`, [id]),
  };
  return state !== "down" && button(capital(action), run, options);
}

/** @param {any} cluster */
function compare({ partitions }) {
  openForm({
    title: "Compare replicas",
    text: "All nodes read their whole state and compare it. This can take minutes, and the hub keeps working.",
    submit: "Compare",
    command: () => "ironhub cluster verify",
    run: async (_, { signal, report }) => {
      const failures = [];
      for (const [done, { name }] of partitions.entries()) {
        report(`${done} of ${count(partitions.length, "partition")} compared`);
        const target = path`/cluster/partitions/${name}/verify`;
        const { equal, reason } = await call("POST", target, { signal, seconds: 3600 });
        if (!equal) failures.push(h("p", state("bad", `Partition ${name}: ${reason}`)));
      }
      return failures.length ? failures : h("p", state("good", "All replicas have the same state."));
    },
  });
}
