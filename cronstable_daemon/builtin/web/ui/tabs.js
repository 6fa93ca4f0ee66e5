// The sections of a job's page: its history, schedule, decisions and settings.

import { describeEnd } from "./audit/runs.js";
import {
  h,
  renderButton,
  renderDetails,
  renderDim,
  renderHidden,
  renderHint,
  renderLink,
  renderMessage,
  renderScrollRegion,
  renderTable,
} from "./dom.js";
import {
  formatBytes,
  formatDuration,
  formatLimit,
  formatSpan,
  formatTime,
  getLocalZone,
  getShortEnd,
  getWord,
  nameRow,
  renderTime,
} from "./format.js";
import { describeRetry, describeWait, listPeople, nameAttempt } from "./health.js";
import { renderDurations } from "./job/durations.js";
import { getLook } from "./model.js";
import { renderChip, renderHandle, describeNextRun } from "./table.js";

const HISTORY_COLUMNS = ["When", "Outcome", "Took", "By", "Details"];
const MAX_OCCURRENCES = 50;
const FOLLOWER_SKIPS = new Set(["not-leader", "not-owner"]);
const OVERLAP_POLICIES = {
  Allow: "runs may overlap",
  Forbid: "skipped while a run is active",
  Replace: "a new run ends the active one",
  Queue: "a new run waits for the active one",
};
const MISSED_POLICIES = {
  skip: "an occurrence during downtime is not made up",
  "run-once": "one run makes up for downtime",
  "run-all": "every occurrence counts, and is made up after downtime",
};
const DST_NOTES = {
  moved: "clocks go forward: this time is missing on that day, and moved to the end of the gap",
  "first pass": "clocks go back: this time occurs twice, this is the first",
  "second pass": "clocks go back: this time occurs twice, this is the second",
};

/** Render the responses of /runs and /trends.
 *
 * `callbacks` also has the `model`. `showLog` takes a run id. `mayRunAgain` and `runAgain` take a row. */
export function renderHistory({ runs, stats }, trends, callbacks) {
  if (!runs.length) return h("p", { class: "empty" }, "No run is known.");
  const rows = runs.map((run) => renderRun(run, callbacks));
  return [
    renderStatistics(stats),
    renderDurations(runs, callbacks.showLog),
    trends && renderTrends(trends, stats.total),
    renderScrollRegion("Runs", renderTable(HISTORY_COLUMNS, rows, { class: "plain history" })),
  ];
}

function renderStatistics(stats) {
  const renderFigure = (name, value) => h("div", {}, h("dt", {}, name), h("dd", {}, value));
  return h(
    "dl",
    { class: "figures" },
    renderFigure("Success", formatPercent(stats.success_rate, stats.success_rate === 1 ? 0 : 1)),
    renderFigure("Runs", String(stats.total)),
    renderFigure("Shortest", formatDuration(stats.min_duration)),
    renderFigure("Average", formatDuration(stats.avg_duration)),
    renderFigure("Longest", formatDuration(stats.max_duration)),
    stats.max_rss_bytes === null ? null : renderFigure("Peak memory", formatBytes(stats.max_rss_bytes)),
  );
}

function formatPercent(rate, decimals) {
  return rate === null ? "–" : `${(rate * 100).toFixed(decimals)} %`;
}

/** Return a table of statistics per time window. A window with the same runs as the previous one is omitted. */
function renderTrends({ windows, source }, shown) {
  const rows = Object.entries(windows)
    .filter(([, stats], index, all) => stats.total && stats.total !== all[index - 1]?.[1].total)
    .map(([name, stats]) =>
      h(
        "tr",
        {},
        h("th", { scope: "row" }, name === "all" ? "everything" : name.replace(/(\d+)/, "$1 ")),
        h("td", {}, String(stats.total)),
        h("td", {}, formatPercent(stats.success_rate, 1)),
        h("td", {}, formatDuration(stats.avg_duration)),
        h("td", {}, formatDuration(stats.max_duration)),
      ),
    );
  if (rows.length === 1 && windows.all?.total === shown) return null; // the figures above say the same
  const table = renderTable(["Last", "Runs", "Success", "Average", "Longest"], rows, { class: "plain windows" });
  const scope = source === "durable" ? "of all nodes that share the state store" : "on this node since its start";
  table.prepend(h("caption", { class: "dim" }, `Runs ${scope}`));
  return table;
}

