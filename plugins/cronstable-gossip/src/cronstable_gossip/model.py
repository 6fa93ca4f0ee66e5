"""A node's knowledge of itself and its peers, and the rules by which a poll updates it."""

from collections.abc import Mapping
from enum import StrEnum
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cronstable.api import Json, PeerStatus, Seconds

NOT_SEEN: Final = frozenset({PeerStatus.UNKNOWN, PeerStatus.UNREACHABLE, PeerStatus.UNTRUSTED})
"""Statuses of a peer that was never polled, or whose latest poll failed."""


class Claim(StrEnum):
    """A node's announced role: follower (``NONE``), candidate (``STANDING``) or leader (``LEADING``)."""

    NONE = "none"
    STANDING = "standing"
    LEADING = "leading"


class Member(Struct, frozen=True):
    """A node that the reporting node can reach. ``agreed`` means that their job sets and settings match."""

    node_name: str
    instance_id: str | None
    agreed: bool


class Report(Struct, frozen=True):
    """The state that a node publishes at ``GET /peer``. A field that a peer omits is None or empty.

    ``mutual_agreeing``: the peers in mutual agreement with it. ``quorate_vouched``: nodes it knows to have quorum.
    ``waiting_for``: unreachable nodes that may still be leading. ``summaries``: run summaries by job, for display.
    """

    node_name: str
    job_set_id: str
    scheme_version: str
    instance_id: str | None = None
    cluster_size: int | None = None
    distribution: str | None = None
    elect_leader: bool | None = None
    members: tuple[Member, ...] | None = None
    mutual_agreeing: frozenset[str] = frozenset()
    quorate_vouched: frozenset[str] = frozenset()
    ran_reboot_jobs: frozenset[str] = frozenset()
    claim: Claim = Claim.NONE
    waiting_for: frozenset[str] = frozenset()
    summaries: Mapping[str, Json] | None = None
    truncated: bool = False


class LocalNode(Struct, frozen=True):
    """The identity and cluster settings of this node."""

    name: str
    instance_id: str
    job_set_id: str
    scheme_version: str
    distribution: str
    elect_leader: bool
    drift_after: int = 3
    interval: Seconds = 30.0
    listen: str = ""

    @property
    def drift_time(self) -> Seconds:
        """How long a peer may report a different job set before it has drifted."""
        return self.drift_after * self.interval


class PollSuccess(Struct, frozen=True):
    """A successful poll. ``sent`` is the boot time of the request, and ``wall`` the Unix time of the response."""

    report: Report
    sent: float
    wall: float


class PollFailure(Struct, frozen=True):
    """A failed poll. ``untrusted`` means that TLS verification failed, and ``refused`` that the port is closed."""

    reason: str
    sent: float
    untrusted: bool = False
    refused: bool = False


class StatsSample(Struct, frozen=True):
    """A peer's CPU and memory usage. ``at`` is the boot time of the poll that fetched it."""

    values: Mapping[str, float]
    at: float


class Peer(Struct, frozen=True):
    """The known state of one configured peer. A failed poll clears ``report`` but keeps identity and summaries.

    ``is_self``: the address leads to this node.
    ``mismatch``: how long it has reported a different job set, or None. A failed poll adds no time.
    ``sent``, ``evidence``: the boot times at which the latest completed poll and the latest successful one were sent.
    ``summaries_at``: the boot time at which the countdowns in ``summaries`` started.
    ``may_lead``: it was a leader or candidate in its last report, or this node's choice when it became unreachable.
    ``refused``: the latest poll found its port closed.
    ``unaware_since``: the boot time since which its reports have not listed this node, or None.
    """

    host: str
    status: PeerStatus = PeerStatus.UNKNOWN
    report: Report | None = None
    node_name: str | None = None
    instance_id: str | None = None
    job_set_id: str | None = None
    is_self: bool = False
    mismatch: Seconds | None = None
    last_seen: float | None = None
    last_error: str | None = None
    sent: float | None = None
    evidence: float | None = None
    may_lead: bool = False
    refused: bool = False
    summaries: Mapping[str, Json] | None = None
    summaries_at: float = 0.0
    truncated: bool = False
    stats: StatsSample | None = None
    unaware_since: float | None = None

    @property
    def fresh(self) -> bool:
        """Whether the latest poll of this peer succeeded."""
        return self.status not in NOT_SEEN


def observe(peer: Peer, outcome: PollSuccess | PollFailure, me: LocalNode) -> Peer:
    """Return ``peer`` updated with the outcome of a poll."""
    if isinstance(outcome, PollFailure):
        return _record_failure(peer, outcome)
    report = outcome.report
    status, mismatch, is_self = _classify(peer, outcome, me)
    return replace(
        peer,
        status=status,
        mismatch=mismatch,
        is_self=is_self,
        report=report,
        node_name=report.node_name,
        instance_id=report.instance_id,
        job_set_id=report.job_set_id,
        last_seen=outcome.wall,
        last_error=None,
        sent=outcome.sent,
        evidence=outcome.sent,
        may_lead=report.claim is not Claim.NONE,
        refused=False,
        summaries=report.summaries,
        # After a 304, the countdowns continue from the original response.
        summaries_at=outcome.sent if report.summaries is not peer.summaries else peer.summaries_at,
        truncated=report.truncated,
    )


def lists_instance(report: Report, me: LocalNode) -> bool:
    """Return whether a report shows that its node reaches this one. A report without a member list counts as yes."""
    return report.members is None or any(member.instance_id == me.instance_id for member in report.members)


def check_way_back(before: Peer, peer: Peer, me: LocalNode, patience: Seconds) -> Peer:
    """Return a polled ``peer``, with an error if it has answered for ``patience`` without reaching this node."""
    if peer.report is None or peer.sent is None or peer.is_self or lists_instance(peer.report, me):
        return replace(peer, unaware_since=None)
    if before.unaware_since is None or before.instance_id != peer.instance_id:
        return replace(peer, unaware_since=peer.sent)
    if peer.sent - before.unaware_since < patience:
        return peer
    error = (
        f"cannot reach this node, which listens on {me.listen}; open that port in the firewall, and check this node's "
        "address in `peers` and in its certificate"
    )
    return replace(peer, last_error=error)


def _classify(peer: Peer, outcome: PollSuccess, me: LocalNode) -> tuple[PeerStatus, Seconds | None, bool]:
    report = outcome.report
    if report.node_name == me.name:
        if report.instance_id is not None and report.instance_id != me.instance_id:
            return PeerStatus.CONFLICT, peer.mismatch, False
        return PeerStatus.SELF, None, True
    if report.scheme_version != me.scheme_version:
        return PeerStatus.DRIFTED, peer.mismatch, False
    if report.job_set_id == me.job_set_id:
        return PeerStatus.AGREED, None, False
    # Count time, not polls, because a change in the cluster triggers extra polls.
    mismatch = 0.0 if peer.mismatch is None or peer.sent is None else peer.mismatch + outcome.sent - peer.sent
    return (PeerStatus.DRIFTED if mismatch >= me.drift_time else PeerStatus.SYNCING), mismatch, False


def _record_failure(peer: Peer, outcome: PollFailure) -> Peer:
    """Record a failed poll. Keep identity and mismatch, so that a flapping peer does not look new each time."""
    status = PeerStatus.UNTRUSTED if outcome.untrusted else PeerStatus.UNREACHABLE
    return replace(
        peer,
        status=PeerStatus.SELF if peer.is_self else status,
        report=None,
        last_error=outcome.reason,
        sent=outcome.sent,
        refused=outcome.refused,
    )
