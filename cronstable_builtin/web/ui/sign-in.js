// The dialog that signs in and out.

import { showDialog } from "./dialogs.js";
import { h } from "./dom.js";

const HELP =
  "Enter a token from web.authToken or web.authTokens. It is kept in this tab only, unless you let the browser " +
  "remember it until you sign out.";

/** Resolves to {token, remember}, to "sign out", or to null. `refused` is true if the last token was wrong. */
export function askToken(node, { refused, signedInAs, isRemembered }) {
  // A password manager saves a password under a user name.
  const user = h("input", { name: "username", autocomplete: "username", value: "cronstable", hidden: true });
  const token = h("input", {
    id: "token",
    name: "password",
    type: "password",
    autofocus: true,
    required: true,
    autocomplete: "current-password",
    "aria-describedby": "token-help",
  });
  const remember = h("input", { type: "checkbox", checked: isRemembered });
  return showDialog({
    title: signedInAs ? `Signed in as ${signedInAs}` : "This node requires a token",
    body: [
      refused ? h("p", { class: "error", role: "alert" }, "That token was not accepted.") : null,
      user,
      h("label", { for: "token" }, `Token for ${node}`),
      token,
      h("label", { class: "check" }, remember, "Remember this device"),
      h("p", { id: "token-help", class: "dim" }, HELP),
    ],
    yes: "Sign in",
    no: "Not now",
    better: signedInAs && { text: "Sign out", value: "sign out" },
    answer: () => (token.value.trim() ? { token: token.value.trim(), remember: remember.checked } : null),
  });
}
