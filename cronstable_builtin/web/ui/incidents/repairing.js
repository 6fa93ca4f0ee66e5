// Carries out the node's plans step by step, as `cronstable rerun --to-repair` and `dismiss --succeeded` do.

import { jobPath } from "../api.js";

const PLAN_TIMEOUT_MS = 250_000;
const QUEUES_AT_ONCE = 20;
const MAX_BATCH = 200;
const MIN_POLL_MS = 200;
const MAX_POLL_MS = 5_000;
const MAX_FAILURES = 20; // in a row, as during a failover

/** Sends each rerun at most once, and only for the times up to the first plan. So it comes to an end. */
export class Repairing {
  refused = new Map(); // the reasons by job
  isStopped = false;
  #api;
  #names;
  #until = null;
  #reason;
  #onProgress = null;
  #tried = new Set();
  #expected = new Set();
  #ended = new Set();

  /** Without `names`, it repairs all jobs. */
  constructor(api, names) {
    this.#api = api;
    this.#names = names;
  }

  fetchPlan() {
    return fetchPlan(this.#api, "audit/repair-plan", this.#names);
  }

  /** Return the plan of what is left. `onProgress` gets the numbers of the ended and of all occurrences. */
  async carryOut(plan, reason, onProgress) {
    [this.#until, this.#reason, this.#onProgress] = [plan.generated_at, reason, onProgress];
    for (;;) {
      const [waiting, tried] = [plan.queues.values(), this.#tried.size];
      for (const { job, first, rerun } of plan.queues.flat(2))
        this.#expected.add(identify(rerun)).add(identify({ ...rerun, job, scheduledAt: first }));
      this.#report();
      const paused = new Map(Object.entries(plan.paused));
      const work = async () => {
        for (const queue of waiting) for (const step of queue) await this.#followStep(step, paused);
      };
      await Promise.all(Array.from({ length: QUEUES_AT_ONCE }, work));
      if (tried === this.#tried.size) return plan;
      plan = await this.fetchPlan();
    }
  }

  async #followStep(step, paused) {
    const isNew = (rerun) => !this.#tried.has(identify(rerun)) && rerun.scheduledAt <= this.#until;
    const reruns = [...new Map(step.map(({ rerun }) => [identify(rerun), rerun])).values()];
    while (reruns.length) await this.#followBatch(reruns.splice(0, MAX_BATCH).filter(isNew), paused);
  }

  /** A passing refusal is tried again. A newer time would otherwise come first. */
  async #followBatch(occurrences, paused) {
    for (let tries = 0; occurrences.length && tries < MAX_FAILURES && !this.isStopped; tries++) {
      if (tries) await sleep(MAX_POLL_MS);
      for (const each of occurrences) this.#tried.add(identify(each));
      const { reruns, left_out: refused } = await this.#api.post("rerun", { occurrences, reason: this.#reason });
      for (const { job, reason, temporary } of refused) {
        const own = temporary ? [] : occurrences.filter((each) => each.job === job);
        const underWay = (await Promise.all(own.map((each) => this.#findUnderWay(each)))).filter(Boolean);
        if (underWay.length) reruns.push(...underWay);
        else this.refused.set(job, reason);
      }
      for (const rerun of reruns) await this.#waitFor(rerun, paused.get(rerun.job) ?? []);
      occurrences = occurrences.filter(({ job }) => refused.some((each) => each.temporary && each.job === job));
    }
  }

  /** Return the statuses of a rerun that was refused because an earlier one has not ended. */
  async #findUnderWay({ job, scheduledAt, node }) {
    const found = await this.#api.post(jobPath(job, "/rerun"), { dryRun: true, scheduledAt, node }).catch(() => null);
    return found?.occurrences[0].status === "pending" ? found : null;
  }

  async #waitFor({ job, node, occurrences }, paused) {
    const getKey = (row) => identify({ job: row.job, scheduledAt: row.scheduled_at, node });
    const keys = new Set(occurrences.map(getKey));
    const body = { dryRun: true, scheduledAt: occurrences[0].scheduled_at, node };
    for (let pause = MIN_POLL_MS, failures = 0; !this.isStopped; pause = Math.min(MAX_POLL_MS, pause * 1.5)) {
      await sleep(pause);
      const answer = await this.#api.post(jobPath(job, "/rerun"), body).catch((error) => {
        if ((error.status && error.status < 500) || ++failures > MAX_FAILURES) throw error;
      });
      if (!answer) continue;
      failures = 0;
      const rows = [...answer.occurrences, ...(answer.spared ?? [])].filter((row) => keys.has(getKey(row)));
      if (rows.some((row) => row.status === "pending" && !paused.includes(row.job))) continue;
      for (const row of rows) {
        this.#ended.add(getKey(row));
        this.#expected.add(getKey(row));
        if (row.status !== "skipped") this.#tried.add(getKey(row));
      }
      return this.#report();
    }
  }

  #report() {
    this.#onProgress(this.#ended.size, this.#expected.size);
  }
}

/** Sends the confirmations that the user has seen, and no others. */
export class Confirming {
  count = 0;
  warnings = new Set();
  isStopped = false;
  #api;
  #names;

  /** Without `names`, it plans for all jobs. */
  constructor(api, names) {
    this.#api = api;
    this.#names = names;
  }

  fetchPlan() {
    return fetchPlan(this.#api, "audit/confirm-plan", this.#names);
  }

  /** Return the plan of what is left. A refusal ends only its own queue. */
  async carryOut({ queues, reason }, onProgress) {
    for (const queue of queues) {
      await this.#followQueue(queue, reason, onProgress).catch((error) => {
        if (![404, 409].includes(error.status)) throw error;
        this.warnings.add(error.message);
      });
    }
    return this.fetchPlan();
  }

  async #followQueue(queue, reason, onProgress) {
    for (const { job, first, node } of queue) {
      if (this.isStopped) return;
      onProgress(this.count);
      const body = { scheduledAt: first, node, reason, succeeded: true, onlyUnknown: true };
      const { warning } = await this.#api.post(jobPath(job, "/dismiss"), body);
      if (warning) this.warnings.add(warning);
      this.count += 1;
    }
  }
}

function fetchPlan(api, path, names) {
  const query = new URLSearchParams(names.map((name) => ["job", name]));
  return api.get(`${path}?${query}`, AbortSignal.timeout(PLAN_TIMEOUT_MS));
}

function identify({ job, scheduledAt, node }) {
  return JSON.stringify([job, scheduledAt, node ?? null]);
}

function sleep(ms) {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
