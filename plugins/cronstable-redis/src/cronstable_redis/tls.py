"""Gives redis-py's connections a TLS context that follows rotated files and verifies the right name."""

import ipaddress
import ssl
from typing import Any

from redis.asyncio.connection import SSLConnection

from cronstable.api import TlsLoader, load_system_cas
from cronstable_redis.settings import TlsSettings
lazy from cronstable.api import Host


class Tls:
    """The TLS state of one client. Call ``refresh`` before each use of ``connection_class``.

    Clusters and Sentinels announce IP addresses. Some certificates list that address, and others only the URL's host.
    The host is tried first, and ``try_other_name`` switches between the two.
    """

    def __init__(self, host: Host, settings: TlsSettings, url_host: str, section: str) -> None:
        self._host = host
        self._settings = settings
        self._url_host = url_host
        self._loader = TlsLoader(settings.files, host, section)
        self._loaded: ssl.SSLContext | None = None
        self._verifies_addresses = _is_address(url_host)
        self.connection_class = _build_connection_class(self)

    async def refresh(self) -> None:
        """Load the files if they are new or changed."""
        context = await self._loader.get_context() or self._loaded
        if context is None:
            context = await self._host.threads.run(load_system_cas, timeout=5, lane="tls")
        if context is not self._loaded:
            self._configure(context)
            self._loaded = context

    def try_other_name(self) -> bool:
        """Switch the name that is expected of a server at an IP address. Return False if there is no other name."""
        if self._settings.server_name or _is_address(self._url_host):
            return False
        self._verifies_addresses = not self._verifies_addresses
        return True

    def wrap(self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, host: str) -> ssl.SSLObject:
        """Begin a TLS connection to ``host``."""
        assert self._loaded is not None
        name = self._url_host if _is_address(host) and not self._verifies_addresses else host
        return self._loaded.wrap_bio(incoming, outgoing, server_hostname=self._settings.server_name or name)

    def _configure(self, context: ssl.SSLContext) -> None:
        settings = self._settings
        context.check_hostname = settings.verifies_name
        context.verify_mode = ssl.CERT_REQUIRED if settings.verifies_chain else ssl.CERT_NONE
        flags = (int(context.verify_flags) | settings.included_flags) & ~settings.excluded_flags
        context.verify_flags = ssl.VerifyFlags(flags)
        if settings.ca_path or settings.ca_data:
            context.load_verify_locations(capath=settings.ca_path, cadata=settings.ca_data)
        if settings.ciphers:
            context.set_ciphers(settings.ciphers)
        if settings.min_version:
            context.minimum_version = ssl.TLSVersion(settings.min_version)


def _build_connection_class(tls: Tls) -> type[SSLConnection]:
    """Return a class that is bound to ``tls``, because redis-py takes neither a context nor a server name."""

    class Context(ssl.SSLContext):
        def wrap_bio(self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, *_: Any, **options: Any) -> ssl.SSLObject:
            return tls.wrap(incoming, outgoing, options["server_hostname"])

    class Connection(SSLConnection):
        def __init__(self, **options: Any) -> None:
            super().__init__(**options)
            self.ssl_context.context = Context(ssl.PROTOCOL_TLS_CLIENT)

    return Connection


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
