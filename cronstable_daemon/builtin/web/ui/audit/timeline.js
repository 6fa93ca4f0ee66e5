// The Timeline view: a grid of jobs by time, in which each cell shows the worst fate of its occurrences.

import { parseAddress, setOptions } from "../address.js";
import { h, renderButton, renderIcon, renderJobLink, setChildren, setText, updateTree } from "../dom.js";
import { capitalize, formatCount, formatTime, formatZone, now, renderTime } from "../format.js";
import { VirtualList } from "../rows.js";
import { createMatcher } from "../search.js";
import { Accounts } from "./accounts.js";
import {
  countOpen,
  formatDate,
  listChains,
  listCounts,
  renderCell,
  renderHeading,
  renderLeaderMark,
  renderLegend,
} from "./cells.js";
import { PERIODS, addDays, getDate, listEdges } from "./periods.js";

const MAX_COUNTED_JOBS = 500; // with more, only the visible jobs are read until the user asks for all
const MAX_INDENT = 4;
const MAX_LISTED_CHANGES = 12;
const PHONE = window.matchMedia("(max-width: 40rem)");
const ROW_STEPS = { j: 1, ArrowDown: 1, k: -1, ArrowUp: -1, PageDown: 10, PageUp: -10 };
const COLUMN_STEPS = { ArrowRight: 1, ArrowLeft: -1, Home: -Infinity, End: Infinity };

export class TimelineView {
  title = "Timeline";
  #api;
  #model;
  #actions;
  #rows;
  #options = null; // { kind, end, pattern, onlyUndone }, from the address
  #edges = [];
  #accounts = null;
  #chains = [];
  #matching = []; // the jobs that match the pattern
  #items = []; // the rows
  #isSorted = false; // true once the chains with undone work have moved to the top
  #countsAll = false;
  #leaders = [];
  #opened = null; // the job's `name` and the time `at` of the last cell that was opened

