"""Logs in a local or mounted folder. Every call here blocks."""

import errno
import os
import re
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Final

from cronstable.api import FileSystem
from cronstable_logs import nfs, rows
from cronstable_logs.failures import StoreFailure
from cronstable_logs.location import Entry, Part
from cronstable_logs.names import EARLIER, LOG, PARTS, LogName, is_job_folder, split_file_name

FOLDER_MODE: Final = 0o750
FILE_MODE: Final = 0o640
MAX_RESERVE: Final = 256 << 20
"""Logs leave this much of a disk free, or a twentieth of a small one. The jobs and the state store may need it."""
MIN_FILE_SIZE: Final = 4096
"""The space that a small file takes on most disks."""
_PLACE: Final = ".place"
_PART: Final = re.compile(r"(\d{12,})\.log")


class Folder:
    """Implements ``Location``. ``open_root`` returns the folder's path, and may block or fail.

    ``new_place`` is a random text for a folder that has no ``place`` yet. Without it, the folder has none.
    With the host's ``fs``, the logs that root writes belong to the folder's owner. A spool stays its daemon's.
    """

    def __init__(
        self, open_root: Callable[[], str], new_place: str | None = None, fs: FileSystem | None = None
    ) -> None:
        self._fs = fs
        self._open_root = open_root
        self._new_place = new_place
        self._flags = 0
        self.place: str | None = None

    def get_path(self, name: LogName, suffix: str = LOG) -> str:
        return os.path.join(self._open_root(), name.folder, name.stem + suffix)

    def get_part_path(self, name: LogName, first: int) -> str:
        return os.path.join(self.get_path(name, PARTS), f"{first:012}.log")

    def check_space(self) -> None:
        """Raise ``OSError`` if only the reserve of the disk is free."""
        with suppress(FileNotFoundError):
            disk = os.statvfs(self._open_root())
            if disk.f_bavail * disk.f_frsize < min(MAX_RESERVE, disk.f_blocks * disk.f_frsize // 20):
                raise StoreFailure(errno.ENOSPC, "the disk is full, or nearly so")

    def open(self, path: str, flags: int) -> int:
        """Open a file of this folder. Follow no link, and wait for no pipe."""
        open_file = os.open if self._fs is None else self._fs.open
        return open_file(path, flags | self._flags | os.O_NOFOLLOW | os.O_NONBLOCK, FILE_MODE)

    def make_folder(self, path: str) -> None:
        if self._fs is None:
            make_folder(path)
        else:
            self._fs.makedirs(path, FOLDER_MODE)

    def read(self, path: str, start: int, end: int) -> bytes:
        descriptor = self.open(path, os.O_RDONLY)
        try:
            return os.pread(descriptor, end - start, start)
        finally:
            os.close(descriptor)

    def list_parts(self, name: LogName) -> list[Part]:
        # The end of a run moves the parts into the file. In this order, a line is in at least one of them.
        parts = self._list_part_files(self.get_path(name, PARTS))
        with suppress(FileNotFoundError):
            parts.insert(0, Part(0, path := self.get_path(name), self._read_size(path)))
        return parts

    def _list_part_files(self, folder: str) -> list[Part]:
        parts = []
        with suppress(FileNotFoundError, NotADirectoryError):
            for name in sorted(nfs.list_folder(folder)):
                if found := _PART.fullmatch(name):
                    with suppress(FileNotFoundError):
                        parts.append(Part(int(found[1]), path := os.path.join(folder, name), self._read_size(path)))
        return parts

    def _read_size(self, path: str) -> int:
        """Return the size of a file that another node may be writing. NFS caches the size until the file is opened."""
        descriptor = self.open(path, os.O_RDONLY)
        try:
            return os.fstat(descriptor).st_size
        finally:
            os.close(descriptor)

    def is_complete(self, name: LogName) -> bool:
        return bool(self._check_complete(name))

    def find(self, folder: str, encoded_id: str) -> LogName | None:
        ending = f"Z-{encoded_id}{LOG}"
        stems = [split_file_name(name)[0] for name in self._list_names(folder) if name.endswith(ending)]
        stem = max((stem for stem in stems if LogName(folder, stem).encoded_id == encoded_id), default="")
        return LogName(folder, stem) if stem else None

    def list_logs(self, folder: str, limit: int, before: str) -> dict[str, bool]:
        # Each page lists the folder again, so only its own names are parsed.
        names = (name[: -len(LOG)] for name in self._list_names(folder) if name.endswith(LOG))
        stems = sorted((stem for stem in names if stem < before), reverse=True)
        found: dict[str, bool] = {}
        for stem in (stem for stem in stems if split_file_name(stem + LOG)[0]):
            if len(found) >= limit:
                break
            try:
                if (is_complete := self._check_complete(LogName(folder, stem))) is not None:
                    found[stem] = is_complete
            except OSError:  # The reader of this log gets the error, and the other logs are still listed.
                found[stem] = False
        return found

    def _check_complete(self, name: LogName) -> bool | None:
        """Return whether a log is complete, or None if it is gone, as after its upload."""
        try:
            size = self._read_size(path := self.get_path(name))
            return rows.has_end(self.read(path, max(0, size - 100), size))
        except FileNotFoundError:
            return None

    def list_folders(self) -> Sequence[str]:
        found = self._iter_files("")
        return [each.name for each in found if is_job_folder(each.name) and each.is_dir(follow_symlinks=False)]

    def scan(self, folder: str) -> Iterator[Entry]:
        for each in self._iter_files(folder):
            stem, suffix = split_file_name(each.name)
            with suppress(FileNotFoundError):
                if suffix == PARTS and each.is_dir(follow_symlinks=False):
                    parts = self._list_part_files(each.path)
                    paths, size = [*(part.path for part in parts), each.path], sum(part.size for part in parts)
                elif suffix in (LOG, EARLIER) and each.is_file(follow_symlinks=False):
                    paths, size = [each.path], each.stat().st_size
                else:
                    continue
                yield Entry(LogName(folder, stem), paths, max(size, MIN_FILE_SIZE), each.stat().st_mtime)

    def has_ended(self, entry: Entry) -> bool:
        return self.is_complete(entry.name)

    def remove(self, entry: Entry) -> None:
        _remove_paths(entry.paths)
        with suppress(OSError):  # The job has other files.
            os.rmdir(os.path.dirname(self.get_path(entry.name)))

    def remove_parts(self, name: LogName) -> None:
        folder = self.get_path(name, PARTS)
        _remove_paths([*(part.path for part in self._list_part_files(folder)), folder])

    def remove_log(self, name: LogName) -> None:
        self.remove_parts(name)
        self.remove(Entry(name, [self.get_path(name, EARLIER), self.get_path(name)], 0, 0.0))

    def probe(self) -> tuple[float, float]:
        self.make_folder(root := self._open_root())
        self._flags = nfs.choose_flags(root)
        previous = os.stat(root).st_ctime
        if self._new_place is not None:
            with suppress(OSError):  # The write below tells whether the folder works.
                self._read_place(self._new_place)
        self.check_space()
        descriptor, path = tempfile.mkstemp(prefix=".probe-", dir=root)
        try:
            os.close(descriptor)
            with open(path, "wb", opener=self.open) as file:
                file.write(b"\n")
            return previous, os.stat(path).st_mtime
        finally:
            os.unlink(path)

    def _read_place(self, new_place: str) -> None:
        """The place is the name of an empty folder. If two nodes have made one at once, all choose the same."""
        if not self._list_names(_PLACE):
            self.make_folder(os.path.join(self._open_root(), _PLACE, new_place))
        self.place = min(self._list_names(_PLACE), default=None)

    def _list_names(self, folder: str) -> list[str]:
        try:
            return nfs.list_folder(os.path.join(self._open_root(), folder))
        except FileNotFoundError:
            return []

    def _iter_files(self, folder: str) -> Iterator[os.DirEntry[str]]:
        with suppress(FileNotFoundError), os.scandir(os.path.join(self._open_root(), folder)) as found:
            yield from found


def make_folder(path: str) -> None:
    os.makedirs(path, FOLDER_MODE, exist_ok=True)


def _remove_paths(paths: Sequence[str]) -> None:
    for path in paths:
        if path.endswith(PARTS):
            with suppress(OSError):  # It is gone, or holds a file that is not ours.
                os.rmdir(path)
        else:
            with suppress(FileNotFoundError):
                os.unlink(path)
