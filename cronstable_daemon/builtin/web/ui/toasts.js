// The messages at the bottom of the page, which say what a command is doing or has done.

import { h, renderButton, renderIcon, setText } from "./dom.js";

const PROGRESS_AFTER_MS = 300;

/** Show a message. An "error" stays longer. A "doubt" about a command's effect stays until it is closed. */
export function showToast(text, kind = "ok") {
  const toast = h("p", { class: `toast ${kind}` }, renderIcon(kind === "ok" ? "ok" : "warn"), text);
  const close = () => toast.remove();
  if (kind === "doubt") toast.append(renderButton("close", "Close", close, { iconOnly: true, quiet: true }));
  else setTimeout(() => toast.remove(), kind === "error" ? 10_000 : 4_000);
  document.getElementById("toasts").append(toast);
}

export function showFailure(subject, error) {
  const isInDoubt = error.status === 0 || error.status >= 500;
  showToast(`${subject}: ${describeFailure(error)}`, isInDoubt ? "doubt" : "error");
}

export function describeFailure({ status, message }) {
  return status === 0 ? `${message}; the command may have taken effect` : message;
}

/** Show `text` until `request` is answered, and return the answer. */
export async function showProgress(text, request) {
  const toast = h("p", { class: "toast" }, renderIcon("waiting"), text);
  const timer = setTimeout(() => document.getElementById("toasts").append(toast), PROGRESS_AFTER_MS);
  return request.finally(() => {
    clearTimeout(timer);
    toast.remove();
  });
}

/** Show the progress of a plan, with a button that stops the `work`, and return the result of `carryOut`.
 *
 * `carryOut` gets a function that takes the text of the progress. */
export async function showStoppable(work, carryOut) {
  const text = h("span");
  const stop = () => {
    work.isStopped = true;
    setText(text, "Stopping…");
    button.setAttribute("aria-disabled", "true");
  };
  const button = renderButton(null, "Stop", stop);
  const toast = h("p", { class: "toast" }, renderIcon("waiting"), text, button);
  document.getElementById("toasts").append(toast);
  try {
    return await carryOut((progress) => work.isStopped || setText(text, `${progress}. Keep this page open.`));
  } finally {
    work.isStopped = true; // After an error in one queue, the others must not go on unseen.
    toast.remove();
  }
}
