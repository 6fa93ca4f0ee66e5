// The lines above the job table: one for each cause of what is to repair.

import { h, renderDim, renderLink } from "../dom.js";
import { formatCount, renderTime } from "../format.js";
import { findSharedError } from "./facts.js";

const MAX_CAUSES = 3;

/** Return a list item for each of the largest `groups` of incidents, and one for the rest. */
export function renderCauses(groups, model, actions) {
  const needsRepair = ({ job, progress }) => job.to_repair > 0 && !progress; // a retry or a rerun needs nobody yet
  const shown = groups
    .map((group) => group.filter(needsRepair))
    .filter((group) => group.length)
    .slice(0, MAX_CAUSES);
  const showAll = () => actions.navigate("incidents");
  const renderCause = (group) => {
    const [{ name, cause, since, isUndone }] = group;
    const isSingle = group.length === 1;
    const open = isSingle ? () => actions.show(name, "log") : showAll;
    const subject = isSingle ? name : `${group.length} jobs`;
    // The table shows the latest run, so an earlier one needs its time.
    const when = isSingle && isUndone && renderDim(" (", renderTime(since), ")");
    const line = findSharedError(group);
    const error = line && [" ", h("code", {}, line)];
    const content = [h("b", {}, subject), ` ${cause}`, when, error];
    return h("li", {}, renderLink(h("span", {}, content), open, { data: { key: subject } }));
  };
  const inProgress = groups.flat().filter(({ progress }) => progress);
  const rest = model.incidents.filter((job) => job.to_repair).length - inProgress.length - shown.flat().length;
  const more =
    rest > 0 &&
    h("li", { class: "dim" }, renderLink(`and ${formatCount(rest, "more job")}`, showAll, { data: { key: "" } }));
  return [...shown.map(renderCause), more].filter(Boolean);
}
