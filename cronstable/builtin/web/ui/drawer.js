// The job drawer: a side panel with a job's log, history, schedule, decisions, resources and settings.

import { jobPath } from "./api.js";
import { renderButton, h, setChildren, setText } from "./dom.js";
import {
  formatBytes, formatDetail, formatExit, getLocalZone, renderTime, formatDuration, formatTime,
} from "./format.js";
import { OUTCOMES, describeProgress, getRunState, getState } from "./health.js";
import { Log } from "./log.js";
import { STATES } from "./model.js";
import { renderResources } from "./resources.js";
import { renderChip, describeNextRun } from "./table.js";

const TABS = [["log", "Log"], ["history", "History"], ["schedule", "Schedule"], ["why", "Why"], ["resources", "Resources"], ["details", "Details"]];
const RUNS_PER_PAGE = 100;
const VERDICTS = { run: ["ran", "good"], skip: ["skipped", "dim"], defer: ["waits", "run"] };
const HISTORY_COLUMNS = ["When", "Outcome", "Took", "By", "Reason"];
const DST_NOTES = {
  moved: "clocks go forward: this time is missing on that day, and moved to the end of the gap",
  "first pass": "clocks go back: this time occurs twice, this is the first",
  "second pass": "clocks go back: this time occurs twice, this is the second",
};
const HIDDEN_EVIDENCE = new Set(["boot", "deadline"]); // seconds since boot, which mean nothing to a user
const TIME_EVIDENCE = new Set(["expiry", "first", "last", "until"]);

export class Drawer {
  #element;
  #model;
  #api;
  #actions;
  #name = null;
  #tab = "log";
  #fixedRun = null;
  #log = null;
  #previousFocus = null;
  #renderedKey = null;
  #runLimit = RUNS_PER_PAGE;
  #remoteChanged = false;

  /** `actions` holds the callbacks run, cancel, pause, resume, show and close. */
  constructor(element, model, api, actions) {
    this.#element = element;
    this.#model = model;
    this.#api = api;
    this.#actions = actions;
  }

  get name() {
    return this.#name;
  }

