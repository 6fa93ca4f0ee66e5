// Divides the undone work among the rows of To repair. Each occurrence is in one row, so they add up to the heading.

import { findProgress } from "./progress.js";

/** Return by the name of a row's job the `count` of its own occurrences, and the `children` that it blocks.
 *
 * `listOwn` returns the series that a job's own row lists. Each child has a `name`, a `count`, and `isWaiting`. */
export function shareWork(jobs, listOwn) {
  const byName = new Map(jobs.map((job) => [job.name, job]));
  const findRow = (job, series, seen = new Set()) => {
    const { job: name, scheduled_at: at } = series.blocked_by ?? {};
    const parent = byName.get(name);
    if (!parent || seen.has(name) || listOwn(job).includes(series)) return job.name;
    const above = parent.undone?.series.find(({ first, last }) => first <= at && at <= last);
    return above ? findRow(parent, above, seen.add(name)) : name;
  };
  const parts = jobs.flatMap(listParts).map((part) => ({ ...part, row: findRow(part.job, part.series) }));
  const byRow = Map.groupBy(parts, ({ row }) => row);
  return new Map([...byRow].map(([row, found]) => [row, describeShare(row, found)]));
}

/** Return a part for each series of a job. The last part includes the later times that the node has not listed. */
function listParts(job) {
  if (!job.undone?.series.length) return [];
  const parts = job.undone.series.map((series) => ({ job, series, count: series.count }));
  parts.at(-1).count += job.undone.count - sumCounts(parts);
  return parts;
}

function describeShare(row, parts) {
  const byJob = Map.groupBy(parts, ({ job }) => job.name);
  const count = sumCounts(byJob.get(row) ?? []);
  byJob.delete(row);
  const isWaiting = (part) => findProgress(part.job, part.series)?.count >= part.count;
  const children = [...byJob].map(([name, own]) => ({ name, count: sumCounts(own), isWaiting: own.every(isWaiting) }));
  return { count, children };
}

/** Return the sum of the `count` of each item. */
export function sumCounts(items) {
  return items.reduce((sum, { count }) => sum + count, 0);
}
