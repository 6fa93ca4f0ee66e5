// The chart of the History tab: one bar for each run, above its date.

import { h, renderIcon } from "../dom.js";
import { formatCount, formatDuration, formatLimit, formatTime, nameRow } from "../format.js";
import { getLook } from "../model.js";

const MAX_BARS = 100;
const MAX_STEPS = 4; // on the axis of durations
const MAX_DATES = 3; // so many fit on a phone
const DAY = 86_400;
const ROUND_SECONDS = [
  ...[0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 0.5, 1, 2, 5, 10, 15, 30],
  ...[1, 2, 5, 10, 15, 30].map((minutes) => minutes * 60),
  ...[1, 2, 3, 6, 12].map((hours) => hours * 3600),
];

/** Return the chart of history `rows`, which are newest first. `showLog` takes a run id. */
export function renderDurations(rows, showLog) {
  const runs = rows.slice(0, MAX_BARS).sort((a, b) => getStart(a) - getStart(b));
  const longest = Math.max(...runs.map((run) => run.duration ?? 0));
  const ticks = listTicks(longest);
  const [first, last] = [runs[0], runs.at(-1)].map((run) => formatTime(getStart(run)));
  const label = `${formatCount(runs.length, "run")} from ${first} to ${last}, longest ${formatDuration(longest)}`;
  const scale = ticks.map((seconds) => h("span", {}, formatTick(seconds)));
  const bars = runs.map((run) => renderBar(run, ticks.at(-1), showLog));
  const plot = h(
    "div",
    { class: "plot", role: "img", "aria-label": label },
    h("div", { class: "scale" }, scale),
    h("div", { class: "bars" }, bars),
    h("div", { class: "dates" }, renderDates(runs)),
  );
  plot.style.setProperty("--steps", ticks.length - 1);
  return h("figure", { class: "durations" }, h("figcaption", {}, "Duration of each run"), plot);
}

function getStart(run) {
  return Date.parse(run.started_at ?? run.scheduled_at ?? run.finished_at);
}

/** Return round numbers of seconds, from 0 to at least `longest`. */
function listTicks(longest) {
  if (longest <= 0) return [0, 1];
  const least = longest / MAX_STEPS;
  const step = ROUND_SECONDS.find((seconds) => seconds >= least) ?? Math.ceil(least / DAY) * DAY;
  return Array.from({ length: Math.ceil(longest / step) + 1 }, (_, index) => index * step);
}

function formatTick(seconds) {
  return seconds === 0 ? "0" : formatLimit(seconds);
}

/** An icon repeats the colour of a bad result. The table below has the same links for the keyboard. */
function renderBar(run, top, showLog) {
  const state = nameRow(run);
  const { icon, tone } = getLook(state);
  const bar = h("span", { class: `o-${state}` }, tone === "bad" && renderIcon(icon));
  bar.style.height = `${((run.duration ?? 0) / top) * 100}%`;
  const took = run.duration === null ? "" : `, ${formatDuration(run.duration)}`;
  const link = run.run_id && { class: "has-log", on: { click: () => showLog(run.run_id) } };
  return h("div", { title: `${formatTime(getStart(run))}\n${state}${took}`, ...link }, bar);
}

/** Return the dates of some evenly spaced bars, including the first and the last. */
function renderDates(runs) {
  const step = (runs.length - 1) / (MAX_DATES - 1);
  const indexes = new Set(Array.from({ length: MAX_DATES }, (_, index) => Math.round(index * step)));
  return [...indexes].map((index) => {
    const [date, clock, zone] = formatTime(getStart(runs[index])).split(" ");
    const label = h("span", {}, h("b", {}, date), `${clock.slice(0, 5)} ${zone}`);
    label.style.setProperty("--at", `${((index + 0.5) / runs.length) * 100}%`);
    return label;
  });
}
