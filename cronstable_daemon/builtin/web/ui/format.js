// Formats times, durations and sizes. One time zone setting applies to the whole page.

import { h, renderDim, renderMessage } from "./dom.js";

const zones = { utc: true };
const skew = { ms: 0 }; // the node's clock minus the browser's
const TIME_FIELDS = {
  year: "numeric",
  month: "2-digit",
  day: "2-digit",
  hour: "2-digit",
  minute: "2-digit",
  second: "2-digit",
  hourCycle: "h23",
};
const WEEKDAYS = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];
const ISO_TIME = /(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:Z|[+-]\d\d:\d\d))/;
const formats = new Map();

/** Return true if times are shown in UTC, and false for the browser's time zone. */
export function isUtc() {
  return zones.utc;
}

export function useUtc(enabled) {
  zones.utc = enabled;
}

/** Return the current time on the node's clock, in milliseconds. */
export function now() {
  return Date.now() + skew.ms;
}

/** Estimate the clock skew from the node's time `iso`. A difference within the request's duration is ignored. */
export function syncClock(iso, requestedAt) {
  const [from, to] = [requestedAt, Date.now()];
  const nodeTime = Date.parse(iso);
  skew.ms = nodeTime < from - 50 || nodeTime > to + 50 ? nodeTime - (from + to) / 2 : 0;
}

/** Return the browser's time zone, such as Europe/Berlin. */
export function getLocalZone() {
  return Intl.DateTimeFormat().resolvedOptions().timeZone;
}

/** Format a time as "2026-11-30 19:50 UTC", by default in the selected zone. Seconds are shown unless they are 0. */
export function formatTime(at, zone = zones.utc ? "UTC" : getLocalZone()) {
  const date = at instanceof Date ? at : new Date(at);
  if (Number.isNaN(date.getTime())) return String(at);
  const parts = getFormatter(zone).formatToParts(date);
  const fields = Object.fromEntries(parts.map(({ type, value }) => [type, value]));
  const { year, month, day, hour, minute, second, timeZoneName } = fields;
  const seconds = second === "00" ? "" : `:${second}`;
  return `${year}-${month}-${day} ${hour}:${minute}${seconds} ${timeZoneName}`;
}

function getFormatter(zone) {
  if (!formats.has(zone)) {
    formats.set(zone, new Intl.DateTimeFormat("en-GB", { ...TIME_FIELDS, timeZone: zone, timeZoneName: "short" }));
  }
  return formats.get(zone);
}

/** Format a time as "19:50:00" in the selected zone, for a column of equal width. */
export function formatClock(at) {
  return formatTime(at).split(" ")[1].padEnd(8, ":00");
}

/** Return the short name that the selected zone has at a time, such as "CET". */
export function formatZone(at) {
  return formatTime(at).split(" ")[2];
}

/** Return a scheduled time, followed by the time in the job's `zone` if that differs. */
export function renderDue(at, zone) {
  const own = noteOwnTime(at, zone);
  return own ? h("span", {}, renderTime(at), renderDim(own)) : renderTime(at);
}

/** Like `renderDue`, but as text. */
export function formatDue(at, zone) {
  return `${formatTime(at)}${noteOwnTime(at, zone)}`;
}

/** Return the time in the job's `zone` in brackets, or "". It has its date if that is another day. */
function noteOwnTime(at, zone) {
  const own = formatInZone(at, zone);
  if (!own) return "";
  const isSameDay = own.slice(0, 10) === formatTime(at).slice(0, 10);
  return ` (${isSameDay ? own.slice(11) : own})`;
}

/** Format a scheduled time in `zone`. Return null if the page's zone has the same time, or the browser lacks `zone`. */
function formatInZone(at, zone) {
  try {
    const isSame = !zone || formatTime(at, zone).slice(0, 16) === formatTime(at).slice(0, 16);
    return isSame ? null : formatTime(at, zone);
  } catch {
    return null;
  }
}

/** Return "Fri" for "2026-11-27". */
export function formatWeekday(date) {
  return WEEKDAYS[new Date(date).getUTCDay()];
}

/** Create a <time> element whose tooltip shows UTC and local time. `text` replaces the visible time. */
export function renderTime(at, text = null) {
  const other = zones.utc ? getLocalZone() : "UTC";
  const title = `${formatTime(at)}\n${formatTime(at, other)}`;
  return h("time", { datetime: new Date(at).toISOString(), title }, text ?? formatTime(at));
}

