// Actions on the selected devices. For more than one device, they become jobs, which the hub runs.

import { call, ifMatch, path } from "../parts/api.js";
import { button } from "../parts/controls.js";
import { openForm } from "../parts/dialog.js";
import { capital, command, count, visible } from "../parts/format.js";
import { oneOf } from "../parts/search.js";
import { address, go } from "../parts/state.js";
import { describeChildren } from "./device_forms.js";
import { KINDS, createJob, enableDevices } from "./job_forms.js";

/** No job disconnects devices, so each one takes a request. */
const DISCONNECTS_MAX = 50;

/** @param {{ids?: string[], condition?: string, count: number}} target @param {() => void} onDone */
export function bulkButtons({ ids, condition = oneOf(ids), count: total }, onDone) {
  const start = (/** @type {string} */ kind) => () =>
    ids?.length === 1 && ["disable", "enable"].includes(kind)
      ? changeStatus(kind, ids[0], onDone)
      : kind === "enable"
        ? enableDevices(condition)
        : createJob(kind, { condition, count: total });
  const reason =
    ids?.length <= DISCONNECTS_MAX
      ? null
      : `Tick up to ${DISCONNECTS_MAX} devices to disconnect them. To cut off more, disable them.`;
  return [
    button("Roll out…", () => go(address("rollouts", { new: condition }))),
    button("Update twins…", start("twin")),
    button("Call method…", start("method")),
    button("Disconnect…", () => disconnect(ids, onDone), { reason }),
    button("Disable…", start("disable")),
    button("Enable…", start("enable")),
    button("Delete…", start("delete"), { role: "owner", style: "danger" }),
  ];
}

/** @param {string} kind disable or enable @param {string} id @param {() => void} onDone */
export function changeStatus(kind, id, onDone) {
  const { text, fields, cutsOff } = KINDS[kind];
  // The form changes only the device that it has described, so it cannot undo or relabel a later lock-out.
  let etag = null;
  const effect = async (/** @type {AbortSignal} */ signal) => {
    const device = await call("GET", path`/devices/${id}`, { signal });
    etag = device.etag;
    const reason = device.statusReason ? `with the reason "${visible(device.statusReason)}"` : "without a reason";
    const state = device.status === "disabled" ? `It is disabled ${reason}.` : "";
    return `${state} ${cutsOff ? await describeChildren(id, signal) : ""}`.trim();
  };
  openForm({
    title: `${capital(kind)} ${id}`,
    text,
    effect,
    fields,
    submit: `${capital(kind)} 1 device`,
    isDangerous: cutsOff,
    command: ({ reason }) => command(`device ${kind}`, [id], { reason }),
    run: async ({ reason }) => {
      if (!etag && !cutsOff)
        throw new Error("The reason why it is disabled is unknown. Close this form, and try again.");
      await call("POST", path`/devices/${id}/${kind}`, { query: { reason }, headers: ifMatch(etag) }).finally(onDone);
      return `1 device ${kind}d.`;
    },
  });
}

/** @param {string[]} ids @param {() => void} onDone */
export function disconnect(ids, onDone) {
  const devices = count(ids.length, "device");
  openForm({
    title: `Disconnect ${ids.length === 1 ? ids[0] : devices}`,
    text: "Devices can connect again at once.",
    submit: `Disconnect ${devices}`,
    isDangerous: true,
    command: () =>
      ids.length === 1
        ? command("connection disconnect", ids)
        : `${command("query", [`SELECT deviceId FROM devices WHERE ${oneOf(ids)}`])} | xargs -d '\\n' -n 1 ironhub connection disconnect --`,
    run: async (_values, { signal }) => {
      await Promise.all(ids.map((id) => call("POST", path`/devices/${id}/disconnect`, { signal }))).finally(onDone);
      return `${devices} disconnected.`;
    },
  });
}
