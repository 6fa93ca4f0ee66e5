"""Lists the jobs that have stored retries, and passes each job to the part of the scan that deals with them."""

import math
from collections.abc import Awaitable, Callable
from typing import Final

import anyio
from attrs import define

from cronstable.model.clock import Seconds
from cronstable.plugin.contract.system import Rng
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.retry.record_log import RetryLog, get_retry_stream
from cronstable_daemon.engine.retry.scan.agenda import RETRY_DELAY, SCAN_INTERVAL, ScanAgenda
from cronstable_daemon.engine.retry.scan.inherited import InheritedRetries
from cronstable_daemon.engine.retry.scan.other_names import OtherNames
from cronstable_daemon.engine.retry.scan.restore import RetryRestore
from cronstable_daemon.engine.retry.scan.takeover import RetryTakeover
from cronstable_daemon.engine.scope import JobScopes, OtherRetry
from cronstable_daemon.system.concurrency import for_each

JITTER: Final = 0.1
LONGEST_OVERLAP: Final[Seconds] = 3600.0
"""How long after its start a lone daemon looks for new retries of the daemon that it replaces."""
PREFIX: Final = "retries/"


@define(kw_only=True, eq=False, repr=False, slots=False)
class RetryScan:
    """The loop that looks for stored retries: at the start, and about once a minute if they can move between nodes.

    The check of a job returns the delay until the next one, or None if the job needs none before the next listing.
    """

    _agenda: ScanAgenda
    _restore: RetryRestore
    _takeover: RetryTakeover
    _other_names: OtherNames
    _inherited: InheritedRetries
    _retry_log: RetryLog
    _gate: Gate
    _scopes: JobScopes
    _read_boot_id: Callable[[], Awaitable[str | None]]
    _rng: Rng

    def __attrs_post_init__(self) -> None:
        self._state = self._retry_log.state
        self._has_listed_own = False
        self._must_list = True
        self._list_at = 0.0

    def wake(self) -> None:
        """List and check the jobs now, after a change of leadership."""
        self._must_list = True
        self._agenda.wake()

    async def run(self) -> None:
        """Resume this node's stored retries, and then those that other daemons leave, until cancelled."""
        self._retry_log.boot_id = await self._read_boot_id()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._wake_when_open)
            await self._loop()

    async def _wake_when_open(self) -> None:
        await self._state.wait_open()
        self.wake()

    async def _loop(self) -> None:
        overlap_until = anyio.current_time() + LONGEST_OVERLAP
        while True:
            if self._state.configured and not self._has_listed_own:
                await self._list_own()
            now = anyio.current_time()
            if (self._must_list or now >= self._list_at) and self._retry_log.supports_takeover:
                await self._list_for_takeover(now)
            elif now >= self._list_at:
                if self._list_at and now < overlap_until:
                    await self._list_for_replaced_daemon(now)
                self._list_at = now + SCAN_INTERVAL
            await for_each(self._list_due(now), self._check)
            await self._agenda.wait(self._find_next_listing(now))

    def _find_next_listing(self, now: float) -> float:
        if not self._state.configured:
            return math.inf
        return self._list_at if self._has_listed_own else now + RETRY_DELAY

    # -- listing the jobs ---------------------------------------------------------------------------------------------

    async def _list_own(self) -> None:
        """Note the jobs for which this node may have saved a retry before its restart."""
        if (names := await self._list_jobs()) is not None:
            self._agenda.unrestored.update(names)
            self._has_listed_own = True

    async def _list_for_takeover(self, now: float) -> None:
        """Note the jobs for which another node may have left a retry."""
        self._must_list = False
        names = await self._list_jobs()
        interval = SCAN_INTERVAL * (1 + JITTER * (2 * self._rng.random() - 1))
        self._list_at = now + (RETRY_DELAY if names is None else interval)
        self._agenda.check_now(names or (), now)

    async def _list_for_replaced_daemon(self, now: float) -> None:
        """Note the jobs for which the daemon that this lone daemon replaces may have saved a retry since."""
        if self._state.configured and self._scopes.get_retry_rule(None) is OtherRetry.INHERIT:
            names = await self._list_jobs() or ()
            self._agenda.with_other_names.update(names)
            self._agenda.check_now(names, now)

    async def _list_jobs(self) -> list[str] | None:
        """Return the jobs that have a retry stream, including removed jobs. None if the store did not answer."""
        if (streams := await self._state.streams(PREFIX)) is None:
            return None
        if not streams:
            return []
        known = {get_retry_stream(name): name for name in self._gate.jobs}
        names = [known.get(stream, stream.removeprefix(PREFIX)) for stream in streams]
        self._takeover.forget_jobs_except(names)
        return names

    def _list_due(self, now: float) -> list[str]:
        due = self._agenda.list_due(now)
        # An inherited retry may be this node's own, so a local store is read first.
        if self._has_listed_own or not self._state.configured or self._state.shared:
            due.update(self._inherited.list_jobs())
        return sorted(due)

    # -- checking one job ---------------------------------------------------------------------------------------------

    async def _check(self, name: str) -> None:
        """Deal with the job's stored retries, and note when that is needed again."""
        self._agenda.begin_check(name)
        if self._gate.may_be_left_out(name):
            self._agenda.check_later(name, RETRY_DELAY)
            return
        job = self._gate.jobs.get(name)
        async with self._retry_log.get_lock(name):
            delay = await self._restore.check(name) if name in self._agenda.unrestored else None
            if delay is None:
                self._agenda.unrestored.discard(name)
            if self._retry_log.supports_takeover and self._scopes.can_move_retry(job):
                delay = await self._takeover.check(name) or delay
            elif delay is None:
                delay = self._other_names.abandon_inherited(name) or await self._other_names.check(name)
        if delay is not None and delay < SCAN_INTERVAL * (1 + JITTER):
            self._agenda.check_later(name, delay)
