// What the buttons do to jobs. Each action asks first, sends its command and shows the answer.

import { jobPath } from "./api.js";
import {
  askAnyway,
  askCancel,
  askConfirm,
  askConfirmations,
  askDismiss,
  askDismissIncident,
  askMute,
  askPause,
  askRerun,
  askReruns,
  askRun,
  askShorten,
  nameSome,
} from "./dialogs.js";
import { h, renderButton, renderIcon, setText } from "./dom.js";
import { capitalize, formatCount } from "./format.js";
import { canCancel } from "./health.js";
import { Confirming, Repairing } from "./incidents/repairing.js";

const MAX_NAME_BYTES = 6_000; // a request to pause jobs takes about 7 KiB of names
const MAX_PAUSE_SECONDS = 2_592_000;
const PROGRESS_AFTER_MS = 300;

export class JobActions {
  #model;
  #api;

  constructor(model, api) {
    this.#model = model;
    this.#api = api;
  }

  /** Start a manual run, or repeat an `earlier` one. A job with an undone occurrence offers its rerun first. */
  async run(name, earlier = null) {
    const job = this.#model.jobs.get(name);
    if (this.#isRefused("mayStart") || !job) return;
    const undone = !earlier && job.next_repair && this.#model.mayRepair(job.next_repair) ? job.next_repair : null;
    const body = await askRun(
      job,
      this.#model.isBalanced ? "one of the nodes" : this.#getNodeName(),
      earlier ?? {},
      undone,
    );
    if (body === "rerun") await this.repair(undone);
    else if (body) await this.#start(name, body);
  }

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
      if (isForce && !this.#model.rights.mayControl) return showToast(`${name}: ${refusal}`, "error");
      if (!(await askAnyway(question, isForce ? refusal : `not started yet: ${refusal}`))) return;
      query.set(key, value);
      ({ response, error } = await start());
    }
    if (error) return showFailure(name, error);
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
    if (refusal && !force) return showToast(`${name}: ${refusal}`, "doubt");
    const body = { scheduledAt: occurrences[0].scheduled_at, force };
    // A forced rerun can cover more descendants.
    const exact = force ? await send(`Looking up ${name}…`, { ...body, dryRun: true }) : plan;
    if (exact.error) return showFailure(name, exact.error);
    const answer = await askRerun(name, { ...exact.response, repeats: force }, this.#model.jobs);
    if (!answer) return;
    const { error } = await send(`Rerunning ${name}…`, { ...body, ...answer });
    if (error) showFailure(name, error);
    else showToast(`Rerunning ${name}`);
  }

  /** Return the node of a run or of the job's incident, if each node runs the job for itself. */
  #findNode(name, run) {
    const job = this.#model.jobs.get(name);
    return (job?.nodes && (run ?? job.incident)?.node) ?? null;
  }

