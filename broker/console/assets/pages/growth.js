// The changes of a hub that cannot be undone: more partitions, and a newer version.

import { call, path } from "../parts/api.js";
import { button, section, state } from "../parts/controls.js";
import { openForm } from "../parts/dialog.js";
import { capital, sentence } from "../parts/format.js";
import { h } from "../parts/render.js";
import { app } from "../parts/state.js";

/** @param {any} cluster */
export function doublingView({ doubling }) {
  if (!doubling) return null;
  const { to, split, step, unread } = doubling;
  return section(
    `Doubling to ${to} partitions`,
    null,
    h("p", `${split} of ${to / 2} split.`),
    h("p", state(unread.length ? "warn" : "good", sentence(capital(step)))),
    unread.length > 0 && h("p", "Restart the consumers that do not find new partitions by themselves."),
  );
}

/** @param {any} cluster */
export function doublingButton({ doubling, partitions }) {
  if (doubling) return null;
  const to = 2 * (partitions.length - 1);
  return confirmButton("Double partitions", {
    text: `The hub will have ${to} partitions instead of ${to / 2}. Devices stay connected, and all consumers must read the new partitions.`,
    command: `ironhub partition double --to ${to}`,
    target: path`/cluster/double/${to}`,
    result: "The doubling has begun.",
  });
}

/** @param {any} cluster */
export function finalizeButton({ version, nodes }) {
  if (nodes.every((node) => !node.version || node.version.startsWith(`${version}.`))) return null;
  return confirmButton("Finalize upgrade", {
    text: `The hub enables the features of its new programs, and version ${version} can no longer use its data.`,
    command: "ironhub cluster finalize",
    target: "/cluster/finalize",
    result: "The upgrade is finalized.",
  });
}

/** @param {string} title @param {{text: string, command: string, target: string, result: string}} change */
function confirmButton(title, { text, command, target, result }) {
  const confirm = () =>
    openForm({
      title,
      text: `${text} This cannot be undone.`,
      submit: title,
      isDangerous: true,
      command: () => command,
      run: async () => {
        await call("POST", target);
        app.status.refresh();
        return result;
      },
    });
  return button(`${title}…`, confirm, { role: "owner", command });
}
