// The table of the nodes, with one cell for each partition.

import { state, table } from "../parts/controls.js";
import { bytes, clock, duration, number } from "../parts/format.js";
import { h } from "../parts/render.js";

/** @type {Record<string, ["good" | "warn" | "bad", string, string]>} */
const STATES = {
  up: ["good", "Up", "is up"],
  joining: ["warn", "Copying data", "is copying data"],
  draining: ["warn", "Drained", "is drained"],
  leaving: ["warn", "Leaving", "is being removed"],
  down: ["bad", "Not reachable", "is not reachable"],
};
const CELLS = { lead: "leads", current: "up to date", late: "behind", gone: "no replica that works" };

/** @param {{node: number, state: string}} event */
export function describeEvent({ node, state }) {
  return `Node ${node} ${STATES[state]?.[2] ?? state}`;
}

/** @param {any} node @param {any} partition */
function classify({ id, state }, { name, leader, replicas, learners, behind, failed, wanted }) {
  if (![...replicas, ...learners, ...wanted].includes(id)) return "elsewhere";
  if (state === "down" || failed.includes(id) || ![...replicas, ...learners].includes(id)) return "gone";
  // In a large hub, most nodes are learners of the system partition for good.
  const isCopying = learners.includes(id) && (name !== "system" || wanted.includes(id));
  return leader === id ? "lead" : isCopying || behind.includes(id) ? "late" : "current";
}

/** @param {any} cluster the JSON of `GET /cluster` @param {any[]} events the newest first */
export function nodesView({ nodes, partitions }, events = []) {
  const hasResources = nodes.some((node) => node.resources);
  const rows = nodes.map((node) => {
    const [kind, text] = STATES[node.state] ?? ["warn", node.state];
    const event = events.find((it) => it.node === node.id);
    const since = event?.state === node.state ? event.time : node.resources?.startTime;
    const kinds = partitions.map((partition) => classify(node, partition));
    const counts = Object.entries(CELLS).map(
      ([name, label]) => `${label}: ${kinds.filter((it) => it === name).length}`,
    );
    const cells = kinds.map((name, index) =>
      h(`i.${name}`, {
        key: index,
        title: `Partition ${partitions[index].name}: ${CELLS[name] ?? "on other nodes"}`,
      }),
    );
    const isCutOff = node.state !== "down" && node.unreachable?.length > 0;
    return {
      key: node.id,
      cells: [
        [
          h("strong", `Node ${node.id}`),
          h("small", [node.address, node.zone, node.version].filter(Boolean).join(", ")),
        ],
        [
          state(kind, node.replaced ? `${text}, replaced` : text),
          h(
            "small",
            isCutOff
              ? `cannot reach node ${node.unreachable.join(" and ")}`
              : (node.removal ?? (since && `since ${clock(since)}`)),
          ),
        ],
        [number(node.replicas), h("small", bytes(node.bytes))],
        ...(hasResources ? resourceCells(node) : []),
        h("div.cells", { role: "img", "aria-label": counts.join(", ") }, cells),
      ],
    };
  });
  const columns = [
    "Node",
    "State",
    ">Replicas",
    ...(hasResources ? [">Disk used", ">Memory", ">Synced write", ">Connections"] : []),
    `Partitions: system, 0 to ${partitions.at(-1)?.name ?? 0}`,
  ];
  const legend = Object.entries(CELLS).map(([name, label]) => h("span", h(`i.${name}`), label));
  return h("div.nodes", table("Nodes", columns, rows), h("div.legend", { "aria-hidden": true }, legend));
}

/** @param {any} node */
function resourceCells({ resources, connections }) {
  if (!resources) return ["–", "–", "–", "–"];
  const { diskBytes, diskFreeBytes, memoryBytes, writeSeconds } = resources;
  const used = Math.round(100 - (100 * diskFreeBytes) / (diskBytes || 1));
  const meter = h("span.meter", h("i", { class: used > 85 ? "warn" : null, style: { width: `${used}%` } }));
  return [[meter, `${used} %`], bytes(memoryBytes), writeSeconds ? duration(writeSeconds) : "–", number(connections)];
}
