// Cancels the work that a question has named, and no run that has started since.

import { jobPath } from "./api.js";

/** Send the cancellation of what the entry `seen` has. Returns {response} or {error}, as `Model.act` does. */
export function cancelSeen(model, seen, { allNodes, ...reason }) {
  const { name } = seen;
  const query = allNodes ? "?allNodes=true" : "";
  const seenPending = listPending(seen);
  const pending = listPending(model.jobs.get(name)).some((key) => seenPending.includes(key));
  const runs = seen.running_on?.map((run) => run.run_id) ?? [];
  return model.act([name], jobPath(name, `/cancel/runs${query}`), { runs, pending, ...reason });
}

/** Return a key for each retry, queued run and attempt that waits to start. They have no run id yet. */
function listPending({ retry, queued, waiting = [] } = {}) {
  const attempts = waiting.map(({ scheduled_at: at, attempt }) => `${at} ${attempt}`);
  return [retry?.nextRetryAt, queued && "queued", ...attempts].filter(Boolean);
}
