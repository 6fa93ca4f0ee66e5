// The page's data about the node, its jobs and its cluster. Views listen for the `change` event.

import { ApiError, jobPath, sleep } from "./api.js";
import { now, syncClock } from "./format.js";
import { assess, readState } from "./health.js";
import { ErrorLines } from "./log/errors.js";
import { Rights } from "./rights.js";

const SLOW_POLL_MS = 30_000;
const MAX_JOBS_FOR_FAST_POLL = 500; // with more jobs, the list is polled slowly
const FAST_POLL_MS = 4_000;
const MAX_SINGLE_FETCHES = 12; // if more jobs are stale, the whole list is fetched
const CLUSTER_POLL_MS = 1_000; // updates ages, and covers for missing events
const SUMMARY_POLL_MS = 5_000;
const HANDOVER_WATCH_MS = 120_000; // late starts are collected for this long after a change of leader or quorum
const MAX_HANDOVER_ROWS = 100;

// For these reasons, the detail says it all.
const SAID_BY_DETAIL = "waiting not-admitted missed-by-rule disabled paused dismissed fate-unknown stuck".split(" ");
const EVENT_KINDS = "started,finished,skipped,leadership,quorum,cluster,reloaded,remote";

/** The icon and colour tone of each state of a job or a run. */
const STATES = {
  running: { icon: "running", tone: "run" },
  failed: { icon: "failed", tone: "bad" },
  interrupted: { icon: "unknown", tone: "bad" },
  retrying: { icon: "waiting", tone: "bad" },
  ok: { icon: "ok", tone: "good" },
  cancelled: { icon: "cancelled", tone: "warn" },
  skipped: { icon: "off", tone: "dim" },
  missed: { icon: "alert", tone: "bad" },
  "to repair": { icon: "warn", tone: "bad" },
  "may have run": { icon: "unknown", tone: "bad" },
  dismissed: { icon: "off", tone: "dim" },
  stuck: { icon: "warn", tone: "bad" },
  blocked: { icon: "blocked", tone: "warn" },
  waiting: { icon: "waiting", tone: "run" },
  "no run yet": { icon: "waiting", tone: "dim" },
  "not known here": { icon: "unknown", tone: "dim" },
  paused: { icon: "paused", tone: "warn" },
  disabled: { icon: "off", tone: "dim" },
};

/** Return the `text`, `icon` and `tone` of a state. A newer node may send a word that this page does not know. */
export function getLook(state) {
  // A confirmation has no state of its own in the commands, but it must not look like a run.
  if (state === "confirmed") return { text: state, icon: "ok", tone: "dim" };
  return { text: state, ...(STATES[state] ?? STATES["not known here"]) };
}

export class Model extends EventTarget {
  jobs = new Map(); // entries by name, with `due`, `nextStart` (ms or null) and the fields of `assess` added
  tag = ""; // if set, the views show only the jobs with this tag
  members = []; // from GET /members
  summary = null;
  cluster = null;
  rights = new Rights(); // replaced whenever the caller changes
  reasons = null; // explanations by reason code; null until loaded
  handover = null; // occurrences started late or skipped during handovers, missed ones first; null until loaded
  showsHandover = false; // true while a view shows them
  transitions = []; // changes of leadership and quorum since the page was opened, newest first
  contact = { ok: true, since: now(), streaming: false, reason: "", isDenied: false };
  version = 0; // incremented whenever a job changes
  #api;
  #sawOtherNode = false; // true once a second node has answered at the page's address
  #stale = new Set();
  #locked = false;
  #hasAsked = false; // the first GET /whoami has ended
  #callerExpiresAt = 0;
  #abortController = null;
  #stream = null;
  #busy = false;

