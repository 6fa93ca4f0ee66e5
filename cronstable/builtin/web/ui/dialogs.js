// Modal dialogs. The native <dialog> element traps the focus and closes on Escape.

import { h, renderButton, renderHint } from "./dom.js";
import { capitalize, renderTime } from "./format.js";
import { listRunningNodes } from "./health.js";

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

/** Ask whether to start a job on `node`, and for its parameters. Resolves to the request body, or to null.
 *
 * `earlier` is the run to repeat. Its `scheduled_at` is kept, and its parameters fill the form. */
export function askRun(job, node, earlier) {
  const [scheduledAt, given] = [earlier.scheduled_at, earlier.param_values ?? earlier.params];
  const fields = (job.params ?? []).map((param, index) => createField(param, given?.[param.name], index));
  const filled = () => fields.filter(({ input }) => input.type !== "password" || input.value);
  const params = () => Object.fromEntries(filled().map(({ name, input }) => [name, input.value]));
  return showDialog({
    title: `Run ${job.name} on ${node}?`,
    body: [
      scheduledAt ? h("p", {}, "It runs for ", renderTime(scheduledAt), ". No other job follows it.") : null,
      job.retry && !scheduledAt ? h("p", {}, "With the same parameters, it takes the place of the retry.") : null,
      h("code", { class: "block" }, job.command),
      fields.map(({ label, input, hint }) => [label, input, hint]),
    ],
    yes: "Run",
    cautious: !fields.length,
    answer: () => ({ ...(scheduledAt && { scheduledAt }), ...(fields.length && { params: params() }) }),
  });
}

function createField({ name, default: usual, choices, description, secret }, given, index) {
  const [id, value] = [`param-${index}`, secret ? "" : (given ?? usual)];
  const props = { id, autofocus: index === 0, autocomplete: "off", "aria-describedby": description && `${id}-help` };
  const options = choices?.map((choice) => h("option", { value: choice }, choice));
  // An <input> would drop line breaks. A value that is not among the choices any more selects nothing.
  const input = choices ? h("select", props, options) : h(value.includes("\n") ? "textarea" : "input", props);
  if (secret) Object.assign(input, { type: "password", placeholder: "Leave empty for the default" });
  input.value = value;
  input.required = Boolean(choices) && !choices.includes("");
  const hint = description ? h("p", { id: `${id}-help`, class: "dim" }, description) : null;
  return { name, input, hint, label: h("label", { for: id }, name) };
}

/** Ask whether to start a job beside its run on another node. `warning` is the node's explanation. */
export function askOverlap(name, warning) {
  const body = h("p", {}, `Not started yet: ${warning}.`);
  return showDialog({ title: `Start a second run of ${name}?`, body, yes: "Run anyway", danger: true, cautious: true });
}

/** Ask whether to start a job for a time that has succeeded or is in progress. `refusal` is the node's explanation. */
export function askRepeat(name, refusal) {
  const body = h("p", {}, `Not started yet: ${refusal}.`);
  return showDialog({ title: `Run ${name} for that time?`, body, yes: "Run anyway", danger: true, cautious: true });
}

/** Ask whether to start a job against an admission rule. `refusal` is the node's explanation, and ends in a remedy. */
export function askForce(name, refusal) {
  const body = h("p", {}, `${refusal.replace(/^not/, "Not").replace(/; [^;]*$/, "")}.`);
  return showDialog({ title: `Force a run of ${name}?`, body, yes: "Run anyway", danger: true, cautious: true });
}

/** Ask whether to repeat the occurrences of a dry run. With `mustForce`, the first has or may have succeeded. */
export function askRerun(name, { occurrences, warning }, mustForce) {
  const [first, ...later] = occurrences;
  const describe = ({ job, scheduled_at: at, status, detail }) => [
    `${job} for `,
    renderTime(at),
    ` (${detail ? `${status}: ${detail}` : status})`,
  ];
  const fact = first.status === "success" ? "It has already succeeded." : "It may already have succeeded.";
  const body = [
    h("p", {}, first.status === "pending" ? "The retry starts now: " : "This runs again: ", describe(first)),
    mustForce ? h("p", { class: "error" }, fact) : null,
    h("p", {}, later.length ? "These follow in order:" : "No other job follows it."),
    later.length ? h("ul", {}, later.map((each) => h("li", {}, describe(each)))) : null,
    warning ? h("p", { class: "error" }, `${capitalize(warning)}.`) : null,
  ];
  const yes = mustForce ? "Rerun anyway" : "Rerun";
  return showDialog({ title: `Rerun ${name}?`, body, yes, danger: mustForce, cautious: true });
}

/** Ask whether to cancel a job's runs. Resolves to {allNodes}, or to null. */
export function askCancel(job, node) {
  const nodes = listRunningNodes(job);
  const effect = job.runner
    ? `The ${job.runner} runner is asked to end its active runs.`
    : "Its active runs get SIGTERM, then SIGKILL after killTimeout.";
  const isPerNode = Boolean(job.nodes) && nodes.some((other) => other !== node);
  const everywhere = h("input", { type: "checkbox", checked: true });
  return showDialog({
    title: `Cancel ${job.name}?`,
    body: [
      job.runs_source && nodes.length ? h("p", {}, `It is running on ${nodes.join(", ")}.`) : null,
      nodes.length ? h("p", {}, `${effect} They are neither reported nor retried.`) : null,
      job.retry || job.queued ? h("p", {}, `Its ${job.retry ? "waiting retry" : "queued run"} is dropped.`) : null,
      job.waiting?.length ? h("p", {}, "Its waiting attempts are skipped.") : null,
      isPerNode ? h("label", {}, everywhere, ` on all nodes, not only on ${node}`) : null,
    ],
    yes: job.retry && !nodes.length ? "Cancel the retry" : "Cancel the run",
    no: "Keep it",
    danger: true,
    answer: () => ({ allNodes: isPerNode && everywhere.checked }),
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
  ["1 … 8", "filter by state"],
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
