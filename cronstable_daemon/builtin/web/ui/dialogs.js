// Modal dialogs. The native <dialog> element traps the focus and closes on Escape.

import { renderNodeLink } from "./address.js";
import { holdClicks } from "./clicks.js";
import { h, renderButton, renderHint, renderMessage, setChildren } from "./dom.js";
import { capitalize, formatCount, formatTime, getWord, renderDue, renderTime } from "./format.js";
import { listRunningNodes } from "./health.js";
import { describePause } from "./job/about.js";

const MAX_LISTED_SERIES = 5;
const MAX_NAMED_JOBS = 10;
const MAX_PLAN_LINES = 200;

/** Show a dialog. Resolves to the result of `answer` if it is confirmed, or to null if it is dismissed.
 *
 * With `cautious`, the focus starts on the `no` button, so that a repeated Enter confirms nothing.
 * `better` is a choice that is recommended over `yes`. It has an `icon`, a `text`, and the `value` to resolve to.
 * `send` gets the answer. If it returns the text of a refusal, the dialog opens again with that text and its values. */
export async function showDialog({ send, ...question }) {
  const { dialog, error, readResult } = createDialog(question);
  for (;;) {
    await keepOpen(dialog);
    const result = readResult();
    if (!send || result === null || result === question.better?.value) return result;
    const refusal = await send(result);
    if (!refusal) return result;
    setChildren(error, renderMessage(`${capitalize(refusal)}.`));
    error.hidden = false;
  }
}

/** Dismiss all open dialogs. */
export function closeDialogs() {
  for (const dialog of document.querySelectorAll("dialog[open]")) dialog.close();
}

