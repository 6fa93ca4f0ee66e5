"""Tells where a request without a token comes from, and whether it is addressed to this node."""

import asyncio
import ipaddress
import re
import socket
from collections.abc import Iterable
from contextlib import suppress
from functools import cached_property, lru_cache
from typing import Final
from urllib.parse import urlsplit

import anyio
from aiohttp import web

from cronstable.api import Host, Seconds
from cronstable_daemon.builtin.web.server.peer_user import may_be_root
from cronstable_daemon.builtin.web.settings import Tcp, WebSettings

LOOKUP_TIMEOUT: Final[Seconds] = 1.0
LOOKUP_INTERVAL: Final[Seconds] = 300.0
_HOST_AND_PORT: Final = re.compile(r"(?:\[(?P<address>.*)\]|(?P<name>[^:]*))(?::\d*)?")


class HasPeer:
    """A connection that asks the kernel only once who has connected."""

    transport: asyncio.Transport | None

    @cached_property
    def may_be_from_root(self) -> bool:
        """See ``may_be_root``."""
        return self.transport is not None and may_be_root(self.transport.get_extra_info("socket"))


def is_local(request: web.Request) -> bool:
    """Return True for a caller on loopback, on a Unix socket or with a client certificate. No header counts."""
    if request.transport is None:
        return False
    if _has_own_protection(request):
        return True
    address = _parse_address(request.remote or "")
    return address is not None and address.is_loopback


def is_other_user_than_root(request: web.Request) -> bool:
    """Return True if a local caller is on loopback, and is known not to be root."""
    connection = request.protocol
    if _has_own_protection(request) or not isinstance(connection, HasPeer):
        return False
    return not connection.may_be_from_root


def _has_own_protection(request: web.Request) -> bool:
    """Return True if the mode of a Unix socket or a client certificate has let the caller in."""
    return _is_on_unix_socket(request) or bool(request.get_extra_info("peercert"))


def _is_on_unix_socket(request: web.Request) -> bool:
    # The own end decides. A TCP connection that was reset has no address for its peer either.
    return isinstance(request.get_extra_info("sockname"), str)


@lru_cache(maxsize=64)
def _parse_address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return None
    return getattr(address, "ipv4_mapped", None) or address


class HostChecker:
    """Finds a ``Host`` header whose name a foreign site may own.

    Such a site can point its name at this node (DNS rebinding), and a browser then lets its page use the API.
    """

    def __init__(self) -> None:
        self._allows_any = False
        self._configured: frozenset[str] = frozenset()
        self._of_machine: frozenset[str] = frozenset()
        self._next_lookup: Seconds = 0.0
        self._lock = anyio.Lock()

    def configure(self, settings: WebSettings) -> None:
        """Accept the names in ``listen``, ``publicUrl`` and ``allowedOrigins``."""
        self._allows_any = "*" in settings.origins
        names = [listener.host for listener in settings.listen if isinstance(listener, Tcp)]
        for origin in settings.origins:
            with suppress(ValueError):  # A normalized IPv6 address has no brackets. An address is accepted anyway.
                names.append(urlsplit(origin).hostname or "")
        self._configured = _normalize(names)

    def find_foreign_name(self, request: web.Request) -> str | None:
        """Return the name in the request's ``Host`` header, unless it is ours or a browser cannot have been misled."""
        header = request.headers.get("Host", "")  # Every browser sends one.
        match = _HOST_AND_PORT.fullmatch(header)
        name = header if match is None else match["address"] or match["name"] or ""
        name = name.lower().removesuffix(".")
        if "." not in name or _parse_address(name) is not None:
            return None
        if self._allows_any or name in self._configured or name in self._of_machine:
            return None
        # With TLS, the browser has checked that the name is in this node's certificate.
        is_plain_tcp = request.get_extra_info("sslcontext") is None and not _is_on_unix_socket(request)
        return name if is_plain_tcp else None

    async def look_up_names(self, host: Host) -> None:
        """Learn this machine's names, unless that was tried lately. Most nodes never need them, and DNS can be slow."""
        async with self._lock:
            now = host.clock.now().boot
            if now < self._next_lookup:
                return
            self._next_lookup = now + LOOKUP_INTERVAL
            hostname = socket.gethostname()
            known = [hostname, host.snapshot().node_name]
            self._of_machine |= _normalize(known)
            with suppress(OSError, UnicodeError):  # This includes the timeout.
                full_name, aliases, _ = await host.threads.run(
                    lambda: socket.gethostbyaddr(hostname), timeout=LOOKUP_TIMEOUT
                )
                self._of_machine = _normalize([*known, full_name, *aliases])


def _normalize(names: Iterable[str]) -> frozenset[str]:
    return frozenset(name.lower().removesuffix(".") for name in names)
