// Dialogs. The browser keeps the focus inside, closes them with Escape, and returns the focus afterwards.

import { button, failure, snippet, waiting } from "./controls.js";
import { sentence } from "./format.js";
import { h, render } from "./render.js";
import { announce, redraw } from "./state.js";

/**
 * Opens a dialog. Its view gets functions to draw it again and to close it, and a signal that aborts when it closes.
 * @param {string} name @param {(dialog: {draw: () => void, close: () => void, signal: AbortSignal}) => any} view
 */
export function openDialog(name, view, style = "") {
  const element = document.body.appendChild(document.createElement("dialog"));
  const controller = new AbortController();
  const dialog = { draw: () => render(element, view(dialog)), close: () => element.close(), signal: controller.signal };
  element.className = style;
  element.ariaLabel = name;
  element.onclose = () => {
    controller.abort();
    element.remove();
    redraw();
  };
  dialog.draw();
  element.showModal();
  return dialog;
}

/**
 * @typedef {object} Field
 * @property {string} name
 * @property {string} label
 * @property {"text" | "password" | "number" | "datetime-local" | "lines" | "select" | "checkbox" | "checkboxes"} [type]
 * @property {any} [value]
 * @property {string[] | Record<string, string>} [options]
 * @property {string} [hint]
 * @property {boolean} [required]
 * @property {(values: any) => boolean} [when] whether the field is shown
 */

/**
 * Opens a form. An error of `run` is shown, and the form keeps its input. A text that `run` returns is announced after the
 * dialog has closed. Anything else replaces the form.
 * @param {object} form
 * @param {string} form.title
 * @param {any} [form.text]
 * @param {(signal: AbortSignal) => Promise<string>} [form.effect] counts what the form changes; it cannot be submitted before
 * @param {Field[]} [form.fields]
 * @param {string | ((values: any) => string)} form.submit
 * @param {boolean} [form.isDangerous]
 * @param {(values: any, signal: AbortSignal) => Promise<any>} [form.test] tries the values without saving them, and returns a view
 * @param {(values: any) => string} form.command
 * @param {(values: any, work: {signal: AbortSignal, report: (text: string) => void}) => Promise<any>} form.run
 */
export function openForm({ title, text, effect, fields = [], submit, isDangerous, test, command, run }) {
  const values = Object.fromEntries(fields.map((field) => [field.name, initialValue(field)]));
  let progress = "",
    error = null,
    result = null,
    tested = null,
    counted = effect ? null : "";
  const dialog = openDialog(title, ({ draw, close, signal }) => {
    const report = (/** @type {string} */ text) => {
      progress = text;
      draw();
    };
    const onsubmit = async (/** @type {Event} */ event) => {
      event.preventDefault();
      if (progress) return;
      error = null;
      report("Working…");
      try {
        result = await run(values, { signal, report });
      } catch (thrown) {
        error = thrown;
      }
      if (typeof result === "string") {
        close();
        return announce(result);
      }
      report("");
      // In a long form, the message and the buttons can be out of sight.
      if (error) document.querySelector("dialog[open] footer")?.scrollIntoView({ block: "nearest" });
      if (result) /** @type {HTMLElement} */ (document.querySelector("dialog[open] button"))?.focus();
    };
    if (result) return h("div.form", h("h2", title), result, h("footer", button("Close", close, { style: "primary" })));
    const change = (/** @type {string} */ name, /** @type {any} */ value) => {
      values[name] = value;
      tested = null;
      draw();
    };
    const runTest = async () => {
      const pending = (tested = waiting("Testing…"));
      error = null;
      draw();
      const outcome = await test(values, signal).catch(failure);
      // The result is not valid for values that have changed in the meantime.
      if (tested === pending) tested = outcome;
      draw();
    };
    // With nothing to fill in, Enter must not destroy anything by accident.
    const cancel = h(
      "button",
      { type: "button", onclick: close, autofocus: isDangerous && !fields.length },
      progress ? "Stop" : "Cancel",
    );
    const confirm = h(
      "button",
      {
        type: "submit",
        disabled: counted === null,
        class: isDangerous ? "danger" : "primary",
        autofocus: !isDangerous && !fields.length,
      },
      typeof submit === "string" ? submit : submit(values),
    );
    return h(
      "form.form",
      { onsubmit },
      h("h2", title),
      text && h("p", text),
      effect &&
        h(
          "div",
          { "aria-live": "polite" },
          counted === null ? waiting("Counting…") : counted && h("p.question", sentence(counted)),
        ),
      fields
        .filter((field) => field.when?.(values) ?? true)
        .map((field) => fieldView(field, values[field.name], change)),
      error && (error.isQuestion ? h("p.question", { role: "alert" }, sentence(error.message)) : failure(error)),
      progress && waiting(progress),
      test && h("div.tested", { "aria-live": "polite" }, tested),
      h("footer", confirm, test && button("Test without saving", runTest), cancel),
      h("div.command", snippet(command(values), "the command")),
    );
  });
  effect?.(dialog.signal)
    .catch((thrown) => `Counting the affected devices has failed: ${thrown.message}`)
    .then((found) => {
      counted = found;
      dialog.draw();
    });
  return dialog;
}

