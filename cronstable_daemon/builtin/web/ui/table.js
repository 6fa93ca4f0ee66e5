// The Jobs view: filters, search and the job table.

import { setOptions } from "./address.js";
import { formatDate, listChains } from "./audit/cells.js";
import { renderSparkline } from "./charts.js";
import {
  h,
  renderButton,
  renderDim,
  renderHidden,
  renderHint,
  renderIcon,
  renderJobLink,
  setChildren,
  setText,
  updateTree,
} from "./dom.js";
import { renderPoolButtons } from "./flow.js";
import {
  compareNames,
  formatAge,
  formatCount,
  formatDuration,
  formatSpan,
  formatTime,
  getRowTime,
  getShortEnd,
  getWord,
  isUtc,
  now,
  renderTime,
} from "./format.js";
import {
  canCancel,
  describeEstimate,
  describeWait,
  getElapsed,
  getLastRun,
  hasRuns,
  listRunningNodes,
  rank,
} from "./health.js";
import { renderCauses } from "./incidents/causes.js";
import { getLook } from "./model.js";
import { VirtualList, watchPointer } from "./rows.js";
import { createSearch } from "./search.js";
import { describePause } from "./job/about.js";
import { Selection } from "./selection.js";
import { renderRowTags } from "./tags.js";

const END_COLUMN_LENGTH = 22; // about as many characters fit the column of the last run
const FILTERS = [
  ["all", "all", () => true],
  ["failing", "failed", (job) => Boolean(job.incident) && job.health !== "undone"],
  ["running", "running", (job) => Boolean(job.running || job.running_on)],
  ["ok", "ok", (job) => job.state === "ok" && !job.late],
  ["paused", "paused", (job) => Boolean(job.paused || job.maintenance?.pauses)],
  ["off", "disabled", (job) => !job.enabled || job.never_fires],
  ["late", "late or slow", (job) => Boolean(job.late) || job.slow],
  ["waiting", "waiting", (job) => Boolean(job.waiting) || job.state === "waiting"],
  ["undone", "to repair", (job) => Boolean(job.to_repair)],
  ["blocked", "blocked", (job) => job.state === "blocked"],
  ["muted", "muted", (job) => Boolean(job.muted)],
];
const getLastRunTime = (job) => (job.last_run ? Date.parse(getRowTime(getLastRun(job))) : 0);
const COLUMNS = [
  ["state", "State", (a, b) => rank(a) - rank(b)],
  ["name", "Job", (a, b) => compareNames(a.name, b.name)],
  ["schedule", "Schedule", (a, b) => a.schedule_words.localeCompare(b.schedule_words)],
  ["last", "Last run", (a, b) => getLastRunTime(b) - getLastRunTime(a)],
  ["next", "Next", (a, b) => (a.nextStart ?? Infinity) - (b.nextStart ?? Infinity) || 0],
  ["recent", "Recent runs", null],
  ["actions", "", null],
];
const POOL_SEARCH = "pool:"; // followed by a name, it finds the jobs of that pool
const WIDE_SCREEN = window.matchMedia("(min-width: 62rem)");

export class JobsView {
  title = "Jobs";
  #model;
  #incidents;
  #actions;
  #filter = "all";
  #query = "";
  #sort = { by: "state", down: false };
  #selection;
  #rows = null;
  #order = [];
  #hovered = false;

  /** `actions` holds show, run, cancel, pause, resume, mute and unmute, which take a job name, and getOpenJob. */
  constructor(model, incidents, actions) {
    this.#model = model;
    this.#incidents = incidents;
    this.#actions = actions;
    const commands = [
      ["paused", "Pause…", actions.pause],
      ["ok", "Resume", actions.resume],
      ["muted", "Mute…", actions.mute],
      ["ok", "Unmute", actions.unmute],
    ];
    this.#selection = new Selection(commands, () => this.#rows.draw());
  }