function renderRun(run, { model, showLog, runAgain, mayRunAgain }) {
  const link = renderLink(run.run_id, () => showLog(run.run_id), { class: "name mono", title: "the log of this run" });
  const due = renderDue(run);
  const params = Object.entries(run.params ?? {}).map(([name, value]) => `${name}=${value}`);
  const facts = [due, ...params, ...listPeople(run)]
    .filter(Boolean)
    .map((fact) => h("div", { class: "dim fact" }, fact));
  const data = { again: run.run_id ?? run.scheduled_at };
  const again =
    mayRunAgain(run) &&
    renderButton("again", run.scheduled_at ? "Rerun" : "Run now", () => runAgain(run), {
      iconOnly: true,
      quiet: true,
      class: "quiet icon-only again",
      data,
    });
  return h(
    "tr",
    {},
    h("td", {}, renderTime(run.started_at ?? run.finished_at), run.run_id ? h("div", {}, link) : null),
    h("td", {}, renderChip(nameRow(run))),
    h("td", { class: "number" }, formatDuration(run.duration)),
    h("td", {}, nameAttempt(run) ?? (run.confirmed ? "–" : run.trigger), h("div", { class: "dim where" }, run.node)),
    h("td", { class: "rest" }, again, describeEnd(run, model), renderGap(run), facts, renderHandle(run)),
  );
}

/** Return the time that a run was for, unless the row's own time or its gap says the same. */
function renderDue(run) {
  if (!run.scheduled_at || run.skipped_count > 1) return null;
  const [due, shown] = [formatTime(run.scheduled_at), formatTime(run.started_at ?? run.finished_at)];
  const isSameDay = due.slice(0, 10) === shown.slice(0, 10);
  return due === shown ? null : ["for ", renderTime(run.scheduled_at, isSameDay ? due.slice(11) : due)];
}

function renderGap({ scheduled_at: first, skipped_until: last, skipped_count: count }) {
  if (!(count > 1)) return null;
  return h("div", { class: "dim" }, `${count} occurrences from `, renderTime(first), " to ", renderTime(last));
}

/** Render a job's schedule. `preview` is the response of /schedule/preview, or holds its `error`. */
export function renderSchedule(job, preview) {
  const resolved = job.schedule_resolved ? [" → ", h("code", {}, job.schedule_resolved)] : null;
  const zones = [...new Set(["UTC", job.timezone && job.timezone !== "UTC" ? job.timezone : getLocalZone()])];
  const rows = (preview.next ?? []).map((occurrence) => renderOccurrence(occurrence, zones, job));
  return [
    h("p", {}, h("b", {}, job.schedule_words), " ", h("code", {}, job.schedule), resolved),
    job.schedule_findings.map((finding) => h("p", { class: "note" }, renderMessage(finding.message))),
    renderHint(`Next run: ${describeNextRun(job)[0]}.`),
    preview.error ? renderHint(preview.error.message) : null,
    rows.length ? renderTable([...zones, renderHidden("Note")], rows) : null,
    preview.excluded?.length ? renderExcluded(preview.excluded, job.timezone ?? getLocalZone()) : null,
  ];
}

/** Render the times that calendars remove. A day or event that removes several is listed with the first. */
function renderExcluded(excluded, zone) {
  const renderEntry = ({ calendar, label, span }) =>
    h("div", {}, h("b", {}, calendar), label ? `: ${label}` : null, " ", renderDim(`(${span})`));
  const rows = excluded.map(({ at, by }) =>
    h("tr", {}, h("td", {}, formatTime(at, zone)), h("td", {}, by.map(renderEntry))),
  );
  return [h("h4", {}, "Excluded"), renderTable(["From", "Calendar"], rows, { class: "plain excluded" })];
}

function renderOccurrence({ at, mark, postponed }, zones, { nextStart, paused }) {
  const times = zones.map((zone) => h("td", {}, formatTime(at, zone)));
  const note = mark !== "none" && [h("span", { class: "tag warn" }, "DST"), renderDim(` ${DST_NOTES[mark] ?? mark}`)];
  const isSkipped = paused && Date.parse(at) < (nextStart ?? Infinity);
  const delay = isSkipped ? h("span", { class: "tag warn" }, "paused") : postponed && renderPostponement(postponed);
  return h("tr", {}, times, h("td", {}, delay, note));
}

function renderPostponement({ window: name, until_timestamp: until, too_late: isTooLate }) {
  const effect = isTooLate ? "missed, because its deadline ends first" : `waits until ${formatTime(until * 1000)}`;
  return [h("span", { class: "tag warn", title: "maintenance window" }, name), renderDim(` ${effect}`)];
}

/** Render what became of each occurrence, from the response of /decisions and the job's `runs`.
 *
 * `explain` takes a reason code and a rule's words. */
