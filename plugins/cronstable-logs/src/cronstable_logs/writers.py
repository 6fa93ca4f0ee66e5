"""Buffers the lines of all runs, and saves them with one task and one thread."""

import math
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from itertools import islice
from typing import Final

import anyio
from msgspec import Struct

from cronstable.api import Host, Seconds
from cronstable_logs import rows
from cronstable_logs.failures import describe
from cronstable_logs.folder import Folder
from cronstable_logs.location import HEARTBEAT
from cronstable_logs.log_file import Chunk, LogFile
from cronstable_logs.names import LogName
from cronstable_logs.shares import compute_share
from cronstable_logs.wakeup import Wakeup

BEHIND: Final = 1 << 20
"""The unsaved bytes of a run above which it waits for a working disk."""
MAX_BUFFER: Final = 16 << 20
"""The unsaved bytes of all runs above which lines are dropped while the disk fails."""
MAX_WRITERS: Final = 20_000
PATIENCE: Final[Seconds] = 1.0
"""How long a write may take before no run waits for the disk."""
HUNG_AFTER: Final[Seconds] = 5.0
TIMEOUT: Final[Seconds] = 60.0
RETRY_DELAY: Final[Seconds] = 3.0
GATHER_DELAY: Final[Seconds] = 0.1
"""The pause after a write, in which the lines of a busy run collect."""
_LINES_PER_CHUNK: Final = 500
_CHUNK_OVERHEAD: Final = 150
_RUNS_PER_CALL: Final = 50


