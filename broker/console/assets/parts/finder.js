// "Find anything": devices by the start of their id, pages and actions.

import { call } from "./api.js";
import { openDialog } from "./dialog.js";
import { h } from "./render.js";
import { isDeviceId } from "./search.js";
import { address, go, hasRole } from "./state.js";

const DEVICES_MAX = 6;

/** @param {{label: string, note: string, run: () => void}[]} commands the pages and actions */
export function openFinder(commands) {
  let text = "",
    devices = [],
    chosen = 0,
    pending = Promise.resolve();
  const list = () => {
    const open = (/** @type {string} */ page, /** @type {any} */ params) => () => go(address(page, params));
    const found = devices
      .filter(({ deviceId }) => text && deviceId.startsWith(text))
      .map(({ deviceId: id, connectionState }) => ({
        label: id,
        note: connectionState === "Connected" ? "device, connected" : "device",
        run: open("device", { id }),
      }));
    const searches = [
      { label: `Search all devices for ${text}`, note: "search", run: open("devices", { q: text }) },
      hasRole("operator") && {
        label: `Find the message with the id ${text}`,
        note: "search",
        run: open("messages", { id: text }),
      },
    ];
    const known = commands.filter(({ label }) => label.toLowerCase().includes(text.toLowerCase()));
    return [...found, ...known, ...(text ? searches.filter(Boolean) : [])];
  };
  openDialog(
    "Find anything",
    ({ draw, close, signal }) => {
      const results = list();
      const run = (/** @type {number} */ index) => {
        close();
        list()[index]?.run();
      };
      const search = async (/** @type {string} */ prefix) => {
        // The pages and the searches remain if the hub does not answer.
        const found = await call("GET", "/devices", { query: { prefix, top: DEVICES_MAX }, signal }).catch(() => []);
        if (prefix === text) devices = found;
        draw();
      };
      const oninput = (/** @type {any} */ event) => {
        text = event.target.value.trim();
        chosen = 0;
        if (isDeviceId(text)) pending = search(text);
        draw();
      };
      const onkeydown = async (/** @type {KeyboardEvent} */ event) => {
        const step = { ArrowDown: 1, ArrowUp: -1, Enter: 0 }[event.key];
        if (step === undefined) return;
        event.preventDefault();
        chosen = (chosen + step + results.length) % results.length;
        // Somebody who pastes an id and presses Enter means that device.
        if (step === 0) await pending.then(() => signal.aborted || run(chosen));
        draw();
      };
      return [
        h("input", {
          role: "combobox",
          "aria-label": "Find anything",
          "aria-expanded": true,
          "aria-controls": "found",
          "aria-activedescendant": `found-${chosen}`,
          placeholder: "A device, a message id, a page or an action",
          autocomplete: "off",
          spellcheck: "false",
          oninput,
          onkeydown,
        }),
        h(
          "ul",
          { id: "found", role: "listbox", "aria-label": "Results" },
          results.map(({ label, note }, index) =>
            h(
              "li",
              { id: `found-${index}`, role: "option", "aria-selected": index === chosen, onclick: () => run(index) },
              h("span", label),
              h("span.quiet", note),
            ),
          ),
        ),
        h(
          "p.foot",
          h("span", h("kbd", "↑↓"), "move"),
          h("span", h("kbd", "Enter"), "open"),
          h("span", h("kbd", "Esc"), "close"),
        ),
      ];
    },
    "finder",
  );
}
