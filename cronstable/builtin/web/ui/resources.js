// The resources tab: CPU and memory charts of active and finished runs.

import { h, svg } from "./dom.js";
import { formatBytes, renderTime, formatDuration, formatTime } from "./format.js";

const WIDTH = 600;
const HEIGHT = 80;
const MAX_CHARTED_RUNS = 3; // older runs appear only in the table

/** Render the response of GET /jobs/{name}/resources. */
export function renderResources({ monitored, interval, live, runs }) {
  if (!monitored && !live.length && !runs.length) return h("p", { class: "empty" }, "Nothing is measured. Add ", h("code", {}, "monitorResources: true"), " to the job.");
  return [
    monitored ? h("p", { class: "dim" }, `Sampled every ${formatDuration(interval)}.`) : h("p", { class: "dim" }, "Monitoring is off. These are earlier measurements."),
    live.map((run) => [h("h3", {}, "Running since ", renderTime(run.started_at), ` (process ${run.pid})`), renderCharts(run.series)]),
    !live.length && !runs.length ? h("p", { class: "empty" }, "No run was measured yet.") : null,
    runs.slice(0, MAX_CHARTED_RUNS).map((run) => [h("h3", {}, "Run of ", renderTime(run.started_at ?? run.finished_at)), renderCharts(run.resources.series)]),
    runs.length ? renderTable(runs) : null,
  ];
}

function renderTable(runs) {
  return h("div", { class: "scroll", tabindex: "0", role: "region", "aria-label": "Measured runs" }, h("table", { class: "plain" },
    h("thead", {}, h("tr", {}, ["When", "Took", "Processor time", "Peak memory", "Samples"].map((text) => h("th", { scope: "col" }, text)))),
    h("tbody", {}, runs.map((run) => h("tr", {}, h("td", {}, renderTime(run.started_at ?? run.finished_at)), [formatDuration(run.duration), formatDuration(run.resources.cpu_total_seconds), formatBytes(run.resources.max_rss_bytes), String(run.resources.samples)].map((text) => h("td", { class: "number" }, text)))))));
}

function renderCharts(series) {
  if (series.length < 2) return h("p", { class: "dim" }, "Too few samples for a chart.");
  const use = series.slice(1).map(([at, cpu], index) => [at, (100 * Math.max(0, cpu - series[index][1])) / Math.max(at - series[index][0], 0.001)]);
  return [renderChart("Processor", use, (value) => `${value.toFixed(0)} %`), renderChart("Memory", series.map(([at, , rss]) => [at, rss]), formatBytes)];
}

/** Return a line chart of [seconds, value] points, scaled from zero to the highest value. */
export function renderChart(name, points, format) {
  const [from, until] = [points[0][0], points.at(-1)[0]];
  const peak = Math.max(...points.map(([, value]) => value));
  const x = (at) => ((at - from) / Math.max(until - from, 0.001)) * WIDTH;
  const y = (value) => HEIGHT - 1 - (value / (peak || 1)) * (HEIGHT - 2);
  const path = points.map(([at, value]) => `${x(at).toFixed(1)},${y(value).toFixed(1)}`).join(" ");
  const label = `${name}: at most ${format(peak)}, ${format(points.at(-1)[1])} at the end`;
  return h("figure", { class: "curve" },
    h("figcaption", {}, label),
    svg("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": label }, svg("title", {}, `${formatTime(from * 1000)} to ${formatTime(until * 1000)}`), svg("polyline", { points: path })));
}
