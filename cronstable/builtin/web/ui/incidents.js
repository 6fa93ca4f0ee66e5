// The Incidents view: a summary of the failing jobs, their latest output, and an export as Markdown.

import { jobPath } from "./api.js";
import { renderAnsi, stripEscapes } from "./ansi.js";
import { showDialog } from "./dialogs.js";
import { renderButton, h, setChildren, setText } from "./dom.js";
import { formatAge, formatClock, formatExit, now, renderTime, formatDuration, formatTime } from "./format.js";
import { renderChip } from "./table.js";

const MAX_INCIDENTS = 20; // details are loaded for the jobs that failed most recently
const MAX_LINES_PER_JOB = 10;
const MAX_LINES = 60;
const HISTORY_LENGTH = 20; // runs per job that a node keeps without a state store
const LOG_TIMEOUT_MS = 5_000;

export class IncidentsView {
  title = "Incidents";
  #model;
  #api;
  #actions;
  #key = null;
  #busy = false;
  #incidents = [];

  constructor(model, api, actions) {
    this.#model = model;
    this.#api = api;
    this.#actions = actions;
  }

  open() {
    this.#key = null;
    this.#incidents = [];
    this.verdict = h("p", { class: "big", role: "status" }, "Loading…");
    this.copy = renderButton(null, "Copy as Markdown", () => this.#copy());
    this.copy.hidden = true;
    this.list = h("ol", { class: "decisions" });
    this.tail = h("div", {});
    this.refresh("jobs");
    return h("section", { "aria-label": "Incidents" }, h("div", { class: "bar" }, this.verdict, this.copy), this.list, this.tail);
  }

  /** Reload the incidents when the set of failing jobs changes or a job fails again. */
  refresh(change) {
    if (!this.verdict || !this.#model.version) return;
    if (change === "zone") this.#draw();
    const failing = this.#listFailing();
    const key = JSON.stringify(failing.map((job) => [job.name, job.last_run?.finished_at]));
    if (key === this.#key || this.#busy) return;
    this.#key = key;
    this.#busy = true;
    this.#load(failing).then(() => {
      this.#busy = false;
      if (this.verdict.isConnected) this.refresh("jobs");
    }, (error) => {
      // Still report the failures, and retry at the next change of the model.
      this.#busy = false;
      this.#key = null;
      setText(this.verdict, `${failing.length === 1 ? "1 job fails" : `${failing.length} jobs fail`}; details are unavailable: ${error.message}`);
    });
  }

  tick() {
    for (const element of this.list?.querySelectorAll("[data-ago]") ?? []) setText(element, formatAge(element.dataset.ago));
  }

  #listFailing() {
    const last = (job) => Date.parse(job.last_run?.finished_at ?? 0);
    return [...this.#model.jobs.values()].filter((job) => job.failing).sort((a, b) => last(b) - last(a) || a.name.localeCompare(b.name, "en", { numeric: true }));
  }

  async #load(failing) {
    const incidents = [];
    for (const { name, nodes, last_run: last } of failing.slice(0, MAX_INCIDENTS)) {
      const query = nodes ? `?node=${encodeURIComponent(last.node)}` : ""; // another node's success must not end the streak
      const { runs } = await this.#api.get(jobPath(name, `/runs${query}`)).catch((error) => {
        if (error.status === 404) return { runs: [] }; // the job was removed in the meantime
        throw error;
      });
      const incident = findIncident(name, runs);
      if (incident) incidents.push(incident);
    }
    this.#incidents = incidents;
    this.more = failing.length - Math.min(failing.length, MAX_INCIDENTS);
    this.#draw();
    for (const incident of incidents) {
      if (incident.last.run_id) incident.tail = await this.#fetchTail(incident.name, incident.last.run_id);
    }
    this.#draw();
  }

  async #fetchTail(name, run) {
    const lines = [];
    const onMessage = ({ event, data }) => {
      if (event === "end") return "stop";
      if (event !== "line") return null;
      lines.push({ ...JSON.parse(data), job: name });
      if (lines.length > MAX_LINES_PER_JOB) lines.shift();
      return null;
    };
    await this.#api.follow(jobPath(name, `/logs?run=${encodeURIComponent(run)}`), { signal: AbortSignal.timeout(LOG_TIMEOUT_MS), onMessage }).catch(() => {});
    return lines;
  }

  #draw() {
    setText(this.verdict, summarize(this.#incidents, this.more ?? 0));
    this.copy.hidden = !this.#incidents.length;
    setChildren(this.list, this.#incidents.map((incident) => this.#renderIncident(incident)));
    const lines = mergeOutput(this.#incidents);
    setChildren(this.tail, lines.length ? [h("h2", {}, "Latest output"), h("ol", { class: "lines static", tabindex: "0", "aria-label": "The last lines of the failing jobs" }, lines.map(renderLine))] : null);
  }

  #renderIncident({ name, last, since, earlier, count }) {
    return h("li", { class: "bad" },
      h("p", {}, h("button", { type: "button", class: "name", on: { click: () => this.#actions.open(name, "history") } }, name), " ", renderChip("failed"), " ", h("b", {}, formatExit(last)), last.duration === null ? null : h("span", { class: "dim" }, ` after ${formatDuration(last.duration)}`)),
      h("p", {}, count === 1 && !earlier ? "Once, " : `${count}${earlier ? " or more" : ""} times in a row since `, renderTime(since), count === 1 && !earlier ? null : [", the last ", h("span", { data: { ago: last.finished_at } }, formatAge(last.finished_at))], last.node ? ` on ${last.node}` : null),
      last.fail_reason && last.fail_reason !== last.outcome ? h("p", { class: "dim" }, last.fail_reason) : null,
      last.run_id ? h("p", {}, h("button", { type: "button", class: "name mono", title: "the log of this run", on: { click: () => this.#actions.show(name, "log", last.run_id) } }, last.run_id)) : null);
  }

  async #copy() {
    const text = formatMarkdown(this.#incidents, this.more ?? 0, this.#model.summary);
    try {
      await navigator.clipboard.writeText(text);
      setText(this.copy.lastChild, "Copied");
      setTimeout(() => setText(this.copy.lastChild, "Copy as Markdown"), 2_000);
    } catch {
      // The clipboard needs HTTPS or localhost. Let the user copy the text by hand.
      const box = h("textarea", { readonly: true, rows: 12, autofocus: true, "aria-label": "The incident as Markdown" }, text);
      box.addEventListener("focus", () => box.select());
      await showDialog({ title: "Copy this", body: box, yes: "Close", no: null });
    }
  }
}

/** Return a job's current streak of failures from its runs (newest first), or null if it has none. */
export function findIncident(name, rows) {
  const verdicts = rows.filter((row) => row.outcome === "success" || row.outcome === "failure");
  const end = verdicts.findIndex((row) => row.outcome === "success");
  const streak = end < 0 ? verdicts : verdicts.slice(0, end);
  if (!streak.length) return null;
  const first = streak.at(-1);
  return { name, last: streak[0], since: first.started_at ?? first.finished_at, earlier: end < 0 && rows.length >= HISTORY_LENGTH, count: streak.length, tail: [] };
}

/** Summarize the incidents in one line. `more` counts the failing jobs whose details were not loaded. */
export function summarize(incidents, more) {
  if (!incidents.length) return "No failing jobs.";
  const since = formatShortTime(Math.min(...incidents.map((incident) => Date.parse(incident.since))));
  const exits = new Set(incidents.map((incident) => formatExit(incident.last)));
  const subject = incidents.length + more === 1 ? `${incidents[0].name} fails` : `${incidents.length + more} jobs fail`;
  const cause = exits.size === 1 ? `${incidents.length > 1 ? "all with" : "with"} ${[...exits][0]}` : "for different reasons";
  return `${subject}, ${more ? `the last ${incidents.length} of them ` : ""}${cause}, since ${since}`;
}

/** Return the last output lines of all incidents in time order. */
export function mergeOutput(incidents) {
  const lines = incidents.flatMap((incident) => incident.tail);
  return lines.sort((a, b) => Date.parse(a.at ?? 0) - Date.parse(b.at ?? 0)).slice(-MAX_LINES);
}

/** Format the incidents as Markdown. */
export function formatMarkdown(incidents, more, summary) {
  const cell = (text) => String(text ?? "").replace(/\s+/g, " ").replace(/[\\|`*_<>[\]]/g, "\\$&");
  const lines = mergeOutput(incidents).map(({ at, job, line }) => `${at ? formatTime(at, "UTC").slice(11, 19) : ""} ${job}: ${stripEscapes(String(line))}`);
  const fence = "`".repeat(Math.max(3, ...lines.join("\n").match(/`+/g)?.map((run) => run.length + 1) ?? []));
  const table = incidents.map(({ name, last, since, earlier, count }) => `| ${[name, formatExit(last), formatTime(since, "UTC"), `${count}${earlier ? " or more" : ""}`, formatTime(last.finished_at, "UTC"), last.run_id, last.node, last.fail_reason].map(cell).join(" | ")} |`);
  return [
    `**${cell(summarize(incidents, more))}**`, "",
    `Seen on ${cell(summary?.node_name ?? "a node")} at ${formatTime(now(), "UTC")}.`, "",
    "| job | exit | since | failures | last | run | node | reason |", "|---|---|---|---|---|---|---|---|", ...table, "",
    ...(lines.length ? [fence, ...lines, fence, ""] : []),
  ].join("\n");
}

function formatShortTime(at) {
  const text = formatTime(at);
  return text.slice(0, 10) === formatTime(now()).slice(0, 10) ? text.slice(11) : text;
}

function renderLine({ at, stream, line, job }) {
  return h("li", { class: `line s-${stream === "stderr" ? "stderr" : "stdout"}` },
    h("span", { class: "t", title: at ? formatTime(at) : null }, at ? formatClock(at) : ""),
    h("span", { class: "job-name" }, job), stream === "stderr" ? h("span", { class: "visually-hidden" }, "stderr: ") : null,
    h("span", { class: "content" }, renderAnsi(String(line))));
}
