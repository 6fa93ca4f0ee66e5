"""Starts the occurrences that fell due during an orderly restart or a freeze, within ``state.catchUpWindow``."""

from collections import deque
from collections.abc import Sequence
from itertools import chain
from typing import Final

import anyio
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.attempt import Attempt, Cause
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.job import Job, is_every_node
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.claims.values import is_exclusive
from cronstable_daemon.engine.dispatcher import Dispatcher
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.missed.checkpoints import has_checkpoint
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.missed.rules.missed import MAX_WINDOW_RUNS, Window
from cronstable_daemon.engine.occurrences.due import DueQueue
from cronstable_daemon.engine.occurrences.ranges import TimeRange, has_occurrence
from cronstable_daemon.engine.recorder import RunRecorder

STORE_TIMEOUT: Final[Seconds] = 15.0
"""How long the late starts wait for the state store. After that, their occurrences are missed."""
PAUSE_DELAY: Final[Seconds] = 5.0
"""How long a late start waits after a freeze, so that this node can learn of a pause that another node has set."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class RestartWindow:
    """The catch-up window of a restart or a freeze, and the backlog of the jobs without ``onMissed``.

    In an election, only the jobs with ``onNodes`` have this window. No other node starts them in this node's place.

    No claim or checkpoint shows which of these occurrences have started. So a restart needs a snapshot that records a
    recent stop, and that snapshot is replaced before the first late start. A freeze needs no store, because the daemon
    knows what it has started. The backlog is only kept in memory.

    One fault can repeat a start: a daemon in between has left no trace, because it had another store or none, or its
    store was away or was restored. All three daemons must then have been running within one window.
    """

    _loaded: LoadedConfig
    _gate: Gate
    _due: DueQueue
    _pauses: PauseTracker
    _snapshots: JobSetSnapshots
    _dispatcher: Dispatcher
    _recorder: RunRecorder
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._is_stop_replaced: bool | None = None  # None until the store was asked
        self._replacing = anyio.Lock()
        self._began = self._clock.now()
        self._backlog: dict[str, list[deque[EpochSeconds]]] = {}  # by job: the times of each gap
        self._added: list[tuple[Job, deque[EpochSeconds]]] = []  # the gaps that have no task yet
        self._woken = EventWakeup()

    @property
    def length(self) -> Seconds:
        """The length of the window, or 0 if this daemon has none."""
        return self._loaded.config.catch_up_window

    def covers(self, job: Job) -> bool:
        """Return True if the job has this window."""
        if not self.length or has_checkpoint(job):
            return False
        return _is_pinned(job) or not self._snapshots.has_election

    async def find_after_restart(self, job: Job) -> Window | None:
        """Return the window for a job's downtime, or None if nothing may start late."""
        if not self.covers(job):
            return None
        snapshots = self._snapshots.list_last_runners(job)
        oldest = after = int(self._clock.now().wall - self.length)
        for stored in snapshots:
            if (stopped_at := stored.get_stop(is_pinned=_is_pinned(job))) is None:
                return None
            after = max(after, stopped_at)
        if all(stored.at < oldest for stored in snapshots) or not await self._replace_stop():
            return None
        return Window(after, limit=1 if is_exclusive(job) else MAX_WINDOW_RUNS)

    def find_after_freeze(self, job: Job) -> Window | None:
        """Return the window for a job's late gaps. It holds at most the newest occurrence that has fallen due."""
        now = self._clock.now()
        if not self.covers(job) or (newest := job.schedule.prev_before(int(now.wall) + 1)) is None:
            return None
        length = self.length
        if self._loaded.config.state is None:
            # A clock that was behind at the start jumps over the last daemon's times, and no store shows its runs.
            length = min(length, now.boot - self._began.boot)
        return Window(max(int(now.wall - length), newest - 1), limit=1)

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
        """Have these occurrences started, oldest first. They do not wait for the late runs of an earlier gap."""
        for at in times:
            # If the clock is fast and is then set back, these times must not fall due beside their late starts.
            self._due.mark(job.name, TimeRange.of(at))
        gap = deque(times)
        waiting = filter(None, self._backlog.get(job.name, ()))
        self._backlog[job.name] = [*waiting, gap]
        self._added.append((job, gap))
        self._woken.set()

    def list_backlog(self, name: str) -> Sequence[EpochSeconds]:
        """Return the job's occurrences that wait for their turn, oldest first."""
        return sorted(chain.from_iterable(self._backlog.get(name, ())))

    async def run(self) -> None:
        """Start the backlog until cancelled."""
        async with anyio.create_task_group() as tasks:
            while True:
                await self._woken.wait()
                self._woken.clear()
                for job, times in self._added:
                    tasks.start_soon(self._catch_up, job, times)
                self._added = []

    async def _catch_up(self, added: Job, times: deque[EpochSeconds]) -> None:
        """Run the times of a gap one by one. Several minutes of a frequent job must not start at the same moment."""
        was_frozen = times[0] > self._began.wall
        if was_frozen and self._snapshots.has_election:
            await self._clock.sleep(PAUSE_DELAY)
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
        if self._pauses.find(job.name) is not None or self._pauses.covers(job, at):
            return Reason.PAUSED
        if deadline is not None and now - at > deadline:
            return Reason.STARTING_DEADLINE
        if is_exclusive(job) and has_occurrence(job.schedule, TimeRange(at, int(now))):
            return Reason.COALESCED
        return None

    def take_backlog(self) -> dict[str, Sequence[EpochSeconds]]:
        """At the stop, remove and return the occurrences that have not started."""
        backlog = {name: self.list_backlog(name) for name in self._backlog}
        self._backlog = {}
        return backlog


def _is_pinned(job: Job) -> bool:
    return is_every_node(job) and bool(job.options.on_nodes)
