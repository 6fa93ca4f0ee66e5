// Says whether a job is slow or late, and how urgent it is. Its state comes from the node.

import { formatDuration, formatSpan, formatTime, getWord, now } from "./format.js";
import { getRepairState } from "./incidents/progress.js";

const JOB_STATES = { "not done": "to repair", unknown: "interrupted" };

/** Return the node's word for a job. */
export function readState({ state, incident, last_run: last }) {
  const row = incident ?? last;
  // JSON has only these two states for a skip, and its row says more.
  if (["skipped", "missed"].includes(state) && row?.skip_reason) return getWord(row);
  return JOB_STATES[state] ?? state;
}

/** Return the row to show as a job's last run. A skip does not hide the failure before it. */
export function getLastRun({ last_run: last, incident, health }) {
  if (last?.skip_reason && health !== "undone") return incident ?? last;
  return last ?? incident;
}

/** Return false if a job is known to have no run and no skip yet. */
export function hasRuns(job) {
  return !job || Boolean(job.last_run || job.history?.length || job.incident || job.running_on || job.runs_note);
}

/** Return the series to repair whose log a job's page opens, or null if the page follows the latest run. */
export function findOpenRepair(job) {
  if (job.health === "stuck") return null;
  if (getRepairState(job) === "running") return null; // the latest run is that repair
  if (job.undone?.series.length) return job.undone.series[0];
  const isLatest = job.incident?.run_id && job.incident.finished_at === job.last_run?.finished_at;
  return isLatest || job.running_on ? null : (job.next_repair ?? null);
}

/** Return whether a job is `slow`, and why it is `late` (or null). Both change as time passes. */
export function assess(job) {
  const { state, late_at: lateAt, late_text: limit = "late" } = job.sla ?? {};
  const isLate = state === "late" || Date.parse(lateAt) <= now();
  return { late: isLate ? limit : null, slow: getElapsed(job) >= (job.slow_after ?? Infinity) };
}

/** Return a job's place in the default order: incidents, no node, running, late or blocked, waiting, and the rest. */
export function rank(job) {
  if (job.incident || job.undone || job.state === "retrying") return 0;
  if (job.health_note) return 1; // in an outage, most jobs have one
  if (job.state === "running") return job.slow || job.late ? 2 : 3;
  if (job.late || job.state === "blocked") return 4;
  return job.waiting ? 5 : 6;
}

/** Return the seconds for which the job's oldest active run has been running, or 0. */
export function getElapsed(job) {
  return job.running_on ? (now() - Date.parse(job.running_on[0].started_at)) / 1000 : 0;
}

/** Return the nodes on which a job is running. */
export function listRunningNodes(job) {
  return [...new Set((job.running_on ?? []).map((run) => run.node))];
}

/** Describe a job's pending retry: its number, its time, and in a cluster its node. */
export function describeRetry({ retry: { attempt, maxAttempts, nextRetryAt, node }, runs_source: isCluster }) {
  const where = isCluster ? ` on ${node}` : "";
  return `retry ${attempt}${maxAttempts === null ? "" : ` of ${maxAttempts}`}, ${formatTime(nextRetryAt)}${where}`;
}

/** Return true if the job has an active run, a waiting attempt or a retry on any node, or a queued run on this one. */
export function canCancel(job) {
  return Boolean(job.running || job.running_on || job.waiting || job.queued || job.retry);
}

/** Estimate the rest of an active run. After the usual duration, name that instead. */
export function describeEstimate(job) {
  if (job.usual_duration === undefined) return "no estimate yet";
  const left = job.usual_duration - getElapsed(job);
  return left > 0 ? `about ${formatSpan(Math.ceil(left))} left` : `usually ${formatDuration(job.usual_duration)}`;
}

/** Describe an active run, such as "for 3 min on node-a, about 1 min left". */
export function describeProgress(job) {
  if (!job?.running_on) return "";
  const node = job.runs_source ? ` on ${listRunningNodes(job).join(", ")}` : "";
  return `for ${formatSpan(getElapsed(job))}${node}, ${describeEstimate(job)}`;
}

/** Describe a waiting attempt, such as "for 3 min on node-a, missed in 27 min". */
export function describeWait({ since, node, deadline }, withNode = false) {
  const end = deadline ? `, missed in ${formatSpan((Date.parse(deadline) - now()) / 1000)}` : "";
  return `for ${formatSpan((now() - Date.parse(since)) / 1000)}${withNode ? ` on ${node}` : ""}${end}`;
}

/** Return "retry 2", "rerun" or "repeat" for a later attempt of an occurrence, and else null.
 *
 * A repeat is a run that `onUnfinishedClaim` has started. A waiting attempt has no run ID, and never a starter. */
export function nameAttempt({ attempt, trigger, run_id: runId, started_by: starter }) {
  if (!attempt) return null;
  if (trigger === "catchup" && runId && !starter) return "repeat";
  return trigger === "catchup" || trigger === "manual" ? "rerun" : `retry\u00a0${attempt}`;
}

/** Return who started, cancelled or dismissed the run of a row, such as ["started by ops"]. */
export function listPeople({ started_by: starter, cancelled_by: canceller, skip_reason: reason, confirmed }) {
  const verb = reason === "dismissed" ? "dismissed" : confirmed ? "confirmed" : "started";
  return [starter && `${verb} by ${starter}`, canceller && `cancelled by ${canceller}`].filter(Boolean);
}
