"""The state machine of one gossip node, without sockets or timers.

Times are in boot seconds, which keep counting during a suspend. Unix times are used only for display.
"""

import dataclasses
from collections import OrderedDict
from collections.abc import Collection, Mapping
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cronstable.api import ClusterView, Json, PeerStatus, PeerView, Seconds
from cronstable_gossip import payload
from cronstable_gossip.candidacy import (
    Candidacy,
    advance,
    find_indirect_peers,
    find_step_down_deadlines,
    list_supported,
    may_be_quorate,
    require_confirmation,
    suspend,
)
from cronstable_gossip.cluster_state import (
    MAX_CANDIDATES,
    ClusterState,
    count_members,
    derive,
    find_majority,
    find_mutual_peers,
    find_owners,
    find_rivals,
    has_acknowledged,
    has_converged,
    is_agreeing,
    list_members,
)
from cronstable_gossip.edits import AwaitedPeers
from cronstable_gossip.model import (
    NOT_SEEN,
    Claim,
    LocalNode,
    Peer,
    PollFailure,
    PollSuccess,
    Report,
    StatsSample,
    check_way_back,
    observe,
)

SPREAD: Final = "spread"
MIN_FAST_INTERVAL: Final[Seconds] = 0.05
MAX_FAST_INTERVAL: Final[Seconds] = 0.5
MAX_BACKOFF_SHARE: Final = 0.25
"""The longest pause between fast polls under ``spread``, as a fraction of ``interval``."""
IMMEDIATE_POLL_DELAY: Final[Seconds] = 0.001
STATS_INTERVALS: Final = 3
MAX_CALLERS: Final = 4096
"""Maximum number of instances whose latest incoming poll is remembered."""


class Timing(Struct, frozen=True):
    """The configured ``interval`` and ``connectTimeout``, and the durations derived from them."""

    interval: Seconds
    timeout: Seconds

    @property
    def max_report_age(self) -> Seconds:
        """The age at which a peer's report makes the view stale."""
        return self.interval + self.timeout

    @property
    def max_stall(self) -> Seconds:
        """The longest stall of the event loop that does not make the view stale."""
        return min(1.0, self.timeout / 4)

    @property
    def first_results_wait(self) -> Seconds:
        """The longest time for which the first poll result waits for the others."""
        return min(2.0, self.timeout / 4)

    @property
    def call_back_wait(self) -> Seconds:
        """The time in which a peer polls a new caller. A poll from before the call may have to time out first."""
        return self.timeout + 5.0

    @property
    def edit_wait(self) -> Seconds:
        """The longest time for which a node keeps its roles while it differs from the majority in its job set."""
        return min(5.0, self.timeout / 2)

    @property
    def fast_interval(self) -> Seconds:
        """The poll interval for a peer whose report is expected to change soon."""
        return min(self.interval, max(MIN_FAST_INTERVAL, min(MAX_FAST_INTERVAL, self.interval / 10)))


class _CallerTimes(Struct, frozen=True):
    """The boot times of an instance's latest poll as a possible leader, and of the latest response that agreed."""

    last: float | None
    attested: float | None


