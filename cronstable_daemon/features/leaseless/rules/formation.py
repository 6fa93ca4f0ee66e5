"""Tells the first election of a healthy cluster from one in which a node fails."""

from collections.abc import Mapping
from enum import Enum, auto
from typing import Final

from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.cluster_view import ClusterView, PeerStatus

INTRODUCTION_TIME: Final[Seconds] = 5.0
"""How long a restarted daemon may answer polls before it has said when it started."""


class Formation(Enum):
    """How the first election has gone, as one node has seen it."""

    UNDECIDED = auto()
    HEALTHY = auto()
    DISTURBED = auto()


def may_have_leader(view: ClusterView) -> bool:
    """Return True if this node has met a majority with its jobs. A peer can lead before this node sees a quorum."""
    agreeing = [peer for peer in view.peers if peer.status is PeerStatus.AGREED]
    return 1 + len(agreeing) >= view.quorum


class FormationJudge:
    """Watches the nodes from the first quorum until each has answered a poll after the settling time.

    A frozen leader shows only when a poll fails, which can be long after that time.
    """

    def __init__(self) -> None:
        self.verdict = Formation.UNDECIDED
        self._met_at: dict[str, float] = {}  # by peer, the time of a poll that it answered
        self._all_polled_at: float | None = None

    def note_stall(self) -> None:
        """Note that this node was frozen or cut off."""
        if self.verdict is Formation.UNDECIDED:
            self.verdict = Formation.DISTURBED

    def follow(
        self, view: ClusterView, started_at: Mapping[str, EpochSeconds], settled_at: EpochSeconds, now: float
    ) -> None:
        """Judge a view while the verdict is undecided. ``started_at`` has the start of each peer's latest daemon."""
        polled_at = []
        for peer in view.peers:
            if peer.node_name is None or peer.last_seen is None or peer.status is PeerStatus.SELF:
                continue  # A node that has not started yet is no fault.
            met_at = self._met_at.setdefault(peer.node_name, peer.last_seen)
            has_restarted = started_at.get(peer.node_name, 0) > met_at
            if has_restarted or peer.status in (PeerStatus.UNREACHABLE, PeerStatus.UNTRUSTED):
                self.verdict = Formation.DISTURBED
                return
            polled_at.append(peer.last_seen)
        if self._all_polled_at is None:
            if min(polled_at, default=now) > settled_at:
                self._all_polled_at = now
        elif now >= self._all_polled_at + INTRODUCTION_TIME:
            self.verdict = Formation.HEALTHY
