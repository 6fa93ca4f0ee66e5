"""Waits for a local process group, and ends it with SIGTERM and SIGKILL."""

from __future__ import annotations

import logging
import signal
from typing import Final, Protocol

import anyio

from cronstable.engine.runs.supervisor import MAX_SLEEP
from cronstable.model.clock import Clock, Instant, Seconds
from cronstable.model.job import Job
from cronstable.plugin.contract.runner import Occurrence

SIGKILL_TIMEOUT: Final[Seconds] = 5.0
"""How long a process group may survive SIGKILL before a warning is logged."""

_CONTINUE: Final = getattr(signal, "SIGCONT", None)


class Group(Protocol):
    """The part of ``process.spawn.Process`` that also works for a process that is not our child."""

    @property
    def pid(self) -> int: ...
    async def wait(self) -> int | None: ...
    def signal_group(self, signum: int) -> None: ...
    def is_group_alive(self) -> bool: ...


class GroupRunner:
    """The part of a ``Runner`` that commands share with the processes that are adopted from an earlier daemon."""

    def __init__(self, job: Job, clock: Clock, log: logging.Logger) -> None:
        self._job = job
        self._clock = clock
        self._log = log
        self._kill_at: float | None = None
        self._waiting: anyio.CancelScope | None = None
        self.ended: Instant | None = None
        self.was_signalled = False

    async def cancel(self, handle: str, grace: Seconds) -> None:
        """See ``cancel_nowait``."""
        self.cancel_nowait(grace)

    def cancel_nowait(self, grace: Seconds) -> None:
        """Make ``follow`` send SIGTERM to the group, and SIGKILL after ``grace`` seconds."""
        kill_at = self._clock.now().boot + grace
        self._kill_at = kill_at if self._kill_at is None else min(self._kill_at, kill_at)
        if self._waiting is not None:
            self._waiting.cancel()

    async def find(self, occurrence: Occurrence) -> str | None:
        """Return None. Only a process's parent gets its result, so ``Survivors`` looks for orphans."""
        return None

    async def _wait(self, process: Group) -> int | None:
        """Return the exit code. After ``cancel``, wait for the whole group."""
        with anyio.CancelScope() as self._waiting:
            if self._kill_at is not None:
                self._waiting.cancel()
            await process.wait()
        if self._waiting.cancelled_caught:
            await self._end_group(process)
        code = await process.wait()
        self.ended = self._clock.now()
        return code

    async def _end_group(self, process: Group) -> None:
        """Send SIGTERM, wait until the group exits or its grace period ends, and then always send SIGKILL."""
        self.was_signalled = True
        process.signal_group(signal.SIGTERM)
        if _CONTINUE is not None:
            # A stopped process handles SIGTERM only after it continues.
            process.signal_group(_CONTINUE)
        while self._kill_at is not None and (left := self._kill_at - self._clock.now().boot) > 0:
            with anyio.move_on_after(min(left, MAX_SLEEP)) as self._waiting:
                await self._wait_for_group(process)
                break
        process.signal_group(signal.SIGKILL)
        with anyio.move_on_after(SIGKILL_TIMEOUT) as limit:
            await self._wait_for_group(process)
        if limit.cancelled_caught:
            self._log.warning(
                "job %s: processes of group %d are still there %g s after SIGKILL: stuck in the kernel, or not ours",
                self._job.name,
                process.pid,
                SIGKILL_TIMEOUT,
            )

    async def _wait_for_group(self, process: Group) -> None:
        await process.wait()
        pause = 0.01
        while process.is_group_alive():
            await self._clock.sleep(pause)
            pause = min(2 * pause, 0.2)
