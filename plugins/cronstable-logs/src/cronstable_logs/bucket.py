"""Logs in a bucket. Every call here blocks.

A bucket lists slowly and only in ascending order. So a job's folder has a folder per day, and ``.index/JOB/ID`` holds
the stem of each run. An object cannot grow, so an active run has parts: ``STEM.parts/COPY-FIRST.log``. ``COPY`` is the
time of the log's first row. It keeps the parts of a daemon that adopts the run apart from the earlier ones.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from cronstable_logs.connection import Connection, RemoteFile
from cronstable_logs.failures import StoreFailure
from cronstable_logs.location import Entry, Part
from cronstable_logs.names import EARLIER, LOG, PARTS, LogName, is_job_folder, split_file_name

_DAY: Final = re.compile(r"\d{4}-\d\d-\d\d")
_PART: Final = re.compile(r"(\d{17})-(\d{12,})\.log")
_HEARTBEAT: Final = "active"
_PROBE: Final = ".index/.probe"
_PLACE: Final = ".index/.place"
_FEW_RUNS_A_DAY: Final = 200


class Bucket:
    """Implements ``Location``. ``new_place`` is a random text for a bucket that has no ``place`` yet."""

    def __init__(self, connection: Connection, new_place: str) -> None:
        self._connection = connection
        self._new_place = new_place
        self.place: str | None = None

    def read(self, path: str, start: int, end: int) -> bytes:
        return self._connection.read(path, start, end)

    def list_parts(self, name: LogName) -> list[Part]:
        if (size := self.find_size(name)) is None:
            if copies := self.list_copies(name):
                return copies[max(copies)]
            size = self.find_size(name)  # The run may just have ended.
        return [] if size is None else [Part(0, _get_path(name, LOG), size)]

    def list_copies(self, name: LogName) -> dict[str, list[Part]]:
        """Return the parts of a log by the copy that they belong to."""
        copies = defaultdict(list)
        for file in sorted(self._connection.list_files(_get_path(name, PARTS)), key=lambda file: file.path):
            if found := _PART.fullmatch(file.path.rpartition("/")[2]):
                copies[found[1]].append(Part(int(found[2]), file.path, file.size))
        return dict(copies)

    def find_size(self, name: LogName) -> int | None:
        """Return the size of a complete log, or None if there is none."""
        file = self._connection.stat(_get_path(name, LOG))
        return None if file is None else file.size

    def is_complete(self, name: LogName) -> bool:
        return self.find_size(name) is not None

    def find(self, folder: str, encoded_id: str) -> LogName | None:
        try:
            text = self._connection.read(_get_index_path(folder, encoded_id), 0, 300).decode(errors="replace")
        except FileNotFoundError:
            return None
        name = LogName(folder, split_file_name(text + LOG)[0])
        return name if name.encoded_id == encoded_id else None

    def list_logs(self, folder: str, limit: int, before: str) -> dict[str, bool]:
        found: dict[str, bool] = {}
        for day in self._list_days(folder):
            if len(found) < limit and day <= before:
                for stem, suffix in map(split_file_name, self._connection.list_names(f"{folder}/{day}")):
                    if suffix in (LOG, PARTS) and stem < before:
                        found[stem] = found.get(stem, False) or suffix == LOG
        return {stem: found[stem] for stem in sorted(found, reverse=True)[:limit]}

    def _list_days(self, folder: str) -> list[str]:
        return sorted(filter(_DAY.fullmatch, self._connection.list_names(folder)), reverse=True)

    def list_folders(self) -> Sequence[str]:
        return list(filter(is_job_folder, self._connection.list_names(".index")))

    def scan(self, folder: str) -> Iterator[Entry]:
        """List a rare job with few requests, and a frequent one by day, so that its list does not fill the memory."""
        days = [f"{folder}/{day}" for day in self._list_days(folder)]
        is_rare = len(days) > 3 and len(self._connection.list_names(days[1])) <= _FEW_RUNS_A_DAY
        for path in [folder] if is_rare else days:
            yield from _group_files(folder, self._connection.list_files(path))

    def has_ended(self, entry: Entry) -> bool:
        return _get_path(entry.name, LOG) in entry.paths

    def remove(self, entry: Entry) -> None:
        for path in entry.paths:
            self._connection.remove(path)
        if self.find(entry.name.folder, entry.name.encoded_id) == entry.name:
            self._connection.remove(_get_index_path(entry.name.folder, entry.name.encoded_id))

    def probe(self) -> tuple[float, float]:
        self._connection.has_failed_probe = False
        try:
            return self._write_probe()
        except StoreFailure:
            self._connection.has_failed_probe = True
            raise

    def _write_probe(self) -> tuple[float, float]:
        self._connection.write(_PROBE, b"\n")
        if (file := self._connection.stat(_PROBE)) is None:
            raise StoreFailure("a file that was written is not there")
        try:
            self.place = self._connection.read(_PLACE, 0, 100).decode(errors="replace")
        except FileNotFoundError:
            self._connection.write(_PLACE, self._new_place.encode())
            self.place = self._new_place
        return file.changed_at, file.changed_at

    def write_index(self, name: LogName) -> None:
        self._connection.write(_get_index_path(name.folder, name.encoded_id), name.stem.encode())

    def write_part(self, name: LogName, copy: str, first: int, data: bytes) -> Part:
        self._connection.write(path := f"{_get_path(name, PARTS)}/{copy}-{first:012}.log", data)
        return Part(first, path, len(data))

    def write_heartbeat(self, name: LogName) -> str:
        self._connection.write(path := f"{_get_path(name, PARTS)}/{_HEARTBEAT}", b"\n")
        return path

    def upload(self, name: LogName, local_path: str) -> None:
        self._connection.upload(local_path, _get_path(name, LOG))

    def set_aside(self, name: LogName) -> None:
        """Make way for a newer copy of a complete log."""
        self._connection.copy(_get_path(name, LOG), _get_path(name, EARLIER))
        self._connection.remove(_get_path(name, LOG))

    def remove_file(self, path: str) -> None:
        self._connection.remove(path)


def _get_path(name: LogName, suffix: str) -> str:
    return f"{name.folder}/{name.day}/{name.stem}{suffix}"


def _get_index_path(folder: str, encoded_id: str) -> str:
    return f".index/{folder}/{encoded_id}"


def _group_files(folder: str, files: Sequence[RemoteFile]) -> Iterator[Entry]:
    """Yield an entry per run, and leave out the files that are not ours."""
    runs = defaultdict(list)
    for file in files:
        day, _, rest = file.path.removeprefix(f"{folder}/").partition("/")
        file_name, _, part = rest.partition("/")
        stem, suffix = split_file_name(file_name)
        is_ours = bool(_PART.fullmatch(part) or part == _HEARTBEAT) if suffix == PARTS else not part
        if stem and stem[:10] == day and is_ours:
            runs[stem].append(file)
    for stem, own in runs.items():
        paths, size = [file.path for file in own], sum(file.size for file in own)
        yield Entry(LogName(folder, stem), paths, size, max(file.changed_at for file in own))
