// The Timeline view: the last 24 hours of each job, with the worst outcome of each quarter hour.

import { h, renderLink, setChildren } from "./dom.js";
import { compareNames, formatClock, formatCount, formatTime, now, renderTime } from "./format.js";
import { VirtualList } from "./rows.js";

const POLL_SECONDS = 15;
const HOURS = 24;
const QUARTERS = 96;
const QUARTER_MS = (HOURS * 3_600_000) / QUARTERS;
const MAX_LISTED_CHANGES = 6;
const SCALE_HOURS = [0, 4, 8, 12, 16, 20];
const COUNT_ORDER = ["ok", "failed", "cancelled", "unknown", "skipped"]; // the order in GET /activity
const SEVERITY_ORDER = ["failed", "unknown", "cancelled", "ok", "skipped"];

export class TimelineView {
  title = "Timeline";
  #api;
  #model;
  #actions;
  #activity = null;
  #leaders = [];
  #strips = new Map();
  #ticks = 0;

  constructor(model, api, actions) {
    this.#model = model;
    this.#api = api;
    this.#actions = actions;
  }

  open() {
    this.#activity = null;
    this.#ticks = 0;
    this.all = h("div", { class: "strip all", role: "img", "aria-label": "all jobs: not known yet" });
    this.scale = h("div", { class: "scale", "aria-hidden": "true" });
    this.leadership = h("div", { class: "row lane head leadership", hidden: true });
    this.note = h("p", { class: "dim", role: "status" }, "Loading…");
    this.body = h("div", { role: "rowgroup", class: "rows" });
    this.rows = new VirtualList(this.body, {
      height: () => 34,
      make: (item) => this.#createRow(item),
      update: (element, item) => this.#update(element, item),
    });
    this.#load();
    return h(
      "section",
      { "aria-label": "Timeline of the last 24 hours" },
      h("div", { class: "row lane head" }, h("b", { class: "c-name" }, "All jobs"), h("div", {}, this.all, this.scale)),
      this.leadership,
      this.note,
      h("div", { role: "table", class: "table lanes", "aria-label": "Runs of the last 24 hours, by job" }, this.body),
    );
  }

