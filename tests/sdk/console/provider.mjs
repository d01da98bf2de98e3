// A certified provider of OpenID Connect. Arguments: certificate, key. People sign in with their name alone.
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import { pathToFileURL } from "node:url";

const { default: Provider } = await import(
  pathToFileURL(`${process.env.IRONHUB_SDK_CONSOLE}/node_modules/oidc-provider/lib/index.js`)
);
const GROUPS = { vera: ["staff"], otto: ["staff", "support"], olga: ["admins"], gus: ["guests"], mallory: ["admins"] };
// She has chosen the name and the address of a colleague, and the provider does not say that it has verified them.
const CHOSEN = { mallory: { email: "olga@example.net", email_verified: undefined, preferred_username: "olga" } };

const provider = new Provider("https://127.0.0.2:9443", {
  clients: [
    { client_id: "hub", client_secret: "a secret: 100%", redirect_uris: ["https://localhost/console/callback"] },
  ],
  claims: { openid: ["sub"], email: ["email", "email_verified"], profile: ["groups", "preferred_username"] },
  features: { devInteractions: { enabled: false } },
  pkce: { required: () => true },
  findAccount: (_, sub) => ({
    accountId: sub,
    claims: () => ({ sub, email: `${sub}@example.net`, email_verified: true, groups: GROUPS[sub], ...CHOSEN[sub] }),
  }),
});

// The provider's own pages for development load fonts from the internet.
async function interact(request, response) {
  const accountId = new URL(request.url, provider.issuer).searchParams.get("name");
  if (!accountId)
    return response
      .setHeader("content-type", "text/html")
      .end('<link rel="icon" href="data:,"><form><input name="name" aria-label="Name"></form>');
  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  await provider.interactionFinished(request, response, {
    login: { accountId },
    consent: { grantId: await grant.save() },
  });
}

const [cert, key] = process.argv.slice(2).map((file) => readFileSync(file));
const handle = provider.callback();
createServer({ cert, key }, (request, response) =>
  (request.url.startsWith("/interaction/") ? interact : handle)(request, response),
).listen(9443, "127.0.0.2", () => console.log("ready"));
