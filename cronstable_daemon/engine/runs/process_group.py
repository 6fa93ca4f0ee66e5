"""Waits for a local command, and ends all its processes with SIGTERM and SIGKILL."""

import logging
import signal
from collections.abc import Callable
from typing import Final, Protocol

import anyio

from cronstable.model.clock import Clock, Instant, Seconds
from cronstable.model.runs import RunKey
from cronstable.plugin.contract.runner import Occurrence
from cronstable.process.process_tree import ProcessTree, kill, terminate, wait_until_gone
from cronstable_daemon.engine.memory.request import RunRequest
from cronstable_daemon.engine.runs.supervisor import MAX_SLEEP
from cronstable_daemon.model.log_fields import about_run

SIGKILL_TIMEOUT: Final[Seconds] = 5.0
"""How long processes may survive SIGKILL before their run is stuck."""
STUCK_INTERVAL: Final[Seconds] = 1.0
"""How often such processes are looked for after the warning."""
MAX_SHOWN_PIDS: Final = 10

type OnStuck = Callable[[RunKey, float], None]
"""Receives a run that cannot be ended, and the wall time."""


class Group(Protocol):
    """The part of ``process.spawn.Process`` that also works for a process that is not our child."""

    async def wait(self) -> int | None: ...
    def open_tree(self, run_id: str) -> ProcessTree | None:
        """Return the run's processes, or None if it is too late to tell which they are."""


class GroupRunner:
    """The part of a ``Runner`` that commands share with the processes that are adopted from an earlier daemon."""

    def __init__(self, request: RunRequest, clock: Clock, log: logging.Logger, on_stuck: OnStuck) -> None:
        self._request = request
        self._job = request.job
        self._run_id = request.key.run_id
        self._on_stuck = on_stuck
        self._clock = clock
        self._log = log
        self._kill_at: float | None = None
        self._waiting: anyio.CancelScope | None = None
        self._tree: ProcessTree | None = None
        self.ended: Instant | None = None

    @property
    def was_signalled(self) -> bool:
        """True if the run did not end by itself."""
        return self._tree is not None

    async def cancel(self, handle: str, grace: Seconds) -> None:
        """See ``cancel_nowait``."""
        self.cancel_nowait(grace)

    def cancel_nowait(self, grace: Seconds) -> None:
        """Make ``follow`` send SIGTERM to the run's processes, and SIGKILL after ``grace`` seconds."""
        kill_at = self._clock.now().boot + grace
        self._kill_at = kill_at if self._kill_at is None else min(self._kill_at, kill_at)
        if self._waiting is not None:
            self._waiting.cancel()

    async def find(self, occurrence: Occurrence) -> str | None:
        """Return None. Only a process's parent gets its result, so ``ProcessAdopter`` looks for orphans."""
        return None

    def _until_cancelled(self) -> anyio.CancelScope:
        """Return a scope that ``cancel`` ends. After an earlier ``cancel``, the scope is already cancelled."""
        self._waiting = anyio.CancelScope()
        if self._kill_at is not None:
            self._waiting.cancel()
        return self._waiting

    async def _wait(self, process: Group) -> int | None:
        """Return the exit code. After ``cancel``, wait for all processes of the run."""
        with self._until_cancelled() as waiting:
            await process.wait()
        if waiting.cancelled_caught and (tree := process.open_tree(self._run_id)) is not None:
            self._tree = tree
            await self._end_all(process, tree)
        return await self._note_exit(process)

    async def _note_exit(self, process: Group) -> int | None:
        """Return the exit code of a process that has exited, and record the end of the run."""
        code = await process.wait()
        self.ended = self._clock.now()
        return code

    async def _end_all(self, process: Group, tree: ProcessTree) -> None:
        """Send SIGTERM, send SIGKILL after the grace period, and wait until the processes are gone."""
        if self._find_grace() > 0:
            await terminate(tree)
        else:
            tree.freeze()
            await terminate(tree)
            tree.send(signal.SIGKILL)
        while (left := self._find_grace()) > 0:
            with anyio.move_on_after(min(left, MAX_SLEEP)) as self._waiting:
                await wait_until_gone(tree, self._clock, is_killed=False)
                await process.wait()
                # Without /proc, the first group can have members that no search finds.
                tree.send(signal.SIGKILL)
                return
        await kill(tree)
        with anyio.move_on_after(SIGKILL_TIMEOUT):
            await self._wait_for_killed(process, tree)
            return
        self._log.warning(
            "job %s: processes are still there %g s after SIGKILL, and the run waits for them: "
            "stuck in the kernel, or of another user (pids: %s)",
            self._job.name,
            SIGKILL_TIMEOUT,
            ", ".join(map(str, (await tree.search() or [])[:MAX_SHOWN_PIDS])) or "unknown",
            extra=about_run(self._request.key),
        )
        self._on_stuck(self._request.key, self._clock.now().wall)
        while await tree.search() != []:
            tree.send(signal.SIGKILL)
            await self._clock.sleep(STUCK_INTERVAL)

    def _find_grace(self) -> Seconds:
        """Return the seconds until SIGKILL."""
        return 0.0 if self._kill_at is None else self._kill_at - self._clock.now().boot

    async def _wait_for_killed(self, process: Group, tree: ProcessTree) -> None:
        await process.wait()
        await wait_until_gone(tree, self._clock, is_killed=True)