/** Returns a function for the `run` of a form. It interrupts the form to show an effect, unless the person has just seen this one. */
export function questioner() {
  let seen;
  return (/** @type {string} */ effect) => {
    if (!effect || effect === seen) return;
    seen = effect;
    throw Object.assign(new Error(`${effect} Press the button again to continue.`), { isQuestion: true });
  };
}

/** @param {Field} field */
function initialValue(field) {
  const first = field.type === "select" ? listOptions(field)[0][0] : "";
  return field.value ?? { checkbox: false, checkboxes: [] }[field.type] ?? first;
}

/** @param {Field} field */
function listOptions({ options }) {
  return Array.isArray(options) ? options.map((option) => [option, option]) : Object.entries(options);
}

/** @param {Field} field @param {any} value @param {(name: string, value: any) => void} change */
function fieldView(field, value, change) {
  const { name, label, type = "text", hint, required } = field;
  const checkbox = (
    /** @type {string} */ text,
    /** @type {boolean} */ checked,
    /** @type {(checked: boolean) => any} */ next,
  ) =>
    h(
      "label.choice",
      h("input", { type: "checkbox", checked, onchange: (event) => change(name, next(event.target.checked)) }),
      text,
    );
  if (type === "checkbox")
    return h(
      "div",
      { key: name },
      checkbox(label, value, (checked) => checked),
    );
  if (type === "checkboxes") {
    return h(
      "fieldset",
      { key: name },
      h("legend", label),
      listOptions(field).map(([option, text]) =>
        checkbox(text, value.includes(option), (checked) =>
          checked ? [...value, option] : value.filter((it) => it !== option),
        ),
      ),
      hint && h("p", h("small.quiet", hint)),
    );
  }
  const id = `field-${name}`;
  const props = {
    id,
    required,
    spellcheck: "false",
    autocomplete: "off",
    "aria-describedby": hint && `${id}-hint`,
    oninput: (event) => change(name, event.target.value),
  };
  const rows = Math.min(18, Math.max(3, String(field.value).split("\n").length + 1));
  const input =
    {
      lines: () => h("textarea.mono", { ...props, rows }, field.value),
      select: () =>
        h(
          "select",
          props,
          listOptions(field).map(([option, text]) => h("option", { value: option, selected: option === value }, text)),
        ),
    }[type]?.() ?? h("input", { ...props, type, value: field.value });
  return h(
    "div.field",
    { key: name },
    h("label", { for: id }, label),
    input,
    hint && h("small", { id: `${id}-hint` }, hint),
  );
}

/** Reads the JSON of a field. An empty field is undefined. @param {string} label @param {string} text */
export function readJson(label, text) {
  try {
    return text.trim() ? JSON.parse(text) : undefined;
  } catch (error) {
    throw new Error(`${label} must be JSON, with texts in double quotes: ${error.message}`);
  }
}

/** The lines of a field that are not empty. @param {string} text */
export function readLines(text) {
  return text
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);
}

/** Reads lines of the form name=value. @param {string} text */
export function readProperties(text) {
  return Object.fromEntries(
    readLines(text).map((line) => {
      const [, name, value] = line.match(/^([^=]+)=(.*)$/) ?? [];
      if (!name) throw new Error(`The property "${line}" must have the form name=value.`);
      return [name.trim(), value.trim()];
    }),
  );
}

/**
 * Asks before something is deleted. With `byName`, the person must type its name.
 * @param {{kind: string, name: string, text?: string, effect?: (signal: AbortSignal) => Promise<string>, byName?: boolean, command: string, run: () => Promise<any>}} deletion
 */
export function confirmDeletion({ kind, name, text, effect, byName, command, run }) {
  openForm({
    title: `Delete the ${kind} ${name}`,
    text,
    effect,
    fields: byName ? [{ name: "name", label: `Type ${name} to confirm`, required: true }] : [],
    submit: "Delete",
    isDangerous: true,
    command: () => command,
    run: async (values) => {
      if (byName && values.name.trim() !== name) throw new Error(`The name must be ${name}.`);
      await run();
      return `The ${kind} ${name} is deleted.`;
    },
  });
}
