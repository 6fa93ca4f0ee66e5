"""Derives agreement, quorum, the elected leader, job owners and conflicts from the peers' reports."""

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final

from msgspec import Struct

from cronstable.api import PeerStatus, elect_leader, quorum_size
from cronstable_gossip.model import Claim, LocalNode, Member, Peer, Report, lists_instance

MAX_CANDIDATES: Final = 512
"""Maximum number of candidate names that a node advertises or learns from others. The lowest names are kept."""


class ClusterState(Struct, frozen=True):
    """One node's conclusions from its peers' reports. The sets hold node names.

    ``live``: this node and the peers in mutual agreement with it. ``available``: those and the nodes they agree with.
    ``eligible``: other nodes known to have quorum. ``unconfirmed``: nodes that only a peer knows to have quorum.
    ``elected``: this node's choice of leader, or None without quorum.
    ``swapped``: member lists that differ in one name. They are logged, but are not a conflict.
    ``twins``: for each node with this node's name and a lower instance id, the names it agrees with.
    """

    size: int
    quorum: int
    live: frozenset[str]
    eligible: frozenset[str]
    vouched: tuple[str, ...]
    unconfirmed: frozenset[str]
    available: frozenset[str]
    truncated: int
    quorate: bool
    elected: str | None
    conflict_names: tuple[str, ...] = ()
    conflicting_sizes: tuple[int, ...] = ()
    conflicting_policies: tuple[str, ...] = ()
    swapped: tuple[str, ...] = ()
    twins: tuple[tuple[str, ...], ...] = ()

    @property
    def conflict(self) -> bool:
        """Whether nodes conflict in name, size or policy. Any conflict stops Leader jobs."""
        return bool(self.conflict_names or self.conflicting_sizes or self.conflicting_policies)


def count_members(peers: Iterable[Peer]) -> int:
    """Count the cluster's members, including this node. A node listed under several addresses counts once."""
    instances = [peer.instance_id for peer in peers if not peer.is_self]
    return 1 + instances.count(None) + len(set(instances) - {None})


def is_compatible(report: Report, me: LocalNode, size: int) -> bool:
    """Return whether a report's cluster size and policy match this node's. An omitted field matches."""
    return (
        report.cluster_size in (None, size)
        and report.distribution in (None, me.distribution)
        and report.elect_leader in (None, me.elect_leader)
    )


def has_acknowledged(report: Report, me: LocalNode) -> bool:
    """Return whether a report lists this node's instance as agreeing."""
    return lists_as_agreeing(report, me.instance_id)


def lists_as_agreeing(report: Report, instance_id: str | None) -> bool:
    """Return whether a report lists ``instance_id`` as agreeing. A report without a member list counts as yes."""
    if report.members is None:
        return True
    return any(member.instance_id == instance_id and member.agreed for member in report.members)


def find_mutual_peers(peers: Iterable[Peer], me: LocalNode, size: int) -> list[Peer]:
    """Return the peers in mutual agreement with this node, each once."""
    found: dict[str, Peer] = {}
    for peer in peers:
        if is_agreeing(peer, me, size) and peer.report is not None and has_acknowledged(peer.report, me):
            found.setdefault(peer.instance_id or f"host:{peer.host}", peer)
    return list(found.values())


def list_members(peers: Iterable[Peer], me: LocalNode) -> tuple[Member, ...]:
    """Return the member list for this node's report: itself, then each reachable peer."""
    peers = tuple(peers)
    size = count_members(peers)
    entries = [Member(me.name, me.instance_id, True)]
    for peer in peers:
        if peer.fresh and not peer.is_self and peer.node_name is not None:
            entries.append(Member(peer.node_name, peer.instance_id, is_agreeing(peer, me, size)))
    return tuple(entries)


def is_agreeing(peer: Peer, me: LocalNode, size: int) -> bool:
    """Return whether a peer's report matches this node's current job set, cluster size and policy."""
    return (
        peer.status is PeerStatus.AGREED
        and peer.report is not None
        and peer.report.job_set_id == me.job_set_id
        and is_compatible(peer.report, me, size)
    )


