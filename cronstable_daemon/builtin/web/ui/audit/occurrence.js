// The card for the run or the occurrence in the page's address. It asks the node, so it works for any stored row.

import { h, renderHint, renderLink, updateTree } from "../dom.js";
import { capitalize, formatDuration, getShortEnd, nameRow, renderDue, renderTime } from "../format.js";
import { listPeople, nameAttempt } from "../health.js";
import { renderChip } from "../table.js";
import { describeVersion } from "./accounts.js";
import { auditPath } from "./periods.js";
import { describeEnd, getSeconds } from "./runs.js";
import { renderSeries } from "./undone.js";

const MIN_AGE_MS = 2_000;
const MAX_AGE_MS = 15_000;
const ON_TIME_MS = 60_000;
const MAX_SEARCHED_RUNS = 1_000;

export class OccurrenceCard {
  element = h("div", { class: "occurrence", role: "group", "aria-label": "This occurrence" }, renderHint("Loading…"));
  #model;
  #api;
  #actions;
  #name;
  #wanted;
  #found = null; // { row, at, audit, settled } or { error }
  #loaded = { version: null, at: -Infinity };

  /** `wanted` has the id of a `run`, or the time `at` of an occurrence in milliseconds. */
  constructor(model, api, actions, name, wanted) {
    this.#model = model;
    this.#api = api;
    this.#actions = actions;
    this.#name = name;
    this.#wanted = wanted;
    this.refresh();
  }

  /** Redraw, and ask the node again if the job has changed or some time has passed. A finished run's success is final. */
  refresh() {
    const version = describeVersion(this.#model.jobs.get(this.#name));
    const age = performance.now() - this.#loaded.at;
    const cells = this.#found?.audit?.jobs.flatMap((job) => job.cells) ?? [];
    const isSettled = cells.length > 0 && cells.every((cell) => cell.standing === "done") && this.#found.row?.outcome;
    if (!isSettled && age > (version === this.#loaded.version ? MAX_AGE_MS : MIN_AGE_MS)) this.#load(version);
    this.#draw();
  }

  /** True if the card has the buttons that repair its occurrence, or may get them once it has loaded. */
  get offersRepair() {
    return !this.#found || this.#found.audit?.undone.length > 0;
  }

  /** For a confirmation, the id of the run that it has settled, or null if there is none. Otherwise undefined. */
  get settledRun() {
    return this.#found?.row?.confirmed ? (this.#found.settled?.run_id ?? null) : undefined;
  }

  async #load(version) {
    this.#loaded = { version, at: Infinity };
    this.#found = await this.#fetch().catch((error) => ({ error }));
    this.#loaded = { version, at: performance.now() };
    this.#draw();
  }

  async #fetch() {
    const { run, at: wantedAt } = this.#wanted;
    const filter = run ? { run } : { from: wantedAt / 1000, to: wantedAt / 1000, outcome: "skipped,missed" };
    const {
      runs,
      running,
      problems,
      generated_at: generatedAt,
    } = await this.#api.get(`runs?${new URLSearchParams({ job: this.#name, ...filter })}`);
    const row = runs[0] ?? running[0];
    const at = wantedAt ?? Date.parse(row?.scheduled_at);
    // A manual run may have no scheduled time, or one in the future.
    const isPast = at <= Date.parse(generatedAt);
    const audit = isPast ? await this.#api.get(auditPath([this.#name], at, at, [])) : null;
    return { row, at, problems, audit, settled: row?.confirmed ? await this.#fetchSettled(row) : null };
  }

  /** Return the last run of the occurrence that a confirmation is about, if it has one. */
  async #fetchSettled({ scheduled_at: at, finished_at: end }) {
    const filter = {
      job: this.#name,
      from: at,
      to: end,
      outcome: "failure,interrupted,cancelled",
      limit: MAX_SEARCHED_RUNS,
    };
    const { runs } = await this.#api.get(`runs?${new URLSearchParams(filter)}`);
    return runs.find((run) => run.scheduled_at === at && run.run_id);
  }

  #draw() {
    if (!this.#found) return;
    const { error, row, at, audit, problems } = this.#found;
    if (error) return updateTree(this.element, [h("p", { class: "error" }, `No details: ${error.message}.`)]);
    const isOwn = ({ node }) => !node || !this.#wanted.run || node === row.node;
    const cells =
      audit?.jobs.filter(isOwn).flatMap(({ node, cells: own }) => own.map((cell) => ({ ...cell, node }))) ?? [];
    const undone = audit?.undone.filter(isOwn) ?? [];
    const isMadeUp = cells.length > 0 && cells.every((cell) => cell.made_up);
    const parts = [
      this.#wanted.run ? this.#renderRun(row, cells[0]) : this.#renderOccurrence(at, cells),
      isMadeUp && h("p", {}, "A later run has made up for it. Rerun it only if you need the work for this very time."),
      undone.map((series) => renderSeries(series, this.#model, this.#actions, { isOpen: true, isMadeUp })),
      problems.map((problem) => h("p", { class: "error" }, `${capitalize(problem)}.`)),
    ];
    updateTree(this.element, parts.flat().filter(Boolean));
  }

  #renderDue(at) {
    return h("b", {}, renderDue(at, this.#model.jobs.get(this.#name)?.timezone));
  }

  #renderRun(row, cell) {
    if (!row) return renderHint(`The history has no run ${this.#wanted.run}. It may have been trimmed.`);
    const due = row.scheduled_at && this.#renderDue(row.scheduled_at);
    const isOnTime = Math.abs(Date.parse(row.started_at) - Date.parse(row.scheduled_at)) < ON_TIME_MS;
    const facts = [
      row.started_at && !isOnTime && ["started ", renderTime(row.started_at)],
      getSeconds(row) !== null && `${row.outcome ? "took" : "for"} ${formatDuration(getSeconds(row))}`,
      `on ${row.node}`,
      nameAttempt(row),
      ...listPeople(row),
      ...Object.entries(row.params ?? {}).map(([name, value]) => `${name}=${value}`),
    ];
    const isOutdated = cell && row.outcome && cell.run_id !== row.run_id;
    const { state, incident } = this.#model.jobs.get(this.#name) ?? {};
    const isInTitle = incident?.run_id === row.run_id && state === nameRow(row);
    const { settled } = this.#found;
    const ran = settled ?? row;
    const end = describeEnd(row, this.#model);
    const result = [!isInTitle && [" ", renderChip(nameRow(row))], end && [" ", h("span", {}, end)]];
    return [
      h("p", { class: "subject" }, due ?? h("b", {}, "Without a scheduled time"), result),
      settled && h("p", {}, `Its last run: ${getShortEnd(settled)}.`),
      ran.outcome === "failure" && this.#model.errorLines.render(this.#name, ran.run_id),
      h(
        "p",
        { class: "dim facts" },
        facts.filter(Boolean).map((fact) => h("span", {}, fact)),
      ),
      isOutdated && h("p", {}, `Since then: ${cell.text}. `, this.#renderRunLink(cell)),
    ];
  }

  #renderOccurrence(at, cells) {
    const describe = (cell) => {
      const text = cell.node ? `${cell.node}: ${cell.text}` : capitalize(cell.text);
      return h("p", {}, `${text}. `, this.#renderRunLink(cell));
    };
    return [
      h("p", { class: "subject" }, this.#renderDue(at)),
      ...(cells.length ? cells.map(describe) : [renderHint("No occurrence is known for this time.")]),
    ];
  }

  #renderRunLink({ run_id: run }) {
    return run && renderLink("Open that run", () => this.#actions.show(this.#name, "log", run), { data: { key: run } });
  }
}
