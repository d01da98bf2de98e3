// The replicas that move between nodes, and the actions that change the size of a hub.

import { call, path } from "../parts/api.js";
import { button, section, state, table } from "../parts/controls.js";
import { openForm } from "../parts/dialog.js";
import { bytes, capital, command, count, duration, sentence } from "../parts/format.js";
import { h } from "../parts/render.js";
import { announce, app } from "../parts/state.js";

const ROWS_MAX = 12;
const ORDER = ["running", "blocked", "queued"];
const CAUSES = { repair: "Node is lost", removal: "Node leaves", spread: "Shared zone or host", balance: "Balance" };

/** @param {any} cluster */
export function movesView({ moves: { paused, remaining_seconds: seconds, replicas }, warnings }) {
  const sorted = [...replicas].sort((a, b) => ORDER.indexOf(a.state) - ORDER.indexOf(b.state));
  const rows = sorted.slice(0, ROWS_MAX).map((move) => ({
    key: `${move.partition} ${move.from}`,
    cells: [move.partition, `Node ${move.from}`, move.to ? `Node ${move.to}` : "–", CAUSES[move.cause], progress(move)],
  }));
  const isBlocked = replicas.some((move) => move.state === "blocked");
  const action = paused ? "resume" : "pause";
  const toggle = () => change(`/cluster/moves/${action}`, paused ? "Replicas move again." : "Only repairs continue.");
  return [
    warnings.map((warning) => h("p", state("warn", sentence(capital(warning))))),
    (paused || rows.length > 0) &&
      section(
        "Moves",
        button(`${capital(action)} moves`, toggle, {
          role: "owner",
          style: "small",
          command: `ironhub cluster ${action}-moves`,
        }),
        h(
          "p",
          `${count(replicas.length, "replica")} to move${isBlocked || paused ? "" : `, in about ${duration(seconds)}`}.`,
        ),
        rows.length > 0 && table("Moves", ["Partition", "From", "To", "Cause", "Progress"], rows),
      ),
  ];
}

/** @param {any} move */
function progress(move) {
  if (move.state === "running") return state("good", `${bytes(move.copied_bytes)} of ${bytes(move.bytes)}`);
  return state(move.state === "blocked" ? "warn" : "off", sentence(capital(move.reason)));
}

/** @param {string} target @param {string} result */
async function change(target, result) {
  await call("POST", target);
  announce(result);
  app.status.refresh();
}

/** @param {any} node */
export function removalButton({ id, removal, replicas }) {
  const options = { role: "owner", style: "small", command: command("node remove", [id]) };
  if (removal) {
    const keep = () => change(path`/cluster/nodes/${id}/keep`, `Node ${id} stays in the hub.`);
    return button("Keep", keep, { ...options, name: `Keep node ${id}`, command: `${options.command} --cancel` });
  }
  const confirm = () =>
    openForm({
      title: `Remove node ${id}`,
      text: sentence(
        `Its files and ${count(replicas, "replica")} move to other nodes. Then it closes its connections and deletes its data. In Kubernetes, lower \`replicas\` instead.`,
      ),
      submit: "Remove",
      isDangerous: true,
      command: () => options.command,
      run: async () => {
        await call("POST", path`/cluster/nodes/${id}/remove`);
        app.status.refresh();
        return `Node ${id} is leaving.`;
      },
    });
  return button("Remove…", confirm, { ...options, name: `Remove node ${id}` });
}

export function rebalanceButton() {
  const command = "ironhub connection rebalance";
  const confirm = () =>
    openForm({
      title: "Spread connections",
      text: "The fullest nodes disconnect their surplus of devices gradually. The load balancer spreads them when they return.",
      submit: "Spread",
      command: () => command,
      run: async () => {
        const { closing } = await call("POST", "/cluster/connections/rebalance");
        const total = Object.values(closing).reduce((sum, one) => sum + one, 0);
        return total ? `Closing ${count(total, "connection")}.` : "No node has surplus connections.";
      },
    });
  return button("Spread connections…", confirm, { role: "owner", command });
}
