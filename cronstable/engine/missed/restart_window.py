"""Starts the occurrences that fell due during an orderly restart, if ``state.catchUpWindow`` is set."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Final

import anyio
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.engine.claims.values import is_exclusive
from cronstable.engine.dispatcher import Dispatcher
from cronstable.engine.gate.gate import Gate
from cronstable.engine.missed.checkpoints import has_checkpoint
from cronstable.engine.missed.job_snapshots import JobSetSnapshots
from cronstable.engine.missed.rules.missed import MAX_WINDOW_RUNS, Window
from cronstable.engine.occurrences.ranges import TimeRange, has_occurrence
from cronstable.engine.recorder import RunRecorder
from cronstable.engine.scope import is_every_node
from cronstable.model.attempt import Attempt, Cause
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.job import Job
from cronstable.system.wakeup import EventWakeup

STORE_TIMEOUT: Final[Seconds] = 15.0
"""How long the late starts wait for the state store. After that, their occurrences are missed."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class RestartWindow:
    """The catch-up window of a restart, and the backlog of the jobs without ``onMissed``.

    In an election, only the jobs with ``onNodes`` have this window. No other node starts them in this node's place.

    No claim or checkpoint shows which of these occurrences have started. So the window needs a snapshot that records a
    recent stop, and that snapshot is replaced before the first late start. The backlog is only kept in memory.

    One fault can repeat a start: a daemon in between has left no trace, because its store was away or was restored.
    All three daemons must then have been running within one window.
    """

    _loaded: LoadedConfig
    _gate: Gate
    _snapshots: JobSetSnapshots
    _dispatcher: Dispatcher
    _recorder: RunRecorder
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._is_stop_replaced: bool | None = None  # None until the store was asked
        self._replacing = anyio.Lock()
        self._backlog: dict[str, deque[EpochSeconds]] = {}
        self._added: list[Job] = []  # the jobs whose backlog has no task yet
        self._woken = EventWakeup()

    @property
    def length(self) -> Seconds:
        """The length of the window, or 0 if this daemon has none."""
        state = self._loaded.config.state
        return 0.0 if state is None else state.catch_up_window

    async def find(self, job: Job) -> Window | None:
        """Return the window for a job's downtime, or None if nothing may start late."""
        stored = self._snapshots.get_stored(job)
        if not self.length or has_checkpoint(job) or stored is None:
            return None
        is_pinned = is_every_node(job) and bool(job.options.on_nodes)
        if self._snapshots.has_election and not is_pinned:
            return None
        if (stopped_at := stored.get_stop(is_pinned=is_pinned)) is None:
            return None
        oldest = int(self._clock.now().wall - self.length)
        if stored.at < oldest or not await self._replace_stop():
            return None
        return Window(max(oldest, stopped_at), limit=1 if is_exclusive(job) else MAX_WINDOW_RUNS)

    async def _replace_stop(self) -> bool:
        """Return True once the store no longer shows the last stop. Otherwise a crash could repeat a late start."""
        async with self._replacing:
            if self._is_stop_replaced is None:
                self._is_stop_replaced = False
                with anyio.move_on_after(STORE_TIMEOUT):
                    self._is_stop_replaced = await self._snapshots.store()
        return self._is_stop_replaced

    # -- the backlog --------------------------------------------------------------------------------------------------

    def add(self, job: Job, times: Sequence[EpochSeconds]) -> None:
        """Have these occurrences started, oldest first. A daemon calls this at most once for each job."""
        self._backlog[job.name] = deque(times)
        self._added.append(job)
        self._woken.set()

    def list_backlog(self, name: str) -> Sequence[EpochSeconds]:
        """Return the job's occurrences that wait for their turn, oldest first."""
        return self._backlog.get(name, ())

    async def run(self) -> None:
        """Start the backlog until cancelled."""
        async with anyio.create_task_group() as tasks:
            while True:
                await self._woken.wait()
                self._woken.clear()
                for job in self._added:
                    tasks.start_soon(self._catch_up, job)
                self._added = []

    async def _catch_up(self, added: Job) -> None:
        """Run a job's backlog one by one. Several minutes of a frequent job must not start at the same moment."""
        times = self._backlog[added.name]
        while times and not self._loaded.stopping:
            at = times.popleft()
            job = self._gate.jobs.get(added.name, added)  # The gate refuses a job that a reload has removed.
            if (reason := self._find_skip_reason(job, at)) is not None:
                self._recorder.record(job, at, Decision(Verdict.SKIP, reason))
            else:
                await self._dispatcher.run(Attempt(job, Cause.MISSED, at))

    def _find_skip_reason(self, job: Job, at: EpochSeconds) -> Reason | None:
        """Return why an occurrence of the backlog no longer starts. The dispatcher checks the rest."""
        now = self._clock.now().wall
        deadline = job.options.starting_deadline
        if self._gate.check_ownership(job).reason is Reason.PAUSED:
            return Reason.PAUSED
        if deadline is not None and now - at > deadline:
            return Reason.STARTING_DEADLINE
        if is_exclusive(job) and has_occurrence(job.schedule, TimeRange(at, int(now))):
            return Reason.COALESCED
        return None

    def take_backlog(self) -> dict[str, deque[EpochSeconds]]:
        """At the stop, remove and return the occurrences that have not started."""
        backlog, self._backlog = self._backlog, {}
        return backlog
