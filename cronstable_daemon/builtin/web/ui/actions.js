// What the buttons do to jobs. Each action asks first, sends its command and shows the answer.

import { jobPath } from "./api.js";
import { cancelSeen } from "./cancelling.js";
import { ASK_AGAIN, nameSome } from "./dialogs.js";
import { capitalize, formatCount } from "./format.js";
import "./guard.js";
import { canCancel } from "./health.js";
import { describePlanChange } from "./incidents/plan-change.js";
import { getRepairState } from "./incidents/progress.js";
import { Confirming, Repairing } from "./incidents/repairing.js";
import { JobWatch } from "./job-watch.js";
import { askMute, askPause, askShorten } from "./questions/pauses.js";
import {
  askConfirm,
  askConfirmations,
  askDismiss,
  askDismissIncident,
  askRerun,
  askReruns,
} from "./questions/repairs.js";
import { askAnyway, askCancel, askRun, showStartNodes } from "./questions/runs.js";
import { describeFailure, showFailure, showProgress, showStoppable, showToast } from "./toasts.js";

const MAX_NAME_BYTES = 6_000; // a request to pause jobs takes about 7 KiB of names
const MAX_PAUSE_SECONDS = 2_592_000;

export class JobActions {
  #model;
  #api;
  #underWay = new Set();

  constructor(model, api) {
    this.#model = model;
    this.#api = api;
  }

