"""Defers due occurrences while an edit or a restart reaches the peers of an election without a lease.

The owner of a job may change at any moment then. So it asks its peers before a start, and it may start an occurrence
that the previous owner has left.
"""

import math
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

import msgspec
from attrs import define
from msgspec import Struct

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.cluster_view import SPREAD, PeerStatus
from cronstable.model.decision import REASON_KINDS, SILENT_SKIPS, Decision, DecisionRecord, Reason, ReasonKind, Verdict
from cronstable.model.job import Job, is_every_node
from cronstable.model.policies import ClusterPolicy
from cronstable.plugin.contract.cluster_runs import PeerExchange
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.advisers import OccurrenceAdviser
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.features.leaseless.rules.circumstances import get_owner
from cronstable_daemon.features.leaseless.rules.rollout import (
    KEPT_FOR,
    MAX_LISTED,
    RESTART_WAIT,
    ROLLOUT_WAIT,
    Answer,
    OccurrenceId,
    Question,
    Uptime,
    identify_occurrence,
)

UPTIMES_KEPT: Final = 4
"""How many processes of each peer are remembered."""
CLOSING_TIME: Final[Seconds] = 0.25
"""How long after its stop notice a process may still answer a poll. The next process needs longer to start."""


class OpenOccurrence(Struct):
    """An occurrence that this node has not started, but may start until the boot time ``deadline``.

    ``is_deferred``: its latest decision is a DEFER, and not the skip of a follower.
    ``was_own``: the election let this node start it when it was due.
    ``is_inherited``: it was due before this process had its job. ``owner``: the peer to which it was left.
    """

    job: Job
    deadline: float
    is_deferred: bool = False
    was_own: bool = False
    is_inherited: bool = False
    owner: str | None = None


