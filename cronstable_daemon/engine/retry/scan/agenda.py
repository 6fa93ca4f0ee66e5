"""Notes which jobs the scan must check, and when."""

from collections.abc import Iterable
from typing import Final

import anyio

from cronstable.model.clock import Seconds
from cronstable.model.job import Job
from cronstable.model.runs import RunRecord
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.memory.observer import RunObserver

SCAN_INTERVAL: Final[Seconds] = 55.0
"""The average time between two listings of the jobs that have stored retries."""
RETRY_DELAY: Final[Seconds] = 5.0
"""The delay before a failed read or takeover is tried again."""
POLL_INTERVAL: Final[Seconds] = 1.0
"""The delay before the next check of a job whose leader or lock will soon be known."""
OFFER_DELAY: Final[Seconds] = 2.0
"""How long a daemon that is finishing may take to offer the retry of a run that has failed."""
SHORTEST_SLEEP: Final[Seconds] = 0.05


class ScanAgenda(RunObserver):
    """The scan's list of work. Each part of the scan adds to it. Times are those of ``anyio.current_time``."""

    def __init__(self) -> None:
        self.unrestored: set[str] = set()
        """The jobs for which this node may have saved a retry before its restart. Each round checks them."""
        self.with_other_names: set[str] = set()
        """The jobs whose retries cannot move between nodes, and that may have one under another node name."""
        self._check_at: dict[str, float] = {}
        self._check_after_run: set[str] = set()
        self._restore_at: dict[str, float] = {}  # by job: when it joins ``unrestored`` again
        self._wakeup = EventWakeup()

    def check_now(self, names: Iterable[str], now: float) -> None:
        """Have these jobs checked in the current round."""
        self._check_at |= dict.fromkeys(names, now)

    def check_later(self, name: str, delay: Seconds) -> None:
        """Have the job checked after ``delay``, unless a check is planned already."""
        self._check_at.setdefault(name, anyio.current_time() + delay)

    def check_after_next_run(self, name: str) -> None:
        """Have the job checked when its next run ends, because that run may supersede a stored retry."""
        self._check_after_run.add(name)

    def on_finished(self, job: Job, record: RunRecord) -> None:
        if job.name in self._check_after_run:
            self._check_at[job.name] = 0.0
            self.wake()

    def on_watch_ended(self, job: Job) -> None:
        self._restore_at[job.name] = anyio.current_time() + OFFER_DELAY
        self.wake()

    def list_due(self, now: float) -> set[str]:
        """Return the jobs to check in this round."""
        for name in [name for name, at in self._restore_at.items() if at <= now]:
            del self._restore_at[name]
            self.unrestored.add(name)
        return {name for name, at in self._check_at.items() if at <= now} | self.unrestored

    def begin_check(self, name: str) -> None:
        """Forget the job's planned checks. The check that begins now plans the next one."""
        self._check_at.pop(name, None)
        self._check_after_run.discard(name)

    def wake(self) -> None:
        """Begin the next round now."""
        self._wakeup.set()

    async def wait(self, until: float) -> None:
        """Return when a check is due, when ``wake`` is called, or at the time ``until``."""
        wake_at = min([until, *self._check_at.values(), *self._restore_at.values()])
        await self._wakeup.wait(max(SHORTEST_SLEEP, wake_at - anyio.current_time()))
        self._wakeup.clear()
