"""The rules by which an elected node becomes the leader.

Views differ in age, so two nodes can elect themselves at once. An elected node therefore announces its candidacy, polls
all reachable peers again, and leads only if none is a candidate or leader. See the plugin's DESIGN.md.
"""

from collections.abc import Callable, Iterable, Mapping

from msgspec import Struct
from msgspec.structs import replace

from cronstable.api import PeerStatus, Seconds, quorum_size
from cronstable_gossip.cluster_state import find_rivals, lists_as_agreeing
from cronstable_gossip.model import Claim, LocalNode, Peer, Report


class Candidacy(Struct, frozen=True):
    """This node's role, with the boot times of its announcement (``asked``) and of the start of its term (``since``).

    A leader with a stale view becomes a candidate again. It keeps ``since`` unless it finds a rival.
    ``has_lapsed``: a report has expired meanwhile, so the others may have elected a node that this one cannot reach.
    """

    claim: Claim = Claim.NONE
    asked: float = 0.0
    since: float | None = None
    has_lapsed: bool = False


def advance(
    before: Candidacy,
    peers: Iterable[Peer],
    me: LocalNode,
    *,
    elected: bool,
    silent_until: float,
    relay_delay: Seconds,
    now: float,
) -> Candidacy:
    """Return the next candidacy state. An unreachable leader may still be acting until ``silent_until``.

    ``relay_delay`` is the time that an announcement needs to reach an unreachable node through a third node.
    """
    if not elected:
        return Candidacy()
    if before.claim is Claim.LEADING:
        return before
    peers = tuple(peers)
    rivals = find_rivals(peers)
    if before.claim is Claim.NONE:
        # Do not challenge a candidate: it may be a leader that is confirming its term.
        return before if rivals else Candidacy(Claim.STANDING, asked=now)
    if rivals or now < silent_until:
        return replace(before, since=None)
    if is_any_peer_waiting(peers, me):
        return before
    in_reach = [peer for peer in peers if peer.fresh and not peer.is_self]
    indirect = find_indirect_peers(peers, me)
    if before.has_lapsed and indirect:
        indirect_peer_sorts_first = all(min(indirect) < (peer.node_name or "") for peer in in_reach)
        if indirect_peer_sorts_first:
            before = replace(before, since=None)
    if before.since is None and indirect and now < before.asked + relay_delay:
        return before
    if all(peer.sent is not None and peer.sent > before.asked for peer in in_reach):
        return Candidacy(Claim.LEADING, before.asked, now if before.since is None else before.since)
    return before


def find_indirect_peers(peers: Iterable[Peer], me: LocalNode) -> frozenset[str]:
    """Return the names of peers that only other nodes can reach. Such a peer could lead unnoticed.

    A peer that has never answered has no known name. It could be any node that the other peers list.
    """
    peers = tuple(peers)
    unreachable = {peer.node_name for peer in peers if not peer.fresh and not peer.is_self}
    if not unreachable:
        return frozenset()
    listed = frozenset().union(*(list_supported(peer.report) for peer in peers if peer.report is not None))
    if None in unreachable:
        return listed - {me.name} - {peer.node_name for peer in peers if peer.fresh}
    return listed & unreachable


def list_supported(report: Report) -> frozenset[str]:
    """Return the nodes that can count this report towards their quorum.

    A node counts the report as soon as it is listed as agreeing. The reporter may not call the agreement mutual yet.
    """
    return report.mutual_agreeing | {member.node_name for member in report.members or () if member.agreed}


def require_confirmation(before: Candidacy, now: float) -> Candidacy:
    """Restart the confirmation round of a leader or candidate, which may have been replaced unnoticed."""
    return before if before.claim is Claim.NONE else replace(before, claim=Claim.STANDING, asked=now)


def suspend(before: Candidacy, peers: Iterable[Peer], now: float) -> Candidacy:
    """Keep the role of a node that waits for an edit to reach a majority. It keeps its term unless it has a rival."""
    kept = require_confirmation(before, now) if before.claim is Claim.LEADING else before
    return replace(kept, since=None) if find_rivals(peers) else kept


def find_step_down_deadlines(
    peers: Iterable[Peer], last_support: Callable[[Peer], float | None], max_report_age: Seconds
) -> Mapping[str, float]:
    """Map each unreachable peer that may still be leading to the boot time by which it must have stepped down.

    ``last_support`` returns when the peer last got a response from this node that could support its leadership. That
    response is valid for ``max_report_age`` seconds. A peer whose port is closed has stopped and is left out.
    """
    until: dict[str, float] = {}
    for peer in peers:
        if peer.may_lead and not peer.fresh and not peer.refused and peer.node_name is not None:
            last = max((at for at in (last_support(peer), peer.evidence) if at is not None), default=None)
            if last is not None:
                until[peer.node_name] = max(last + max_report_age, until.get(peer.node_name, last))
    return until


def may_be_quorate(lost: Peer, peers: Iterable[Peer], size: int) -> bool:
    """Return whether the unreachable peer ``lost`` could have a majority without this node.

    Count the peers that report agreement with it, and all unreachable peers whose port is not closed.
    """
    others = [peer for peer in peers if peer is not lost and not peer.is_self]
    known = sum(lists_as_agreeing(peer.report, lost.instance_id) for peer in others if peer.report is not None)
    unreachable = sum(peer.report is None and not peer.refused for peer in others)
    return 1 + known + unreachable >= quorum_size(size)


def is_any_peer_waiting(peers: Iterable[Peer], me: LocalNode) -> bool:
    """Return whether an agreeing peer is still waiting for an unreachable leader to step down."""
    return any(
        peer.status is PeerStatus.AGREED and peer.report is not None and peer.report.waiting_for - {me.name}
        for peer in peers
    )
