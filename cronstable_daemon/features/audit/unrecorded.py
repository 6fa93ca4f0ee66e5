"""Reports what a gossip cluster with local stores has missed while all nodes were down.

No node saw those occurrences fall due, so only the histories of all nodes show them. See leaseless/README.md.
"""

import logging
from typing import Final

from attrs import define

from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, EpochSeconds, Seconds, time_until_next_tick
from cronstable.model.decision import Reason, Verdict
from cronstable.model.job import Job
from cronstable.plugin.contract.cluster_runs import Histories
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.missed.missed import MissedRuns
from cronstable_daemon.engine.occurrences.due import DueQueue
from cronstable_daemon.engine.occurrences.ranges import TimeRange
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.features.audit.rules import rechecks
from cronstable_daemon.features.audit.rules.unrecorded import find_unrecorded
from cronstable_daemon.features.cluster_view.own_work import OwnWork
from cronstable_daemon.features.cluster_view.runs.peer_feed import PeerFeed
from cronstable_daemon.features.cluster_view.runs.self_description import SETTLING_TIME, SelfDescription

FIRST_INTERVAL: Final[Seconds] = 2.5
FIRST_PERIOD: Final[Seconds] = 180.0
"""For so long after its start, a daemon checks every ``FIRST_INTERVAL``."""
LATER_INTERVAL: Final[Seconds] = 60.0
ROWS_READ: Final = 100
"""The most rows per job and node. An outage with more runs after it is old news."""
JOBS_PER_READ: Final = 20
REST: Final[Seconds] = 0.1
"""The pause after each read, which leaves time for runs."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class UnrecordedWatch:
    """Reads the history of each job that this node had before its start, once it owns the job and reaches all nodes.

    An occurrence without any row is missed as ``fate-unknown``. A node may have died just after starting it.
    """

    _cluster: ClusterManager
    _state: StateClient
    _scopes: JobScopes
    _gate: Gate
    _due: DueQueue
    _snapshots: JobSetSnapshots
    _missed: MissedRuns
    _own: OwnWork
    _description: SelfDescription
    _feed: PeerFeed
    _histories: Histories
    _clock: Clock
    _log: logging.Logger

    async def run(self) -> None:
        """Check until no job is left."""
        await self._snapshots.wait_read()
        if not self._snapshots.is_first_store or self._state.shared or not self._cluster.elects:
            return
        slow_from = self._clock.now().boot + FIRST_PERIOD
        names = list(self._gate.jobs)
        while names and self._cluster.claims is None:
            now = self._clock.now()
            interval = FIRST_INTERVAL if now.boot < slow_from else LATER_INTERVAL
            await self._clock.sleep(time_until_next_tick(interval, now))
            try:
                names = await self._check(names)
            except Exception:  # noqa: BLE001 - a bug delays the news of a loss, but must not stop the daemon
                self._log.exception("cluster: the check for occurrences without a record failed")

    def _find_end(self) -> EpochSeconds | None:
        """Return the time from which the running nodes track all occurrences, or None while a node is missing."""
        view = self._own.get_view()
        formed_at = self._description.formed_at
        if view is None or formed_at is None or len(self._feed.list_peers()) + 1 < view.cluster_size:
            return None
        return formed_at + SETTLING_TIME

    async def _check(self, names: list[str]) -> list[str]:
        """Report the losses of the jobs that this node owns. Return the jobs to check again."""
        if (end := self._find_end()) is None:
            return names
        left: dict[str, None] = {}
        ready: list[Job] = []
        for job in filter(None, map(self._gate.jobs.get, names)):
            if (last := self._find_last_time(job, end)) is not None:
                left[job.name] = None
                settled_at = last + rechecks.SETTLING_TIME + job.options.catch_up_jitter
                if self._clock.now().wall > max(end, settled_at) and self._owns(job):
                    ready.append(job)
        for start in range(0, len(ready), JOBS_PER_READ):
            for name in await self._report(ready[start : start + JOBS_PER_READ], end):
                del left[name]
            await self._clock.sleep(REST)
        self._missed.summarise()
        return list(left)

    def _find_last_time(self, job: Job, end: EpochSeconds) -> EpochSeconds | None:
        """Return the job's last occurrence up to ``end``, if an earlier daemon of this node had the job by then."""
        if not (self._due.is_original(job.name) and self._scopes.is_elected(job)):
            return None
        start, last = self._snapshots.find_start(job), job.schedule.prev_before(end + 1)
        return last if last is not None and start < min(last, self._due.since) else None

    def _owns(self, job: Job) -> bool:
        return self._gate.jobs.get(job.name) is job and self._gate.check_leadership(job).verdict is Verdict.RUN

    async def _report(self, jobs: list[Job], end: EpochSeconds) -> list[str]:
        """Record the jobs' occurrences up to ``end`` that have no row. Return the jobs for which that is done."""
        starts = {job.name: self._snapshots.find_start(job) for job in jobs}
        done: list[str] = []
        try:
            found = await self._histories.read(list(starts), min(starts.values()), ROWS_READ)
        except TimeoutError:
            return done
        kept = ROWS_READ
        if self._state.policy and self._state.policy.max_runs_per_job:
            kept = min(kept, self._state.policy.max_runs_per_job)
        for history in found:
            job = history.job
            times = find_unrecorded(history, TimeRange(starts[job.name], end), kept)
            if times is not None and self._owns(job):
                self._missed.skip(job, times, Reason.FATE_UNKNOWN)
                done.append(job.name)
        return done
