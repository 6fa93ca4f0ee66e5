"""The reading half of ``LogStore``."""

import errno
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from functools import partial
from typing import Final

from cronstable.api import Host, Line, Seconds, StoredLog
from cronstable_logs import rows
from cronstable_logs.failures import StoreFailure, describe
from cronstable_logs.location import SMALL_BLOCK, Location, Part, count_lines, iter_blocks
from cronstable_logs.names import MAX_ID_LENGTH, LogName, encode_id, encode_job
from cronstable_logs.writers import Writers

TIMEOUT: Final[Seconds] = 60.0
_KNOWN_RUNS: Final = 1000
_MAX_MOVES: Final = 5


class Reader:
    """Reads each log from the first of ``locations`` that has it. ``label`` names them in errors.

    A log moves only from an earlier location to a later one, so a search in that order cannot miss it.
    """

    def __init__(self, host: Host, locations: Sequence[Location], label: str, writers: Writers) -> None:
        self._host, self._locations, self._label, self._writers = host, locations, label, writers
        self._known: dict[tuple[str, str], LogName] = {}
        self._short: tuple[StoredLog, bytes] | None = None  # the rows of the log that was counted last, if it is short

    def remember(self, name: LogName) -> None:
        """Note a run's log, so that finding it needs no search."""
        self._known[name.folder, name.encoded_id] = name
        if len(self._known) > _KNOWN_RUNS:
            del self._known[next(iter(self._known))]

    async def find(self, job: str, run_id: str) -> StoredLog | None:
        key = folder, encoded_id = encode_job(job), encode_id(run_id)
        if not 0 < len(encoded_id) <= MAX_ID_LENGTH:
            return None
        await self._writers.flush(lambda name: (name.folder, name.encoded_id) == key)
        found = await self._call(partial(self._find, folder, encoded_id, self._known.pop(key, None)))
        if found is None:
            return None
        name, is_complete = found
        if is_complete or self._writers.is_open(name):  # A daemon that adopts the run may give its log another name.
            self.remember(name)
        return StoredLog(job, run_id, name.started_at, is_complete)

    def _find(self, folder: str, encoded_id: str, known: LogName | None) -> tuple[LogName, bool] | None:
        for location in self._locations:
            if known and location.is_complete(known):
                return known, True
            if known and self._writers.is_open(known) and location.list_parts(known):
                return known, False
            if name := location.find(folder, encoded_id):
                if location.is_complete(name):
                    return name, True
                if location.list_parts(name):
                    return name, False
        return None

    async def list_logs(self, job: str, limit: int, before: StoredLog | None = None) -> Sequence[StoredLog]:
        folder, bound = encode_job(job), _get_name(before).stem if before else "~"
        await self._writers.flush(lambda name: name.folder == folder)
        lists = await self._call(lambda: [each.list_logs(folder, limit, bound) for each in self._locations])
        stems = {stem: is_complete for listed in reversed(lists) for stem, is_complete in listed.items()}
        names = [LogName(folder, stem) for stem in sorted(stems, reverse=True)[: max(0, limit)]]
        return [StoredLog(job, name.run_id, name.started_at, stems[name.stem]) for name in names]

    async def count_lines(self, log: StoredLog) -> int:
        await self._writers.flush((name := _get_name(log)).__eq__)
        total, short = await self._call(partial(self._count_lines, name, log.is_complete))
        self._short = None if short is None else (log, short)
        return total

    def _count_lines(self, name: LogName, has_ended: bool) -> tuple[int, bytes | None]:
        """Also return the rows of a short log that has ended. A search then needs only one call for it."""
        for _ in range(_MAX_MOVES):
            try:
                location, parts = self._find_parts(name)
                if not (has_ended and len(parts) == 1 and parts[0].size <= SMALL_BLOCK):
                    return count_lines(location, parts, has_ended=has_ended), None
                data = b"".join(iter_blocks(location, parts, 0))
                return rows.find_last_number(data), data
            except FileNotFoundError:
                continue
        return 0, None

    def _find_parts(self, name: LogName) -> tuple[Location, list[Part]]:
        copies = ((each, each.list_parts(name)) for each in self._locations)
        return next((copy for copy in copies if copy[1]), (self._locations[0], []))

    async def read(self, log: StoredLog, after: int = 0, containing: str = "") -> AsyncGenerator[Sequence[Line]]:
        if (short := self._short) is not None and short[0] is log:
            if lines := rows.parse_lines(rows.skip_through(short[1], after)):
                yield lines
            return
        await self._writers.flush((name := _get_name(log)).__eq__)
        batches = (rows.parse_lines(block) for block in self._iter_blocks(name, after))
        while (batch := await self._call(partial(next, batches, None))) is not None:
            if batch:
                yield batch

    def _iter_blocks(self, name: LogName, after: int) -> Iterator[bytes]:
        """Yield the rows after ``after``. The end of a run moves its files, so look for them again if one is gone."""
        for attempt in range(_MAX_MOVES):
            location, parts = self._find_parts(name)
            if attempt and not parts:
                break
            try:
                for block in iter_blocks(location, parts, after):
                    after = rows.find_last_number(block)
                    yield block
            except FileNotFoundError:
                continue
            return
        raise StoreFailure(errno.ENOENT, "the log was removed while it was being read")

    async def _call[T](self, call: Callable[[], T]) -> T:
        try:
            return await self._host.threads.run(call, timeout=TIMEOUT, lane="logs-read")
        except OSError as error:
            raise StoreFailure(f"cannot read {self._label}: {describe(error)}") from None


def _get_name(log: StoredLog) -> LogName:
    return LogName.of(log.job, log.run_id, log.started_at)
