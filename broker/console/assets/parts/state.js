// The shared state of all pages: the session, the address, and data that keeps itself current.

import { queryString } from "./api.js";

/** In the device log and in routed messages, an account is a device whose id starts with this. */
export const ACCOUNT_PREFIX = "$account:";
const ROLES = ["viewer", "operator", "owner"];
/** Time by which a response may be late before its data counts as old. */
const PATIENCE_MS = 5000;

export const app = {
  /** The response of `GET /console/session`. @type {any} */
  access: null,
  /** `GET /status`. @type {Resource} */
  status: null,
  /** The hub's clock minus the browser's. */
  clockOffset: 0,
  /** The last message for the person, such as "Copied". */
  notice: "",
  draw: () => {},
};

let isScheduled = false;

/** Draws the page before the next frame. */
export function redraw() {
  if (isScheduled) return;
  isScheduled = true;
  requestAnimationFrame(() => {
    isScheduled = false;
    app.draw();
  });
}

/** Shows a short message, which screen readers also speak. @param {string} text */
export function announce(text) {
  app.notice = text;
  redraw();
  if (text) setTimeout(() => app.notice === text && announce(""), 6000);
}

/** Only decides what the page offers. The hub checks each request. @param {string} role */
export function hasRole(role) {
  return ROLES.indexOf(app.access?.session?.role) >= ROLES.indexOf(role);
}

/** The time of the hub. */
export function now() {
  return Date.now() + app.clockOffset;
}

/** @param {string} page @param {Record<string, any>} params */
export function address(page, params = {}) {
  if (page === "device" && params.id?.startsWith(ACCOUNT_PREFIX))
    return address("account", { id: params.id.slice(ACCOUNT_PREFIX.length) });
  return `/console/${page}${queryString(params)}`;
}

/** @param {string} url */
export function go(url) {
  history.pushState({ isInside: true }, "", url);
  dispatchEvent(new Event("popstate"));
}

/** Resolves after a time, when the page is left, or when `wake` is called. @param {number} ms @param {AbortSignal} signal */
export function sleep(ms, signal, onWake = (/** @type {() => void} */ _wake) => {}) {
  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal.removeEventListener("abort", wake);
      resolve(undefined);
    };
    const timer = setTimeout(wake, Math.min(ms, 0x7fffffff));
    signal.addEventListener("abort", wake);
    onWake(wake);
  });
}

/** Data that is loaded again and again while its tab is visible. After an error, it keeps the last data. */
export class Resource {
  /** @type {any} */
  data;
  /** @type {any} */
  error = null;
  /** When the data arrived. */
  time = 0;
  #wake = () => {};
  #isDue = false;

  /** @param {(signal: AbortSignal) => Promise<any>} load @param {number} interval in ms @param {AbortSignal} signal */
  constructor(load, interval, signal) {
    this.interval = interval;
    this.signal = signal;
    document.addEventListener("visibilitychange", () => this.refresh(), { signal });
    this.#run(load);
  }

  /** @param {(signal: AbortSignal) => Promise<any>} load */
  async #run(load) {
    while (!this.signal.aborted) {
      this.#isDue = false;
      if (!document.hidden || this.data === undefined) {
        try {
          this.data = await load(this.signal);
          this.error = null;
          this.time = Date.now();
        } catch (error) {
          this.error = error;
        }
        redraw();
      }
      const pause = document.hidden ? Infinity : this.error ? 2000 : this.interval;
      if (!this.#isDue) await sleep(pause, this.signal, (wake) => (this.#wake = wake));
    }
  }

  refresh() {
    this.#isDue = true;
    this.#wake();
  }

  /** Whether the page shows data that may no longer be true. */
  get isOld() {
    const isLate = Date.now() - this.time > this.interval + PATIENCE_MS;
    return !this.signal.aborted && this.data !== undefined && (this.error !== null || isLate);
  }
}

/** One visit of a page. Its requests end when the person leaves. */
export class Visit {
  #controller = new AbortController();
  signal = this.#controller.signal;
  params = Object.fromEntries(new URLSearchParams(location.search));
  /** @type {Resource[]} */
  resources = [];

  /** @param {(signal: AbortSignal) => Promise<any>} load @param {number} seconds @param {AbortSignal} [until] ends it earlier */
  poll(load, seconds, until) {
    const resource = new Resource(load, seconds * 1000, until ? AbortSignal.any([this.signal, until]) : this.signal);
    this.resources = [...this.resources.filter((other) => !other.signal.aborted), resource];
    return resource;
  }

  /** Changes the address without leaving the page. @param {Record<string, any>} changes */
  setParams(changes) {
    Object.assign(this.params, changes);
    history.replaceState(history.state, "", location.pathname + queryString(this.params));
    redraw();
  }

  /** A visit for a part of the page, whose requests can end earlier. */
  openPart() {
    const part = new Visit();
    part.signal = AbortSignal.any([this.signal, part.signal]);
    part.params = this.params;
    part.refresh = this.refresh;
    part.poll = (load, seconds, until = part.signal) => this.poll(load, seconds, AbortSignal.any([part.signal, until]));
    return part;
  }

  /** Reloads all data of the page, after a change. */
  refresh = () => this.resources.forEach((resource) => resource.refresh());

  leave() {
    this.#controller.abort();
  }
}

/**
 * What the function of a page returns.
 * @typedef {object} Page
 * @property {string} title
 * @property {() => any} view
 * @property {() => string} command the equivalent command
 * @property {[string, string, (() => void)?][]} [keys] each key with its meaning and its action
 * @property {string} [parent] the address to which Escape leads
 */
