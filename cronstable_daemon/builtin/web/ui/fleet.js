// The Cluster view's table of jobs by nodes, built from the status that the nodes share.

import { parseAddress } from "./address.js";
import { h, renderDim, renderHidden, renderHint, renderIcon, renderJobLink, setChildren } from "./dom.js";
import { compareNames, formatAge, formatDuration, formatSpan, formatTime, getWord } from "./format.js";
import { VirtualList } from "./rows.js";
import { renderChip } from "./table.js";

const POLL_SECONDS = 5;
/** The words for the statuses of a peer that answers. If the jobs differ, this node may be the one at fault. */
const ANSWERING = { agreed: "agreed", syncing: "other jobs", drifted: "other jobs" };

export class FleetTable {
  #api;
  #model;
  #actions;
  #fleet = null;
  #ticks = 0;
  #wantsScroll = false;

  constructor(model, api, actions) {
    this.#model = model;
    this.#api = api;
    this.#actions = actions;
  }

  open() {
    this.view = h("div", { class: "by-node" });
    this.#fleet = null;
    this.#ticks = 0;
    this.#load();
    return this.view;
  }

  /** Redraw the leader and the job owners, which come from the model. */
  refresh(change) {
    if (change === "address") this.#wantsScroll = parseAddress().path === "#/fleet";
    if (!this.#fleet?.enabled || !this.view.isConnected) return;
    if (change === "cluster") this.#drawHeader();
    else if (change === "jobs" || change === "set" || change === "zone") this.rows.draw();
    // The cards above must be there first, because they move the table.
    if (this.#wantsScroll && this.#model.cluster) {
      this.#wantsScroll = false;
      this.view.scrollIntoView();
    }
  }

  tick() {
    this.#ticks += 1;
    if (this.#ticks % POLL_SECONDS === 0) this.#load();
  }

  async #load() {
    let fleet;
    try {
      fleet = await this.#api.get("fleet");
    } catch {
      return; // the banner already reports the lost connection
    }
    if (fleet === this.#fleet || !this.view?.isConnected) return;
    const getLayoutKey = (data) => data && JSON.stringify([data.enabled, data.nodes.map((node) => node.host)]);
    const same = getLayoutKey(fleet) === getLayoutKey(this.#fleet);
    this.#fleet = fleet;
    if (!same) setChildren(this.view, fleet.enabled ? this.#renderMatrix() : this.#renderHint());
    if (fleet.enabled) this.#arrange();
  }

  #renderHint() {
    if (parseAddress().path !== "#/fleet") return null;
    return renderHint(
      "The nodes do not share their job status. In a cluster, set cluster.observability to see it here.",
    );
  }

  #renderMatrix() {
    const { nodes } = this.#fleet;
    this.head = h(
      "div",
      { role: "row", class: "row head" },
      h("div", { role: "columnheader", class: "c-name" }, "Job"),
      nodes.map(() => h("div", { role: "columnheader" })),
    );
    this.body = h("div", { role: "rowgroup", class: "rows" });
    this.rows = new VirtualList(this.body, {
      height: () => 40,
      make: (item) => this.#createRow(item.key),
      update: (element, item) => this.#update(element, item.key),
    });
    const table = h(
      "div",
      { role: "table", class: "table fleet", "aria-label": "Jobs by nodes" },
      h("div", { role: "rowgroup", class: "thead" }, this.head),
      this.body,
    );
    table.style.setProperty("--nodes", nodes.length);
    requestAnimationFrame(() => this.#arrange());
    const props = { class: "scroll-x", tabindex: "0", role: "region", "aria-label": "Jobs by nodes" };
    return [h("h2", {}, "Jobs by nodes"), h("div", props, table)];
  }

  #arrange() {
    if (!this.body?.isConnected) return;
    this.#drawHeader();
    const names = new Set(this.#fleet.nodes.flatMap((node) => Object.keys(node.jobs ?? {})));
    this.rows.items = [...names].sort(compareNames).map((name) => ({ key: name }));
  }

  #drawHeader() {
    this.#fleet.nodes.forEach((node, index) => {
      const leads = node.node_name && node.node_name === findLeader(this.#model.cluster);
      setChildren(this.head.children[index + 1], renderNodeHeading(node, leads));
    });
  }

  #createRow(name) {
    const link = renderJobLink(name, () => this.#actions.show(name, "log"));
    const heading = h("div", { role: "rowheader", class: "c-name" }, link);
    const cells = this.#fleet.nodes.map(() => h("div", { role: "cell" }));
    return h("div", { role: "row", class: "row", data: { job: name } }, heading, cells);
  }

  #update(element, name) {
    const owner = this.#model.jobs.get(name)?.clusterOwner;
    this.#fleet.nodes.forEach((node, index) => {
      const cell = renderCell(node, node.jobs?.[name], Boolean(owner) && owner === node.node_name);
      const old = element.children[index + 1];
      if (!cell.isEqualNode(old)) old.replaceWith(cell);
    });
  }
}

/** Return the leader's name, which a node in the minority knows from its peers. */
function findLeader(cluster) {
  if (!cluster || cluster.distribution === "spread") return null;
  return cluster.leader ?? cluster.majority?.[0];
}

function isCurrent(node) {
  return node.self || Object.hasOwn(ANSWERING, node.status);
}

function renderNodeHeading(node, leads) {
  const age = node.as_of ? formatAge(node.as_of) : "never seen";
  const status = node.self ? "this node" : `${ANSWERING[node.status] ?? node.status}, ${age}`;
  return [
    h("b", {}, node.node_name ?? node.host, leads ? [" ", renderIcon("star"), renderHidden("leads")] : null),
    h("div", { class: isCurrent(node) ? "dim" : "error" }, status, node.truncated ? ", 512 jobs at most" : null),
  ];
}

/** Render the status that `node` shares for one job. `status` is undefined if it shares none. */
function renderCell(node, status, isOwner) {
  if (!status) return h("div", { role: "cell" }, renderDim(node.jobs === null ? "?" : "–"));
  return h(
    "div",
    { role: "cell", class: isCurrent(node) ? null : "old", title: describeLastRun(status) },
    renderChip(getSharedState(status)),
    status.last && !status.running && renderDim(" ", formatAge(status.last.finished_at)),
    isOwner ? h("span", { class: "tag" }, "owner") : null,
  );
}

function getSharedState({ running, enabled, last }) {
  if (running) return "running";
  if (enabled === false) return "disabled";
  return last ? getWord(last) : "no run yet";
}

function describeLastRun({ last, scheduled_in: wait }) {
  if (!last) return null;
  const end = last.exit_code > 0 ? `${getWord(last)} (exit ${last.exit_code})` : getWord(last);
  const facts = [formatTime(last.finished_at), end, formatDuration(last.duration)].join(", ");
  return typeof wait === "number" ? `${facts}\nnext in ${formatSpan(wait)}` : facts;
}
