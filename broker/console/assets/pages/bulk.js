// Actions on many devices. Twin updates and methods become jobs, which the hub runs. The page itself does the others.

import { call, path, runQuery } from "../parts/api.js";
import { button, state } from "../parts/controls.js";
import { openForm } from "../parts/dialog.js";
import { command, count, number, visible } from "../parts/format.js";
import { h } from "../parts/render.js";
import { oneOf } from "../parts/search.js";
import { describeAllChildren } from "./device_forms.js";
import { createJob } from "./job_forms.js";

/** Browsers open six connections to a host, and the page needs some for itself. */
const REQUESTS_MAX = 4;
const FAILURES_SHOWN = 10;

const ACTIONS = {
  disconnect: {
    verb: "Disconnect",
    done: "disconnected",
    words: "connection disconnect",
    text: "Devices can connect again at once.",
  },
  disable: {
    verb: "Disable",
    done: "disabled",
    words: "device disable",
    text: "A disabled device and its modules lose their connections, and the hub refuses them until it is enabled.",
  },
  enable: { verb: "Enable", done: "enabled", words: "device enable", text: "An enabled device can connect again." },
};

/** @typedef {{ids?: string[], condition?: string, count: number}} Target */

/** @param {Target} target @param {() => void} onDone */
export function bulkButtons(target, onDone) {
  const job = { condition: target.condition ?? oneOf(target.ids), count: target.count };
  return [
    button("Update twins…", () => createJob("twin", job)),
    button("Call method…", () => createJob("method", job)),
    Object.entries(ACTIONS).map(([name, { verb }]) =>
      button(`${verb}…`, () => act(name, target, onDone), { style: name === "disable" ? "danger" : "" }),
    ),
  ];
}

/** @param {string} name one of `ACTIONS` @param {Target} target @param {() => void} onDone */
export function act(name, target, onDone) {
  const { verb, done, words, text } = ACTIONS[name];
  const { ids, condition } = target;
  const query = `SELECT deviceId FROM devices${condition === "*" ? "" : ` WHERE ${condition}`}`;
  const subject = ids?.length === 1 ? ids[0] : count(target.count, "device");
  openForm({
    title: `${verb} ${subject}`,
    text: target.count > 1000 ? `${text} Keep this page open until all are done.` : text,
    effect: name === "disable" ? (signal) => describeAllChildren(condition ?? oneOf(ids), signal) : undefined,
    fields:
      name === "disable" ? [{ name: "reason", label: "Reason", hint: "Optional. It is shown with each device." }] : [],
    submit: `${verb} ${count(target.count, "device")}`,
    isDangerous: name !== "enable",
    command: ({ reason }) =>
      ids && (ids.length === 1 || name !== "disconnect")
        ? command(words, ids, { reason })
        : `${command("query", [ids ? `SELECT deviceId FROM devices WHERE ${oneOf(ids)}` : query])} | xargs -d '\\n' -n 1 ${command(words, [], { reason })} --`,
    run: async ({ reason }, { signal, report }) => {
      const failures = [];
      let finished = 0;
      const work = async (/** @type {string[]} */ queue) => {
        for (let id; (id = queue.pop()); ) {
          await call("POST", path`/devices/${id}/${name}`, { query: { reason }, signal }).catch((error) => {
            // Otherwise a million requests would fail one after the other.
            if (signal.aborted || error.isOutage || error.status === 401) {
              queue.length = 0;
              throw new Error(`Stopped after ${count(finished, "device")}: ${error.message}`);
            }
            failures.push(`${id}: ${error.message}`);
          });
          report(`${number(++finished)} of ${number(target.count)}`);
        }
      };
      let next = null;
      do {
        const page = ids
          ? { rows: ids.map((deviceId) => ({ deviceId })), next: null }
          : await runQuery(query, { next, signal });
        const queue = page.rows.map(({ deviceId }) => deviceId);
        await Promise.all(Array.from({ length: REQUESTS_MAX }, () => work(queue))).finally(onDone);
        next = page.next;
      } while (next);
      const summary = `${count(finished - failures.length, "device")} ${done}.`;
      if (!failures.length) return summary;
      return [
        h("p", `${summary} ${number(failures.length)} failed:`),
        failures.slice(0, FAILURES_SHOWN).map((it) => h("p", state("bad", visible(it)))),
      ];
    },
  });
}
