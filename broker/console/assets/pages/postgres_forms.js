// The fields of a PostgreSQL endpoint, and the form that edits one.

import { openForm } from "../parts/dialog.js";
import { command } from "../parts/format.js";
import { findNamed, listDeadLetterChoices, patchEndpoint } from "./destinations.js";
import { runTest } from "./endpoint_actions.js";

export const BODY_FORMATS = { auto: "JSON as jsonb, all others as bytes", bytes: "Always as bytes" };

/** @param {any} routing @param {any} [stored] the endpoint, if it exists @returns {import("../parts/dialog.js").Field[]} */
export function postgresFields(routing, stored) {
  return [
    {
      name: "databaseUrl",
      label: "Database URL",
      required: true,
      value: stored?.url,
      hint: "postgres://USER@HOST:PORT/DATABASE. Without TLS, add ?sslmode=disable. A private address may need the option --outbound-allow.",
    },
    {
      name: "password",
      label: "Password",
      type: "password",
      hint: stored?.password
        ? "Leave it empty to keep it. For another URL, type it again."
        : "It is never shown again.",
    },
    { name: "table", label: "Table", required: true, value: stored?.table, hint: "NAME or SCHEMA.NAME" },
    {
      name: "createTable",
      label: "Create the table if it is missing",
      type: "checkbox",
      value: stored?.createTable ?? true,
      when: () => !stored?.createTable,
    },
    { name: "bodyFormat", label: "Store bodies", type: "select", options: BODY_FORMATS, value: stored?.bodyFormat },
    {
      name: "deadLetterEndpointName",
      label: "Refused messages go to",
      type: "select",
      options: { ...(!stored && { "": "a new event log for dead letters" }), ...listDeadLetterChoices(routing) },
      value: findNamed(routing.endpoints, stored?.deadLetterEndpointName)?.name ?? "",
    },
  ];
}

/** The settings that are filled in and differ from the stored ones. @param {any} values @param {any} stored */
export function postgresChanges(values, stored = { bodyFormat: "auto" }) {
  const { databaseUrl: url, password, table, createTable, bodyFormat, deadLetterEndpointName } = values;
  const wanted = Object.entries({ url, password, table, createTable, bodyFormat, deadLetterEndpointName });
  return Object.fromEntries(wanted.filter(([name, value]) => value !== "" && value !== stored[name]));
}

/** The options of the command. They omit the password, also if it is part of the URL. @param {any} changes */
export function postgresOptions({ url, password, table, createTable, bodyFormat, deadLetterEndpointName }) {
  const shown = url?.replace(/(:\/\/[^:]*):.*@/, "$1@");
  return {
    url: shown,
    "password-stdin": Boolean(password) || shown !== url,
    table,
    "create-table": createTable,
    "body-format": bodyFormat,
    "dead-letters": deadLetterEndpointName,
  };
}

/** @param {any} routing @param {any} endpoint @param {() => void} refresh */
export function editPostgres(routing, endpoint, refresh) {
  const { name } = endpoint;
  openForm({
    title: `Edit the endpoint ${name}`,
    text: `It keeps its waiting messages.${endpoint.createTable ? " A test also creates a missing table." : ""}`,
    fields: postgresFields(routing, endpoint),
    submit: "Save",
    test: (values, signal) => runTest(name, postgresChanges(values, endpoint), signal),
    command: (values) => {
      const changes = postgresChanges(values, endpoint);
      return command(`endpoint ${Object.keys(changes).length ? "update" : "show"}`, [name], postgresOptions(changes));
    },
    run: async (values) => {
      const body = postgresChanges(values, endpoint);
      if (!Object.keys(body).length) return "Nothing has changed.";
      await patchEndpoint(endpoint, body).finally(refresh);
      return `The endpoint ${name} is saved.`;
    },
  });
}
