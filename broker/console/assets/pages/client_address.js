// One IP address: which clients have connected from it, and which were refused.

import { call } from "../parts/api.js";
import { button, crumbs, deviceLink, head, recordList, section, state, whenLoaded } from "../parts/controls.js";
import { capital, clock, command, count, number, visible } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address } from "../parts/state.js";
import { connectionsView, listConnections } from "./connections.js";

const ENTRIES_MAX = 100;

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function clientAddress(visit) {
  // Without an address, the hub would list the problems of all clients.
  const ip = visit.params.id || "none";
  const log = visit.poll(
    (signal) => call("GET", "/deviceLog", { query: { address: ip, top: ENTRIES_MAX }, signal }),
    5,
  );
  const open = listConnections(visit, ip);
  const row = (/** @type {any} */ it) => ({
    cells: [
      it.deviceId ? deviceLink(it.deviceId, true) : "Unidentified client",
      h("span.wrap", state(it.problem ? "bad" : "good", visible(capital(it.message)))),
      number(it.count),
      clock(it.time, 6),
    ],
  });
  const logView = ({ entries }) => {
    const devices = new Set(entries.map(({ deviceId }) => deviceId).filter(Boolean)).size;
    return [
      head(
        [devices ? count(devices, "device") : "No known device", " recently used ", h("span.mono", ip), "."],
        `This counts the last ${ENTRIES_MAX} entries of the device log. Open connections are listed however old they are.`,
      ),
      section(
        "Open connections",
        button("Refresh", visit.refresh, { style: "small", command: command("connection list", [], { address: ip }) }),
        connectionsView(open, visit.refresh),
      ),
      section(
        "Device log",
        null,
        recordList(
          "Log",
          ["Client", "Event", ">Times", ">Last"],
          entries.toReversed().map(row),
          "The running nodes have no entry for this address.",
        ),
      ),
    ];
  };
  return {
    title: ip,
    parent: address("connections"),
    command: () => command("device log", [], { address: ip }),
    view: () => [crumbs([["Connections", address("connections")]], ip), whenLoaded(log, logView)],
  };
}
