// Modal dialogs. The native <dialog> element traps the focus and closes on Escape.

import { h, renderButton, renderMessage, setChildren, setText } from "./dom.js";
import { capitalize } from "./format.js";
import { showToast } from "./toasts.js";

const MAX_NAMED_JOBS = 10;

/** What `send` returns to open its dialog again without an error, as after a declined question. */
export const ASK_AGAIN = Symbol("ask again");

let dismissals = 0; // the calls of `closeDialogs`

/** Show a dialog. Resolves to the result of `answer` if it is confirmed, or to null if it is dismissed.
 *
 * With `cautious`, the focus starts on the `no` button, so that a repeated Enter confirms nothing.
 * `better` is a choice that is recommended over `yes`. It has an `icon`, a `text`, and the `value` to resolve to.
 * `send` gets the answer. If it returns the text of a failure, the dialog opens again with that text and its values.
 * `watch` is a JobWatch, whose changes the dialog names. `redraw` is called at the start and after each change. */
export async function showDialog({ send, watch, redraw, ...question }) {
  const { dialog, error, changes, readResult } = createDialog(question);
  const dismissalsBefore = dismissals;
  const update = () => {
    setText(changes, watch?.describeChanges() ?? "");
    changes.hidden = !changes.textContent;
    redraw?.();
  };
  for (;;) {
    const whileOpen = new AbortController();
    update();
    watch?.follow(update, whileOpen.signal);
    await keepOpen(dialog);
    whileOpen.abort();
    const result = readResult();
    if (!send || result === null || result === question.better?.value) return result;
    const failure = await send(result);
    if (!failure) return result;
    error.hidden = failure === ASK_AGAIN;
    if (dismissals !== dismissalsBefore) {
      // The person has left the page that the dialog belongs to.
      if (!error.hidden) showToast(`${question.title} ${capitalize(failure)}`, "doubt");
      return null;
    }
    if (!error.hidden) setChildren(error, renderMessage(`${capitalize(failure)}.`));
  }
}

/** Dismiss all dialogs, also one that waits for the answer to its command. */
export function closeDialogs() {
  dismissals += 1;
  for (const dialog of document.querySelectorAll("dialog[open]")) dialog.close();
}

window.addEventListener("popstate", closeDialogs);

/** Return the `dialog`, its places for an `error` and `changes`, and `readResult`, which tells how it was closed. */
function createDialog({ title, body, yes, no = "Cancel", danger, cautious, better, answer = () => true }) {
  let result = null;
  const end = (value) => {
    result = value;
    dialog.close();
  };
  const submit = (event) => {
    event.preventDefault();
    const value = answer();
    if (value !== null) end(value);
  };
  const noButton = no && renderButton(null, no, () => end(null), { quiet: true, autofocus: cautious });
  const betterButton = better && renderButton(better.icon, better.text, () => end(better.value), { class: "primary" });
  const yesButton = h("button", { type: "submit", class: danger ? "danger" : !better && "primary" }, yes);
  const error = h("p", { class: "error", role: "alert", hidden: true });
  const changes = h("p", { class: "note", role: "alert", hidden: true });
  const form = h(
    "form",
    { method: "post", on: { submit } },
    h("h2", { id: "dialog-title" }, title),
    h("div", { class: "dialog-body" }, error, changes, body),
    h("div", { class: "buttons" }, noButton, betterButton, yesButton),
  );
  const dialog = h("dialog", { "aria-labelledby": "dialog-title" }, form);
  const readResult = () => {
    const value = result;
    result = null; // Escape sets no result.
    return value;
  };
  return { dialog, error, changes, readResult };
}

/** Open a dialog, and resolve once it has closed. */
async function keepOpen(dialog) {
  const previousFocus = document.activeElement;
  document.body.append(dialog);
  dialog.showModal();
  (dialog.querySelector("[autofocus]") ?? dialog.querySelector("[type=submit]")).focus();
  await new Promise((resolve) => dialog.addEventListener("close", resolve, { once: true }));
  dialog.remove();
  if (previousFocus?.isConnected) previousFocus.focus();
}

/** Return the first few `names`, and the number of the others. */
export function nameSome(names, limit = MAX_NAMED_JOBS) {
  const rest = names.length - limit;
  return names.slice(0, limit).join(", ") + (rest > 0 ? ` and ${rest} more` : "");
}

// A key, its effect, and the right that it needs.
const KEYS = [
  ["/", "search the jobs, or the open log"],
  ["1 … 9", "filter by state"],
  ["j k ↓ ↑", "next and previous job"],
  ["Enter", "open the job"],
  ["r", "run it, after a confirmation", "mayStart"],
  ["c", "cancel it", "mayControl"],
  ["p", "pause or resume it", "mayControl"],
  ["x", "select it", "mayControl"],
  ["Home End", "go to the start and the end of a log"],
  ["← → ↓ ↑", "move in the timeline"],
  ["g then j i t r c s", "go to jobs, to repair, timeline, runs, cluster, schedule"],
  ["Esc", "close the drawer or dialog"],
  ["?", "this list"],
];

export function showKeys(rights) {
  const keys = KEYS.filter(([, , right]) => !right || rights[right]);
  return showDialog({
    title: "Keys",
    body: h(
      "dl",
      { class: "keys" },
      keys.map(([key, text]) => [h("dt", {}, h("kbd", {}, key)), h("dd", {}, text)]),
    ),
    yes: "Close",
    no: null,
  });
}
