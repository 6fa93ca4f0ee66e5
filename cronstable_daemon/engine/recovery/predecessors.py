"""Counts the runs of a daemon that has handed over to this one, and that is still finishing them."""

import logging
from collections.abc import Sequence
from functools import partial
from typing import Final

import anyio
from attrs import define
from msgspec import Struct, field

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.model.end_cause import REPLACED
from cronstable.model.job import Job
from cronstable.model.job_names import restore_name
from cronstable.model.runs import LiveRun
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.memory.request import RunRequest
from cronstable_daemon.engine.runs.launcher import Adoption, Launcher, RunLeft
from cronstable_daemon.engine.runs.runner_factories import RunnerFactories
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.engine.state.rules.result_entries import list_row_keys
from cronstable_daemon.engine.state.run_lists import RunLists, StoredList
from cronstable_daemon.model.log_fields import about_run
from cronstable_daemon.model.open_run import OpenRun

PAUSE_INTERVAL: Final[Seconds] = 2.0


class _WatchedRun(Struct, frozen=True):
    run: OpenRun
    is_over: anyio.Event = field(default_factory=anyio.Event)


@define(kw_only=True, eq=False, repr=False, slots=False)
class PredecessorRuns:
    """The runs in the lists of the daemons that are finishing. ``RunListWatch`` passes it each read of the lists.

    Such a run is active here too, so ``concurrencyPolicy``, pools and children need no special case for it. Its own
    daemon enforces its limits, records its end and reports it.
    """

    _loaded: LoadedConfig
    _launcher: Launcher
    _active: ActiveRuns
    _lists: RunLists
    _history: RunHistory
    _runners: RunnerFactories
    _pause_trackers: Sequence[PauseTracker]
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._watched: dict[str, _WatchedRun] = {}  # by run id
        self._pauses_read_at: float | None = None  # a boot time, while a predecessor is alive

    @property
    def is_watching(self) -> bool:
        """True while a predecessor has runs or was alive at the last read."""
        return bool(self._watched) or self._pauses_read_at is not None

    async def follow(self, lists: Sequence[StoredList]) -> None:
        """Watch the new runs in the lists, and let go of those that have ended or have lost their daemon."""
        finishing = [stored for stored in lists if stored.is_finishing]
        listed = {run.key.run_id: run for stored in finishing for run in stored.runs}
        for run_id, run in listed.items():
            job = self._loaded.find_job(run.key.job)
            # A durable run moves to this daemon, through ``ListedRuns``.
            if run_id not in self._watched and job is not None and not self._runners.is_durable(job):
                self._watch(restore_name(job, run.key.job), run)
        in_outbox = {key for stored in finishing for key in stored.outbox}
        for run_id in [run_id for run_id in self._watched if run_id not in listed]:
            is_row_on_its_way = not in_outbox.isdisjoint(list_row_keys(run_id))
            if await self._take_row(self._watched[run_id].run) or not is_row_on_its_way:
                await self._let_go(run_id)
        await self._follow_pauses(is_alive=bool(finishing))

    async def _follow_pauses(self, *, is_alive: bool) -> None:
        """Read the pauses and mutes regularly and at the predecessor's end, because a command may still reach it."""
        now = self._clock.now().boot
        read_at = self._pauses_read_at
        if read_at is None:
            self._pauses_read_at = now if is_alive else None
        elif not is_alive or now >= read_at + PAUSE_INTERVAL:
            self._pauses_read_at = now if is_alive else None
            for tracker in self._pause_trackers:
                await tracker.read_again()

    def leave_all(self) -> None:
        """At the stop, leave the runs to the next daemon, which finds them in the same lists."""
        for watched in self._watched.values():
            watched.is_over.set()

    def _watch(self, job: Job, run: OpenRun) -> None:
        if self._loaded.stopping:
            return
        key = run.key
        self._log.info("job %s: run %s is still active on %s", job.name, key.run_id, run.node, extra=about_run(key))
        watched = self._watched[key.run_id] = _WatchedRun(run)
        request = RunRequest(key, job)
        # The pid is left out, because it may name another process in this container.
        live = LiveRun(key, 0, run.started_at or self._clock.now().wall)
        self._launcher.adopt(Adoption(request, live, partial(self._wait, request, watched), is_watched=True))

    async def _wait(self, request: RunRequest, watched: _WatchedRun) -> None:
        """Wait for the end of the run, and pass a cancel or a ``Replace`` on to its daemon."""
        cancellation = request.cancellation
        with cancellation.scope():
            await watched.is_over.wait()
        if cancellation.by is not None or cancellation.cause == REPLACED:
            self._lists.ask_to_end(request.key.run_id, cancellation.by)
        await watched.is_over.wait()
        self._lists.stop_asking(request.key.run_id)
        raise RunLeft

    async def _take_row(self, run: OpenRun) -> bool:
        """Add the run's stored row to the history in memory. Return False if it has none."""
        row = self._history.find_row(run, await self._history.read_since(run))
        if row is not None:
            self._history.merge(run.key.job, [row])
        return row is not None

    async def _let_go(self, run_id: str) -> None:
        """Return once the run is no longer active here. Its process may then be adopted under the same id."""
        watched = self._watched.pop(run_id)
        watched.is_over.set()
        if (active := self._active.find(watched.run.key.job, run_id)) is not None:
            await active.wait_finished()
