// Cancels the work that a question has named, and no run that has started since.

import { jobPath } from "./api.js";

/** Cancel the chosen `runs` of the entry `seen`, and with `pending` its waiting work. Returns what `Model.act` does. */
export function cancelSeen(model, seen, { runs, pending, ...reason }) {
  const { name } = seen;
  // If each node runs the job for itself, a node cancels only its own runs by default.
  const isElsewhere = ({ run_id: id, node }) => runs.includes(id) && node !== model.summary?.node_name;
  const query = seen.nodes && seen.running_on?.some(isElsewhere) ? "?allNodes=true" : "";
  const seenPending = listPending(seen);
  const stillWaits = listPending(model.jobs.get(name)).some((key) => seenPending.includes(key));
  return model.act([name], jobPath(name, `/cancel/runs${query}`), { runs, pending: pending && stillWaits, ...reason });
}

/** Return a key for each retry, queued run and attempt that waits to start. They have no run id yet. */
function listPending({ retry, queued, waiting = [] } = {}) {
  const attempts = waiting.map(({ scheduled_at: at, attempt }) => `${at} ${attempt}`);
  return [retry?.nextRetryAt, queued && "queued", ...attempts].filter(Boolean);
}