  constructor(api) {
    super();
    this.#api = api;
    this.errorLines = new ErrorLines(this, api, () => this.#notify("error line"));
    api.addEventListener("unauthorized", () => this.#lock());
  }

  /** Poll the node until the page is closed or a token is needed. */
  async start() {
    this.#abortController?.abort();
    this.#abortController = new AbortController();
    this.#locked = false;
    const { signal } = this.#abortController;
    [this.rights, this.#hasAsked] = [new Rights(), false];
    const fetchCaller = () => this.#fetchCallerAndReasons(signal);
    await this.#attemptEvenIfDenied(fetchCaller);
    if (this.#locked) return;
    this.#hasAsked = true;
    this.#notify("caller");
    const poll = (delay, load) => this.#poll(() => delay, load, signal);
    const getJobsDelay = () => (this.jobs.size > MAX_JOBS_FOR_FAST_POLL ? SLOW_POLL_MS : FAST_POLL_MS);
    repeat(
      () => FAST_POLL_MS,
      () => this.#attemptEvenIfDenied(fetchCaller),
      signal,
    );
    await this.#attempt(() => this.#fetchSummary()); // first, for its clock
    poll(SUMMARY_POLL_MS, () => !(document.hidden && this.summary) && this.#fetchSummary()); // `wake` catches up
    poll(CLUSTER_POLL_MS, () => this.#fetchCluster());
    this.#poll(getJobsDelay, () => this.fetchJobs(), signal);
    const getHandoverDelay = () => (this.handover === null ? CLUSTER_POLL_MS : getJobsDelay());
    this.#poll(getHandoverDelay, () => this.#fetchHandover(), signal);
    poll(1_000, () => this.#fetchStaleJobs());
    poll(FAST_POLL_MS, () => this.#fetchMembers());
    this.#listen();
  }

  /** Close the event stream while the tab is hidden. Browsers allow only six connections per host. */
  sleep() {
    this.#stream?.abort();
  }

  /** Reopen the event stream and refresh the data when the tab becomes visible. */
  wake() {
    this.#listen();
    this.#attempt(() => this.#fetchCluster());
    this.#attempt(() => this.#fetchSummary());
    this.#attempt(() => this.fetchJobs());
  }

  /** True while the page waits for a token. */
  get locked() {
    return this.#locked;
  }

  /** True while the node or a proxy refuses the caller. That is no fault of a node. */
  get isSignedOut() {
    return this.#locked || this.contact.isDenied;
  }

  /** True if the views may fetch and show data. */
  get isOpen() {
    return this.#hasAsked && !this.#locked && this.rights.mayView && !(this.contact.isDenied && !this.rights.caller);
  }

  /** Return true for a job of which the token gets only the name, such as a parent that another team owns. */
  isForeign(name) {
    return this.rights.limit !== null && !this.jobs.has(name);
  }

  /** Whether the next request may reach another node than the last, as behind a sign-in proxy. */
  get isBalanced() {
    const names = new Set([this.cluster?.node_name, this.summary?.node_name].filter(Boolean));
    return this.#sawOtherNode || names.size > 1 || Boolean(this.cluster?.enabled && this.rights.caller?.user);
  }

  /** Return true if an undone series needs the rerun of an ancestor that is not the token's. */
  needsOtherTeam({ job, repair }) {
    return repair.job !== job && this.isForeign(repair.job);
  }

  /** Return true if the token may carry out the repair of an undone series. */
  mayRepair(series) {
    return this.rights.mayControl && !this.needsOtherTeam(series);
  }

  /** Return the explanation of a reason code. `detail` holds an admission rule's words. */
  explainReason(reason, detail) {
    if (detail && SAID_BY_DETAIL.includes(reason)) return detail;
    if (this.reasons === null) return "the explanation is still loading";
    return `${this.reasons[reason] ?? "unknown reason"}${detail ? `: ${detail}` : ""}`;
  }

  /** Mark a job's entry as stale, so that it is fetched soon. */
  invalidate(name) {
    this.#stale.add(name);
  }

  /** Limit the views to the jobs with `tag`, or show all jobs with "". */
  chooseTag(tag) {
    if (tag === this.tag) return;
    this.tag = tag;
    this.#notify("set");
  }

  /** Return the jobs with the chosen tag, or all jobs if none is chosen. */
  listTagged() {
    return [...this.jobs.values()].filter((job) => this.#hasChosenTag(job));
  }

  #hasChosenTag(job) {
    return !this.tag || Boolean(job?.tags?.includes(this.tag));
  }

  /** The jobs to repair, and those with a retry. A child whose work is all listed under an ancestor is left out. */
  get incidents() {
    // A miss that is among the undone series is listed with them, which may be under an ancestor.
    const isAmongUndone = (job) =>
      job.health === "undone" || (job.health === "missed" && job.undone?.count === job.to_repair);
    const isIncident = (job) => (job.incident && !isAmongUndone(job)) || this.listUndone(job).length;
    return this.listTagged().filter((job) => (job.to_repair || job.health === "retrying") && isIncident(job));
  }

  /** Return a job's undone series, without those that wait for an undone series of an ancestor. */
  listUndone(job) {
    const isListed = ({ job: name, scheduled_at: at }) => {
      if (!this.#hasChosenTag(this.jobs.get(name))) return false;
      const { undone, incident, to_repair: count } = this.jobs.get(name) ?? {};
      if (undone) return undone.series.some(({ first, last }) => first <= at && at <= last);
      return count && incident?.scheduled_at === at;
    };
    return job.undone?.series.filter(({ blocked_by: root }) => !root || !isListed(root)) ?? [];
  }

  /** Return the number that `cronstable status` shows as "to repair". */
  countToRepair() {
    return this.listTagged().reduce((sum, job) => sum + (job.to_repair ?? 0), 0);
  }

  /** Return the descendants of a job that pass `test`, nearest first. The search ends at one that does not. */
  listDescendants(name, test) {
    const candidates = [...this.jobs.values()].filter((job) => job.parents && test(job));
    const found = new Set([name]);
    for (const parent of found) for (const job of candidates) if (job.parents.includes(parent)) found.add(job.name);
    return [...found].slice(1);
  }

  /** Mark the jobs that have become slow or late. Called once a second. */
  tick() {
    if (!this.contact.ok) return;
    const before = this.version;
    for (const job of this.jobs.values()) {
      const health = assess(job);
      if (health.slow === job.slow && health.late === job.late) continue;
      this.jobs.set(job.name, { ...job, ...health });
      this.version += 1;
    }
    if (this.version !== before) this.#notify("jobs");
  }

  /** Send a command, and refresh the entries of the jobs `names`. Returns {response} or {error}. */
  async act(names, path, body = null, headers = {}) {
    const result = await this.#api.post(path, body, headers).then(
      (response) => ({ response }),
      (error) => ({ error }),
    );
    await this.#attempt(() => (names.length === 1 ? this.#fetchJob(names[0]) : this.fetchJobs()));
    if (!body?.dryRun) this.#notify("acted");
    return result;
  }

  /** Fetch the whole job list. */
  async fetchJobs() {
    const list = await this.#api.get("jobs?words=true");
    if (list === this.list) return;
    this.list = list;
    const before = this.jobs;
    this.jobs = new Map(list.map((entry) => [entry.name, this.#addDerivedFields(entry)]));
    const first = !this.version;
    this.version += 1;
    const sameNames = before.size === this.jobs.size && list.every((entry) => before.has(entry.name));
    this.#notify(!first && sameNames ? "jobs" : "set");
  }

  #addDerivedFields(entry) {
    const due = entry.next_timestamp === undefined ? null : entry.next_timestamp * 1000;
    const afterPause = entry.next_after_pause && entry.next_after_pause * 1000;
    const nextStart = afterPause === undefined ? due : afterPause;
    return { ...entry, due, nextStart, state: readState(entry), ...assess(entry) };
  }

  async #fetchJob(name) {
    try {
      const entry = await this.#api.get(jobPath(name));
      this.jobs.set(name, this.#addDerivedFields(entry));
      this.list = null;
    } catch (error) {
      if (error.status !== 404) throw error;
      this.jobs.delete(name);
    }
    this.version += 1;
    this.#notify(this.jobs.has(name) ? "jobs" : "set");
  }

  /** Return the stale jobs, their children, and the jobs that wait for their pools. */
  #listStaleJobs() {
    const stale = [...this.#stale].map((name) => this.jobs.get(name)).filter(Boolean);
    if (!stale.length) return [];
    const pools = new Set(stale.flatMap((job) => job.pools ?? []));
    const isAffected = (job) =>
      job.parents?.some((name) => this.#stale.has(name)) || job.waiting?.some(({ pool }) => pools.has(pool));
    return [...new Set([...stale, ...[...this.jobs.values()].filter(isAffected)])].map((job) => job.name);
  }

  async #fetchStaleJobs() {
    const names = this.#listStaleJobs();
    const many = names.length > MAX_SINGLE_FETCHES;
    if (!names.length || (many && this.#busy)) return false; // no request was sent
    this.#stale.clear();
    if (names.some((name) => this.jobs.get(name).pools)) this.#attempt(() => this.#fetchSummary());
    if (many) {
      this.#busy = true; // a long list is expensive for the node, so wait between fetches
      setTimeout(
        () => {
          this.#busy = false;
        },
        Math.max(FAST_POLL_MS, this.jobs.size * 3),
      );
      await this.fetchJobs();
    } else {
      await Promise.all(names.map((name) => this.#fetchJob(name)));
    }
    return true;
  }

  /** Fetch the reason texts once, and the caller now and then. A reload or a proxy may change its rights. */
  async #fetchCallerAndReasons(signal) {
    const isKnown = this.rights.caller !== null && !this.contact.isDenied && performance.now() < this.#callerExpiresAt;
    if (isKnown && this.reasons !== null) return false; // no request was sent
    const [caller, reasons] = await Promise.allSettled([
      isKnown ? this.rights.caller : this.#api.get("whoami"),
      this.reasons ?? this.#api.get("ui/reasons.json"),
    ]);
    if (signal.aborted) return false; // the token has changed
    this.reasons = reasons.value ?? null;
    if (caller.value && !isKnown) this.#setCaller(caller.value);
    this.#notify("caller");
    for (const { reason } of [caller, reasons]) if (reason) throw reason;
    return true;
  }

  #setCaller(caller) {
    const couldFetch = this.#mayFetch;
    this.#callerExpiresAt = performance.now() + SLOW_POLL_MS;
    if (JSON.stringify(caller) !== JSON.stringify(this.rights.caller)) this.rights = new Rights(caller);
    this.contact = { ...this.contact, isDenied: false };
    if (this.#mayFetch !== couldFetch) this.wake();
  }

  /** After a refusal, only GET /whoami is tried until it succeeds. */
  get #mayFetch() {
    return this.isOpen && !this.contact.isDenied;
  }

  async #fetchSummary() {
    const requestedAt = Date.now();
    this.summary = await this.#api.get("summary");
    syncClock(this.summary.generated_at, requestedAt);
    this.#notify("summary");
  }

  async #fetchMembers() {
    this.members = (await this.#api.get("members")).members;
    this.#notify("members");
  }

  async #fetchCluster() {
    const current = await this.#api.get("cluster");
    const before = this.cluster;
    this.cluster = current;
    this.#sawOtherNode ||= Boolean(before?.node_name && current.node_name) && before.node_name !== current.node_name;
    if (before) this.#recordTransitions(before, current);
    // The summary has the banners, but is polled less often.
    if (before && listFacts(before) !== listFacts(current)) this.#attempt(() => this.#fetchSummary());
    this.#notify("cluster");
  }

  #recordTransitions(before, after) {
    const at = new Date(now()).toISOString();
    const notes = [];
    if (before.leader !== after.leader) notes.push(after.leader ? `${after.leader} leads` : "no leader");
    if (before.quorate !== after.quorate) {
      notes.push(after.quorate ? "this node has quorum" : "this node has no quorum");
    }
    if (before.conflict !== after.conflict) notes.push(after.conflict ? "the nodes disagree" : "the nodes agree again");
    if (!notes.length) return;
    this.transitions.unshift(...notes.map((text) => ({ at, text })));
    this.transitions.length = Math.min(this.transitions.length, 50);
    this.#notify("moved", notes.join(", "));
    this.#attempt(() => this.#fetchMembers());
  }

  /** Listen for events. An event only triggers a fetch, so missed events need no replay. */
  #listen() {
    this.#stream?.abort();
    if (document.hidden || !this.#mayFetch) return;
    const controller = new AbortController();
    this.#stream = controller;
    const signal = AbortSignal.any([controller.signal, this.#abortController.signal]);
    const onMessage = ({ event, data }) => {
      const payload = parsePayload(data);
      if (typeof payload.job === "string") {
        this.invalidate(payload.job);
        this.#notify("event", { event, ...payload });
      } else if (event === "leadership" || event === "quorum" || event === "cluster") {
        this.#attempt(() => this.#fetchCluster());
      } else if (event === "reloaded" || event === "reset") {
        this.#callerExpiresAt = 0;
        this.#attempt(() => this.#fetchSummary());
        this.#attempt(() => this.fetchJobs());
      }
    };
    const onConnection = (streaming) => {
      if (signal.aborted && streaming) return;
      if (streaming && !this.contact.streaming) this.#attempt(() => this.fetchJobs()); // catch up on missed changes
      this.contact = { ...this.contact, streaming };
      this.#notify("contact");
      if (!streaming) this.#attempt(() => this.#fetchCluster()); // check that the node is reachable
    };
    this.#api
      .follow(`events?kinds=${EVENT_KINDS}`, { signal, onMessage, onConnection })
      .catch(() => {})
      .finally(() => {
        if (controller !== this.#stream) return; // a newer stream has replaced this one
        onConnection(false);
      });
  }

  /** Collect late starts and skips while they are on screen or likely. The node has only each job's latest runs. */
  async #fetchHandover() {
    const isLikely = now() - Date.parse(this.transitions[0]?.at) < HANDOVER_WATCH_MS;
    if (!this.cluster?.enabled || !(this.showsHandover || isLikely)) return false; // no request was sent
    const { occurrences } = await this.#api.get("handover");
    const all = [...(this.handover ?? []), ...occurrences];
    const rows = new Map(all.map((row) => [JSON.stringify([row.job, row.scheduled_at, row.reason]), row]));
    const newestFirst = [...rows.values()].sort((a, b) => b.scheduled_at.localeCompare(a.scheduled_at));
    const { missed = [], other = [] } = Object.groupBy(newestFirst, (row) => (row.missed ? "missed" : "other"));
    this.handover = [...missed, ...other].slice(0, MAX_HANDOVER_ROWS);
    this.#notify("handover");
    return true;
  }

  #poll(delay, load, signal) {
    repeat(delay, () => this.#attempt(load), signal);
  }

  async #attempt(load) {
    if (this.#mayFetch) await this.#attemptEvenIfDenied(load);
  }

  async #attemptEvenIfDenied(load) {
    if (this.#locked) return;
    try {
      const requested = await load();
      if (!this.contact.ok && !this.contact.isDenied && requested !== false) {
        this.contact = { ...this.contact, ok: true, since: now(), reason: "" };
        this.#notify("contact");
        this.#notify("back");
      }
    } catch (error) {
      this.#handleError(error);
    }
  }

  #handleError(error) {
    if (!(error instanceof ApiError)) throw error;
    const isDenied = error.status === 403;
    const isNews = isDenied ? !this.contact.isDenied : this.contact.ok && (error.status === 0 || error.status >= 500);
    if (!isNews) return;
    const since = this.contact.ok ? now() : this.contact.since;
    this.contact = { ...this.contact, ok: false, since, reason: error.message, isDenied };
    this.#notify("contact");
  }

  #lock() {
    if (this.#locked) return;
    this.#locked = true;
    this.#abortController?.abort();
    this.#forget();
    this.#notify("locked");
  }

  /** Drop all that the token has fetched. */
  #forget() {
    this.jobs = new Map();
    this.list = null;
    this.members = [];
    this.summary = null;
    this.cluster = null;
    this.handover = null;
    this.transitions = [];
  }

  #notify(change, payload = null) {
    this.dispatchEvent(new CustomEvent("change", { detail: { change, payload } }));
  }
}

/** Call `act` repeatedly. A hidden tab does so ten times less often. */
async function repeat(delay, act, signal) {
  while (!signal.aborted) {
    await act();
    await sleep(document.hidden ? 10 * delay() : delay());
  }
}

/** Return a text that changes when the answer of GET /cluster shows another trouble. */
function listFacts({ leader, quorate, majority, conflict, error, conditions = [] }) {
  return JSON.stringify([leader, quorate, majority, conflict, Boolean(error), conditions.map(({ reason }) => reason)]);
}

function parsePayload(data) {
  try {
    const payload = JSON.parse(data);
    return typeof payload === "object" && payload !== null ? payload : {};
  } catch {
    return {};
  }
}
