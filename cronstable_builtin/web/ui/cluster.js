// The Cluster view: the members, and this node's role, quorum, lease and peers.

import {
  h,
  renderCard,
  renderDetails,
  renderDim,
  renderHint,
  renderIcon,
  renderScrollRegion,
  renderTable,
  updateTree,
} from "./dom.js";
import { formatAge, formatCount, formatSpan, formatTime, now, renderTime } from "./format.js";

const PEER_STATUSES = {
  self: ["ok", "good", "this node"],
  agreed: ["ok", "good", "agrees"],
  syncing: ["waiting", "run", "is synchronizing"],
  drifted: ["warn", "warn", "has a different job set"],
  conflict: ["warn", "bad", "conflicts"],
  unreachable: ["failed", "bad", "cannot be reached"],
  untrusted: ["failed", "bad", "cannot be trusted"],
  unknown: ["unknown", "dim", "not contacted yet"],
};
const MEMBER_STATUSES = { up: ["ok", "good"], silent: ["failed", "bad"], stopped: ["off", "dim"] };
const MEMBER_COLUMNS = ["Node", "Status", "Role", "Address", "Version", "Last contact"];
const PEER_COLUMNS = ["Node", "Status", "Seen", "Job set", "Last error"];
const MAX_LISTED_EVENTS = 8;
const DAY_MS = 86_400_000;
const LEASE_LABELS = {
  holder: "Held by",
  fence: "Fence",
  expiry: "Lease expires",
  identity: "Identity",
  leaseId: "Lease",
  path: "Path",
  electionName: "Election",
};

