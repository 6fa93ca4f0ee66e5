// What admission rules do: waiting attempts, the use of pools, and a job's parents and children.

import { h, renderButton, renderDim, renderHidden, renderHint, renderIcon, renderLink } from "./dom.js";
import { compareNames, formatAge, formatCount, formatSpan, getRowTime, getShortEnd, renderTime } from "./format.js";
import { describeWait, getElapsed, nameAttempt } from "./health.js";
import { getLook } from "./model.js";

const MAX_RELATIVES = 6; // on each side, until the user asks for all
const MAX_ATTEMPTS = 5;
const MAX_ACTIVE = 12;
const MAX_SLOTS = 12; // a larger pool gets one bar
const URGENCY = ["bad", "warn", "run", "dim", "good"];

/** Return true if a job has parents, children, a pool or a waiting attempt. */
export function hasFlow(job, model) {
  return Boolean(job.pools || job.waiting || job.parents) || listChildren(job, model).length > 0;
}

function listChildren({ name }, model) {
  return [...model.jobs.values()].filter((other) => other.parents?.includes(name)).map((other) => other.name);
}

/** Return a job's relatives, waiting attempts and pools. `open` takes a job name. `expand` is null once all jobs are shown. */
export function renderFlow(job, model, { open, expand }) {
  const pools = (model.summary?.pools ?? []).filter((pool) => job.pools?.includes(pool.name));
  const list = (label, names) => renderRelatives(label, names, model, { open, expand });
  const [parents, children] = [list("Parents", job.parents ?? []), list("Children", listChildren(job, model))];
  const self = h("div", { class: "self" }, renderNode(job.name, model, null));
  const classes = `graph${parents ? " with-parents" : ""}${children ? " with-children" : ""}`;
  // An absent section keeps its place, so that the others keep their focus.
  return [
    h("div", {}, (parents || children) && h("div", { class: classes }, parents, self, children)),
    h("div", {}, job.waiting && renderAttempts(job)),
    h(
      "div",
      {},
      pools.map((pool) => renderPool(pool, model, open)),
    ),
  ];
}

/** Render the parents or the children. If they are too many, those that need attention come first. */
function renderRelatives(label, names, model, { open, expand }) {
  if (!names.length) return null;
  const getJobLook = (name) => getLook(model.jobs.get(name)?.state ?? "not known here");
  const getUrgency = (name) => URGENCY.indexOf(getJobLook(name).tone);
  const isLong = names.length > MAX_RELATIVES + 1;
  const ordered = names.toSorted((a, b) => (isLong && getUrgency(a) - getUrgency(b)) || compareNames(a, b));
  const rest = isLong && expand ? ordered.splice(MAX_RELATIVES) : [];
  const items = ordered.map((name) => h("li", {}, renderNode(name, model, open)));
  if (rest.length) {
    const counts = new Map();
    for (const { text } of rest.map(getJobLook)) counts.set(text, (counts.get(text) ?? 0) + 1);
    const summary = [...counts].map(([text, count]) => `${count} ${text}`).join(", ");
    const more = [h("b", {}, `Show ${rest.length} more`), renderHidden(": "), h("small", {}, summary)];
    items.push(h("li", {}, h("button", { type: "button", class: "job more", on: { click: expand } }, more)));
  }
  return h("div", { class: label.toLowerCase() }, h("h3", {}, label), h("ol", { "aria-label": label }, items));
}

/** Render a job's box with its state. Without `open`, it is the job of the drawer. */
function renderNode(name, model, open) {
  if (model.isForeign(name)) {
    const note = h("small", {}, "not among your token's jobs");
    return h("div", { class: "job foreign", title: name }, h("b", {}, name), renderHidden(": "), note);
  }
  const job = model.jobs.get(name);
  const { text, icon, tone } = getLook(job?.state ?? "not known here");
  const detail = job && open ? describeState(job, model) : "";
  const content = [
    h("b", {}, name),
    renderHidden(": "),
    h("small", {}, h("span", { class: `chip ${tone}` }, renderIcon(icon), text), detail && ` ${detail}`),
  ];
  const props = { class: `job is-${tone}`, title: `${name}\n${text} ${detail}` };
  if (!open) return h("div", { ...props, "aria-current": "true" }, content);
  return h("button", { ...props, type: "button", data: { key: name }, on: { click: () => open(name) } }, content);
}

