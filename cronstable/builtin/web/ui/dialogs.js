// Modal dialogs. The native <dialog> element traps the focus and closes on Escape.

import { h, renderButton, renderHint } from "./dom.js";

/** Show a dialog. Resolves to the result of `answer` if it is confirmed, or to null if it is dismissed.
 *
 * With `cautious`, the focus starts on the `no` button, so that a repeated Enter confirms nothing. */
export function showDialog({ title, body, yes, no = "Cancel", danger = false, cautious = false, answer = () => true }) {
  return new Promise((resolve) => {
    const previousFocus = document.activeElement;
    const label = h("h2", { id: "dialog-title" }, title);
    let result = null;
    const end = () => dialog.close();
    const submit = (event) => {
      event.preventDefault();
      result = answer();
      if (result !== null) end();
    };
    const close = () => {
      dialog.remove();
      if (previousFocus?.isConnected) previousFocus.focus();
      resolve(result);
    };
    const noButton = no ? renderButton(null, no, end, { quiet: true, autofocus: cautious }) : null;
    const yesButton = h("button", { type: "submit", class: danger ? "danger" : "primary" }, yes);
    const buttons = h("div", { class: "buttons" }, noButton, yesButton);
    const form = h("form", { on: { submit } }, label, h("div", { class: "dialog-body" }, body), buttons);
    const dialog = h("dialog", { "aria-labelledby": "dialog-title", on: { close } }, form);
    document.body.append(dialog);
    dialog.showModal();
    (form.querySelector("[autofocus]") ?? form.querySelector("[type=submit]")).focus();
  });
}

const PAUSE_LENGTHS = [
  ["1 hour", 3600],
  ["4 hours", 14400],
  ["12 hours", 43200],
  ["1 day", 86400],
  ["1 week", 604800],
];

/** Ask for the length and note of a pause. Resolves to the request body, or to null. */
export function askPause(name) {
  const length = h(
    "select",
    { autofocus: true, id: "pause-length" },
    PAUSE_LENGTHS.map(([text, seconds]) => h("option", { value: seconds }, text)),
  );
  const note = h("input", { id: "pause-note", maxlength: 500, placeholder: "optional reason", autocomplete: "off" });
  return showDialog({
    title: `Pause ${name}`,
    body: [
      renderHint("Scheduled runs are skipped during the pause. You can still start the job manually."),
      h("label", { for: "pause-length" }, "For"),
      length,
      h("label", { for: "pause-note" }, "Note"),
      note,
    ],
    yes: "Pause",
    answer: () => ({
      durationSeconds: Number(length.value),
      ...(note.value.trim() ? { note: note.value.trim() } : {}),
    }),
  });
}

/** Ask for a token. Resolves to null if dismissed. `refused` is true if the last token was wrong. */
export function askToken(node, refused) {
  const token = h("input", {
    id: "token",
    type: "password",
    autofocus: true,
    required: true,
    autocomplete: "off",
    "aria-describedby": "token-help",
  });
  return showDialog({
    title: "This node requires a token",
    body: [
      refused ? h("p", { class: "error", role: "alert" }, "That token was not accepted.") : null,
      h("label", { for: "token" }, `Token for ${node}`),
      token,
      h(
        "p",
        { id: "token-help", class: "dim" },
        "Enter a token from web.authToken or web.authTokens. It is kept in this tab only, and sent to this node only.",
      ),
    ],
    yes: "Sign in",
    no: "Not now",
    answer: () => token.value.trim() || null,
  });
}

const KEYS = [
  ["/", "search"],
  ["1 … 7", "filter by state"],
  ["j k ↓ ↑", "next and previous job"],
  ["Enter", "open the job"],
  ["r", "run it, after a confirmation"],
  ["c", "cancel it"],
  ["p", "pause or resume it"],
  ["x", "select it"],
  ["g then j i c f t s", "go to jobs, incidents, cluster, fleet, timeline, schedule"],
  ["Esc", "close the drawer or dialog"],
  ["?", "this list"],
];

export function showKeys() {
  return showDialog({
    title: "Keys",
    body: h(
      "dl",
      { class: "keys" },
      KEYS.map(([key, text]) => [h("dt", {}, h("kbd", {}, key)), h("dd", {}, text)]),
    ),
    yes: "Close",
    no: null,
  });
}