  /** Carry out the method `action`, unless the same one still waits for the node or for the user. */
  async do(action, ...args) {
    const key = JSON.stringify([action, args]);
    if (this.#underWay.has(key)) return;
    this.#underWay.add(key);
    try {
      await this[action](...args);
    } finally {
      this.#underWay.delete(key);
    }
  }

  /** Start a manual run, or repeat an `earlier` one. A job with an undone occurrence offers its rerun first. */
  async run(name, earlier = null) {
    const job = this.#model.jobs.get(name);
    if (this.#isRefused("mayStart") || !job) return;
    // A job that runs only on other nodes also counts as disabled here.
    if (!job.enabled) return showToast(`${name} is disabled${job.onNodes ? " on this node" : ""}`, "error");
    const needsRepair = !earlier && job.next_repair && !getRepairState(job);
    const undone = needsRepair && this.#model.mayRepair(job.next_repair) ? job.next_repair : null;
    if (job.start_on && !this.#model.isBalanced) {
      const members = this.#model.members.filter(({ node }) => job.start_on.includes(node));
      return showStartNodes(name, members);
    }
    const node = this.#model.isBalanced ? "one of the nodes" : this.#getNodeName();
    const watch = await this.#watchStart(name, ["command", "params", "enabled"]);
    const answer = await askRun(watch, node, earlier ?? {}, undone, (body) => this.#start(name, body));
    if (answer === "rerun") await this.repair(undone);
  }

  #watch(names, aspects) {
    return new JobWatch(this.#model, this.#api, names, aspects);
  }

  /** Watch a job that is about to start. Only an active job makes the dialog wait for its policy. */
  async #watchStart(name, aspects) {
    const watch = this.#watch([name], aspects);
    const fetching = watch.fetch();
    if (this.#model.jobs.get(name)?.running_on) await showProgress(`Looking up ${name}…`, fetching);
    return watch;
  }

  /** Return what the form must show, if it must open again. */
  async #start(name, body) {
    // Without a new key, the node would start only one run for a scheduled time.
    const headers = body.scheduledAt ? { "Idempotency-Key": crypto.getRandomValues(new Uint32Array(4)).join("-") } : {};
    const query = new URLSearchParams({ onOverlap: "refuse", onRepeat: "refuse" });
    const start = () =>
      showProgress(`Starting ${name}…`, this.#model.act([name], jobPath(name, `/start?${query}`), body, headers));
    let { response, error } = await start();
    // Each refusal that the user may overrule is asked about once.
    for (const [field, question, key, value] of [
      ["overlaps", `Start a second run of ${name}?`, "onOverlap", "warn"],
      ["repeats", `Run ${name} for that time?`, "onRepeat", "warn"],
      ["admission", `Force a run of ${name}?`, "force", "true"],
    ]) {
      if (!error?.body[field]) continue;
      const isForce = key === "force";
      const refusal = error.body.values?.cause || error.message; // The question replaces the advice.
      if (isForce && !this.#model.rights.mayControl) return refusal;
      if (!(await askAnyway(question, isForce ? refusal : `not started yet: ${refusal}`))) return ASK_AGAIN;
      query.set(key, value);
      ({ response, error } = await start());
    }
    if (error) return explainFormFailure(name, error);
    const text = `Started ${name} (run ${response.run_id})`;
    if (response.warning && !response.overlaps) showToast(`${text}: ${response.warning}`, "doubt");
    else showToast(text);
  }

  /** Repair the first occurrence of an undone series as the node advises. That may repeat an ancestor. */
  async repair({ repair: { action, job, from, node } }) {
    if (action !== "run") await this.rerun(job, { scheduled_at: from, trigger: "schedule" }, node ?? null);
    else if (!this.#isElsewhere(job, node)) await this.run(job, { scheduled_at: from });
  }

  /** Repeat the occurrence of the `earlier` run, or else the newest, after showing which occurrences that covers.
   *
   * A run that belongs to no occurrence, or had parameters of its own, is started again as a manual run. */
  async rerun(name, earlier = null, node = this.#findNode(name, earlier)) {
    const runAgain = () => this.#isElsewhere(name, node) || this.run(name, earlier);
    if (earlier && (!earlier.scheduled_at || earlier.params)) return runAgain();
    if (this.#isRefused()) return;
    const send = (text, body) =>
      showProgress(text, this.#model.act([name], jobPath(name, "/rerun"), { ...body, ...(node && { node }) }));
    const plan = await send(`Looking up ${name}…`, { dryRun: true, scheduledAt: earlier?.scheduled_at });
    const isManual = ["manual", "retry"].includes(earlier?.trigger ?? "manual");
    if (plan.error?.status === 409 && earlier && isManual) return runAgain();
    if (plan.error) return showFailure(name, plan.error);
    const { occurrences, refusal, repeats: force = false } = plan.response;
    if (refusal && !force) return showToast(`${name}: ${plan.response.values?.cause ?? refusal}`, "doubt");
    const body = { scheduledAt: occurrences[0].scheduled_at, force };
    // A forced rerun can cover more descendants.
    const exact = force ? await send(`Looking up ${name}…`, { ...body, dryRun: true }) : plan;
    if (exact.error) return showFailure(name, exact.error);
    const start = async (answer) => {
      // A forced rerun would also repeat what has succeeded while the dialog was open.
      const fresh = await send(`Looking up ${name}…`, { ...body, dryRun: true });
      if (fresh.error) return fresh.error.status === 401 ? null : `nothing was rerun: ${fresh.error.message}`;
      const change = describePlanChange(exact.response, fresh.response);
      if (change) return showToast(`Nothing was rerun, because ${change} since you opened the dialog`, "doubt");
      const { error } = await send(`Rerunning ${name}…`, { ...body, ...answer });
      return error ? explainFormFailure(name, error) : showToast(`Rerunning ${name}`);
    };
    const watch = await this.#watchStart(name, ["command", "enabled", "repairs"]);
    await askRerun(name, { ...exact.response, repeats: force }, this.#model.jobs, { watch, send: start });
  }

  /** Return the node of a run or of the job's incident, if each node runs the job for itself. */
  #findNode(name, run) {
    const job = this.#model.jobs.get(name);
    return (job?.nodes && (run ?? job.incident)?.node) ?? null;
  }

  /** Rerun what is to repair of the jobs with these `names`, or of all, after showing the plan. */
  async rerunListed(names) {
    if (this.#isRefused()) return;
    try {
      const plan = await showProgress("Planning…", new Repairing(this.#api, names).fetchPlan());
      await askReruns(plan, (answer) => this.#carryOutReruns(names, plan, answer));
    } catch (error) {
      showFailure("Rerun", error);
    }
  }

  /** Return the text of a failure, if the form must show it. */
  async #carryOutReruns(names, plan, answer) {
    const repairing = new Repairing(this.#api, names);
    try {
      const rest = await showStoppable(repairing, (report) =>
        repairing.carryOut(plan, answer.reason, (ended, all) => report(`Rerunning: ${ended} of ${all} ended`)),
      );
      const [refusal] = repairing.refused;
      const reason = refusal ? `. ${refusal.join(": ")}` : "";
      if (!rest) showToast(describeStop(repairing.count()), "doubt");
      else if (rest.to_repair) showToast(`${rest.to_repair} still to repair${reason}`, "doubt");
      else showToast(`Repaired ${formatCount(plan.to_repair, "occurrence")}`);
    } catch (error) {
      if (!repairing.count().ended) return explainFormFailure("Rerun", error);
      showFailure("Rerun", error); // The form's plan is out of date.
    }
  }

  /** Confirm what may have run of the jobs with these `names`, or of all, after showing the plan. */
  async confirmListed(names) {
    if (this.#isRefused()) return;
    try {
      const plan = await showProgress("Planning…", new Confirming(this.#api, names).fetchPlan());
      await askConfirmations(plan, (answer) => this.#carryOutConfirmations(names, answer));
    } catch (error) {
      showFailure("Confirm", error);
    }
  }

  /** Return the text of a failure, if the form must show it. */
  async #carryOutConfirmations(names, answer) {
    const confirming = new Confirming(this.#api, names);
    try {
      const all = answer.queues.flat().length;
      const { to_repair: left, problems } = await showStoppable(confirming, (report) =>
        confirming.carryOut(answer, (count) => report(`Confirming: ${count} of ${all}`)),
      );
      const doubts = [...confirming.warnings, ...problems].slice(0, 1);
      if (left) doubts.unshift(`${left} still to repair`);
      const done = `Confirmed ${formatCount(confirming.count, "occurrence")}`;
      showToast([done, ...doubts].join("; "), doubts.length ? "doubt" : "ok");
    } catch (error) {
      if (!confirming.count) return explainFormFailure("Confirm", error);
      showFailure(`Stopped after ${formatCount(confirming.count, "confirmation")}`, error);
    }
  }

  /** Give up the undone occurrences of `job` from `first` to `last`, after showing them and asking for a reason.
   *
   * With `orIncident`, the job's incident is dismissed if the node has no such occurrence. */
  async dismiss({ job: name, first, last, node, orIncident = false }) {
    await this.#record(name, node, {
      subject: { from: first, to: last },
      ask: askDismiss,
      describe: ({ count }) => `Dismissed ${formatCount(count, "occurrence")} of ${name}`,
      onRefusal: orIncident && (() => this.dismissIncident({ job: name, node })),
    });
  }

  /** Close a job's incident, and release the job if it is held. That gives no occurrence up. */
  async dismissIncident({ job: name, node }) {
    const describe = () => `Dismissed the failure of ${name}`;
    await this.#record(name, node, { subject: { incident: true }, ask: askDismissIncident, describe });
  }

  /** Record that the work of `job` for the time `at` is done, although no run is known to have succeeded. */
  async confirm({ job: name, at, node }) {
    const subject = { scheduledAt: at, succeeded: true };
    await this.#record(name, node, { subject, ask: askConfirm, describe: () => `Confirmed ${name}` });
  }

  /** Send a dry run of POST /dismiss with the keys in `subject`, `ask` about it, and send it with the reason. */
  async #record(name, node, { subject, ask, describe, onRefusal }) {
    if (this.#isRefused()) return;
    const [path, keys] = [jobPath(name, "/dismiss"), { ...subject, ...(node && { node }) }];
    const send = (verb, body) => showProgress(`${verb} ${name}…`, this.#model.act([name], path, { ...keys, ...body }));
    const plan = await send("Looking up", { dryRun: true });
    if (plan.error) return plan.error.status === 409 && onRefusal ? onRefusal() : showFailure(name, plan.error);
    const record = async (answer) => {
      const { response, error } = await send(subject.succeeded ? "Confirming" : "Dismissing", answer);
      if (error) return explainFormFailure(name, error);
      for (const child of response.blocks) this.#model.invalidate(child);
      if (response.warning) showToast(`${describe(response)}: ${response.warning}`, "doubt");
      else showToast(describe(response));
    };
    const zone = this.#model.jobs.get(name)?.timezone;
    const watch = this.#watch([name], ["repairs"]);
    await ask(name, plan.response, { who: this.#model.rights.name, zone, watch, send: record });
  }

  /** Return true, and say so, if a manual run of a job that runs on every node belongs to another node. */
  #isElsewhere(name, node) {
    const isElsewhere = Boolean(node) && node !== this.#getNodeName();
    if (isElsewhere) showToast(`${name}: this run belongs to ${node}; use the dashboard of that node`, "error");
    return isElsewhere;
  }

  async cancel(name) {
    const job = this.#model.jobs.get(name);
    if (this.#isRefused() || !job) return;
    if (!canCancel(job)) {
      showToast(`${name} is not running`);
      return;
    }
    await askCancel(this.#watch([name], []), (answer) => this.#cancelChosen(job, answer));
  }

  /** Return the text of a failure, if the form must show it. */
  async #cancelChosen(job, answer) {
    const { name } = job;
    const { response, error } = await showProgress(`Cancelling ${name}…`, cancelSeen(this.#model, job, answer));
    if (error?.body.code === "not-running") {
      const cause = answer.runs.length ? "that run has ended" : "that attempt no longer waits";
      return showToast(`${name}: ${cause}, so nothing was cancelled`, "doubt");
    }
    if (error) return explainFormFailure(name, error);
    const nodes = (response.nodes ?? []).map(({ node }) => node).join(", ");
    const all = job.running_on?.length ?? 0;
    const share = answer.runs.length < all ? `${answer.runs.length} of ${formatCount(all, "run")} of ` : "";
    const text = `Cancelled ${share}${name}${nodes && ` on ${nodes}`}`;
    if (response.note) showToast(`${text}: ${response.note}`, "doubt");
    else showToast(text);
  }

  async pause(...names) {
    if (this.#isRefused()) return;
    // No protected pause forbids the longest one.
    const plans = this.#planPause(names, "pause", { durationSeconds: MAX_PAUSE_SECONDS });
    const watch = this.#watch(names, ["paused"]);
    const send = (body) => this.#changePause(names, "pause", body, ["Pausing", "Paused"]);
    await askPause(describeJobs(names), plans.then(describeBlocked), this.#model.rights.mayProtect, watch, send);
  }

  async resume(...names) {
    await this.#end(names, "resume", ["Resuming", "Resumed"]);
  }

  async mute(...names) {
    if (this.#isRefused()) return;
    const send = (body) => this.#changePause(names, "mute", body, ["Muting", "Muted"]);
    await askMute(describeJobs(names), this.#watch(names, ["muted"]), send);
  }

  async unmute(...names) {
    await this.#end(names, "unmute", ["Unmuting", "Unmuted"]);
  }

  /** End pauses or mutes. That has no form which could show a failure. */
  async #end(names, verb, words) {
    if (this.#isRefused()) return;
    await this.#changePause(names, verb, {}, words, showFailure);
  }

  /** Return the answers of a dry run. The real request shows any error. */
  #planPause(names, verb, body) {
    const send = (jobs) => this.#api.post(verb, { ...body, jobs, dryRun: true }).catch(() => ({}));
    return Promise.all(splitNames(names).map(send));
  }

  /** Pause, resume, mute or unmute jobs, and say how many it has changed. Return what a form must show, if any. */
  async #changePause(selected, verb, body, [doing, done], onFailure = explainFormFailure) {
    const names = selected.filter((name) => !this.#model.jobs.get(name)?.removed);
    if (!names.length) return showToast(`${describeJobs(selected)}: not in this node's configuration`, "error");
    const plans = await showProgress(`${doing} ${describeJobs(names)}…`, this.#planPause(names, verb, body));
    const shortened = plans.flatMap((each) => each.shortens ?? []);
    if (shortened.length && !(await askShorten(verb, shortened))) return ASK_AGAIN;
    const accepted = shortened.length ? plans.map((each) => each.warning) : [];
    const send = (jobs) => this.#model.act(jobs, verb, { ...body, jobs });
    let [sent, changed, answer, failure] = [0, 0, {}, null];
    for (const part of splitNames(names)) {
      const { response, error } = await showProgress(`${doing} ${describeJobs(names)}…`, send(part));
      failure = error;
      if (error) break;
      if (response.warning && !accepted.includes(response.warning)) showToast(capitalize(response.warning), "doubt");
      sent += part.length;
      changed += response.count;
      if (answer.confirmed !== false) answer = response;
    }
    if (!sent) return onFailure(describeJobs(names), failure);
    const subject = names.length === 1 ? names[0] : formatCount(changed, "job");
    if (answer.confirmed === false) showToast(`${capitalize(verb)} of ${subject}: ${answer.message}`, "doubt");
    else if (changed) showToast(`${done} ${subject}${answer.message ? `; ${answer.message}` : ""}`);
    else showToast(`Nothing to ${verb} for ${describeJobs(names)}`);
    if (failure) showFailure(describeJobs(names.slice(sent)), failure);
  }

  /** Return true, and say why, if the user lacks a `right`. */
  #isRefused(right = "mayControl") {
    const { rights } = this.#model;
    if (!rights[right]) showToast(rights.refusal, "error");
    return !rights[right];
  }

  #getNodeName() {
    return this.#model.summary?.node_name ?? "this node";
  }
}

/** Split job names into lists that fit into one request each. */
function splitNames(names) {
  const parts = [];
  let size = Infinity;
  for (const name of names) {
    const length = new Blob([JSON.stringify(name)]).size + 1;
    if (size + length > MAX_NAME_BYTES) [parts[parts.length], size] = [[], 0];
    parts.at(-1).push(name);
    size += length;
  }
  return parts;
}

/** Name the descendants that a pause stops, from the answers of its dry run. */
function describeBlocked(plans) {
  const names = [...new Set(plans.flatMap((each) => each.blocks ?? []))];
  const hidden = plans.reduce((sum, each) => sum + (each.hidden_blocks ?? 0), 0);
  const others = hidden && `${formatCount(hidden, "job")} that your token does not reach`;
  return [nameSome(names), others].filter(Boolean).join(", and ");
}

function describeJobs(names) {
  return names.length === 1 ? names[0] : `${names.length} jobs`;
}

/** Return the text of a failure for its form, which then keeps its values. After a 401, the sign-in takes its place. */
function explainFormFailure(subject, error) {
  if (error.status !== 401) return describeFailure(error);
  showFailure(subject, error);
  return null;
}

function describeStop({ ended, active, unsent }) {
  const rest = active ? ` ${formatCount(active, "rerun")} had started and will go on, with any children.` : "";
  return `Stopped: ${formatCount(unsent, "occurrence")} not started, ${ended} ended.${rest}`;
}
