// The lines of one incident, and the buttons that end it.

import { renderSeriesList } from "../audit/undone.js";
import { nameSome } from "../dialogs.js";
import { h, renderButton, renderDim, renderHint, renderLink, renderMessage } from "../dom.js";
import { capitalize, getLongEnd, renderDue, renderTime } from "../format.js";
import { describeProgress, describeRetry, describeWait } from "../health.js";
import { renderError } from "../log/errors.js";
import { describeNextRun, renderChip, renderHandle } from "../table.js";
import { sumCounts } from "./shares.js";

/** Return a job's line. A group's heading has the cause, and an open card has the details below this line. */
export function renderSubject(incident, model, actions, { isGrouped, isOpen, sharesTime }) {
  const { name, job, last, cause, series, count, progress } = incident;
  const activity = !isOpen && nameActivity(incident);
  const hasTimeBelow = isOpen && !progress && series.length > 0 && count === "1";
  const hasNode = job.runs_source && last.node && !last.missed && !progress;
  const where = hasNode && !isGrouped && ` on ${last.node}`;
  return h(
    "p",
    { class: "subject" },
    renderLink(name, () => actions.show(name, "log")),
    !isGrouped && [" ", progress ? renderChip(progress.state) : h("b", { class: "error" }, cause)],
    activity && [" ", renderChip(activity)],
    !hasTimeBelow && !sharesTime && [" ", renderDim(describeTimes(incident), where)],
    renderChildren(incident, model),
  );
}

/** Return the word for a run or a retry that goes on beside the trouble, or null. */
function nameActivity({ job, cause, progress }) {
  if (progress || cause === "stuck") return null;
  if (job.running_on) return "running";
  return job.retry ? "retrying" : null;
}

/** Say when an incident has happened, and how often. `isShared` says it for each job of a group. */
export function describeTimes({ job, last, since, count, series }, { isShared = false } = {}) {
  const renderOwn = (at) => renderDue(at, job.timezone);
  const owed = isShared ? `${count} to repair for each job, since ` : `${count} to repair since `;
  if (series.length) return count === "1" ? renderOwn(since) : [owed, renderOwn(since)];
  if (job.to_repair > 1 && job.nodes) return [`${job.to_repair} nodes to repair, since `, renderTime(since)];
  if (last.skipped_count > 1) return [`${last.skipped_count} times since `, renderTime(since)];
  if (count === "1") return last.scheduled_at ? renderOwn(last.scheduled_at) : renderTime(since);
  // The failures in a row may all be reruns, whose times say nothing about the work that is owed.
  if (last.scheduled_at < since) return [renderOwn(last.scheduled_at), `, ${count} runs in a row`];
  return [`${count} runs in a row since `, renderTime(since)];
}

/** Name the descendants whose work the row includes: those that wait for its rerun, and those that it blocks. */
function renderChildren({ name, series, children }, model) {
  const waiting = children.filter(({ isWaiting }) => isWaiting);
  const blocked = children.filter(({ isWaiting }) => !isWaiting);
  if (!series.length && !children.length) {
    // A child that owes nothing yet, or has a row of its own, is blocked too.
    const names = model.listDescendants(name, (child) => child.health === "blocked");
    blocked.push(...names.map((each) => ({ name: each, count: 1 })));
  }
  return [
    waiting.length > 0 && [" ", h("span", {}, `Waiting: ${nameChildren(waiting)}.`)],
    blocked.length > 0 && [" ", h("span", {}, `Blocks ${nameChildren(blocked)}.`)],
  ];
}

function nameChildren(children) {
  const total = sumCounts(children);
  if (total === children.length) return nameSome(children.map(({ name }) => name));
  return `${total} occurrences: ${nameSome(children.map(({ name, count }) => `${name} (${count})`))}`;
}