  /** Take the filter, search and order from the address. Unknown values give the defaults. */
  applyOptions(options) {
    const before = JSON.stringify(this.#getOptions());
    const sort = options.get("sort") ?? "";
    const column = COLUMNS.find(([by, , compare]) => compare && by === sort.replace(/^-/, ""));
    this.#sort = column ? { by: column[0], down: sort.startsWith("-") } : { by: "state", down: false };
    this.#filter = FILTERS.find(([name]) => name === options.get("filter"))?.[0] ?? "all";
    this.#query = options.get("search") ?? "";
    if (!this.body?.isConnected || before === JSON.stringify(this.#getOptions())) return;
    this.search.value = this.#query;
    this.#drawHeader();
    this.#arrange();
  }

  #getOptions() {
    const [filter, sort] = [this.#filter, `${this.#sort.down ? "-" : ""}${this.#sort.by}`];
    return { filter: filter === "all" ? null : filter, search: this.#query, sort: sort === "state" ? null : sort };
  }

  /** Create and return the view's element. */
  open() {
    this.pills = h("div", { class: "pills", role: "group", "aria-label": "Filter by state" });
    this.search = h("input", {
      type: "search",
      id: "search",
      placeholder: "Search jobs",
      "aria-label": "Search by name, pattern, command or schedule",
      autocomplete: "off",
      autocapitalize: "off",
      spellcheck: "false",
      value: this.#query,
      on: {
        input: () => {
          this.#query = this.search.value;
          this.#resetView();
        },
        keydown: (event) => this.#handleSearchKey(event),
      },
    });
    this.causes = h("ol", { class: "causes", "aria-label": "Causes" });
    this.pools = h("div", { class: "pools", role: "group", "aria-label": "Pools", hidden: true });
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
    const keepOrder = () => {
      this.#hovered = true;
    };
    const sortAgain = () => {
      this.#hovered = false;
      this.refresh("jobs");
    };
    watchPointer(this.body, keepOrder, sortAgain);
    this.#rows = new VirtualList(this.body, {
      height: () => (WIDE_SCREEN.matches ? 52 : 88), // as in the style sheet
      make: (item) => this.#createRow(item.key),
      update: (element, item, index) => this.#update(element, item.key, index),
    });
    this.#drawHeader();
    const search = h("label", { class: "search" }, renderIcon("search"), this.search);
    const bar = h("div", { class: "bar" }, this.pills, search, this.#actions.tagMenu, this.#selection.start);
    const parts = [this.causes, bar, this.pools, this.count, this.#selection.bar, this.table, this.empty];
    const view = h("section", { "aria-label": "Jobs" }, parts);
    this.#hovered = false;
    requestAnimationFrame(() => this.#arrange());
    return view;
  }

  /** Redraw after a change. Rows keep their order while the pointer or the focus is in the table. */
  refresh(change) {
    if (!this.body?.isConnected) return;
    if (change === "summary") this.#drawPools();
    if (change === "set") this.#arrange();
    else if (["jobs", "zone", "caller"].includes(change)) this.#arrange({ keepsOrder: this.#isInUse() });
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
    this.#drawCauses();
  }

  /** Handle a keyboard shortcut, and return true if it belongs to this view. */
  handleKey(event) {
    const focused = document.activeElement?.closest?.("[data-job]")?.dataset.job;
    const at = this.#order.findIndex((item) => item.key === focused);
    const name = at < 0 ? null : this.#order[at].key;
    const steps = { j: 1, ArrowDown: 1, k: -1, ArrowUp: -1, PageDown: 10, PageUp: -10, Home: -Infinity, End: Infinity };
    if (event.key === "/") this.search.focus();
    else if (event.key in steps && (name !== null || event.key === "j" || event.key === "ArrowDown")) {
      const target = name === null ? 0 : at + steps[event.key];
      this.#rows.focus(Math.min(this.#order.length - 1, Math.max(0, target)), ".name");
    } else if (name !== null && event.key === "x" && this.#model.rights.mayControl) this.#selection.toggle(name);
    else if (/^[1-9]$/.test(event.key)) this.#setFilter(FILTERS[Number(event.key) - 1][0]);
    else return name !== null && this.#actions.handleKey(name, event.key);
    return true;
  }

  #isInUse() {
    return this.#hovered || this.body.contains(document.activeElement);
  }

  #handleSearchKey(event) {
    if (event.key === "Escape" && this.search.value) {
      this.search.value = this.#query = "";
      this.#resetView();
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
    setOptions(this.#getOptions());
    window.scrollTo({ top: 0 });
    this.#arrange();
  }

  #sortBy(by) {
    this.#sort = { by, down: this.#sort.by === by && !this.#sort.down };
    this.#resetView();
    this.#drawHeader();
  }

  #drawHeader() {
    const headings = COLUMNS.map((column) => this.#renderHeading(column));
    updateTree(this.head, headings);
  }

  #renderHeading([by, text, compare]) {
    const props = { role: "columnheader", class: `c-${by}` };
    if (!compare) return h("div", props, text || renderHidden("Actions"));
    const direction = this.#sort.down ? "descending" : "ascending";
    const order = this.#sort.by === by ? direction : "none";
    const arrow = h("span", { class: "arrow", "aria-hidden": "true" }, { descending: "↓", ascending: "↑" }[order]);
    const on = { click: () => this.#sortBy(by) };
    const button = h("button", { type: "button", class: "quiet", data: { by }, on }, text, arrow);
    return h("div", { ...props, "aria-sort": order }, button);
  }

  /** List the jobs that match. With `keepsOrder`, those that are listed stay in their order, and new ones follow. */
  #arrange({ keepsOrder = false } = {}) {
    const [, , predicate] = FILTERS.find(([name]) => name === this.#filter);
    const pool = this.#getChosenPool();
    const isFound = pool === null ? createSearch(this.#query.trim()) : (job) => job.pools?.includes(pool);
    const found = this.#model.listTagged().filter(isFound);
    const matching = found.filter(predicate);
    sortJobs(matching, this.#sort);
    if (keepsOrder) {
      const places = new Map(this.#order.map(({ key }, index) => [key, index]));
      matching.sort((a, b) => (places.get(a.name) ?? places.size) - (places.get(b.name) ?? places.size));
    }
    this.#order = matching.map((job) => ({ key: job.name }));
    this.table.setAttribute("aria-rowcount", matching.length + 1);
    this.#drawCounts(found);
    this.#drawPools();
    this.empty.hidden = matching.length > 0;
    if (matching.length) this.table.hidden = false; // a hidden list has no visible rows to draw
    this.#rows.items = this.#order;
    this.table.hidden = !matching.length;
    const selectable = this.#model.rights.mayControl ? matching.map((job) => job.name) : [];
    this.#selection.limitTo(selectable, JSON.stringify([this.#filter, this.#query, this.#model.tag]));
    if (!matching.length) updateTree(this.empty, [this.#renderEmptyState()].flat());
  }

  /** Return the pool that the search names, or null. */
  #getChosenPool() {
    return this.#model.summary?.pools?.find(({ name }) => this.#query === POOL_SEARCH + name)?.name ?? null;
  }

  #drawPools() {
    const choose = (name) => {
      this.search.value = this.#query = name === this.#getChosenPool() ? "" : POOL_SEARCH + name;
      this.#resetView();
    };
    const buttons = renderPoolButtons(this.#model.summary?.pools ?? [], this.#getChosenPool(), choose);
    this.pools.hidden = !buttons.length;
    updateTree(this.pools, [renderDim("Pools"), ...buttons]);
  }

  #renderEmptyState() {
    const showAll = () => {
      this.search.value = this.#query = "";
      this.#setFilter("all");
      this.#actions.chooseTag("");
    };
    if (this.#model.jobs.size) return [h("p", {}, "No matching jobs."), renderButton(null, "Show all jobs", showAll)];
    if (!this.#model.version) return h("p", {}, "Loading…");
    if (this.#model.rights.limit)
      return [h("p", {}, "No job matches your token."), renderHint(this.#model.rights.describe())];
    return [
      h("p", {}, "This node has no jobs yet."),
      renderHint("Add some to its configuration; it is read again within a minute, or at once on SIGHUP."),
    ];
  }

  #drawCauses() {
    const groups = this.#incidents.listGroups(this.causes, () => this.#drawCauses());
    updateTree(this.causes, renderCauses(groups, this.#model, this.#actions));
  }

  /** Count the `jobs` that the search has found. */
  #drawCounts(jobs) {
    this.#drawCauses();
    if (!this.pills.children.length) this.pills.append(...FILTERS.map((filter, i) => this.#renderPill(filter, i)));
    FILTERS.forEach(([name, , predicate], index) => {
      const found = jobs.filter(predicate);
      const count = name === "undone" ? found.reduce((sum, job) => sum + job.to_repair, 0) : found.length;
      const pill = this.pills.children[index];
      if (name === "failing") setText(pill.firstChild, nameStates(found) || "failed");
      setText(pill.lastChild, this.#model.version ? String(count) : "");
      pill.hidden = !count && name !== this.#filter && name !== "all";
      pill.setAttribute("aria-pressed", String(name === this.#filter));
    });
    const shown = this.#order.length;
    const all = this.#model.listTagged().length;
    const total = formatCount(all, "job");
    setText(this.count, shown === all ? total : `${shown} of ${total}`);
  }

  #renderPill([name, text], index) {
    const props = {
      type: "button",
      class: `pill t-${name}`,
      data: { filter: name },
      title: index < 9 && `key ${index + 1}`,
    };
    return h("button", { ...props, on: { click: () => this.#setFilter(name) } }, h("span", {}, text), h("b"));
  }

  // -- rows -----------------------------------------------------------------------------------------------------------

  #createRow(name) {
    const cell = (kind, ...children) => h("div", { role: "cell", class: `c-${kind}` }, children);
    const change = () => this.#selection.toggle(name);
    const link = renderJobLink(name, () => this.#actions.show(name, chooseTab(this.#model.jobs.get(name))));
    return h(
      "div",
      { role: "row", class: "row", data: { job: name } },
      cell("state", h("input", { type: "checkbox", "aria-label": `Select ${name}`, on: { change } }), h("div")),
      cell("name", link, h("div", { class: "below" }), h("span", { class: "tags" })),
      cell("schedule", h("span", { class: "words" }), h("code", { class: "dim" })),
      cell("last", h("span", { class: "outcome" }), h("span", { class: "age dim" })),
      cell("next", h("span", { class: "count" }), h("span", { class: "dim at" })),
      cell("recent"),
      cell("actions"),
    );
  }

  #update(element, name, index) {
    const job = this.#model.jobs.get(name);
    element.setAttribute("aria-rowindex", index + 2);
    element.querySelector("input").checked = this.#selection.has(name);
    if (!job) return;
    const inputs = [job, this.#model.rights, this.#model.reasons, isUtc()];
    if (inputs.some((input, place) => input !== element.inputs?.[place])) this.#fill(element, job);
    element.inputs = inputs;
    element.classList.toggle("open", name === this.#actions.getOpenJob());
    this.#drawTimes(element, job);
  }

  #fill(element, job) {
    const [state, name, schedule, , , recent, actions] = element.children;
    element.className = `row is-${getLook(job.state).tone}`;
    element.classList.toggle("dimmed", job.state === "disabled");
    element.classList.toggle("delayed", job.state === "waiting");
    state.firstChild.hidden = !this.#model.rights.mayControl;
    setChildren(state.lastChild, renderChip(job.state));
    const command = this.#model.rights.seesOnlyState ? null : job.command;
    name.title = [job.name, job.description, command].filter(Boolean).join("\n");
    const purpose = job.description || h("code", {}, command);
    setChildren(name.children[1], renderEnds(job), renderRowTags(job, this.#actions.chooseTag), purpose);
    setChildren(name.children[2], renderBadges(job));
    const zone = job.timezone && job.timezone !== "UTC" ? `, ${job.timezone}` : "";
    setText(schedule.children[0], job.schedule_words + zone);
    const expression = job.schedule_resolved ? `${job.schedule} → ${job.schedule_resolved}` : job.schedule;
    setText(schedule.children[1], job.parents ? `after ${job.parents.join(", ")}` : expression);
    const findings = job.schedule_findings.map((finding) => finding.message);
    schedule.title = [job.schedule_words, schedule.children[1].textContent, ...findings].join("\n");
    setChildren(recent, renderSparkline(job.history));
    updateTree(actions, this.#renderButtons(job));
  }

  #renderButtons(job) {
    const { name } = job;
    const { rights } = this.#model;
    const createButton = (action, icon, verb, onClick, refusal) => {
      const disabled = refusal ? { "aria-disabled": "true", title: refusal } : {};
      return renderButton(icon, `${verb} ${name}`, onClick, {
        iconOnly: true,
        "data-act": action,
        "data-key": action,
        ...disabled,
      });
    };
    const pauseRefusal = job.removed ? "the job was removed" : null;
    const runRefusal = rights.mayStart
      ? (pauseRefusal ?? (job.enabled ? null : "the job is disabled"))
      : rights.refusal;
    const cancelRefusal = canCancel(job) ? null : "the job is not running";
    const [pauseIcon, pauseVerb] = job.paused ? ["ok", "Resume"] : ["paused", "Pause"];
    return [
      createButton("run", "running", "Run", () => this.#actions.run(name), runRefusal),
      rights.mayControl && createButton("cancel", "stop", "Cancel", () => this.#actions.cancel(name), cancelRefusal),
      rights.mayControl &&
        createButton("pause", pauseIcon, pauseVerb, () => this.#actions.togglePause(name), pauseRefusal),
      createButton("log", "log", "Log of", () => this.#actions.show(name, "log"), null),
    ].filter(Boolean);
  }

  /** Return the two lines about a job's active or last run. */
  #describeRun(job) {
    const on = (node) => (job.runs_source && node ? ` on ${node}` : "");
    if (job.running_on) {
      const elapsed = h("b", {}, `for ${formatSpan(getElapsed(job))}`);
      const count = job.running_on.length > 1 ? `${job.running_on.length} runs, ` : "";
      return [[elapsed, on(listRunningNodes(job).join(", "))], count + describeEstimate(job)];
    }
    if (job.health_note && !job.incident) return [h("span", { class: "why" }, job.health_note), null];
    if (job.waiting) return [job.waiting[0].detail, describeWait(job.waiting[0])];
    const run = getLastRun(job);
    if (!run) return [job.runs_note ? "not known" : "never", null];
    const at = getRowTime(run);
    const age = [renderTime(at, formatAge(at)), on(run.node)];
    if (run.confirmed) return [`confirmed: ${run.skip_detail}`, age];
    const why = run.skip_detail ?? (run.skip_reason && this.#model.explainReason(run.skip_reason));
    if (why) return [getWord(run) === job.state ? why : `${getWord(run)}: ${why}`, age];
    if (job.late && job.state === "ok") return [h("span", { class: "exit o-late" }, job.late), age];
    return [renderEnd(run), age];
  }

  #drawTimes(element, job) {
    this.#describeRun(job).forEach((content, index) => {
      const line = element.children[3].children[index];
      const fresh = h("span", { class: line.className }, content);
      fresh.title = fresh.textContent;
      if (!fresh.isEqualNode(line)) line.replaceWith(fresh);
    });
    const [count, at] = element.children[4].children;
    const [countdown, dueAt] = describeNextRun(job);
    setText(count, countdown);
    if (at.dataset.due !== String(dueAt)) {
      at.dataset.due = String(dueAt);
      setChildren(at, dueAt === null ? null : renderTime(dueAt));
    }
  }
}

/** Return the states of `jobs`, such as "failed or missed". */
function nameStates(jobs) {
  const states = new Set(jobs.map((job) => job.state));
  return new Intl.ListFormat("en-GB", { type: "disjunction" }).format([...states].sort());
}

/** Return the part of a job's page that its name opens. */
function chooseTab(job) {
  if (job?.state === "waiting") return "flow";
  return hasRuns(job) ? "log" : "details";
}

/** Return the job's next run as [text, time in ms or null]. */
export function describeNextRun(job) {
  if (!job.enabled) return ["–", null];
  if (job.retry) {
    const at = Date.parse(job.retry.nextRetryAt);
    return [`retry ${job.retry.attempt} ${at > now() ? `in ${formatSpan((at - now()) / 1000)}` : "is due"}`, at];
  }
  if (job.never_fires) return ["never again", null];
  if (job.schedule.toLowerCase().startsWith("@manual")) return ["by hand only", null];
  if (job.due === null) return [job.rebootPending ? "waits for an owner" : "at startup only", null];
  if (job.nextStart === null) return ["never again", null];
  const left = (job.nextStart - now()) / 1000;
  return [left <= 0 ? "due now" : `in ${formatSpan(left + 0.999)}`, job.nextStart];
}

/** Return a chip with the icon and label of a job state. */
export function renderChip(state) {
  const { text, icon, tone } = getLook(state);
  return h("span", { class: `chip ${tone}` }, renderIcon(icon), text);
}

/** Render a run's end for a narrow column. A runner's long words lose their start, which has a server or an id. */
function renderEnd(run) {
  const text = getShortEnd(run);
  const end = h("span", { class: `exit o-${run.outcome}` }, text);
  const isRunnersSentence = run.handle && run.short_explanation === run.explanation && text.length > END_COLUMN_LENGTH;
  if (isRunnersSentence) return h("span", { class: "cut-start", title: text }, h("bdi", {}, end));
  const took = run.duration === null || run.exit_code === -100 ? "" : ` in ${formatDuration(run.duration)}`;
  return [end, renderDim(took)];
}

/** Return the name of a run in its runner's engine, or null if it has none. */
export function renderHandle({ handle }) {
  return handle ? h("code", { class: "handle", title: "the run's name in its engine" }, handle) : null;
}

/** Say when a job's pause, its maintenance window and its mute end. */
function renderEnds({ paused, maintenance, muted }) {
  const renderEnd = (word, until) => {
    const [date, clock] = formatTime(until).split(" "); // a phone has no room for more
    return h(
      "span",
      { class: "until" },
      `${word} until `,
      renderTime(until, `${formatDate(date)} ${clock.slice(0, 5)}`),
    );
  };
  const isWindowsMute = maintenance && muted?.channel === "maintenance";
  return [
    paused?.until && renderEnd("paused", paused.until),
    maintenance && renderEnd("maintenance", maintenance.until),
    muted?.until && !isWindowsMute && renderEnd("muted", muted.until),
  ];
}

function renderBadges(job) {
  const all = [];
  const absence = job.incident ? `only on ${job.incident.node}` : "removed";
  if (job.removed) all.push(h("span", { class: "tag warn", title: "not in this node's configuration" }, absence));
  if (job.undone?.count > 1) all.push(h("span", { class: "tag bad" }, `${job.undone.count} to repair`));
  if (job.slow) all.push(h("span", { class: "tag warn", title: "at least twice its usual duration" }, "slow"));
  if (job.late) all.push(h("span", { class: "tag warn", title: job.late }, "late"));
  if (job.running_on && !["running", "stuck"].includes(job.state)) all.push(h("span", { class: "tag run" }, "running"));
  if (job.paused && job.state !== "paused") all.push(h("span", { class: "tag warn" }, "paused"));
  if (job.paused?.note) all.push(h("span", { class: "tag reason", title: job.paused.note }, job.paused.note));
  if (job.maintenance) {
    all.push(h("span", { class: "tag reason", title: "maintenance window" }, job.maintenance.window));
  }
  if (job.muted) all.push(h("span", { class: "tag warn", title: describePause(job.muted) }, "muted"));
  if (job.runner) all.push(h("span", { class: "tag runner", title: `runner: ${job.runner}` }, job.runner));
  if (job.onNodes) all.push(h("span", { class: "tag", title: "onNodes" }, `on ${job.onNodes.join(", ")}`));
  if (job.queued) all.push(h("span", { class: "tag" }, "queued"));
  if (job.waiting?.length > (job.state === "waiting" ? 1 : 0)) {
    all.push(h("span", { class: "tag run", title: job.waiting[0].detail }, `${job.waiting.length} waiting`));
  }
  if (job.clusterOwner) all.push(h("span", { class: "tag", title: "the node that owns it" }, job.clusterOwner));
  return all;
}

/** Sort jobs by a column. In the order by state, a chain stays together at the place of its most urgent job. */
function sortJobs(jobs, { by, down }) {
  const compare = COLUMNS.find(([column]) => column === by)[2];
  const parents = new Set(by === "state" ? jobs.flatMap((job) => job.parents ?? []) : []);
  const places = new Map();
  for (const chain of listChains(jobs.filter((job) => parents.size && (job.parents || parents.has(job.name))))) {
    const [urgent] = chain.map(({ job }) => job).sort(compare);
    chain.forEach(({ job }, index) => places.set(job, { urgent, head: chain[0].job, index }));
  }
  const placed = jobs.map((job) => ({ job, ...(places.get(job) ?? { urgent: job, head: job, index: 0 }) }));
  placed.sort(
    (a, b) =>
      (down ? -1 : 1) * compare(a.urgent, b.urgent) || compareNames(a.head.name, b.head.name) || a.index - b.index,
  );
  placed.forEach(({ job }, index) => (jobs[index] = job));
}
