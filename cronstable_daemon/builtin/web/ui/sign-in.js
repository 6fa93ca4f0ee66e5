// The dialog that signs in and out, and the page for a caller who may see nothing.

import { showDialog } from "./dialogs.js";
import { h, renderButton, renderHint, renderMessage } from "./dom.js";
import { capitalize } from "./format.js";

const HELP =
  "Paste a token of web.authToken or web.authTokens. `cronstable init` writes one to `cronstable.token`, beside " +
  "the configuration. Only this tab keeps it, unless you remember the device.";

/** Return what takes the place of the views while the model is not open. `signIn` opens the dialog. */
export function renderObstacle({ locked, rights, contact }, signIn) {
  const render = (text, ...more) => h("div", { class: "empty" }, h("p", {}, text), more);
  const button = renderButton(null, "Enter a token", signIn, { class: "primary" });
  if (locked) return render("You are not signed in.", button);
  if (rights.mayView) return render(contact.isDenied ? "Nothing can be shown until access is granted." : "Loading…");
  const remedy = renderHint("Start a job with ", h("code", {}, "cronstable run JOB"), ", or use another token.");
  return render(`The dashboard needs a token with the scope view. ${rights.describe()}`, remedy, button);
}

/** Return what takes the place of a job's buttons. */
export function renderRefusal({ maySignIn, refusal }, signIn) {
  return maySignIn ? renderButton(null, capitalize(refusal), signIn) : renderHint(`${capitalize(refusal)}.`);
}

/** Say who is signed in, if a proxy adds the token. */
export function showProxyUser(rights) {
  const body = [h("p", {}, rights.describe()), renderHint("A proxy adds this token to your requests. Sign out there.")];
  return showDialog({ title: `Signed in as ${rights.name}`, body, yes: "Close", no: null });
}

/** Resolves to {token, remember}, to "sign out", or to null.
 *
 * `refusal` says what was wrong with the last token. `rights` are those of the current token, or null. */
export function askToken(node, { refusal, rights, hasToken, isRemembered }) {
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
    title: rights ? `Signed in as ${rights.name}` : "Sign in",
    body: [
      refusal && h("p", { class: "error", role: "alert" }, refusal),
      rights && h("p", {}, rights.describe()),
      user,
      h("label", { for: "token" }, `Token for ${node}`),
      token,
      h("label", { class: "check" }, remember, "Remember this device"),
      h("p", { id: "token-help", class: "dim" }, renderMessage(HELP)),
    ],
    yes: "Sign in",
    no: "Not now",
    better: hasToken && { text: "Sign out", value: "sign out" },
    answer: () => (token.value.trim() ? { token: token.value.trim(), remember: remember.checked } : null),
  });
}
