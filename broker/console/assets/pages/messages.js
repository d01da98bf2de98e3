// Finds a message, so that people can ask about it.

import { call, path } from "../parts/api.js";
import { head, section, state, table, whenLoaded } from "../parts/controls.js";
import { capital, clock, sentence, visible } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address } from "../parts/state.js";
import { messageList, searchCommand } from "./message_list.js";

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function messages(visit) {
  const { device, id } = visit.params;
  const list = messageList(visit, {
    query: { messageId: id },
    fields: { id: "Message id" },
    follows: true,
    empty: "No endpoint stores a message. Open a device to watch its messages as they arrive.",
    notFound:
      "The hub knows no such message. It never arrived, was refused, matched no route, has expired, or went to a webhook, database or blob long ago.",
  });
  const log = device && visit.poll((signal) => call("GET", path`/devices/${device}/log`, { signal }), 5);
  const view = () => [
    head("Messages", [
      "Find a message to see why it was delivered, or not. You can also ",
      h("a.link", { href: address("event-logs") }, "browse one event log"),
      ".",
    ]),
    list(),
    log && section("Refused and dropped messages of this device", null, whenLoaded(log, refusalsView)),
  ];
  return {
    title: "Messages",
    command: () => searchCommand(visit.params, { "message-id": id }),
    keys: [["j k", "move"]],
    view,
  };
}

/** @param {{entries: any[]}} log */
function refusalsView({ entries }) {
  const rows = entries
    .filter(({ event }) => event.startsWith("message_"))
    .toReversed()
    .map((it) => ({
      cells: [
        clock(it.time, 6),
        [state("bad", capital(visible(it.message))), it.fix && h("small.wrap", sentence(capital(it.fix)))],
        it.count,
      ],
    }));
  return table("Refusals", ["Last", "Problem", ">Times"], rows, "None since the start of the nodes.");
}
