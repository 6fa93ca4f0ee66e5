// The Cluster view: the members, this node's role, quorum, lease and peers, and the jobs on each node.

import { renderNodeLink } from "./address.js";
import {
  h,
  renderCard,
  renderDetails,
  renderDim,
  renderHint,
  renderIcon,
  renderMessage,
  renderTable,
  updateTree,
} from "./dom.js";
import { FleetTable } from "./fleet.js";
import { capitalize, formatAge, formatSpan, getWord, now, renderTime } from "./format.js";

const PEER_STATUSES = {
  self: ["ok", "good", "this node"],
  agreed: ["ok", "good", "agrees"],
  syncing: ["waiting", "run", "is synchronizing"],
  drifted: ["warn", "warn", "has other jobs than this node"],
  conflict: ["warn", "bad", "conflicts"],
  unreachable: ["failed", "bad", "cannot be reached"],
  untrusted: ["failed", "bad", "cannot be trusted"],
  unknown: ["unknown", "dim", "not contacted yet"],
};
const MEMBER_STATUSES = { up: ["ok", "good"], silent: ["failed", "bad"], stopped: ["off", "dim"] };
const MEMBER_COLUMNS = ["Node", "Status", "Role", "Address", "Version", "Last contact"];
const PEER_COLUMNS = ["Node", "Status", "Seen", "Job set", "Last error"];
const MAX_LISTED_EVENTS = 8;
const LEASE_LABELS = {
  holder: "Held by",
  fence: "Fence",
  expiry: "Lease expires",
  identity: "Identity",
  leaseId: "Lease",
  path: "Path",
  electionName: "Election",
};

/** Return the label, colour tone and icon for this node's role. It is `usual` if it names no leader and no trouble. */
export function describeRole({ cluster, contact, isBalanced }) {
  if (!cluster) return { text: "", tone: "dim", icon: "waiting" };
  if (!contact.ok && cluster.enabled) return { text: "leader not known", tone: "dim", icon: "unknown" };
  if (cluster.conditions?.some(({ reason }) => reason === "stopping")) {
    return { text: "stopping", tone: "dim", icon: "waiting" };
  }
  if (!cluster.enabled) return { text: "single node", tone: "dim", icon: "ok", usual: true };
  if (cluster.error) return { text: "no cluster backend", tone: "bad", icon: "failed" };
  if (cluster.conflict) return { text: "conflict", tone: "bad", icon: "warn" };
  if (!cluster.elect_leader) return { text: "no election", tone: "dim", icon: "ok", usual: true };
  if (!cluster.quorate) return describeRoleWithoutQuorum(cluster);
  if (cluster.distribution === "spread")
    return { text: "each job has its node", tone: "good", icon: "ok", usual: true };
  if (cluster.is_leader && cluster.conditions?.some(({ reason }) => reason === "blocked")) {
    return { text: "leads, but is blocked", tone: "bad", icon: "warn" };
  }
  if (cluster.conditions?.some(({ reason }) => reason === "drained") && cluster.leader && !cluster.is_leader) {
    return { text: `drained, ${cluster.leader} leads`, tone: "warn", icon: "paused" };
  }
  if (cluster.is_leader && !isBalanced) return { text: "this node leads", tone: "good", icon: "star" };
  return cluster.leader
    ? { text: `${cluster.leader} leads`, tone: "run", icon: "star" }
    : { text: "nobody leads", tone: "bad", icon: "warn" };
}

function describeRoleWithoutQuorum({ lease, majority, distribution }) {
  if (lease) return { text: "no store", tone: "bad", icon: "warn" };
  if (!majority) return { text: "no quorum", tone: "bad", icon: "warn" };
  if (!majority.length) return { text: "nobody leads", tone: "bad", icon: "warn" };
  const text = distribution === "spread" ? "in the minority" : `in the minority, ${majority[0]} leads`;
  return { text, tone: "warn", icon: "warn" };
}

export class ClusterView {
  title = "Cluster";
  #model;
  #fleet;

  constructor(model, api, actions) {
    this.#model = model;
    this.#fleet = new FleetTable(model, api, actions);
  }

