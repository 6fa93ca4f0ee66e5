"""Adopts the local processes that have outlived an earlier daemon of this node."""

import logging
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Final

import anyio
from attrs import define
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import Job
from cronstable.model.runs import EXECUTION_TIMEOUT, LiveRun, Outcome, RunRecord
from cronstable.plugin.contract.runner import RunEnd, StartRefused, StartRequest, WriteOutput
from cronstable.plugin.contract.system import Threads
from cronstable.process.process_tree import ProcessTree
from cronstable_daemon.engine.memory.capture import LineSink
from cronstable_daemon.engine.memory.request import RunRequest
from cronstable_daemon.engine.runs.launcher import Adoption, Launcher, RunLeft
from cronstable_daemon.engine.runs.lease_guard import LeaseGuard
from cronstable_daemon.engine.runs.masking import SecretReader
from cronstable_daemon.engine.runs.process_group import GroupRunner, OnStuck
from cronstable_daemon.engine.runs.rules.outcome import make_timeout_cause
from cronstable_daemon.engine.runs.supervisor import RunSupervisor
from cronstable_daemon.engine.state.run_lists import RunLists
from cronstable_daemon.model.log_fields import about_run
from cronstable_daemon.model.open_run import OpenRun
from cronstable_daemon.system.process_table import Orphan, ProcessTable, is_alive

POLL_INTERVAL: Final[Seconds] = 1.0
"""How often an adopted process is polled. It is no child of this daemon, so it cannot be awaited."""
KILL_POLL_INTERVAL: Final[Seconds] = 0.1
SEARCH_TIMEOUT: Final[Seconds] = 2.0
LOST = "the daemon that started it died before it ended; how it ended is not known"


class _PolledGroup:
    """A process group that is known only through the process table. ``process`` is the pid and start token."""

    def __init__(self, table: ProcessTable, process: tuple[int, str], clock: Clock) -> None:
        self._table = table
        self._process = process
        self._clock = clock
        self._is_ending = False

    async def wait(self) -> int | None:
        while is_alive(self._table, self._process):
            await self._clock.sleep(KILL_POLL_INTERVAL if self._is_ending else POLL_INTERVAL)
        return None

    def open_tree(self, run_id: str) -> ProcessTree | None:
        # Once the first process has exited, the id of its session may be reused.
        self._is_ending = is_alive(self._table, self._process)
        return self._table.open_tree(self._process, run_id) if self._is_ending else None


class _SurvivorRunner(GroupRunner):
    """A ``Runner`` for a process that has already started. Cancelling ``follow`` leaves the process running."""

    def __init__(
        self, request: RunRequest, group: _PolledGroup, clock: Clock, log: logging.Logger, on_stuck: OnStuck
    ) -> None:
        super().__init__(request, clock, log, on_stuck)
        self._group = group

    async def start(self, request: StartRequest) -> str:
        raise StartRefused("an earlier daemon has started this run")

    async def follow(self, handle: str, write: WriteOutput) -> RunEnd:
        await self._wait(self._group)
        return RunEnd(1, LOST)


@define(kw_only=True, eq=False, repr=False, slots=False)
class ProcessAdopter:
    """The processes of this node's runs that are still going although their daemon is gone.

    Only a parent process learns an exit code, so an adopted run ends with an unknown outcome.
    """

    _loaded: LoadedConfig
    _launcher: Launcher
    _on_stuck: OnStuck
    _guard: LeaseGuard
    _lists: RunLists
    _table: ProcessTable
    _sink: LineSink
    _secrets: SecretReader
    _threads: Threads
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._orphans: Mapping[str, Orphan] = {}
        self._following: dict[str, anyio.CancelScope] = {}

    async def search(self) -> Mapping[str, Orphan]:
        """Search the process table for this node's runs that have lost their daemon, and return them by run id."""
        with suppress(TimeoutError):
            search = partial(self._table.find_orphans, self._loaded.node)
            self._orphans = await self._threads.run(search, timeout=SEARCH_TIMEOUT, lane="spawn")
        return self._orphans

    def adopt(self, job: Job, run: OpenRun) -> OpenRun | None:
        """Adopt a run of an earlier daemon of this node and return it, or return None if its process is gone."""
        run_id = run.key.run_id
        orphan = self._orphans.get(run_id)
        found = None if orphan is None else orphan.process
        process = run.process if self._lists.is_inherited(run) else found
        if process is None or not is_alive(self._table, process):
            return None
        live = LiveRun(run.key, process[0], self._clock.now().wall if run.started_at is None else run.started_at)
        if not self._loaded.stopping:
            self._log.warning(
                "job %s: run %s outlived its daemon and is still running (pid %d)",
                job.name,
                run_id,
                live.pid,
                extra=about_run(run.key),
            )
            self._following[run_id] = anyio.CancelScope()
            request = RunRequest(run.key, job)
            follow = partial(self._follow, request, process, live.started_at, run.node)
            self._launcher.adopt(Adoption(request, live, follow))
        return replace(run, process=process, started_at=live.started_at)

    def leave_all(self) -> None:
        """At the stop, leave the adopted runs to the next daemon, except those that ``onLeaseLost`` has to end."""
        for run_id, scope in self._following.items():
            if not self._guard.must_end_before_release(run_id):
                scope.cancel()

    async def _follow(
        self, request: RunRequest, process: tuple[int, str], started_at: float, node: str | None
    ) -> RunRecord:
        """Poll an adopted process until it ends, and return the run's record. Raise ``RunLeft`` if it is left."""
        clock = self._clock
        run_id = request.key.run_id
        limit = request.job.options.execution_timeout
        group = _PolledGroup(self._table, process, clock)
        runner = _SurvivorRunner(request, group, clock, self._log, self._on_stuck)
        supervisor = RunSupervisor(runner, request, clock, self._sink, self._secrets.open(request), self._log)
        with self._following[run_id] as scope:
            await supervisor.follow("", None if limit is None else started_at + limit - clock.now().wall)
        del self._following[run_id]
        if scope.cancelled_caught:
            raise RunLeft
        outcome, code, reason = Outcome.UNKNOWN, None, LOST
        if runner.was_signalled and supervisor.timed_out:
            outcome, code, reason = Outcome.FAILURE, EXECUTION_TIMEOUT, make_timeout_cause(limit or 0).format()
        elif runner.was_signalled:
            outcome, reason = Outcome.CANCELLED, request.cancellation.cause.format()
        return RunRecord(
            request.key, outcome, code, started_at, clock.now().wall, duration=None, fail_reason=reason, node=node
        )
