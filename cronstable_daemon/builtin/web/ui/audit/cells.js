// The parts of the timeline's grid: the order of its rows, its cells, its column headings and its legend.

import { h, renderHidden, renderIcon } from "../dom.js";
import { compareNames, formatDue, formatTime, formatWeekday } from "../format.js";
import { getDate } from "./periods.js";

/** The icon and the legend's text for each look of a cell. */
const FATES = {
  done: ["ok", "ok"],
  repaired: ["again", "ok after a repair"],
  failed: ["failed", "failed or cancelled"],
  interrupted: ["unknown", "interrupted or may have run"],
  missed: ["alert", "missed"],
  blocked: ["blocked", "blocked"],
  recovered: ["failed", "made up for by a later run"],
  open: ["waiting", "running or waiting"],
  spared: ["off", "skipped or dismissed"],
  unknown: [null, "too old to check, or not known"],
  none: [null, "nothing due"],
};
const BY_STANDING = { done: "done", left_out: "spared", open: "open", unknown: "unknown" };
const BY_CAUSE = {
  failure: "failed",
  cancelled: "failed",
  interrupted: "interrupted",
  "fate-unknown": "interrupted",
  "claimed-not-started": "interrupted",
  "not-admitted": "blocked",
};
const WORDS = {
  not_done: "not done",
  done: "ok",
  made_up: "made up for",
  left_out: "skipped or dismissed",
  open: "running or waiting",
  unknown: "may have run",
  too_old: "too old to check",
};
const MONTHS = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/** Return the chains of `jobs`, ordered by name. A chain lists { job, depth }, each job after its parents. */
export function listChains(jobs) {
  const sorted = jobs.toSorted((a, b) => compareNames(a.name, b.name));
  const nodes = new Map(sorted.map((job) => [job.name, { job, depth: 0, parents: [], children: [] }]));
  for (const node of nodes.values()) {
    node.parents = [...new Set(node.job.parents)].flatMap((name) => nodes.get(name) ?? []);
    for (const parent of node.parents) parent.children.push(node);
  }
  const placed = new Set();
  const chains = [];
  for (const start of nodes.values()) {
    if (placed.has(start) || start.parents.length) continue;
    const members = new Set([start]);
    for (const node of members) for (const other of [...node.parents, ...node.children]) members.add(other);
    const stack = [...members].filter((node) => !node.parents.length).reverse();
    const chain = [];
    while (stack.length) {
      const node = stack.pop();
      placed.add(node);
      chain.push({ job: node.job, depth: node.depth });
      for (const child of node.children.toReversed()) {
        child.depth = Math.max(child.depth, node.depth + 1);
        if (child.parents.every((parent) => placed.has(parent))) stack.push(child);
      }
    }
    chains.push(chain);
  }
  return chains;
}

/** Return the occurrences that are not done, without those that a later run has made up for. */
export function countOpen({ not_done: notDone = 0, made_up: madeUp = 0 }) {
  return notDone - madeUp;
}

/** Return the counts that are not 0 as [name, text], such as ["done", "1,199 ok"]. Each occurrence counts once. */
export function listCounts(counts) {
  const parts = { ...counts, not_done: countOpen(counts), unknown: (counts.unknown ?? 0) - (counts.too_old ?? 0) };
  const found = Object.entries(WORDS).filter(([name]) => parts[name]);
  return found.map(([name, words]) => [name, `${parts[name].toLocaleString("en")} ${words}`]);
}

/** Return the look of a cell, and how many of its occurrences are like that. */
function chooseFate(cell) {
  // Work that was left out on purpose is no trouble, so it does not hide the successes beside it.
  const shown = cell.standing === "left_out" && cell.done ? "done" : cell.standing;
  if (shown === "done" && cell.repaired) return ["repaired", cell.done];
  if (shown !== "not_done") return [BY_STANDING[shown], cell[shown]];
  if (cell.made_up && !countOpen(cell)) return ["recovered", cell.made_up];
  return [BY_CAUSE[cell.cause] ?? "missed", countOpen(cell)];
}