  refresh(change) {
    if (change === "zone" && this.#activity) this.#draw();
    if (change === "moved") this.#load();
  }

  tick() {
    this.#ticks += 1;
    if (this.#ticks % POLL_SECONDS === 0) this.#load();
  }

  async #load() {
    let activity;
    try {
      activity = await this.#api.get("activity?limit=1");
      this.#leaders = (await this.#api.get("leadership")).changes;
    } catch (error) {
      if (this.note) setChildren(this.note, error.message);
      return;
    }
    if (!this.body?.isConnected) return;
    this.#activity = activity;
    this.#draw();
  }

  #draw() {
    const first = Math.floor(now() / QUARTER_MS) * QUARTER_MS - (QUARTERS - 1) * QUARTER_MS;
    const total = { quarters: Array.from({ length: QUARTERS }, createCounts), since: 0 };
    this.#strips = new Map();
    for (const [name, day] of Object.entries(this.#activity.days)) {
      const quarters = Array.from({ length: QUARTERS }, createCounts);
      for (const [at, ...counts] of day.quarters) {
        const index = Math.floor((at * 1000 - first) / QUARTER_MS);
        if (!(index >= 0 && index < QUARTERS)) continue;
        COUNT_ORDER.forEach((kind, place) => {
          quarters[index][kind] += counts[place];
          total.quarters[index][kind] += counts[place];
        });
      }
      const since = Date.parse(day.since);
      total.since = Math.max(total.since, since); // the total is complete only once every job is
      if (quarters.some(hasOutcomes)) this.#strips.set(name, { quarters, since, failed: sum(quarters, "failed") });
    }
    const { size } = this.#strips;
    if (!size) total.since = now(); // without counts, the start of the records is not known
    drawStrip(this.all, total, first, "all jobs");
    this.leadership.hidden = !this.#leaders.length;
    setChildren(this.leadership, this.#leaders.length ? renderLeadership(this.#leaders, first) : null);
    const labels = [...SCALE_HOURS.map((hours) => formatClock(first + hours * 3_600_000).slice(0, 5)), "now"];
    setChildren(
      this.scale,
      labels.map((text) => h("span", {}, text)),
    );
    const from =
      total.since > first
        ? ` Hatched cells have no data. The data is complete since ${formatTime(total.since).slice(0, 16)}.`
        : "";
    const where = ["store", "peers"].includes(this.#model.summary?.runs?.source) ? "in the cluster" : "on this node";
    const legend = `Each cell shows the worst outcome in 15 minutes.${from}`;
    setChildren(
      this.note,
      size
        ? `${formatCount(size, "job")} with runs or skips ${where}. ${legend}`
        : `Nothing is known to have run ${where} in the last 24 hours.`,
    );
    this.first = first;
    const items = [...this.#strips].sort(([a, left], [b, right]) => right.failed - left.failed || compareNames(a, b));
    this.rows.items = items.map(([name, found]) => ({ key: name, found }));
  }

  #createRow(item) {
    const link = renderLink(item.key, () => this.#actions.open(item.key, "history"));
    return h(
      "div",
      { role: "row", class: "row lane", data: { job: item.key } },
      h("div", { role: "rowheader", class: "c-name" }, link),
      h("div", { role: "cell" }, h("div", { class: "strip", role: "img" })),
    );
  }

  #update(element, item) {
    if (element.found === item.found) return;
    element.found = item.found;
    drawStrip(element.querySelector(".strip"), item.found, this.first, item.key);
  }
}

/** Return a strip that marks the changes of leader (oldest first), and a list of the latest ones. */
function renderLeadership(changes, first) {
  const describe = ({ leader }) => (leader === null ? "no leader" : `${leader} leads`);
  const getQuarter = ({ at }) => Math.floor((Date.parse(at) - first) / QUARTER_MS);
  const cells = Array.from({ length: QUARTERS }, (_, index) => {
    const found = changes.filter((change) => getQuarter(change) === index);
    const title = found.map((change) => `${formatTime(change.at)}: ${describe(change)}`).join("\n");
    if (found.length) return h("span", { class: "o-moved", title });
    return h("span", { class: index < getQuarter(changes[0]) && "no-data" });
  });
  const items = changes
    .slice(-MAX_LISTED_CHANGES)
    .reverse()
    .map((change) => h("li", {}, renderTime(change.at), ` ${describe(change)}`));
  return [
    h("b", { class: "c-name" }, "Leadership"),
    h("div", { class: "strip", "aria-hidden": "true" }, cells),
    h("ol", { class: "transitions facts", "aria-label": "Leadership changes" }, items),
  ];
}

function createCounts() {
  return Object.fromEntries(COUNT_ORDER.map((kind) => [kind, 0]));
}

function hasOutcomes(quarter) {
  return COUNT_ORDER.some((kind) => quarter[kind]);
}

function sum(quarters, kind) {
  return quarters.reduce((count, quarter) => count + quarter[kind], 0);
}

/** Draw one cell per quarter hour. Empty cells before `since` are hatched, because they have no data. */
function drawStrip(element, { quarters, since }, first, name) {
  const runs = COUNT_ORDER.filter((kind) => kind !== "skipped").reduce((count, kind) => count + sum(quarters, kind), 0);
  const skipped = sum(quarters, "skipped");
  const span = since > first ? `since ${formatTime(since).slice(0, 16)}` : "in 24 hours";
  const label = `${name}: ${runs} ${span}, ${sum(quarters, "failed")} failed`;
  element.setAttribute("aria-label", skipped ? `${label}, ${skipped} skipped` : label);
  const cells = quarters.map((counts, index) => renderQuarter(counts, first + index * QUARTER_MS, since));
  setChildren(element, cells);
}

function renderQuarter(counts, at, since) {
  const kinds = SEVERITY_ORDER.filter((kind) => counts[kind]);
  if (kinds.length) {
    const summary = kinds.map((kind) => `${counts[kind]} ${kind}`).join(", ");
    return h("span", { class: `o-${kinds[0]}`, title: `${formatTime(at).slice(0, 16)}: ${summary}` });
  }
  if (at + QUARTER_MS > since) return h("span");
  return h("span", { class: "no-data", title: `no data before ${formatTime(since).slice(0, 16)}` });
}
