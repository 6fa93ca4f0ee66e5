// What the page knows of an incident: its cause, the incidents with the same error, and what a rerun would repeat.

import { formatExit } from "../format.js";

const MAX_STREAK = 1000; // the node stops counting here
const MAX_COMPARED_LENGTH = 500;
// Times, durations and ids differ between two reports of one error. A short number may be the error's code.
const INCIDENTAL = /\d{4}-\d\d-\d\dT?|\d\d:\d\d:\d\d([.,]\d+)?|[\d.]+ ?m?s\b|\b(0x)?[\da-f][\da-f-]{7,}\b|\[\d+\]/g;

/** Return the incident of a job and its undone `series`. */
export function createIncident(job, series, output) {
  const isUndone = job.health === "undone" || !job.incident;
  const facts = isUndone ? describeUndone(series) : describeFailure(job);
  return { name: job.name, job, series, isUndone, ...facts, output: output?.run === facts.last.run_id ? output : null };
}

function describeUndone(series) {
  const [{ first, text, run_id: run, ran_on: node }] = series;
  const count = series.reduce((sum, each) => sum + each.count, 0);
  return { last: { run_id: run, node, finished_at: series.at(-1).last }, cause: text, since: first, count: `${count}` };
}

/** The node's streak leaves out interrupted runs, so they are added here. */
function describeFailure(job) {
  const { incident: last, failure_streak: streak } = job;
  const outcomes = (job.nodes?.find(({ node }) => node === last.node) ?? job).history.map((run) => run.outcome);
  const unknown = outcomes.slice(outcomes.lastIndexOf("success") + 1).filter((outcome) => outcome === "unknown");
  const count = Math.max(1, (streak?.count ?? 0) + unknown.length);
  return {
    last,
    cause: formatExit(last),
    since: streak?.since ?? (last.skip_reason ? (last.started_at ?? last.scheduled_at) : null) ?? last.finished_at,
    count: `${count}${count >= MAX_STREAK ? " or more" : ""}`,
  };
}

/** Return lists of the incidents that have the same cause and error line. A list takes the place of its first. */
export function groupIncidents(incidents) {
  const groups = new Map();
  for (const incident of incidents) {
    const key = JSON.stringify(identifyError(incident));
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(incident);
  }
  return [...groups.values()].map((group) => group.sort(compareNames));
}

export function compareNames(a, b) {
  return a.name.localeCompare(b.name, "en", { numeric: true });
}

/** An incident stays alone while its output is not known. The name of its job is no part of an error. */
function identifyError({ name, cause, last, output }) {
  if (last.run_id && (!output || (output.problem && !output.error))) return name;
  const ownName = new RegExp(`(?<!\\w)${name.replace(/\W/g, "\\$&")}(?!\\w)`, "g");
  return [cause, output?.error?.replace(ownName, "").slice(0, MAX_COMPARED_LENGTH).replace(INCIDENTAL, "")];
}

/** Return the items of POST /rerun that repair an incident. A manual run or a stuck one has none. */
export function listOccurrences({ name, job, last, series, isUndone }) {
  if (job.removed) return [];
  if (isUndone) {
    const { action, job: root, from, node } = series[0].repair;
    return ["rerun", "backfill"].includes(action) ? [{ job: root, scheduledAt: from, node }] : [];
  }
  if (!last.scheduled_at || last.params || last.skip_reason === "stuck") return [];
  const nodes = job.nodes ? [last, ...job.nodes.filter((each) => each.failing)].map(({ node }) => node) : [null];
  return [...new Set(nodes)].map((node) => ({ job: name, scheduledAt: last.scheduled_at, node }));
}
