"""Keeps the roles of the nodes as they are while an edit of the jobs reaches one node after another."""

from collections.abc import Iterable

from cronstable.api import Seconds
from cronstable_gossip.cluster_state import ClusterState
from cronstable_gossip.model import LocalNode, Peer


class AwaitedPeers:
    """The peers that agreed with this node until one of the two got another job set. Each is awaited for ``wait``."""

    def __init__(self, wait: Seconds) -> None:
        self._wait = wait
        self._agreed: frozenset[str | None] = frozenset()  # instance ids
        self._deadlines: dict[str | None, float] = {}
        self.names: frozenset[str] = frozenset()

    def update(self, peers: Iterable[Peer], me: LocalNode, state: ClusterState, now: float) -> bool:
        """Follow the peers' reports. Return True if ``names`` has changed."""
        reports = [peer.report for peer in peers if peer.report is not None and not peer.is_self]
        deadlines: dict[str | None, float] = {}
        for report in reports:
            instance = report.instance_id
            if report.job_set_id != me.job_set_id and instance in self._agreed:
                self._deadlines.setdefault(instance, now + self._wait)
            is_back = report.node_name in state.live and report.node_name in state.eligible
            if now < self._deadlines.get(instance, now) and not is_back:
                deadlines[instance] = self._deadlines[instance]
        self._deadlines = deadlines
        self._agreed = frozenset(report.instance_id for report in reports if report.node_name in state.live)
        before = self.names
        self.names = frozenset(report.node_name for report in reports if report.instance_id in deadlines)
        return self.names != before

    def may_restore_quorum(self, state: ClusterState) -> bool:
        """Return whether this node has no quorum, but would have it with the awaited peers."""
        return not state.quorate and len(state.live | self.names) >= state.quorum
