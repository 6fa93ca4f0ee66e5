// The resources tab: CPU and memory charts of active and finished runs.

import { h, renderHint, renderScrollRegion, renderTable, svg } from "./dom.js";
import { formatBytes, formatDuration, formatTime, renderTime } from "./format.js";

const WIDTH = 600;
const HEIGHT = 80;
const MAX_CHARTED_RUNS = 3; // older runs appear only in the table
const COLUMNS = ["When", "Took", "Processor time", "Peak memory", "Samples"];

/** Render the response of GET /jobs/{name}/resources. */
export function renderResources({ monitored, interval, live, runs }) {
  const isEmpty = !live.length && !runs.length;
  if (!monitored && isEmpty) {
    const setting = h("code", {}, "monitorResources: true");
    return h("p", { class: "empty" }, "Nothing is measured. Add ", setting, " to the job.");
  }
  return [
    renderHint(
      monitored ? `Sampled every ${formatDuration(interval)}.` : "Monitoring is off. These are earlier measurements.",
    ),
    live.map(renderActiveRun),
    isEmpty ? h("p", { class: "empty" }, "No run was measured yet.") : null,
    runs.slice(0, MAX_CHARTED_RUNS).map(renderFinishedRun),
    runs.length ? renderScrollRegion("Measured runs", renderTable(COLUMNS, runs.map(renderRow))) : null,
  ];
}

function renderActiveRun(run) {
  return [h("h3", {}, "Running since ", renderTime(run.started_at), ` (process ${run.pid})`), renderCharts(run.series)];
}

function renderFinishedRun(run) {
  return [h("h3", {}, "Run of ", renderTime(run.started_at ?? run.finished_at)), renderCharts(run.resources.series)];
}

function renderRow(run) {
  const { cpu_total_seconds: cpu, max_rss_bytes: memory, samples } = run.resources;
  const figures = [formatDuration(run.duration), formatDuration(cpu), formatBytes(memory), String(samples)];
  const cells = figures.map((text) => h("td", { class: "number" }, text));
  return h("tr", {}, h("td", {}, renderTime(run.started_at ?? run.finished_at)), cells);
}

/** Return the charts of a run's samples. Each sample is [time, CPU seconds so far, memory in bytes]. */
function renderCharts(series) {
  if (series.length < 2) return renderHint("Too few samples for a chart.");
  const load = series.slice(1).map(([at, cpu], index) => {
    const [previousAt, previousCpu] = series[index];
    return [at, (100 * Math.max(0, cpu - previousCpu)) / Math.max(at - previousAt, 0.001)];
  });
  const memory = series.map(([at, , rss]) => [at, rss]);
  return [
    renderChart("Processor", load, (value) => `${value.toFixed(0)} %`),
    renderChart("Memory", memory, formatBytes),
  ];
}

/** Return a line chart of [seconds, value] points, scaled from zero to the highest value. */
export function renderChart(name, points, format) {
  const [from, until] = [points[0][0], points.at(-1)[0]];
  const peak = Math.max(...points.map(([, value]) => value));
  const x = (at) => ((at - from) / Math.max(until - from, 0.001)) * WIDTH;
  const y = (value) => HEIGHT - 1 - (value / (peak || 1)) * (HEIGHT - 2);
  const path = points.map(([at, value]) => `${x(at).toFixed(1)},${y(value).toFixed(1)}`).join(" ");
  const label = `${name}: at most ${format(peak)}, ${format(points.at(-1)[1])} at the end`;
  const props = { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": label };
  const title = svg("title", {}, `${formatTime(from * 1000)} to ${formatTime(until * 1000)}`);
  const chart = svg("svg", props, title, svg("polyline", { points: path }));
  return h("figure", { class: "curve" }, h("figcaption", {}, label), chart);
}
