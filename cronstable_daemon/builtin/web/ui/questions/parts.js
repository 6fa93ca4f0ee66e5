// The parts that several questions have.

import { h, renderMessage, updateTree } from "../dom.js";
import { capitalize, renderTime } from "../format.js";
import { listRunningNodes } from "../health.js";

// What a start does while a run is active, by `concurrencyPolicy`.
const OVERLAP_EFFECTS = {
  Allow: "A new run starts beside it.",
  Forbid: "No new run starts beside it.",
  Replace: "A new run ends the active one.",
  Queue: "A new run waits for it.",
};

/** Return the `elements` of a field for an optional reason, and `read`, which returns its part of a request body. */
export function createReasonField() {
  const input = h("input", { id: "action-reason", maxlength: 500, autocomplete: "off" });
  return {
    elements: [h("label", { for: "action-reason" }, "Reason (optional)"), input],
    read: () => (input.value.trim() ? { reason: input.value.trim() } : {}),
  };
}

export function renderWarning(text) {
  return text ? h("p", { class: "error" }, renderMessage(`${capitalize(text)}.`)) : null;
}

/** Return a warning that work may be done twice, and a box without which the dialog cannot be confirmed. */
export function renderForce(warning) {
  const box = h("input", { type: "checkbox", required: true });
  const label = h("label", { class: "check" }, box, "Force it, even if the work is done twice");
  return h("div", { class: "note" }, h("p", {}, h("b", {}, warning)), label);
}

/** Return the `element` that warns of the watched job's active runs, and `redraw`, which updates it.
 *
 * `node` is where a manual run would start, if that is known. */
export function createActiveNote(watch, node = null) {
  const element = h("p", { class: "note", role: "status", hidden: true });
  const redraw = () => {
    const [job] = watch.jobs;
    // The note stays and keeps its height. Otherwise a job that runs often would keep moving the buttons.
    element.style.minHeight = `${element.offsetHeight}px`;
    if (job?.running_on) element.hidden = false;
    const content = job?.running_on ? describeActive(job, watch.policy, node) : "The active run has ended.";
    if (!element.hidden) updateTree(element, [h("span", {}, content)]);
  };
  return { element, redraw };
}

function describeActive(job, policy, node) {
  const runs = job.running_on;
  const subject = runs.length === 1 ? "is running" : `has ${runs.length} active runs`;
  const where = job.runs_source ? ` on ${listRunningNodes(job).join(", ")}` : "";
  // A manual run does not apply the policy to another node's run. The node then asks a question of its own.
  const isOutOfReach = node !== null && job.concurrencyScope !== "cluster" && runs.every((run) => run.node !== node);
  const effect = policy && !isOutOfReach && ` Its concurrencyPolicy is ${policy}. ${OVERLAP_EFFECTS[policy] ?? ""}`;
  return [h("b", {}, `${job.name} ${subject}${where}`), " since ", renderTime(runs[0].started_at), ".", effect];
}
