// Requests to the hub. The browser adds the cookie of the session.

/** Whether `ironhub console` serves this page, and not the hub itself. */
export const isLocal = document.documentElement.dataset.server === "local";
/** The second secret of a session of `ironhub console`. It is no key of the hub, and is useless without the cookie. */
export const TOKEN = "ironhub-token";
const TIMEOUT_SECONDS = 15;

export class ApiError extends Error {
  /** @param {number} status 0 without a response @param {string} message */
  constructor(status, message) {
    super(message);
    this.status = status;
  }

  /** Whether the hub could not answer, as opposed to refusing the request. */
  get isOutage() {
    return [0, 502, 503].includes(this.status);
  }
}

/** Builds a path with encoded ids: path`/devices/${id}`. @param {TemplateStringsArray} parts @param {...any} ids */
export function path(parts, ...ids) {
  // Browsers resolve the segments "." and "..", which are valid ids. The hub also accepts a path that is encoded as a whole.
  if (ids.some((id) => id === "." || id === "..")) return "/" + encodeURIComponent(String.raw(parts, ...ids).slice(1));
  return String.raw(parts, ...ids.map((id) => encodeURIComponent(id)));
}

/** The query of an address, without empty values. @param {Record<string, any>} values */
export function queryString(values) {
  const pairs = Object.entries(values).filter(([, value]) => value != null && value !== "" && value !== false);
  const text = pairs.map(([name, value]) => `${name}=${encodeURIComponent(value)}`).join("&");
  return text && "?" + text;
}

/**
 * @typedef {object} Options
 * @property {Record<string, any>} [query]
 * @property {any} [body] a value for JSON, or a text that is sent as it is
 * @property {Record<string, string>} [headers]
 * @property {AbortSignal} [signal]
 * @property {number} [seconds] the time limit
 * @property {boolean} [keepsNumbers] integers that JavaScript would round stay as they are for `JSON.stringify`
 */

/** Returns the JSON and the headers of a response. @param {string} method @param {string} url @param {Options} options */
export async function exchange(
  method,
  url,
  { query = {}, body, headers = {}, signal, seconds = TIMEOUT_SECONDS, keepsNumbers } = {},
) {
  const isJson = body !== undefined && typeof body !== "string";
  const request = new Request(url + queryString(query), {
    method,
    body: isJson ? JSON.stringify(body) : body,
    headers: {
      ...(isJson && { "content-type": "application/json" }),
      ...(isLocal && { [TOKEN]: localStorage.getItem(TOKEN) ?? "" }),
      ...headers,
    },
    signal: AbortSignal.any([AbortSignal.timeout(seconds * 1000), ...(signal ? [signal] : [])]),
  });
  let response, text;
  try {
    response = await fetch(request);
    text = await response.text();
  } catch {
    signal?.throwIfAborted();
    const unknown = method === "GET" ? "" : " It may have carried out the request.";
    throw new ApiError(
      0,
      `${isLocal ? "The command `ironhub console` or the hub" : "The hub"} does not answer.${unknown}`,
    );
  }
  const json = parseOrNull(text, keepsNumbers ? keepNumber : undefined);
  if (response.status === 401 && url !== "/console/session") dispatchEvent(new Event("unauthorized"));
  if (response.status === 412 && request.headers.has("if-match"))
    throw new ApiError(
      412,
      "Somebody has changed this in the meantime. Nothing was saved. Close this form, and try again.",
    );
  if (!response.ok) throw new ApiError(response.status, readError(json) ?? `The hub answers ${response.status}.`);
  return { json, headers: response.headers };
}

/** Returns the JSON of a response. @param {string} method @param {string} url @param {Options} [options] */
export async function call(method, url, options) {
  return (await exchange(method, url, options)).json;
}

/** Older browsers have no `source`. @param {string} _name @param {any} value @param {{source?: string}} [context] */
function keepNumber(_name, value, context) {
  return Number.isInteger(value) && !Number.isSafeInteger(value) && context ? JSON["rawJSON"](context.source) : value;
}

/** @param {string} text @param {any} [reviver] */
function parseOrNull(text, reviver) {
  try {
    return JSON.parse(text, reviver);
  } catch {
    return null;
  }
}

/** The hub wraps its messages for the SDKs of Azure. @param {any} json */
function readError(json) {
  const text = (json?.Message ?? json?.message)?.replace(/^ErrorCode:\w+;/, "");
  return parseOrNull(text)?.message ?? text;
}

/** The condition for a change of what was read with this ETag. @param {string | null} etag */
export function ifMatch(etag) {
  return etag ? { "if-match": `"${etag.replaceAll('"', "")}"` } : {};
}

/**
 * One page of a list that continues with a token. It can be short or empty although more follow.
 * @param {string} method @param {string} url @param {Options & {size?: number, next?: string | null}} options
 */
export async function readPage(method, url, { size = 1000, next, ...options }) {
  const headers = { "x-ms-max-item-count": String(size), ...(next && { "x-ms-continuation": next }) };
  const response = await exchange(method, url, { ...options, headers });
  return { rows: response.json, next: response.headers.get("x-ms-continuation") };
}

/** Reads pages until it has `size` rows or the list ends. @type {typeof readPage} */
export async function readRows(method, url, { size, next, ...options }) {
  const rows = [];
  do {
    const page = await readPage(method, url, { ...options, size: Math.min(1000, size - rows.length), next });
    rows.push(...page.rows);
    next = page.next;
  } while (next && rows.length < size);
  return { rows, next };
}

/**
 * The same for a list whose pages have a fixed size, and start `after` the key of a row.
 * @param {string} url @param {(row: any) => string} keyOf @param {Parameters<typeof readPage>[2]} options
 */
export async function readAfter(url, keyOf, { size, next, query, signal }) {
  const rows = [];
  do {
    const page = await call("GET", url, { query: { ...query, after: next }, signal });
    rows.push(...page.value);
    next = page.next;
  } while (next && rows.length < size);
  return { rows: rows.slice(0, size), next: rows.length > size ? keyOf(rows[size - 1]) : next };
}

/** Returns null if the record does not exist. @param {string} url @param {AbortSignal} signal */
export function readOptional(url, signal) {
  return call("GET", url, { signal }).catch((error) => (error.status === 404 ? null : Promise.reject(error)));
}

/** One page of a query. A count can read the whole registry. @param {string} query @param {Parameters<typeof readPage>[2]} options */
export function runQuery(query, options) {
  return readPage("POST", "/devices/query", { body: { query }, seconds: 300, ...options });
}

/** @param {string} condition @param {AbortSignal} signal @returns {Promise<number>} */
export async function countRows(condition, signal, source = "devices") {
  return (
    (
      await runQuery(`SELECT COUNT() AS n FROM ${source}${condition === "true" ? "" : ` WHERE ${condition}`}`, {
        signal,
      })
    ).rows[0]?.n ?? 0
  );
}

/** Signs a SAS token in the browser. @param {string} resource @param {string} key in base64 @param {number} expiry in Unix seconds */
export async function signToken(resource, key, expiry) {
  const bytes = Uint8Array.from(atob(key), (char) => char.charCodeAt(0));
  const secret = await crypto.subtle.importKey("raw", bytes, { name: "HMAC", hash: "SHA-256" }, false, ["sign"]);
  const scope = encodeURIComponent(resource);
  const signature = await crypto.subtle.sign("HMAC", secret, new TextEncoder().encode(`${scope}\n${expiry}`));
  const text = btoa(String.fromCharCode(...new Uint8Array(signature)));
  return `SharedAccessSignature sr=${scope}&sig=${encodeURIComponent(text)}&se=${expiry}`;
}
