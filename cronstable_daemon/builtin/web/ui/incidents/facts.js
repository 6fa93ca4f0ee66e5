// What the page knows of an incident: its cause, and the incidents with the same error.

import { compareNames, getRowTime, getShortEnd, getWord } from "../format.js";
import { findWholeProgress } from "./progress.js";
import { sumCounts } from "./shares.js";

const MAX_STREAK = 1000; // the node stops counting here
const MAX_COMPARED_LENGTH = 500;
// Times, durations and ids differ between two reports of one error. A short number may be the error's code.
const INCIDENTAL = /\d{4}-\d\d-\d\dT?|\d\d:\d\d:\d\d([.,]\d+)?|[\d.]+ ?m?s\b|\b(0x)?[\da-f][\da-f-]{7,}\b|\[\d+\]/g;
const WORD_END = /([\s,;='"()[\]]|:(?=\s))/;

/** Return the incident of a job, from its own undone `series` and its `share` of `shareWork`. */
export function createIncident(job, series, share, output) {
  const isUndone = job.health === "undone" || !job.incident;
  const facts = isUndone ? describeUndone(series) : describeFailure(job);
  // A job that needs each occurrence is described by those that it owes, and not by the times of their reruns.
  if (series.length) Object.assign(facts, { since: series[0].first, count: `${share.count}` });
  const progress = findRepair(job, series, share);
  // The old error would say that nothing is being done.
  if (progress) Object.assign(facts, { cause: progress.state, last: { ...facts.last, run_id: null } });
  const children = share?.children ?? [];
  const ownOutput = facts.last.run_id ? output : null;
  return { name: job.name, job, series, children, isUndone, progress, ...facts, output: ownOutput };
}

/** Return the progress of a row's repair, or null if some of the row's work still needs a person. */
function findRepair(job, series, share) {
  if (job.health === "stuck" || job.retry) return null;
  const listed = series.length ? series : [job.next_repair].filter(Boolean);
  const owed = series.length ? share.count : job.to_repair;
  return sumCounts(listed) < owed ? null : findWholeProgress(job, listed);
}

function describeUndone(series) {
  const [{ text, run_id: run, ran_on: node }] = series;
  return { last: { run_id: run, node, finished_at: series.at(-1).last }, cause: text };
}

function describeFailure({ incident: last, failure_streak: failures }) {
  const streak = getWord(last) === "interrupted" ? null : failures; // The streak has only the earlier failures.
  const count = streak?.count ?? 1;
  const [state, exit] = [getWord(last), getShortEnd(last)];
  return {
    last,
    cause: exit === state ? state : `${state}: ${exit}`,
    since: streak?.since ?? (last.skipped_until ? last.scheduled_at : getRowTime(last)),
    count: `${count}${count >= MAX_STREAK ? " or more" : ""}`,
  };
}

/** Return lists of the incidents that have the same cause and error line. A list takes the place of its first. */
export function groupIncidents(incidents) {
  const groups = new Map();
  for (const incident of incidents) {
    const key = identifyError(incident);
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(incident);
  }
  return [...groups.values()].map((group) => group.sort((a, b) => compareNames(a.name, b.name)));
}

/** Return what the error lines of a group share, or undefined. An ellipsis stands for the words that differ. */
export function findSharedError(group) {
  const [first, ...others] = group.map(({ output }) => output?.error?.split(WORD_END) ?? []);
  const words = first.map((word) => (others.every((line) => line.includes(word)) ? word : "…"));
  return words.join("").replace(/…(\W?…)+/g, "…") || undefined;
}

/** Return the key of an incident's group. It stays alone while its output is not known. Its job's name is ignored. */
export function identifyError({ name, cause, last, output }) {
  if (last.run_id && (!output || (output.problem && !output.error))) return name;
  const ownName = new RegExp(`(?<!\\w)${name.replace(/\W/g, "\\$&")}(?!\\w)`, "g");
  const error = output?.error?.replace(ownName, "").slice(0, MAX_COMPARED_LENGTH).replace(INCIDENTAL, "");
  return JSON.stringify([cause, error]);
}