/** Return the label, colour tone and icon for this node's role. */
export function describeRole({ cluster, contact, isBalanced }) {
  if (!cluster) return { text: "", tone: "dim", icon: "waiting" };
  if (!contact.ok && cluster.enabled) return { text: "leader not known", tone: "dim", icon: "unknown" };
  if (cluster.conditions?.some(({ reason }) => reason === "stopping")) {
    return { text: "stopping", tone: "dim", icon: "waiting" };
  }
  if (!cluster.enabled) return { text: "single node", tone: "dim", icon: "ok" };
  if (cluster.error) return { text: "no cluster backend", tone: "bad", icon: "failed" };
  if (cluster.conflict) return { text: "conflict", tone: "bad", icon: "warn" };
  if (!cluster.elect_leader) return { text: "no election", tone: "dim", icon: "ok" };
  if (!cluster.quorate) return { text: cluster.lease ? "no store" : "no quorum", tone: "bad", icon: "warn" };
  if (cluster.distribution === "spread") return { text: "jobs are spread", tone: "good", icon: "ok" };
  if (cluster.is_leader && cluster.conditions?.some(({ reason }) => reason === "blocked")) {
    return { text: "leads, but is blocked", tone: "bad", icon: "warn" };
  }
  if (cluster.conditions?.some(({ reason }) => reason === "drained") && cluster.leader && !cluster.is_leader) {
    return { text: `drained, ${cluster.leader} leads`, tone: "warn", icon: "paused" };
  }
  if (cluster.is_leader && !isBalanced) return { text: "this node leads", tone: "good", icon: "star" };
  return cluster.leader
    ? { text: `${cluster.leader} leads`, tone: "run", icon: "star" }
    : { text: "no leader", tone: "bad", icon: "warn" };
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
    const cards = cluster.enabled ? renderClusterCards(this.#model) : [renderSingleNode()];
    updateTree(this.view, [renderMembers(members, this.#model.isBalanced), ...cards.filter(Boolean)]);
  }

  /** Update the countdowns and ages. Called once a second. */
  tick() {
    for (const element of this.view?.querySelectorAll("[data-at]") ?? []) {
      const at = Number(element.dataset.at);
      element.textContent = element.dataset.way === "left" ? formatExpiry(at) : formatAge(at);
    }
  }
}

function renderSingleNode() {
  return renderCard(
    "This node runs alone",
    "wide",
    h("p", {}, "Its configuration has no cluster section, so it runs all its jobs itself."),
    renderHint("With a cluster section several nodes agree on who runs each occurrence."),
  );
}

function renderClusterCards(model) {
  const { cluster } = model;
  if (cluster.error) return [renderBackendError(cluster.error)];
  return [
    renderRole(model),
    renderQuorum(cluster),
    cluster.lease ? renderLease(cluster.lease) : null,
    cluster.claims ? renderClaims(cluster) : null,
    renderHistory(model),
    cluster.lease ? null : renderPeers(cluster.peers),
  ];
}

function renderBackendError(error) {
  const title = [renderIcon("failed"), "The cluster backend does not work"];
  const effect = renderHint("Until it does, Leader jobs do not run on this node; PreferLeader and EveryNode jobs do.");
  return renderCard(title, "wide bad", h("p", {}, error), effect);
}

function renderRole(model) {
  const { cluster } = model;
  const { text, tone, icon } = describeRole(model);
  const rows = [
    [model.isBalanced ? "Answered by" : "This node", cluster.node_name],
    ["Leader", cluster.distribution === "spread" ? "each job has its owner" : (cluster.leader ?? "none")],
    ["Backend", cluster.backend],
    ["Distribution", cluster.distribution],
    ["Election", cluster.elect_leader ? "on" : "off"],
  ];
  return renderCard("Role", tone, h("p", { class: "big" }, renderIcon(icon), text), renderDetails(rows));
}

function renderQuorum(cluster) {
  const agreeing = 1 + cluster.peers.filter((peer) => peer.status === "agreed").length; // with this node
  const counts = [
    ["Nodes", cluster.cluster_size],
    ["Needed", cluster.quorum],
    ["In agreement", agreeing],
  ];
  const rows = [...(cluster.lease ? [] : counts), ["Quorum", cluster.quorate ? "yes" : "no"]];
  const details = renderDetails([...rows, ["Job set", renderJobSetId(cluster.job_set_id)]]);
  const [yes, no] = cluster.lease ? ["the store answers", "no contact"] : ["enough nodes agree", "too few nodes agree"];
  const [text, tone, icon] = cluster.quorate ? [yes, "good", "ok"] : [no, "bad", "warn"];
  return renderCard("Contact", tone, h("p", { class: "big" }, renderIcon(icon), text), details);
}

function renderLease(lease) {
  const rows = Object.entries(lease)
    .filter(([, value]) => value !== null)
    .map(([name, value]) => [LEASE_LABELS[name] ?? name, name === "expiry" ? renderExpiry(value) : formatValue(value)]);
  const text = lease.holder ? `reserved for ${lease.holder}` : "not reserved";
  return renderCard("Leadership", "", h("p", { class: "big" }, text), renderDetails(rows));
}

function renderClaims({ claims, leader, node_name: node }) {
  const rows = [
    ["Claims won", claims.won],
    ["Claims not won", claims.other],
    ["Late starts, reruns and repeats", claims.catch_ups],
  ];
  const text = h("p", { class: "big" }, leader ? `start on ${leader}` : "wait for a leader");
  const hint = renderHint(
    `The leader claims each occurrence, so that no two nodes start it. These are the claims of ${node}.`,
  );
  return renderCard("Leader jobs", "", text, hint, renderDetails(rows));
}

/** List the changes of leadership, and the occurrences that were started late or skipped during a handover. */
function renderHistory({ transitions, handover, reasons, summary }) {
  const renderClock = (at) => renderTime(at, formatTime(at).slice(now() - Date.parse(at) < DAY_MS ? 11 : 0));
  const explain = ({ reason, node, count, missed }) =>
    reason === "catch-up"
      ? `started late on ${node}`
      : [
          count > 1 ? `${formatCount(count, "occurrence")} ` : "",
          missed ? h("span", { class: "exit o-missed" }, "missed") : "skipped",
          `: ${reasons?.[reason] ?? reason}`,
        ];
  const renderChange = ({ at, text }) => [renderClock(at), ` ${text}`];
  const renderOccurrence = (row) => [renderClock(row.scheduled_at), " ", h("b", {}, row.job), ": ", explain(row)];
  const known = summary?.runs?.note ? "the runs that this node knows" : "the latest runs of all nodes";
  const nothing = handover ? `No late start or skip is among ${known}.` : "Not known yet.";
  const columns = [
    renderEvents("Leadership and quorum", transitions, renderChange, "No change since this page was opened."),
    renderEvents("Handover", handover ?? [], renderOccurrence, nothing),
  ];
  return renderCard("Recent events", "wide", h("div", { class: "columns" }, columns));
}

function renderEvents(title, events, renderEvent, emptyText) {
  const items = events.slice(0, MAX_LISTED_EVENTS).map((event) => h("li", {}, renderEvent(event)));
  const list = items.length ? h("ol", { class: "transitions" }, items) : renderHint(emptyText);
  const more = events.length > items.length && renderHint(`and at least ${events.length - items.length} earlier`);
  return h("div", {}, h("h3", {}, title), list, more);
}

function renderPeers(peers) {
  const table = renderScrollRegion("Peers", renderTable(PEER_COLUMNS, peers.map(renderPeer)));
  return renderCard("Peers", "wide", peers.length ? table : renderHint("None."));
}

function renderPeer(peer) {
  const [icon, tone, text] = PEER_STATUSES[peer.status] ?? ["unknown", "dim", peer.status];
  return h(
    "tr",
    {},
    h("th", { scope: "row" }, peer.node_name ?? "–", h("div", { class: "dim" }, peer.host)),
    h("td", {}, h("span", { class: `chip ${tone}` }, renderIcon(icon), peer.status), h("div", { class: "dim" }, text)),
    h("td", {}, renderAge(peer.last_seen)),
    h("td", {}, renderJobSetId(peer.job_set_id)),
    h("td", { class: peer.last_error ? "error" : "" }, peer.last_error),
  );
}

/** Return the banner text for a conflict between nodes. */
export function describeConflict(cluster) {
  const text = [];
  if (cluster.conflict_names?.length) text.push(`more than one node is called ${cluster.conflict_names.join(", ")}`);
  if (cluster.conflicting_sizes?.length) {
    text.push(`other nodes count ${cluster.conflicting_sizes.join(", ")} members, this one ${cluster.cluster_size}`);
  }
  if (cluster.conflicting_policies?.length) text.push(cluster.conflicting_policies.join(", "));
  return text.join("; ");
}

/** Return a link to the current view on another node. */
export function renderNodeLink({ address }, text) {
  return h("a", { href: `${address}/${location.hash}` }, text);
}

/** Behind a load balancer, the members may have come from another node than the other cards. */
function renderMembers(members, isBalanced) {
  const renderRow = (member) => {
    const [icon, tone] = MEMBER_STATUSES[member.status] ?? ["unknown", "dim"];
    return h(
      "tr",
      {},
      h("th", { scope: "row" }, member.node, member.self && !isBalanced ? renderDim(" (this node)") : null),
      h("td", {}, h("span", { class: `chip ${tone}` }, renderIcon(icon), member.status)),
      h("td", {}, member.role ?? "–"),
      h("td", {}, member.address ? renderNodeLink(member, member.address) : "–"),
      h("td", {}, member.version ?? "–"),
      h("td", {}, renderAge(member.last_contact)),
    );
  };
  const props = { class: "plain stacked", "aria-label": "Members" };
  return renderCard("Members", "wide", renderTable(MEMBER_COLUMNS, members.map(renderRow), props));
}

function renderAge(iso) {
  return iso ? h("span", { data: { at: Date.parse(iso), way: "ago" } }, formatAge(iso)) : "never";
}

function renderExpiry(iso) {
  const at = Date.parse(iso);
  return [h("span", { data: { at, way: "left" } }, formatExpiry(at)), h("div", { class: "dim" }, renderTime(at))];
}

function formatExpiry(at) {
  return at > now() ? `in ${formatSpan((at - now()) / 1000)}` : `${formatAge(at)}: expired`;
}

function formatValue(value) {
  return typeof value === "object" ? JSON.stringify(value) : String(value);
}

function renderJobSetId(id) {
  return id ? h("code", { title: id }, id.replace(/^(v\d+:)?(.{10}).*$/s, "$1$2…")) : "–";
}
