// "Find anything": devices by the start of their id, IP addresses, pages, actions, and the things in `SOURCES`.

import { call } from "./api.js";
import { openDialog } from "./dialog.js";
import { SOURCES } from "./finder_sources.js";
import { hasWords } from "./format.js";
import { h } from "./render.js";
import { isDeviceId } from "./search.js";
import { address, go, hasRole, sleep } from "./state.js";

const DEVICES_MAX = 6;
const RESULTS_OF_SOURCE_MAX = 4;
/** A single letter would match nearly all names. */
const NAME_CHARS_MIN = 2;
/** Enter waits this long for slow sources. */
const PATIENCE_MS = 1000;

/** @param {{label: string, note: string, run: () => void}[]} commands the pages and actions */
export function openFinder(commands) {
  let text = "",
    devices = [],
    pending = Promise.resolve();
  /** The result that the arrow keys have chosen. It stays chosen when late results arrive above it. */
  let choice = null;
  /** @type {Map<object, {results: any[], loading?: Promise<void>}>} */
  const loaded = new Map();
  const indexOfChoice = () =>
    Math.max(
      0,
      list().findIndex(({ label, note }) => label === choice?.label && note === choice.note),
    );
  const matching = (/** @type {any[]} */ all) =>
    all
      .filter(({ label, words = "" }) => hasWords(`${label} ${words}`, text))
      .sort((a, b) => Number(b.label === text) - Number(a.label === text));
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
    const named = (text.length < NAME_CHARS_MIN ? [] : SOURCES).flatMap((source) =>
      matching(loaded.get(source)?.results ?? [])
        .slice(0, RESULTS_OF_SOURCE_MAX)
        .map(({ label, href }) => ({ label, note: source.note, run: () => go(href) })),
    );
    const ip = readIpAddress(text);
    const clients = ip && { label: `Clients at ${ip}`, note: "address", run: open("address", { id: ip }) };
    return [...found, clients, ...matching(commands), ...named, ...(text ? searches : [])].filter(Boolean);
  };
  openDialog(
    "Find anything",
    ({ draw, close, signal }) => {
      const results = list();
      const chosen = indexOfChoice();
      const run = (/** @type {number} */ index) => {
        close();
        list()[index]?.run();
      };
      // The pages and the searches remain if the hub does not answer.
      const load = (/** @type {(typeof SOURCES)[0]} */ source) => {
        if (!loaded.has(source)) {
          const keep = (/** @type {any[]} */ items) => loaded.set(source, { results: items.map(source.result) });
          loaded.set(source, { results: [], loading: source.list(signal).then(keep).then(draw, draw) });
        }
        return loaded.get(source).loading;
      };
      const search = async (/** @type {string} */ prefix) => {
        const query = { prefix, top: DEVICES_MAX };
        const found = isDeviceId(prefix) ? await call("GET", "/devices", { query, signal }).catch(() => []) : [];
        if (prefix !== text) return;
        devices = found;
        draw();
        if (text.length < NAME_CHARS_MIN) return;
        const hasResult = found.length > 0 || matching(commands).length > 0;
        const loading = SOURCES.filter(({ role }) => hasRole(role)).map(load);
        if (!hasResult) await Promise.race([Promise.all(loading), sleep(PATIENCE_MS, signal)]);
      };
      const oninput = (/** @type {any} */ event) => {
        text = event.target.value.trim();
        choice = null;
        pending = search(text);
        draw();
      };
      const onkeydown = async (/** @type {KeyboardEvent} */ event) => {
        const step = { ArrowDown: 1, ArrowUp: -1, Enter: 0 }[event.key];
        if (step === undefined) return;
        event.preventDefault();
        if (step) choice = results.at((chosen + step) % results.length);
        // Somebody who pastes an id and presses Enter means that device.
        if (step === 0) await pending.then(() => signal.aborted || run(indexOfChoice()));
        draw();
        document.getElementById(`found-${indexOfChoice()}`)?.scrollIntoView({ block: "nearest" });
      };
      return [
        h("input", {
          role: "combobox",
          "aria-label": "Find anything",
          "aria-expanded": true,
          "aria-controls": "found",
          "aria-activedescendant": `found-${chosen}`,
          placeholder: "A name, an id, an IP address, a setting or a page",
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

/** The IP address in a text, without the port that logs often add. @param {string} text */
export function readIpAddress(text) {
  const v4 = text.match(/^(\d+(?:\.\d+){3})(?::\d+)?$/)?.[1];
  const v6 = text.replace(/^\[|](:\d+)?$/g, "");
  return URL.canParse(`http://${v4 ?? `[${v6}]`}`) ? (v4 ?? v6) : null;
}