/** Return the `dialog`, its place for an `error`, and `readResult`, which tells how it was last closed. */
function createDialog({ title, body, yes, no = "Cancel", danger, cautious, better, answer = () => true }) {
  let result = null;
  const end = (value) => {
    result = value;
    holdClicks(); // The event `close` comes later, and the next tap may not wait for it.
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
  const form = h(
    "form",
    { method: "post", on: { submit } },
    h("h2", { id: "dialog-title" }, title),
    h("div", { class: "dialog-body" }, error, body),
    h("div", { class: "buttons" }, noButton, betterButton, yesButton),
  );
  const dialog = h("dialog", { "aria-labelledby": "dialog-title" }, form);
  const readResult = () => {
    const value = result;
    result = null; // Escape sets no result.
    return value;
  };
  return { dialog, error, readResult };
}

/** Open a dialog, and resolve once it has closed. */
async function keepOpen(dialog) {
  const previousFocus = document.activeElement;
  document.body.append(dialog);
  dialog.showModal();
  holdClicks();
  (dialog.querySelector("[autofocus]") ?? dialog.querySelector("[type=submit]")).focus();
  await new Promise((resolve) => dialog.addEventListener("close", resolve, { once: true }));
  dialog.remove();
  if (previousFocus?.isConnected) previousFocus.focus();
}

/** Return the `elements` of a field for an optional reason, and `read`, which returns its part of a request body. */
function createReasonField() {
  const input = h("input", { id: "action-reason", maxlength: 500, autocomplete: "off" });
  return {
    elements: [h("label", { for: "action-reason" }, "Reason (optional)"), input],
    read: () => (input.value.trim() ? { reason: input.value.trim() } : {}),
  };
}

/** Ask whether to start a job on `node`, and for its parameters. `send` gets the request body. It may resolve to "rerun".
 *
 * `earlier` is the run to repeat. Its `scheduled_at` is kept, and its parameters fill the form.
 * `undone` is a series whose rerun is offered first, or null. */
export function askRun(job, node, earlier, undone, send) {
  const mustForce = earlier.outcome === "unknown";
  const [scheduledAt, given] = [earlier.scheduled_at, earlier.param_values ?? earlier.params];
  const fields = (job.params ?? []).map((param, index) => createField(param, given?.[param.name], index));
  const filled = () => fields.filter(({ input }) => input.type !== "password" || input.value);
  const params = () => Object.fromEntries(filled().map(({ name, input }) => [name, input.value]));
  const reason = createReasonField();
  return showDialog({
    title: `Run ${job.name} on ${node}?`,
    body: [
      undone ? renderRerunOffer(undone) : null,
      scheduledAt ? h("p", {}, "It runs for ", renderTime(scheduledAt), ". No other job follows it.") : null,
      job.parents ? h("p", {}, `A manual run does not wait for ${job.parents.join(", ")}.`) : null,
      job.retry && !scheduledAt ? h("p", {}, "With the same parameters, it takes the place of the retry.") : null,
      h("code", { class: "block" }, job.command),
      fields.map(({ label, input, hint }) => [label, input, hint]),
      mustForce ? renderForce("The earlier run was interrupted. It may already have succeeded.") : null,
      reason.elements,
    ],
    yes: undone ? "Start a new run" : mustForce ? "Run anyway" : "Run",
    better: undone && { icon: "again", text: "Rerun…", value: "rerun" },
    danger: mustForce,
    cautious: !fields.length || Boolean(undone),
    send,
    answer: () => ({
      ...(scheduledAt && { scheduledAt }),
      ...(fields.length && { params: params() }),
      ...reason.read(),
    }),
  });
}

function renderRerunOffer({ job, first, timezone, text, repair }) {
  const subject = repair.job === job ? "it" : `${repair.job} and then this job`;
  return h(
    "div",
    { class: "note" },
    h("p", {}, h("b", {}, renderDue(first, timezone)), ` ${text}.`),
    h("p", {}, `Rerun repeats ${subject} for that time. A new run has no scheduled time, and repairs nothing.`),
  );
}

function renderWarning(text) {
  return text ? h("p", { class: "error" }, renderMessage(`${capitalize(text)}.`)) : null;
}

/** Return a warning that work may be done twice, and a box without which the dialog cannot be confirmed. */
function renderForce(warning) {
  const box = h("input", { type: "checkbox", required: true });
  const label = h("label", { class: "check" }, box, "Force it, even if the work is done twice");
  return h("div", { class: "note" }, h("p", {}, h("b", {}, warning)), label);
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

/** Say where a job can be started, because this node never leads. `members` are the nodes that can. */
export function showStartNodes(name, members) {
  const renderNode = (member) => h("li", {}, member.address ? renderNodeLink(member, member.node) : member.node);
  const remedy = members.length ? "Start it on one of these nodes:" : "No node that can start it is known to be up.";
  const body = [
    h("p", {}, `It follows the leader, and this node never leads. ${remedy}`),
    h("ul", {}, members.map(renderNode)),
  ];
  return showDialog({ title: `${name} cannot start on this node`, body, yes: "Close", no: null });
}

/** Ask whether to start a job against the node's `refusal`. */
export function askAnyway(title, refusal) {
  const body = h("p", {}, `${capitalize(refusal)}.`);
  return showDialog({ title, body, yes: "Run anyway", danger: true, cautious: true });
}

/** Ask whether to repeat the occurrences of a dry run. `send` gets {reason}.
 *
 * With `repeats`, the first has or may have succeeded. */
export function askRerun(name, { node, occurrences, spared = [], warning, repeats: mustForce }, jobs, send) {
  const [first, ...later] = occurrences;
  const nameStatus = (outcome) => (outcome === "pending" ? "waiting" : getWord({ outcome }));
  const describe = ({ job, scheduled_at: at, status, detail, text }) => [
    `${job} for `,
    renderDue(at, jobs.get(job)?.timezone),
    ` (${text ?? [nameStatus(status), detail].filter(Boolean).join(": ")})`,
  ];
  const doubt = first.standing === "left_out" ? "It was dismissed." : "It may already have succeeded.";
  const fact = first.status === "success" ? "It has already succeeded." : doubt;
  const reason = createReasonField();
  const body = [
    h("p", {}, first.status === "pending" ? "The retry starts now: " : "This runs again: ", describe(first)),
    h("p", {}, later.length ? "These follow in order:" : warning ? "" : "No other job follows it."),
    later.length
      ? h(
          "ul",
          {},
          later.map((each) => h("li", {}, describe(each))),
        )
      : null,
    spared.map((each) => h("p", { class: "dim" }, "Not rerun: ", describe(each))),
    renderWarning(warning),
    mustForce ? renderForce(fact) : null,
    reason.elements,
  ];
  const yes = mustForce ? "Rerun anyway" : "Rerun";
  const title = `Rerun ${nameJob({ job: name, node })}?`;
  return showDialog({ title, body, yes, danger: mustForce, cautious: true, answer: reason.read, send });
}

/** Show the answer of GET /audit/repair-plan, and ask whether to carry it out. Resolves to {reason}, or to null. */
export function askReruns(plan) {
  const planned = plan.queues.flat(2).sort((a, b) => a.rerun.scheduledAt.localeCompare(b.rerun.scheduledAt));
  const notes = renderPlanNotes(plan);
  if (!planned.length) return showDialog({ title: "Nothing can be rerun", body: notes, yes: "Close", no: null });
  const { elements, read } = createReasonField();
  return showDialog({
    title: `Rerun ${formatCount(planned.length, "occurrence")}?`,
    body: [h("p", {}, "The oldest come first, and their children follow:"), renderPlan(planned), ...notes, elements],
    yes: "Rerun",
    cautious: true,
    answer: read,
  });
}

/** Show the answer of GET /audit/confirm-plan, and ask for the period. Resolves to {queues, reason}, or to null. */
export function askConfirmations(plan) {
  const times = [...new Set(plan.queues.flat().map(({ first }) => first))].sort();
  const notes = renderPlanNotes(plan);
  if (!times.length) return showDialog({ title: "Nothing can be confirmed", body: notes, yes: "Close", no: null });
  const list = h("div");
  const isChosen = ({ first }) => from.value <= first && first <= to.value;
  const choose = () => plan.queues.map((queue) => queue.filter(isChosen));
  const draw = () => {
    const chosen = choose().flat();
    chosen.sort((a, b) => a.first.localeCompare(b.first));
    to.setCustomValidity(chosen.length ? "" : "The period ends before it begins.");
    list.replaceChildren(
      h("p", {}, `This confirms ${formatCount(chosen.length, "occurrence")}, parents first:`),
      renderPlan(chosen.map((each) => ({ ...each, reason: each.text }))),
    );
  };
  const renderOptions = () => times.map((at) => h("option", { value: at }, formatTime(at)));
  const from = h("select", { id: "confirm-from", on: { change: draw } }, renderOptions());
  const to = h("select", { id: "confirm-to", on: { change: draw } }, renderOptions());
  to.value = times.at(-1);
  draw();
  const reason = h("input", { id: "confirm-reason", maxlength: 300, autocomplete: "off" });
  return showDialog({
    title: "Has this work succeeded?",
    body: [
      h("p", {}, "Check it first. Blocked children in a run-all chain then start, unless they may have run."),
      [h("label", { for: from.id }, "From"), from, h("label", { for: to.id }, "To"), to],
      [h("label", { for: reason.id }, "What you have checked (optional)"), reason],
      list,
      notes,
    ],
    yes: "Confirm as succeeded",
    cautious: true,
    answer: () => ({ queues: choose(), reason: reason.value.trim() }),
  });
}

function renderPlan(items) {
  const renderItem = ({ first, last, rerun, reason, ...each }) => [
    [h("b", {}, nameJob(each)), " for ", renderDue(first, each.timezone)],
    first !== last && [" to ", renderDue(last, each.timezone)],
    rerun && rerun.job !== each.job && `, after a rerun of ${rerun.job}`,
    reason && [": ", renderMessage(reason)],
  ];
  const shown = items.slice(0, MAX_PLAN_LINES).map((each) => h("li", {}, ...renderItem(each)));
  return h("ul", {}, shown, items.length > shown.length && h("li", {}, `and ${items.length - shown.length} more`));
}

function renderPlanNotes({ left_out: leftOut, problems }) {
  return [
    ...(leftOut.length ? [h("p", {}, "Not included:"), renderPlan(leftOut)] : []),
    ...problems.map((text) => h("p", { class: "error" }, `The list is incomplete: ${text}.`)),
  ];
}

function nameJob({ job, node }) {
  return node ? `${job} on ${node}` : job;
}

/** Ask why the occurrences of a dry run are given up. `who` is the user's label. `send` gets {reason}. */
export function askDismiss(name, { dismissed, count, blocks, warning }, { who, zone, send }) {
  const renderSeries = ({ first, last, count: length, text }) => {
    const end = length > 1 ? [" to ", renderDue(last, zone)] : null;
    return h("li", {}, renderDue(first, zone), end, ` (${text})`);
  };
  const more = dismissed.length - MAX_LISTED_SERIES;
  const facts = [
    h("p", {}, "This work is given up. Nothing runs, and it is no longer to repair:"),
    h("ul", {}, dismissed.slice(0, MAX_LISTED_SERIES).map(renderSeries), more > 0 && h("li", {}, `and ${more} more`)),
    blocks.length ? h("p", {}, `What it blocks is given up with it: ${blocks.join(", ")}.`) : null,
    renderHint("A forced rerun can still do the work."),
  ];
  return askReason(`Dismiss ${formatCount(count, "occurrence")} of ${name}?`, facts, warning, who, send);
}

/** Like `askDismiss`, for a job's incident. */
export function askDismissIncident(name, { incident, warning }, { who, send }) {
  const facts = [
    incident && h("p", {}, renderMessage(`${capitalize(incident)}.`)),
    h("p", {}, "This ends the alert, and a job that is held runs again at its next time. No occurrence is given up."),
  ];
  return askReason(`Dismiss the failure of ${name}?`, facts, warning, who, send);
}

function askReason(title, facts, warning, who, send) {
  const props = { id: "dismiss-reason", autofocus: true, required: true, maxlength: 300, autocomplete: "off" };
  const reason = h("input", { ...props, pattern: ".*\\S.*", "aria-describedby": "dismiss-help" });
  const record = `The history keeps the reason${who ? `, under the name ${who}` : ""}.`;
  return showDialog({
    title,
    body: [
      facts,
      renderWarning(warning),
      h("label", { for: "dismiss-reason" }, "Reason"),
      reason,
      h("p", { id: "dismiss-help", class: "dim" }, record),
    ],
    yes: "Dismiss",
    send,
    answer: () => ({ reason: reason.value.trim() }),
  });
}

/** Ask whether the occurrence of a dry run has succeeded. `who` is the user's label. `send` gets {reason}. */
export function askConfirm(name, { dismissed: [{ first, text }], blocks, warning }, { who, zone, send }) {
  const reason = h("input", { id: "confirm-reason", autofocus: true, maxlength: 300, autocomplete: "off" });
  return showDialog({
    title: `Has ${name} succeeded?`,
    body: [
      h("p", {}, renderDue(first, zone), ` (${text})`),
      h("p", {}, `Check its work first. It then counts as ok${who ? `, in the name of ${who}` : ""}.`),
      blocks.length ? h("p", {}, `What it blocks then starts: ${blocks.join(", ")}.`) : null,
      renderWarning(warning),
      h("label", { for: "confirm-reason" }, "What you have checked (optional)"),
      reason,
    ],
    yes: "Confirm as succeeded",
    send,
    answer: () => ({ reason: reason.value.trim() }),
  });
}

/** Ask whether to cancel the runs that the entry `job` lists. Resolves to {allNodes, reason}, or to null. */
export function askCancel(job, node) {
  const nodes = listRunningNodes(job);
  const effect = job.runner
    ? `The ${job.runner} runner is asked to end this work.`
    : "The command gets SIGTERM, then SIGKILL after killTimeout.";
  const isPerNode = Boolean(job.nodes) && nodes.some((other) => other !== node);
  const renderRun = ({ run_id: run, node: place, started_at: start }) =>
    h("li", {}, "Run ", h("code", {}, run), job.runs_source && ` on ${place}`, ", started ", renderTime(start));
  const everywhere = h("input", { type: "checkbox", checked: true });
  const reason = createReasonField();
  return showDialog({
    title: `Cancel ${job.name}?`,
    body: [
      job.running_on && h("ul", {}, job.running_on.map(renderRun)),
      nodes.length ? h("p", {}, `${effect} A cancelled run is neither reported nor retried.`) : null,
      job.retry || job.queued ? h("p", {}, `Its ${job.retry ? "waiting retry" : "queued run"} is dropped.`) : null,
      job.waiting?.length ? h("p", {}, "Its waiting attempts are cancelled.") : null,
      isPerNode ? h("label", {}, everywhere, ` on all nodes, not only on ${node}`) : null,
      reason.elements,
    ],
    yes: job.retry && !nodes.length ? "Cancel the retry" : "Cancel the run",
    no: "Keep it",
    danger: true,
    cautious: true,
    answer: () => ({ allNodes: isPerNode && everywhere.checked, ...reason.read() }),
  });
}

const PAUSE_LENGTHS = [
  ["1 hour", 3600],
  ["4 hours", 14400],
  ["12 hours", 43200],
  ["1 day", 86400],
  ["1 week", 604800],
];

/** Ask for the length and note of a pause. `send` gets the request body.
 *
 * `blocked` is the promise of a text that names the jobs that stop too. `present` is a job that has a pause. */
export function askPause(name, blocked, mayProtect, present, send) {
  const fields = createLengthFields();
  const protect = h("input", { type: "checkbox", id: "pause-protect" });
  const protectText = "Protect it, so that a limited token cannot shorten or resume it";
  const children = h("div", { role: "status" });
  blocked.then((text) => text && children.append(h("p", { class: "note" }, `This also stops ${text}.`)));
  return showDialog({
    title: `Pause ${name}`,
    body: [
      renderHint("Scheduled runs are skipped during the pause. You can still start the job manually."),
      present ? renderPresentPause(present) : null,
      children,
      fields.elements,
      mayProtect ? h("label", { class: "check" }, protect, protectText) : null,
    ],
    yes: "Pause",
    send,
    answer: () => ({ ...fields.read(), ...(protect.checked && { protect: true }) }),
  });
}

/** Ask for the length and note of a mute. `send` gets the request body. */
export function askMute(name, send) {
  const fields = createLengthFields();
  const hint = "Runs go on, and their failures send no message. At the end, you are told what still fails.";
  return showDialog({
    title: `Mute ${name}`,
    body: [renderHint(hint), fields.elements],
    yes: "Mute",
    send,
    answer: fields.read,
  });
}

function createLengthFields() {
  const length = h(
    "select",
    { autofocus: true, id: "pause-length" },
    PAUSE_LENGTHS.map(([text, seconds]) => h("option", { value: seconds }, text)),
  );
  const note = h("input", { id: "pause-note", maxlength: 500, placeholder: "optional reason", autocomplete: "off" });
  return {
    elements: [h("label", { for: "pause-length" }, "For"), length, h("label", { for: "pause-note" }, "Note"), note],
    read: () => ({
      durationSeconds: Number(length.value),
      ...(note.value.trim() ? { note: note.value.trim() } : {}),
    }),
  };
}

function renderPresentPause({ name, paused }) {
  const rule = paused.protected_until && " Only somebody with access to all jobs can shorten a protected pause.";
  return h("p", { class: "note" }, `${name} is already paused ${describePause(paused)}.`, rule);
}

// By command: what it shortens, the first word of the question, and the button that agrees.
const SHORTEN_WORDS = {
  pause: ["pause", "Shorten", "Shorten"],
  resume: ["pause", "End", "Resume anyway"],
  mute: ["mute", "Shorten", "Shorten"],
  unmute: ["mute", "End", "Unmute anyway"],
};

/** Ask whether to end the `pauses` or mutes early. They are the `shortens` of a dry run of the command `verb`. */
export function askShorten(verb, pauses) {
  const [noun, action, yes] = SHORTEN_WORDS[verb];
  const describe = ({ jobs, by, until, note, protected_until: isProtected }) => [
    h("b", {}, nameSome(jobs)),
    `: ${noun}d${by && ` by ${by}`} until `,
    until ? renderTime(until) : "further notice",
    `${note && ` (${note})`}${isProtected ? ", protected" : ""}`,
  ];
  return showDialog({
    title: `${action} ${pauses.length === 1 ? `this ${noun}` : `these ${noun}s`}?`,
    body: pauses.map((each) => h("p", {}, describe(each))),
    yes,
    danger: true,
    cautious: true,
  });
}

/** Return the first few `names`, and the number of the others. */
export function nameSome(names) {
  const rest = names.length - MAX_NAMED_JOBS;
  return names.slice(0, MAX_NAMED_JOBS).join(", ") + (rest > 0 ? ` and ${rest} more` : "");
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
