"""The local folder in which logs wait for their upload.

Each daemon locks a numbered folder of its own, so several may run on one machine. It takes over the files in the
folders that no daemon has locked.
"""

import errno
import fcntl
import hashlib
import os
import tempfile
import threading
from collections.abc import Mapping
from contextlib import suppress
from itertools import count

from cronstable_logs.failures import StoreFailure
from cronstable_logs.folder import Folder, make_folder
from cronstable_logs.names import LogName
from cronstable_logs.settings import Remote


class Spool:
    """The spool of one URL. Only ``label`` and ``close`` do not block."""

    def __init__(self, remote: Remote, environ: Mapping[str, str]) -> None:
        self._given, self._environ = remote.spool, environ
        address = f"{remote.options.get('endpoint_url', '')} {remote.url.rstrip('/')}"
        self._name = hashlib.sha256(address.encode(errors="replace")).hexdigest()[:16]
        self._opening = threading.Lock()
        self._path: str | None = None
        self._lock: int | None = None
        self._is_closed = False

    @property
    def label(self) -> str:
        return f"the spool {self._given or self._path or '(logs.spool)'}"

    def open(self) -> str:
        """Return this daemon's folder."""
        with self._opening:
            if self._path is None:
                top = os.path.join(self._given or self._choose_default(), self._name)
                os.makedirs(top, 0o700, exist_ok=True)
                for number in count():
                    if (lock := _try_lock(path := os.path.join(top, str(number)))) is not None:
                        self._path, self._lock = path, lock
                        break
                if self._is_closed:
                    self.close()
            return str(self._path)

    def close(self) -> None:
        """Leave the files to the next daemon."""
        self._is_closed = True
        lock, self._lock = self._lock, None
        if lock is not None:
            os.close(lock)

    def collect(self) -> list[LogName]:
        """Move the files of daemons that are gone into this daemon's folder. Return the names of their logs."""
        top, own = os.path.split(self.open())
        moved = []
        for number in os.listdir(top):
            path = os.path.join(top, number)
            if number.isdigit() and number != own and (lock := _try_lock(path)) is not None:
                try:
                    moved += self._move(path)
                finally:
                    os.close(lock)
        return moved

    def _move(self, path: str) -> list[LogName]:
        other, moved = Folder(lambda: path), []
        for folder in other.list_folders():
            make_folder(target := os.path.join(self.open(), folder))
            for entry in list(other.scan(folder)):
                if not os.path.lexists(new := os.path.join(target, os.path.basename(entry.paths[-1]))):
                    os.rename(entry.paths[-1], new)
                    moved.append(entry.name)
            with suppress(OSError):
                os.rmdir(os.path.join(path, folder))
        return moved

    def _choose_default(self) -> str:
        """Return the first default folder that this user owns or can create."""
        logs = _choose_logs_directory(self._environ.get("LOGS_DIRECTORY", "").split(":"))
        home = self._environ.get("HOME", "")
        cache = self._environ.get("XDG_CACHE_HOME") or (home and os.path.join(home, ".cache"))
        for top, name in ((logs, ".spool"), (cache, "cronstable/spool"), (None, f"cronstable-spool-{os.geteuid()}")):
            with suppress(OSError):
                if top != "":
                    os.makedirs(path := os.path.join(top or tempfile.gettempdir(), name), 0o700, exist_ok=True)
                    if os.lstat(path).st_uid == os.geteuid() and os.access(path, os.W_OK):
                        return path
        raise StoreFailure(errno.EACCES, "no default folder is writable")


def _choose_logs_directory(paths: list[str]) -> str:
    """Return ours among the paths that systemd has sorted. One with a spool comes first, as logs may wait there."""
    in_use = [path for path in paths if path and os.path.isdir(os.path.join(path, ".spool"))]
    named = [path for path in paths if os.path.basename(path).startswith("cronstable")]
    return (in_use or named or paths)[0]


def _try_lock(folder: str) -> int | None:
    """Lock a folder and return the descriptor that holds the lock. Return None if another daemon holds it."""
    descriptor = os.open(f"{folder}.lock", os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        os.close(descriptor)
        if isinstance(error, BlockingIOError):
            return None
        raise
    return descriptor
