"""Lets many tasks share one read of a store."""

from collections.abc import Awaitable, Callable

import anyio


class SharedRead[T]:
    """Makes one call of ``read`` at a time, for all tasks that were waiting when the call began."""

    def __init__(self, read: Callable[[], Awaitable[T]]) -> None:
        self._read = read
        self._lock = anyio.Lock()
        self._begun = 0
        self._last: tuple[int, T] | None = None

    async def get(self) -> T:
        """Return the result of a read that began after this call."""
        before = self._begun
        async with self._lock:
            if self._last is None or self._last[0] <= before:
                self._begun += 1
                self._last = (self._begun, await self._read())
            return self._last[1]
