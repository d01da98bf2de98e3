// Loads the devices of a search.

import { call, runQuery } from "../parts/api.js";
import { number } from "../parts/format.js";
import { findPaths, isDeviceId, oneOf, parseSearch } from "../parts/search.js";
import { hasRole, now, redraw } from "../parts/state.js";

const PAGE_ROWS = 50;
/** All that a column can show. `SELECT *` would lack the trouble. */
const MEMBERS = `deviceId, status, statusReason, statusUpdateTime, connectionState, connectionStateUpdatedTime, lastActivityTime,
  cloudToDeviceMessageCount, authenticationType, modelId, capabilities, tags, properties, configurations, trouble`;

/** The results of one search, one page at a time. The members of a page are fixed, but their rows stay current. */
export class Results {
  #controller = new AbortController();
  /** Ends the requests of the current page. */
  #page = new AbortController();
  /** @type {any[]} */
  rows = [];
  /** The start of each page up to the current one. @type {any[]} */
  starts = [null];
  /** @type {string[]} */
  names = [];
  isLoading = true;
  isList = false;
  condition = "";
  query = "";
  time = now();
  /** @type {any} */ error;
  /** @type {any} */ next;
  /** @type {any} */ search;
  /** @type {any} */ groups;
  /** @type {number} */ count;
  /** @type {number} */ milliseconds;
  /** @type {import("../parts/state.js").Resource} */ live;

