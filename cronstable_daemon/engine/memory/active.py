"""The table of this daemon's active runs."""

from collections.abc import Container, Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType

import anyio
from msgspec import Struct, field

from cronstable.model.clock import Seconds
from cronstable.model.end_cause import CANCELLED, EndCause, EndKind
from cronstable.model.job import Job
from cronstable.model.job_names import JobNames
from cronstable.model.runs import LiveRun, Resources, RunKey
from cronstable_daemon.engine.memory.deferred_ends import DeferredEnds
from cronstable_daemon.engine.memory.observer import Observers, RunObserver
from cronstable_daemon.engine.memory.request import FORCED_KILL_GRACE, Cancellation

LATE_START: Seconds = 0.9
"""A run that has no process after this time waits for something, such as a share."""


class ActiveRun(Struct, eq=False):
    """A run between its admission and its final record. It counts for the overlap policy during all that time.

    ``ahead`` lists the runs that must end first. A ``queued`` run waits for them, and any other run replaces them.
    """

    job: Job
    key: RunKey
    at: float
    first_run_id: str | None
    cancellation: Cancellation = field(default_factory=Cancellation)
    run: LiveRun | None = None
    ahead: tuple[ActiveRun, ...] = ()
    queued: bool = False
    is_left: bool = False  # it goes on without this daemon
    is_adopted: bool = False
    is_watched: bool = False  # another daemon still runs it, and records its end
    is_failed: bool = False  # its cancellation counts as a failure
    usage: Resources | None = None
    _is_finished: bool = False
    _finished: anyio.Event | None = None
    _started: anyio.Event | None = None

    def set_started(self, live: LiveRun) -> None:
        self.run = live
        if self._started is not None:
            self._started.set()

    async def wait_started(self) -> None:
        """Wait until the run has started, or has ended without a start."""
        if self.run is None and not self._is_finished:
            self._started = self._started or anyio.Event()
            await self._started.wait()

    def set_finished(self) -> None:
        self._is_finished = True
        if self._started is not None:
            self._started.set()
        if self._finished is not None:
            self._finished.set()

    async def wait_finished(self) -> None:
        # The event is created on demand, because few runs are ever waited for.
        if not self._is_finished:
            self._finished = self._finished or anyio.Event()
            await self._finished.wait()

    def as_live(self) -> LiveRun:
        """Return the run as the overlap check sees it. A run that has no process yet gets pid 0."""
        return self.run or LiveRun(self.key, 0, self.at)


