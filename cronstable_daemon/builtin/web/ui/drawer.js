// The job drawer: a side panel with a job's state and buttons, and tabs for its log, history, decisions and details.

import { renderActionList } from "./action-list.js";
import { jobPath } from "./api.js";
import { OccurrenceCard } from "./audit/occurrence.js";
import { renderResources } from "./charts.js";
import { h, renderButton, renderDim, renderLink, setChildren, setText, updateTree } from "./dom.js";
import { hasFlow, renderFlow } from "./flow.js";
import { capitalize } from "./format.js";
import { canCancel, findOpenRepair, hasRuns } from "./health.js";
import { getRepairState } from "./incidents/progress.js";
import { renderAbout } from "./job/about.js";
import { describeNodes, getFailure, summarizeJob } from "./job/summary.js";
import { Log } from "./log/view.js";
import { renderRefusal } from "./sign-in.js";
import { renderChip } from "./table.js";
import { renderDecisions, renderHistory, renderJobDetails, renderSchedule } from "./tabs.js";

/** The sections of each tab. An address may name a section in place of its tab. */
const TABS = {
  log: ["log"],
  history: ["history"],
  why: ["flow", "why"],
  details: ["details", "schedule", "resources", "actions"],
};
const HEADINGS = { why: "Decisions", schedule: "Schedule", resources: "Resources", actions: "Actions" };
const LATEST = "latest"; // in place of a run's id, the log follows the latest run even if an older one is to repair
const ROWS_PER_PAGE = 100;
const ACTION_STORED_MS = 2_000; // a balancer may choose a node that does not see the newest action yet

export class Drawer {
  #element;
  #model;
  #api;
  #actions;
  #name = null;
  #tab = "log";
  #section = "log"; // the one in the address
  #subject = null; // a run's id in the log tab, or an occurrence's Unix seconds in the "why" tab
  #shown = null; // the result of #chooseShown that is on screen
  #card = null;
  #settledFor = null; // the confirmation whose failed run the log shows
  #log = null;
  #previousFocus = null;
  #renderedKey = null;
  #renderedReasons = null; // the model's reason texts when the tab was last loaded
  #loads = { started: 0, shown: 0 };
  #rowLimit = ROWS_PER_PAGE;
  #showsAllRelatives = false;
  #awaitsFirstRun = false;

  /** `actions` holds the callbacks that act on jobs and change the address. */
  constructor(element, model, api, actions) {
    this.#element = element;
    this.#model = model;
    this.#api = api;
    this.#actions = actions;
  }

  get name() {
    return this.#name;
  }

