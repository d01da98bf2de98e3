// Shows where a message would go, without sending it.

import { call } from "../parts/api.js";
import { failure, section } from "../parts/controls.js";
import { readJson, readLines, readProperties } from "../parts/dialog.js";
import { command } from "../parts/format.js";
import { h } from "../parts/render.js";
import { redraw } from "../parts/state.js";
import { routesView } from "./message.js";

/** Returns the view of the form, which keeps the last result. */
export function testForm() {
  const initial = { body: '{"temperature": 31}', properties: "level=high", twin: '{"tags": {}}' };
  const values = { ...initial };
  const systemProperties = { contentType: "application/json", contentEncoding: "utf-8" };
  let result = null,
    tested;
  const explain = async () => {
    const message = { body: values.body, appProperties: readProperties(values.properties), systemProperties };
    const { routes } = await call("POST", "/routing/explain", {
      body: { message, twin: readJson("The twin", values.twin) },
    });
    const names = [...new Set(routes.filter(({ matches }) => matches).flatMap(({ endpointNames }) => endpointNames))];
    return [
      h(
        "p",
        h(
          "strong",
          names.length ? `This message would go to ${names.join(" and ")}.` : "This message would be dropped.",
        ),
      ),
      routesView(routes),
    ];
  };
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    result = await explain().catch((error) => failure(error));
    redraw();
  };
  const field = (/** @type {string} */ name, /** @type {string} */ label) =>
    h(
      "label.field",
      label,
      h(
        "textarea.mono",
        {
          rows: 2,
          spellcheck: "false",
          oninput: (event) => ((values[name] = event.target.value), (result = null), redraw()),
        },
        initial[name],
      ),
    );
  const describe = () =>
    command("route test", [], {
      body: values.body,
      property: readLines(values.properties),
      twin: values.twin,
      system: Object.entries(systemProperties).map((pair) => pair.join("=")),
    });
  const view = () =>
    section(
      "Test a message",
      h("span.quiet", "nothing is sent"),
      h(
        "form.inline",
        { onsubmit, "data-command": describe() },
        field("body", "Body, as JSON in UTF-8"),
        field("properties", "Properties, one name=value in each line"),
        field("twin", "Twin of the sender"),
        h("button", { type: "submit" }, "Test"),
      ),
      h("div", { "aria-live": "polite" }, result),
    );
  // A result is valid only for the routes with which it was made.
  return (/** @type {string} */ etag) => {
    if (etag !== tested) [result, tested] = [null, etag];
    return view();
  };
}
