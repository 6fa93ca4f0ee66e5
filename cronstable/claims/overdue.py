"""Tracks missed occurrences that ``onMissed`` catches up although they are older than the sweep's window."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import TypeAlias

from cronstable.claims.rules.pending import ClaimKey
from cronstable.model.decision import Decision

EndCallback: TypeAlias = Callable[[Decision | None], None]
"""Called once, with None when the run has ended or with the decision that refused it. A DEFER may be retried."""


class OverdueClaims(Mapping[ClaimKey, EndCallback]):
    """Overdue occurrences that wait to start.

    They are claimed as attempt 1, because attempt 0 of an occurrence below the log's floor counts as claimed.
    """

    def __init__(self) -> None:
        self._waiting: dict[ClaimKey, EndCallback] = {}
        self._running: dict[str, EndCallback] = {}

    def __getitem__(self, key: ClaimKey) -> EndCallback:
        return self._waiting[key]

    def __iter__(self) -> Iterator[ClaimKey]:
        return iter(self._waiting)

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, key: ClaimKey, callback: EndCallback) -> None:
        """Queue an occurrence to be claimed and started."""
        self._waiting[key] = callback

    def mark_started(self, key: ClaimKey, run_id: str) -> None:
        """Move an occurrence from waiting to running."""
        if (callback := self._waiting.pop(key, None)) is not None:
            self._running[run_id] = callback

    def end(self, key: ClaimKey, refusal: Decision | None) -> bool:
        """Remove a waiting occurrence and call its callback. Return False if it was not waiting."""
        callback = self._waiting.pop(key, None)
        if callback is not None:
            callback(refusal)
        return callback is not None

    def finish_run(self, run_id: str, refusal: Decision | None) -> bool:
        """Remove a running occurrence and call its callback. Return False if the run is not tracked here."""
        callback = self._running.pop(run_id, None)
        if callback is not None:
            callback(refusal)
        return callback is not None
