"""Decides from the versions of a run list whether its daemon is dead."""

import math
from collections.abc import Iterable

from cronstable.model.clock import Seconds


class HeartbeatTracker:
    """A record of when each run list was last seen to change. A live daemon rewrites its list regularly.

    A daemon counts as dead once its list has been unchanged for ``dead_after`` seconds. After an outage of the store,
    it first gets ``reopen_time`` seconds to connect again. All times are boot times of the reader.
    """

    def __init__(self, *, dead_after: Seconds, reopen_time: Seconds) -> None:
        self._dead_after = dead_after
        self._reopen_time = reopen_time
        self._first_seen: dict[tuple[str, str], float] = {}  # by name and version of a list
        self._outage_at = -math.inf

    def record_outage(self, now: float) -> None:
        """Record that the store may have been unreachable until ``now``, for the other daemons too."""
        self._outage_at = now

    def record_read(self, lists: Iterable[tuple[str, str]], now: float) -> None:
        """Record the name and version of each list that a read has found. All other lists are forgotten."""
        self._first_seen = {each: self._first_seen.get(each, now) for each in lists}

    def has_stopped(self, name: str, version: str, at: float) -> bool:
        """Return True if a list of the last read had been unchanged for too long at the time ``at``."""
        silent_since = max(self._first_seen[name, version], self._outage_at + self._reopen_time)
        return at >= silent_since + self._dead_after