class Node:
    """The state of one process in the cluster. It never blocks and is not thread-safe."""

    def __init__(self, me: LocalNode, hosts: Collection[str], timing: Timing, *, now: float) -> None:
        self._me = me
        self._timing = timing
        self.peers: tuple[Peer, ...] = tuple(Peer(host) for host in hosts)
        self.candidacy = Candidacy()
        self.generation = 0
        self._derived: tuple[int, ClusterState] | None = None
        self._view: tuple[tuple[int, int, bool], ClusterView] | None = None
        self._display_version = 0
        self._concluded: int | None = None
        self._settled = False
        self._convergence_deadline = now + timing.interval
        self._last_beat = now
        self._valid_from = float("-inf")
        self._owners: frozenset[str] = frozenset()
        self._available = frozenset({me.name})
        self.awaited = AwaitedPeers(timing.edit_wait)
        self._owners_since = now
        self._owners_before: tuple[frozenset[str], float] = (frozenset(), now)
        self._callers: OrderedDict[str, _CallerTimes] = OrderedDict()
        self._unsettled_since: list[float | None] = [None] * len(self.peers)
        self._pending_names: list[frozenset[str]] = [frozenset()] * len(self.peers)
        self._reported_owners: list[frozenset[str]] = [frozenset()] * len(self.peers)
        self._ran: tuple[str, set[str]] = ("", set())

    @property
    def me(self) -> LocalNode:
        """This node's identity, with its current job set."""
        return self._me

    @property
    def has_polled(self) -> bool:
        """Whether any poll has been recorded. Before that, the cluster size may count this node twice."""
        return not self.peers or any(peer.status is not PeerStatus.UNKNOWN for peer in self.peers)

    def set_job_set(self, job_set_id: str) -> bool:
        """Set the current job set. A change ends agreement at once, and returns True; call ``settle`` next."""
        if job_set_id == self._me.job_set_id:
            return False
        self._me = replace(self._me, job_set_id=job_set_id, scheme_version=parse_scheme(job_set_id))
        self._pending_names = [frozenset()] * len(self.peers)
        self._mark_changed()
        return True

    def get_state(self) -> ClusterState:
        """Return the conclusions from the current reports, cached until something changes."""
        if self._derived is None or self._derived[0] != self.generation:
            self._derived = (self.generation, derive(self.peers, self._me))
        return self._derived[1]

    def _mark_changed(self) -> None:
        self.generation += 1

    def begin(self, now: float) -> None:
        """Record that the listener has opened. Every peer that can reach it will poll it within one interval."""
        self._convergence_deadline = now + self._timing.interval
        self.beat(now)

    def record_poll(self, index: int, outcome: PollSuccess | PollFailure, now: float) -> bool:
        """Record a completed poll; call ``settle`` next. Return True if all other peers must be polled at once.

        That is the case when a leader or candidate loses a peer, because it may itself be the node that is cut off.
        Polls sent before the view was invalidated are ignored.
        """
        if not self.is_current(outcome.sent):
            return False
        peers = list(self.peers)
        before = peers[index]
        peers[index] = check_way_back(before, observe(before, outcome, self._me), self._me, self._timing.call_back_wait)
        if before.mismatch is None and peers[index].mismatch is not None:
            # A mismatch starts with its first answer, however long that poll took.
            peers[index] = replace(peers[index], mismatch=outcome.sent - now)
        if isinstance(outcome, PollFailure) and before.fresh and before.node_name == self.get_state().elected:
            peers[index] = replace(peers[index], may_lead=True)
        has_expired = before.fresh and now - (before.evidence or now) > self._timing.max_report_age
        if has_expired and isinstance(outcome, PollSuccess) and self.candidacy.claim is Claim.STANDING:
            self.candidacy = replace(self.candidacy, has_lapsed=True)
        if before.job_set_id != peers[index].job_set_id:
            self._pending_names[index] = frozenset()
        self.peers = tuple(peers)
        self._display_version += 1
        if _is_unchanged(before, peers[index]):
            return False
        self._mark_changed()
        if isinstance(outcome, PollSuccess):
            self._merge_reboot_runs(outcome.report, peers[index])
            return False
        if before.status is not PeerStatus.AGREED or self.candidacy.claim is Claim.NONE:
            return False
        self._invalidate(now)
        return True

    def is_current(self, sent: float) -> bool:
        """Return whether a poll sent at ``sent`` is newer than the latest invalidation of the view."""
        return sent >= self._valid_from

    def record_stats(self, index: int, reading: StatsSample | None) -> None:
        """Store a peer's node stats for display. None removes them."""
        if self.peers[index].stats != reading:
            peers = list(self.peers)
            peers[index] = replace(peers[index], stats=reading)
            self.peers = tuple(peers)
            self._display_version += 1

    def forget_old_stats(self, now: float) -> None:
        """Remove node stats that are more than three intervals old."""
        for index, peer in enumerate(self.peers):
            if peer.stats is not None and now - peer.stats.at > STATS_INTERVALS * self._timing.interval:
                self.record_stats(index, None)

    def record_caller(self, instance_id: str, now: float, *, is_follower: bool = False) -> bool:
        """Record an incoming poll. Return True if it is the first from that instance."""
        before = self._callers.pop(instance_id, None)
        listed = any(
            peer.instance_id == instance_id and is_agreeing(peer, self._me, self.get_state().size)
            for peer in self.peers
        )
        attested = None if before is None else before.attested
        last = None if before is None else before.last
        if listed:
            attested = now
        if listed or not is_follower:
            last = now
        self._callers[instance_id] = _CallerTimes(last, attested)
        while len(self._callers) > MAX_CALLERS:
            self._callers.popitem(last=False)
        return before is None

    def is_known(self, instance_id: str) -> bool:
        """Return whether a reachable peer has this instance id."""
        return any(peer.fresh and peer.instance_id == instance_id for peer in self.peers)

    def beat(self, now: float) -> bool:
        """Record that the event loop is running. If it had stalled, invalidate the view and return True."""
        stall, self._last_beat = now - self._last_beat, now
        if stall <= self._timing.max_stall:
            return False
        self._invalidate(now)
        if stall > self._timing.timeout:
            # Other nodes may have owned this node's jobs during a stall this long.
            self._owners_since = now
            self._owners_before = (frozenset(), now)
        return True

    def _invalidate(self, now: float) -> None:
        self._valid_from = now
        self.candidacy = require_confirmation(self.candidacy, now)
        self._mark_changed()

    def settle(self, now: float) -> Collection[int]:
        """Update candidacy, owners and convergence. Return the indexes of the peers to poll again soon."""
        if self._concluded == self.generation and self._settled and not self.is_waiting:
            return ()
        soon = self._conclude(now)
        self._concluded = self.generation
        return soon

    @property
    def is_waiting(self) -> bool:
        """Whether time alone can change what ``settle`` concludes."""
        return self.candidacy.claim is Claim.STANDING or bool(self.awaited.names)

    @property
    def _awaits_quorum(self) -> bool:
        """Whether an edit has just cost this node its quorum. It keeps its roles meanwhile, but does not act."""
        return bool(self._owners) and self.awaited.may_restore_quorum(self.get_state())

    def _conclude(self, now: float) -> Collection[int]:
        before = self.candidacy
        has_changed = self.awaited.update(self.peers, self._me, self.get_state(), now)
        self._available = self.get_state().available | (self._available & self.awaited.names)
        if self._awaits_quorum:
            self.candidacy = suspend(before, self.peers, now)
        else:
            self._update_roles(now)
        if has_changed or self.candidacy.claim is not before.claim or self.candidacy.since != before.since:
            self._mark_changed()
        if not self._settled and has_converged(self.peers, self._me, self._convergence_deadline):
            self._settled = True
            self._mark_changed()
        return self._track_pending_changes(now)

    def _update_roles(self, now: float) -> None:
        view = self.get_state()
        elects = self._me.elect_leader and self._me.distribution != SPREAD
        self.candidacy = advance(
            self.candidacy,
            self.peers,
            self._me,
            elected=elects and view.elected == self._me.name,
            silent_until=max(self._find_step_down_deadlines().values(), default=float("-inf")),
            relay_delay=2 * self._timing.interval,
            now=now,
        )
        found = self._find_owners()
        if found != self._owners:
            self._owners_before = (self._owners, self._owners_since)
            self._owners, self._owners_since = found, now

    def _find_owners(self) -> frozenset[str]:
        """Return the nodes that can own Leader jobs. An awaited peer keeps its jobs."""
        found = find_owners(self.get_state(), self._me)
        return found and found | (self._owners & self.awaited.names)

    def _find_step_down_deadlines(self) -> Mapping[str, float]:
        return find_step_down_deadlines(self.peers, self._find_last_support, self._timing.max_report_age)

    def _find_last_support(self, peer: Peer) -> float | None:
        """Return when an unreachable peer last got a response from this node that could support its leadership.

        Normally only responses that agreed with it count. All count if it could have a majority without this node.
        """
        called = self._callers.get(peer.instance_id) if peer.instance_id is not None else None
        if called is None:
            return None
        return called.last if may_be_quorate(peer, self.peers, self.get_state().size) else called.attested

    def find_possible_leaders(self, now: float) -> frozenset[str]:
        """Return the names of unreachable peers that may still be leading."""
        return frozenset(name for name, until in self._find_step_down_deadlines().items() if until > now)

    def _track_pending_changes(self, now: float) -> Collection[int]:
        size = count_members(self.peers)
        mutual = {peer.host for peer in find_mutual_peers(self.peers, self._me, size)}
        elected = self.get_state().elected
        indirect = find_indirect_peers(self.peers, self._me)
        lost = indirect if self._is_leader_elect or elected in indirect else frozenset()
        new: list[int] = []
        for i, peer in enumerate(self.peers):
            found, reported = self._find_pending_names(peer, mutual, lost), self._list_owners_of(peer)
            before, reported_before = self._pending_names[i], self._reported_owners[i]
            self._pending_names[i], self._reported_owners[i] = found, reported
            if not found:
                self._unsettled_since[i] = None
            elif not found <= before or reported != reported_before:
                # More changes may follow as this one spreads through the cluster.
                self._unsettled_since[i] = now
                new.append(i)
        return new

    def _list_owners_of(self, peer: Peer) -> frozenset[str]:
        """Return the nodes that ``peer`` may assign jobs to. The set is empty without ``spread``."""
        spread = self._me.distribution == SPREAD
        return _list_candidates(peer.report) if spread and peer.report is not None else frozenset()

    def _find_pending_names(self, peer: Peer, mutual: Collection[str], lost: frozenset[str]) -> frozenset[str]:
        """Return the nodes about which this peer's report is expected to change soon.

        A change is expected if the peer blocks this node's candidacy, has not noticed this node yet, or still counts on
        a leader that this node cannot reach or on a node with another job set.
        """
        me = frozenset({self._me.name})
        if peer.is_self:
            return frozenset()
        report = peer.report
        if self._is_leader_elect and (peer.may_lead and not peer.fresh and not peer.refused):
            return me
        if report is None:
            return frozenset()
        blocks = report.claim is not Claim.NONE or bool(report.waiting_for - me)
        if self._is_leader_elect and (blocks or self._needs_confirmation(peer.sent)):
            return me
        if peer.host not in mutual and not has_acknowledged(report, self._me):
            return me
        if peer.node_name in self.awaited.names or (peer.host in mutual and self._may_be_elected_soon(report)):
            return frozenset({report.node_name})
        spread = self._me.distribution == SPREAD and peer.host in mutual
        differing = {each.node_name for each in self.peers if each.fresh and each.job_set_id != self._me.job_set_id}
        outdated = (lost & list_supported(report)) | (_list_candidates(report) & differing)
        return outdated | (self._find_disputed_owners(report) if spread else frozenset())

    def _may_be_elected_soon(self, report: Report) -> bool:
        """Return whether a peer has a lower name than the elected node, and so only lacks its quorum."""
        return self._me.distribution != SPREAD and report.node_name < (self.get_state().elected or "")

    def _find_disputed_owners(self, report: Report) -> frozenset[str]:
        """Return the job owners on which a peer and this node disagree under ``spread``.

        These are unreachable nodes that the peer still lists, and the peer itself if it does not have quorum yet.
        """
        found = self.get_state()
        named = _list_candidates(report)
        lost = {peer.node_name for peer in self.peers if not peer.fresh and not peer.is_self}
        uncounted = 1 + len(report.mutual_agreeing) < found.quorum <= len(found.live)
        return (named & lost) | ({report.node_name} if uncounted else set())

    @property
    def _is_leader_elect(self) -> bool:
        """Whether this node is elected but does not lead yet."""
        single = self._me.elect_leader and self._me.distribution != SPREAD
        return single and self.candidacy.claim is not Claim.LEADING and self.get_state().elected == self._me.name

    def _needs_confirmation(self, sent: float | None) -> bool:
        return self.candidacy.claim is Claim.STANDING and (sent is None or sent <= self.candidacy.asked)

    def is_stale(self, now: float) -> bool:
        """Return whether the event loop has stalled, or a reachable peer's report is invalidated or too old."""
        if now - self._last_beat > self._timing.max_stall:
            return True
        for peer in self.peers:
            if not peer.fresh or peer.is_self or peer.evidence is None:
                continue
            if not self.is_current(peer.evidence) or now - peer.evidence > self._timing.max_report_age:
                return True
        return False

    def has_polled_all_since(self, moment: float) -> bool:
        """Return whether every reachable peer has answered a poll sent at or after ``moment``."""
        reachable = (peer for peer in self.peers if peer.fresh and not peer.is_self)
        return all((peer.sent or 0.0) >= moment for peer in reachable)

    def compute_poll_delay(self, index: int, sent: float, now: float, jitter: float) -> Seconds:
        """Return the seconds until the next poll of peer ``index``, whose previous poll started at ``sent``.

        ``jitter`` is a random number in [0, 1) that shortens the interval by up to a tenth.
        """
        if self.peers[index].fresh and self._needs_confirmation(sent):
            return IMMEDIATE_POLL_DELAY
        pause = self._compute_fast_interval(index, sent, now)
        if pause is None:
            pause = self._timing.interval * (1 - jitter / 10)
        peer = self.peers[index]
        if peer.status is PeerStatus.SYNCING and peer.mismatch is not None:
            pause = min(pause, self._me.drift_time - peer.mismatch + MIN_FAST_INTERVAL)
        return max(0.0, sent + pause - now)

    def _compute_fast_interval(self, index: int, sent: float, now: float) -> Seconds | None:
        """Return the shortened poll interval while a peer's report is expected to change, and None otherwise.

        Under ``spread`` the pause grows, because a permanently broken link never settles. Fast polling lasts slightly
        longer than one interval, by which time every node has noticed a stopped peer.
        """
        timing, since = self._timing, self._unsettled_since[index]
        if since is None:
            return None
        if self._me.distribution != SPREAD:
            return timing.fast_interval if now - since < timing.interval + timing.max_report_age else None
        gap, age = MAX_BACKOFF_SHARE * timing.interval, max(0.0, sent - since)
        return min(max(timing.fast_interval, min(age, gap)), timing.interval) if age < timing.interval + gap else None

    def get_view(self, now: float) -> ClusterView:
        """Return the current cluster view. The same object is returned until something changes."""
        is_confirming = self.candidacy.claim is Claim.STANDING and self.candidacy.since is not None
        stale = self.is_stale(now) or self._awaits_quorum or (is_confirming and bool(self.awaited.names))
        self.forget_old_stats(now)
        key = (self.generation, self._display_version, stale)
        if self._view is None or self._view[0] != key:
            self._view = (key, self._make_view(stale=stale))
        return self._view[1]

    def build_idle_view(self) -> ClusterView:
        """Return the view of a node whose election has not started or has stopped."""
        me = self._me
        return ClusterView(
            backend="gossip",
            node_name=me.name,
            job_set_id=me.job_set_id,
            cluster_size=self.get_state().size,
            quorum=self.get_state().quorum,
            elect_leader=me.elect_leader,
            distribution=me.distribution,
            settled=False,
            peers=tuple(_build_peer_view(peer, me.interval) for peer in self.peers),
        )

    def _make_view(self, *, stale: bool) -> ClusterView:
        me, found = self._me, self.get_state()
        single = me.elect_leader and me.distribution != SPREAD
        leads = single and not stale and self.candidacy.claim is Claim.LEADING and found.elected == me.name
        available = found.available | (self._available & self.awaited.names)
        has_twin = any(twin[0] == me.name for twin in found.twins)
        owners_before, since_before = self._owners_before
        return dataclasses.replace(
            self.build_idle_view(),
            quorate=found.quorate and not stale,
            leader=None if stale or not single else self._find_leader(found, leads=leads),
            is_leader=leads,
            available=self._settled and min(available) == me.name and not has_twin,
            settled=self._settled,
            conflict_names=found.conflict_names,
            conflicting_sizes=found.conflicting_sizes,
            conflicting_policies=found.conflicting_policies,
            candidates_truncated=found.truncated,
            owners=() if stale else tuple(sorted(self._find_owners())),
            available_owners=tuple(sorted(available)),
            stale=stale,
            since=self.candidacy.since if single else self._owners_since,
            owners_before=() if single else tuple(sorted(owners_before)),
            since_before=None if single else since_before,
            twins=found.twins,
            majority=find_majority(self.peers, me, found),
        )

    def _find_leader(self, found: ClusterState, *, leads: bool) -> str | None:
        if leads or found.elected != self._me.name:
            return found.elected
        leading = [p.node_name for p in find_rivals(self.peers) if p.report and p.report.claim is Claim.LEADING]
        return min((name for name in leading if name is not None), default=None)

    def build_report(self, now: float, summaries: Mapping[str, Json] | None, *, truncated: bool = False) -> Report:
        """Build the report that peers receive.

        A node with a stale view lists no agreeing peers, so that no leader yields to it. This does not apply under
        ``spread``, where empty lists would make every node take every job.
        """
        me, found = self._me, self.get_state()
        silent = me.distribution != SPREAD and self.is_stale(now)
        return Report(
            node_name=me.name,
            job_set_id=me.job_set_id,
            scheme_version=me.scheme_version,
            instance_id=me.instance_id,
            cluster_size=found.size if self.has_polled else None,
            distribution=me.distribution,
            elect_leader=me.elect_leader,
            members=list_members(self.peers, me),
            mutual_agreeing=frozenset() if silent else found.live - {me.name},
            quorate_vouched=frozenset() if silent else frozenset(found.vouched[:MAX_CANDIDATES]),
            ran_reboot_jobs=payload.limit_reboot_names(self.get_reboot_runs()),
            claim=self.candidacy.claim,
            waiting_for=self.find_possible_leaders(now),
            summaries=summaries,
            truncated=truncated,
        )

    # -- @reboot ------------------------------------------------------------------------------------------------------

    def get_reboot_runs(self) -> set[str]:
        """Return the @reboot jobs that have run in the cluster under the current job set."""
        if self._ran[0] != self._me.job_set_id:
            self._ran = (self._me.job_set_id, set())
        return self._ran[1]

    def reboot_ran(self, job: str) -> bool | None:
        """Return whether the @reboot job has run, or None if that is unknown because the view has not converged."""
        if job in self.get_reboot_runs():
            return True
        return False if self._settled else None

    def mark_ran(self, job_set_id: str, names: Collection[str]) -> bool:
        """Record @reboot runs. Return False if they belong to another job set or were all known."""
        if job_set_id != self._me.job_set_id:
            return False
        known = self.get_reboot_runs()
        new = set(names) - known
        room = payload.MAX_REBOOT_NAMES - len(known)
        known.update(sorted(new)[: max(0, room)])
        if new:
            self._mark_changed()
        return bool(new)

    def _merge_reboot_runs(self, report: Report, peer: Peer) -> None:
        if peer.status not in NOT_SEEN and report.job_set_id == self._me.job_set_id:
            self.mark_ran(report.job_set_id, report.ran_reboot_jobs)


def parse_scheme(job_set_id: str) -> str:
    """Return the version prefix of a job-set id. Ids with different prefixes cannot be compared."""
    prefix, colon, _ = job_set_id.partition(":")
    return prefix if colon and prefix else "v1"


def _build_peer_view(peer: Peer, interval: Seconds) -> PeerView:
    return PeerView(
        host=peer.host,
        status=peer.status,
        node_name=peer.node_name,
        job_set_id=peer.job_set_id,
        last_seen=peer.last_seen,
        last_error=peer.last_error,
        mismatch_streak=0 if peer.mismatch is None else max(1, int(peer.mismatch / interval)),
        node_stats=None if peer.stats is None else peer.stats.values,
    )


def _list_candidates(report: Report) -> frozenset[str]:
    return report.mutual_agreeing | report.quorate_vouched


def _is_unchanged(before: Peer, after: Peer) -> bool:
    """Return whether a poll returned the cached report and left the peer's status unchanged."""
    return (
        after.report is not None
        and after.report is before.report
        and (after.status, after.is_self, after.last_error) == (before.status, before.is_self, before.last_error)
    )