  /** Show a tab of a job, or the log of one run, and move the focus into the drawer. */
  open(name, tab, run) {
    const validTab = TABS.some(([key]) => key === tab) ? tab : "log";
    if (this.#name === name) {
      if (this.#tab !== validTab || this.#fixedRun !== run) this.#switchTab(validTab, run);
      return;
    }
    if (this.#element.hidden) this.#previousFocus = document.activeElement;
    this.#log?.close();
    this.#log = null;
    this.#name = name;
    this.#tab = validTab;
    this.#fixedRun = run;
    this.#renderedKey = null;
    this.#element.hidden = false;
    document.body.classList.add("with-drawer");
    this.#element.setAttribute("aria-label", `Job ${name}`);
    this.#runLimit = RUNS_PER_PAGE;
    this.state = h("span", {});
    this.summary = h("p", { class: "summary" });
    this.buttons = h("div", { class: "buttons" });
    this.tabs = h("div", { role: "tablist", "aria-label": "About this job", class: "tablist" }, TABS.map(([key, text]) => this.#renderTabButton(key, text)));
    this.panel = this.#createPanel();
    setChildren(
      this.#element,
      h("header", {},
        h("div", { class: "title" }, h("h2", { tabindex: "-1" }, name), this.state,
          renderButton("close", "Close", () => this.#actions.close(), { iconOnly: true, quiet: true })),
        this.summary, this.buttons),
      this.tabs,
      this.panel,
    );
    this.refresh();
    this.#loadTab();
    if (!this.#element.contains(document.activeElement)) this.#element.querySelector("h2").focus();
  }

  close() {
    if (this.#element.hidden) return;
    this.#log?.close();
    this.#log = null;
    this.#name = null;
    this.#element.hidden = true;
    document.body.classList.remove("with-drawer");
    setChildren(this.#element);
    // The row may have been redrawn since the drawer opened.
    if (this.#previousFocus?.isConnected) this.#previousFocus.focus({ preventScroll: true });
  }

  /** Update the job's state and buttons from the model. */
  refresh() {
    if (this.#name === null) return;
    const job = this.#model.jobs.get(this.#name);
    if (!job) {
      setChildren(this.state, h("span", { class: "dim" }, this.#model.jobs.size ? "not configured on this node" : ""));
      return;
    }
    this.tick();
    const key = JSON.stringify([job.state, describeNodes(job), job.running, Boolean(job.paused), job.enabled, this.#model.refused, this.#model.reasons === null]);
    if (this.#renderedKey === key) return;
    const first = this.#renderedKey === null;
    this.#renderedKey = key;
    setChildren(this.state, renderChip(job.state));
    setChildren(this.buttons, this.#model.refused === null ? this.#renderActions(job) : h("p", { class: "dim" }, `${this.#model.refused[0].toUpperCase()}${this.#model.refused.slice(1)}.`));
    if (!first && this.#tab !== "log") this.#loadTab();
  }

  /** Update the line below the title, and follow another node's new run. Called once a second. */
  tick() {
    const job = this.#model.jobs.get(this.#name);
    if (!job) return;
    const failure = job.incident && `${job.running_on ? "last run: " : ""}${formatExit(job.incident)}`;
    const parts = [describeProgress(job), job.slow && "slower than usual", job.late, failure, describeNodes(job)];
    setText(this.summary, parts.filter(Boolean).join(" · "));
    if (this.#remoteChanged) this.#log?.followRun(job.running_on?.at(-1).run_id ?? job.last_run?.run_id);
  }

  /** Redraw all times after the time zone has changed. */
  refreshTimes() {
    if (this.#name === null) return;
    if (this.#log) this.#log.refreshTimes();
    else this.#loadTab();
  }

  /** Update the open tab if an event from the node concerns this job. */
  handleEvent({ event, job, run_id: run }) {
    if (job !== this.#name) return;
    if (event === "started") this.#log?.followRun(run);
    if (event === "started" || event === "remote") this.#remoteChanged = event === "remote";
    if ((event === "finished" || event === "remote") && (this.#tab === "history" || this.#tab === "resources")) this.#loadTab();
    if ((event === "decided" || event === "skipped") && this.#tab === "why") this.#loadTab();
  }

  #renderActions(job) {
    const { name } = job;
    return [
      job.enabled ? renderButton("running", "Run now", (event) => this.#actions.run(name, event)) : null,
      job.running ? renderButton("stop", "Cancel", () => this.#actions.cancel(name), { class: "danger" }) : null,
      job.paused ? renderButton("ok", "Resume", () => this.#actions.resume(name)) : renderButton("paused", "Pause…", () => this.#actions.pause(name)),
    ];
  }

  #renderTabButton(key, text) {
    const chosen = key === this.#tab;
    return h("button", {
      type: "button", role: "tab", id: `tab-${key}`, "aria-selected": String(chosen), "aria-controls": "panel", tabindex: chosen ? "0" : "-1",
      on: { click: () => this.#actions.show(this.#name, key), keydown: (event) => this.#handleTabKey(event) },
    }, text);
  }

  #switchTab(tab, run) {
    this.#log?.close();
    this.#log = null;
    this.#tab = tab;
    this.#fixedRun = run;
    for (const button of this.tabs.children) {
      const chosen = button.id === `tab-${tab}`;
      button.setAttribute("aria-selected", String(chosen));
      button.tabIndex = chosen ? 0 : -1;
    }
    const panel = this.#createPanel();
    this.panel.replaceWith(panel);
    this.panel = panel;
    this.#loadTab();
  }

  #createPanel() {
    const props = { role: "tabpanel", id: "panel", class: "panel", "aria-labelledby": `tab-${this.#tab}` };
    return h("div", { ...props, tabindex: this.#tab === "log" ? null : "0" });
  }

  #handleTabKey(event) {
    const step = { ArrowRight: 1, ArrowLeft: -1 }[event.key];
    if (!step) return;
    event.preventDefault();
    event.stopPropagation();
    const at = TABS.findIndex(([key]) => key === this.#tab);
    this.#actions.show(this.#name, TABS[(at + step + TABS.length) % TABS.length][0]);
    this.tabs.querySelector(`#tab-${this.#tab}`).focus();
  }

  async #loadTab() {
    const [name, tab, panel] = [this.#name, this.#tab, this.panel];
    if (tab === "log") {
      this.#log = new Log(this.#api, name, this.#fixedRun);
      setChildren(panel, this.#log.open());
      return;
    }
    try {
      const content = await { history: () => this.#renderHistory(), schedule: () => this.#renderSchedule(), why: () => this.#renderDecisions(), resources: async () => renderResources(await this.#api.get(jobPath(this.#name, "/resources?limit=20"))), details: () => this.#renderDetails() }[tab]();
      if (this.panel === panel) setChildren(panel, content);
    } catch (error) {
      if (this.panel === panel) setChildren(panel, h("p", { class: "error" }, error.message));
    }
  }

  // -- history --------------------------------------------------------------------------------------------------------

  async #renderHistory() {
    const paths = [`/runs?limit=${this.#runLimit}`, "/trends"].map((path) => jobPath(this.#name, path));
    const [{ runs, stats, truncated }, trends] = await Promise.all(paths.map((path) => this.#api.get(path)));
    if (!runs.length) return h("p", { class: "empty" }, "No run is known.");
    const showOlder = () => { this.#runLimit *= 4; this.panel.focus(); this.#loadTab(); };
    const rate = stats.success_rate === null ? "–" : `${(stats.success_rate * 100).toFixed(stats.success_rate === 1 ? 0 : 1)} %`;
    return [
      h("dl", { class: "figures" }, renderStatistic("Success", rate), renderStatistic("Runs", String(stats.total)), renderStatistic("Shortest", formatDuration(stats.min_duration)), renderStatistic("Average", formatDuration(stats.avg_duration)), renderStatistic("Longest", formatDuration(stats.max_duration)), stats.max_rss_bytes === null ? null : renderStatistic("Peak memory", formatBytes(stats.max_rss_bytes))),
      renderBars(runs.slice(0, RUNS_PER_PAGE)),
      renderTrends(trends),
      h("div", { class: "scroll", tabindex: "0", role: "region", "aria-label": "Runs" },
        h("table", { class: "plain stacked" },
          h("thead", {}, h("tr", {}, HISTORY_COLUMNS.map((text) => h("th", { scope: "col" }, text)))),
          h("tbody", {}, runs.map((run) => this.#renderRun(run))))),
      truncated && runs.length === this.#runLimit ? renderButton(null, "Show older runs", showOlder) : null,
    ];
  }

  #renderRun(run) {
    const at = run.started_at ?? run.finished_at;
    const words = [run.outcome === "failure" && formatExit(run), formatDetail(run)].filter(Boolean).join(", ");
    const reason = run.skip_reason ? this.#explainReason(run.skip_reason) : words;
    const by = run.trigger ? `${run.trigger}${run.attempt ? ` (attempt ${run.attempt})` : ""}` : "";
    return h("tr", {},
      h("td", {}, renderTime(at), run.run_id ? h("div", {}, h("button", { type: "button", class: "name mono", title: "the log of this run", on: { click: () => this.#actions.show(this.#name, "log", run.run_id) } }, run.run_id)) : null),
      h("td", {}, renderChip(getRunState(run))),
      h("td", { class: "number" }, formatDuration(run.duration)),
      h("td", {}, by, h("div", { class: "dim" }, run.node ?? "")),
      h("td", {}, reason));
  }

  #explainReason(reason) {
    return `${this.#model.explainReason(reason)} (${reason})`;
  }

  // -- schedule -------------------------------------------------------------------------------------------------------

  async #renderSchedule() {
    const job = this.#model.jobs.get(this.#name) ?? (await this.#api.get(jobPath(this.#name)));
    const preview = await this.#api.get(`schedule/preview?job=${encodeURIComponent(this.#name)}&count=10`).catch((error) => ({ error }));
    const zone = job.timezone ?? "local time of the node";
    const fires = preview.next ?? [];
    const displayZone = job.timezone && job.timezone !== "UTC" ? job.timezone : getLocalZone();
    return [
      h("p", { class: "big" }, job.schedule_words),
      h("p", {}, h("code", {}, job.schedule), job.schedule_resolved ? [" → ", h("code", {}, job.schedule_resolved)] : null, h("span", { class: "dim" }, ` in ${zone}`)),
      job.schedule_findings.map((finding) => h("p", { class: "note" }, finding.message)),
      h("h3", {}, "Next"),
      h("p", {}, describeNextRun(job)[0]),
      preview.error ? h("p", { class: "dim" }, preview.error.message) : null,
      fires.length ? h("table", { class: "plain" },
        h("thead", {}, h("tr", {}, h("th", { scope: "col" }, "UTC"), displayZone === "UTC" ? null : h("th", { scope: "col" }, displayZone), h("th", { scope: "col" }, ""))),
        h("tbody", {}, fires.map((fire) => this.#renderOccurrence(fire, displayZone)))) : null,
    ];
  }

  #renderOccurrence(fire, zone) {
    const text = fire.mark === "none" ? null : (DST_NOTES[fire.mark] ?? fire.mark);
    return h("tr", {}, h("td", {}, formatTime(fire.at, "UTC")), zone === "UTC" ? null : h("td", {}, formatTime(fire.at, zone)), h("td", {}, text ? [h("span", { class: "tag warn" }, "DST"), h("span", { class: "dim" }, ` ${text}`)] : null));
  }

  // -- why ------------------------------------------------------------------------------------------------------------

  async #renderDecisions() {
    const { decisions, nodes } = await this.#api.get(jobPath(this.#name, "/decisions?limit=50&fleet=true"));
    const unanswered = nodes.filter((node) => !node.answered).map((node) => h("p", { class: "error" }, `No answer from ${node.node ?? node.host}: ${node.problem}`));
    if (!decisions.length) return [...unanswered, h("p", { class: "empty" }, nodes.length > 1 ? "No reachable node has a decision for this job yet." : "This node has no decision for this job yet.")];
    return [...unanswered, h("ol", { class: "decisions" }, decisions.map((row) => this.#renderDecision(row)))];
  }

  #renderDecision(row) {
    const [verdict, tone] = VERDICTS[row.verdict] ?? [row.verdict, "dim"];
    const facts = Object.entries(row.evidence).filter(([name, value]) => !HIDDEN_EVIDENCE.has(name) && value !== null);
    return h("li", { class: tone },
      h("p", {}, row.scheduled_at ? ["due ", renderTime(row.scheduled_at)] : ["requested ", renderTime(row.decided_at)], " ", h("b", { class: `chip ${tone}` }, verdict), ` on ${row.node}`, row.provisional ? h("span", { class: "tag" }, "provisional") : null),
      h("p", {}, this.#explainReason(row.reason)),
      facts.length || row.run_id ? h("p", { class: "dim facts" }, facts.map(([name, value]) => h("span", {}, `${name}: ${formatEvidence(name, value)}`)), row.run_id ? h("span", {}, `run: ${row.run_id}`) : null) : null);
  }

  // -- details --------------------------------------------------------------------------------------------------------

  async #renderDetails() {
    const job = this.#model.jobs.get(this.#name) ?? (await this.#api.get(jobPath(this.#name)));
    const rows = [
      ["Command", h("code", { class: "block" }, job.command)],
      ["Zone", job.timezone ?? (job.utc ? "UTC" : "local time of the node")],
      ["Cluster policy", job.clusterPolicy], ["Owner", job.clusterOwner], ["Priority", job.priority],
      ["Captured", [job.captureStdout && "stdout", job.captureStderr && "stderr"].filter(Boolean).join(", ") || "nothing"],
      ["Processes", job.pids.join(", ")],
      ["Paused", job.paused ? `${job.paused.until ? `until ${formatTime(job.paused.until)}` : "until resumed"}${job.paused.by ? ` by ${job.paused.by}` : ""}${job.paused.note ? `: ${job.paused.note}` : ""}` : null],
      ["Retry", job.retry ? `attempt ${job.retry.attempt}${job.retry.maxAttempts === null ? "" : ` of ${job.retry.maxAttempts}`}, ${formatTime(job.retry.nextRetryAt)}` : null],
      ["SLA limits", job.sla ? Object.entries(job.sla.thresholds).map(([name, value]) => `${name} ${value}`).join(", ") : null],
      ["SLA breaches", job.sla?.breaches.length ? job.sla.breaches.map((breach) => `${breach.check} since ${formatTime(breach.since)}`).join(", ") : null],
      ["Current usage", job.running_resources ? `${job.running_resources.cpu_percent.toFixed(0)} % CPU, ${formatBytes(job.running_resources.rss_bytes)}` : null],
    ];
    return h("dl", { class: "details" }, rows.filter(([, value]) => value).map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]));
  }
}

function renderStatistic(name, value) {
  return h("div", {}, h("dt", {}, name), h("dd", {}, value));
}

/** Return a table of run statistics per time window. */
function renderTrends({ windows: byWindow, source }) {
  // Omit a window that has the same runs as the previous one.
  const rows = Object.entries(byWindow).filter(([, stats], index, all) => stats.total && stats.total !== all[index - 1]?.[1].total);
  return h("table", { class: "plain windows" },
    h("caption", { class: "dim" }, source === "durable" ? "Runs of all nodes that share the state store" : "Runs on this node since its start"),
    h("thead", {}, h("tr", {}, ["Last", "Runs", "Success", "Average", "Longest"].map((text) => h("th", { scope: "col" }, text)))),
    h("tbody", {}, rows.map(([window, stats]) => h("tr", {}, h("th", { scope: "row" }, window === "all" ? "everything" : window.replace(/(\d+)/, "$1 ")), h("td", {}, String(stats.total)), h("td", {}, stats.success_rate === null ? "–" : `${(stats.success_rate * 100).toFixed(1)} %`), h("td", {}, formatDuration(stats.avg_duration)), h("td", {}, formatDuration(stats.max_duration))))));
}

/** Return a bar chart of run durations, oldest first. */
function renderBars(runs) {
  const longest = Math.max(...runs.map((run) => run.duration ?? 0), 0.001);
  return h("div", { class: "bars", role: "img", "aria-label": `${runs.length} runs, longest ${formatDuration(longest)}` }, [...runs].reverse().map((run) => {
    const element = h("span", { class: `o-${OUTCOMES[run.outcome] ?? "unknown"}`, title: `${formatTime(run.started_at ?? run.finished_at)}\n${run.outcome}${run.duration === null ? "" : `, ${formatDuration(run.duration)}`}` });
    element.style.height = `${Math.max(6, ((run.duration ?? 0) / longest) * 100)}%`;
    return element;
  }));
}

function formatEvidence(name, value) {
  if (TIME_EVIDENCE.has(name) && typeof value === "number") return formatTime(value * 1000);
  if (typeof value === "boolean") return value ? "yes" : "no";
  return typeof value === "object" ? JSON.stringify(value) : String(value);
}

/** Return where an idle job last ran, or its state on each node if every node runs it. */
function describeNodes(job) {
  if (job.nodes) return job.nodes.map((part) => `${part.node}: ${STATES[getState({ ...part, enabled: true })].text}`).join(", ");
  const node = job.runs_source && !job.running_on && (job.incident ?? job.last_run)?.node;
  return node ? `on ${node}` : "";
}