  open() {
    this.view = h("div", { class: "cards" });
    return h("section", { "aria-label": "Cluster" }, this.view, this.#fleet.open());
  }

  refresh(change) {
    const changes = ["address", "cluster", "members", "contact", "moved", "handover", "caller", "zone"];
    const { cluster } = this.#model;
    if (cluster && changes.includes(change)) {
      const cards = cluster.enabled ? renderClusterCards(this.#model) : [renderSingleNode()];
      updateTree(this.view, [renderMembers(this.#model), ...cards.filter(Boolean)]);
    }
    this.#fleet.refresh(change);
  }

  /** Update the countdowns and ages. Called once a second. */
  tick() {
    this.#fleet.tick();
    this.refresh("cluster");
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
    cluster.lease ? renderLease(cluster) : null,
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
    ["Answered by", model.isBalanced && cluster.node_name],
    ["Backend", cluster.backend],
    ["Distribution", cluster.distribution],
    ["Quorum", describeQuorum(cluster)],
    ["Job set", renderJobSetId(cluster.job_set_id)],
  ];
  const details = renderDetails(rows.filter(([, value]) => value));
  const troubles = model.summary?.troubles ?? [];
  const notes = troubles
    .filter(({ severity }) => severity === "note")
    .map(({ message }) => renderHint(renderMessage(`${capitalize(message)}.`)));
  return renderCard("Role", tone, h("p", { class: "big" }, renderIcon(icon), text), notes, details);
}

function describeQuorum({ quorate, lease, peers, quorum, cluster_size: size }) {
  if (lease) return quorate ? "yes, the store answers" : "no contact with the store";
  const agreeing = 1 + peers.filter((peer) => peer.status === "agreed").length; // with this node
  return `${quorate ? "yes" : "no"}: ${agreeing} of ${size} nodes agree, and ${quorum} must`;
}

function renderLease({ lease, quorate }) {
  // Without the store, the node has only the holder and the expiry from before the outage.
  const rows = Object.entries(quorate ? lease : { ...lease, holder: "unknown", expiry: null })
    .filter(([, value]) => value !== null)
    .map(([name, value]) => [LEASE_LABELS[name] ?? name, name === "expiry" ? formatExpiry(value) : formatValue(value)]);
  return renderCard("The leader's lease", "", renderDetails(rows));
}

function renderClaims({ claims, node_name: node }) {
  const rows = [
    ["Claims won", claims.won],
    ["Claims not won", claims.other],
    ["Late starts, reruns and repeats", claims.catch_ups],
  ];
  const hint = renderHint("The leader claims each occurrence, so that no two nodes start it.");
  return renderCard(`Claims of ${node}`, "", hint, renderDetails(rows));
}

/** List the changes of leadership, and the occurrences that were started late or skipped during a handover. */
function renderHistory({ transitions, handover, reasons }) {
  const explain = ({ reason, node, count, missed, word }) => {
    if (reason === "catch-up") return `started late on ${node}`;
    const state = getWord({ word, outcome: "skipped", missed });
    return `${count > 1 ? `${count} occurrences ` : ""}${state}: ${reasons?.[reason] ?? reason}`;
  };
  const renderChange = ({ at, text }) => [renderTime(at), ` ${text}`];
  const renderOccurrence = (row) => [renderTime(row.scheduled_at), " ", h("b", {}, row.job), ": ", explain(row)];
  const columns = [
    renderEvents("Leadership and quorum", transitions, renderChange),
    renderEvents("Handover", handover ?? [], renderOccurrence),
  ];
  return columns.some(Boolean) && renderCard("Recent events", "wide", h("div", { class: "columns" }, columns));
}

function renderEvents(title, events, renderEvent) {
  if (!events.length) return null;
  const items = events.slice(0, MAX_LISTED_EVENTS).map((event) => h("li", {}, renderEvent(event)));
  const more = events.length > items.length && renderHint(`and at least ${events.length - items.length} more`);
  return h("div", {}, h("h3", {}, title), h("ol", { class: "transitions" }, items), more);
}

function renderPeers(peers) {
  const table = renderTable(PEER_COLUMNS, peers.map(renderPeer), { class: "plain stacked", "aria-label": "Peers" });
  return renderCard("Peers", "wide", peers.length ? table : renderHint("None."));
}

function renderPeer(peer) {
  const [icon, tone, text] = PEER_STATUSES[peer.status] ?? ["unknown", "dim", peer.status];
  return h(
    "tr",
    {},
    h("th", { scope: "row" }, peer.node_name ?? "–", h("div", { class: "dim" }, peer.host)),
    h("td", {}, h("span", { class: `chip ${tone}` }, renderIcon(icon), text)),
    h("td", {}, formatContact(peer.last_seen)),
    h("td", {}, renderJobSetId(peer.job_set_id)),
    h("td", { class: peer.last_error ? "error" : "" }, peer.last_error),
  );
}

/** Behind a load balancer, the members may have come from another node than the other cards. */
function renderMembers({ members, isBalanced, cluster, contact }) {
  const renderRow = (member) => {
    const status = contact.ok ? member.status : "unknown";
    const [icon, tone] = MEMBER_STATUSES[status] ?? ["unknown", "dim"];
    return h(
      "tr",
      {},
      h("th", { scope: "row" }, member.node, member.self && !isBalanced ? renderDim(" (this node)") : null),
      h("td", {}, h("span", { class: `chip ${tone}` }, renderIcon(icon), status)),
      h("td", {}, describeMemberRole(member, cluster)),
      h("td", {}, member.address ? renderNodeLink(member, member.address) : "–"),
      h("td", {}, member.version ?? "–"),
      h("td", {}, formatContact(member.last_contact)),
    );
  };
  const props = { class: "plain stacked", "aria-label": "Members" };
  return renderCard("Members", "wide", renderTable(MEMBER_COLUMNS, members.map(renderRow), props));
}

function describeMemberRole({ node, role, status, drained, gives_way: givesWay, never_leads: neverLeads }, { majority }) {
  if (status !== "up") return role ?? "–";
  if (majority?.length && !majority.includes(node)) return "in the minority";
  const words = [role, drained && "drained", givesWay && "gives way", neverLeads && "never leads"];
  return words.filter(Boolean).join(", ") || "–";
}

function formatContact(iso) {
  return iso ? formatAge(iso) : "never";
}

function formatExpiry(iso) {
  const left = (Date.parse(iso) - now()) / 1000;
  return left > 0 ? `in ${formatSpan(left)}` : `${formatAge(iso)}: expired`;
}

function formatValue(value) {
  return typeof value === "object" ? JSON.stringify(value) : String(value);
}

function renderJobSetId(id) {
  return id ? h("code", { title: id }, id.replace(/^(v\d+:)?(.{10}).*$/s, "$1$2…")) : "–";
}
