// Series of undone occurrences, as the node lists them, with the buttons that repair or dismiss them.

import { nameSome } from "../dialogs.js";
import { h, renderButton, renderDim, renderHint } from "../dom.js";
import { capitalize, formatCount, renderDue } from "../format.js";
import { findProgress } from "../incidents/progress.js";
import { renderChip } from "../table.js";

/** Render the `series` of a job, and say how many occurrences the node has left off its list.
 *
 * `cause` is the text that the heading above them has. */
export function renderSeriesList(job, series, model, actions, cause) {
  const unlisted = job.undone.series.reduce((rest, each) => rest - each.count, job.undone.count);
  return h(
    "div",
    {},
    series.map((each) => renderSeries(each, model, actions, { cause })),
    unlisted > 0 && renderHint(`And ${formatCount(unlisted, "later occurrence")}. The timeline shows them.`),
  );
}

/** Render one item of `undone`. `isOpen` leaves out what the drawer already shows. */
export function renderSeries(series, model, actions, { cause = null, isOpen = false, isMadeUp = false }) {
  const { job, node, first, last, count, text, timezone, blocked_by: root, repair, run_id: run } = series;
  const times = count > 1 ? [`${count} times, `, renderDue(first, timezone), " to ", renderDue(last, timezone)] : null;
  const blocked = isOpen ? listBlocked(series, model) : []; // A card names them in its first line.
  const progress = findProgress(model.jobs.get(job), series);
  const mayAct = model.rights.mayControl && !progress?.hasFirst; // Each button begins with the first occurrence.
  // The repair of a child may be that of its ancestor, which is then the job to check.
  const subject = repair.job === job ? "It" : repair.job;
  const facts = [
    !isOpen && text !== cause && `${capitalize(text)}.`,
    root && `It needs a rerun of ${root.job}.`,
    blocked.length && `Blocks ${nameSome(blocked)}.`,
    (repair.force || repair.confirm) && `${subject} may have succeeded, so check before you repeat it.`,
    (repair.action === "dismiss" || model.needsOtherTeam(series)) && `${capitalize(repair.note)}.`,
  ];
  const when = isOpen ? node && `On ${node}` : [times ?? renderDue(first, timezone), node && ` on ${node}`];
  const open = () => (run ? actions.show(job, "log", run) : actions.show(job, "why", Date.parse(last) / 1000));
  const data = { key: JSON.stringify([job, node, first, last, run, repair]) };
  return h(
    "div",
    { class: "series", data },
    h(
      "div",
      {},
      h("p", {}, when, progress && renderProgress(progress, count)),
      h("p", { class: "dim" }, facts.filter(Boolean).join(" ")),
      !isOpen && count > 1 && !progress && !model.needsOtherTeam(series) && h("code", { class: "block" }, repair.command),
    ),
    h(
      "div",
      { class: "buttons", data: { key: `${mayAct} ${isMadeUp}` } },
      mayAct && renderRepairs(series, model, actions, isMadeUp),
      !isOpen && renderButton("log", run ? "Output" : "Why", open, { quiet: true }),
    ),
  );
}

function renderProgress({ state, count }, total) {
  return [" ", renderChip(state), total > 1 && renderDim(` ${count} of ${total} in progress`)];
}

/** Return the buttons of a series. A manual run does not reach another node, so a link stands for it. */
function renderRepairs(series, model, actions, isMadeUp) {
  const { action, confirm, job, from, node, address } = series.repair;
  const verb = series.count > 1 ? "Rerun the first…" : "Rerun…";
  // Only a person's check can choose between a confirmation and a rerun, so neither is the primary button.
  const look = confirm || isMadeUp ? {} : { class: "primary" };
  const mayRerun = action !== "dismiss" && model.mayRepair(series);
  const rerun = mayRerun && renderButton("again", verb, () => actions.repair(series), look);
  if (action === "run" && node && node !== model.summary?.node_name) {
    const text = `Repair it on ${node}`;
    return [/^https?:\/\//.test(address) ? h("a", { href: `${address}/${location.hash}` }, text) : renderDim(text)];
  }
  const label = job === series.job ? "Confirm as succeeded…" : `Confirm ${job} as succeeded…`;
  const confirmation = renderButton("ok", label, () => actions.confirm({ job, at: from, node }), { quiet: !confirm });
  const isOneStep = series.count === 1 && job === series.job && action !== "dismiss";
  return [
    confirm && confirmation,
    rerun,
    renderButton(null, "Dismiss…", () => actions.dismiss({ ...series, node })),
    !confirm && isOneStep && confirmation,
  ].filter(Boolean);
}

/** Return the jobs that a series blocks. GET /audit may name them, and else their own entries do. */
function listBlocked({ job, first, last, blocks }, model) {
  const isForSeries = ({ blocked_by: root }) =>
    root?.job === job && first <= root.scheduled_at && root.scheduled_at <= last;
  const found = model.listDescendants(job, (child) => child.undone?.series.some(isForSeries));
  return [...new Set([...found, ...(blocks ?? [])])];
}
