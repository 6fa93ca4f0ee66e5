// All incidents as one line, and as Markdown.

import { stripEscapes } from "../ansi.js";
import { formatTime, getLongEnd, now } from "../format.js";

const MAX_LINES = 60;

/** Return the first line of the list. `count` is what is to repair, and `summary` the answer of GET /summary. */
export function summarize(count, summary, inProgress = 0) {
  if (!count) return describeEmpty(summary ?? {});
  return inProgress ? `${count} to repair (${inProgress} in progress)` : `${count} to repair`;
}

function describeEmpty({ runs, nodes }) {
  const lacksPeer = runs?.source === "peers" && nodes?.up < nodes?.total;
  const gap = lacksPeer ? "a node that is down cannot be asked for its runs" : runs?.note;
  return gap ? `The list is empty, but incomplete: ${gap}.` : "Nothing to repair.";
}

/** Return the last output lines of all incidents in time order. */
function mergeOutput(incidents) {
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
    ({ at, job, line }) =>
      `${at ? new Date(at).toISOString().slice(11, 19) : ""} ${job}: ${stripEscapes(String(line))}`,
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
    const cells = [name, cause, ...times, last.run_id, last.node, output?.error ?? getLongEnd(last)];
    return `| ${cells.map(cell).join(" | ")} |`;
  });
  return [
    `**${cell(summarize(toRepair, summary))}**`,
    "",
    `Seen on ${cell(summary?.node_name ?? "a node")} at ${formatTime(now(), "UTC")}.`,
    "",
    "| job | cause | since | failures | last | run | node | reason |",
    "|---|---|---|---|---|---|---|---|",
    ...table,
    "",
    ...(lines.length ? [fence, ...lines, fence, ""] : []),
  ].join("\n");
}
