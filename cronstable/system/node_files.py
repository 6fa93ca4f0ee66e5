"""Small files on the local disk, which a daemon leaves for the next one. They survive a reboot."""

import fcntl
import hashlib
import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final, Protocol

LANE: Final = "node-files"
"""The lane of ``Threads`` for these files. Its calls never overlap."""
SIZE: Final = 512
"""One sector, which a disk writes either whole or not at all."""
TEMPORARY_TYPES: Final = ("overlay", "fuse.fuse-overlayfs", "tmpfs", "ramfs")
"""The file systems of a container's own disk, and those in memory."""
EMPTY_DIR: Final = "kubernetes.io~empty-dir"
"""A part of the source path of a volume that ends with its pod."""
SERVICE_DIRECTORY: Final = "/var/lib/cronstable"
"""``STATE_DIRECTORY`` in the packaged unit and in the image."""
_STATE_FILES: Final = (".node-*", ".copy-*", "state/*.owner")
"""What a daemon leaves in its state directory."""


class NodeFiles(Protocol):
    """One file for each key. The methods block, and raise ``OSError``.

    A daemon holds a lock on the file that it has written last. Other daemons get ``BlockingIOError`` for that file.
    """

    def read(self, key: str) -> bytes:
        """Return what was last written. Raise ``FileNotFoundError`` if nothing was."""

    def write(self, key: str, data: bytes) -> None:
        """Replace the content. Nothing is synced, so a power cut can bring back the content of some seconds ago."""

    def read_copy(self, key: str) -> bytes:
        """Return the last data of ``replace_copy``. Raise ``FileNotFoundError`` if there is none."""

    def replace_copy(self, key: str, data: bytes) -> None:
        """Replace a file of any size in one step, without a lock. After a failure, the outdated file is gone too."""

    def unlock(self) -> None:
        """Let other daemons use the file that was written last."""

    def find_temporary_directory(self) -> str | None:
        """Return the files' directory if a reboot or a new container would lose it."""


class StateDirectoryFiles:
    """``NodeFiles`` in the state directory of the service or the user. Each ``config_path`` has its own files."""

    def __init__(self, environ: Mapping[str, str], config_path: str) -> None:
        self._directory = find_state_directory(environ)
        self._config_path = os.path.abspath(config_path)
        self._locked: BinaryIO | None = None

    def read(self, key: str) -> bytes:
        with open(self._locate(key), "rb", opener=open_in_place) as file:
            _lock(file, fcntl.LOCK_SH)
            return file.read(SIZE).rstrip()

    def write(self, key: str, data: bytes) -> None:
        self._make_directory()
        self.unlock()  # The file is opened again, because someone may have deleted it.
        self._locked = open(self._locate(key), "wb", buffering=0, opener=open_in_place)  # noqa: SIM115 - the lock
        _lock(self._locked, fcntl.LOCK_EX)
        self._locked.write(data.ljust(SIZE))

    def read_copy(self, key: str) -> bytes:
        with open(self._locate(key, "copy"), "rb", opener=open_in_place) as file:
            return file.read()

    def replace_copy(self, key: str, data: bytes) -> None:
        self._make_directory()
        path = self._locate(key, "copy")
        draft = path.with_suffix(".new")
        try:
            draft.unlink(missing_ok=True)  # A crash may have left it.
            with open(draft, "xb", opener=open_in_place) as file:
                file.write(data)
                file.flush()
                os.fsync(file.fileno())
            draft.replace(path)
        except OSError:
            for each in (path, draft):
                with suppress(OSError):
                    each.unlink()
            raise

    def _make_directory(self) -> None:
        if not self._directory.is_absolute():
            raise OSError(f"{self._directory} is not an absolute path")
        self._directory.mkdir(0o700, parents=True, exist_ok=True)

    def unlock(self) -> None:
        if (file := self._locked) is not None:
            self._locked = None
            with file:
                # Closing is not enough while a job's new process still has a copy of the descriptor.
                _lock(file, fcntl.LOCK_UN)

    def find_temporary_directory(self) -> str | None:
        mounts = os.fsdecode(Path("/proc/self/mountinfo").read_bytes())
        return str(self._directory) if is_temporary(Path(os.path.realpath(self._directory)), mounts) else None

    def _locate(self, key: str, prefix: str = "node") -> Path:
        digest = hashlib.sha256(ascii((self._config_path, key)).encode()).hexdigest()[:16]
        return self._directory / f".{prefix}-{digest}"


def read_state_variable(environ: Mapping[str, str]) -> str:
    """Return our path in ``$STATE_DIRECTORY``, or an empty text. With several paths, this blocks.

    systemd sorts the paths, so a site's own directory can come first. A path that has our files stays in use.
    """
    paths = environ.get("STATE_DIRECTORY", "").split(":")
    if len(paths) == 1:
        return paths[0]
    in_use = [path for path in paths if os.path.isabs(path) and _has_state_files(Path(path))]
    named = [path for path in paths if Path(path).name.startswith("cronstable")]
    return (in_use or named or paths)[0]


def _has_state_files(directory: Path) -> bool:
    return any(any(directory.glob(pattern)) for pattern in _STATE_FILES)


def find_state_directory(environ: Mapping[str, str]) -> Path:
    """Return the directory that systemd has given to the service, or else the user's."""
    of_user = Path(environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state"), "cronstable")
    return Path(read_state_variable(environ) or of_user)


def locate_default_store(environ: Mapping[str, str]) -> str | None:
    """Return the path of the state store for a configuration without ``state`` and ``cluster``, or None."""
    directory = read_state_variable(environ)
    return os.path.join(directory, "state") if os.path.isabs(directory) else None


def locate_service_store(environ: Mapping[str, str]) -> str | None:
    """Like ``locate_default_store``, for a command. A person's shell lacks the variable that the service has."""
    return locate_default_store({"STATE_DIRECTORY": environ.get("STATE_DIRECTORY", SERVICE_DIRECTORY)})


def is_temporary(directory: Path, mountinfo: str) -> bool:
    """Return True if the innermost mount that holds ``directory`` ends with a reboot or with its container."""
    by_mount_point = {}
    for line in mountinfo.splitlines():
        mount, _, file_system = line.partition(" - ")
        source, point = mount.split(" ")[3:5]
        kind = file_system.partition(" ")[0]
        by_mount_point[Path(point.replace("\\040", " "))] = kind in TEMPORARY_TYPES or EMPTY_DIR in source
    for folder in (directory, *directory.parents):
        if folder in by_mount_point:
            return by_mount_point[folder]
    return False


def try_lock(file: BinaryIO, operation: int) -> bool:
    """Lock a file with flock(2). Return False if another process has a lock that rules this one out."""
    try:
        _lock(file, operation)
    except BlockingIOError:
        return False
    return True


def _lock(file: BinaryIO, operation: int) -> None:
    try:
        fcntl.flock(file, operation | fcntl.LOCK_NB)
    except BlockingIOError:
        raise
    except OSError:
        pass  # The file system has no locks. A file that may be shared is better than none.


def open_in_place(path: str, flags: int) -> int:
    """Open a file without truncating it, so that a crash or a full disk cannot leave it empty."""
    return os.open(path, flags & ~os.O_TRUNC | os.O_NOFOLLOW, 0o600)
