// The accounts of one period, fetched a few jobs at a time. The node judges each occurrence, and this file only adds up.
// After the first request, it fetches only the end of the period. The node says if an earlier time has got a new row.

import { now } from "../format.js";
import { countOpen } from "./cells.js";
import { auditPath } from "./periods.js";

/** The standings of GET /audit, from the best to the worst. */
export const STANDINGS = ["done", "left_out", "open", "unknown", "not_done"];

const COUNTS = ["due", "repaired", "made_up", "too_old", ...STANDINGS];
const MAX_JOBS_PER_REQUEST = 50;
const MAX_QUERY_LENGTH = 5_000; // the node takes a request line of 8 KiB
const TIMEOUT_MS = 60_000;
const RETRY_MS = 5_000;
const MAX_AGE_MS = { changed: 2_000, visible: 30_000, hidden: 300_000, whole: 7_200_000 };
const SETTLING_MS = 120_000; // a later time may still get its first row
const STEP_MS = 300_000; // the jobs that are fetched within one step can share their next request

export class Accounts {
  error = null; // why the last request failed
  #api;
  #edges;
  #accounts = new Map();
  #busy = false;
  #retryAt = 0;

  /** `edges` are the times at which the cells begin, and then the end of the last one. */
  constructor(api, edges) {
    this.#api = api;
    this.#edges = edges;
  }

  /** Return a job's counts, its `cells` by index, and the time at which its history `begins`. Undefined until loaded. */
  get(name) {
    return this.#accounts.get(name);
  }

