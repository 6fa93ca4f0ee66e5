// The Jobs view: filters, search and the job table.

import { renderButton, h, renderIcon, setChildren, setText } from "./dom.js";
import { formatAge, formatExit, now, formatSpan, renderTime, formatDuration, formatTime } from "./format.js";
import { STATES } from "./model.js";
import { VirtualList } from "./rows.js";
import { renderSparkline } from "./spark.js";

const FILTERS = [
  ["all", "all", () => true],
  ["failing", "failing", (job) => job.failing || job.late],
  ["running", "running", (job) => job.state === "running"],
  ["ok", "ok", (job) => job.state === "ok"],
  ["paused", "paused", (job) => Boolean(job.paused)],
  ["off", "off", (job) => !job.enabled || job.never_fires],
];
const URGENCY = ["failed", "interrupted", "retrying", "running", "waiting", "unknown", "cancelled", "paused", "skipped", "unseen", "pending", "ok", "off"];
const getLastRunTime = (job) => (job.last_run ? Date.parse(job.last_run.finished_at) : 0);
const COLUMNS = [
  ["state", "State", (a, b) => URGENCY.indexOf(a.state) - URGENCY.indexOf(b.state)],
  ["name", "Job", (a, b) => a.name.localeCompare(b.name, "en", { numeric: true })],
  ["schedule", "Schedule", (a, b) => a.schedule_words.localeCompare(b.schedule_words)],
  ["last", "Last run", (a, b) => getLastRunTime(b) - getLastRunTime(a)],
  ["next", "Next", (a, b) => (a.due ?? Infinity) - (b.due ?? Infinity) || 0],
  ["recent", "Recent runs", null],
  ["actions", "", null],
];
const WIDE_SCREEN = window.matchMedia("(min-width: 62rem)");

export class JobsView {
  title = "Jobs";
  #model;
  #actions;
  #filter = "all";
  #query = "";
  #sort = { by: "name", down: false };
  #rows = null;
  #order = [];
  #hovered = false;

  /** `actions` holds open, run, cancel, pause and resume, which take a job name, and getOpenJob. */
  constructor(model, actions) {
    this.#model = model;
    this.#actions = actions;
  }

