"""Has the skips of a pause judged again when it ends, for the jobs with ``onPaused: repair``."""

import math
from typing import Final

from cronstable.model.clock import Clock, Seconds
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.features.audit.undone import UndoneList
from cronstable_daemon.features.cluster_view.runs.replica import ReplicaObserver
from cronstable_daemon.features.cluster_view.statuses.status_exchange import StatusExchange

MAX_WAIT: Final[Seconds] = 60.0
"""A pause ends by the wall clock, which may jump."""


class PauseWatch(ReplicaObserver):
    """Notices a resume and an expiry, neither of which writes a row."""

    def __init__(self, *, pauses: PauseTracker, statuses: StatusExchange, undone: UndoneList, clock: Clock) -> None:
        self._pauses = pauses
        self._statuses = statuses
        self._undone = undone
        self._clock = clock
        self._changed = EventWakeup()
        pauses.watch(self._changed.set)

    async def wait_until_current(self) -> None:
        """Look for a resume on another node, if it would add to the list."""
        if any(map(self._undone.list_owing_pause, self._pauses.in_force)):
            await self._statuses.refresh()

    async def run(self) -> None:
        """Follow the pauses until cancelled. A node may also hear of a pause only after its first skip."""
        before: dict[str, float] = {}
        while True:
            self._changed.clear()
            now = self._clock.now().wall
            ends = {name: pause.until for name, pause in self._pauses.active.items() if pause.until > now}
            starts = {name: find_pause_start(self._pauses, name, now) for name in ends}
            begun_or_ended = before.items() ^ starts.items()
            for name, start in sorted(begun_or_ended):
                self._undone.review_pause(name, int(start))
            before = starts
            timeout = None
            if ends:
                next_end = min(ends.values())
                timeout = math.ceil(min(MAX_WAIT, next_end - now))
            await self._changed.wait(timeout)


def find_pause_start(pauses: PauseTracker, job: str, now: float) -> float:
    """Return the second before the job's present pause, or infinity. A pause that was extended counts as one."""
    if (pause := pauses.active.get(job)) is None or pause.until <= now:
        return math.inf
    start = pause.since or 0
    for each in reversed(pauses.list_intervals(job)):
        if each.since < start <= each.until + 1:
            start = each.since
    return max(0, start - 1)
