// Cancels the work that a question has named, and no run that has started since.

import { jobPath } from "./api.js";

const ENDED = { status: 409, body: { code: "not-running" } };

/** Send the cancellation of what the entry `seen` has. Returns {response} or {error}, as `Model.act` does. */
export async function cancelSeen(model, seen, { allNodes, ...reason }) {
  const { name } = seen;
  const query = allNodes ? "?allNodes=true" : "";
  const seenPending = listPending(seen);
  const pending = listPending(model.jobs.get(name)).some((key) => seenPending.includes(key));
  const runs = listRunIds(seen);
  const result = await model.act([name], jobPath(name, `/cancel/runs${query}`), { runs, pending, ...reason });
  if (result.error?.body.code !== "no-route") return result;
  // A balancer has chosen a node of 2.10, which cancels all of a job's work. `act` has just fetched the job's entry.
  // So only a run that starts between that request and the next can be hit unseen.
  const active = listRunIds(model.jobs.get(name));
  const isUnchanged = active.every((run) => runs.includes(run)) && (active.length > 0 || pending);
  return isUnchanged ? model.act([name], jobPath(name, `/cancel${query}`), reason) : { error: ENDED };
}

function listRunIds(job) {
  return job?.running_on?.map((run) => run.run_id) ?? [];
}

/** Return a key for each retry, queued run and attempt that waits to start. They have no run id yet. */
function listPending({ retry, queued, waiting = [] } = {}) {
  const attempts = waiting.map(({ scheduled_at: at, attempt }) => `${at} ${attempt}`);
  return [retry?.nextRetryAt, queued && "queued", ...attempts].filter(Boolean);
}
