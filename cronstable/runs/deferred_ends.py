"""Postpones the bookkeeping of finished runs during a burst of starts, so that it does not make other jobs late."""

from __future__ import annotations

from collections.abc import Callable


class DeferredEnds:
    """Runs callbacks at once, or queues them per job while on hold."""

    def __init__(self) -> None:
        self._on_hold = False
        self._waiting: dict[str, list[Callable[[], None]]] = {}

    def submit(self, job: str, work: Callable[[], None]) -> None:
        """Call ``work`` now, or after the current hold."""
        if self._on_hold:
            self._waiting.setdefault(job, []).append(work)
        else:
            work()

    def hold(self) -> None:
        """Queue callbacks from now on. The caller must call ``release`` soon, also after an error."""
        self._on_hold = True

    def release(self) -> None:
        """End the hold and run all queued callbacks."""
        self._on_hold = False
        while self._waiting:
            self.flush(next(iter(self._waiting)))

    def flush(self, job: str) -> None:
        """Run the queued callbacks of one job."""
        while waiting := self._waiting.get(job):
            # Take one at a time, so that the rest stay queued if one raises.
            work = waiting.pop(0)
            if not waiting:
                del self._waiting[job]
            work()
