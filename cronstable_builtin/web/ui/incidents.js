// The Incidents view: the failing jobs and the undone occurrences, their latest output, and an export as Markdown.

import { jobPath } from "./api.js";
import { renderAnsi, stripEscapes } from "./ansi.js";
import { describeUndoneCount, renderSeriesList } from "./audit/undone.js";
import { showDialog } from "./dialogs.js";
import {
  h,
  renderButton,
  renderHidden,
  renderHint,
  renderMessage,
  setChildren,
  setText,
  updateChildren,
} from "./dom.js";
import { capitalize, formatAge, formatClock, formatDetail, formatExit, formatTime, now, renderTime } from "./format.js";
import { describeProgress, describeRetry, getRunState } from "./health.js";
import { describeNextRun, renderChip, renderHandle } from "./table.js";

const PAGE_SIZE = 20;
const MAX_LINES_PER_JOB = 10;
const MAX_LINES = 60;
const READ_LINES = 500; // from the end of a log, to find its last error
const MAX_ERROR_LENGTH = 500;
const MAX_STREAK = 1000; // the node stops counting here
const LOG_TIMEOUT_MS = 10_000;
const ACTIVE_LOG_MS = 2_000; // the stream of an active run does not end
const DRAW_DELAY_MS = 250;
const RETRY_MS = 10_000; // missing output may reach the archive later

export class IncidentsView {
  title = "Incidents";
  #model;
  #api;
  #actions;
  #limit = PAGE_SIZE;
  #busy = false;
  #drawTimer = null;
  #hovered = false;
  #incidents = [];
  #output = new Map(); // the results of #fetchOutput by job name

  constructor(model, api, actions) {
    this.#model = model;
    this.#api = api;
    this.#actions = actions;
  }

