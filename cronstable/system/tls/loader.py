"""Loads private keys, builds the TLS context of a client, and rebuilds it when its files change."""

import ssl
from collections.abc import Callable, Iterable
from typing import Final, NoReturn

from cronstable.model.clock import Seconds
from cronstable.plugin.errors import PluginError
from cronstable.system.mounts import FILE_LANE
from cronstable.system.reloading import Reloading
from cronstable.system.tls.settings import TlsFiles
from cronstable.system.tls.trust import load_ca_file, load_system_cas
lazy from cronstable.plugin.contract.host import Host

LANE: Final = "tls"
FILE_POLL_INTERVAL: Seconds = 30.0
"""Seconds between checks of the files, so that a rotation takes effect within a minute."""


def load_key_pair(context: ssl.SSLContext, cert: str, key: str | None) -> None:
    """Load a certificate and its key into ``context``. If ``key`` is None, the file ``cert`` holds both.

    This blocks. Raise ``ValueError`` for an encrypted key, because OpenSSL would wait for a passphrase at a prompt.
    Raise ``OSError`` if the files are unusable.
    """
    context.load_cert_chain(cert, key, password=_refuse_passphrase)


def _refuse_passphrase() -> NoReturn:
    raise ValueError("the key is encrypted; use a key without a passphrase")


class TlsLoader:
    """The TLS context for the configured files. ``where`` is the configuration section that messages name."""

    def __init__(self, files: TlsFiles, host: Host, where: str) -> None:
        self._files = files
        self._where = f"{where}.tls"
        self._host = host
        self._next_check = 0.0
        paths = " or ".join(filter(None, (files.ca, files.cert, files.key)))
        lane = LANE + FILE_LANE + paths
        source = f"the disk of {paths}"
        self._reloading = Reloading(host, self._where, self._build_context, lane=lane, source=source)

    @property
    def context(self) -> ssl.SSLContext | None:
        """The current context. It is None without files, and before the first load."""
        return self._reloading.value if self._reloading.is_loaded else None

    async def get_context(self) -> ssl.SSLContext | None:
        """Return the context, loading the files first if they are new or changed. The first load may raise."""
        if self.context is None:
            await self.load()
        else:
            await self.refresh_if_due()
        return self.context

    async def load(self) -> None:
        """Load the files for the first time. Raise ``PluginError`` with the name of a file that fails."""
        if self._files:
            await self._reloading.load()

    async def poll_files(self) -> None:
        """Reload changed files periodically, until cancelled."""
        if self._files:
            await self._reloading.poll(FILE_POLL_INTERVAL)

    async def refresh_if_due(self) -> None:
        """Reload changed files if a check is due. Callers without a background task call this before each request."""
        boot = self._host.clock.now().boot
        if self._files and boot >= self._next_check:
            self._next_check = boot + FILE_POLL_INTERVAL
            await self.refresh()

    async def refresh(self) -> None:
        """Reload changed files. If they fail to load, keep the old context."""
        await self._reloading.refresh()

    def _build_context(self, watch: Callable[[Iterable[str]], object]) -> ssl.SSLContext:
        files = self._files
        watch(path for path in (files.ca, files.cert, files.key) if path is not None)
        try:
            context = load_ca_file(files.ca) if files.ca else load_system_cas()
        except (OSError, ValueError) as error:
            source = files.ca or "the system's CAs"
            raise PluginError(f"{self._where}.ca: {source} cannot be used: {_describe(error)}") from None
        if files.cert is not None:
            try:
                load_key_pair(context, files.cert, files.key)
            except (OSError, ValueError) as error:
                both = f"{files.cert} with {files.key}"
                raise PluginError(f"{self._where}.cert: {both} cannot be used: {_describe(error)}") from None
        return context


def _describe(error: Exception) -> str:
    if isinstance(error, ssl.SSLError):
        return error.reason or "it is not a certificate or key"
    return error.strerror if isinstance(error, OSError) and error.strerror else str(error)
