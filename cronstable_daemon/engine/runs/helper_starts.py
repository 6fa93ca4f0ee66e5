"""Bounds the starts through the exec helper. Each takes a process, a few megabytes and four descriptors."""

import os
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import anyio

from cronstable.process.spawn import SpawnFailed

MAX_HUNG_PER_JOB: Final = 8
MAX_HUNG: Final = 512
"""It applies to all jobs together. A low limit of open files lowers it."""
MAX_NEW: Final = 128


class HelperStartLimiter:
    """Lets a burst take turns, and counts the starts that hang.

    A new start holds a slot of ``on_shares`` or ``as_users`` until it succeeds, or for ``QUICK_START`` at most.
    """

    def __init__(self) -> None:
        open_files = os.sysconf("SC_OPEN_MAX")
        self._max_hung = min(MAX_HUNG, max(2, open_files // 16)) if open_files > 0 else MAX_HUNG
        slots = min(MAX_NEW, self._max_hung // 2)
        self.on_shares = anyio.Semaphore(slots, fast_acquire=True)
        self.as_users = anyio.Semaphore(slots, fast_acquire=True)
        self.hung = Counter[str]()

    @contextmanager
    def count_hung(self, job: str, awaited: str) -> Iterator[None]:
        """Count a start as hung within the block. Raise ``SpawnFailed`` if too many are."""
        for count, limit in ((self.hung[job], MAX_HUNG_PER_JOB), (self.hung.total(), self._max_hung)):
            if count >= limit:
                raise SpawnFailed(f"no answer from {awaited}, and {count} earlier runs are still waiting")
        self.hung[job] += 1
        try:
            yield
        finally:
            self.hung[job] -= 1
