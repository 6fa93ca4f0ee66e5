// The line about a job's present state, below its description.

import { formatAge, formatTime, getRowTime, getShortEnd, nameRow } from "../format.js";
import { describeProgress, describeWait, getLastRun, readState } from "../health.js";

/** Return the text of the line. With `hasCard`, it leaves the last result to the card of an occurrence. */
export function summarizeJob(job, hasCard) {
  const handle = job.running_on?.[0].handle;
  const parts = [
    job.removed && "removed from the configuration",
    describeProgress(job),
    job.waiting && `${job.waiting[0].detail} (${describeWait(job.waiting[0], job.runs_source)})`,
    !hasCard && !job.waiting && !job.running_on && describeRuleSkip(job.last_run),
    handle,
    job.slow && "slower than usual",
    job.late,
    job.health_note?.replaceAll("`", ""),
    job.undone?.count > 1 && `${job.undone.count} occurrences to repair`,
    !hasCard && describeResult(job),
    (!hasCard || job.nodes) && describeNodes(job),
  ];
  return parts.filter(Boolean).join(" · ");
}

/** Return the row of the incident from which a job has not recovered, or null. */
export function getFailure(job) {
  return job.health === "undone" ? null : (job.incident ?? null);
}

function describeResult(job) {
  const failure = getFailure(job);
  if (failure) {
    const at = formatTime(failure.scheduled_at ?? failure.started_at ?? failure.finished_at);
    return `${job.running_on ? "last run: " : ""}${getShortEnd(failure)}, ${at}`;
  }
  const run = getLastRun(job);
  const hasRun = run && !run.confirmed && (!run.skip_reason || run.skip_reason === "nothing-to-do");
  if (!hasRun || job.running_on) return null;
  return `last run: ${getShortEnd(run)}, ${formatAge(getRowTime(run))}`;
}

function describeRuleSkip(run) {
  return run?.skip_detail && `${nameRow(run)}: ${run.skip_detail}`;
}

/** Return where an idle job last ran, or its state on each node if every node runs it. */
export function describeNodes(job) {
  const describeNode = (part) => `${part.node}: ${readState(part)}`;
  if (job.nodes) return job.nodes.map(describeNode).join(", ");
  const node = job.runs_source && !job.running_on && !job.waiting && (getFailure(job) ?? getLastRun(job))?.node;
  return node ? `on ${node}` : "";
}
