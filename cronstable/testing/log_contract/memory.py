"""The reference log store in memory, and stores with planted bugs that ``LogStoreContract`` must catch."""

from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import replace
from typing import Final

import anyio

from cronstable.api import EpochSeconds, Line, StoredLog

BUGS: Final = (
    "strips the lines",
    "reads everything at once",
    "repeats the line before a page",
    "searches by case",
    "saves only at the end",
    "never ends a log",
    "lists oldest first",
    "pages by time",
    "folds the case of jobs",
    "finds by prefix",
    "appends to an adopted log",
    "finds nothing in an outage",
    "hides an outage",
    "waits in an outage",
    "waits at the start",
)
_BATCH: Final = 500


class MemoryLogs:
    """A ``LogHarness``. Its stores have ``bug``, which is None or one of ``BUGS``."""

    def __init__(self, bug: str | None = None) -> None:
        self.bug = bug
        self.logs: dict[tuple[str, str], _MemoryWriter] = {}
        self.is_down = False

    @asynccontextmanager
    async def open_store(self) -> AsyncIterator[MemoryLogStore]:
        """Return a new store."""
        if self.is_down and self.bug == "waits at the start":
            await anyio.sleep_forever()
        yield MemoryLogStore(self)

    @contextmanager
    def outage(self) -> Iterator[None]:
        """Fail all reads, and lose all lines, inside the block."""
        self.is_down = True
        try:
            yield
        finally:
            self.is_down = False


class _MemoryWriter:
    def __init__(self, place: MemoryLogs, log: StoredLog, lines: list[Line]) -> None:
        self._place, self.log, self.lines = place, log, lines

    def write(self, stream: str, first: int, texts: Sequence[str], at: float) -> None:
        if self._place.bug == "strips the lines":
            texts = [text.strip() for text in texts]
        if not self._place.is_down:
            self.lines += (Line(number, stream, text, at) for number, text in enumerate(texts, first))

    async def ready(self) -> None:
        if self._place.is_down and self._place.bug == "waits in an outage":
            await anyio.sleep_forever()

    def close(self) -> None:
        self.log = replace(self.log, is_complete=self._place.bug != "never ends a log")


class MemoryLogStore:
    """Implements ``LogStore``, which documents the methods."""

    def __init__(self, place: MemoryLogs) -> None:
        self._place, self._bug = place, place.bug

    @property
    def problem(self) -> str | None:
        return "the store is down" if self._place.is_down and self._bug != "hides an outage" else None

    def _get_key(self, job: str, run_id: str) -> tuple[str, str]:
        return job.lower() if self._bug == "folds the case of jobs" else job, run_id

    def _reach(self) -> dict[tuple[str, str], _MemoryWriter]:
        if self._place.is_down:
            if self._bug == "finds nothing in an outage":
                return {}
            raise OSError("the store is down")
        if self._bug == "saves only at the end":
            return {key: writer for key, writer in self._place.logs.items() if writer.log.is_complete}
        return self._place.logs

    def open(self, job: str, run_id: str, started_at: EpochSeconds) -> _MemoryWriter:
        earlier = self._place.logs.get(key := self._get_key(job, run_id))
        lines = earlier.lines if earlier and self._bug == "appends to an adopted log" else []
        self._place.logs[key] = _MemoryWriter(self._place, StoredLog(job, run_id, started_at, is_complete=False), lines)
        return self._place.logs[key]

    async def find(self, job: str, run_id: str) -> StoredLog | None:
        if self._bug == "finds by prefix":
            return next((log for log in await self.list_logs(job, 100) if log.run_id.startswith(run_id)), None)
        writer = self._reach().get(self._get_key(job, run_id))
        return None if writer is None else writer.log

    async def list_logs(self, job: str, limit: int, before: StoredLog | None = None) -> Sequence[StoredLog]:
        def get_order(log: StoredLog) -> tuple[int, str]:
            return log.started_at, "" if self._bug == "pages by time" else log.run_id

        logs = [writer.log for writer in self._reach().values() if writer.log.job == job]
        older = [log for log in logs if before is None or get_order(log) < get_order(before)]
        return sorted(older, key=get_order, reverse=self._bug != "lists oldest first")[:limit]

    def _get_lines(self, log: StoredLog) -> list[Line]:
        writer = self._reach().get(self._get_key(log.job, log.run_id))
        return [] if writer is None else writer.lines

    async def count_lines(self, log: StoredLog) -> int:
        return lines[-1].number if (lines := self._get_lines(log)) else 0

    async def read(self, log: StoredLog, after: int = 0, containing: str = "") -> AsyncGenerator[Sequence[Line]]:
        if self._bug == "repeats the line before a page":
            after -= 1
        fold = str if self._bug == "searches by case" else str.lower
        lines = [line for line in self._get_lines(log) if line.number > after and containing in fold(line.text)]
        size = len(lines) + 1 if self._bug == "reads everything at once" else _BATCH
        for start in range(0, len(lines), size):
            yield lines[start : start + size]
