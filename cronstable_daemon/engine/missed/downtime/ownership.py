"""Notices when this node gains or loses a job, through a reload or the election."""

import math
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from attrs import define

from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable.model.decision import SILENT_SKIPS, Verdict
from cronstable.model.job import Job
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.missed.checkpoints import CheckpointStore
from cronstable_daemon.engine.missed.downtime.undecided import UndecidedGaps
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.system.concurrency import for_each

POLL_INTERVAL: Final[Seconds] = 1.0
IDLE_INTERVAL: Final[Seconds] = 15.0
"""How often a node of an election checks which jobs it owns."""
ELECTION_PERIOD: Final[Seconds] = 60.0
"""How long a new daemon waits for the election. A job's downtime is then left to its owner, if that is another node."""
MANY_VISITS: Final = 1000
"""With this many jobs queued and no open state store, the visits are repeated only every ``IDLE_INTERVAL``."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class OwnershipWatch:
    """Queues a visit for each job that this node owns and has work on, and says when to look again."""

    _gaps: UndecidedGaps
    _state: StateClient
    _cluster: ClusterManager
    _claims: ClaimLogClient
    _gate: Gate
    _checkpoints: CheckpointStore
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._elected_by = self._clock.now().boot + ELECTION_PERIOD
        self._seen_jobs: Mapping[str, Job] | None = None
        self._seen_election: object = None

    async def queue_visits(self) -> None:
        """After a reload or a change of the election, find the jobs that need a visit."""
        jobs = self._gate.jobs
        election = self._describe_election()
        if self._seen_jobs is not jobs or self._seen_election != election:
            self._seen_jobs = jobs
            self._seen_election = election
            self._gaps.drop_late_of_removed(jobs)
            await for_each(jobs.values(), self._check_job)

    def compute_delay(self) -> Seconds:
        """Return the seconds until the next round. An election without a claim log has to be polled."""
        now = self._clock.now()
        must_poll = self._cluster.elects and self._cluster.claims is None
        awaits_election = must_poll and self._gaps.has_any_downtime and now.boot < self._elected_by
        visits = self._gaps.count_visits()
        if visits or awaits_election:
            return POLL_INTERVAL if self._state.is_open or visits < MANY_VISITS else IDLE_INTERVAL
        return time_until_next_tick(IDLE_INTERVAL, now) if must_poll else math.inf

    def _describe_election(self) -> object:
        """Return a value that changes whenever this node may have gained or lost jobs."""
        is_election_over = self._clock.now().boot >= self._elected_by
        if self._cluster.claims is not None or not self._cluster.elects:
            return self._cluster.elects
        with suppress(Exception):  # The view comes from a plugin. The gate logs its failure.
            if (view := self._cluster.view()) is not None:
                flags = (view.is_leader, view.available, view.quorate, view.settled, view.stale, view.conflict)
                return is_election_over, flags, view.owners, view.available_owners
        return None

    async def _check_job(self, job: Job) -> None:
        """Queue a visit if this node owns the job and has work on it. Let go of a job that is another node's."""
        name = job.name
        if self._claims.needs_claim(job):
            self._gaps.forget(name)
            return
        has_gap = not self._gaps.is_decided(name)
        if not (has_gap or self._checkpoints.keeps(job)):
            return
        decision = self._gate.check_leadership(job)
        if decision.verdict is Verdict.RUN:
            if has_gap or not self._checkpoints.is_adopted(name):
                self._gaps.queue_visit(name)
            return
        self._checkpoints.release(name)
        is_election_over = self._clock.now().boot >= self._elected_by
        if is_election_over and decision.reason in SILENT_SKIPS and not self._checkpoints.keeps(job):
            self._gaps.forget(name)
