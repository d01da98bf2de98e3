// The settings of the hub. Their descriptions and valid values come from its OpenAPI document.

import { call } from "../parts/api.js";
import { button, head, section, table, whenLoaded } from "../parts/controls.js";
import { openForm } from "../parts/dialog.js";
import { capital, command, count, number } from "../parts/format.js";
import { h } from "../parts/render.js";
import { valueAt } from "../parts/twin.js";

/** The settings that delete data or cut off devices. @type {Record<string, () => string | Promise<string>>} */
const EFFECTS = {
  "events.retention_hours": () => "A shorter time deletes all older events for good, also unread ones.",
  "events.retention_bytes": () => "A smaller size deletes the oldest events for good, also unread ones.",
  "upload.retention_hours": () => "A shorter time deletes all older uploaded files for good.",
  "provisioning.enabled": async () => `While this is false, devices cannot register: ${await countRegistered()}.`,
  "provisioning.id_scope": async () =>
    `Devices with the old ID scope can no longer register: ${await countRegistered()}.`,
};

async function countRegistered() {
  return count((await call("GET", "/provisioning")).registrations, "registered device");
}

/** @param {import("../parts/state.js").Visit} visit @returns {import("../parts/state.js").Page} */
export function settings(visit) {
  let schemas;
  const values = visit.poll(async (signal) => {
    schemas ??= listSchemas((await call("GET", "/openapi.json", { signal, seconds: 120 })).components.schemas.Settings);
    return call("GET", "/settings", { signal });
  }, 10);
  const tablesView = (/** @type {any} */ data) => {
    const groups = Map.groupBy(schemas, ({ key }) => (key.includes(".") ? key.split(".")[0] : "hub"));
    return [...groups].map(([name, members]) =>
      section(
        name,
        null,
        h(
          "div.settings",
          table(
            `Settings ${name}`,
            ["Setting", "Value", "~Action"],
            members.map((it) => row(it, valueAt(data, it.key), () => values.refresh())),
          ),
        ),
      ),
    );
  };
  return {
    title: "Settings",
    command: () => "ironhub hub show",
    view: () => [
      head(
        "Settings",
        "Changes apply to all nodes at once, without a restart. Addresses, limits and secrets of a node are in its own configuration.",
      ),
      whenLoaded(values, tablesView),
    ],
  };
}

/** @param {any} schema @returns {any[]} */
function listSchemas(schema, prefix = "") {
  return Object.entries(schema.properties).flatMap(([name, /** @type {any} */ member]) =>
    member.properties ? listSchemas(member, `${prefix}${name}.`) : [{ ...member, key: prefix + name }],
  );
}

/** A value as the command line takes it. @param {any} value */
function toText(value) {
  return [value ?? ""].flat().join(",");
}

/** @param {any} schema @param {any} value @param {() => void} refresh */
function row(schema, value, refresh) {
  const { key, description, readOnly } = schema;
  const isDefault = toText(value) === toText(schema.default);
  return {
    key,
    cells: [
      [h("code", key), h("small.wrap", capital(description))],
      [
        h(isDefault ? "span.wrap" : "strong.wrap", toText(value) || "–"),
        !isDefault && !readOnly && h("small", `default: ${toText(schema.default) || "none"}`),
      ],
      readOnly
        ? h("span.quiet", "fixed")
        : button("Change…", () => change(schema, value, refresh), {
            style: "small",
            name: `Change ${key}`,
            command: command("hub set", [`${key}=${toText(value) || "default"}`]),
          }),
    ],
  };
}

/** @param {any} schema @param {any} current @param {() => void} refresh */
function change({ key, description, type, enum: choices, minimum, maximum }, current, refresh) {
  const options = type === "boolean" ? ["true", "false"] : choices;
  const range =
    type === "integer"
      ? `At least ${number(minimum)}${maximum < Number.MAX_SAFE_INTEGER ? `, at most ${number(maximum)}` : ""}. `
      : type === "array"
        ? "Separated by commas. "
        : "";
  openForm({
    title: `Change ${key}`,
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
      call("PATCH", "/settings", { body: { [key]: value.trim() || null }, seconds: 300 })
        .then(refresh)
        .then(() => `${key} is saved.`),
  });
}