  /** Create and return the view's element. */
  open() {
    this.pills = h("div", { class: "pills", role: "group", "aria-label": "Filter by state" });
    this.search = h("input", {
      type: "search", id: "search", placeholder: "Search jobs", "aria-label": "Search by name, command or schedule", autocomplete: "off", spellcheck: "false",
      value: this.#query, on: { input: () => { this.#query = this.search.value; this.#resetView(); }, keydown: (event) => this.#handleSearchKey(event) },
    });
    this.count = h("p", { class: "visually-hidden", role: "status" });
    this.head = h("div", { role: "row", class: "row head" });
    this.body = h("div", { role: "rowgroup", class: "rows" });
    this.empty = h("div", { class: "empty", hidden: true });
    this.table = h(
      "div",
      { role: "table", class: "table jobs", "aria-label": "Jobs", "aria-colcount": COLUMNS.length },
      h("div", { role: "rowgroup", class: "thead" }, this.head),
      this.body,
    );
    this.body.addEventListener("pointerenter", () => { this.#hovered = true; });
    this.body.addEventListener("pointerleave", () => { this.#hovered = false; this.refresh("jobs"); });
    this.#rows = new VirtualList(this.body, {
      height: () => (WIDE_SCREEN.matches ? 52 : 118),
      make: (item) => this.#createRow(item.key),
      update: (element, item, index) => this.#update(element, item.key, index),
    });
    this.#drawHeader();
    const view = h("section", { "aria-label": "Jobs" }, h("div", { class: "bar" }, this.pills, h("label", { class: "search" }, renderIcon("search"), this.search)), this.count, this.table, this.empty);
    requestAnimationFrame(() => this.#arrange());
    return view;
  }

  /** Redraw after a change. Rows keep their order while the pointer or the focus is in the table. */
  refresh(change) {
    if (!this.body?.isConnected) return;
    if (change === "set" || (change === "jobs" && !this.#isInUse())) this.#arrange();
    else if (change === "jobs" || change === "zone" || change === "caller") { this.#drawCounts(); this.#rows.draw(); }
  }

  /** Update the visible countdowns and refresh overdue jobs. Called once a second. */
  tick() {
    if (!this.body?.isConnected) return;
    for (const element of this.body.children) {
      const job = this.#model.jobs.get(element.dataset.job);
      if (!job) continue;
      this.#drawTimes(element, job);
      if (job.due !== null && job.due < now() - 1500) this.#model.invalidate(job.name);
    }
  }

  /** Handle a keyboard shortcut, and return true if it belongs to this view. */
  handleKey(event) {
    const at = this.#order.findIndex((item) => item.key === document.activeElement?.closest?.("[data-job]")?.dataset.job);
    const name = at < 0 ? null : this.#order[at].key;
    const steps = { j: 1, ArrowDown: 1, k: -1, ArrowUp: -1, PageDown: 10, PageUp: -10, Home: -Infinity, End: Infinity };
    if (event.key === "/") this.search.focus();
    else if (event.key in steps && (name !== null || event.key === "j" || event.key === "ArrowDown")) {
      this.#rows.focus(Math.min(this.#order.length - 1, Math.max(0, name === null ? 0 : at + steps[event.key])), ".name");
    } else if (name !== null && event.key === "r") this.#actions.run(name);
    else if (name !== null && event.key === "c") this.#actions.cancel(name);
    else if (name !== null && event.key === "p") this.#togglePause(name);
    else if (/^[1-6]$/.test(event.key)) this.#setFilter(FILTERS[Number(event.key) - 1][0]);
    else return false;
    return true;
  }

  #isInUse() {
    return this.#hovered || this.body.contains(document.activeElement);
  }

  #handleSearchKey(event) {
    if (event.key === "Escape" && this.search.value) {
      this.search.value = this.#query = "";
      this.#arrange();
    } else if (event.key === "ArrowDown" || event.key === "Enter") {
      this.#rows.focus(0, ".name");
    } else return;
    event.preventDefault();
    event.stopPropagation();
  }

  #setFilter(filter) {
    this.#filter = filter;
    this.#resetView();
  }

  /** Scroll to the top and apply a new filter or order. */
  #resetView() {
    window.scrollTo({ top: 0 });
    this.#arrange();
  }

  #sortBy(by) {
    this.#sort = { by, down: this.#sort.by === by && !this.#sort.down };
    this.#resetView();
    this.#drawHeader();
    this.head.querySelector(`[data-by="${by}"]`)?.focus();
  }

  #drawHeader() {
    setChildren(this.head, COLUMNS.map(([by, text, compare]) => {
      const isSorted = this.#sort.by === by;
      const order = isSorted ? (this.#sort.down ? "descending" : "ascending") : "none";
      return h(
        "div",
        { role: "columnheader", class: `c-${by}`, "aria-sort": compare ? order : null },
        compare ? h("button", { type: "button", class: "quiet", data: { by }, on: { click: () => this.#sortBy(by) } }, text, h("span", { class: "arrow", "aria-hidden": "true" }, isSorted ? (this.#sort.down ? "↓" : "↑") : "")) : text || h("span", { class: "visually-hidden" }, "Actions"),
      );
    }));
  }

  #arrange() {
    const terms = this.#query.trim().toLowerCase().split(/\s+/).filter(Boolean);
    const [, , predicate] = FILTERS.find(([name]) => name === this.#filter);
    const compare = COLUMNS.find(([by]) => by === this.#sort.by)[2];
    const matching = [...this.#model.jobs.values()].filter((job) => predicate(job) && terms.every((word) => getSearchText(job).includes(word)));
    matching.sort((a, b) => (this.#sort.down ? -1 : 1) * compare(a, b) || a.name.localeCompare(b.name, "en", { numeric: true }));
    this.#order = matching.map((job) => ({ key: job.name }));
    this.table.setAttribute("aria-rowcount", matching.length + 1);
    this.#drawCounts();
    this.#rows.items = this.#order;
    this.empty.hidden = matching.length > 0;
    this.table.hidden = !matching.length;
    if (!matching.length) setChildren(this.empty, this.#renderEmptyState());
  }

  #renderEmptyState() {
    if (this.#model.jobs.size) return [h("p", {}, "No matching jobs."), renderButton(null, "Show all jobs", () => { this.search.value = this.#query = ""; this.#setFilter("all"); })];
    if (!this.#model.version) return h("p", {}, "Loading…");
    return [h("p", {}, "This node has no jobs yet."), h("p", { class: "dim" }, "Add some to its configuration; it is read again within a minute, or at once on SIGHUP.")];
  }

  #drawCounts() {
    const jobs = [...this.#model.jobs.values()];
    const shown = FILTERS.map(([name, text, predicate]) => [name, text, jobs.filter(predicate).length]);
    if (!this.pills.children.length) {
      setChildren(this.pills, shown.map(([name, text], index) => h("button", { type: "button", class: `pill t-${name}`, data: { filter: name }, title: `key ${index + 1}`, on: { click: () => this.#setFilter(name) } }, h("span", {}, text), h("b", {}))));
    }
    shown.forEach(([name, , count], index) => {
      const pill = this.pills.children[index];
      setText(pill.lastChild, String(count));
      pill.classList.toggle("some", count > 0);
      pill.setAttribute("aria-pressed", String(name === this.#filter));
    });
    setText(this.count, this.#order.length === jobs.length ? `${jobs.length} jobs` : `${this.#order.length} of ${jobs.length} jobs`);
  }

  // -- rows -----------------------------------------------------------------------------------------------------------

  #createRow(name) {
    const cell = (kind, ...children) => h("div", { role: "cell", class: `c-${kind}` }, children);
    return h(
      "div",
      { role: "row", class: "row", data: { job: name } },
      cell("state"),
      cell("name", h("button", { type: "button", class: "name", on: { click: () => this.#actions.open(name, "log") } }, name), h("code", { class: "command" }), h("span", { class: "tags" })),
      cell("schedule", h("span", { class: "words" }), h("code", { class: "dim" })),
      cell("last", h("span", { class: "age" }), h("span", { class: "outcome" })),
      cell("next", h("span", { class: "count" }), h("span", { class: "dim at" })),
      cell("recent"),
      cell("actions"),
    );
  }

  #update(element, name, index) {
    const job = this.#model.jobs.get(name);
    element.setAttribute("aria-rowindex", index + 2);
    element.classList.toggle("open", name === this.#actions.getOpenJob());
    if (!job) return;
    if (element.renderedJob !== job || element.refused !== this.#model.refused || element.reasons !== this.#model.reasons) this.#fill(element, job);
    this.#drawTimes(element, job);
  }

  #fill(element, job) {
    element.renderedJob = job;
    element.refused = this.#model.refused;
    element.reasons = this.#model.reasons;
    const [state, name, schedule, lastRun, , recent, actions] = element.children;
    element.className = `row is-${STATES[job.state].tone}${job.state === "off" ? " dimmed" : ""}${job.name === this.#actions.getOpenJob() ? " open" : ""}`;
    setChildren(state, renderChip(job.state), job.state === "skipped" ? h("span", { class: "why", title: this.#model.reasons?.[job.last_run.skip_reason] ?? null }, job.last_run.skip_reason) : null);
    setText(name.children[1], job.command);
    name.children[1].title = job.command;
    setChildren(name.children[2], renderTags(job));
    setText(schedule.children[0], job.schedule_words + (job.timezone && job.timezone !== "UTC" ? `, ${job.timezone}` : ""));
    setText(schedule.children[1], job.schedule_resolved ? `${job.schedule} → ${job.schedule_resolved}` : job.schedule);
    schedule.title = job.schedule_findings.map((finding) => finding.message).join("\n");
    setChildren(lastRun.children[1], job.last_run ? [h("span", { class: `exit o-${job.last_run.outcome}` }, formatExit(job.last_run)), job.last_run.duration === null ? null : h("span", { class: "dim" }, ` in ${formatDuration(job.last_run.duration)}`), job.last_run.node ? h("span", { class: "dim" }, ` on ${job.last_run.node}`) : null] : null);
    setChildren(recent, renderSparkline(job.history));
    setChildren(actions, this.#renderButtons(job));
  }

  #renderButtons(job) {
    const at = document.activeElement?.closest?.(".c-actions") && document.activeElement.dataset.act;
    const createButton = (act, icon, text, onClick, disabledReason) => renderButton(icon, text, onClick, { iconOnly: true, "data-act": act, "aria-disabled": disabledReason ? "true" : null, ...(disabledReason ? { title: disabledReason } : {}) });
    const { refused } = this.#model;
    const buttons = [
      createButton("run", "running", `Run ${job.name}`, () => this.#actions.run(job.name), refused ?? (job.enabled ? null : "the job is disabled")),
      createButton("cancel", "stop", `Cancel ${job.name}`, () => this.#actions.cancel(job.name), refused ?? (job.running ? null : job.running_on ? `cancel it on ${job.running_on[0].node}` : "the job is not running")),
      createButton("pause", job.paused ? "ok" : "paused", `${job.paused ? "Resume" : "Pause"} ${job.name}`, () => this.#togglePause(job.name), refused),
      createButton("log", "log", `Log of ${job.name}`, () => this.#actions.open(job.name, "log"), null),
    ];
    // Restore the focus if it was on a button that is being replaced.
    if (at) requestAnimationFrame(() => document.activeElement === document.body && buttons.find((act) => act.dataset.act === at)?.focus());
    return buttons;
  }

  #togglePause(name) {
    if (this.#model.jobs.get(name)?.paused) this.#actions.resume(name);
    else this.#actions.pause(name);
  }

  #drawTimes(element, job) {
    const [age] = element.children[3].children;
    const text = job.last_run ? formatAge(job.last_run.finished_at) : job.runs_note ? "not known" : "never";
    if (age.textContent !== text) setChildren(age, job.last_run ? renderTime(job.last_run.finished_at, text) : text);
    const [count, at] = element.children[4].children;
    const [countdown, dueAt] = describeNextRun(job);
    setText(count, countdown);
    if (at.dataset.due !== String(dueAt)) {
      at.dataset.due = String(dueAt);
      setChildren(at, dueAt === null ? null : renderTime(dueAt, formatTime(dueAt).slice(dueAt - now() > 72_000_000 ? 5 : 11, 19)));
    }
  }
}

/** Return the job's next run as [text, time in ms or null]. */
export function describeNextRun(job) {
  if (!job.enabled) return ["–", null];
  if (job.retry) return [`retry ${job.retry.attempt} in ${formatSpan((Date.parse(job.retry.nextRetryAt) - now()) / 1000)}`, Date.parse(job.retry.nextRetryAt)];
  if (job.never_fires) return ["never again", null];
  if (job.due === null) return [job.rebootPending ? "waits for an owner" : "at startup only", null];
  const left = (job.due - now()) / 1000;
  if (left <= 0) return ["due now", job.due];
  return [`in ${formatSpan(left + 0.999)}`, job.due];
}

/** Return a chip with the icon and label of a job state. */
export function renderChip(state) {
  const { text, icon, tone } = STATES[state] ?? STATES.unknown;
  return h("span", { class: `chip ${tone}` }, renderIcon(icon), text);
}

function renderTags(job) {
  const all = [];
  if (job.late) all.push(h("span", { class: "tag bad", title: job.sla.breaches.map((breach) => breach.check).join(", ") }, "late"));
  if (job.failing && !["failed", "retrying"].includes(job.state)) all.push(h("span", { class: "tag bad" }, "last run failed"));
  if (job.paused?.note) all.push(h("span", { class: "tag", title: job.paused.note }, job.paused.note));
  if (job.queued) all.push(h("span", { class: "tag" }, "queued"));
  if (job.clusterOwner) all.push(h("span", { class: "tag", title: "the node that owns it" }, job.clusterOwner));
  return all;
}

function getSearchText(job) {
  job.haystack ??= `${job.name}\n${job.command}\n${job.schedule}\n${job.schedule_words}`.toLowerCase();
  return job.haystack;
}
