// Charts: the CPU and memory use on a job's page, and the sparklines of recent runs.

import { h, renderDim, renderHint, renderScrollRegion, renderTable, svg } from "./dom.js";
import { formatBytes, formatDuration, formatTime, nameRow, renderTime } from "./format.js";

const WIDTH = 600;
const HEIGHT = 80;
const MAX_CHARTED_RUNS = 3; // older runs appear only in the table
const COLUMNS = ["When", "Took", "Processor time", "Peak memory", "Samples"];
const BAR_WIDTH = 5;
const SPARK_HEIGHT = 24;
// A job's `history` lacks the reason of a skip, so these words must be true for every reason.
const SKIP_WORDS = { missed: "missed or may have run", skipped: "without a recorded run" };

/** Render the response of GET /jobs/{name}/resources. */
export function renderResources({ monitored, interval, live, runs }) {
  const isEmpty = !live.length && !runs.length;
  if (!monitored && isEmpty) {
    const setting = h("code", {}, "monitorResources: true");
    return renderHint("Nothing is measured. Add ", setting, " to the job.");
  }
  return [
    renderHint(
      monitored ? `Sampled every ${formatDuration(interval)}.` : "Monitoring is off. These are earlier measurements.",
    ),
    live.map(renderActiveRun),
    isEmpty ? renderHint("No run was measured yet.") : null,
    runs.slice(0, MAX_CHARTED_RUNS).map(renderFinishedRun),
    runs.length ? renderScrollRegion("Measured runs", renderTable(COLUMNS, runs.map(renderRow))) : null,
  ];
}

function renderActiveRun(run) {
  return [h("h4", {}, "Running since ", renderTime(run.started_at), ` (process ${run.pid})`), renderCharts(run.series)];
}

function renderFinishedRun(run) {
  return [h("h4", {}, "Run of ", renderTime(run.started_at ?? run.finished_at)), renderCharts(run.resources.series)];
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

// -- sparklines. Shape repeats the colour: a failure is underlined, a skip is a dot, and a miss is a raised dot --

/** Return a bar chart of a job's latest run durations, on a logarithmic scale. */
export function renderSparkline(history, limit = 20) {
  const runs = history.slice(-limit);
  if (!runs.length) return renderDim("–");
  const longest = Math.max(...runs.map((run) => Math.log1p((run.duration ?? 0) * 1000)), 1);
  const bars = runs.map((run, index) => renderBar(run, index, longest));
  return svg(
    "svg",
    {
      class: "spark",
      viewBox: `0 0 ${limit * BAR_WIDTH} ${SPARK_HEIGHT}`,
      width: limit * BAR_WIDTH,
      height: SPARK_HEIGHT,
      role: "img",
      "aria-label": describeRuns(runs),
    },
    bars,
  );
}

function renderBar(run, index, longest) {
  const kind = nameRow(run);
  const x = index * BAR_WIDTH;
  const took = run.duration === null ? "" : `, ${formatDuration(run.duration)}`;
  const title = svg("title", {}, SKIP_WORDS[kind] ?? kind + took);
  if (kind === "skipped") return svg("circle", { class: `o-${kind}`, cx: x + 2, cy: SPARK_HEIGHT - 3, r: 1.5 }, title);
  if (kind === "missed") return svg("circle", { class: `o-${kind}`, cx: x + 2, cy: SPARK_HEIGHT / 2, r: 2 }, title);
  const barHeight = Math.max(3, (Math.log1p((run.duration ?? 0) * 1000) / longest) * (SPARK_HEIGHT - 7));
  const body = svg(
    "rect",
    { class: `o-${kind}`, x, y: SPARK_HEIGHT - 4 - barHeight, width: BAR_WIDTH - 1, height: barHeight, rx: 1 },
    title,
  );
  return kind === "failed"
    ? svg("g", {}, body, svg("rect", { class: "o-failed", x, y: SPARK_HEIGHT - 2, width: BAR_WIDTH - 1, height: 2 }))
    : body;
}

function describeRuns(runs) {
  const counts = {};
  for (const run of runs) {
    const kind = nameRow(run);
    counts[kind] = (counts[kind] ?? 0) + 1;
  }
  const parts = Object.entries(counts).map(([kind, count]) => `${count} ${SKIP_WORDS[kind] ?? kind}`);
  return `last ${runs.length}: ${parts.join(", ")}`;
}
