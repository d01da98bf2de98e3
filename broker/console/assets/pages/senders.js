// Which devices send most, and which are at their limit?

import { call } from "../parts/api.js";
import { patchSettings } from "../parts/conflicts.js";
import { button, facts, recordList, section, segmented, state, whenLoaded } from "../parts/controls.js";
import { openForm } from "../parts/dialog.js";
import { bytes, command, number } from "../parts/format.js";
import { h } from "../parts/render.js";
import { address, hasRole } from "../parts/state.js";
import { createPatch } from "../parts/twin.js";

const SENDERS_MAX = 25;
/** The hub compares all active devices for each request. */
const RELOAD_SECONDS = 30;
const EFFECT =
  "A device above the limit is slowed down: its messages wait, or are refused as throttled, so that it can send them again.";

/** @param {import("../parts/state.js").Visit} visit @param {any} shared */
export function openSenders(visit, shared) {
  const unit = () => (visit.params.most === "bytes" ? "bytes" : "messages");
  const list = visit.poll(
    (signal) => call("GET", "/statistics/senders", { query: { by: unit(), top: SENDERS_MAX }, signal }),
    RELOAD_SECONDS,
  );
  const choose = (/** @type {string} */ most) => {
    visit.setParams({ most });
    list.refresh();
  };
  shared.command = () => command("device senders", [], { sort: unit(), limit: SENDERS_MAX });
  return () =>
    whenLoaded(list, (data) =>
      h(
        "div.split.senders",
        section(
          "Top senders of the last minute",
          [
            button("Refresh", () => list.refresh(), { style: "small" }),
            segmented("Order", { messages: "By messages", bytes: "By size" }, unit(), choose),
          ],
          sendersView(data.senders, unit()),
        ),
        limitView(data, visit.refresh),
      ),
    );
}

/** @param {any[]} senders @param {string} unit */
function sendersView(senders, unit) {
  const most = Math.max(1, ...senders.map((it) => it[unit]));
  const row = (/** @type {any} */ it) => ({
    key: it.deviceId,
    href: address("device", { id: it.deviceId }),
    cells: [
      it.deviceId,
      it.isLimited ? state("warn", "Limited") : state("good", "Sending"),
      number(it.messages),
      bytes(it.bytes),
      h("span.meter", h("i", { class: it.isLimited && "warn", style: { width: `${(100 * it[unit]) / most}%` } })),
    ],
  });
  const columns = ["Device", "State", ">Messages", ">Size", "~Comparison"];
  return recordList("Senders", columns, senders.map(row), "No device has sent a message in the last minute.");
}

/** @param {any} list @param {() => void} refresh */
function limitView({ maxMessagesPerMinute: messages, maxBytesPerMinute: size }, refresh) {
  const limited = address("devices", { q: "cause:rate_limited" });
  return section(
    "Limit of each device",
    button("Set limit…", () => setLimit(messages, size, refresh), { role: "owner", style: "small" }) ??
      h("span.quiet", "An owner can set it."),
    facts("pairs", [
      ["Messages", messages ? `${number(messages)} per minute` : "Unlimited"],
      ["Size", size ? `${bytes(size)} per minute` : "Unlimited"],
    ]),
    h("p.empty", messages || size ? EFFECT : "Without a limit, one faulty device can fill the disk."),
    (messages || size) && hasRole("operator") && h("a.link", { href: limited }, "Show all limited devices"),
  );
}

/** @param {number | null} messages @param {number | null} size @param {() => void} refresh */
function setLimit(messages, size, refresh) {
  const toSettings = (/** @type {any} */ values) => ({
    "limits.device_messages_per_minute": Number(values.messages),
    "limits.device_bytes_per_minute": Number(values.size),
  });
  const hint = "Empty or 0 is unlimited.";
  openForm({
    title: "Set the limit of each device",
    text: `It applies at once to each device, together with its modules. ${EFFECT}`,
    fields: [
      { name: "messages", label: "Messages per minute", type: "number", value: messages, hint },
      { name: "size", label: "Bytes per minute", type: "number", value: size, hint: `Bodies and properties. ${hint}` },
    ],
    submit: "Save",
    command: (values) =>
      command(
        "hub set",
        Object.entries(toSettings(values)).map((pair) => pair.join("=")),
      ),
    run: async (values) => {
      const shown = toSettings({ messages, size });
      await patchSettings(shown, createPatch(shown, toSettings(values)) ?? {}).finally(refresh);
      return "The limit is saved.";
    },
  });
}
