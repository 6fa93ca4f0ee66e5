// All incidents as one line, as merged output, and as Markdown.

import { stripEscapes } from "../ansi.js";
import { formatDetail, formatTime, now } from "../format.js";

const MAX_LINES = 60;

/** Summarize the incidents in one line. It begins with the `count` of what is to repair.
 *
 * `summary` is the answer of GET /summary. */
export function summarize(incidents, count, summary) {
  const failing = incidents.filter((incident) => !incident.isUndone);
  const total = count && `${count} to repair`;
  if (!failing.length) return total || describeEmpty(summary ?? {});
  const since = formatShortTime(Math.min(...failing.map((incident) => Date.parse(incident.since))));
  const causes = new Set(failing.map((incident) => incident.cause));
  const subject = failing.length === 1 ? `${failing[0].name} fails` : `${failing.length} jobs fail`;
  const text = `${subject} (${causes.size === 1 ? [...causes][0] : "different reasons"}) since ${since}`;
  return total ? `${total}: ${text}` : text;
}

function describeEmpty({ runs, nodes }) {
  const lacksPeer = runs?.source === "peers" && nodes?.up < nodes?.total;
  const gap = lacksPeer ? "a node that is down cannot be asked for its runs" : runs?.note;
  return gap ? `The list is empty, but incomplete: ${gap}.` : "Nothing to repair.";
}

/** Return the last output lines of all incidents in time order. */
export function mergeOutput(incidents) {
  const lines = incidents.flatMap((incident) => incident.output?.lines ?? []);
  return lines.sort((a, b) => Date.parse(a.at ?? 0) - Date.parse(b.at ?? 0)).slice(-MAX_LINES);
}

/** Format the incidents as Markdown. */
export function formatMarkdown(incidents, summary, toRepair) {
  const cell = (text) =>
    String(text ?? "")
      .replace(/\s+/g, " ")
      .replace(/[\\|`*_<>[\]]/g, "\\$&");
  const lines = mergeOutput(incidents).map(
    ({ at, job, line }) => `${at ? formatTime(at, "UTC").slice(11, 19) : ""} ${job}: ${stripEscapes(String(line))}`,
  );
  const fence = "`".repeat(
    Math.max(
      3,
      ...(lines
        .join("\n")
        .match(/`+/g)
        ?.map((run) => run.length + 1) ?? []),
    ),
  );
  const table = incidents.map(({ name, last, cause, since, count, output }) => {
    const times = [formatTime(since, "UTC"), count, formatTime(last.finished_at, "UTC")];
    const cells = [name, cause, ...times, last.run_id, last.node, output?.error ?? formatDetail(last)];
    return `| ${cells.map(cell).join(" | ")} |`;
  });
  return [
    `**${cell(summarize(incidents, toRepair, summary))}**`,
    "",
    `Seen on ${cell(summary?.node_name ?? "a node")} at ${formatTime(now(), "UTC")}.`,
    "",
    "| job | exit | since | failures | last | run | node | reason |",
    "|---|---|---|---|---|---|---|---|",
    ...table,
    "",
    ...(lines.length ? [fence, ...lines, fence, ""] : []),
  ].join("\n");
}

function formatShortTime(at) {
  const text = formatTime(at);
  return text.slice(0, 10) === formatTime(now()).slice(0, 10) ? text.slice(11) : text;
}