class Writer:
    """Implements ``LogWriter``. ``size`` counts its unsaved bytes."""

    def __init__(self, writers: Writers, name: LogName, file: LogFile) -> None:
        self._writers = writers
        self.name, self.file = name, file
        self.chunks: deque[Chunk] = deque()
        self.size = 0
        self.is_closed = False

    def write(self, stream: str, first: int, texts: Sequence[str], at: float) -> None:
        if self.is_closed or not self._writers.has(self):
            return
        for start in range(0, len(texts), _LINES_PER_CHUNK):
            some, number = texts[start : start + _LINES_PER_CHUNK], first + start
            self.chunks.append(Chunk(number, number + len(some) - 1, rows.format_lines(stream, number, some, at)))
            self._count(self.chunks[-1], 1)
        self._writers.schedule(self)

    async def ready(self) -> None:
        if self._is_behind():
            await self._writers.wait_while(lambda: self._is_behind() and not self._writers.is_failing(self))

    def close(self) -> None:
        if not self.is_closed and self._writers.has(self):
            self.is_closed = True
            self._writers.schedule(self)

    def _is_behind(self) -> bool:
        return self.size > BEHIND or (self.size > 0 and self._writers.size > MAX_BUFFER // 2)

    def release(self, through: float) -> None:
        """Free the lines up to the number ``through``."""
        while self.chunks and self.chunks[0].last <= through:
            self._count(self.chunks.popleft(), -1)

    def drop(self, size: int) -> None:
        """Drop the oldest unsaved lines until at most ``size`` bytes are left."""
        if self.size > size:
            first = last = self.chunks[0].first
            while self.size > size:
                self.release(last := self.chunks[0].last)
            self.chunks.appendleft(Chunk(first, last, b""))

    def _count(self, chunk: Chunk, sign: int) -> None:
        change = sign * (len(chunk.data) + _CHUNK_OVERHEAD) if chunk.data else 0
        self.size += change
        self._writers.size += change


class _Write(Struct, frozen=True):
    writer: Writer
    chunks: Sequence[Chunk]
    is_last: bool


class Writers:
    """The runs whose logs have not ended on disk. ``on_saved`` is called after each write of a file."""

    def __init__(self, host: Host, folder: Folder, limit: int, on_saved: Callable[[LogName, LogFile], None]) -> None:
        self._host, self._folder, self._limit, self._on_saved = host, folder, limit, on_saved
        self._open: dict[LogName, Writer] = {}
        self._due: dict[Writer, None] = {}
        self._failed: dict[Writer, None] = {}  # These wait for their next attempt.
        self._errors: dict[Writer, str] = {}
        self._saving: Sequence[_Write] = ()
        self._saving_since = math.inf
        self._work, self._hurry, self._progress = Wakeup(), Wakeup(), Wakeup()
        self.size = 0

    @property
    def error(self) -> str | None:
        """Why some log is not being saved, or None."""
        if self._get_wait() > HUNG_AFTER:
            return describe(TimeoutError())
        return next(iter(self._errors.values()), None)

    def open(self, name: LogName) -> Writer:
        if name in self._open:
            self._forget(self._open[name])
        elif len(self._open) >= MAX_WRITERS:
            oldest = next((failed for failed in self._failed if failed.is_closed), None)
            if oldest:
                lost = oldest.name
                self._host.log.warning("logs: %s/%s is lost: it could not be saved", lost.folder, lost.stem)
                self._forget(oldest)
        writer = self._open[name] = Writer(self, name, LogFile(self._folder, name, self._limit))
        return writer

    def has(self, writer: Writer) -> bool:
        return self._open.get(writer.name) is writer

    def is_failing(self, writer: Writer) -> bool:
        return writer in self._errors

    def is_open(self, name: LogName) -> bool:
        return name in self._open

    def schedule(self, writer: Writer) -> None:
        if writer not in self._failed:
            self._due[writer] = None
            self._work.set()
            if writer.is_closed:
                self._hurry.set()
        if self.size > MAX_BUFFER and self.size > self._compute_limit(writer):
            share = compute_share([each.size for each in self._open.values()], MAX_BUFFER * 3 // 4)
            for each in self._open.values():
                each.drop(share)

    def _compute_limit(self, writer: Writer) -> int:
        """Return the unsaved bytes above which lines are dropped. A disk that is only busy gets more room."""
        if writer in self._errors or self._get_wait() > HUNG_AFTER:
            return MAX_BUFFER
        return MAX_BUFFER * (2 if self._get_wait() >= PATIENCE else 8)

    async def wait_while(self, condition: Callable[[], bool], timeout: Seconds = PATIENCE) -> None:
        """Wait while ``condition`` holds, but not for a write that has already taken ``timeout``."""
        with anyio.move_on_after(timeout):
            while condition() and self._get_wait() < timeout:
                self._hurry.set()
                await self._progress.wait_for_next()

    async def flush(self, is_wanted: Callable[[LogName], bool], timeout: Seconds = PATIENCE) -> None:
        """Wait up to ``timeout`` until the buffered lines are saved, for the logs that ``is_wanted`` selects."""
        busy = {*self._due, *(write.writer for write in self._saving)}
        wanted = (writer for writer in busy if is_wanted(writer.name))
        goals = {writer: writer.chunks[-1].last if writer.chunks else 0 for writer in wanted}

        def is_unsaved(writer: Writer) -> bool:
            is_behind = writer.is_closed or writer.file.last < goals[writer]
            return is_behind and self.has(writer) and writer not in self._errors

        if goals:
            await self.wait_while(lambda: any(map(is_unsaved, goals)), timeout)

    def _retry(self) -> None:
        self._due |= self._failed
        self._failed.clear()

    async def finish(self, timeout: Seconds) -> None:
        """Try once more to save every log."""
        self._retry()
        self._work.set()
        await self.wait_while(lambda: bool(self._due or self._saving), timeout)
        if unsaved := sum(1 for writer in self._open.values() if writer.chunks):
            self._host.log.warning("logs: output of %d run(s) is lost: %s", unsaved, self.error or "no time was left")

    async def run(self) -> None:
        """Save lines until cancelled."""
        retry_at, heartbeat_at = 0.0, self._host.clock.now().boot + HEARTBEAT
        while True:
            now = self._host.clock.now().boot
            if now >= heartbeat_at:
                heartbeat_at = now + HEARTBEAT
                self._due |= {writer: None for writer in self._open.values() if writer not in self._failed}
            if now >= retry_at or not self._failed:
                retry_at = now + RETRY_DELAY
                self._retry()
            if not self._due:
                await self._work.wait(RETRY_DELAY if self._failed else HEARTBEAT / 2)
                continue
            await self._save(list(islice(self._due, _RUNS_PER_CALL)))
            if len(self._due) < _RUNS_PER_CALL:
                await self._hurry.wait(GATHER_DELAY)

    async def _save(self, writers: Sequence[Writer]) -> None:
        for writer in writers:
            del self._due[writer]
        now = self._host.clock.now()
        self._saving = writes = [_Write(writer, tuple(writer.chunks), writer.is_closed) for writer in writers]
        self._saving_since = now.boot
        try:
            call = partial(self._save_in_thread, writes, now.wall)
            errors = await self._host.threads.run(call, timeout=TIMEOUT, lane="logs-write")
        except OSError as error:
            errors = [describe(error)] * len(writes)
        self._saving, self._saving_since = (), math.inf
        for writer, reason in zip(writers, errors, strict=True):
            if self.has(writer):
                self._record(writer, reason)
        self._progress.set()

    def _save_in_thread(self, writes: Sequence[_Write], now: float) -> list[str | None]:
        self._folder.check_space()
        errors: list[str | None] = []
        for write in writes:
            try:
                write.writer.file.save(write.chunks, now, is_last=write.is_last)
                errors.append(None)
            except OSError as error:
                errors.append(describe(error))
        return errors

    def _record(self, writer: Writer, error: str | None) -> None:
        self._errors.pop(writer, None)
        writer.release(writer.file.last)
        if writer.file.has_ended:
            self._forget(writer)
        elif error:
            self._due.pop(writer, None)
            self._failed[writer], self._errors[writer] = None, error
            return
        self._on_saved(writer.name, writer.file)

    def _forget(self, writer: Writer) -> None:
        writer.release(math.inf)
        del self._open[writer.name]
        self._due.pop(writer, None)
        self._failed.pop(writer, None)
        self._errors.pop(writer, None)

    def _get_wait(self) -> Seconds:
        """Return how long the current write has taken. It is negative if there is none."""
        return self._host.clock.now().boot - self._saving_since
