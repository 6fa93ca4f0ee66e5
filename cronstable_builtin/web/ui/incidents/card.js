// The lines of one incident, and the buttons that end it.

import { renderSeriesList } from "../audit/undone.js";
import { h, renderButton, renderHint, renderLink, renderMessage } from "../dom.js";
import { capitalize, formatAge, formatDetail, formatExit, renderTime } from "../format.js";
import { describeProgress, describeRetry, getRunState } from "../health.js";
import { renderError } from "../log/errors.js";
import { describeNextRun, renderChip, renderHandle } from "../table.js";

/** Return the word for what a card is about. The job itself may be running or retrying by now. */
function nameIncident(job, last, isUndone) {
  if (job.state === "may have run") return job.state;
  return isUndone ? "not done" : getRunState(last);
}

/** Return the job's name and what has happened. A group's heading has the cause, and a closed card shows a new run. */
export function renderSubject({ name, job, last, isUndone }, actions, { isGrouped, isOpen }) {
  const state = nameIncident(job, last, isUndone);
  const exit = isUndone || isGrouped || last.missed ? state : formatExit(last);
  const progress = !isOpen && state !== "stuck" && (job.running_on ? "running" : job.retry && "retrying");
  const link = renderLink(name, () => actions.open(name, "log"));
  return h(
    "p",
    { class: "subject" },
    link,
    " ",
    renderChip(progress || state),
    " ",
    exit !== state && h("b", {}, exit),
  );
}

/** Return the lines of an open card. If the job is undone, its latest run is not the trouble. */
export function renderBody(incident, model, actions) {
  const { job, last, series, output, isUndone } = incident;
  if (!isUndone) return renderFailure(incident, model, actions);
  return [last.run_id && output?.error && renderErrorLine(output), renderSeriesList(job, series, model, actions)];
}

function renderFailure({ name, job, last, series, since, count, output }, model, actions) {
  const times =
    count === "1"
      ? ["Once, at ", renderTime(since), ", "]
      : [`${count} runs in a row since `, renderTime(since), ", the last "];
  const isStuck = getRunState(last) === "stuck";
  const when = last.missed ? describeMiss(last) : [times, formatAge(last.finished_at)];
  const reason = last.skip_reason && model.explainReason(last.skip_reason, last.skip_detail);
  const where = job.runs_source && !last.missed ? ` on ${last.node}` : null;
  const children = series.length ? [] : model.listDescendants(name, (child) => child.health === "blocked");
  return [
    h("p", {}, reason ? `${capitalize(reason)}.` : formatDetail(last), renderHandle(last)),
    last.run_id ? renderErrorLine(output) : null,
    isStuck ? null : h("p", {}, when, where),
    children.length ? h("p", {}, `Blocks ${children.join(", ")}.`) : null,
    job.running_on
      ? h("p", {}, renderChip("running"), ` ${isStuck ? "" : "again "}${describeProgress(job)}`)
      : renderHint(describeIdle(job)),
    job.health_note ? h("p", {}, renderMessage(`${capitalize(job.health_note)}.`)) : null,
    job.retry ? h("p", {}, renderChip("retrying"), ` ${describeRetry(job)}`) : null,
    series.length ? renderSeriesList(job, series, model, actions) : null,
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
  const advised = last.missed && next?.node === node ? next : null;
  const rerun = () => (advised ? actions.repair(advised) : actions.rerun(name, last));
  const mayRerun = advised ? model.mayRepair(advised) : at ? mayControl : mayStart;
  const again = mayRerun && renderButton("again", at ? "Rerun" : "Run now", rerun, guard);
  const repairs = [
    isOccurrence && isInDoubt ? renderButton("ok", "It succeeded…", confirm, guard) : null,
    again,
    !retry ? renderButton(null, "Dismiss…", isOccurrence ? dismiss : close, guard) : null,
    isOccurrence && !isInDoubt && !retry && !(last.skipped_count > 1)
      ? renderButton(null, "Done by hand…", confirm, guard)
      : null,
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
  return job.paused ? "Paused." : `Not running. Next: ${describeNextRun(job)[0]}.`;
}

function describeMiss({ scheduled_at: first, skipped_until: last, skipped_count: count }) {
  if (count > 1) return [`${count} runs, due from `, renderTime(first), " to ", renderTime(last)];
  return ["Due ", renderTime(first)];
}

export function renderErrorLine(output) {
  if (!output) return renderHint("Loading…");
  const { error, problem, hint } = output;
  if (!error && problem) return renderHint(`Output is missing: ${problem}.`);
  if (!error) return renderHint(renderMessage(hint ? `No output was kept: ${hint}.` : "No output was kept."));
  return renderError(error);
}
