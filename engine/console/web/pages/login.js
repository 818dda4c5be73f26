// Logging in with a password, a token or single sign-on, and logging out.

import { get, send } from "../api.js";
import { failure, h } from "../dom.js";
import { dialog, form, input } from "../forms.js";
import { saveToken } from "../token.js";

/** @type {Child} */
let rejection = null;

/** @param {Record<string, unknown>} response Its `url` is at the provider. */
function proceed({ url }) {
  rejection = null;
  if (url) location.assign(String(url));
  else dispatchEvent(new Event("session"));
}

/** Passes the provider's redirect to the node, and returns to the page at which the login began. */
export async function finishSingleSignOn() {
  const { state, code, iss, error, error_description } = Object.fromEntries(
    new URLSearchParams(location.search),
  );
  if (state === undefined) return;
  history.replaceState(null, "", location.pathname + (sessionStorage.getItem("page") ?? ""));
  const cause = error && `${error} ${error_description ?? ""}`;
  rejection = await send("POST", "session", { state, code, iss, error: cause }).then(() => null, failure);
}

/** For a console without a login. */
export function askForToken() {
  const content = [
    h(
      "p",
      {},
      "Records and changes need this node's token. Each start has a new one. It is in the URL that the " +
        "node printed, and in the file console-token of its data directory.",
    ),
    input("Token or URL", "token", { type: "password", required: true }),
  ];
  dialog("Enter token", content, "Use token", async ({ token }) => {
    if (!saveToken(token ?? "")) throw new Error("A token has 32 hexadecimal digits.");
    if ((await get("session")).needs_token) throw new Error("This is not the node's present token.");
    dispatchEvent(new Event("session"));
    return null;
  });
}

export function logOut() {
  return send("DELETE", "session").then(proceed, proceed);
}

/** @param {boolean} hasSingleSignOn */
export function loginPage(hasSingleSignOn) {
  const fields = [
    input("User", "user", { autocomplete: "username" }),
    input("Password", "password", { type: "password", autocomplete: "current-password" }),
    input("Or an OAuth token", "token", { type: "password" }),
  ];
  return [
    h("h1", {}, "Log in"),
    rejection,
    hasSingleSignOn && [
      form([], "Log in with single sign-on", () => {
        sessionStorage.setItem("page", location.hash);
        return send("POST", "sso").then(proceed);
      }),
      h("h2", {}, "With credentials"),
    ],
    form(fields, "Log in", ({ token, ...password }) =>
      send("POST", "session", token ? { token: token.trim() } : password).then(proceed),
    ),
  ];
}
