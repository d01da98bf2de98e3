// Keeps a form from overwriting what somebody else has changed since it was opened.

import { call, exchange, ifMatch } from "./api.js";
import { createPatch, leaves, overlaps } from "./twin.js";

const ATTEMPTS_MAX = 3;

/** Fails if `patch` changes a value that differs between `shown` and `current`. @param {any} shown @param {any} current @param {any} patch */
function checkConflicts(shown, current, patch) {
  const own = [...leaves(patch).keys()];
  const changed = [...leaves(createPatch(shown, current)).keys()].filter((path) =>
    own.some((it) => overlaps(path, it)),
  );
  if (changed.length)
    throw new Error(
      `Somebody has changed ${changed.map((path) => `\`${path}\``).join(", ")} in the meantime. Nothing was saved. Close this form, and try again.`,
    );
}

/**
 * Sends a merge patch unless it has a conflict. The ETag covers the time between the check and the change.
 * @param {string} url @param {any} shown @param {any} patch
 * @param {{method?: string, body?: any, seconds?: number, read?: () => Promise<{json: any, etag: string | null}>}} options `body` if it differs from `patch`
 */
export async function patchUnchanged(
  url,
  shown,
  patch,
  { method = "PATCH", body = patch, seconds, read = () => readTagged(url) } = {},
) {
  for (let attempt = 1; ; attempt++) {
    const { json, etag } = await read();
    checkConflicts(shown, json, patch);
    try {
      return await call(method, url, { body, seconds, headers: ifMatch(etag) });
    } catch (error) {
      if (error.status !== 412 || attempt === ATTEMPTS_MAX) throw error;
    }
  }
}

/** Puts a record unless it exists. @param {string} url @param {string} refusal @param {{body: any, seconds?: number}} options */
export function createNew(url, refusal, options) {
  return call("PUT", url, { ...options, headers: { "if-none-match": "*" } }).catch((error) => {
    throw error.status === 412 ? new Error(refusal) : error;
  });
}

/** @param {string} url */
export async function readTagged(url) {
  const { json, headers } = await exchange("GET", url);
  return { json, etag: json.etag ?? headers.get("etag") };
}

/** Changes settings. Both objects have keys such as `events.retention_hours`. @param {any} shown @param {any} changes @param {number} [seconds] */
export function patchSettings(shown, changes, seconds) {
  const read = async () => {
    const { json, etag } = await readTagged("/settings");
    const values = Object.keys(shown).map((key) => [key, key.split(".").reduce((it, name) => it?.[name], json)]);
    return { json: Object.fromEntries(values), etag };
  };
  return patchUnchanged("/settings", shown, changes, { seconds, read });
}
