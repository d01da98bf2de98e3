// The state of a device in a few words.

import { state } from "./controls.js";
import { capital, visible } from "./format.js";
import { h } from "./render.js";

/** @param {string} cause such as wrong_key */
export function describeCause(cause) {
  return cause.replaceAll("_", " ").replace(/\b(tls|mqtt|amqp|json)\b/g, (name) => name.toUpperCase());
}

/** "Refused, wrong key". @param {{kind: string, cause: string}} trouble @param {...any} more */
export function troubleState({ kind, cause }, ...more) {
  return state(kind === "refused" ? "bad" : "warn", `${capital(kind)}, ${describeCause(cause)}`, more);
}

/** @param {any} device a twin or an identity */
export function connectionState({ status, statusReason, connectionState, trouble }) {
  if (status === "disabled")
    return state("warn", "Disabled ", statusReason && h("span.quiet", `“${visible(statusReason)}”`));
  if (trouble) return troubleState(trouble);
  return connectionState === "Connected" ? state("good", "Connected") : state("off", "Offline");
}
