"""The conditions in GET /summary that say which peers a node lacks, and why. GET /cluster has fields for that."""

from collections.abc import Sequence
from typing import Final

from cronstable.api import ClusterView, HostSnapshot, PeerStatus, PeerView

NAMED_PEERS: Final = 3
_ANSWERING: Final = (PeerStatus.AGREED, PeerStatus.SYNCING, PeerStatus.DRIFTED)
"""The ``last_error`` of a peer with such a status says that it cannot reach this node."""


def describe_peers(snapshot: HostSnapshot) -> dict[str, str]:
    """Return the message of each condition that applies, by reason."""
    view = snapshot.cluster
    if view is None:
        error = snapshot.cluster_error
        return {"backend": f"the cluster backend does not work: {error}"} if error else {}
    messages = {}
    untrusted = [peer for peer in view.peers if peer.status is PeerStatus.UNTRUSTED]
    if untrusted:
        messages["peer-untrusted"] = (
            f"{_format_peers(untrusted)}; each certificate must be from the CA in `cluster.tls.ca`, be valid today, "
            "and name its host as `cluster.peers` does"
        )
    if unreachable := _list_unreachable(snapshot, view):
        messages["peer-unreachable"] = _format_peers(unreachable)
    answering = [peer for peer in view.peers if peer.status in _ANSWERING]
    one_way = [peer for peer in answering if peer.last_error]
    if one_way:
        names = ", ".join(peer.node_name or peer.host for peer in one_way[:NAMED_PEERS])
        more = f" and {len(one_way) - NAMED_PEERS} more" if len(one_way) > NAMED_PEERS else ""
        messages["node-unreachable"] = f"{names}{more} {one_way[0].last_error}"
    if view.conflict:
        effect = ", so Leader jobs do not run on this node" if view.elect_leader else ""
        messages["conflict"] = f"the nodes conflict{effect}: {_format_conflict(view)}"
    return messages


def _list_unreachable(snapshot: HostSnapshot, view: ClusterView) -> list[PeerView]:
    """Return the unreachable peers. With a quorum, leave out a peer that is already listed as silent or stopped."""
    found = [peer for peer in view.peers if peer.status is PeerStatus.UNREACHABLE]
    if not found or not view.quorate:
        return found
    members = () if snapshot.cluster_runs is None else snapshot.cluster_runs.list_members()
    shown = {member.name for member in members if member.status in ("silent", "stopped")}
    return [peer for peer in found if peer.node_name not in shown]


def _format_peers(peers: Sequence[PeerView]) -> str:
    texts = []
    for peer in peers[:NAMED_PEERS]:
        name = f"{peer.node_name} at {peer.host}" if peer.node_name else peer.host
        texts.append(f"the peer {name} is {peer.status}: {peer.last_error}")
    if len(peers) > NAMED_PEERS:
        texts.append(f"and {len(peers) - NAMED_PEERS} more")
    return "; ".join(texts)


def _format_conflict(view: ClusterView) -> str:
    texts = [f"two nodes have the nodeName {name}" for name in view.conflict_names]
    texts += [f"a peer counts {size} members, and this node {view.cluster_size}" for size in view.conflicting_sizes]
    texts += [f"a peer has {policy}" for policy in view.conflicting_policies]
    return "; ".join(texts)
