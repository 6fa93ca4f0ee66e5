"""Picks the occurrences that start late after an orderly restart or a freeze, within ``state.catchUpWindow``."""

from typing import Final

import anyio
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.job import Job, is_every_node
from cronstable.model.policies import OnMissed
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.claims.values import is_exclusive
from cronstable_daemon.engine.missed.checkpoints import has_checkpoint
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots, Presence
from cronstable_daemon.engine.missed.rules.missed import MAX_WINDOW_RUNS, Picks, list_awaited, list_newest
from cronstable_daemon.engine.occurrences.ranges import TimeRange

STORE_TIMEOUT: Final[Seconds] = 15.0
"""How long the late starts wait for the state store. After that, their occurrences are missed."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class RestartWindow:
    """The catch-up window of a restart or a freeze. ``LateStartQueue`` starts the times that it picks.

    In an election, only the jobs with ``onNodes`` have this window. No other node starts them in this node's place.

    No claim or checkpoint shows which of these occurrences have started. So a restart needs a snapshot that records a
    recent stop, and that snapshot is replaced before the first late start. A freeze needs no store, because the daemon
    knows what it has started.

    One fault can repeat a start: a daemon in between has left no trace, because it had another store or none, or its
    store was away or was restored. All three daemons must then have been running within one window.
    """

    _loaded: LoadedConfig
    _snapshots: JobSetSnapshots
    _advisers: Advisers
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._is_stop_replaced: bool | None = None  # None until the store was asked
        self._replacing = anyio.Lock()
        self._began = self._clock.now()

    @property
    def length(self) -> Seconds:
        """The length of the window, or 0 if this daemon has none."""
        return self._loaded.config.catch_up_window

    def covers(self, job: Job) -> bool:
        """Return True if this window starts the job's late times."""
        return self._applies(job) and not has_checkpoint(job)

    def _applies(self, job: Job) -> bool:
        """Return True if the job has this window. Under ``run-once``, it only excuses the older times."""
        if not self.length or job.options.on_missed is OnMissed.RUN_ALL:
            return False
        return _is_pinned(job) or not self._snapshots.has_election

    async def find_after_restart(self, job: Job, presence: Presence) -> Picks | None:
        """Return the window for a job's downtime, or None if nothing may start late."""
        if not self._applies(job):
            return None
        snapshots = self._snapshots.list_last_runners(job)
        oldest = after = int(self._clock.now().wall - self.length)
        for stored in snapshots:
            if (stopped_at := stored.get_stop(is_pinned=_is_pinned(job))) is None:
                return None
            after = max(after, stopped_at)
        if all(stored.at < oldest for stored in snapshots):
            return None
        if self.covers(job) and not await self._replace_stop():
            return None
        return self._pick(job, after, presence)

    def find_after_freeze(self, job: Job) -> Picks | None:
        """Return the window for a job's late gaps."""
        if not self._applies(job):
            return None
        now = self._clock.now()
        length = self.length
        if self._loaded.config.state is None:
            # A clock that was behind at the start jumps over the last daemon's times, and no store shows its runs.
            length = min(length, now.boot - self._began.boot)
        return self._pick(job, int(now.wall - length), Presence())

    def _pick(self, job: Job, after: EpochSeconds, presence: Presence) -> Picks | None:
        """Pick the job's newest time that has fallen due, and the older ones that its chain needs."""
        # If the restart has edited the schedule, its newest time may not have been due.
        due = presence.keep_due(job, [TimeRange(after, int(self._clock.now().wall))])
        if not (found := list_newest(job.schedule, due, 1)):
            return None
        newest = found[0]
        older = TimeRange(after, newest - 1)
        needed = self.list_needed(job, older)
        if needed and (is_exclusive(job) or has_checkpoint(job)):
            return Picks([newest], overtaken=None)
        return Picks([*needed, newest], older)

    def list_needed(self, job: Job, times: TimeRange) -> list[EpochSeconds]:
        """Return the job's occurrences in ``times`` for which a newer one cannot stand in, because of its chain.

        Those are all of them above or below a job with ``run-all``. A child with a rarer schedule needs only one.
        """
        if self._advisers.undone.is_tracked(job.name):
            return list_newest(job.schedule, [times], MAX_WINDOW_RUNS)
        blocked = filter(None, map(self._loaded.find_job, self._loaded.config.rules.list_blocked(job.name)))
        schedules = [each.schedule for each in blocked if not each.schedule.is_written_like(job.schedule)]
        awaited = list_awaited(job.schedule, schedules, int(self._clock.now().wall))
        return [at for at in awaited if times.after < at <= times.until]

    async def _replace_stop(self) -> bool:
        """Return True once the store no longer shows the last stop. Otherwise a crash could repeat a late start."""
        async with self._replacing:
            if self._is_stop_replaced is None:
                self._is_stop_replaced = False
                with anyio.move_on_after(STORE_TIMEOUT):
                    self._is_stop_replaced = await self._snapshots.store()
        return self._is_stop_replaced


def _is_pinned(job: Job) -> bool:
    return is_every_node(job) and bool(job.options.on_nodes)
