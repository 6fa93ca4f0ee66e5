// The Fleet view: a matrix of jobs and nodes, built from the status that the nodes share.

import { h, renderIcon, setChildren, setText } from "./dom.js";
import { formatAge, formatExit, isUtc, formatSpan, formatDuration, formatTime } from "./format.js";
import { OUTCOMES } from "./health.js";
import { STATES } from "./model.js";
import { VirtualList } from "./rows.js";

const POLL_SECONDS = 5;

export class FleetView {
  title = "Fleet";
  #api;
  #model;
  #actions;
  #fleet = null;
  #ticks = 0;

  constructor(model, api, actions) {
    this.#model = model;
    this.#api = api;
    this.#actions = actions;
  }

  open() {
    this.view = h("section", { "aria-label": "Fleet" });
    this.#fleet = null;
    this.#ticks = 0;
    setChildren(this.view, h("p", { class: "empty" }, "Loading…"));
    this.#load();
    return this.view;
  }

  /** Redraw the leader and the job owners, which come from the model. */
  refresh(change) {
    if (!this.#fleet || !this.view?.isConnected) return;
    if (!this.#fleet.enabled) setText(this.leads, this.#describeLeader());
    else if (change === "cluster") this.#drawHeader();
    else if (change === "jobs" || change === "set" || change === "zone") this.rows.draw();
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
    if (!same) setChildren(this.view, fleet.enabled ? this.#renderMatrix() : this.#renderDisabled());
    if (fleet.enabled) this.#arrange();
  }

  #renderDisabled() {
    this.leads = h("p", { class: "dim", role: "status" }, this.#describeLeader());
    return h("div", { class: "card wide" }, h("h2", {}, "The nodes do not share their job status"),
      h("p", {}, "A lease backend does not connect the nodes to each other. Open the page of each node, or set cluster.observability."),
      this.leads);
  }

  #describeLeader() {
    const { cluster } = this.#model;
    if (cluster === null) return "Loading…";
    return cluster.enabled ? `Leader: ${cluster.leader ?? "none"}` : "This node runs alone.";
  }

  #renderMatrix() {
    const { nodes } = this.#fleet;
    this.head = h("div", { role: "row", class: "row head" }, h("div", { role: "columnheader", class: "c-name" }, "Job"), nodes.map(() => h("div", { role: "columnheader" })));
    this.body = h("div", { role: "rowgroup", class: "rows" });
    this.rows = new VirtualList(this.body, { height: () => 40, make: (item) => this.#createRow(item.key), update: (element, item) => this.#update(element, item.key) });
    const table = h("div", { role: "table", class: "table fleet", "aria-label": "Jobs by nodes" }, h("div", { role: "rowgroup", class: "thead" }, this.head), this.body);
    table.style.setProperty("--nodes", nodes.length);
    requestAnimationFrame(() => this.#arrange());
    return h("div", { class: "scroll-x", tabindex: "0", role: "region", "aria-label": "Jobs by nodes" }, table);
  }

  #arrange() {
    if (!this.body?.isConnected) return;
    this.#drawHeader();
    const names = new Set(this.#fleet.nodes.flatMap((node) => Object.keys(node.jobs ?? {})));
    this.rows.items = [...names].sort((a, b) => a.localeCompare(b, "en", { numeric: true })).map((name) => ({ key: name }));
  }

  #drawHeader() {
    this.#fleet.nodes.forEach((node, index) => {
      const leads = node.node_name && node.node_name === this.#model.cluster?.leader;
      setChildren(this.head.children[index + 1], h("b", {}, node.node_name ?? node.host, leads ? [" ", renderIcon("star"), h("span", { class: "visually-hidden" }, "leads")] : null), h("div", { class: node.status === "agreed" || node.self ? "dim" : "error" }, node.self ? "this node" : `${node.status}, ${node.as_of ? formatAge(node.as_of) : "never seen"}`, node.truncated ? ", 512 jobs at most" : ""));
    });
  }

  #createRow(name) {
    return h("div", { role: "row", class: "row", data: { job: name } },
      h("div", { role: "rowheader", class: "c-name" }, h("button", { type: "button", class: "name", on: { click: () => this.#actions.open(name, "log") } }, name)),
      this.#fleet.nodes.map(() => h("div", { role: "cell" })));
  }

  #update(element, name) {
    const owner = this.#model.jobs.get(name)?.clusterOwner;
    this.#fleet.nodes.forEach((node, index) => {
      const cell = element.children[index + 1];
      const jobStatus = node.jobs?.[name];
      const state = !jobStatus ? null : jobStatus.running ? "running" : jobStatus.enabled === false ? "off" : jobStatus.last ? (OUTCOMES[jobStatus.last.outcome] ?? "unknown") : "pending";
      const text = state === null ? "" : `${STATES[state].text}${jobStatus.last && !jobStatus.running ? ` ${formatAge(jobStatus.last.finished_at)}` : ""}`;
      const key = `${state} ${text} ${owner === node.node_name} ${isUtc()}`;
      if (cell.dataset.key === key) return;
      cell.dataset.key = key;
      cell.className = state && !node.self && node.status !== "agreed" ? "old" : "";
      const { last, scheduled_in: wait } = jobStatus ?? {};
      const facts = last && [formatTime(last.finished_at), formatExit(last), formatDuration(last.duration)].join(", ");
      cell.title = last ? `${facts}${typeof wait === "number" ? `\nnext in ${formatSpan(wait)}` : ""}` : "";
      setChildren(cell, state === null ? h("span", { class: "dim" }, node.jobs === null ? "?" : "–") : [h("span", { class: `chip ${STATES[state].tone}` }, renderIcon(STATES[state].icon), h("span", { class: "visually-hidden" }, STATES[state].text)), h("span", { class: "age" }, jobStatus.last && !jobStatus.running ? formatAge(jobStatus.last.finished_at) : STATES[state].text), owner && owner === node.node_name ? h("span", { class: "tag" }, "owner") : null]);
    });
  }
}
