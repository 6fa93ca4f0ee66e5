"""Builds the bodies of GET /cluster and GET /fleet."""

from typing import cast

from cronstable.api import (
    FleetReport,
    HostSnapshot,
    LeaseView,
    Metrics,
    PeerView,
)
from cronstable_daemon.builtin.web.documents.conditions import describe_conditions, describe_stopping
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.http_api.cluster import ClaimsJson, ClusterJson, FleetJson, FleetNodeJson, LeaseJson, PeerJson
from cronstable_daemon.http_api.common import JsonObject

SPREAD = "spread"


def describe_cluster(snapshot: HostSnapshot) -> ClusterJson:
    """Return the body of GET /cluster."""
    return {**_describe_view(snapshot), **describe_conditions(snapshot)}


def _describe_view(snapshot: HostSnapshot) -> ClusterJson:
    view = snapshot.cluster
    if not snapshot.cluster_configured:
        return {"enabled": False, "peers": []}
    if view is None:
        return {
            "enabled": True,
            "error": snapshot.cluster_error or describe_stopping(snapshot) or "the cluster backend has not started yet",
            "peers": [],
        }
    document: ClusterJson = {
        "enabled": True,
        "backend": view.backend,
        "node_name": view.node_name,
        "job_set_id": view.job_set_id,
        "cluster_size": view.cluster_size,
        "quorum": view.quorum,
        "elect_leader": view.elect_leader,
        "distribution": view.distribution,
        "conflict": view.conflict,
        "conflict_names": list(view.conflict_names),
        "size_conflict": bool(view.conflicting_sizes),
        "conflicting_sizes": list(view.conflicting_sizes),
        "policy_conflict": bool(view.conflicting_policies),
        "conflicting_policies": list(view.conflicting_policies),
        "candidates_truncated": view.candidates_truncated,
        "quorate": view.quorate,
        "leader": None if view.distribution == SPREAD else view.leader,
        "is_leader": view.is_leader and view.distribution != SPREAD,
        "peers": [],
    }
    if view.majority is not None:
        document["majority"] = [*view.majority]
    if view.lease is not None:
        # A backend with a lease has no peers. "fleet" says whether GET /fleet lists the nodes instead.
        document["lease"] = _describe_lease(view.lease)
        document["claims"] = _describe_claims(snapshot.tally)
        document["fleet"] = snapshot.fleet is not None
    else:
        document["peers"] = [_describe_peer(peer) for peer in view.peers]
        document["node_stats"] = _find_own_stats(snapshot.fleet)
    return document


def _find_own_stats(fleet: FleetReport | None) -> JsonObject | None:
    """Return the load figures that this node shares with its peers, or None if it shares none."""
    if fleet is None:
        return None
    for node in fleet.nodes:
        if node.get("self"):
            stats = node.get("node_stats")
            return stats if isinstance(stats, dict) else None
    return None


def _describe_claims(counters: Metrics) -> ClaimsJson:
    """Return this node's counts of claim log appends and catch-up runs since its start."""
    won = counters.claims.get("won", 0)
    return {"won": won, "other": sum(counters.claims.values()) - won, "catch_ups": counters.catch_ups}


def describe_fleet(snapshot: HostSnapshot) -> FleetJson:
    """Return the body of GET /fleet."""
    view = snapshot.cluster
    fleet = snapshot.fleet
    if fleet is None:
        return {"enabled": False, "nodes": []}
    # Nodes exchange their status even if the election backend failed to start.
    return {
        "enabled": True,
        "backend": fleet.source if view is None else view.backend,
        "node_name": snapshot.node_name if view is None else view.node_name,
        "distribution": "single-leader" if view is None else view.distribution,
        "elect_leader": snapshot.election_configured if view is None else view.elect_leader,
        "interval": fleet.interval,
        "nodes": [cast("FleetNodeJson", dict(node)) for node in fleet.nodes],
    }


def _describe_lease(lease: LeaseView) -> LeaseJson:
    """Return the ``lease`` object of GET /cluster, including the backend's own fields."""
    fields = dict(lease.fields)
    lease_id = {"leaseId": fields.pop("leaseId")} if "leaseId" in fields else {}
    entry = cast("LeaseJson", {**fields, "identity": lease.identity, "holder": lease.holder, **lease_id})
    if lease.fence is not None:
        entry["fence"] = lease.fence
    entry["expiry"] = format_time(lease.expiry)
    return entry


def _describe_peer(peer: PeerView) -> PeerJson:
    """Return one entry of ``peers`` in GET /cluster."""
    return {
        "host": peer.host,
        "status": peer.status.value,
        "node_name": peer.node_name,
        "job_set_id": peer.job_set_id,
        "last_seen": format_time(peer.last_seen),
        "last_error": peer.last_error,
        "mismatch_streak": peer.mismatch_streak,
        "node_stats": None if peer.node_stats is None else dict(peer.node_stats),
    }