export function renderDecisions({ decisions, nodes }, runs, job, explain) {
  const unanswered = nodes
    .filter((node) => !node.answered)
    .map((node) => h("p", { class: "error" }, `No answer from ${node.node ?? node.host}: ${node.problem}`));
  const ended = new Set(runs.map((run) => run.run_id));
  const active = (job.running_on ?? []).filter((run) => !ended.has(run.run_id));
  // Unlike the decisions to wait, the waiting attempts are those of all nodes and have current words.
  const current = [
    ...decisions
      .filter((row) => row.reason !== "waiting")
      .map((row) => ({ ...row, detail: row.evidence.detail })),
    ...(job.waiting ?? []).map((each) => {
      const wait = `${each.attempt ? `${nameAttempt(each)} ` : ""}waiting ${describeWait(each)}`;
      return { ...each, decided_at: each.since, verdict: "defer", reason: "waiting", wait };
    }),
  ];
  const groups = groupByOccurrence(current, [...runs.toReversed(), ...active], Boolean(job.nodes));
  const items = groups.slice(0, MAX_OCCURRENCES).map((group) => renderVerdict(group, explain));
  if (items.length) return [unanswered, h("ol", { class: "decisions" }, items)];
  const none = nodes.length > 1 ? "No reachable node has a decision" : "This node has no decision";
  return [unanswered, h("p", { class: "empty" }, `${none} for this job yet.`)];
}

/** Return the `decisions`, `runs` and `skips` of each occurrence or manual run, newest first. */
function groupByOccurrence(decisions, rows, isPerNode) {
  const groups = new Map();
  const add = (list, row, key) => {
    const at = row.scheduled_at ?? row.decided_at ?? row.started_at ?? row.finished_at;
    key ??= row.scheduled_at ? `${row.scheduled_at} ${isPerNode ? row.node : ""}` : (row.run_id ?? `${at} ${list}`);
    if (!groups.has(key)) groups.set(key, { at, due: row.scheduled_at, decisions: [], runs: [], skips: [] });
    groups.get(key)[list].push(row);
    return key;
  };
  const keyByRun = new Map(rows.filter((row) => row.run_id).map((row) => [row.run_id, add("runs", row)]));
  const gaps = rows.filter((row) => row.skipped_until);
  const findGap = ({ scheduled_at: at, verdict }) =>
    verdict === "skip" && gaps.find((gap) => at >= gap.scheduled_at && at <= gap.skipped_until);
  for (const row of rows) if (!row.run_id && row.scheduled_at) add("skips", row);
  for (const row of decisions) {
    const isCovered = findGap(row) && !rows.some((run) => run.run_id && run.scheduled_at === row.scheduled_at);
    if (!isCovered) add("decisions", row, keyByRun.get(row.run_id));
  }
  return [...groups.values()].sort((a, b) => Date.parse(b.at) - Date.parse(a.at));
}

/** Render the cluster's verdict on one occurrence. The other nodes' decisions follow as details. */
function renderVerdict({ at, due, decisions: all, runs, skips }, explain) {
  // A manual repeat is listed among the runs. It does not explain the first one.
  const decisions = all.filter((row) => row.reason !== "manual" || !runs.length || row.run_id === runs[0].run_id);
  const stored = skips.map((row) => ({ ...row, verdict: "skip", reason: row.skip_reason, detail: row.skip_detail }));
  const told = (row) => decisions.some(({ node, reason }) => node === row.node && reason === row.reason);
  const started = runs.length && !decisions.some((row) => row.verdict === "run" || row.run_id);
  const rank = (row) => (row.verdict === "run" ? 0 : FOLLOWER_SKIPS.has(row.reason) ? 2 : 1);
  const [row, ...others] = [
    ...(started
      ? [{ verdict: "run", node: runs[0].node, reason: runs[0].trigger === "manual" ? "manual" : null }]
      : []),
    ...decisions,
    ...stored.filter((skip) => !told(skip)),
  ].sort((a, b) => rank(a) - rank(b));
  const isOpen = FOLLOWER_SKIPS.has(row.reason);
  const state = runs.at(-1)?.confirmed ? "confirmed" : nameVerdict(row, runs.at(-1));
  const chip = row.verdict === "run" && !runs.length ? h("b", {}, "started") : renderChip(state);
  return h(
    "li",
    { class: getLook(state).tone },
    h("p", {}, due ? "due " : "requested ", renderTime(at), " ", chip, isOpen ? "" : ` on ${row.node}`),
    row.reason && !isOpen && !(started && runs[0].confirmed) ? h("p", {}, explain(row.reason, row.detail)) : null,
    row.wait ? renderHint(row.wait) : null,
    renderGap(row),
    runs.map((run) => renderAttempt(run, row.node)),
    (isOpen ? [row, ...others] : others).map(({ node, reason, detail }) =>
      renderHint(`${reason === "dismissed" ? reason : node}: ${explain(reason, detail)}`),
    ),
  );
}

