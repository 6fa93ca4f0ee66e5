// The Runs view: the runs and skips of all jobs, newest first, filtered by job, outcome and time.

import { parseAddress, setOptions } from "../address.js";
import { h, renderButton, renderLink, renderTable, setText, updateTree } from "../dom.js";
import {
  formatCount,
  formatDue,
  formatDuration,
  formatTime,
  formatZone,
  nameRow,
  now,
  renderTime,
} from "../format.js";
import { listPeople, nameAttempt } from "../health.js";
import { createMatcher, toPattern } from "../search.js";
import { renderChip } from "../table.js";
import { parseWallTime } from "./periods.js";

const COLUMNS = ["When", "Job", "Outcome", "Took", "Node", "Details"];
const OUTCOMES = [
  ["", "any"],
  ["failure,interrupted,missed,cancelled", "any trouble"],
  ["success", "ok"],
  ["failure", "failed"],
  ["interrupted", "interrupted"],
  ["missed", "missed"],
  ["cancelled", "cancelled"],
  ["skipped", "skipped or dismissed"],
  ["running", "running"],
];
const MAX_RUNNING_ROWS = 200;
const TYPING_DELAY_MS = 300;
const TIMEOUT_MS = 240_000; // the node's own limit
const MIN_REFRESH_MS = 3_000;
const REST_FACTOR = 20; // between refreshes, the node rests this many times as long as its answer took

export class RunsView {
  title = "Runs";
  #model;
  #api;
  #actions;
  #filters = null; // { job, outcome, since, until }, from the address
  #list = null; // the response of GET /runs, with the rows of all pages so far
  #error = null;
  #request = null; // the AbortController of the active request
  #refresh = { at: 0, version: 0 };
  #typingTimer = null;

  constructor(model, api, actions) {
    this.#model = model;
    this.#api = api;
    this.#actions = actions;
  }