  /** Return the sums of the counts of `jobs`, their `problems`, and how many of the jobs are `loaded`. */
  sum(jobs) {
    const loaded = jobs.flatMap((job) => this.#accounts.get(job.name) ?? []);
    const problems = [...new Set(loaded.flatMap((account) => account.problems))];
    return { ...addCounts(loaded), problems, loaded: loaded.length };
  }

  /** Fetch some missing or outdated accounts, first those of the `visible` jobs. Resolves to false if it sent nothing. */
  async load(visible, others) {
    if (this.#busy || performance.now() < this.#retryAt) return false;
    const missing = others.filter((job) => !this.#accounts.has(job.name));
    const urgent = visible.filter((job) => this.#isOutdated(job, true));
    const outdated = others.filter((job) => this.#isOutdated(job, false));
    const jobs = takeBatch(new Set([...urgent, ...missing, ...outdated]));
    if (!jobs.length) return false;
    this.#busy = true;
    try {
      for (const [start, group] of groupBy(jobs, (job) => this.#findStart(job))) await this.#fetch(group, start);
      this.error = null;
    } catch (error) {
      this.error = error.message;
      this.#retryAt = performance.now() + RETRY_MS;
    }
    this.#busy = false;
    return true;
  }

  #isOutdated(job, isVisible) {
    const account = this.#accounts.get(job.name);
    if (!account) return true;
    const age = performance.now() - account.at;
    const [ifChanged, otherwise] = isVisible ? ["changed", "visible"] : ["visible", "hidden"];
    if (account.version !== describeVersion(job) || this.#findStart(job) === null) return age > MAX_AGE_MS[ifChanged];
    return now() >= account.changesAt && age > MAX_AGE_MS[otherwise];
  }

  /** Return the time from which a job's account can have changed, or null if all of it must be fetched. */
  #findStart(job) {
    const account = this.#accounts.get(job.name);
    if (!account || account.isRevised || account.basis !== describeBasis(job) || account.start > now()) return null;
    return performance.now() - account.wholeAt > MAX_AGE_MS.whole ? null : account.start;
  }

  /** Fetch the times from `start` on. One more cut divides those that are settled from those to fetch again. */
  async #fetch(jobs, start) {
    const [edges, end] = [this.#edges, this.#edges.at(-1)];
    const first = start ?? edges[0];
    const cut = Math.max(first, Math.floor((now() - SETTLING_MS) / STEP_MS) * STEP_MS);
    const cuts = [...new Set([...edges, cut])].filter((at) => first < at && at < end).sort((a, b) => a - b);
    const names = jobs.map((job) => job.name);
    const path = auditPath(names, first, first < end ? end - 1 : null, cuts);
    const { jobs: entries, problems } = await this.#api.get(path, AbortSignal.timeout(TIMEOUT_MS));
    for (const job of jobs) {
      const [old, own] = [this.#accounts.get(job.name), entries.filter((entry) => entry.name === job.name)];
      const pieces = first < end ? listPieces(own, [first, ...cuts], edges, problems) : [];
      const open = pieces.filter((piece) => piece.open).map((piece) => piece.start);
      // The job's next success makes up for these. If it needs each occurrence, only a repair changes them.
      const failed = job.undone ? [] : pieces.filter(countOpen).map((piece) => piece.start);
      const next = problems.length ? first : Math.min(cut, ...open, ...failed);
      const isWhole = first === edges[0];
      const kept = isWhole ? [] : old.settled;
      const cells = mergeCells([...kept, ...pieces]);
      const revisedAt = Math.max(0, ...own.map((entry) => Date.parse(entry.revised_at) || 0));
      this.#accounts.set(job.name, {
        ...addCounts([...cells.values()]),
        cells,
        timezone: own[0]?.timezone,
        history: isWhole ? own.find((entry) => entry.history?.begins)?.history : old.history,
        problems,
        settled: [...mergeCells([...kept, ...pieces.filter((piece) => piece.start < next)]).values()],
        start: next,
        isRevised: !isWhole && revisedAt > old.seenUntil,
        seenUntil: Math.max(revisedAt, old?.seenUntil ?? 0, Date.parse(job.last_run?.finished_at) || 0),
        changesAt: open.length || problems.length ? 0 : (job.due ?? Infinity),
        version: describeVersion(job),
        basis: describeBasis(job),
        at: performance.now(),
        wholeAt: isWhole ? performance.now() : old.wholeAt,
      });
    }
  }
}

/** Return a text that changes when a job's entry shows that its account may have changed. */
export function describeVersion(job) {
  const { health, last_run: last, running_on: running, waiting, undone, history } = job ?? {};
  return [health, last?.finished_at, running?.length, waiting?.length, undone?.count, JSON.stringify(history)].join();
}

/** Return a text that changes when earlier times may be judged anew without a row, as after a parent's dismissal. */
function describeBasis({ schedule, enabled, parents, undone, to_repair: toRepair }) {
  return [schedule, enabled, parents, undone?.count, parents && toRepair].join();
}

function groupBy(items, getKey) {
  const groups = new Map();
  for (const item of items) {
    const key = getKey(item);
    groups.set(key, [...(groups.get(key) ?? []), item]);
  }
  return groups;
}

function takeBatch(jobs) {
  const batch = [];
  let length = 0;
  for (const job of jobs) {
    length += new URLSearchParams({ job: job.name }).toString().length + 1;
    if (batch.length === MAX_JOBS_PER_REQUEST || (batch.length && length > MAX_QUERY_LENGTH)) break;
    batch.push(job);
  }
  return batch;
}

function addCounts(parts) {
  return Object.fromEntries(COUNTS.map((name) => [name, parts.reduce((sum, part) => sum + (part[name] ?? 0), 0)]));
}

/** Return the node's cells for a job. Each gets its `start`, and the `index` of the timeline's cell that holds it. */
function listPieces(entries, starts, edges, problems) {
  return entries.flatMap((entry) => {
    const isTrimmed = !problems.length && hasOnlyOldHoles(entry); // after a failed read, recent rows may be unknown too
    return entry.cells.map((cell) => {
      const start = starts[cell.index];
      const index = edges.findLastIndex((edge) => edge <= start);
      return { ...cell, node: entry.node, start, index, too_old: isTrimmed ? cell.unknown : 0 };
    });
  });
}

/** Return true if a job's unknown occurrences are older than its rows. `cronstable audit` has the same rule. */
function hasOnlyOldHoles({ history, frequent, unknown, due }) {
  if (history?.reason === "trimmed") return true;
  return Boolean(frequent) && unknown < due && (!history || history.reason === "edited");
}

/** Combine the pieces of each cell, which are of different times or nodes. The worst and latest stands for all. */
function mergeCells(pieces) {
  const rank = (piece) => 2 * STANDINGS.indexOf(piece.standing) + (piece.standing === "done" && piece.repaired > 0);
  const isOpen = (piece) => countOpen(piece) > 0;
  const compare = (a, b) =>
    rank(a) - rank(b) || isOpen(a) - isOpen(b) || Date.parse(a.scheduled_at) - Date.parse(b.scheduled_at);
  const cells = new Map();
  for (const piece of pieces) {
    const other = cells.get(piece.index);
    const worst = !other || compare(piece, other) > 0 ? piece : other;
    cells.set(piece.index, { ...worst, ...addCounts([piece, other ?? {}]) });
  }
  return cells;
}
