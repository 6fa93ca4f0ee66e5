// The Cluster view: the members, and this node's role, quorum, lease and peers.

import { h, renderIcon, updateChildren } from "./dom.js";
import { formatAge, now, formatSpan, renderTime, formatTime } from "./format.js";

const PEER_STATUSES = {
  self: ["ok", "good", "this node"], agreed: ["ok", "good", "agrees"], syncing: ["waiting", "run", "is synchronizing"], drifted: ["warn", "warn", "has a different job set"],
  conflict: ["warn", "bad", "conflicts"], unreachable: ["failed", "bad", "cannot be reached"], untrusted: ["failed", "bad", "cannot be trusted"], unknown: ["unknown", "dim", "not contacted yet"],
};
const MEMBER_STATUSES = { up: ["ok", "good"], silent: ["failed", "bad"], stopped: ["off", "dim"] };
const MEMBER_COLUMNS = ["Node", "Status", "Role", "Address", "Version", "Last contact"];
const LEASE_LABELS = { holder: "Holder", fence: "Fence", expiry: "Expires", identity: "This node is", leaseId: "Lease", path: "Path", electionName: "Election" };

/** Return the label, colour tone and icon for this node's role. */
export function describeRole({ cluster, contact }) {
  if (!cluster) return { text: "", tone: "dim", icon: "waiting" };
  if (!contact.ok && cluster.enabled) return { text: "leader not known", tone: "dim", icon: "unknown" };
  if (cluster.conditions?.some(({ reason }) => reason === "stopping")) return { text: "stopping", tone: "dim", icon: "waiting" };
  if (!cluster.enabled) return { text: "single node", tone: "dim", icon: "ok" };
  if (cluster.error) return { text: "no cluster backend", tone: "bad", icon: "failed" };
  if (cluster.conflict) return { text: "conflict", tone: "bad", icon: "warn" };
  if (!cluster.elect_leader) return { text: "no election", tone: "dim", icon: "ok" };
  if (!cluster.quorate) return { text: "no quorum", tone: "bad", icon: "warn" };
  if (cluster.distribution === "spread") return { text: "jobs are spread", tone: "good", icon: "ok" };
  if (cluster.is_leader) return { text: "this node leads", tone: "good", icon: "star" };
  return cluster.leader ? { text: `${cluster.leader} leads`, tone: "run", icon: "star" } : { text: "no leader", tone: "bad", icon: "warn" };
}

export class ClusterView {
  title = "Cluster";
  #model;

  constructor(model) {
    this.#model = model;
  }

  open() {
    this.view = h("section", { "aria-label": "Cluster", class: "cards" });
    this.refresh("cluster");
    return this.view;
  }

  refresh(change) {
    const changes = ["cluster", "members", "contact", "moved", "handover", "caller", "zone"];
    const { cluster, members } = this.#model;
    if (!this.view || !cluster || !changes.includes(change)) return;
    const cards = cluster.enabled ? this.#renderCards(cluster) : [this.#renderSingleNode()];
    updateChildren(this.view, [renderMembers(members), ...cards.filter(Boolean)]);
  }

  /** Update the countdowns and ages. Called once a second. */
  tick() {
    for (const element of this.view?.querySelectorAll("[data-at]") ?? []) {
      const at = Number(element.dataset.at);
      element.textContent = element.dataset.way === "left" ? (at > now() ? `in ${formatSpan((at - now()) / 1000)}` : `${formatAge(at)}: expired`) : formatAge(at);
    }
  }

