// The questions before a run is started or cancelled.

import { renderNodeLink } from "../address.js";
import { ASK_AGAIN, showDialog } from "../dialogs.js";
import { h, renderDim, setChildren, setText } from "../dom.js";
import { capitalize, renderDue, renderTime } from "../format.js";
import { listRunningNodes } from "../health.js";
import { createActiveNote, createReasonField, renderForce } from "./parts.js";

/** Ask whether to start the job of `watch` on `node`, and for its parameters. It may resolve to "rerun".
 *
 * `earlier` is the run to repeat. Its `scheduled_at` is kept, and its parameters fill the form.
 * `undone` is a series whose rerun is offered first, or null. `send` gets the request body. */
export function askRun(watch, node, earlier, undone, send) {
  let [job] = watch.jobs; // the entry that is on screen
  const mustForce = earlier.outcome === "unknown";
  const scheduledAt = earlier.scheduled_at;
  const params = createParamFields(job.params, earlier.param_values ?? earlier.params);
  const command = h("code", { class: "block" });
  const active = createActiveNote(watch, watch.ownNode);
  const reason = createReasonField();
  const redraw = () => {
    [job] = watch.jobs;
    setText(command, job.command ?? "");
    params.redraw(job.params);
    active.redraw();
  };
  const sendIfSeen = async (body) => {
    const { policy } = watch;
    await watch.fetch();
    const [newest] = watch.jobs;
    const hasNewPolicy = newest.running_on && watch.policy !== policy;
    return hasNewPolicy || startsOtherwise(job, newest) ? ASK_AGAIN : send(body);
  };
  return showDialog({
    title: `Run ${job.name} on ${node}?`,
    body: [
      active.element,
      undone ? renderRerunOffer(undone) : null,
      scheduledAt ? h("p", {}, "It runs for ", renderTime(scheduledAt), ". No other job follows it.") : null,
      job.parents ? h("p", {}, `A manual run does not wait for ${job.parents.join(", ")}.`) : null,
      job.retry && !scheduledAt ? h("p", {}, "With the same parameters, it takes the place of the retry.") : null,
      command,
      params.element,
      mustForce ? renderForce("The earlier run was interrupted. It may already have succeeded.") : null,
      reason.elements,
    ],
    yes: undone ? "Start a new run" : mustForce ? "Run anyway" : "Run",
    better: undone && { icon: "again", text: "Rerun…", value: "rerun" },
    danger: mustForce,
    cautious: !job.params?.length || Boolean(undone || job.running_on),
    watch,
    redraw,
    send: sendIfSeen,
    answer: () => ({ ...(scheduledAt && { scheduledAt }), ...params.read(), ...reason.read() }),
  });
}

/** Return true if a start of the entry `newest` does something that the entry `shown` has not announced. */
function startsOtherwise(shown, newest) {
  if (newest.running_on && !shown.running_on) return true;
  return JSON.stringify([shown.command, shown.params]) !== JSON.stringify([newest.command, newest.params]);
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

/** Return the `element` with a field for each parameter, `redraw`, and `read`, which returns its part of a request. */
function createParamFields(firstParams, given) {
  const element = h("div");
  element.style.display = "contents"; // The fields belong to the grid of the dialog.
  let fields = [];
  let drawnKey = null;
  const redraw = (params = []) => {
    if (drawnKey === JSON.stringify(params)) return;
    drawnKey = JSON.stringify(params);
    // A value that the person has entered stays. Any other follows the new default.
    const entered = fields.filter(({ input, usual }) => input.value !== usual);
    const kept = new Map(entered.map(({ name, input }) => [name, input.value]));
    const hadFocus = element.contains(document.activeElement);
    fields = params.map((param, index) => createField(param, given?.[param.name], index));
    for (const { name, input } of fields) if (kept.has(name)) input.value = kept.get(name);
    setChildren(
      element,
      fields.map(({ label, input, hint }) => [label, input, hint]),
    );
    if (hadFocus) fields[0]?.input.focus();
  };
  const read = () => {
    const filled = fields.filter(({ input }) => input.type !== "password" || input.value);
    return fields.length ? { params: Object.fromEntries(filled.map(({ name, input }) => [name, input.value])) } : {};
  };
  redraw(firstParams);
  return { element, redraw, read };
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
  return { name, input, usual, hint, label: h("label", { for: id }, name) };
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

/** Ask which of the work to cancel that the job of `watch` has now. `send` gets {runs, pending, reason}. */
export function askCancel(watch, send) {
  const [job] = watch.jobs;
  const runs = (job.running_on ?? []).map((run) => createRunChoice(job, run));
  const pendingText = describePending(job);
  const pending = pendingText ? createChoice(pendingText) : null;
  const choices = pending ? [...runs, pending] : runs;
  const effect = job.runner
    ? `The ${job.runner} runner is asked to end this work.`
    : "The command gets SIGTERM, then SIGKILL after killTimeout.";
  const later = h("p", { class: "note", role: "status", hidden: true }, "A newer run is not cancelled.");
  const reason = createReasonField();
  const redraw = () => {
    const active = new Set(watch.jobs[0].running_on?.map((run) => run.run_id));
    for (const { id, end } of runs) end.hidden = active.has(id);
    if (active.difference(new Set(runs.map(({ id }) => id))).size) later.hidden = false;
  };
  const checkChoice = () => {
    const hasChoice = choices.some(({ box }) => box.checked);
    choices[0].box.setCustomValidity(hasChoice ? "" : "Choose what to cancel.");
  };
  const renderChoice = ({ box, content }) => h("label", { class: "check" }, box, h("span", {}, content));
  const list = h("div", { role: "group", "aria-label": "What to cancel", on: { change: checkChoice } });
  if (choices.length > 1) list.append(...choices.map(renderChoice));
  else list.append(...choices.map(({ content }) => h("p", {}, content)));
  const single = job.retry && !runs.length ? "Cancel the retry" : "Cancel the run";
  return showDialog({
    title: `Cancel ${job.name}?`,
    body: [
      list,
      later,
      listRunningNodes(job).length ? h("p", {}, `${effect} A cancelled run is neither reported nor retried.`) : null,
      reason.elements,
    ],
    yes: choices.length > 1 ? "Cancel the selected" : single,
    no: "Keep it",
    danger: true,
    cautious: true,
    watch,
    redraw,
    send,
    answer: () => ({
      runs: runs.filter(({ box }) => box.checked).map(({ id }) => id),
      pending: Boolean(pending?.box.checked),
      ...reason.read(),
    }),
  });
}

function createChoice(content) {
  return { content, box: h("input", { type: "checkbox", checked: true }) };
}

function createRunChoice(job, { run_id: id, node, started_at: start }) {
  const end = renderDim(" (has ended)");
  const where = job.runs_source && ` on ${node}`;
  const content = ["Run ", h("code", {}, id), where, end, h("br"), renderDim("started ", renderTime(start))];
  return { ...createChoice(content), id, end };
}

/** Say what happens to the work that waits to start, or return "" if there is none. */
function describePending({ retry, queued, waiting }) {
  const sentences = [
    retry && "Its waiting retry is dropped.",
    queued && "Its queued run is dropped.",
    waiting?.length && "Its waiting attempts are cancelled.",
  ];
  return sentences.filter(Boolean).join(" ");
}
