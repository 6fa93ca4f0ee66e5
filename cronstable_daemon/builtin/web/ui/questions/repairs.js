// The questions before occurrences are rerun, dismissed or confirmed.

import { showDialog } from "../dialogs.js";
import { h, renderHint, renderMessage } from "../dom.js";
import { capitalize, formatCount, formatTime, getWord, renderDue } from "../format.js";
import { createActiveNote, createReasonField, renderForce, renderWarning } from "./parts.js";

const MAX_LISTED_SERIES = 5;
const MAX_PLAN_LINES = 200;

/** Ask whether to repeat the occurrences of a dry run. `form` has `watch`, and `send`, which gets {reason}.
 *
 * With `repeats`, the first has or may have succeeded. */
export function askRerun(name, { node, occurrences, spared = [], warning, repeats: mustForce }, jobs, form) {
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
  const { element: active, redraw } = createActiveNote(form.watch);
  const body = [
    active,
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
  return showDialog({ title, body, yes, danger: mustForce, cautious: true, answer: reason.read, redraw, ...form });
}

/** Show the answer of GET /audit/repair-plan, and ask whether to carry it out. `send` gets {reason}. */
export function askReruns(plan, send) {
  const planned = plan.queues.flat(2).sort((a, b) => a.rerun.scheduledAt.localeCompare(b.rerun.scheduledAt));
  const notes = renderPlanNotes(plan);
  if (!planned.length) return showDialog({ title: "Nothing can be rerun", body: notes, yes: "Close", no: null });
  const { elements, read } = createReasonField();
  return showDialog({
    title: `Rerun ${formatCount(planned.length, "occurrence")}?`,
    body: [h("p", {}, "The oldest come first, and their children follow:"), renderPlan(planned), ...notes, elements],
    yes: "Rerun",
    cautious: true,
    send,
    answer: read,
  });
}

/** Show the answer of GET /audit/confirm-plan, and ask for the period. `send` gets {queues, reason}. */
export function askConfirmations(plan, send) {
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
    send,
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
export function askDismiss(name, { dismissed, count, blocks, warning }, { who, zone, ...form }) {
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
  return askReason(`Dismiss ${formatCount(count, "occurrence")} of ${name}?`, facts, warning, who, form);
}

/** Like `askDismiss`, for a job's incident. */
export function askDismissIncident(name, { incident, warning }, { who, watch, send }) {
  const facts = [
    incident && h("p", {}, renderMessage(`${capitalize(incident)}.`)),
    h("p", {}, "This ends the alert, and a job that is held runs again at its next time. No occurrence is given up."),
  ];
  return askReason(`Dismiss the failure of ${name}?`, facts, warning, who, { watch, send });
}

function askReason(title, facts, warning, who, form) {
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
    ...form,
    answer: () => ({ reason: reason.value.trim() }),
  });
}

/** Ask whether the occurrence of a dry run has succeeded. `who` is the user's label. `send` gets {reason}. */
export function askConfirm(name, { dismissed: [{ first, text }], blocks, warning }, { who, zone, ...form }) {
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
    ...form,
    answer: () => ({ reason: reason.value.trim() }),
  });
}