  #renderSingleNode() {
    return h("div", { class: "card wide" }, h("h2", {}, "This node runs alone"),
      h("p", {}, "Its configuration has no cluster section, so it runs all its jobs itself."),
      h("p", { class: "dim" }, "With a cluster section several nodes agree on who runs each occurrence."));
  }

  #renderCards(cluster) {
    const { text, tone, icon } = describeRole(this.#model);
    if (cluster.error) return [h("div", { class: "card wide bad" }, h("h2", {}, renderIcon("failed"), "The cluster backend does not work"), h("p", {}, cluster.error), h("p", { class: "dim" }, "Until it does, Leader jobs do not run on this node; PreferLeader and EveryNode jobs do."))];
    const names = [
      ["This node", cluster.node_name], ["Leader", cluster.distribution === "spread" ? "each job has its owner" : (cluster.leader ?? "none")], ["Backend", cluster.backend],
      ["Distribution", cluster.distribution], ["Election", cluster.elect_leader ? "on" : "off"],
    ];
    return [
      h("div", { class: `card ${tone}` }, h("h2", {}, "Role"), h("p", { class: "big" }, renderIcon(icon), text), renderDetails(names)),
      this.#renderQuorum(cluster),
      cluster.lease ? this.#renderLease(cluster.lease) : null,
      cluster.claims ? this.#renderClaims(cluster.claims) : null,
      this.#renderHistory(),
      cluster.lease ? null : this.#renderPeers(cluster.peers),
    ];
  }

  #renderQuorum(cluster) {
    const agreeing = cluster.peers.filter((peer) => peer.status === "agreed" || peer.status === "self").length;
    const rows = cluster.lease
      ? [["Store", cluster.quorate ? "answers" : "no recent contact"]]
      : [["Nodes", String(cluster.cluster_size)], ["Needed", String(cluster.quorum)], ["In agreement", String(agreeing + (cluster.peers.some((peer) => peer.status === "self") ? 0 : 1))]];
    return h("div", { class: `card ${cluster.quorate ? "good" : "bad"}` }, h("h2", {}, "Quorum"), h("p", { class: "big" }, renderIcon(cluster.quorate ? "ok" : "warn"), cluster.quorate ? "quorate" : "not quorate"), renderDetails([...rows, ["Job set", h("code", { title: cluster.job_set_id }, shortenId(cluster.job_set_id))]]));
  }

  #renderLease(lease) {
    const rows = Object.entries(lease).filter(([, value]) => value !== null).map(([name, value]) => [LEASE_LABELS[name] ?? name, name === "expiry" ? [renderCountdown(value), h("div", { class: "dim" }, renderTime(value))] : formatValue(value)]);
    return h("div", { class: "card" }, h("h2", {}, "Lease"), h("p", { class: "big" }, lease.holder ?? "not held"), renderDetails(rows));
  }

  #renderClaims(claims) {
    const rows = [["Won", String(claims.won)], ["Not won", String(claims.other)], ["Started late", String(claims.catch_ups)]];
    return h("div", { class: "card" }, h("h2", {}, "Claims of this node"), renderDetails(rows), h("p", { class: "dim" }, "Each occurrence is claimed before it starts, so that no two nodes start it."));
  }

  #renderHistory() {
    const { transitions } = this.#model;
    const changes = transitions.length ? h("ol", { class: "transitions" }, transitions.slice(0, 8).map((transition) => h("li", {}, renderTime(transition.at, formatTime(transition.at).slice(11)), ` ${transition.text}`))) : h("p", { class: "dim" }, "No change.");
    return h("div", { class: "card wide" }, h("h2", {}, "Since this page was opened"),
      h("div", { class: "columns" }, h("div", {}, h("h3", {}, "Leadership and quorum"), changes), h("div", {}, this.#renderHandover())));
  }

  /** List the occurrences that were started late or skipped during a handover. */
  #renderHandover() {
    const { handover, reasons } = this.#model;
    const row = ({ reason, job, due }) => h("li", {}, due ? renderTime(due, formatTime(due).slice(11)) : "", " ", h("b", {}, job), `: ${reason === "catch-up" ? "started late" : (reasons?.[reason] ?? reason)}`);
    return [h("h3", {}, "Handover"), handover.length ? h("ol", { class: "transitions" }, handover.slice(0, 8).map(row)) : h("p", { class: "dim" }, "Nothing was started late or skipped around a handover.")];
  }

  #renderPeers(peers) {
    const row = (peer) => {
      const [icon, tone, text] = PEER_STATUSES[peer.status] ?? ["unknown", "dim", peer.status];
      return h("tr", {},
        h("th", { scope: "row" }, peer.node_name ?? "–", h("div", { class: "dim" }, peer.host)),
        h("td", {}, h("span", { class: `chip ${tone}` }, renderIcon(icon), peer.status), h("div", { class: "dim" }, text)),
        h("td", {}, peer.last_seen ? h("span", { data: { at: Date.parse(peer.last_seen), way: "ago" } }, formatAge(peer.last_seen)) : "never"),
        h("td", {}, peer.job_set_id ? h("code", { title: peer.job_set_id }, shortenId(peer.job_set_id)) : "–"),
        h("td", { class: peer.last_error ? "error" : "" }, peer.last_error ?? ""));
    };
    return h("div", { class: "card wide" }, h("h2", {}, "Peers"), peers.length
      ? h("div", { class: "scroll", tabindex: "0", role: "region", "aria-label": "Peers" }, h("table", { class: "plain" }, h("thead", {}, h("tr", {}, ["Node", "Status", "Seen", "Job set", "Last error"].map((text) => h("th", { scope: "col" }, text)))), h("tbody", {}, peers.map(row))))
      : h("p", { class: "dim" }, "None."));
  }
}