  /** @param {import("../parts/state.js").Visit} visit @param {string} text @param {string[]} indexedTags */
  constructor(visit, text, indexedTags) {
    this.visit = visit;
    this.text = text;
    /** A path, after a minus for the descending order. */
    this.sort = (hasRole("operator") && visit.params.sort) || "";
    this.indexedTags = indexedTags;
    this.signal = AbortSignal.any([visit.signal, this.#controller.signal]);
    this.#attempt(() => this.#start());
  }

  stop() {
    this.#controller.abort();
  }

  /** @param {() => Promise<any>} work */
  async #attempt(work) {
    redraw();
    await work().catch((error) => {
      if (error.name !== "AbortError") [this.error, this.isLoading] = [error, false];
    });
    redraw();
  }

  async #start() {
    const start = performance.now();
    // Viewers cannot read twins, so all that they type is an id.
    this.search = parseSearch(hasRole("operator") || !this.text ? this.text : `id:${this.text}`, this.indexedTags);
    this.isList = this.search.prefix !== null && !this.sort;
    this.names = this.search.names;
    this.condition = await this.search.build(async (path) => {
      const { rows } = await this.#query(
        `SELECT ${path} AS v, COUNT() AS n FROM devices WHERE IS_STRING(${path}) GROUP BY ${path}`,
      );
      return rows.map(({ v }) => v);
    });
    this.query = `SELECT * FROM devices${this.where()}`;
    await this.#load();
    this.milliseconds = performance.now() - start;
    if (!this.next) this.count = this.rows.length;
    else if (!this.isList) await this.countAll();
    if (this.visit.params.by) await this.group(this.visit.params.by);
  }

  where() {
    return this.condition && ` WHERE ${this.condition}`;
  }

  /** @param {string} query */
  #query(query, options = {}) {
    return runQuery(query, { signal: this.signal, ...options });
  }

  /** @param {string} sort */
  reorder(sort) {
    [this.sort, this.starts] = [sort, [null]];
    this.#attempt(() => this.#start());
  }

  /** @param {number} step */
  turn(step) {
    if (this.isLoading) return;
    step > 0 ? this.starts.push(this.next) : this.starts.pop();
    this.#attempt(() => this.#load());
  }

  async #load() {
    this.#page.abort();
    this.#page = new AbortController();
    const signal = AbortSignal.any([this.signal, this.#page.signal]);
    const start = this.starts.at(-1);
    [this.isLoading, this.error, this.time] = [true, null, now()];
    if (this.isList) {
      const { prefix } = this.search;
      const list = (/** @type {AbortSignal} */ signal) =>
        call("GET", "/devices", { query: { prefix, after: start, top: PAGE_ROWS + 1 }, signal });
      // A list is cheap, so it also shows new devices.
      const load = async (/** @type {AbortSignal} */ signal) => {
        const found = prefix === "" || isDeviceId(prefix) ? await list(signal) : [];
        const rows = found.slice(0, PAGE_ROWS);
        this.rows = hasRole("operator") ? await this.#readTwins(rows, signal) : rows;
        [this.next, this.time] = [found.length > PAGE_ROWS && rows.at(-1).deviceId, now()];
        if (!this.next && start === null) this.count = this.rows.length;
        return true;
      };
      await load(signal);
      this.#keepCurrent(load, signal);
    } else {
      // The old rows stay until the first response, so that their headings and buttons keep the focus.
      let rows = [];
      this.next = start;
      const [, minus, path] = this.sort.match(/^(-?)(.*)$/s);
      const text = `SELECT ${MEMBERS}${path && `, ${path} AS sortKey`} FROM devices${this.where()}`;
      const query = { orderBy: path && `${minus}sortKey` };
      do {
        const page = await this.#query(text, { query, size: PAGE_ROWS - rows.length, next: this.next, signal });
        rows = [...rows, ...page.rows];
        [this.rows, this.next] = [rows, page.next];
        redraw();
      } while (this.next && this.rows.length < PAGE_ROWS);
      // One sorted page of several would look as if the devices in its gaps did not match.
      if (!this.sort && !start && !this.next) this.rows.sort((a, b) => (a.deviceId < b.deviceId ? -1 : 1));
      this.#keepCurrent(async (signal) => (this.rows = await this.#readTwins(this.rows, signal)), signal);
    }
    this.isLoading = false;
  }

  /** @param {(signal: AbortSignal) => Promise<any>} load @param {AbortSignal} until */
  #keepCurrent(load, until) {
    let isFresh = true;
    this.live = this.visit.poll(async (signal) => (isFresh ? !(isFresh = false) : load(signal)), 5, until);
  }

  /** Deleted devices are left out. @param {any[]} rows @param {AbortSignal} signal */
  async #readTwins(rows, signal) {
    const twins = new Map();
    for (let next = null; rows.length > 0; ) {
      const page = await this.#query(
        `SELECT ${MEMBERS} FROM devices WHERE ${oneOf(rows.map(({ deviceId }) => deviceId))}`,
        {
          next,
          signal,
          seconds: 15,
        },
      );
      page.rows.forEach((twin) => twins.set(twin.deviceId, twin));
      if (!(next = page.next)) break;
    }
    return rows.map(({ deviceId }) => twins.get(deviceId)).filter(Boolean);
  }

  countAll() {
    return this.#attempt(
      async () =>
        (this.count ??= (await this.#query(`SELECT COUNT() AS n FROM devices${this.where()}`)).rows[0]?.n ?? 0),
    );
  }

  /** Counts the results for each value of a tag or property. @param {string} name */
  group(name) {
    const groups = (this.groups = name ? { name, rows: null } : null);
    return this.#attempt(async () => {
      if (!groups) return;
      const found = [];
      for (const path of findPaths(name, this.indexedTags)) {
        const { rows } = await this.#query(
          `SELECT ${path} AS v, COUNT() AS n FROM devices${this.where()} GROUP BY ${path}`,
        );
        found.push(...rows.filter(({ v }) => v != null && typeof v !== "object"));
      }
      groups.rows = found.sort((a, b) => b.n - a.n);
    });
  }

  /** @param {string} cost the cost of reading all devices, if that takes time */
  describeWork(cost) {
    const path = this.isList ? "by id" : this.search?.index ? `index on ${this.search.index}` : cost || "no index";
    return this.milliseconds == null ? path : `${path}, ${number(Math.round(this.milliseconds))} ms`;
  }
}
