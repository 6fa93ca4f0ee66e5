// Carries out the node's plans step by step, as `cronstable rerun --to-repair` and `dismiss --succeeded` do.

import { jobPath, sleep } from "../api.js";

const PLAN_TIMEOUT_MS = 250_000;
const QUEUES_AT_ONCE = 20;
const MAX_BATCH = 200;
const MIN_POLL_MS = 200;
const MAX_POLL_MS = 5_000;
const MAX_FAILURES = 20; // in a row, as during a failover

/** Sends each rerun at most once, and only for the times up to the first plan. So it comes to an end.
 *
 * The node decides what a step waits for, and when it has ended. */
export class Repairing {
  refused = new Map(); // the reasons by job
  isStopped = false;
  #api;
  #names;
  #until = null;
  #reason;
  #onProgress = null;
  #planned = new Set();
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

  /** Return how many of the planned reruns have `ended`, are `active`, or are still `unsent`. */
  count() {
    const sent = this.#planned.intersection(this.#tried);
    const active = sent.difference(this.#ended).size;
    return { ended: sent.size - active, active, unsent: this.#planned.size - sent.size };
  }

  /** Return the plan of what is left, or null after a stop. `onProgress` gets the ended and all occurrences. */
  async carryOut(plan, reason, onProgress) {
    [this.#until, this.#reason, this.#onProgress] = [plan.generated_at, reason, onProgress];
    for (;;) {
      const [waiting, tried] = [plan.queues.values(), this.#tried.size];
      for (const { job, first, rerun } of plan.queues.flat(2)) {
        this.#planned.add(identify(rerun));
        this.#expected.add(identify(rerun)).add(identify({ ...rerun, job, scheduledAt: first }));
      }
      this.#report();
      const paused = new Map(Object.entries(plan.paused));
      const work = async () => {
        for (const queue of waiting) for (const step of queue) await this.#followStep(step, paused);
      };
      await Promise.all(Array.from({ length: QUEUES_AT_ONCE }, work));
      if (this.isStopped) return null; // A new plan would list the reruns that are still active.
      if (tried === this.#tried.size) return plan;
      plan = await this.fetchPlan();
    }
  }

  async #followStep(step, paused) {
    const isNew = (rerun) => !this.#tried.has(identify(rerun)) && rerun.scheduledAt <= this.#until;
    const reruns = [...new Map(step.map(({ rerun }) => [identify(rerun), rerun])).values()];
    while (reruns.length && !this.isStopped) {
      const occurrences = reruns.splice(0, MAX_BATCH).filter(isNew);
      if (!occurrences.length) continue;
      for (const each of occurrences) this.#tried.add(identify(each));
      const pausedByJob = occurrences.map(({ job }) => [job, paused.get(job) ?? []]);
      await this.#sendAll([{ occurrences, paused: Object.fromEntries(pausedByJob) }]);
    }
  }

  /** Send the `requests`, and those that the node names next. */
  async #sendAll(requests) {
    let pause = MIN_POLL_MS;
    while (requests.length && !this.isStopped) {
      const [request] = requests;
      const { ended, left_out: refused, next } = await this.#send(request);
      requests.splice(0, 1, ...next);
      for (const { job, reason } of refused) this.refused.set(job, reason);
      for (const each of refused) this.#forget(each, request);
      for (const row of ended) this.#noteEnd(row);
      this.#report();
      if (!next.length) continue;
      await sleep(pause);
      pause = Math.min(MAX_POLL_MS, pause * 1.5);
    }
  }

  async #send(request) {
    for (let failures = 0; !this.isStopped; failures++) {
      try {
        return await this.#api.post("rerun/step", { ...request, reason: this.#reason });
      } catch (error) {
        if (failures >= MAX_FAILURES || !maySendAgain(request, error)) throw error;
        await sleep(Math.min(MAX_POLL_MS, MIN_POLL_MS * 2 ** failures));
      }
    }
    return { ended: [], left_out: [], next: [] };
  }

  /** A refused rerun is neither active nor waiting for its turn. */
  #forget({ job }, { occurrences }) {
    for (const each of occurrences) if (each.job === job) this.#planned.delete(identify(each));
  }

  #noteEnd({ job, scheduled_at: scheduledAt, node, status }) {
    const key = identify({ job, scheduledAt, node });
    this.#ended.add(key);
    this.#expected.add(key);
    if (status !== "skipped") this.#tried.add(key); // a skipped child may still get a rerun of its own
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

/** Return true if a failed request has started nothing, and may succeed later. */
function maySendAgain(request, { status }) {
  const isPoll = Boolean(request.cursor?.started);
  return isPoll && (!status || status >= 500);
}

function fetchPlan(api, path, names) {
  const query = new URLSearchParams(names.map((name) => ["job", name]));
  return api.get(`${path}?${query}`, AbortSignal.timeout(PLAN_TIMEOUT_MS));
}

function identify({ job, scheduledAt, node }) {
  return JSON.stringify([job, scheduledAt, node ?? null]);
}