  /** Show a section of a job, for one run or occurrence if `subject` is not null, and move the focus into the drawer. */
  open(name, section, subject) {
    const isSame = this.#section === section && this.#subject === subject;
    this.#section = section;
    this.#subject = subject;
    this.#tab = Object.keys(TABS).find((tab) => TABS[tab].includes(section)) ?? "log";
    if (this.#name === name) {
      if (!isSame) this.#openTab();
      return;
    }
    if (this.#element.hidden) this.#previousFocus = document.activeElement;
    this.#name = name;
    this.#awaitsFirstRun = false;
    this.#renderedKey = null;
    this.#renderedReasons = this.#model.reasons;
    this.#element.hidden = false;
    document.body.classList.add("with-drawer");
    this.#element.setAttribute("aria-label", `Job ${name}`);
    this.#rowLimit = ROWS_PER_PAGE;
    this.#showsAllRelatives = false;
    this.state = h("span", {});
    this.about = h("div", { class: "about", hidden: true });
    this.error = h("div", { class: "last-error" });
    this.summary = h("p", { class: "summary" });
    this.buttons = h("div", { class: "buttons" });
    const tabButtons = Object.keys(TABS).map((tab) => this.#renderTabButton(tab));
    this.tabs = h("div", { role: "tablist", "aria-label": "About this job", class: "tablist" }, tabButtons);
    this.slot = h("div", { class: "slot" });
    this.panel = h("div");
    const close = renderButton("close", "Close", () => this.#actions.close(), { iconOnly: true, quiet: true });
    const showIncidents = () => this.#actions.navigate("incidents");
    this.others = renderLink("Show all to repair", showIncidents, { class: "name others", hidden: true });
    const title = h("div", { class: "title" }, h("h2", { tabindex: "-1" }, name), this.state, close);
    const controls = h("div", { class: "controls" }, this.buttons, this.others);
    const header = h("header", {}, title, this.about, this.summary, this.error, controls);
    setChildren(this.#element, header, this.tabs, this.slot, this.panel);
    this.#openTab();
    if (!this.#element.contains(document.activeElement)) this.#element.querySelector("h2").focus();
  }

  /** Handle a key that was pressed in the drawer, and return true if it has a meaning there. */
  handleKey(event) {
    if (event.key !== "/" || !this.#log) return this.#actions.handleKey(this.#name, event.key);
    this.#log.search.input.focus();
    return true;
  }

  close() {
    if (this.#element.hidden) return;
    this.#log?.close();
    this.#log = null;
    this.#card = null;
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
    if (this.#tab !== "log" && this.#renderedReasons !== this.#model.reasons) this.#loadTab();
    if (JSON.stringify(this.#chooseShown()) !== JSON.stringify(this.#shown)) return this.#openTab();
    const job = this.#model.jobs.get(this.#name);
    const tabs = this.#listTabs();
    for (const button of this.tabs.children) button.hidden = !tabs.includes(button.dataset.tab);
    if (!job) {
      this.#drawAbout({});
      const absence = this.#model.isForeign(this.#name) ? "not among your token's jobs" : "not configured on this node";
      setChildren(this.state, renderDim(this.#model.version ? absence : ""));
      setText(this.summary, "");
      setChildren(this.buttons);
      this.#renderedKey &&= "removed";
      return;
    }
    const hasStarted = Boolean(job.running_on || job.last_run?.started_at);
    const showsFirstRun = this.#awaitsFirstRun && hasStarted && this.#section === "details";
    this.#awaitsFirstRun = !hasRuns(job);
    if (showsFirstRun) return this.#actions.show(this.#name, "log");
    this.tick();
    const { rights } = this.#model;
    const inputs = [
      job.state,
      describeNodes(job),
      canCancel(job),
      job.paused,
      job.maintenance,
      job.muted,
      job.enabled,
      rights,
      this.#mayRerun(job),
      Boolean(job.next_repair),
    ];
    const waits = this.#tab === "why" && job.waiting;
    const settings = this.#tab === "details" && [
      job.command,
      job.schedule,
      job.retry,
      job.pids,
      job.params,
      job.sla?.state,
    ];
    const handles = job.running_on?.flatMap((run) => run.handle ?? []);
    const key = JSON.stringify([inputs, waits, settings, job.description, handles]);
    if (this.#renderedKey === key) return;
    const first = this.#renderedKey === null;
    this.#renderedKey = key;
    this.#drawButtons(rights.mayStart ? this.#renderActions(job) : renderRefusal(rights, this.#actions.signIn));
    if (this.#tab === "details" && !first) this.refreshActions();
    // A history that was drawn before the job was known lacks its buttons.
    else if (this.#tab !== "log" && (!first || this.panel.textContent)) this.#loadTab();
  }

  /** The focus goes to the button with the same purpose, or else to the title. */
  #drawButtons(buttons) {
    const focused = this.buttons.contains(document.activeElement) && document.activeElement;
    // An unchanged button stays, because an open dialog gives the focus back to it.
    const keep = (button) => [...this.buttons.children].find((old) => old.isEqualNode(button)) ?? button;
    setChildren(this.buttons, [buttons].flat().filter(Boolean).map(keep));
    if (!focused) return;
    const successor = this.buttons.querySelector(`[data-act="${focused.dataset.act}"]`);
    (successor ?? this.#element.querySelector("h2")).focus();
  }

  /** Update the line below the title, and follow another node's new run. Called once a second. */
  tick() {
    this.#card?.refresh();
    const job = this.#model.jobs.get(this.#name);
    if (!job) return;
    this.#drawAbout(job);
    // The card may be about an earlier night, whose result is not the job's state.
    const isEarlier = this.#card && !job.to_repair;
    updateTree(this.state, [...(isEarlier ? [renderDim("now ")] : []), renderChip(job.state)]);
    this.#openSettledLog();
    setText(this.summary, summarizeJob(job, this.#card !== null));
    const incidents = job.incident || job.undone ? this.#model.incidents.length : 0;
    this.others.hidden = incidents < 2;
    if (this.#tab === "why") this.#drawFlow(job);
    this.#log?.followJob(job);
  }

  /** A confirmation has no output, so show that of the run which it has settled. */
  #openSettledLog() {
    const run = this.#card?.settledRun;
    if (this.#tab !== "log" || run === undefined || this.#shown.run === this.#settledFor || !this.#log) return;
    this.#settledFor = this.#shown.run;
    this.#log.close();
    this.#log = run && new Log(this.#api, this.#name, run);
    setChildren(this.panel, this.#log?.open() ?? h("p", { class: "empty" }, "No run is known for this occurrence."));
  }

  #drawAbout(job) {
    updateTree(this.about, renderAbout(job));
    this.about.hidden = !this.about.hasChildNodes();
    const failure = this.#card ? null : getFailure(job); // A card has the error line of its own run.
    const line = failure?.outcome === "failure" && this.#model.errorLines.render(job.name, failure.run_id);
    updateTree(this.error, line ? [line] : []);
  }

  #drawFlow(job) {
    const open = (name) => this.#actions.show(name, "flow");
    const showAll = () => {
      this.#showsAllRelatives = true;
      this.panel.focus(); // the button is about to be replaced
      this.tick();
    };
    const expand = this.#showsAllRelatives ? null : showAll;
    updateTree(this.panel.firstChild, hasFlow(job, this.#model) ? renderFlow(job, this.#model, { open, expand }) : []);
  }

  /** Redraw all times after the time zone has changed. */
  refreshTimes() {
    if (this.#name === null) return;
    if (this.#log) this.#log.refreshTimes();
    else this.#loadTab();
  }

  /** Update the list of actions, if it is shown, after a command of this user or of another. */
  refreshActions() {
    const load = () => this.#name !== null && this.#tab === "details" && this.#loadTab();
    load();
    setTimeout(load, ACTION_STORED_MS);
  }

  /** Update the open tab if an event from the node concerns this job. */
  handleEvent({ event, job, run_id: run }) {
    if (job !== this.#name) return;
    if (event === "started") this.#log?.followRun(run);
    if (["finished", "remote"].includes(event) && ["history", "details"].includes(this.#tab)) this.#loadTab();
    if (["decided", "skipped", "finished", "remote"].includes(event) && this.#tab === "why") this.#loadTab();
  }

  /** Return the open tab, and the others that have something in them. */
  #listTabs() {
    const job = this.#model.jobs.get(this.#name);
    const hasContent = (tab) => tab === "details" || hasRuns(job) || (tab === "why" && hasFlow(job, this.#model));
    return Object.keys(TABS).filter((tab) => tab === this.#tab || hasContent(tab));
  }

  /** The page has one button that reruns. If the card of an occurrence has it, the header has none. */
  #mayRerun(job) {
    const { enabled, schedule, undone } = job;
    if (this.#card?.offersRepair || getRepairState(job)) return false;
    if (!enabled || /^@(manual|reboot)$/i.test(schedule)) return false;
    return undone?.series.length ? this.#model.mayRepair(undone.series[0]) : this.#model.rights.mayControl;
  }

  #renderActions(job) {
    const { name } = job;
    const needsRepair = Boolean(job.next_repair);
    const start = () => this.#actions.run(name);
    // A new run repairs nothing, so it stands back while there is a repair.
    const run =
      job.enabled &&
      !job.removed &&
      renderButton("running", "Run now", start, { quiet: needsRepair, "data-act": "run" });
    if (!this.#model.rights.mayControl) return run;
    const cancel = renderButton("stop", "Cancel", () => this.#actions.cancel(name), {
      class: "danger",
      "data-act": "cancel",
    });
    if (job.removed) return cancel;
    const rerun = () => {
      const oldest = this.#model.jobs.get(name)?.undone?.series[0];
      return oldest ? this.#actions.repair(oldest) : this.#actions.rerun(name);
    };
    return [
      !needsRepair && run,
      this.#mayRerun(job) &&
        renderButton("again", "Rerun…", rerun, { class: needsRepair && "primary", "data-act": "rerun" }),
      canCancel(job) ? cancel : null,
      job.paused
        ? renderButton("ok", "Resume", () => this.#actions.resume(name), { "data-act": "pause" })
        : renderButton("paused", "Pause…", () => this.#actions.pause(name), { "data-act": "pause" }),
      job.muted && job.muted.channel !== "maintenance" // Only an edit ends the mute of a window.
        ? renderButton("ok", "Unmute", () => this.#actions.unmute(name), { "data-act": "mute" })
        : renderButton("muted", "Mute…", () => this.#actions.mute(name), { "data-act": "mute" }),
      needsRepair && run,
    ];
  }

  #renderTabButton(tab) {
    const on = { click: () => this.#actions.show(this.#name, tab), keydown: (event) => this.#handleTabKey(event) };
    const props = { type: "button", role: "tab", id: `tab-${tab}`, "aria-controls": "panel", data: { tab }, on };
    return h("button", props, capitalize(tab));
  }

  async #openTab() {
    this.#log?.close();
    this.#log = null;
    for (const button of this.tabs.children) {
      const chosen = button.dataset.tab === this.#tab;
      button.setAttribute("aria-selected", String(chosen));
      button.tabIndex = chosen ? 0 : -1;
    }
    const panel = this.#createPanel();
    this.panel.replaceWith(panel);
    this.panel = panel;
    this.#createCard();
    this.refresh();
    await this.#loadTab();
    if (this.#section !== this.#tab)
      panel.querySelector(`[data-section="${CSS.escape(this.#section)}"]`)?.scrollIntoView();
  }

  /** Return the `run`, or the time `at` of the occurrence, that the tab is about. Both are absent for the latest run. */
  #chooseShown() {
    const subject = this.#subject;
    if (this.#tab !== "log") return /^\d{1,10}$/.test(subject) ? { at: subject * 1000 } : {};
    if (subject) return subject === LATEST ? {} : { run: subject };
    if (!this.#model.version) return { isLoading: true };
    const job = this.#model.jobs.get(this.#name);
    const series = job && findOpenRepair(job);
    if (!series) return {};
    if (series.run_id) return { run: series.run_id };
    return { at: Date.parse(series.first), blocker: this.#model.jobs.get(series.blocked_by?.job)?.name };
  }

  /** Put the facts of the tab's run or occurrence above the tab. */
  #createCard() {
    this.#shown = this.#chooseShown();
    this.#settledFor = null;
    const hasCard = Boolean(this.#shown.run || this.#shown.at);
    this.#card = hasCard ? new OccurrenceCard(this.#model, this.#api, this.#actions, this.#name, this.#shown) : null;
    const showLatest = () => {
      this.#actions.show(this.#name, "log", LATEST);
      this.tabs.firstChild.focus(); // the link is gone
    };
    const latest = hasCard && this.#tab === "log" && renderLink("Latest log", showLatest, { class: "name latest" });
    setChildren(this.slot, latest, this.#card?.element);
  }

  #openLog() {
    const { run = null, at, blocker, isLoading } = this.#shown;
    if (isLoading) return h("p", { class: "empty" }, "Loading…");
    if (this.#model.rights.seesOnlyState) return h("p", { class: "empty" }, "The output is hidden without a token.");
    if (at) {
      const cause = blocker && renderButton("log", `Open ${blocker}`, () => this.#actions.show(blocker, "log"));
      return h("div", { class: "empty" }, h("p", {}, "This occurrence has no log."), cause);
    }
    this.#log = new Log(this.#api, this.#name, run);
    return this.#log.open();
  }

  #createPanel() {
    const props = { role: "tabpanel", id: "panel", class: "panel", "aria-labelledby": `tab-${this.#tab}` };
    if (this.#tab === "log") return h("div", props);
    const sections = TABS[this.#tab].map((section) => h("div", { data: { section } }));
    return h("div", { ...props, tabindex: "0" }, sections);
  }

  #handleTabKey(event) {
    const step = { ArrowRight: 1, ArrowLeft: -1 }[event.key];
    if (!step) return;
    event.preventDefault();
    event.stopPropagation();
    const tabs = this.#listTabs();
    this.#actions.show(this.#name, tabs.at((tabs.indexOf(this.#tab) + step) % tabs.length));
    this.tabs.querySelector(`#tab-${this.#tab}`).focus();
  }

  async #loadTab() {
    const { panel } = this;
    if (this.#tab === "log") return setChildren(panel, this.#openLog());
    this.#renderedReasons = this.#model.reasons;
    const load = ++this.#loads.started;
    const sections = TABS[this.#tab].filter((section) => section !== "flow"); // `tick` draws that without a request
    const renderFailure = (error) => h("p", { class: "error" }, error.message);
    const contents = await Promise.all(sections.map((section) => this.#fetchSection(section).catch(renderFailure)));
    if (this.panel !== panel || load < this.#loads.shown) return; // answers can arrive out of order
    this.#loads.shown = load;
    const focused = panel.contains(document.activeElement) && document.activeElement.dataset.again;
    sections.forEach((section, index) => {
      const heading = contents[index] && HEADINGS[section] && h("h3", {}, HEADINGS[section]);
      setChildren(panel.querySelector(`[data-section=${section}]`), heading, contents[index]);
    });
    if (focused) panel.querySelector(`[data-again="${CSS.escape(focused)}"]`)?.focus({ preventScroll: true });
  }

  /** Fetch a section's data, and return its content or null. */
  async #fetchSection(section) {
    const name = this.#name;
    const get = (path) => this.#api.get(jobPath(name, path));
    const entry = this.#model.jobs.get(name);
    if (entry?.removed && ["details", "schedule", "resources"].includes(section)) return null;
    if (section === "why") {
      const explain = (reason, detail) => this.#model.explainReason(reason, detail);
      const [decided, { runs }] = await Promise.all([get("/decisions?limit=50&fleet=true"), get("/runs?limit=100")]);
      return renderDecisions(decided, runs, entry ?? (await get("")), explain);
    }
    if (section === "resources") {
      const found = await get("/resources?limit=20");
      // Its own address explains how to turn the monitoring on. A job with a runner has no process to measure.
      const isWanted = this.#section === section && !entry?.runner;
      return found.monitored || found.runs.length || isWanted ? renderResources(found) : null;
    }
    const renderOlder = (text) => renderButton(null, text, () => this.#showOlderRows());
    const { seesOnlyState } = this.#model.rights;
    if (section === "actions" && seesOnlyState) return null;
    if (section === "details" && seesOnlyState) return renderDim("The settings are hidden without a token.");
    if (section === "actions") {
      const list = await this.#api.getOnce(`actions?${new URLSearchParams({ job: name, limit: this.#rowLimit })}`);
      const hasOlder = list.truncated && list.actions.length === this.#rowLimit;
      return hasOlder ? [renderActionList(list), renderOlder("Show older actions")] : renderActionList(list);
    }
    if (section === "history") {
      const getTrends = () => (entry?.removed ? null : get("/trends"));
      const [history, trends] = await Promise.all([get(`/runs?limit=${this.#rowLimit}`), getTrends()]);
      const { mayStart, mayControl } = this.#model.rights;
      const mayRunAgain = (run) =>
        Boolean(this.#model.jobs.get(name)?.enabled) && (run.scheduled_at ? mayControl : mayStart);
      const runAgain = (run) => this.#actions.rerun(name, run);
      const showLog = (run) => this.#actions.show(name, "log", run);
      const hasOlder = history.truncated && history.runs.length === this.#rowLimit;
      const older = hasOlder && renderOlder("Show older runs");
      return [renderHistory(history, trends, { model: this.#model, showLog, runAgain, mayRunAgain }), older];
    }
    const job = entry ?? (await get(""));
    if (section === "details") return renderJobDetails(job, (await get("/definition")).jobs[0].keys);
    const preview = this.#api.get(`schedule/preview?job=${encodeURIComponent(name)}&count=10`);
    return renderSchedule(job, await preview.catch((error) => ({ error })));
  }

  #showOlderRows() {
    this.#rowLimit *= 4;
    this.panel.focus(); // the button is about to be replaced
    this.#loadTab();
  }
}