def derive(peers: tuple[Peer, ...], me: LocalNode) -> ClusterState:
    """Compute this node's conclusions from its peers' reports. The order of ``peers`` does not matter."""
    size = count_members(peers)
    quorum = quorum_size(size)
    agree = find_mutual_peers(peers, me, size)
    reports = [peer.report for peer in agree if peer.report is not None]
    live = frozenset({me.name, *(report.node_name for report in reports)})
    witnesses = Counter(name for report in reports for name in report.mutual_agreeing)
    bridge = sorted(name for name, count in witnesses.items() if name not in live and 1 + count >= quorum)
    direct = {report.node_name for report in reports if 1 + len(report.mutual_agreeing) >= quorum}
    eligible = frozenset(direct | set(bridge[:MAX_CANDIDATES])) - {me.name}
    vouched = sorted(direct | set(bridge))
    unconfirmed = frozenset().union(*(report.quorate_vouched for report in reports)) - live - eligible
    beyond = frozenset(witnesses) - live
    quorate = len(live) >= quorum
    policies, swapped = _compare_policies(peers, me, size)
    return ClusterState(
        size=size,
        quorum=quorum,
        live=live,
        eligible=eligible,
        vouched=tuple(vouched[:MAX_CANDIDATES]),
        unconfirmed=unconfirmed,
        available=live | beyond,
        truncated=max((len(names) for names in (bridge, vouched) if len(names) > MAX_CANDIDATES), default=0),
        quorate=quorate,
        elected=elect_leader(me.name, live, eligible, size),
        conflict_names=tuple(sorted(find_duplicate_names(peers, me))),
        conflicting_sizes=tuple(sorted(_find_other_sizes(peers, size))),
        conflicting_policies=policies,
        swapped=swapped,
        twins=tuple(sorted(_find_twins(peers, me))),
    )


def find_owners(view: ClusterState, me: LocalNode) -> frozenset[str]:
    """Return the nodes that can own Leader jobs under ``spread``. The set is empty without quorum.

    Unconfirmed candidates are included, because a skipped run is better than a duplicate run.
    """
    return (view.eligible | view.unconfirmed | {me.name}) if view.quorate else frozenset()


def find_majority(peers: tuple[Peer, ...], me: LocalNode, state: ClusterState) -> tuple[str, ...] | None:
    """Return ``ClusterView.majority``. A conflict stops the jobs of a majority too, so none is named then."""
    if state.quorate or state.conflict:
        return None
    reports = list(_list_reports(peers))
    quorate: set[str] = set()
    for report in reports:
        if 1 + len(report.mutual_agreeing) >= state.quorum:
            quorate |= {report.node_name, *report.quorate_vouched}
    if quorate:
        return tuple(sorted(quorate - {me.name}))  # A peer may not know yet that this node has lost its quorum.
    # A node that does not answer here may have a quorum with its like, and with the peers that still agree with it.
    answering = {me.name, *(report.node_name for report in reports)}
    supporters = [report for report in reports if report.mutual_agreeing - answering]
    unseen = [peer for peer in peers if not peer.fresh]
    return None if len(unseen) + len(supporters) >= state.quorum else ()


def has_converged(peers: Iterable[Peer], me: LocalNode, convergence_deadline: float) -> bool:
    """Return whether every peer has been polled and every agreeing peer knows this instance.

    Ignore a peer that still does not know it in a poll sent after ``convergence_deadline`` (boot time). That peer has
    had a whole interval, so it cannot reach this node.
    """
    peers = tuple(peers)
    if any(peer.status is PeerStatus.UNKNOWN for peer in peers):
        return False
    for peer in peers:
        if peer.status is not PeerStatus.AGREED or peer.report is None:
            continue
        has_had_time = (peer.sent or 0.0) >= convergence_deadline
        if not lists_instance(peer.report, me) and not has_had_time:
            return False
    return True


def find_rivals(peers: Iterable[Peer]) -> list[Peer]:
    """Return the peers that report being a leader or candidate. One with another job set may not know of an edit."""
    counted = (PeerStatus.AGREED, PeerStatus.SYNCING)
    return [
        peer
        for peer in peers
        if peer.status in counted and peer.report is not None and peer.report.claim is not Claim.NONE
    ]


# -- conflicts --------------------------------------------------------------------------------------------------------