@define(kw_only=True, eq=False, repr=False, slots=False)
class Rollout(RunObserver, OccurrenceAdviser):
    """Knows which recent occurrences are decided, here or by a peer. ``RolloutStarts`` starts the open ones."""

    _loaded: LoadedConfig
    _cluster: ClusterManager
    exchange: Callable[[], PeerExchange | None]
    _is_unlisted: Callable[[str], bool]
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self.woken = EventWakeup()
        self.open: dict[OccurrenceId, OpenOccurrence] = {}
        self.asking: set[OccurrenceId] = set()
        """The open occurrences that this node is asking about, and has not given up to a peer."""
        self._granted: set[OccurrenceId] = set()  # between the answers and the spawn
        self._askers: dict[OccurrenceId, set[Uptime]] = {}  # the peers that were told that they may start it
        self._own: set[OccurrenceId] = set()
        self._elsewhere: set[OccurrenceId] = set()  # decided by a peer, or here under another name
        self._uptimes: dict[str, dict[float, Uptime]] = {}  # by node, then start
        self._closed_at: dict[str, float] = {}  # by node, until another process has appeared
        self.unannounced: dict[str, float] = {}
        """By node, when a process that has not introduced itself answered a poll after the node's last stop."""
        self._since = self._pruned_at = self._clock.now().wall
        self._until: float | None = None
        self._horizon = 0.0
        self._asked_through = 0  # the latest scheduled time that a peer has asked about
        self._peer_started_at = self._peer_stopped_at = -math.inf

    @property
    def can_ask_peers(self) -> bool:
        """True if this node elects among peers that it can ask, or did so until it stopped."""
        return self._until is not None or (self._cluster.has_peers and self.exchange() is not None)

    @property
    def is_active(self) -> bool:
        """True shortly after a node has started, has stopped in order or has changed its job set.

        Under ``spread``, it is also true after an owner has returned. That node takes its jobs back a moment before
        the others give them up.
        """
        changed_at = max(self._cluster.edited_at, self._peer_started_at)
        with suppress(Exception):  # The view comes from a plugin. The gate logs its failure.
            view = self._cluster.view() if self._is_spread else None
            if view is not None and view.since is not None and len(view.owners) > len(view.owners_before):
                changed_at = max(changed_at, view.since)
        return self._awaits_restart or self._clock.now().boot < changed_at + ROLLOUT_WAIT

    @property
    def _awaits_restart(self) -> bool:
        has_returned = self._peer_started_at > self._peer_stopped_at
        return not has_returned and self._clock.now().boot < self._peer_stopped_at + RESTART_WAIT

    # -- this node's occurrences --------------------------------------------------------------------------------------

    def list_ids(self, job: str, at: EpochSeconds) -> set[OccurrenceId]:
        """Return an occurrence's id under each name of its job. During a rename, the nodes use different ones."""
        return {identify_occurrence(name, at) for name in self._loaded.names.list_all(job)}

    def _is_decided(self, key: OccurrenceId) -> bool:
        return key in self._own or key in self._elsewhere

    def review(self, job: Job, at: EpochSeconds, decision: Decision) -> Decision:
        if not self.can_ask_peers:
            return decision
        is_run = decision.verdict is Verdict.RUN
        may_start_here = is_run or _leaves_open(decision.reason)
        if not may_start_here or is_every_node(job):
            return decision
        self._note_polls()
        key = identify_occurrence(job.name, at)
        if key in self._own or (at <= self._clock.now().wall - KEPT_FOR and key not in self.open):
            return decision
        is_decided = any(map(self._is_decided, self.list_ids(job.name, at)))
        if is_run and key not in self.open and not is_decided and self._runs_on_both_sides(job):
            return decision
        if is_decided or (self._loaded.stopping and self._has_successor()):
            return Decision(Verdict.SKIP, Reason.NOT_OWNER if self._is_spread else Reason.NOT_LEADER)
        if self._loaded.stopping:
            return decision
        if key in self._granted:
            if is_run:
                return decision
            return Decision(Verdict.RUN, Reason.OWNER if self._is_spread else Reason.LEADER)
        return self._keep_open(key, job, decision)

    def _keep_open(self, key: OccurrenceId, job: Job, decision: Decision) -> Decision:
        is_run, is_silent = decision.verdict is Verdict.RUN, decision.reason in SILENT_SKIPS
        boot = self._clock.now().boot
        if key not in self.open:
            if not (is_silent or self._must_wait(key[0], is_run=is_run)):
                return decision
            self._prune()
            wait = RESTART_WAIT if self._awaits_restart else ROLLOUT_WAIT
            self.open[key] = OpenOccurrence(job, boot + _limit_wait(job, wait), was_own=is_run)
        found = self.open[key]
        if is_silent:
            found.owner = found.owner or get_owner(decision)
        found.is_deferred = not is_silent and boot < found.deadline
        if found.is_deferred:
            self.woken.set()
        if is_silent:
            return decision
        # The scheduler tries an occurrence again after `stale-view`, which would be a second start.
        reason = Reason.CONVERGING if is_run or decision.reason is Reason.STALE_VIEW else decision.reason
        return replace(decision, verdict=Verdict.DEFER if found.is_deferred else Verdict.SKIP, reason=reason)

    @property
    def _is_spread(self) -> bool:
        return self._cluster.wanted is not None and self._cluster.wanted.distribution == SPREAD

    def _must_wait(self, at: EpochSeconds, *, is_run: bool) -> bool:
        """Return True if a rollout delays a start or a skip. It does not explain a skip while no majority is up."""
        if not (self.is_active or at <= self._asked_through):
            return False
        exchange, view = self.exchange(), self._cluster.view()
        return is_run or (exchange is not None and view is not None and 1 + len(exchange.list_peers()) >= view.quorum)

    def _has_successor(self) -> bool:
        exchange = self.exchange()
        return self._until is not None or (exchange is not None and bool(exchange.list_peers()))

    def _runs_on_both_sides(self, job: Job) -> bool:
        """Return True for a PreferLeader job while a peer's other job set has outlasted a rollout."""
        view = self._cluster.view() if job.options.cluster_policy is ClusterPolicy.PREFER_LEADER else None
        return view is not None and any(peer.status is PeerStatus.DRIFTED for peer in view.peers)

    def release(self, job: str, until: EpochSeconds) -> bool:
        if not (self.open or self._granted):
            return True
        ids = self.list_ids(job, until)
        now = int(self._clock.now().wall)
        kept_times = range(now - int(KEPT_FOR), min(now, until) + 1)
        keys = {(at, digest) for _, digest in ids for at in kept_times}
        if not keys.isdisjoint(self._granted):
            return False
        found = keys & self.open.keys()
        if any(self.is_active or self.open[key].is_deferred for key in found):
            return False
        for key in found:
            del self.open[key]
        self._own |= found
        return True

    def asks_about_gaps(self) -> bool:
        return self._cluster.has_peers

    def inherit(self, job: Job, at: EpochSeconds) -> None:
        """Add an occurrence that was due just before this process had its job."""
        now = self._clock.now()
        deadline = now.boot - (now.wall - at) + _limit_wait(job, RESTART_WAIT)
        self.open.setdefault(identify_occurrence(job.name, at), OpenOccurrence(job, deadline, is_inherited=True))

    def grant(self, key: OccurrenceId) -> None:
        """Let an open occurrence pass the gate, even if the owner changes before its spawn."""
        for each in self.list_ids(self.open[key].job.name, key[0]):
            self.open.pop(each, None)
            self._granted.add(each)

    def on_decided(self, record: DecisionRecord) -> None:
        at, decision = record.scheduled_at, record.decision
        if at is None or _leaves_open(decision.reason) or (record.provisional and decision.verdict is Verdict.SKIP):
            return
        if not self.can_ask_peers:
            self._horizon = max(self._horizon, at)
            return
        self._prune()
        key, ids = identify_occurrence(record.job, at), self.list_ids(record.job, at)
        self._own.add(key)
        self._elsewhere |= ids - {key}
        self._granted -= ids
        for each in ids:
            self.open.pop(each, None)

    def _prune(self) -> None:
        now = self._clock.now()
        if abs(now.wall - self._pruned_at) < ROLLOUT_WAIT:
            return
        self._pruned_at = now.wall
        oldest = now.wall - KEPT_FOR
        # The clock may have been set back.
        self._horizon = max(min(self._horizon, now.wall), oldest)
        self._asked_through = min(self._asked_through, int(now.wall + KEPT_FOR))
        for keys in (self._own, self._elsewhere, self._granted):
            keys -= {(at, digest) for at, digest in keys if at <= oldest}
        self._askers = {key: each for key, each in self._askers.items() if key[0] > oldest}
        self.open = {key: each for key, each in self.open.items() if each.is_deferred or now.boot < each.deadline}

    # -- messages -----------------------------------------------------------------------------------------------------

    @property
    def _uptime(self) -> Uptime:
        return Uptime(self._loaded.node, self._since, self._until)

    def make_question(self, asked: Sequence[OccurrenceId]) -> Question:
        """Return a question. One without occurrences only tells the peers of this process."""
        return Question(self._uptime, self._horizon, asked)

    def make_stop_notices(self) -> list[Question]:
        """Return the messages that leave all undecided occurrences to the peers. Call this once, while stopping."""
        decided, uptime = sorted(self._own | self._elsewhere), self._uptime
        self._until = self._clock.now().wall
        parts = [decided[i : i + MAX_LISTED] for i in range(0, len(decided), MAX_LISTED)] or [[]]
        # Only the last message names the stop, so that a peer which knows of it has all decisions.
        first = [Question(uptime, self._horizon, decided=part) for part in parts[:-1]]
        return [*first, Question(self._uptime, self._horizon, decided=parts[-1])]

    async def answer(self, question: Question) -> Answer:
        """Answer a peer, and note what its question tells."""
        sender, asked = question.sender, question.asked
        if sender.until is not None:
            self._horizon = max(self._horizon, question.horizon)
        if self.learn(sender, question.decided):
            if sender.until is None:
                self._peer_started_at = self._clock.now().boot
            else:
                self._peer_stopped_at = self._clock.now().boot
            self.woken.set()
        self._asked_through = max([self._asked_through, *(at for at, _ in asked)])
        if sender.node < self._loaded.node:
            # If two nodes ask about one occurrence at once, the lower name goes on.
            self.asking.difference_update(asked)
        busy = [key for key in asked if key in self.asking or key in self._granted]
        for key in set(asked).difference(busy):
            self._askers.setdefault(key, set()).add(sender)
        return msgspec.structs.replace(self.describe(asked), busy=busy)

    def has_heard_askers(self, key: OccurrenceId, answered: Collection[Uptime]) -> bool:
        """Return True if each peer that has asked about an occurrence has ``answered`` since, or stopped in order."""
        for asker in self._askers.get(key, ()):
            latest = self._uptimes[asker.node].get(asker.since, asker)
            if asker not in answered and latest.until is None:
                return False
        return True

    def describe(self, asked: Collection[OccurrenceId]) -> Answer:
        """Return what this node knows of these occurrences."""
        removed = self._list_removed()
        decided = []
        waiting = []
        for key in asked:
            entry = self.open.get(key)
            is_abandoned = entry is not None and entry.owner in removed
            if self._is_decided(key) or is_abandoned:
                decided.append(key)
            if entry is not None and not entry.is_inherited:
                waiting.append(key)
        return Answer(self._uptime, self._horizon, list(self._list_uptimes()), decided, waiting=waiting)

    def _list_removed(self) -> set[str]:
        """Return the former members that have not stopped in order. They cannot be asked what they have started."""
        former = (each for node in filter(self._is_unlisted, self._uptimes) for each in self._uptimes[node].values())
        return {each.node for each in former if each.until is None}

    def learn(self, sender: Uptime, decided: Collection[OccurrenceId]) -> bool:
        """Record a peer's process and decisions. Return True if its start or its stop is news."""
        self._prune()
        self._elsewhere.update(decided)
        known = self._uptimes.setdefault(sender.node, {})
        before = known.get(sender.since)
        if before is not None and (before.until is not None or sender.until is None):
            return False
        known[sender.since] = sender
        if sender.until is not None:
            self._closed_at[sender.node] = self._clock.now().wall + CLOSING_TIME
        else:
            self._closed_at.pop(sender.node, None)
        if self.unannounced.get(sender.node, -math.inf) >= sender.since:
            del self.unannounced[sender.node]  # That poll has reached this process.
        if len(known) > UPTIMES_KEPT:
            del known[next(iter(known))]
        return True

    def _note_polls(self) -> None:
        """Notice a new process on a node that has stopped. It may start runs before its first message arrives."""
        if not self._closed_at or (view := self._cluster.view()) is None:
            return
        for peer in view.peers:
            name, seen = peer.node_name, peer.last_seen
            if name and seen and seen > self._closed_at.get(name, math.inf):
                del self._closed_at[name]
                self.unannounced[name] = seen

    def _list_uptimes(self) -> Iterator[Uptime]:
        """Yield the known processes of the present members."""
        self._note_polls()
        view = self._cluster.view()
        if view is None:
            return
        for peer in view.peers:
            if peer.node_name is None or peer.status is PeerStatus.SELF:
                continue
            known = self._uptimes.get(peer.node_name, {})
            yield from known.values()
            if peer.node_name in self.unannounced or not known:
                yield Uptime(peer.node_name, self.unannounced.get(peer.node_name, 0.0))


def _limit_wait(job: Job, wait: Seconds) -> Seconds:
    """Return how long an occurrence may stay open. It always gets a second for asking the peers."""
    deadline = job.options.starting_deadline
    return wait if deadline is None else min(wait, max(1.0, deadline))


def _leaves_open(reason: Reason) -> bool:
    """Return True if a decision for this reason leaves the occurrence to another node."""
    return REASON_KINDS[reason] is ReasonKind.NOT_HERE or reason is Reason.STOPPING
