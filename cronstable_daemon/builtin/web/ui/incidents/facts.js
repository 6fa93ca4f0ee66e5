// What the page knows of an incident: its cause, and the incidents with the same error.

import { compareNames, getRowTime, getShortEnd, getWord } from "../format.js";

const MAX_STREAK = 1000; // the node stops counting here
const MAX_COMPARED_LENGTH = 500;
// Times, durations and ids differ between two reports of one error. A short number may be the error's code.
const INCIDENTAL = /\d{4}-\d\d-\d\dT?|\d\d:\d\d:\d\d([.,]\d+)?|[\d.]+ ?m?s\b|\b(0x)?[\da-f][\da-f-]{7,}\b|\[\d+\]/g;
const WORD_END = /([\s,;='"()[\]]|:(?=\s))/;

/** Return the incident of a job and its undone `series`. */
export function createIncident(job, series, output) {
  const isUndone = job.health === "undone" || !job.incident;
  const facts = isUndone
    ? describeUndone(series)
    : { ...describeFailure(job), ...(series.length && countOwed(series)) };
  return { name: job.name, job, series, isUndone, ...facts, output: facts.last.run_id ? output : null };
}

function describeUndone(series) {
  const [{ text, run_id: run, ran_on: node }] = series;
  return { last: { run_id: run, node, finished_at: series.at(-1).last }, cause: text, ...countOwed(series) };
}

/** A job that needs each occurrence is described by those that it owes, and not by the times of their reruns. */
function countOwed(series) {
  return { since: series[0].first, count: `${series.reduce((sum, each) => sum + each.count, 0)}` };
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