  open() {
    this.#hovered = false;
    this.verdict = h("p", { class: "big", role: "status" }, "Loading…");
    this.copy = renderButton(null, "Copy as Markdown", () => this.#copy(), { hidden: true });
    const track = ({ type }) => {
      this.#hovered = type === "pointerenter";
    };
    this.list = h("ol", { class: "decisions incidents", on: { pointerenter: track, pointerleave: track } });
    this.more = renderButton(null, "Show more", () => this.#showMore(), { hidden: true });
    this.tail = h("div", { class: "tail" });
    queueMicrotask(() => this.refresh("jobs"));
    const bar = h("div", { class: "bar" }, this.verdict, this.copy);
    return h("section", { "aria-label": "Incidents" }, bar, this.list, this.more, this.tail);
  }

  refresh(change) {
    if (!this.#model.version || !["jobs", "set", "zone", "caller"].includes(change)) return;
    this.#draw();
    this.#loadOutput();
  }

  tick() {
    this.refresh("jobs");
  }

  /** Add a page of incidents. The first new one gets the focus, because the button moves away or disappears. */
  #showMore() {
    const shown = this.#limit;
    this.#limit += PAGE_SIZE;
    this.refresh("jobs");
    this.list.children[shown]?.querySelector(".name").focus();
  }

  /** Load the missing output, one stream at a time, because browsers allow only six connections per host. */
  async #loadOutput() {
    if (this.#busy || !this.#model.contact.ok) return;
    this.#busy = true;
    for (const { name, last, output } of this.#incidents.slice(0, this.#limit)) {
      if (!this.list.isConnected) break;
      if (!last.run_id || (output && now() < output.retryAt)) continue;
      this.#output.set(name, await this.#fetchOutput(name, last.run_id, last.skip_reason === "stuck"));
      this.#drawSoon();
    }
    this.#busy = false;
  }

  /** Draw once for all the output that arrives in a short time. One draw per job would take quadratic time. */
  #drawSoon() {
    this.#drawTimer ??= setTimeout(() => {
      this.#drawTimer = null;
      this.#draw();
    }, DRAW_DELAY_MS);
  }

  /** Return a run's last `lines`, its last `error` line (preferably from stderr), and a `problem` in reading them.
   *
   * `hint` says which output the job does not keep. */
  async #fetchOutput(name, run, isActive) {
    const lines = [];
    const last = {};
    let problem = "the node does not answer";
    let hint = null;
    const onMessage = ({ event, data, id }) => {
      const payload = JSON.parse(data || "{}");
      if (event !== "gap" && payload.hint) hint = hint ? `${payload.hint}; ${hint}` : payload.hint;
      if (event === "end") {
        problem = payload.detail ?? null;
        return "stop";
      }
      if (event !== "line") return null;
      // A saved line has only the time at which its run ended.
      lines.push({ ...payload, at: id?.includes(":kept-") ? null : payload.at, job: name });
      if (lines.length > MAX_LINES_PER_JOB) lines.shift();
      last[payload.stream] = stripEscapes(String(payload.line)).trim() || last[payload.stream];
      return null;
    };
    const path = jobPath(name, `/logs?last=${READ_LINES}&run=${encodeURIComponent(run)}`);
    const signal = AbortSignal.timeout(isActive ? ACTIVE_LOG_MS : LOG_TIMEOUT_MS);
    await this.#api.follow(path, { signal, onMessage }).catch((error) => {
      problem = error.message;
    });
    const retryAt = problem ? now() + RETRY_MS : Infinity;
    return { run, lines, error: last.stderr ?? last.stdout, hint, problem: isActive ? null : problem, retryAt };
  }

  /** Draw the newest incidents first. They keep their order while the pointer or the focus is in the list. */
  #draw() {
    const inUse = this.#hovered || this.list.contains(document.activeElement);
    const places = new Map(inUse ? this.#incidents.map(({ name }, index) => [name, index]) : []);
    const getPlace = ({ name }) => places.get(name) ?? places.size;
    this.#incidents = this.#model.incidents
      .map((job) => createIncident(job, this.#model.listUndone(job), this.#output.get(job.name)))
      .sort((a, b) => getPlace(a) - getPlace(b) || Date.parse(b.since) - Date.parse(a.since));
    setText(this.verdict, summarize(this.#incidents, this.#model.countUndone()));
    this.copy.hidden = !this.#incidents.length;
    this.more.hidden = this.#incidents.length <= this.#limit;
    this.#drawCards(this.#incidents.slice(0, this.#limit));
    const lines = mergeOutput(this.#incidents).map(renderLine);
    const props = { class: "lines static", tabindex: "0", "aria-label": "The last lines of the failing jobs" };
    updateChildren(this.tail, lines.length ? [h("h2", {}, "Latest output"), h("ol", props, lines)] : []);
  }

  /** Update the cards line by line, so that a countdown does not replace a button or selected text. */
  #drawCards(incidents) {
    const old = new Map([...this.list.children].map((card) => [card.dataset.name, card]));
    const cards = incidents.map(({ name }) => old.get(name) ?? h("li", { class: "bad", data: { name } }));
    cards.forEach((card, index) => {
      const incident = incidents[index];
      updateChildren(card, incident.isUndone ? this.#renderUndone(incident) : this.#renderFailure(incident));
    });
    const same = cards.length === old.size && cards.every((card, index) => card === this.list.children[index]);
    if (same) return;
    const focused = document.activeElement;
    setChildren(this.list, cards);
    focused.focus({ preventScroll: true });
  }

  #renderSubject(name, state, exit = state) {
    const link = renderButton(null, name, () => this.#actions.open(name, "history"), { class: "name" });
    return h("p", { class: "subject" }, link, " ", renderChip(state), " ", exit === state ? null : h("b", {}, exit));
  }

  /** Return the card of a job whose latest run is not the trouble. */
  #renderUndone({ name, job, last, series, output }) {
    return [
      this.#renderSubject(name, "undone"),
      last.run_id && output?.error ? renderErrorLine(output) : null,
      renderSeriesList(job, series, this.#model, this.#actions),
    ].filter(Boolean);
  }

  #renderFailure({ name, job, last, series, since, count, output }) {
    const [state, exit] = [getRunState(last), formatExit(last)];
    const times =
      count === "1"
        ? ["Once, at ", renderTime(since), ", "]
        : [`${count} times in a row since `, renderTime(since), ", the last "];
    const isStuck = state === "stuck";
    const when = last.missed ? describeMiss(last) : [times, formatAge(last.finished_at)];
    const reason = last.skip_reason && this.#model.explainReason(last.skip_reason, last.skip_detail);
    const where = job.runs_source && !last.missed ? ` on ${last.node}` : null;
    const children = series.length ? [] : this.#model.listDescendants(name, (child) => child.health === "blocked");
    return [
      this.#renderSubject(name, state, exit),
      h("p", {}, reason ? `${capitalize(reason)}.` : formatDetail(last), renderHandle(last)),
      last.run_id ? renderErrorLine(output) : null,
      isStuck ? null : h("p", {}, when, where),
      children.length ? h("p", {}, `Blocks ${children.join(", ")}.`) : null,
      job.running_on
        ? h("p", {}, renderChip("running"), ` ${isStuck ? "" : "again "}${describeProgress(job)}`)
        : renderHint(describeIdle(job)),
      job.retry ? h("p", {}, renderChip("retrying"), ` ${describeRetry(job)}`) : null,
      series.length ? renderSeriesList(job, series, this.#model, this.#actions) : null,
      this.#renderButtons(job, series),
    ].filter(Boolean);
  }

  /** Return the buttons for a job's latest failure. An undone series that includes it has its own. */
  #renderButtons({ name, incident: last, retry, removed }, series) {
    const refused = this.#model.refused ?? (removed ? `only ${last.node} has this job` : null);
    const guard = { "aria-disabled": refused && "true", title: refused };
    const [at, isStuck] = [last.scheduled_at, last.skip_reason === "stuck"];
    const isListed = series.some((each) => each.first <= at && at <= each.last);
    const node = this.#model.jobs.get(name).nodes ? last.node : null;
    const dismiss = () => this.#actions.dismiss({ job: name, first: at, last: last.skipped_until ?? at, node });
    const confirm = () => this.#actions.confirm({ job: name, at, node });
    const repairs = [
      at && last.outcome === "unknown" && !last.params ? renderButton("ok", "It succeeded…", confirm, guard) : null,
      renderButton("again", at ? "Rerun" : "Run now", () => this.#actions.rerun(name, last), guard),
      at && !retry && !last.params ? renderButton(null, "Dismiss…", dismiss, guard) : null,
    ];
    return h(
      "div",
      { class: "buttons", data: { run: last.run_id ?? `${at} ${last.skipped_until}` } },
      isStuck ? renderButton("stop", "Cancel the run", () => this.#actions.cancel(name), guard) : !isListed && repairs,
      retry ? renderButton("stop", "Cancel the retry", () => this.#actions.cancel(name), guard) : null,
      last.run_id && !isListed
        ? renderButton("log", "Output", () => this.#actions.show(name, "log", last.run_id))
        : null,
    );
  }

  async #copy() {
    const text = formatMarkdown(this.#incidents, this.#model.summary, this.#model.countUndone());
    try {
      await navigator.clipboard.writeText(text);
      setText(this.copy.lastChild, "Copied");
      setTimeout(() => setText(this.copy.lastChild, "Copy as Markdown"), 2_000);
    } catch {
      // The clipboard needs HTTPS or localhost. Let the user copy the text by hand.
      const box = h(
        "textarea",
        { readonly: true, rows: 12, autofocus: true, "aria-label": "The incident as Markdown" },
        text,
      );
      box.addEventListener("focus", () => box.select());
      await showDialog({ title: "Copy this", body: box, yes: "Close", no: null });
    }
  }
}

/** Return the incident of a job and its undone `series`. */
function createIncident(job, series, output) {
  const isUndone = job.health === "undone" || !job.incident;
  const facts = isUndone ? describeUndone(series) : describeFailure(job);
  return { name: job.name, job, series, isUndone, ...facts, output: output?.run === facts.last.run_id ? output : null };
}

function describeUndone(series) {
  const [{ first, text, run_id: run, ran_on: node }] = series;
  const count = series.reduce((sum, each) => sum + each.count, 0);
  return { last: { run_id: run, node, finished_at: series.at(-1).last }, cause: text, since: first, count: `${count}` };
}

/** The node's streak leaves out interrupted runs, so they are added here. */
function describeFailure(job) {
  const { incident: last, failure_streak: streak } = job;
  const outcomes = (job.nodes?.find(({ node }) => node === last.node) ?? job).history.map((run) => run.outcome);
  const unknown = outcomes.slice(outcomes.lastIndexOf("success") + 1).filter((outcome) => outcome === "unknown");
  const count = Math.max(1, (streak?.count ?? 0) + unknown.length);
  return {
    last,
    cause: formatExit(last),
    since: streak?.since ?? (last.skip_reason ? (last.started_at ?? last.scheduled_at) : null) ?? last.finished_at,
    count: `${count}${count >= MAX_STREAK ? " or more" : ""}`,
  };
}

function describeIdle(job) {
  if (job.removed) return `Only ${job.incident.node} has this job.`;
  return job.paused ? "Paused." : `Not running. Next: ${describeNextRun(job)[0]}.`;
}

function describeMiss({ scheduled_at: first, skipped_until: last, skipped_count: count }) {
  if (count > 1) return [`${count} runs, due from `, renderTime(first), " to ", renderTime(last)];
  return ["Due ", renderTime(first)];
}

function renderErrorLine(output) {
  if (!output) return renderHint("Loading…");
  const { error, problem, hint } = output;
  if (!error && problem) return renderHint(`Output is missing: ${problem}.`);
  if (!error) return renderHint(renderMessage(hint ? `No output was kept: ${hint}.` : "No output was kept."));
  const text = error.length > MAX_ERROR_LENGTH ? `${error.slice(0, MAX_ERROR_LENGTH)}…` : error;
  return h("code", { class: "block error-line" }, text);
}

/** Summarize the incidents in one line. `count` occurrences are not done. */
function summarize(incidents, count) {
  const failing = incidents.filter((incident) => !incident.isUndone);
  const undone = count && describeUndoneCount(count);
  if (!failing.length) return undone || "No failing jobs.";
  const since = formatShortTime(Math.min(...failing.map((incident) => Date.parse(incident.since))));
  const causes = new Set(failing.map((incident) => incident.cause));
  const subject = failing.length === 1 ? `${failing[0].name} fails` : `${failing.length} jobs fail`;
  const text = `${subject} (${causes.size === 1 ? [...causes][0] : "different reasons"}) since ${since}`;
  return undone ? `${text}; ${undone}` : text;
}

/** Return the last output lines of all incidents in time order. */
export function mergeOutput(incidents) {
  const lines = incidents.flatMap((incident) => incident.output?.lines ?? []);
  return lines.sort((a, b) => Date.parse(a.at ?? 0) - Date.parse(b.at ?? 0)).slice(-MAX_LINES);
}

/** Format the incidents as Markdown. */
export function formatMarkdown(incidents, summary, undone) {
  const cell = (text) =>
    String(text ?? "")
      .replace(/\s+/g, " ")
      .replace(/[\\|`*_<>[\]]/g, "\\$&");
  const lines = mergeOutput(incidents).map(
    ({ at, job, line }) => `${at ? formatTime(at, "UTC").slice(11, 19) : ""} ${job}: ${stripEscapes(String(line))}`,
  );
  const fence = "`".repeat(
    Math.max(
      3,
      ...(lines
        .join("\n")
        .match(/`+/g)
        ?.map((run) => run.length + 1) ?? []),
    ),
  );
  const table = incidents.map(({ name, last, cause, since, count, output }) => {
    const times = [formatTime(since, "UTC"), count, formatTime(last.finished_at, "UTC")];
    const cells = [name, cause, ...times, last.run_id, last.node, output?.error ?? formatDetail(last)];
    return `| ${cells.map(cell).join(" | ")} |`;
  });
  return [
    `**${cell(summarize(incidents, undone))}**`,
    "",
    `Seen on ${cell(summary?.node_name ?? "a node")} at ${formatTime(now(), "UTC")}.`,
    "",
    "| job | exit | since | failures | last | run | node | reason |",
    "|---|---|---|---|---|---|---|---|",
    ...table,
    "",
    ...(lines.length ? [fence, ...lines, fence, ""] : []),
  ].join("\n");
}

function formatShortTime(at) {
  const text = formatTime(at);
  return text.slice(0, 10) === formatTime(now()).slice(0, 10) ? text.slice(11) : text;
}

function renderLine({ at, stream, line, job }) {
  return h(
    "li",
    { class: `line s-${stream === "stderr" ? "stderr" : "stdout"}` },
    h("span", { class: "t", title: at ? formatTime(at) : null }, at ? formatClock(at) : ""),
    h("span", { class: "job-name" }, job),
    stream === "stderr" ? renderHidden("stderr: ") : null,
    h("span", { class: "content" }, renderAnsi(String(line))),
  );
}
