// Finds the repairs that are under way. The node lists an occurrence as undone until its rerun has succeeded.

/** Return how a job's attempts work on a `series`, or null if none does.
 *
 * The result has the `state`, which is "running" or "waiting", and the `attempt` that shows it. `count` is the
 * number of occurrences in progress, and `hasFirst` says whether the oldest one is among them. */
export function findProgress(job, { first, last, node }) {
  const isOnNode = (attempt) => !node || attempt.node === node;
  // A run with parameters of its own does other work than the occurrence.
  const isForSeries = ({ scheduled_at: at, params }) => !params && first <= at && at <= last;
  const select = (attempts) => (attempts ?? []).filter(isOnNode).filter(isForSeries);
  const running = select(job?.running_on);
  const attempts = [...running, ...select(job?.waiting)];
  if (!attempts.length) return null;
  const times = new Set(attempts.map((attempt) => attempt.scheduled_at));
  const state = running.length ? "running" : "waiting";
  return { state, attempt: attempts[0], count: times.size, hasFirst: times.has(first) };
}

/** Return the progress of all these `series` together, or null unless each of their occurrences is in progress. */
export function findWholeProgress(job, series) {
  const found = series.map((each) => findProgress(job, each));
  const isWhole = series.every((each, index) => found[index]?.count >= each.count);
  if (!series.length || !isWhole) return null;
  return found.find(({ state }) => state === "running") ?? found[0];
}

/** Return the series that a rerun of the job would repair. A stuck run needs a person, and a retry is no repair. */
export function listRepairable({ health, undone, next_repair: next }) {
  if (health === "stuck") return [];
  return undone?.series ?? (next ? [next] : []);
}

/** Return how many of a job's occurrences to repair run or wait. */
export function countInProgress(job) {
  return listRepairable(job).reduce((sum, each) => sum + (findProgress(job, each)?.count ?? 0), 0);
}

/** Return "running" or "waiting" if the job's oldest occurrence to repair is in progress, and else null. */
export function getRepairState(job) {
  const [oldest] = listRepairable(job);
  const progress = oldest && findProgress(job, oldest);
  return progress?.hasFirst ? progress.state : null;
}