/** Return the state of an occurrence, from the decision that counts and its last `run`, if it has one. */
function nameVerdict({ verdict, word, missed }, run) {
  if (verdict === "defer") return "waiting";
  if (verdict === "run") return getWord(run ?? {});
  return getWord({ word, outcome: "skipped", missed });
}

function renderAttempt(run, node) {
  if (run.confirmed) return h("p", {}, `confirmed by ${run.started_by}: ${run.skip_detail}`);
  const origin = [
    nameAttempt(run),
    run.started_by && `started by ${run.started_by}`,
    run.node !== node && `on ${run.node}`,
  ].filter(Boolean);
  const took = typeof run.duration === "number" ? ` in ${formatDuration(run.duration)}` : "";
  const end = run.outcome ? h("span", { class: `exit o-${run.outcome}` }, getShortEnd(run)) : "running";
  return h("p", {}, "run ", h("code", {}, run.run_id), origin.length ? ` (${origin.join(", ")}): ` : ": ", end, took);
}

/** Render a job's settings and current state. `keys` is its definition. Empty rows are omitted. */
export function renderJobDetails(job, keys) {
  const handles = (job.running_on ?? []).map(renderHandle).filter(Boolean);
  const usage = job.running_resources;
  const limits = Object.entries(job.sla?.thresholds ?? {}).map(([name, value]) => `${name} ${value}`);
  const rows = [
    ["Runner", job.runner],
    [job.runner ? "Task" : "Command", h("code", { class: "block" }, job.command)],
    ["Zone", job.timezone ?? (job.utc ? "UTC" : "local time of the node")],
    ["Cluster policy", job.clusterPolicy],
    ["Overlap", describeOverlap(job, keys.concurrencyPolicy ?? "Allow")],
    ["Timeout", keys.executionTimeout ? formatLimit(keys.executionTimeout) : "none"],
    ["If missed", describeOnMissed(keys)],
    ["Retries", describeRetries(keys.onFailure?.retry)],
    ["Pool", job.pools?.join(", ")],
    ["After", job.parents?.join(", ")],
    ["Alert", describeAlert(keys.alert)],
    ["Parameters", job.params?.map((param) => h("code", { class: "block" }, `${param.name}=${param.default}`))],
    ["Owner", job.clusterOwner],
    ["Priority", job.priority],
    [
      "Captured",
      [job.captureStdout && "stdout", job.captureStderr && "stderr"].filter(Boolean).join(", ") || "nothing",
    ],
    ["Processes", job.pids.join(", ")],
    ["Running as", handles.length && handles],
    ["Retry", job.retry && describeRetry(job)],
    ["SLA limits", limits.join(", ")],
    ["SLA breaches", job.sla?.breaches.map(({ check, since }) => `${check} since ${formatTime(since)}`).join(", ")],
    ["Current usage", usage && `${usage.cpu_percent.toFixed(0)} % CPU, ${formatBytes(usage.rss_bytes)}`],
  ];
  return renderDetails(rows.filter(([, value]) => value));
}

function describeOverlap(job, policy) {
  const scope = job.concurrencyScope === "cluster" ? ", with a lock for the whole cluster" : "";
  return `${policy}: ${OVERLAP_POLICIES[policy]}${policy === "Allow" ? "" : scope}`;
}

function describeOnMissed({ onMissed = "skip", startingDeadlineSeconds: deadline }) {
  const limit = deadline ? `; no run starts more than ${formatLimit(deadline)} late` : "";
  return `${onMissed}: ${MISSED_POLICIES[onMissed]}${limit}`;
}

function describeRetries({ maximumRetries: count = 0 } = {}) {
  return count < 0 ? "without limit" : count && `up to ${count}`;
}

function describeAlert(alert) {
  if (!alert || alert.enabled === false) return "off";
  const { report = {}, repeatAfter = 86400, onMissed = true } = alert;
  const reminder = repeatAfter ? `reminds every ${formatSpan(repeatAfter)}` : "no reminders";
  const channel = Object.keys(report).join(", ") || "the log only";
  return `on failures${onMissed ? " and missed runs" : ""}, by ${channel}; ${reminder}`;
}
