// The lines of one incident, and the buttons that end it.

import { listBlocked, renderSeriesList } from "../audit/undone.js";
import { nameSome } from "../dialogs.js";
import { h, renderButton, renderDim, renderHint, renderLink, renderMessage } from "../dom.js";
import { capitalize, getLongEnd, renderTime } from "../format.js";
import { describeProgress, describeRetry } from "../health.js";
import { renderError } from "../log/errors.js";
import { describeNextRun, renderChip, renderHandle } from "../table.js";

/** Return a job's line. A group's heading has the cause, and an open card has the details below this line. */
export function renderSubject(incident, model, actions, { isGrouped, isOpen, sharesTime }) {
  const { name, job, last, cause, series, count, isUndone } = incident;
  const progress = !isOpen && cause !== "stuck" && (job.running_on ? "running" : job.retry && "retrying");
  const blocked = isOpen && series.length ? [] : listBlockedJobs(incident, model);
  const hasTimeBelow = isOpen && series.length > 0 && (isUndone || count === "1");
  const where = job.runs_source && last.node && !last.missed && !isGrouped && ` on ${last.node}`;
  return h(
    "p",
    { class: "subject" },
    renderLink(name, () => actions.show(name, "log")),
    !isGrouped && [" ", h("b", { class: "error" }, cause)],
    progress && [" ", renderChip(progress)],
    !hasTimeBelow && !sharesTime && [" ", renderDim(describeTimes(incident), where)],
    blocked.length > 0 && [" ", h("span", {}, `Blocks ${nameSome(blocked)}.`)],
  );
}

/** Say when an incident has happened, and how often. */
export function describeTimes({ last, since, count, series }) {
  if (series.length) return count === "1" ? renderTime(since) : [`${count} to repair since `, renderTime(since)];
  if (last.skipped_count > 1) return [`${last.skipped_count} times since `, renderTime(since)];
  if (count === "1") return renderTime(last.scheduled_at ?? since);
  // The failures in a row may all be reruns, whose times say nothing about the work that is owed.
  if (last.scheduled_at < since) return [renderTime(last.scheduled_at), `, ${count} runs in a row`];
  return [`${count} runs in a row since `, renderTime(since)];
}

function listBlockedJobs({ name, series }, model) {
  if (!series.length) return model.listDescendants(name, (child) => child.health === "blocked");
  return [...new Set(series.flatMap((each) => listBlocked(each, model)))];
}

/** Return the lines of an open card, below its error. If the job is undone, its latest run is not the trouble. */
export function renderBody({ job, last, cause, series, isUndone }, model, actions, isGrouped) {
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
