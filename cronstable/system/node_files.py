"""Small files on the local disk, which a daemon leaves for the next one. They survive a reboot."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final, Protocol

SIZE: Final = 512
"""One sector, which a disk writes either whole or not at all."""


class NodeFiles(Protocol):
    """One file for each key. The methods block, and raise ``OSError``."""

    def read(self, key: str) -> bytes:
        """Return what was last written. Raise ``FileNotFoundError`` if nothing was."""

    def write(self, key: str, data: bytes) -> None:
        """Replace the content. Nothing is synced, so a power cut can bring back the content of some seconds ago."""


class StateDirectoryFiles:
    """``NodeFiles`` in the state directory of the service or the user. Each ``config_path`` has its own files."""

    def __init__(self, environ: Mapping[str, str], config_path: str) -> None:
        of_user = Path(environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state"), "cronstable")
        self._directory = Path(environ.get("STATE_DIRECTORY", "").partition(":")[0] or of_user)
        self._config_path = os.path.abspath(config_path)

    def read(self, key: str) -> bytes:
        with open(self._locate(key), "rb", opener=_open) as file:
            return file.read(SIZE).rstrip()

    def write(self, key: str, data: bytes) -> None:
        if not self._directory.is_absolute():
            raise OSError(f"{self._directory} is not an absolute path")
        self._directory.mkdir(0o700, parents=True, exist_ok=True)
        with open(self._locate(key), "wb", opener=_open) as file:
            file.write(data.ljust(SIZE))

    def _locate(self, key: str) -> Path:
        return self._directory / f".node-{hashlib.sha256(ascii((self._config_path, key)).encode()).hexdigest()[:16]}"


def _open(path: str, flags: int) -> int:
    """Open a file without truncating it, so that a crash or a full disk cannot leave it empty."""
    return os.open(path, flags & ~os.O_TRUNC | os.O_NOFOLLOW, 0o600)
