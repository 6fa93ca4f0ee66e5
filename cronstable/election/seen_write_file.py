"""Reads and writes the node's file in a thread, so that the election never waits for the local disk."""

import logging
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import anyio
import msgspec

from cronstable.election.rules.seen_write import SeenWrite
from cronstable.model.clock import Seconds
from cronstable.plugin.contract.system import Threads
from cronstable.system.node_files import LANE, NodeFiles
from cronstable.system.wakeup import EventWakeup

TIMEOUT: Final[Seconds] = 5.0
UNLOCK_TIMEOUT: Final[Seconds] = 0.5
MAX_FILES: Final = 32
"""The number of files for one path of the configuration and one backend. After that, the oldest is used again."""


class SeenWriteFile:
    """The file that this daemon writes. No other daemon uses it while the election runs."""

    def __init__(self, files: NodeFiles | None, threads: Threads, log: logging.Logger) -> None:
        self._files = files
        self._threads = threads
        self._log = log
        self._keys: list[str] = []  # the files to try, the best first
        self._data = b""
        self._changed = EventWakeup()
        self._temporary: str | None = None  # the directory, if its files do not last
        self.problem: str | None = None
        """Why the next daemon will not find the file, with the remedy."""

    async def read_unused(self, backend: str, node_name: str) -> dict[str, SeenWrite]:
        """Return the files that no running daemon uses, by key. ``save`` begins a new file unless one is preferred."""
        keys = [f"{backend}#{number}" for number in range(MAX_FILES)]
        key_of_2_7 = f"{backend} {node_name}"
        found: dict[str, SeenWrite] = {}
        if (files := self._files) is not None:
            with suppress(OSError):  # The next write reports a disk that fails.
                read = partial(_read_all, files, [key_of_2_7, *keys])
                found = await self._threads.run(read, timeout=TIMEOUT, lane=LANE)
                self._temporary = await self._threads.run(files.find_temporary_directory, timeout=TIMEOUT, lane=LANE)
        self._keys = sorted(keys, key=lambda key: found[key].at if key in found else 0)
        return found

    def prefer(self, key: str) -> None:
        """Write to this file, unless another daemon takes it first."""
        self._keys = list(dict.fromkeys([key, *self._keys]))

    def save(self, seen: SeenWrite) -> None:
        """Have ``run`` write the file."""
        self._data = msgspec.json.encode(seen)
        self._changed.set()

    async def run(self) -> None:
        """Write the file after each change. When cancelled, leave it to the next daemon."""
        if (files := self._files) is None:
            return
        try:
            while True:
                await self._changed.wait()
                self._changed.clear()
                problem = await self._write(files)
                if problem and not self.problem:
                    self._log.info("cluster: a restored store could go unnoticed, because %s", problem)
                self.problem = problem
        finally:
            with anyio.CancelScope(shield=True), suppress(OSError):
                await self._threads.run(files.unlock, timeout=UNLOCK_TIMEOUT, lane=LANE)

    async def _write(self, files: NodeFiles) -> str | None:
        """Write the file, and return the new ``problem``."""
        write = partial(_write_first_unused, files, self._keys, self._data)
        try:
            self.prefer(await self._threads.run(write, timeout=TIMEOUT, lane=LANE))
        except OSError as error:
            cause = str(error) or "the disk does not answer"
            return f"this node cannot write its file ({cause}); set STATE_DIRECTORY to a writable directory that lasts"
        if self._temporary is not None:
            return f"{self._temporary} does not last; put it on a volume, or set STATE_DIRECTORY to one"
        return None


def _read_all(files: NodeFiles, keys: Sequence[str]) -> dict[str, SeenWrite]:
    found = {}
    for key in keys:
        with suppress(OSError, ValueError):  # The file is absent, in use or damaged.
            found[key] = msgspec.json.decode(files.read(key), type=SeenWrite)
    return found


def _write_first_unused(files: NodeFiles, keys: Sequence[str], data: bytes) -> str:
    for key in keys:
        with suppress(BlockingIOError):
            files.write(key, data)
            return key
    raise OSError(f"other daemons use all {MAX_FILES} files")