/** Return the banner text for a conflict between nodes. */
export function describeConflict(cluster) {
  const text = [];
  if (cluster.conflict_names?.length) text.push(`more than one node is called ${cluster.conflict_names.join(", ")}`);
  if (cluster.conflicting_sizes?.length) text.push(`other nodes count ${cluster.conflicting_sizes.join(", ")} members, this one ${cluster.cluster_size}`);
  if (cluster.conflicting_policies?.length) text.push(cluster.conflicting_policies.join(", "));
  return text.join("; ");
}

/** Return a link to the current view on another node. */
export function renderNodeLink({ address }, text) {
  return h("a", { href: `${address}/${location.hash}` }, text);
}

function renderMembers(members) {
  const renderRow = (member) => {
    const [icon, tone] = MEMBER_STATUSES[member.status] ?? ["unknown", "dim"];
    const at = Date.parse(member.last_contact);
    return h("tr", {},
      h("th", { scope: "row" }, member.node, member.self ? h("span", { class: "dim" }, " (this node)") : null),
      h("td", {}, h("span", { class: `chip ${tone}` }, renderIcon(icon), member.status)),
      h("td", {}, member.role ?? "–"),
      h("td", {}, member.address ? renderNodeLink(member, member.address) : "–"),
      h("td", {}, member.version ?? "–"),
      h("td", {}, at ? h("span", { data: { at, way: "ago" } }, formatAge(at)) : "never"));
  };
  return h("div", { class: "card wide" }, h("h2", {}, "Members"),
    h("table", { class: "plain stacked", "aria-label": "Members" },
      h("thead", {}, h("tr", {}, MEMBER_COLUMNS.map((text) => h("th", { scope: "col" }, text)))),
      h("tbody", {}, members.map(renderRow))));
}

function renderDetails(rows) {
  return h("dl", { class: "details" }, rows.map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]));
}

function renderCountdown(iso) {
  return h("span", { data: { at: Date.parse(iso), way: "left" } }, Date.parse(iso) > now() ? `in ${formatSpan((Date.parse(iso) - now()) / 1000)}` : "expired");
}

function formatValue(value) {
  return value === null ? "–" : typeof value === "object" ? JSON.stringify(value) : String(value);
}

function shortenId(id) {
  return id ? id.replace(/^(v\d+:)?(.{10}).*$/s, "$1$2…") : "–";
}