/** Render the cell at `index` of a job's `account`, which is undefined while it loads. The cell begins at `start`. */
export function renderCell(account, index, start) {
  const props = { role: "gridcell", tabindex: "-1" };
  if (!account) return h("div", { ...props, class: "fate", "aria-label": "loading" });
  const [cell, history] = [account.cells.get(index), account.history];
  // The reason "new" also stands for a changed schedule, before which times may have been due.
  const isUnknown = history && history.text !== "the job is new" && Date.parse(history.begins) > start;
  const doubt = isUnknown && `not known before ${formatTime(history.begins)}: ${history.text}`;
  if (!cell) {
    const label = doubt || "nothing due";
    return h("div", { ...props, class: `fate f-${isUnknown ? "unknown" : "none"}`, "aria-label": label, title: label });
  }
  const { due, node, text, scheduled_at: at } = cell;
  const [fate, count] = chooseFate(cell);
  const counts = listCounts(cell).map(([, words]) => words);
  const lines = [`${formatDue(at, account.timezone)}${node ? ` on ${node}` : ""}: ${text}`, due > 1 && counts.join(", ")];
  if (cell.repaired) lines.push(due > 1 ? `${cell.repaired} after a repair` : "after a repair");
  if (fate === "recovered" && due === 1) lines.push("a later run made up for it");
  // The node counts no occurrence from before its restart, although some may have been due.
  const isPartial = fate === "done" && isUnknown && history.reason === "restart";
  const label = [...lines, isPartial && doubt].filter(Boolean).join("\n");
  const data = { at, run: cell.run_id ?? "", ...(isPartial && { partial: "" }) };
  const share = count < due ? `${count} of ${due}` : `${due}×`;
  const [icon] = FATES[fate];
  return h(
    "div",
    { ...props, class: `fate f-${fate}`, "aria-label": label, title: label, data },
    icon && [renderIcon(icon), h("span", {}, due > 1 ? share : formatTime(at).slice(11, 16))],
  );
}

/** Return "27 Nov" for "2026-11-27". */
export function formatDate(date) {
  return `${Number(date.slice(8))} ${MONTHS[date.slice(5, 7) - 1]}`;
}

/** Render the heading of the column that begins `at`. `zoom` takes a date, and is null if the column is an hour. */
export function renderHeading(at, { zoom, isMinor, hasNewLeader }) {
  const [date, hour] = [getDate(at), formatTime(at).slice(11, 13)];
  const weekday = formatWeekday(date);
  const props = { role: "columnheader", class: `when${isMinor ? " minor" : ""}`, data: { key: at } };
  const mark = hasNewLeader && renderLeaderMark();
  const label = `${zoom ? `${weekday} ${formatDate(date)}` : formatTime(at)}${mark ? ", the leader changed" : ""}`;
  const content = zoom
    ? h(
        "button",
        { type: "button", class: "name", title: `Show the hours of ${date}`, on: { click: () => zoom(date) } },
        h("span", { class: "long" }, h("b", {}, weekday)),
        h("span", { class: "long" }, formatDate(date)),
        h("span", { class: "short" }, weekday.slice(0, 2)),
        h("span", { class: "short" }, h("b", {}, String(Number(date.slice(8))))),
      )
    : [h("span", {}, hour === "00" ? weekday : "\u00a0"), h("b", {}, hour)];
  return h("div", { ...props, "aria-label": label }, content, isMinor && renderHidden(label), mark);
}

/** Return the mark for a change of leader. */
export function renderLeaderMark() {
  const icon = renderIcon("star");
  icon.classList.add("moved", "solid");
  return icon;
}

/** Return the items of the legend. */
export function renderLegend() {
  return Object.entries(FATES).map(([fate, [icon, text]]) =>
    h("li", {}, h("span", { class: `fate f-${fate}` }, icon && renderIcon(icon)), text),
  );
}