def find_duplicate_names(peers: Iterable[Peer], me: LocalNode) -> Iterator[str]:
    """Yield the names that more than one running node uses.

    A second-hand observation needs two reporters, so that one faulty peer cannot cause a conflict.
    """
    instances_by_name: dict[str, set[str]] = {me.name: {me.instance_id}}
    reported: dict[tuple[str, str], set[str]] = {}
    for peer in peers:
        if not peer.fresh or peer.is_self or peer.report is None:
            continue
        instance = peer.report.instance_id or f"host:{peer.host}"
        instances_by_name.setdefault(peer.report.node_name, set()).add(instance)
        for member in peer.report.members or ():
            if member.instance_id is not None:
                reported.setdefault((member.node_name, member.instance_id), set()).add(instance)
    for (name, instance), reporters in reported.items():
        if len(reporters) >= 2:
            instances_by_name.setdefault(name, set()).add(instance)
    return (name for name, instances in instances_by_name.items() if len(instances) > 1)


def describe_conflicts(peers: tuple[Peer, ...], me: LocalNode, state: ClusterState) -> Iterator[str]:
    """Yield the peer and the cause of each conflict in ``state``."""
    local_names = _collect_names(list_members(peers, me), state.size)
    instances = {me.instance_id, *(report.instance_id for report in _list_reports(peers))}
    for peer in peers:
        if peer.is_self or (report := peer.report) is None:
            continue
        who = f"{peer.host} ({report.node_name})"
        if report.node_name in state.conflict_names:
            yield f"{who} has the same nodeName as {'this' if report.node_name == me.name else 'another'} node"
        for member in report.members or ():
            if member.node_name in state.conflict_names and member.instance_id not in instances:
                yield f"{who} sees another node with the nodeName {member.node_name}"
        if report.cluster_size in state.conflicting_sizes:
            yield f"{who} has cluster size {report.cluster_size} != {state.size}"
        for text, is_conflict in _list_differences(report, me, state.size, local_names):
            if is_conflict:
                yield f"{who} has {text}"


def _list_reports(peers: Iterable[Peer]) -> Iterator[Report]:
    for peer in peers:
        if peer.fresh and not peer.is_self and peer.report is not None:
            yield peer.report


def _find_other_sizes(peers: Iterable[Peer], size: int) -> set[int]:
    return {r.cluster_size for r in _list_reports(peers) if r.cluster_size is not None and r.cluster_size != size}


def _compare_policies(peers: tuple[Peer, ...], me: LocalNode, size: int) -> tuple[tuple[str, ...], tuple[str, ...]]:
    found: set[str] = set()
    swapped: set[str] = set()
    local_names = _collect_names(list_members(peers, me), size)
    for report in _list_reports(peers):
        for text, is_conflict in _list_differences(report, me, size, local_names):
            (found if is_conflict else swapped).add(text)
    return tuple(sorted(found)), tuple(sorted(swapped))


def _list_differences(
    report: Report, me: LocalNode, size: int, local_names: frozenset[str] | None
) -> Iterator[tuple[str, bool]]:
    """Yield each difference in policy or members, and whether it is a conflict."""
    if report.distribution not in (None, me.distribution):
        yield f"distribution '{report.distribution}' != '{me.distribution}'", True
    if report.elect_leader not in (None, me.elect_leader):
        yield f"electLeader {_format_bool(report.elect_leader)} != {_format_bool(me.elect_leader)}", True
    peer_names = _collect_names(report.members or (), size)
    if local_names and peer_names and local_names != peer_names and report.cluster_size in (None, size):
        extra, missing = sorted(peer_names - local_names), sorted(local_names - peer_names)
        yield f"members '{', '.join(extra)}' != '{', '.join(missing)}'", len(extra) != 1


def _format_bool(value: bool | None) -> str:
    return str(value).lower()


def _collect_names(entries: Iterable[Member], size: int) -> frozenset[str] | None:
    """Return the names of all members, or None if the list is incomplete."""
    names = frozenset(member.node_name for member in entries)
    return names if len(names) == size else None


def _find_twins(peers: Iterable[Peer], me: LocalNode) -> Iterator[tuple[str, ...]]:
    for report in _list_reports(peers):
        if report.node_name == me.name and report.instance_id is not None and report.instance_id < me.instance_id:
            yield tuple(sorted({me.name, *report.mutual_agreeing}))
