// Says what has happened to the occurrences of a rerun since a person saw its plan.

import { formatTime } from "../format.js";

const CHANGES = {
  pending: "was started again",
  success: "has succeeded",
  failure: "has failed",
  cancelled: "was cancelled",
  interrupted: "was interrupted",
  skipped: "was skipped",
  unknown: "may have run",
};

/** Return the first change between two dry runs of POST /jobs/{name}/rerun in words, or null if there is none. */
export function describePlanChange(shown, fresh) {
  const present = [...fresh.occurrences, ...(fresh.spared ?? [])];
  for (const before of shown.occurrences) {
    const after = present.find(({ job, scheduled_at: at }) => job === before.job && at === before.scheduled_at);
    const change = after && describeChange(before, after);
    if (change) return `${after.job} for ${formatTime(after.scheduled_at)} ${change}`;
  }
  return null;
}

function describeChange(before, after) {
  // A dismissal leaves the status of the last attempt as it is.
  if (after.cause === "dismissed" && before.cause !== "dismissed") return `was ${after.text}`;
  if (after.status === before.status) return null;
  return CHANGES[after.status] ?? "has changed";
}