/** Return the lines of an open card, below its error. If the job is undone, its latest run is not the trouble. */
export function renderBody({ job, last, cause, series, isUndone, progress }, model, actions, isGrouped) {
  if (progress) return renderRepair(job, progress, actions);
  const seriesList = series.length > 0 && renderSeriesList(job, series, model, actions, cause);
  if (isUndone) return [seriesList];
  const reason = last.skip_reason && model.explainReason(last.skip_reason, last.skip_detail);
  const again = cause === "stuck" ? "" : "again ";
  return [
    h("p", {}, reason ? `${capitalize(reason)}.` : getLongEnd(last), renderHandle(last)),
    job.running_on && h("p", {}, renderChip("running"), ` ${again}${describeProgress(job)}`),
    !job.running_on && !job.retry && !isGrouped && renderHint(describeIdle(job)),
    job.health_note && h("p", {}, renderMessage(`${capitalize(job.health_note)}.`)),
    job.retry && h("p", {}, renderChip("retrying"), ` ${describeRetry(job)}`),
    seriesList,
    renderButtons(job, series, model, actions),
  ];
}

/** Return the lines of a repair that runs or waits. The node would refuse another rerun of it. */
function renderRepair(job, { state, attempt }, actions) {
  if (state === "waiting") return [renderHint(describeWaiting(job, attempt))];
  const output = renderButton("log", "Output", () => actions.show(job.name, "log", attempt.run_id));
  return [
    renderHint(`Running ${describeProgress({ ...job, running_on: [attempt] })}.`),
    h("div", { class: "buttons", data: { run: attempt.run_id } }, output),
  ];
}

function describeWaiting(job, attempt) {
  return `${capitalize(attempt.detail)} (${describeWait(attempt, job.runs_source)}).`;
}

/** Return the buttons for a job's latest failure. An undone series that includes it has its own. */
function renderButtons(job, series, model, actions) {
  const { name, incident: last, next_repair: next, retry, removed, nodes, health_note: note } = job;
  const { mayStart, mayControl } = model.rights;
  const refused = removed ? `only ${last.node} has this job` : null;
  const guard = { "aria-disabled": refused && "true", title: refused };
  const [at, isStuck] = [last.scheduled_at, last.skip_reason === "stuck"];
  const isListed = series.some((each) => each.first <= at && at <= each.last);
  const node = nodes ? last.node : null;
  const [isOccurrence, isInDoubt] = [at && !last.params, last.outcome === "unknown"];
  const dismiss = () =>
    actions.dismiss({ job: name, first: at, last: last.skipped_until ?? at, node, orIncident: true });
  const close = () => actions.dismissIncident({ job: name, node });
  const confirm = () => actions.confirm({ job: name, at, node });
  const confirmation = renderButton("ok", "Confirm as succeeded…", confirm, guard);
  const advised = last.missed && next?.node === node ? next : null;
  const rerun = () => (advised ? actions.repair(advised) : actions.rerun(name, last));
  const mayRerun = advised ? model.mayRepair(advised) : at ? mayControl : mayStart;
  const again = mayRerun && renderButton("again", at ? "Rerun…" : "Run now", rerun, guard);
  const repairs = [
    isOccurrence && isInDoubt ? confirmation : null,
    again,
    !retry ? renderButton(null, "Dismiss…", isOccurrence ? dismiss : close, guard) : null,
    isOccurrence && !isInDoubt && !retry && !(last.skipped_count > 1) ? confirmation : null,
  ];
  const controls = [
    isStuck ? renderButton("stop", "Cancel the run", () => actions.cancel(name), guard) : !isListed && repairs,
    note && isOccurrence && !retry ? renderButton(null, "Release the job…", close, guard) : null,
    retry ? renderButton("stop", "Cancel the retry", () => actions.cancel(name), guard) : null,
  ];
  return h(
    "div",
    { class: "buttons", data: { run: last.run_id ?? `${at} ${last.skipped_until}` } },
    mayControl ? controls : !isStuck && !isListed && again,
    last.run_id && !isListed ? renderButton("log", "Output", () => actions.show(name, "log", last.run_id)) : null,
  );
}

function describeIdle(job) {
  if (job.removed) return `Only ${job.incident.node} has this job.`;
  const next = job.paused ? "Paused." : `Next run: ${describeNextRun(job)[0]}.`;
  return job.muted ? `Muted. ${next}` : next;
}

export function renderErrorLine(output) {
  if (!output) return renderHint("Loading…");
  const { error, problem, hint } = output;
  if (!error && problem) return renderHint(`Output is missing: ${problem}.`);
  if (!error) return renderHint(renderMessage(hint ? `No output was kept: ${hint}.` : "No output was kept."));
  return renderError(error);
}
