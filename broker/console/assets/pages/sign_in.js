// Sign-in: with the link of `ironhub console`, with OpenID Connect, or with a connection string.

import { TOKEN, call, isLocal, queryString, signToken } from "../parts/api.js";
import { failure, snippet } from "../parts/controls.js";
import { capital } from "../parts/format.js";
import { h } from "../parts/render.js";
import { app, redraw } from "../parts/state.js";

const SESSION_SECONDS = 8 * 3600;
const ERROR_COOKIE = "__Host-ironhub-error";

/** Why the last sign-in has failed. @type {Error | null} */
let error = null;

/** Exchanges the code in the address for a session, and removes it from the history. */
export async function useLink() {
  const code = location.hash.slice(1);
  if (!isLocal || !/^[0-9a-f]{32}$/.test(code)) return;
  history.replaceState(null, "", location.pathname + location.search);
  try {
    localStorage.setItem(TOKEN, (await call("POST", "/console/session", { headers: { "ironhub-code": code } })).token);
  } catch (thrown) {
    error = new Error(`${capital(thrown.message)}.`);
    redraw();
  }
}

/** The hub leaves the reason of a failed sign-in at the provider in a cookie. */
function takeProviderError() {
  const cookie = document.cookie.split("; ").find((pair) => pair.startsWith(`${ERROR_COOKIE}=`));
  if (!cookie) return;
  document.cookie = `${ERROR_COOKIE}=; Path=/; Max-Age=0; Secure`;
  error = new Error(`The sign-in has failed: ${decodeURIComponent(cookie.split("=")[1])}.`);
}

/** Only a token leaves the page, and it is valid only for signing in. @param {string} text */
async function useConnectionString(text) {
  const parts = Object.fromEntries(
    text
      .trim()
      .split(";")
      .map((part) => part.split(/=(.*)/s)),
  );
  const { HostName: host, SharedAccessKeyName: policy, SharedAccessKey: key } = parts;
  if (!host || !policy || !/^[A-Za-z0-9+/]+=*$/.test(key ?? "")) {
    throw new Error(
      "This is not the connection string of a policy. It has `HostName`, `SharedAccessKeyName` and `SharedAccessKey`.",
    );
  }
  const token = await signToken(`${host}/console`, key, Math.floor(Date.now() / 1000) + SESSION_SECONDS);
  await call("POST", "/console/session", { headers: { authorization: `${token}&skn=${encodeURIComponent(policy)}` } });
}

/** @param {() => void} onSignedIn @returns {import("../parts/state.js").Page} */
export function signIn(onSignedIn) {
  takeProviderError();
  const onsubmit = async (/** @type {any} */ event) => {
    event.preventDefault();
    const input = event.target.querySelector("input");
    const text = input.value;
    input.value = "";
    error = await useConnectionString(text).then(
      () => null,
      (thrown) => thrown,
    );
    error ? redraw() : onSignedIn();
  };
  const view = () => [
    h("h1", isLocal ? "Open the console with a new link." : `Sign in to ${app.access.hostname}`),
    error && failure(error),
    app.access.hasProvider &&
      h(
        "section",
        h(
          "a.button.primary",
          { href: `/console/login${queryString({ next: location.pathname + location.search })}`, "data-leaves": true },
          "Sign in with your organization",
        ),
      ),
    !isLocal &&
      h(
        "section",
        h(
          "form",
          { onsubmit },
          h("h2", h("label", { for: "secret" }, "Connection string of a policy")),
          h(
            "div.inline",
            h("input", {
              id: "secret",
              type: "password",
              autocomplete: "off",
              required: true,
              placeholder: "HostName=…",
            }),
            h("button", { type: "submit" }, "Sign in"),
          ),
          h("p.quiet", "Its key does not leave this page and is not stored. The session lasts eight hours."),
        ),
      ),
    h(
      "section",
      h("h2", "From a terminal"),
      h(
        "p",
        isLocal
          ? "Each link works once. This command opens the console again:"
          : "This command opens the console, already signed in:",
      ),
      snippet("ironhub console", "the command"),
    ),
  ];
  return { title: "Sign in", command: () => "ironhub console", view };
}
