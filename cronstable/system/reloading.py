"""Loads credentials from files, and loads them again when the files rotate."""

import os
from collections.abc import Callable, Iterable
from typing import Final

from cronstable.model.clock import Seconds
from cronstable.plugin.errors import PluginError
lazy from cronstable.plugin.contract.host import Host

READ_TIMEOUT: Final[Seconds] = 5.0

type _Stamps = dict[str, tuple[int, int, int]]
"""The modification time in ns, size and inode of each path. A swapped symlink changes one of them."""


class Reloading[T]:
    """Credentials that are loaded from files. A failed reload keeps the old value and logs one warning.

    - ``where``: the configuration key that messages name.
    - ``load``: builds the value in a thread of ``lane``, or raises ``PluginError``. It gets a function ``watch``, and
      must pass paths to it before it reads them. ``watch`` returns those that differ from the last successful load.
    - ``timeout``: the seconds that ``load`` may take. ``source`` names what it waits for.
    """

    def __init__(
        self,
        host: Host,
        where: str,
        load: Callable[[Callable[[Iterable[str]], set[str]]], T],
        *,
        lane: str,
        timeout: Seconds = READ_TIMEOUT,
        source: str = "the disk",
    ) -> None:
        self._host = host
        self._where = where
        self._load = load
        self._lane = lane
        self._timeout = timeout
        self._source = source
        self._loaded: tuple[T, _Stamps] | None = None
        self._last_error = ""

    @property
    def is_loaded(self) -> bool:
        """Whether a load has succeeded."""
        return self._loaded is not None

    @property
    def value(self) -> T:
        """The result of the last successful load. Raises ``PluginError`` if there was none."""
        if self._loaded is None:
            raise PluginError(f"{self._where}: the credentials were not loaded")
        return self._loaded[0]

    async def load(self) -> None:
        """Load the files, even if they have not changed. Raise ``PluginError`` if that fails."""
        try:
            self._loaded = await self._host.threads.run(self._read, timeout=self._timeout, lane=self._lane)
        except TimeoutError:
            raise PluginError(f"{self._where}: no answer from {self._source} within {self._timeout:g} s") from None

    async def refresh(self) -> None:
        """Reload changed files."""
        log = self._host.log
        prefix = self._where.partition(".")[0]
        try:
            if not await self._has_changed():
                return
            await self.load()
        except PluginError as error:
            if str(error) != self._last_error:
                log.warning("%s: %s; the credentials loaded before stay in use", prefix, error)
            self._last_error = str(error)
            return
        self._last_error = ""
        log.info("%s: the credentials of %s were loaded again", prefix, self._where)

    async def poll(self, interval: Seconds) -> None:
        """Call ``refresh`` every ``interval`` seconds, until cancelled."""
        while True:
            await self._host.clock.sleep(interval)
            await self.refresh()

    async def _has_changed(self) -> bool:
        if self._loaded is None:
            return True
        _, stamps = self._loaded
        try:
            now = await self._host.threads.run(lambda: self._stat(stamps), timeout=READ_TIMEOUT, lane=self._lane)
        except TimeoutError:
            raise PluginError(f"{self._where}: no answer from the disk within {READ_TIMEOUT:g} s") from None
        return now != stamps

    def _read(self) -> tuple[T, _Stamps]:
        before = {} if self._loaded is None else self._loaded[1]
        stamps: _Stamps = {}

        def watch(paths: Iterable[str]) -> set[str]:
            # The stamps are taken before the files are read, so the next check notices a change during the load.
            found = self._stat(paths)
            stamps.update(found)
            return {path for path, stamp in found.items() if stamp != before.get(path)}

        return self._load(watch), stamps

    def _stat(self, paths: Iterable[str]) -> _Stamps:
        stamps = {}
        for path in paths:
            try:
                status = os.stat(path)
            except (OSError, ValueError) as error:
                reason = error.strerror if isinstance(error, OSError) else "not a usable path"
                raise PluginError(f"{self._where}: {path} cannot be read: {reason}") from None
            stamps[path] = (status.st_mtime_ns, status.st_size, status.st_ino)
        return stamps
