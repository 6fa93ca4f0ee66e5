// The periods of the timeline, and the requests for an account. Times are in milliseconds.

import { formatTime, isUtc } from "../format.js";

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

/** The days in each kind of period. */
export const PERIODS = { day: 1, week: 7, month: 30 };

/** Return the date of a time in the selected zone, such as "2026-11-27". */
export function getDate(at) {
  return formatTime(at).slice(0, 10);
}

/** Return the date that is `days` after `date`. */
export function addDays(date, days) {
  return new Date(Date.parse(date) + days * DAY_MS).toISOString().slice(0, 10);
}

/** Return the time that a text such as "2026-11-27T02:30" names in the selected zone, or NaN. */
export function parseWallTime(text) {
  return Date.parse(isUtc() ? `${text}Z` : text);
}

/** Return the times at which the cells of a period begin, and then the end of the last cell.
 *
 * `end` is the period's last date. With null, the period ends with the cell that holds `at`. */
export function listEdges(kind, end, at) {
  const getMidnight = (date) => parseWallTime(`${date}T00:00`);
  const count = (length, getEdge) => Array.from({ length: length + 1 }, (_, index) => getEdge(index));
  if (kind !== "day") {
    const days = PERIODS[kind];
    return count(days, (index) => getMidnight(addDays(end ?? getDate(at), index + 1 - days)));
  }
  if (end === null) {
    const midnight = getMidnight(getDate(at));
    const hour = at - ((at - midnight) % HOUR_MS);
    return count(24, (index) => hour + (index - 23) * HOUR_MS);
  }
  // When the clocks change, a day has 23 or 25 hours.
  const [first, last] = [getMidnight(end), getMidnight(addDays(end, 1))];
  return count(Math.ceil((last - first) / HOUR_MS), (index) => Math.min(last, first + index * HOUR_MS));
}

/** Return the path of GET /audit for the jobs `names`, from `first` to `last`. `cuts` asks for cells. */
export function auditPath(names, first, last = null, cuts = null) {
  const toSeconds = (at) => Math.floor(at / 1000);
  const query = new URLSearchParams([...names.map((name) => ["job", name]), ["from", toSeconds(first)]]);
  if (last !== null) query.set("to", toSeconds(last));
  if (cuts !== null) query.set("cuts", cuts.map(toSeconds).join(","));
  return `audit?${query}`;
}
