// The next steps in an outage. This view needs no hub: `ironhub console` asks the admin listeners of the nodes.

import { call, isLocal } from "../parts/api.js";
import { facts, head, section, snippet } from "../parts/controls.js";
import { capital, clock, command, number, sentence, word } from "../parts/format.js";
import { h } from "../parts/render.js";
import { app } from "../parts/state.js";
import { nodesView } from "./nodes.js";

const RECOVER = [
  "Only if two nodes are lost for good:",
  "`ironhub cluster recover --help` explains how to continue with the copy that is left. It can lose the newest messages.",
];

/** The heading, its explanation, and the steps. @param {any} cluster null if no node has told its state */
function advise(cluster) {
  if (!cluster?.nodes.length) {
    return [
      "The hub does not answer.",
      "This page cannot tell whether devices reach it. It tries again by itself.",
      [
        ["Check whether the hub runs.", "`ironhub health` on its machine says whether the node is ready, and why not."],
        isLocal
          ? [
              "Check that `ironhub console` still runs.",
              "If `ironhub serve` printed your link, the console ends with it, and needs a new link.",
            ]
          : [
              "Check your network and the load balancer.",
              "Nodes without a majority close their ports for clients, also for this page.",
            ],
        [
          "Ask a node for the state of all nodes.",
          "`ironhub console --admin NODE:9600` and `ironhub cluster status --admin NODE:9600` work without a leader.",
        ],
        ["If two or more nodes are down, start them.", "The hub continues within seconds."],
      ],
    ];
  }
  const down = cluster.nodes.filter((node) => node.state === "down").map((node) => node.id);
  const running = cluster.nodes.filter((node) => node.state !== "down").map((node) => node.id);
  if (cluster.hub === "ready") {
    return [
      "The hub works, but this console cannot reach it.",
      "The node to which it connects may be down, or its address or certificate is wrong.",
      [
        [
          "Start the node that is down, or open the console through another one.",
          "`ironhub console --help` shows how to select the hub.",
        ],
      ],
    ];
  }
  // Only the voters of the system partition elect its leader.
  const voters = cluster.partitions[0]?.replicas.length ? cluster.partitions[0].replicas : [...running, ...down];
  const needed = down.filter((node) => voters.includes(node));
  if (2 * needed.length < voters.length) {
    return [
      "The hub has no leader yet.",
      "A majority of the nodes runs. An election takes a few seconds, and a start can take longer.",
      [
        ["Wait a moment.", "This page continues by itself."],
        [
          "If it stays like this, read the logs of the nodes.",
          "Look for full disks, damaged data, and a blocked cluster port.",
        ],
      ],
    ];
  }
  return [
    `The hub accepts no messages. ${capital(word(down.length))} of ${word(cluster.nodes.length)} nodes are not reachable.`,
    `Node ${running[0]} runs, but cannot decide alone. Devices retry until the hub is back. Every acknowledged message is on the disks of at least two nodes.`,
    [
      [
        `Check the network between node ${running[0]} and the others.`,
        "They may be running, and serving clients together.",
      ],
      [`Start node ${needed.join(" or ")}.`, "The hub continues within seconds after that."],
      [
        `Keep node ${running[0]} running, and keep all data directories.`,
        "The newest messages may be on only two of the disks.",
      ],
      RECOVER,
    ],
  ];
}

/** @param {import("../parts/state.js").Visit} visit @param {() => Error} getError @returns {import("../parts/state.js").Page} */
export function outage(visit, getError) {
  // A state that could not be read is not shown at all.
  const load = (signal) => getError() && call("GET", "/console/nodes", { signal }).catch(() => null);
  const nodes = isLocal ? visit.poll(async (signal) => load(signal), 2) : null;
  const status = () => command("cluster status", [], { admin: nodes?.data?.admin });
  const view = () => {
    const cluster = nodes?.data?.cluster;
    const [title, text, steps] = /** @type {any} */ (advise(cluster));
    const before = app.status?.data;
    return [
      h("div.alarm", head(title, text)),
      cluster?.nodes.length > 0 && nodesView(cluster),
      h(
        "div.split",
        section(
          "What to do",
          null,
          h(
            "ol.steps",
            steps.map(([action, detail]) => h("li", h("strong", sentence(action)), " ", sentence(detail))),
          ),
          snippet(status(), "this command"),
        ),
        section(
          "What this page knows",
          null,
          facts("pairs", [
            ["Last error", getError() && sentence(getError().message)],
            ["Last answer of the hub", before && clock(before.time, 6)],
            ["Connected devices then", before && number(before.figures.connected)],
            ["Problems then", before?.problems.map(({ summary }) => h("p", sentence(summary))).at(0)],
            ["Nodes then", before?.cluster.nodes.map(({ id, state }) => `${id} ${state}`).join(", ")],
          ]),
        ),
      ),
    ];
  };
  return { title: "No answer", command: status, view };
}
