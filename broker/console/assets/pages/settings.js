// The settings of the hub. The page shows one group, or the results of a search in all groups.

import { call } from "../parts/api.js";
import { patchSettings } from "../parts/conflicts.js";
import { button, currentTab, head, section, segmented, tabs, whenLoaded } from "../parts/controls.js";
import { openForm } from "../parts/dialog.js";
import { bytes, capital, command, count, hasWords, number, word } from "../parts/format.js";
import { h } from "../parts/render.js";
import { GROUPS, describeValue, listSettings } from "../parts/setting_texts.js";
import { valueAt } from "../parts/twin.js";

/** The settings that delete data or cut off devices. @type {Record<string, () => string | Promise<string>>} */
const EFFECTS = {
  "events.retention_hours": () =>
    "A shorter time deletes all older events for good, except those that the hub keeps for a reader.",
  "events.retention_bytes": async () => {
    const { logs } = await call("GET", "/eventLogs");
    const [events, size] = ["events", "bytes"].map((name) => logs.reduce((sum, it) => sum + it[name], 0));
    return `A smaller size deletes the oldest events for good, also unread ones. The logs have ${count(events, "event")} with ${bytes(size)} in all partitions together. Messages that wait for an endpoint stay.`;
  },
  "events.keep_unread": () =>
    "While this is off, unread events, waiting messages and dead letters are deleted at the end of the retention time.",
  "upload.retention_hours": () => "A shorter time deletes all older uploaded files for good.",
  "provisioning.enabled": async () => `While this is off, devices cannot register: ${await countRegistered()}.`,
  "provisioning.id_scope": async () =>
    `Devices with the old ID scope can no longer register: ${await countRegistered()}.`,
};

async function countRegistered() {
  return count((await call("GET", "/provisioning")).registrations, "registered device");
}

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function settings(visit) {
  const all = visit.poll(async (signal) => {
    const [list, values] = await Promise.all([listSettings(signal), call("GET", "/settings", { signal })]);
    return list.map((it) => {
      const value = valueAt(values, it.key);
      return { ...it, value, isChanged: !it.readOnly && toText(value) !== toText(it.default) };
    });
  }, 10);
  const { params } = visit;
  const tab = () => (params.q?.trim() || params.changed ? null : currentTab(visit, GROUPS));
  const isShown = ({ group, title, key, description, isChanged }) =>
    tab()
      ? group === tab()
      : (isChanged || !params.changed) &&
        hasWords(`${GROUPS[group].label} ${title} ${key} ${description}`, params.q ?? "");
  const groupsView = (/** @type {any[]} */ list) => {
    const shown = Map.groupBy(list.filter(isShown), ({ group }) => group);
    if (!shown.size)
      return h(
        "p.empty",
        params.q ? `No ${params.changed ? "changed " : ""}setting matches this search.` : "No setting is changed.",
      );
    return Object.entries(GROUPS)
      .filter(([name]) => shown.has(name))
      .map(([name, { label }]) => {
        const rows = h(
          "ul",
          shown.get(name).map((it) => settingView(it, visit.refresh)),
        );
        return tab() ? rows : section(label, null, rows);
      });
  };
  const endSearch = () => {
    /** @type {HTMLInputElement} */ (document.getElementById("search")).value = "";
    visit.setParams({ q: null, changed: null });
  };
  const view = () =>
    h(
      "div.settings",
      head(
        all.data ? describe(all.data) : "Settings",
        "A change applies to all nodes at once, without a restart.",
        h("input", {
          id: "search",
          type: "search",
          "aria-label": "Search settings",
          placeholder: "Search settings",
          value: params.q,
          oninput: (event) => visit.setParams({ q: event.target.value }),
        }),
        segmented("Show", { all: "All", changed: "Changed" }, params.changed ? "changed" : "all", (choice) =>
          visit.setParams({ changed: choice === "changed" }),
        ),
      ),
      tabs(visit, GROUPS, { current: tab(), onChoice: endSearch }),
      whenLoaded(all, groupsView),
      h("p.empty", "The addresses, limits and secrets of a node are in its own configuration."),
    );
  return {
    title: "Settings",
    command: () => "ironhub hub show",
    keys: [["s", "search", () => document.getElementById("search").focus()]],
    view,
  };
}

/** @param {any[]} list */
function describe(list) {
  const changed = list.filter(({ isChanged }) => isChanged).length;
  if (changed === 0) return "All settings have their defaults.";
  return changed === 1
    ? "One setting differs from its default."
    : `${capital(word(changed))} settings differ from their defaults.`;
}

/** A value as the command line takes it. @param {any} value */
function toText(value) {
  return [value ?? ""].flat().join(",");
}

/** @param {any} setting @param {() => void} refresh */
function settingView(setting, refresh) {
  const { key, title, description, readOnly, value, isChanged } = setting;
  const text = describeValue(setting, value);
  // The value has its own unit here. Only the form needs the unit of the description.
  const purpose = capital(description.replace(/, in (seconds|hours|bytes)/, ""));
  return h(
    "li",
    { key },
    h("div", h("p.name", h("strong", title), h("code.quiet", key)), h("small", purpose)),
    isChanged
      ? h("p.value.changed", h("strong", text), h("small", `Default: ${describeValue(setting, setting.default)}`))
      : h("p.value", text),
    readOnly
      ? h("span.quiet", "Read-only")
      : button("Change…", () => change(setting, refresh), {
          style: "small",
          name: `Change ${key}`,
          command: command("hub set", [`${key}=${toText(value) || "default"}`]),
        }),
  );
}

/** @param {any} setting @param {() => void} refresh */
function change(setting, refresh) {
  const { key, title, description, type, enum: choices, minimum, maximum, value: current } = setting;
  const options = type === "boolean" ? { true: "On", false: "Off" } : choices;
  const [least, zero] = setting.anyOf ? [setting.anyOf[0].minimum, ", or 0 for no limit"] : [minimum, ""];
  const range =
    type === "integer"
      ? `At least ${number(least)}${maximum < Number.MAX_SAFE_INTEGER ? `, at most ${number(maximum)}` : zero}. `
      : type === "array"
        ? "Separated by commas. "
        : "";
  openForm({
    title,
    text: `Now: ${describeValue(setting, current)}. Default: ${describeValue(setting, setting.default)}.`,
    effect: EFFECTS[key] && (async () => EFFECTS[key]()),
    fields: [
      {
        name: "value",
        label: capital(description),
        value: toText(current),
        type: options ? "select" : "text",
        options,
        hint: !options && `${range}Leave it empty for the default.`,
      },
    ],
    submit: "Save",
    command: ({ value }) => command("hub set", [`${key}=${value.trim() || "default"}`]),
    run: ({ value }) =>
      patchSettings({ [key]: current }, { [key]: value.trim() || null }, 300)
        .finally(refresh)
        .then(() => `${key} is saved.`),
  });
}
