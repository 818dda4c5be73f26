// An OpenID provider on loopback. Arguments: its port, the console's URL, and a JSON file that the test
// changes while it runs: {groups: {NAME: [GROUP]}, secret, seconds}.

import { generateKeyPairSync } from "node:crypto";
import { readFileSync } from "node:fs";
import Provider from "oidc-provider";

const [port, consoleUrl, file] = process.argv.slice(2);
const state = () => JSON.parse(readFileSync(file, "utf8"));
const key = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
const browserClient = {
  grant_types: ["authorization_code", "refresh_token"],
  redirect_uris: [consoleUrl, `${consoleUrl}?other`],
  post_logout_redirect_uris: [consoleUrl],
};
const service = { grant_types: ["client_credentials"], redirect_uris: [], response_types: [] };

const provider = new Provider(`http://127.0.0.9:${port}`, {
  jwks: { keys: [key] },
  clients: [
    { client_id: "console", client_secret: state().secret, ...browserClient },
    { client_id: "public", token_endpoint_auth_method: "none", ...browserClient },
    { client_id: "app", client_secret: "plain", ...service },
    { client_id: "tool", client_secret: state().secret, ...service },
  ],
  // Like Okta, it sends these claims only from its UserInfo endpoint.
  claims: { profile: ["groups"] },
  findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, groups: state().groups[sub] }) }),
  extraTokenClaims: (_, token) => ({ groups: state().groups[token.clientId] }),
  issueRefreshToken: () => true,
  rotateRefreshToken: true,
  pkce: { required: () => true },
  ttl: { ClientCredentials: () => state().seconds, IdToken: () => state().seconds },
  features: {
    clientCredentials: { enabled: true },
    resourceIndicators: {
      defaultResource: (_, client) => (client.redirectUris.length ? undefined : "urn:highwater"),
      getResourceServerInfo: () => ({ scope: "", audience: "highwater", accessTokenFormat: "jwt" }),
    },
  },
});

// A correct provider sends no ID token for another audience, so this one can be told to.
const { issue } = provider.IdToken.prototype;
provider.IdToken.prototype.issue = function (options) {
  const { audience } = state();
  if (audience) this.client = Object.create(this.client, { clientId: { value: audience } });
  return issue.call(this, options);
};
provider.on("grant.success", (context) => console.log("granted", context.oidc.params.grant_type));
provider.listen(port, "127.0.0.9", () => console.log("listening"));
process.on("SIGTERM", () => process.exit(0));