class ActiveRuns:
    """Answers queries about the active runs, and asks them to end. Only the launcher adds and removes runs."""

    def __init__(self, observers: Observers, ends: DeferredEnds, names: JobNames) -> None:
        self._names = names
        self._observers = observers
        self._runs: dict[str, list[ActiveRun]] = {}
        self._live_view: Mapping[str, tuple[LiveRun, ...]] | None = None
        self.ends = ends
        """Finished runs that are not recorded yet. Flush a job's ends before deciding anything about that job."""

    # -- changes ------------------------------------------------------------------------------------------------------

    def add(self, active: ActiveRun) -> None:
        """Add an admitted or adopted run."""
        self._runs.setdefault(active.job.name, []).append(active)
        if active.run is not None:
            self._live_view = None

    def remove(self, active: ActiveRun) -> None:
        """Remove a run, and wake those that wait for it."""
        runs = self._runs[active.job.name]
        runs.remove(active)
        if not runs:
            del self._runs[active.job.name]
        active.set_finished()
        self._live_view = None

    def regroup(self) -> None:
        """Drop the cached view by job, because a rename has given runs to another job."""
        self._live_view = None

    def set_started(self, active: ActiveRun, live: LiveRun) -> None:
        """Record that a run has a process, or is on the way to its engine."""
        active.set_started(live)
        self._live_view = None
        self._observers.notify(RunObserver.on_started, active.job, live)

    def set_handle(self, key: RunKey, handle: str) -> None:
        """Add a runner's handle to a run, and later to its record."""
        if (active := self.find(key.job, key.run_id)) is not None:
            active.run = replace(active.as_live(), handle=handle, cancelled_by=active.cancellation.by)
            self._live_view = None
            self._observers.notify(RunObserver.on_confirmed, active.job, active.run)

    def cancel_for(self, active: ActiveRun, by: str) -> None:
        """Cancel a run for the caller with the label ``by``. The next daemon learns of that, if this one is lost."""
        active.cancellation.request(CANCELLED, by=by)
        if active.run is not None:
            active.run = replace(active.run, cancelled_by=active.cancellation.by)
            self._live_view = None
            self._observers.notify(RunObserver.on_cancelled, active.run)

    def set_stuck(self, key: RunKey, now: float) -> None:
        """Record that a run cannot be ended. Calls may be repeated."""
        if (active := self.find(key.job, key.run_id)) is not None and active.as_live().stuck_since is None:
            active.run = replace(active.as_live(), stuck_since=now)
            self._live_view = None
            self._observers.notify(RunObserver.on_stuck, active.job, active.run)

    def set_usage(self, key: RunKey, usage: Resources) -> None:
        """Set the resources that a run has used so far. The last value goes into its record."""
        if (active := self.find(key.job, key.run_id)) is not None:
            active.usage = usage

    # -- queries ------------------------------------------------------------------------------------------------------

    def list_runs(self, job: str) -> Sequence[ActiveRun]:
        """Return the runs of ``job``, also under its former names, oldest first."""
        if former := self._names.list_former(job):
            runs = (run for name in (*former, job) for run in self._runs.get(name, ()))
            return sorted(runs, key=lambda run: run.at)
        return self._runs.get(job, ())

    def list_all(self) -> list[ActiveRun]:
        """Return the runs of all jobs."""
        return [run for runs in self._runs.values() for run in runs]

    def find(self, job: str, run_id: str) -> ActiveRun | None:
        """Return a run of ``job``, or None if it is not active."""
        return next((active for active in reversed(self.list_runs(job)) if active.key.run_id == run_id), None)

    def get_live_runs(self) -> Mapping[str, tuple[LiveRun, ...]]:
        """Return the runs that have a process, by their job's present name. The object is reused until they change."""
        if self._live_view is None:
            by_job = {}
            for name in map(self._names.get_present, self._runs):
                started = tuple(active.run for active in self.list_runs(name) if active.run is not None)
                if started:
                    by_job[name] = started
            self._live_view = MappingProxyType(by_job)
        return self._live_view

    def get_jobs(self) -> Mapping[str, Job]:
        """Return the job of each run by run id, including queued runs."""
        return {run.key.run_id: run.job for run in self.list_all()}

    def get_usage(self) -> Mapping[str, Resources]:
        """Return the resources that the sampled runs have used so far, by run id."""
        return {run.key.run_id: run.usage for run in self.list_all() if run.usage is not None}

    @property
    def queued(self) -> frozenset[str]:
        """The names of the jobs that have a queued run."""
        return frozenset(run.job.name for run in self.list_all() if run.queued)

    @property
    def count(self) -> int:
        """The number of runs."""
        return sum(map(len, self._runs.values()))

    @property
    def is_idle(self) -> bool:
        """True if no run is active. Unlike ``count``, this takes constant time."""
        return not self._runs

    def is_active(self, job: str) -> bool:
        """Return True if a run of ``job`` is running, queued or about to be spawned. A deferred end counts as ended."""
        return len(self.list_runs(job)) > self.ends.count(job)

    def is_waiting(self, job: str, run_id: str) -> bool:
        """Return True if this run waits for another run of its job, or if an earlier run is still unable to start."""
        if (active := self.find(job, run_id)) is None:
            return False
        if active.ahead:
            return True
        return any(other.run is None and other.at < active.at - LATE_START for other in self.list_runs(job))

    async def wait_idle(self) -> None:
        """Wait until no run is active."""
        while self._runs:
            for active in self.list_all():
                await active.wait_finished()

    # -- ending runs --------------------------------------------------------------------------------------------------

    def end(self, job: str, run_id: str, cause: EndCause, *, grace: Seconds | None = None) -> None:
        """Request the end of one run. Its record shows ``cause``. See ``Cancellation.request`` for ``grace``."""
        if (active := self.find(job, run_id)) is not None:
            active.cancellation.request(cause, grace=grace)

    def interrupt_all(self, why: str, spared: Container[str]) -> None:
        """End all other runs with a short grace period, because the daemon cannot wait. They count as interrupted."""
        for active in self.list_all():
            if active.key.run_id not in spared:
                active.cancellation.request(EndCause(EndKind.INTERRUPTED, why), grace=FORCED_KILL_GRACE)