  /** Rerun what is to repair of the jobs with these `names`, or of all, after showing the plan. */
  async rerunListed(names) {
    if (this.#isRefused()) return;
    const repairing = new Repairing(this.#api, names);
    const { toast, text, stop } = createStopToast(repairing);
    try {
      const plan = await showProgress("Planning…", repairing.fetchPlan());
      const answer = await askReruns(plan);
      if (!answer || !plan.queues.length) return;
      document.getElementById("toasts").append(toast);
      const report = (ended, all) => setText(text, `Rerunning: ${ended} of ${all} ended. Keep this page open.`);
      const { to_repair: left } = await repairing.carryOut(plan, answer.reason, report);
      const [refusal] = repairing.refused;
      if (left) showToast(`${left} still to repair${refusal ? `. ${refusal.join(": ")}` : ""}`, "doubt");
      else showToast(`Repaired ${formatCount(plan.to_repair, "occurrence")}`);
    } catch (error) {
      showFailure("Rerun", error);
    } finally {
      stop();
    }
  }

  /** Confirm what may have run of the jobs with these `names`, or of all, after showing the plan. */
  async confirmListed(names) {
    if (this.#isRefused()) return;
    const confirming = new Confirming(this.#api, names);
    const { toast, text, stop } = createStopToast(confirming);
    try {
      const answer = await askConfirmations(await showProgress("Planning…", confirming.fetchPlan()));
      if (!answer?.queues) return;
      document.getElementById("toasts").append(toast);
      const all = answer.queues.flat().length;
      const report = (count) => setText(text, `Confirming: ${count} of ${all}. Keep this page open.`);
      const { to_repair: left, problems } = await confirming.carryOut(answer, report);
      const doubts = [...confirming.warnings, ...problems].slice(0, 1);
      if (left) doubts.unshift(`${left} still to repair`);
      const done = `Confirmed ${formatCount(confirming.count, "occurrence")}`;
      showToast([done, ...doubts].join("; "), doubts.length ? "doubt" : "ok");
    } catch (error) {
      showFailure(`Stopped after ${formatCount(confirming.count, "confirmation")}`, error);
    } finally {
      stop();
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
    const answer = await ask(name, plan.response, this.#model.rights.name, this.#model.jobs.get(name)?.timezone);
    if (!answer) return;
    const { response, error } = await send(subject.succeeded ? "Confirming" : "Dismissing", answer);
    if (error) return showFailure(name, error);
    for (const child of response.blocks) this.#model.invalidate(child);
    if (response.warning) showToast(`${describe(response)}: ${response.warning}`, "doubt");
    else showToast(describe(response));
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
    const answer = await askCancel(job, this.#getNodeName());
    if (!answer) return;
    const path = jobPath(name, `/cancel${answer.allNodes ? "?allNodes=true" : ""}`);
    const request = this.#model.act([name], path, answer.reason ? { reason: answer.reason } : null);
    const { response, error } = await showProgress(`Cancelling ${name}…`, request);
    if (error) return showFailure(name, error);
    const nodes = (response.nodes ?? []).map(({ node }) => node).join(", ");
    const text = `Cancelled ${name}${nodes && ` on ${nodes}`}`;
    if (response.note) showToast(`${text}: ${response.note}`, "doubt");
    else showToast(text);
  }

  async pause(...names) {
    if (this.#isRefused()) return;
    // No protected pause forbids the longest one.
    const plans = this.#planPause(names, "pause", { durationSeconds: MAX_PAUSE_SECONDS });
    const paused = names.map((name) => this.#model.jobs.get(name)).filter((job) => job?.paused);
    const present = paused.find((job) => job.paused.protected_until) ?? paused[0];
    const body = await askPause(
      describeJobs(names),
      plans.then(describeBlocked),
      this.#model.rights.mayProtect,
      present,
    );
    if (body) await this.#changePause(names, "pause", body, ["Pausing", "Paused"]);
  }

  async resume(...names) {
    if (!this.#isRefused()) await this.#changePause(names, "resume", {}, ["Resuming", "Resumed"]);
  }

  async mute(...names) {
    if (this.#isRefused()) return;
    const body = await askMute(describeJobs(names));
    if (body) await this.#changePause(names, "mute", body, ["Muting", "Muted"]);
  }

  async unmute(...names) {
    if (!this.#isRefused()) await this.#changePause(names, "unmute", {}, ["Unmuting", "Unmuted"]);
  }

  /** Return the answers of a dry run. The real request shows any error. */
  #planPause(names, verb, body) {
    const send = (jobs) => this.#api.post(verb, { ...body, jobs, dryRun: true }).catch(() => ({}));
    return Promise.all(splitNames(names).map(send));
  }

  /** Pause, resume, mute or unmute jobs, and say how far the command has reached. */
  async #changePause(selected, verb, body, [doing, done]) {
    const names = selected.filter((name) => !this.#model.jobs.get(name)?.removed);
    if (!names.length) return showToast(`${describeJobs(selected)}: not in this node's configuration`, "error");
    const plans = await showProgress(`${doing} ${describeJobs(names)}…`, this.#planPause(names, verb, body));
    const shortened = plans.flatMap((each) => each.shortens ?? []);
    if (shortened.length && !(await askShorten(verb, shortened))) return;
    const accepted = shortened.length ? plans.map((each) => each.warning) : [];
    const send = (jobs) => this.#model.act(jobs, verb, { ...body, jobs });
    let [count, answer, failure] = [0, {}, null];
    for (const part of splitNames(names)) {
      const { response, error } = await showProgress(`${doing} ${describeJobs(names)}…`, send(part));
      failure = error;
      if (error) break;
      if (response.warning && !accepted.includes(response.warning)) showToast(capitalize(response.warning), "doubt");
      count += part.length;
      if (answer.confirmed !== false) answer = response;
    }
    const subject = describeJobs(names.slice(0, count));
    if (count && answer.confirmed === false) showToast(`${capitalize(verb)} of ${subject}: ${answer.message}`, "doubt");
    else if (count) showToast(`${done} ${subject}${answer.message ? `; ${answer.message}` : ""}`);
    if (failure) showFailure(describeJobs(names.slice(count)), failure);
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

function showFailure(subject, error) {
  if (error.status === 0) showToast(`${subject}: ${error.message}; the command may have taken effect`, "doubt");
  else showToast(`${subject}: ${error.message}`, error.status >= 500 ? "doubt" : "error");
}

/** Return a `toast` for the progress of a plan, its `text`, and `stop`, which ends both the toast and the `work`. */
function createStopToast(work) {
  const text = h("span");
  const stop = () => {
    work.isStopped = true;
    toast.remove();
  };
  const toast = h("p", { class: "toast" }, renderIcon("waiting"), text, renderButton(null, "Stop", stop));
  return { toast, text, stop };
}

/** Show `text` until `request` is answered, and return the answer. */
async function showProgress(text, request) {
  const toast = h("p", { class: "toast" }, renderIcon("waiting"), text);
  const timer = setTimeout(() => document.getElementById("toasts").append(toast), PROGRESS_AFTER_MS);
  return request.finally(() => {
    clearTimeout(timer);
    toast.remove();
  });
}

/** Show a message. An "error" stays longer. A "doubt" about a command's effect stays until it is closed. */
function showToast(text, kind = "ok") {
  const toast = h("p", { class: `toast ${kind}` }, renderIcon(kind === "ok" ? "ok" : "warn"), text);
  const close = () => toast.remove();
  if (kind === "doubt") toast.append(renderButton("close", "Close", close, { iconOnly: true, quiet: true }));
  else setTimeout(close, kind === "error" ? 10_000 : 4_000);
  document.getElementById("toasts").append(toast);
}