  constructor(model, api, actions) {
    this.#model = model;
    this.#api = api;
    this.#actions = actions;
    const on = { click: (event) => this.#openCell(event.target) };
    this.body = h("div", { role: "rowgroup", class: "rows", on });
    this.#rows = new VirtualList(this.body, {
      height: () => (PHONE.matches ? 56 : 34),
      make: (item) => this.#createRow(item.key),
      update: (element, item, index) => this.#update(element, item, index),
    });
    window.addEventListener("scroll", () => requestAnimationFrame(() => this.#load()), { passive: true });
  }

  open() {
    [this.#options, this.#edges, this.#countsAll] = [null, [], false];
    this.search = h("input", {
      type: "search",
      placeholder: "Name or pattern",
      "aria-label": "Jobs, by a part of the name or a pattern",
      autocomplete: "off",
      autocapitalize: "off",
      spellcheck: "false",
      on: { input: () => this.#change({ job: this.search.value }) },
    });
    this.controls = h("div", { class: "segments", role: "group", "aria-label": "Period" });
    this.pager = h("div", { class: "pager" });
    const toggle = () => this.#change({ only: this.#options?.onlyUndone ? null : "undone" });
    this.only = renderButton(null, "Only not done", toggle, { class: "toggle" });
    this.totals = h("div", { class: "toolbar" });
    this.problems = h("div", { class: "problems", role: "status" });
    this.legend = h("ul", { class: "key", "aria-label": "Legend" }, renderLegend());
    this.leaders = h("details", { class: "leaders", hidden: true });
    this.head = h("div", { role: "row", class: "row head", "aria-rowindex": 1 });
    const head = h("div", { role: "rowgroup", class: "thead" }, this.head);
    this.grid = h("div", { role: "grid", class: "table grid", "aria-label": "Jobs by time" }, head, this.body);
    this.empty = h("p", { class: "empty", hidden: true });
    const search = h("label", { class: "search" }, renderIcon("search"), this.search);
    const bar = h("div", { class: "toolbar" }, this.controls, this.pager, search, this.#actions.tagMenu, this.only);
    this.#loadLeaders();
    const parts = [bar, this.totals, this.problems, this.legend, this.leaders, this.grid, this.empty];
    return h("section", { "aria-label": "Timeline" }, parts);
  }

  refresh(change) {
    if (!this.body.isConnected) return;
    if (change === "moved") this.#loadLeaders();
    if (change === "address") queueMicrotask(() => this.#rows.draw()); // after the drawer has changed
    if (change === "zone" || change === "set") this.#options = null;
    if (["address", "zone", "set", "summary"].includes(change)) this.#applyAddress();
  }

  tick() {
    this.#applyAddress();
    this.#load();
  }

  /** Handle a keyboard shortcut, and return true if it belongs to this view. */
  handleKey({ key, target }) {
    if (key === "/") this.search.focus();
    else if (key === "Enter" || key === " ") return this.#openCell(target);
    else return this.#moveFocus(key, target);
    return true;
  }

  #moveFocus(key, target) {
    const row = this.body.contains(target) ? target.closest("[data-job]") : null;
    if (!row && (key === "j" || key === "ArrowDown")) this.#rows.focus(0, ".name");
    else if (row && (key in ROW_STEPS || key in COLUMN_STEPS)) {
      const limit = (value, most) => Math.min(most, Math.max(0, value));
      const column = [...row.children].findIndex((cell) => cell.contains(target)) + (COLUMN_STEPS[key] ?? 0);
      const index = this.#items.findIndex((item) => item.key === row.dataset.job) + (ROW_STEPS[key] ?? 0);
      const selector = column > 0 ? `:scope > :nth-child(${limit(column, this.#edges.length - 1) + 1})` : ".name";
      this.#rows.focus(limit(index, this.#items.length - 1), selector);
    } else return false;
    return true;
  }

  /** Open the run of a cell, or its occurrence if it has no run. Return false if `target` is in no such cell. */
  #openCell(target) {
    const cell = target.closest(".fate[data-at]");
    if (!cell) return false;
    const { job: name } = cell.parentElement.dataset;
    const { at, run } = cell.dataset;
    this.#opened = { name, at };
    const id = run || this.#model.jobs.get(name)?.running_on?.find((each) => each.scheduled_at === at)?.run_id;
    if (id) this.#actions.show(name, "log", id);
    else this.#actions.show(name, "why", Date.parse(at) / 1000);
    return true;
  }

  #change(options) {
    setOptions(options);
    this.#applyAddress();
  }

  /** Follow the address and the clock. A new period starts without any account. */
  #applyAddress() {
    if (!this.#model.summary) return; // it has the node's clock
    const options = readOptions(parseAddress().options);
    const edges = listEdges(options.kind, options.end, now());
    const isSamePeriod = String(edges) === String(this.#edges);
    if (isSamePeriod && JSON.stringify(options) === JSON.stringify(this.#options)) return;
    [this.#options, this.#edges, this.#isSorted] = [options, edges, false];
    if (!isSamePeriod) this.#accounts = new Accounts(this.#api, edges);
    if (this.search.value !== options.pattern) this.search.value = options.pattern;
    const matches = createMatcher(options.pattern.trim());
    const chains = listChains(this.#model.listTagged().filter((job) => !job.removed));
    this.#chains = chains.map((chain) => chain.filter(({ job }) => matches(job.name)));
    // With many jobs, most accounts are never read. The list of jobs already says which of them need a person.
    const needsPerson = (chain) => chain.some(({ job }) => job.to_repair > 0);
    this.#chains.sort((a, b) => needsPerson(b) - needsPerson(a));
    this.#matching = this.#chains.flat().map(({ job }) => job);
    this.grid.style.setProperty("--columns", edges.length - 1);
    this.grid.classList.toggle("roomy", options.kind === "week");
    this.#drawControls();
    this.#drawHead();
    this.#draw();
    this.#load();
  }

  get #readsAll() {
    return this.#countsAll || this.#options.onlyUndone || this.#matching.length <= MAX_COUNTED_JOBS;
  }

  /** Fetch accounts until none is missing or outdated. A hidden tab fetches nothing. */
  async #load() {
    const accounts = this.#accounts;
    const getJobs = (names) => names.flatMap((name) => this.#model.jobs.get(name) ?? []);
    while (!document.hidden && this.body.isConnected && this.#options && accounts === this.#accounts) {
      const visible = getJobs(this.#rows.shown.map((item) => item.key));
      const others = this.#readsAll ? getJobs(this.#matching.map((job) => job.name)) : [];
      if (!(await accounts.load(visible, others))) return;
      if (this.#options) this.#draw();
      // Jobs that run often are always outdated, so only missing accounts are fetched without a pause.
      const wanted = [...this.#rows.shown.map((item) => item.key), ...others.map((job) => job.name)];
      if (wanted.every((name) => accounts.get(name))) return;
    }
  }

  async #loadLeaders() {
    // The banner already reports a lost connection.
    this.#leaders = (await this.#api.get("leadership").catch(() => null))?.changes ?? this.#leaders;
    if (this.#options) this.#drawHead();
  }

  #drawControls() {
    const { kind, end } = this.#options;
    const today = getDate(now());
    const renderKind = (name) => {
      const choose = () => this.#change({ period: name === "week" ? null : name });
      return renderButton(null, capitalize(name), choose, { "aria-pressed": String(name === kind) });
    };
    const move = (direction) => {
      const { kind: shown, end: last } = this.#options;
      const date = addDays(last ?? getDate(now()), direction * PERIODS[shown]);
      this.#change({ end: date < getDate(now()) ? date : null });
    };
    const [first, last] = [getDate(this.#edges[0]), end ?? today].map(formatDate);
    const range = kind !== "day" ? `${first} to ${last}` : end ? last : "Last 24 hours";
    const props = { iconOnly: true, quiet: true };
    this.only.setAttribute("aria-pressed", String(this.#options.onlyUndone));
    updateTree(this.controls, Object.keys(PERIODS).map(renderKind));
    updateTree(this.pager, [
      renderButton("back", "Earlier", () => move(-1), props),
      h("b", { role: "status" }, range),
      renderButton("forward", "Later", () => move(1), { ...props, "aria-disabled": !end && "true" }),
      renderButton(null, "Now", () => this.#change({ end: null }), { quiet: true, hidden: !end }),
    ]);
  }

  #drawHead() {
    const [edges, { kind }] = [this.#edges, this.#options];
    const listChanges = (first, end) =>
      this.#leaders.filter(({ at }) => Date.parse(at) >= first && Date.parse(at) < end);
    const zoom = kind === "day" ? null : (date) => this.#change({ period: "day", end: date });
    const headings = edges.slice(0, -1).map((at, index) => {
      const isMinor = kind !== "week" && index % 3 !== 1;
      return renderHeading(at, { zoom, isMinor, hasNewLeader: listChanges(at, edges[index + 1]).length > 0 });
    });
    const zone = formatZone(edges.at(-1) - 1);
    setChildren(this.head, h("div", { role: "columnheader", class: "corner" }, `Job (times in ${zone})`), headings);
    const changes = listChanges(edges[0], edges.at(-1));
    const describe = ({ at, leader }) =>
      h("li", {}, renderTime(at), leader === null ? " no leader" : ` ${leader} leads`);
    const items = changes.slice(-MAX_LISTED_CHANGES).reverse().map(describe);
    // The node keeps the changes only in its memory.
    const [{ at: oldest } = {}] = this.#leaders;
    const since = Date.parse(oldest) > edges[0] && ` that this node has seen since ${formatTime(oldest)}`;
    this.leaders.hidden = !changes.length;
    updateTree(this.leaders, [
      h("summary", {}, renderLeaderMark(), ` ${formatCount(changes.length, "change")} of leader`, since),
      h("ol", { class: "transitions", "aria-label": "Leadership changes" }, items),
    ]);
  }

  #draw() {
    const totals = this.#accounts.sum(this.#matching);
    const isComplete = totals.loaded === this.#matching.length;
    const isUndone = ({ job }) => countOpen(this.#accounts.get(job.name) ?? {}) > 0;
    // The order changes once per period, and never under the user's focus.
    if (isComplete && !this.#isSorted && !this.body.contains(document.activeElement)) {
      this.#chains.sort((a, b) => b.some(isUndone) - a.some(isUndone));
    }
    this.#isSorted ||= isComplete;
    this.#items = this.#chains.flatMap((chain) =>
      (this.#options.onlyUndone ? chain.filter(isUndone) : chain).map(({ job, depth }, index) => {
        return { key: job.name, parents: job.parents, depth, follows: index > 0 };
      }),
    );
    this.grid.hidden = !this.#items.length;
    this.grid.setAttribute("aria-rowcount", this.#items.length + 1);
    this.#rows.items = this.#items;
    this.empty.hidden = this.#items.length > 0;
    setText(this.empty, this.#model.version && isComplete ? this.#explainEmptyGrid() : "Loading…");
    this.#drawTotals(totals, isComplete);
  }

  #explainEmptyGrid() {
    if (this.#matching.length) {
      const { made_up: madeUp } = this.#accounts.sum(this.#matching);
      return madeUp
        ? "Later runs made up for all that is not done."
        : "No occurrence of this period is listed as not done.";
    }
    return this.#model.jobs.size ? "No matching jobs." : "This node has no jobs yet.";
  }

  #drawTotals(totals, isComplete) {
    const all = this.#matching.length.toLocaleString("en");
    const counts = listCounts(totals).map(([name, text], index) => [
      index ? ", " : ": ",
      h("span", { class: name === "not_done" && "error" }, text),
    ]);
    const scope = isComplete ? null : h("span", { class: "dim" }, ` (${totals.loaded} of ${all} jobs read)`);
    const text = totals.loaded ? [h("b", {}, `${totals.due.toLocaleString("en")} due`), counts, scope] : null;
    const countAll = () => {
      this.#countsAll = true;
      this.#draw();
      this.#load();
    };
    updateTree(this.totals, [
      h("p", { class: "totals" }, text ?? (isComplete || this.#accounts.error ? null : "Loading…")),
      renderButton(null, `Read all ${all} jobs`, countAll, { hidden: this.#readsAll }),
    ]);
    const notes = [
      this.#accounts.error && `The timeline is not up to date: ${this.#accounts.error}.`,
      totals.problems.length && `The timeline is incomplete: ${totals.problems.join("; ")}.`,
    ];
    updateTree(
      this.problems,
      notes.filter(Boolean).map((note) => h("p", { class: "note" }, note)),
    );
  }

  #createRow(name) {
    return h("div", { role: "row", class: "row", data: { job: name } });
  }

  #update(element, { key: name, parents, depth, follows }, index) {
    element.setAttribute("aria-rowindex", index + 2);
    element.classList.toggle("follows", follows);
    element.classList.toggle("open", name === this.#actions.getOpenJob());
    element.style.setProperty("--indent", Math.min(Math.max(0, depth - 1), MAX_INDENT));
    const openedAt = name === this.#actions.getOpenJob() && name === this.#opened?.name && this.#opened.at;
    const inputs = [this.#accounts.get(name), this.#edges, depth, openedAt];
    if (inputs.every((input, place) => input === element.inputs?.[place])) return;
    element.inputs = inputs;
    const title = parents ? `${name}\nafter ${parents.join(", ")}` : name;
    const link = renderJobLink(name, () => this.#actions.show(name, "history"), { title });
    const cells = this.#edges.slice(0, -1).map((start, column) => renderCell(inputs[0], column, start));
    cells.find((cell) => cell.dataset.at === openedAt)?.setAttribute("aria-current", "true");
    updateTree(element, [h("div", { role: "rowheader" }, depth ? renderIcon("child") : null, link), ...cells]);
  }
}

/** Return the view's options. Unknown values give the defaults. */
function readOptions(options) {
  const [kind, end] = [options.get("period"), options.get("end") ?? ""];
  // Date.parse takes 31 February for a day in March.
  const exists = /^20\d\d-\d\d-\d\d$/.test(end) && Date.parse(end) && addDays(end, 0) === end;
  const isDate = exists && end <= getDate(now());
  return {
    kind: Object.hasOwn(PERIODS, kind) ? kind : "week",
    end: isDate ? end : null,
    pattern: options.get("job") ?? "",
    onlyUndone: options.get("only") === "undone",
  };
}
