"""Builds the TLS context of a client, and rebuilds it when its files change."""

from __future__ import annotations

import os
import ssl
from typing import Final, TypeAlias

from cronstable.model.clock import Seconds
from cronstable.plugin.contract.host import Host
from cronstable.plugin.errors import PluginError
from cronstable.plugin.tls_files import TlsFiles

LANE: Final = "tls"
FILE_POLL_INTERVAL: Seconds = 30.0
"""Seconds between checks of the files, so that a rotation takes effect within a minute."""

READ_TIMEOUT: Seconds = 5.0

Signature: TypeAlias = "tuple[tuple[str, int, int, int], ...]"
"""Path, modification time in ns, size and inode of each file: a swapped symlink changes one of them."""


class TlsLoader:
    """The TLS context for the configured files. ``context`` is None if there are none.

    ``where`` is the configuration section named in messages.
    """

    def __init__(self, files: TlsFiles, host: Host, where: str) -> None:
        self._files = files
        self._log_prefix = where.partition(".")[0]
        self._where = f"{where}.tls"
        self._timeout_message = f"{self._where}: no answer from the disk within {READ_TIMEOUT:g} s"
        self._next_check = 0.0
        self._host = host
        self._loaded: Signature | None = None
        self._last_error = ""
        self.context: ssl.SSLContext | None = None

    async def get_context(self) -> ssl.SSLContext | None:
        """Return the context, loading the files first if they are new or changed. The first load may raise."""
        await (self.load() if self.context is None else self.refresh_if_due())
        return self.context

    async def load(self) -> None:
        """Load the files for the first time. Raise ``PluginError`` with the name of a file that fails."""
        if self._files:
            try:
                self._loaded, self.context = await self._read()
            except TimeoutError:
                raise PluginError(self._timeout_message) from None

    async def poll_files(self) -> None:
        """Reload changed files periodically, until cancelled."""
        while self._files:
            await self._host.clock.sleep(FILE_POLL_INTERVAL)
            await self.refresh()

    async def refresh_if_due(self) -> None:
        """Reload changed files if a check is due. Callers without a background task call this before each request."""
        boot = self._host.clock.now().boot
        if self._files and boot >= self._next_check:
            self._next_check = boot + FILE_POLL_INTERVAL
            await self.refresh()

    async def refresh(self) -> None:
        """Reload changed files. If they fail to load, for example while half-written, keep the old context."""
        try:
            now = await self._host.threads.run(self._stat_files, timeout=READ_TIMEOUT, lane=LANE)
            if now == self._loaded:
                return
            self._loaded, self.context = await self._read()
        except (TimeoutError, PluginError) as error:
            message = str(error) if isinstance(error, PluginError) else self._timeout_message
            if message != self._last_error:
                self._host.log.warning("%s: %s; the previous certificates stay in use", self._log_prefix, message)
            self._last_error = message
            return
        self._last_error = ""
        self._host.log.info("%s: the certificates of %s were loaded again", self._log_prefix, self._where)

    async def _read(self) -> tuple[Signature, ssl.SSLContext]:
        return await self._host.threads.run(self._build_context, timeout=READ_TIMEOUT, lane=LANE)

    def _build_context(self) -> tuple[Signature, ssl.SSLContext]:
        # Take the signature first, so that the next check notices a change during the load.
        signature = self._stat_files()
        files = self._files
        try:
            context = ssl.create_default_context(cafile=files.ca)
        except (OSError, ValueError) as error:
            raise PluginError(f"{self._where}.ca: {files.ca} cannot be used: {_describe(error)}") from None
        # Python 3.13's strict mode rejects CAs that servers accept, such as those without a key identifier.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if files.cert is not None:
            try:
                context.load_cert_chain(files.cert, files.key)
            except (OSError, ValueError) as error:
                both = f"{files.cert} with {files.key}"
                raise PluginError(f"{self._where}.cert: {both} cannot be used: {_describe(error)}") from None
        return signature, context

    def _stat_files(self) -> Signature:
        found = []
        for path in (self._files.ca, self._files.cert, self._files.key):
            if path is not None:
                try:
                    status = os.stat(path)
                except (OSError, ValueError) as error:
                    raise PluginError(f"{self._where}: {path} cannot be read: {_describe(error)}") from None
                found.append((path, status.st_mtime_ns, status.st_size, status.st_ino))
        return tuple(found)


def _describe(error: Exception) -> str:
    if isinstance(error, ssl.SSLError):
        return error.reason or "it is not a certificate or key"
    return error.strerror if isinstance(error, OSError) and error.strerror else "it is not a certificate or key"