function describeState(job, model) {
  if (job.running_on) return `for ${formatSpan(getElapsed(job))}`;
  if (job.state === "waiting" && job.waiting) return `· ${job.waiting[0].detail}`.replace(/^· waits /, "");
  const run = job.incident ?? job.last_run;
  if (!run || ["disabled", "paused", "waiting"].includes(job.state)) return "";
  const why = run.skip_reason ? model.explainReason(run.skip_reason, run.skip_detail) : null;
  const cause = why ?? (run.outcome === "failure" ? getShortEnd(run) : null);
  return `${formatAge(getRowTime(run))}${cause ? ` · ${cause}` : ""}`;
}

function renderAttempts(job) {
  const items = job.waiting.slice(0, MAX_ATTEMPTS).map((each) => {
    const due = each.scheduled_at && ["due ", renderTime(each.scheduled_at)];
    const attempt = each.attempt ? ` (${nameAttempt(each)})` : null;
    const facts = [due, attempt, due || attempt ? ", " : null, "waiting ", describeWait(each, job.runs_source)];
    return h("li", { class: "run" }, h("p", {}, each.detail), h("p", { class: "dim fact" }, facts));
  });
  const more = job.waiting.length - items.length;
  return [
    h("h3", {}, "Waiting"),
    h("ol", { class: "decisions" }, items),
    more ? renderHint(`and ${formatCount(more, "later attempt")}`) : null,
  ];
}

function renderPool(pool, model, open) {
  const renderHolder = (name) =>
    model.isForeign(name) ? h("span", {}, name) : renderLink(name, () => open(name), { data: { key: name } });
  const links = pool.active.slice(0, MAX_ACTIVE).map(renderHolder);
  const more = pool.active.length - links.length;
  return [
    h("h3", {}, "Pool ", namePool(pool, model.summary.pools)),
    h("p", { class: "pool" }, renderUse(pool)),
    links.length ? h("p", { class: "facts" }, renderDim("In use by"), links, more ? `and ${more} more` : null) : null,
  ];
}

/** Return a button for each pool. `choose` takes a pool's name. */
export function renderPoolButtons(pools, chosen, choose) {
  return pools.map((pool) => {
    const props = { class: "pool", "aria-pressed": String(pool.name === chosen), title: "show this pool's jobs" };
    const data = { key: pool.name };
    const button = renderButton(null, namePool(pool, pools), () => choose(pool.name), { ...props, data });
    button.append(renderHidden(": "), ...renderUse(pool));
    return button;
  });
}

function namePool({ name, node }, pools) {
  return pools.filter((other) => other.name === name).length > 1 ? `${name} on ${node}` : name;
}

/** Return a pool's meter and its figures. */
function renderUse({ limit, active, waiting }) {
  const figures = renderDim(limit === null ? `${active.length} in use` : `${active.length} of ${limit}`);
  const queue = waiting ? [renderHidden(", "), h("span", { class: "tag run" }, `${waiting} waiting`)] : [];
  return [...(limit ? [renderMeter(active.length, limit)] : []), figures, ...queue];
}

function renderMeter(used, limit) {
  const props = { class: limit > MAX_SLOTS ? "meter whole" : "meter", "aria-hidden": "true" };
  if (limit <= MAX_SLOTS) {
    const slots = Array.from({ length: limit }, (_, index) => h("i", { class: index < used ? "used" : null }));
    return h("span", props, slots);
  }
  const bar = h("i", { class: "used" });
  bar.style.width = `${Math.min(100, (100 * used) / limit)}%`;
  return h("span", props, bar);
}