  open() {
    [this.#filters, this.#list] = [null, null];
    const submit = () => this.#submit();
    const type = () => {
      clearTimeout(this.#typingTimer);
      this.#typingTimer = setTimeout(submit, TYPING_DELAY_MS);
    };
    const text = { type: "search", placeholder: "Name or pattern", autocapitalize: "off", spellcheck: "false" };
    const options = OUTCOMES.map(([value, label]) => h("option", { value }, label));
    this.inputs = {
      job: h("input", { ...text, on: { input: type } }),
      outcome: h("select", { on: { change: submit } }, options),
      since: h("input", { type: "datetime-local", on: { change: type } }),
      until: h("input", { type: "datetime-local", on: { change: type } }),
    };
    const labels = Object.values(this.inputs).map((input) => h("label", {}, h("span"), input));
    this.bar = h("div", { class: "toolbar filters" }, labels, this.#actions.tagMenu);
    this.problems = h("div", { class: "problems", role: "status" });
    this.table = h("div", { class: "table run-list", hidden: true });
    this.empty = h("p", { class: "empty", role: "status" }, "Loading…");
    this.more = renderButton(null, "Show older runs", () => this.#request || this.#load(this.#list), { hidden: true });
    return h("section", { "aria-label": "Runs" }, this.bar, this.problems, this.table, this.empty, this.more);
  }

  refresh(change) {
    if (!this.bar?.isConnected) return;
    if (change === "zone" || change === "set") this.#filters = null;
    // The inputs are about to be set from the address, so it must have what is being typed.
    if (change === "set" && this.#typingTimer !== null) this.#submit();
    if (["address", "zone", "set"].includes(change)) this.#applyAddress();
    if (change === "caller") this.#draw();
  }

  /** Fetch the first page again once a job has changed, unless the user has paged on or points at a row. */
  tick() {
    const isDue =
      performance.now() > this.#refresh.at && (this.#error || this.#refresh.version !== this.#model.version);
    const isInUse = this.#list?.isPaged || this.table.matches(":hover");
    if (isDue && this.#filters && !this.#request && !isInUse && !document.hidden) this.#load();
    else if (this.#list?.running.length && !this.#list.isPaged) this.#draw();
  }

  /** Handle a keyboard shortcut, and return true if it belongs to this view. */
  handleKey({ key }) {
    if (key === "/") this.inputs.job.focus();
    return key === "/";
  }

  #submit() {
    clearTimeout(this.#typingTimer);
    this.#typingTimer = null;
    if (!this.bar.isConnected) return;
    const { job, outcome, since, until } = this.inputs;
    const toSeconds = ({ value }) => value && Math.max(0, parseWallTime(value) / 1000);
    setOptions({ job: job.value, outcome: outcome.value, since: toSeconds(since), until: toSeconds(until) });
    this.#applyAddress();
  }

  #applyAddress() {
    const filters = readFilters(parseAddress().options);
    if (JSON.stringify(filters) === JSON.stringify(this.#filters)) return;
    this.#filters = filters;
    const toInput = (seconds) =>
      seconds
        ? formatTime(seconds * 1000)
            .slice(0, 16)
            .replace(" ", "T")
        : "";
    const values = { ...filters, since: toInput(filters.since), until: toInput(filters.until) };
    for (const [name, input] of Object.entries(this.inputs)) {
      // A date that is half typed is no filter yet, and must not be cleared.
      if (input.type !== "datetime-local" || input !== document.activeElement) input.value = values[name];
    }
    const zone = formatZone(now());
    const labels = ["Job", "Outcome", `Since (${zone})`, `Until (${zone})`];
    labels.forEach((text, index) => setText(this.bar.children[index].firstChild, text));
    [this.#list, this.#error] = [null, null];
    this.#load();
  }

  /** Return the query for the filters, or null if they match no job. */
  #createQuery() {
    const { job, outcome, since, until } = this.#filters;
    const matches = createMatcher(job.trim());
    if (!this.#model.listTagged().some(({ name }) => matches(name))) return null;
    // The inputs have no seconds, so the period ends with the last second of its minute.
    const values = { job: job.trim() && toPattern(job.trim()), outcome, from: since, to: until && until + 59 };
    return new URLSearchParams(Object.entries({ ...values, tag: this.#model.tag }).filter(([, value]) => value));
  }

  /** Fetch the first page, or the page after the list `before`. */
  async #load(before = null) {
    this.#request?.abort();
    const [query, request, startedAt] = [this.#createQuery(), new AbortController(), performance.now()];
    this.#request = query && request;
    this.#refresh.version = this.#model.version;
    this.#draw();
    if (!query) return;
    if (before) query.set("before", before.next);
    const signal = AbortSignal.any([request.signal, AbortSignal.timeout(TIMEOUT_MS)]);
    const page = await this.#api.get(`runs?${query}`, signal).catch((error) => ({ error }));
    if (this.#request !== request) return;
    const endedAt = performance.now();
    this.#refresh.at = endedAt + Math.max(MIN_REFRESH_MS, (endedAt - startedAt) * REST_FACTOR);
    [this.#request, this.#error] = [null, page.error?.message];
    if (!page.error && !before) this.#list = page;
    else if (!page.error)
      this.#list = { ...page, running: before.running, runs: [...before.runs, ...page.runs], isPaged: true };
    this.#draw();
    // The button has moved away or is gone.
    if (before && !page.error) this.table.querySelectorAll("td .name")[listRows(before).length]?.focus();
  }

  #draw() {
    const rows = this.#list ? listRows(this.#list) : [];
    const unlisted = (this.#list?.running.length ?? 0) - MAX_RUNNING_ROWS;
    const notes = [
      this.#error && `The runs cannot be listed: ${this.#error}.`,
      this.#list?.problems.length && `The list is incomplete: ${this.#list.problems.join("; ")}.`,
      unlisted > 0 && `The list leaves out ${formatCount(unlisted, "active run")}. Name fewer jobs to see all.`,
    ];
    updateTree(
      this.problems,
      notes.filter(Boolean).map((note) => h("p", { class: "note" }, note)),
    );
    const focused = this.table.contains(document.activeElement) && document.activeElement.dataset.key;
    const props = { class: "plain stacked", "aria-label": "Runs of all jobs" };
    updateTree(this.table, [
      renderTable(
        COLUMNS,
        rows.map((row) => this.#renderRow(row)),
        props,
      ),
    ]);
    // New rows move the others down.
    if (focused) this.table.querySelector(`[data-key="${CSS.escape(focused)}"]`)?.focus({ preventScroll: true });
    this.table.hidden = !rows.length;
    this.empty.hidden = rows.length > 0 || Boolean(this.#error);
    const isLoading = !this.#list && (this.#request || !this.#model.version);
    setText(this.empty, isLoading ? "Loading…" : this.#list ? "No matching runs." : "No matching jobs.");
    this.more.hidden = !this.#list?.next;
  }

  #renderRow(row) {
    const { job, run_id: run, scheduled_at: due } = row;
    const at = row.started_at ?? due ?? row.finished_at;
    const open = () =>
      run ? this.#actions.show(job, "log", run) : this.#actions.show(job, "why", due && Date.parse(due) / 1000);
    const key = run ?? [job, row.node, due, row.finished_at].join(" ");
    const facts = [
      row.skipped_count > 1 && `${row.skipped_count} occurrences until ${formatTime(row.skipped_until)}`,
      due && Math.abs(Date.parse(at) - Date.parse(due)) >= 60_000 && `for ${formatDue(due, this.#model.jobs.get(job)?.timezone)}`,
      nameAttempt(row) ?? (row.trigger === "manual" && !row.started_by && "manual"),
      ...listPeople(row),
    ];
    const end = describeEnd(row, this.#model);
    return h(
      "tr",
      {},
      h("td", {}, renderLink(renderTime(at), open, { data: { key } })),
      h(
        "th",
        { scope: "row" },
        renderLink(job, () => this.#actions.show(job, "history"), { data: { key: `job ${key}` } }),
      ),
      h("td", { class: "outcome" }, renderChip(nameRow(row))),
      h("td", { class: "number" }, getSeconds(row) === null ? null : formatDuration(getSeconds(row))),
      h("td", { class: "dim" }, row.node),
      h(
        "td",
        { class: "rest" },
        end ? h("span", {}, end) : null,
        facts.filter(Boolean).map((fact) => h("span", { class: "dim fact" }, ` ${fact}`)),
      ),
    );
  }
}

/** Return the view's filters. Unknown values give the defaults. */
function readFilters(options) {
  const readSeconds = (name) => (/^\d{1,10}$/.test(options.get(name)) ? Number(options.get(name)) : null);
  const [outcome] = OUTCOMES.find(([value]) => value === options.get("outcome")) ?? OUTCOMES[0];
  return { job: options.get("job") ?? "", outcome, since: readSeconds("since"), until: readSeconds("until") };
}

function listRows({ running, runs }) {
  return [...running.slice(0, MAX_RUNNING_ROWS), ...runs];
}

/** Return the seconds that the run of a row took or has taken so far, or null. */
export function getSeconds(row) {
  return row.outcome ? row.duration : Math.max(0, now() - Date.parse(row.started_at)) / 1000;
}

/** Return why a row's run failed, was skipped or was confirmed, or how long an active one usually takes, or "". */
export function describeEnd(row, model) {
  if (!row.outcome) return row.usual_duration ? `usually takes ${formatDuration(row.usual_duration)}` : "";
  if (row.confirmed) return row.skip_detail;
  if (row.skip_reason) return model.explainReason(row.skip_reason, row.skip_detail);
  return row.explanation ?? "";
}
