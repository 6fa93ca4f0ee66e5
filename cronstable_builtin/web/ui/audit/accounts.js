// The accounts of one period, fetched a few jobs at a time. The node judges each occurrence, and this file only adds up.

import { auditPath } from "./periods.js";

/** The standings of GET /audit, from the best to the worst. */
export const STANDINGS = ["done", "left_out", "open", "unknown", "not_done"];

const COUNTS = ["due", "repaired", ...STANDINGS];
const MAX_JOBS_PER_REQUEST = 50;
const MAX_QUERY_LENGTH = 5_000; // the node takes a request line of 8 KiB
const TIMEOUT_MS = 60_000;
const RETRY_MS = 5_000;
const MAX_AGE_MS = { changed: 2_000, visible: 30_000, hidden: 300_000 };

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
      await this.#fetch(jobs);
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
    const isChanged = account.version !== describeVersion(job);
    const [ifChanged, otherwise] = isVisible ? ["changed", "visible"] : ["visible", "hidden"];
    return performance.now() - account.at > MAX_AGE_MS[isChanged ? ifChanged : otherwise];
  }

  async #fetch(jobs) {
    const edges = this.#edges;
    const names = jobs.map((job) => job.name);
    const path = auditPath(names, edges[0], edges.at(-1) - 1, edges.slice(1, -1));
    const { jobs: entries, problems } = await this.#api.get(path, AbortSignal.timeout(TIMEOUT_MS));
    for (const job of jobs) {
      const account = mergeNodes(entries.filter((entry) => entry.name === job.name));
      this.#accounts.set(job.name, { ...account, problems, version: describeVersion(job), at: performance.now() });
    }
  }
}

/** Return a text that changes when a job's entry shows that its account may have changed. */
export function describeVersion(job) {
  const { health, last_run: last, running_on: running, waiting, undone } = job ?? {};
  return [health, last?.finished_at, running?.length, waiting?.length, undone?.count].join();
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

/** Combine a job's entries. A job that runs on every node has one for each, and the worst cell stands for all. */
function mergeNodes(entries) {
  const cells = new Map();
  for (const { node, cells: own } of entries) {
    for (const cell of own) {
      const other = cells.get(cell.index);
      const isWorse = !other || STANDINGS.indexOf(cell.standing) > STANDINGS.indexOf(other.standing);
      cells.set(cell.index, { ...(isWorse ? { ...cell, node } : other), ...addCounts([cell, other ?? {}]) });
    }
  }
  const [history] = entries.flatMap((entry) => (entry.history?.begins ? entry.history : []));
  return { ...addCounts(entries), cells, history };
}
