// The actions on a job's page: who has done what to it, when and why.

import { h, renderDim, renderHint, renderMessage } from "./dom.js";
import { capitalize, formatCaller, renderTime, renderTimedMessage } from "./format.js";

const TONES = { done: "good", refused: "bad" };

/** Render the answer of GET /actions, or return null if it is empty. */
export function renderActionList({ actions, problems }) {
  const warnings = problems.map((text) => h("p", { class: "note" }, renderMessage(`The list is incomplete: ${text}.`)));
  if (!actions.length) return warnings.length ? warnings : null;
  return [warnings, h("ol", { class: "decisions", "aria-label": "Actions" }, actions.map(renderAction))];
}

function renderAction({ at, node, action, forced, detail, patterns, caller, by, reason, outcome, result }) {
  const what = h("b", {}, capitalize(`${forced ? "forced " : ""}${action}`));
  const tone = TONES[outcome] ?? "warn";
  return h(
    "li",
    { class: tone },
    h(
      "p",
      {},
      what,
      caller && ` by ${formatCaller(caller, by)}`,
      detail && renderDim(renderTimedMessage(` · ${detail}`)),
    ),
    reason && h("p", {}, `Reason: ${reason}`),
    h("p", {}, h("span", { class: `chip ${tone}` }, outcome), result && renderTimedMessage(`: ${result}`)),
    renderHint(renderTime(at), ` on ${node}`, patterns.length > 0 && `, for ${patterns.join(", ")}`),
  );
}