/** Like `renderMessage`, with each time in the selected zone. A time in a quoted command stays as it is. */
export function renderTimedMessage(text) {
  const showTimes = (words) =>
    words.split(ISO_TIME).map((piece, index) => (index % 2 && Date.parse(piece) ? renderTime(piece) : piece));
  const parts = renderMessage(text).flat();
  return parts.map((part) => (typeof part === "string" ? showTimes(part) : part));
}

const UNITS = [
  ["d", 86400],
  ["h", 3600],
  ["min", 60],
  ["s", 1],
];

/** Format seconds in at most two units, such as "3 min 20 s". */
export function formatSpan(seconds) {
  const whole = Math.max(0, Math.floor(seconds));
  const first = UNITS.findIndex(([, size]) => whole >= size);
  if (first < 0) return "0 s";
  const [unit, size] = UNITS[first];
  const count = Math.floor(whole / size);
  if (first === UNITS.length - 1) return `${count} ${unit}`;
  const [next, nextSize] = UNITS[first + 1];
  const rest = Math.floor((whole % size) / nextSize);
  return rest ? `${count} ${unit} ${rest} ${next}` : `${count} ${unit}`;
}

/** Format the duration of a run, such as "57 ms", "3.2 s" or "4 min 10 s". */
export function formatDuration(seconds) {
  if (seconds === null || seconds === undefined) return "–";
  if (seconds < 1) return `${Math.round(seconds * 1000)} ms`;
  if (seconds < 60) return `${seconds.toFixed(1)} s`;
  return formatSpan(seconds);
}

/** Format a limit, such as "30 s" or "500 ms". */
export function formatLimit(seconds) {
  return Number.isInteger(seconds) ? formatSpan(seconds) : formatDuration(seconds);
}

/** Format a past time as "5 s ago" or "3 min ago". After a minute it has no seconds, so that a list holds still. */
export function formatAge(at) {
  const seconds = (now() - new Date(at).getTime()) / 1000;
  if (seconds < 1) return "just now";
  return `${formatSpan(seconds < 60 ? seconds : seconds - (seconds % 60))} ago`;
}

/** Format a size as "12.4 MiB". */
export function formatBytes(count) {
  if (count === null || count === undefined) return "–";
  const sizes = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(sizes.length - 1, count > 0 ? Math.floor(Math.log2(count) / 10) : 0);
  return `${power ? (count / 1024 ** power).toFixed(1) : count} ${sizes[power]}`;
}

/** Format a count as "1 job" or "2 jobs". */
export function formatCount(count, noun) {
  return `${count} ${noun}${count === 1 ? "" : "s"}`;
}

/** Return `text` with a capital first letter. */
export function capitalize(text) {
  return text[0].toUpperCase() + text.slice(1);
}

/** Compare two names for sorting, so that "job-2" comes before "job-10". */
export const compareNames = new Intl.Collator("en", { numeric: true }).compare;

/** Return when a history row has happened. A skip or an interrupted run ends only when a node notices it. */
export function getRowTime(row) {
  if (!row.skip_reason && row.outcome !== "unknown") return row.finished_at;
  return row.skipped_until ?? row.started_at ?? row.scheduled_at ?? row.finished_at;
}

const OUTCOMES = { success: "ok", failure: "failed", unknown: "interrupted" };

/** Return the node's word for a row. A row without a word shows its outcome, and an active run has none. */
export function getWord({ word, outcome, missed }) {
  return word ?? (missed ? "missed" : (OUTCOMES[outcome] ?? outcome ?? "running"));
}

/** Return the word for a row of a list. The commands count a confirmation as ok, but it is no run. */
export function nameRow(row) {
  return row.confirmed ? "confirmed" : getWord(row);
}

/** Return the node's few words for how a run has ended, such as "ok", "exit 3" or "wrote to stderr". */
export function getShortEnd(run) {
  return run.short_explanation ?? nameRow(run);
}

/** Return the node's explanation of a run's end if it says more than `getShortEnd`, or else "". */
export function getLongEnd({ explanation = "", short_explanation: short }) {
  return explanation === short ? "" : explanation;
}

/** Name a caller. `alias` is a name that the caller has chosen, which nothing verifies. */
export function formatCaller(caller, alias) {
  return alias ? `${caller} (as “${alias}”, unverified)` : caller;
}
