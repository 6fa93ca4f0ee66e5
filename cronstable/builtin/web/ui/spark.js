// Sparklines of recent runs. Shape repeats the colour: a failure is underlined, and a skip is a dot.

import { renderDim, svg } from "./dom.js";
import { OUTCOMES } from "./health.js";
import { formatDuration } from "./format.js";

const BAR_WIDTH = 5;
const HEIGHT = 24;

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
      viewBox: `0 0 ${limit * BAR_WIDTH} ${HEIGHT}`,
      width: limit * BAR_WIDTH,
      height: HEIGHT,
      role: "img",
      "aria-label": describeRuns(runs),
    },
    bars,
  );
}

function renderBar(run, index, longest) {
  const kind = OUTCOMES[run.outcome] ?? "unknown";
  const x = index * BAR_WIDTH;
  const title = svg("title", {}, `${kind}${run.duration === null ? "" : `, ${formatDuration(run.duration)}`}`);
  if (kind === "skipped") return svg("circle", { class: `o-${kind}`, cx: x + 2, cy: HEIGHT - 3, r: 1.5 }, title);
  const barHeight = Math.max(3, (Math.log1p((run.duration ?? 0) * 1000) / longest) * (HEIGHT - 7));
  const body = svg(
    "rect",
    { class: `o-${kind}`, x, y: HEIGHT - 4 - barHeight, width: BAR_WIDTH - 1, height: barHeight, rx: 1 },
    title,
  );
  return kind === "failed"
    ? svg("g", {}, body, svg("rect", { class: "o-failed", x, y: HEIGHT - 2, width: BAR_WIDTH - 1, height: 2 }))
    : body;
}

function describeRuns(runs) {
  const counts = {};
  for (const run of runs) {
    const kind = OUTCOMES[run.outcome] ?? "unknown";
    counts[kind] = (counts[kind] ?? 0) + 1;
  }
  const parts = Object.entries(counts).map(([kind, count]) => `${count} ${kind}`);
  return `last ${runs.length}: ${parts.join(", ")}`;
}
