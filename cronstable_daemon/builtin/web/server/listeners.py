"""Opens the TCP, TLS and unix socket listeners. A listener that fails is logged and retried later."""

import asyncio
import errno
import hashlib
import os
import socket
import ssl
import stat
from collections.abc import Collection, Iterable
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Final, cast

import anyio
from aiohttp import web
from msgspec import Struct

from cronstable.api import Host, load_key_pair
from cronstable_daemon.builtin.web.server.acceptor import Acceptor
from cronstable_daemon.builtin.web.server.connection import Connection, UserConnection
from cronstable_daemon.builtin.web.server.connection_limit import (
    ConnectionLimit,
    LimitedSocket,
    UserConnectionLimit,
    compute_max_connections,
)
from cronstable_daemon.builtin.web.server.tls_contexts import TlsContexts
from cronstable_daemon.builtin.web.settings import Tcp, Tls, Unix, WebSettings
from cronstable_daemon.http_api.user_socket import USER_SOCKET

IO_TIMEOUT: Final = 10.0
"""Seconds allowed for reading certificates or binding a unix socket."""
FIRST_ANSWER_TIMEOUT: Final = 1.0
"""Seconds for a new connection to get its answer before connections are closed."""
OLD_CERTIFICATE_TIMEOUT: Final = 35.0
"""Seconds for requests to finish after their certificate was replaced. Commands and streams need less."""


class LoadedTls(Struct, frozen=True):
    """A TLS server context and the digest of the files that it was loaded from."""

    context: ssl.SSLContext
    digest: bytes


class _UserSocket(Unix, frozen=True):
    """The socket on which the kernel names the caller. Everyone may connect."""


class _Listener(Struct, frozen=True):
    acceptors: list[Acceptor]
    inode: int | None = None


class ListenerManager:
    """Opens and closes the listeners of the web service, and renews their certificate."""

    def __init__(self, settings: WebSettings, server: web.Server, host: Host, tls_contexts: TlsContexts) -> None:
        self._settings = settings
        self._server = server
        self._threads = host.threads
        self._log = host.log
        connections = compute_max_connections()
        self._limit = ConnectionLimit(connections, host.clock, host.log)
        # The users have a limit of their own, so that they cannot take the connections of the other listeners.
        self._user_limit = UserConnectionLimit(connections // 4, host.clock, host.log)
        self._tls_contexts = tls_contexts
        self._stopped = False
        self._open: dict[Tcp | Unix, _Listener] = {}
        self._logged_errors: dict[Tcp | Unix, str] = {}
        self._tls: LoadedTls | None = None
        self._lock = anyio.Lock()
        self._progress = asyncio.Event()

    async def configure(self, settings: WebSettings) -> bool:
        """Take new settings for the next ``refresh``. Return False if a listener and its connections must close."""
        old = self._settings
        if settings.socket_mode != old.socket_mode or not set(old.listen) <= set(settings.listen):
            return False
        if (tls := settings.tls) is not None and tls != old.tls:
            try:
                await self._threads.run(lambda: load_tls(tls), timeout=IO_TIMEOUT, lane="web")
            except OSError, ValueError:
                return False  # The old context would admit the clients that a new `clientCa` excludes.
        self._settings = settings
        return True

    async def refresh(self, users: Collection[int]) -> None:
        """Load a renewed certificate, and open the missing listeners. ``users``: the IDs of those who have jobs."""
        async with self._lock:
            self._user_limit.known = users
            is_renewed = await self._rotate_tls()
            await self._open_missing(self._settings.listen)
            if not self._open:
                self._log.error("web: no address could be opened, the API is unreachable; trying again in 60 s")
            if any(uid != 0 for uid in users):  # Root has the other listeners.
                await self._open_missing([_UserSocket(USER_SOCKET)])
            if is_renewed:
                await self._close_outdated()

    async def _open_missing(self, listeners: Iterable[Tcp | Unix]) -> None:
        """Open every listener that is not open yet. A repeated failure is logged only once."""
        for listen in listeners:
            if listen in self._open:
                continue
            try:
                if isinstance(listen, Tcp):
                    self._open[listen] = await self._open_tcp(listen)
                else:
                    self._open[listen] = await self._open_unix(listen)
            except (OSError, ValueError) as error:  # ValueError: the host name cannot be encoded
                reason = str(error) or type(error).__name__
                if self._logged_errors.get(listen) != reason:
                    self._log.warning("web: cannot listen on %s: %s; trying again every minute", listen, reason)
                self._logged_errors[listen] = reason
            else:
                self._logged_errors.pop(listen, None)
                self._log.info("web: listening on %s", listen)

    async def _rotate_tls(self) -> bool:
        """If the certificate files have changed and are valid, serve the https sockets with them and return True."""
        tls = self._settings.tls
        old = self._tls
        if tls is None or old is None:
            return False
        try:
            if await self._threads.run(lambda: _hash_files(tls), timeout=IO_TIMEOUT, lane="web") == old.digest:
                return False
            new = await self._load_tls(tls)
        except (OSError, ValueError) as error:
            self._log.warning("web: the changed certificate does not load, the old one stays in use: %s", error)
            return False
        https = [item for item in self._open if isinstance(item, Tcp) and item.tls]
        for listen in https:
            with anyio.CancelScope(shield=True):  # Nothing waits here, and a stop must find every socket.
                await self._switch_context(listen, new.context)
        return True

    async def _switch_context(self, listen: Tcp, context: ssl.SSLContext) -> None:
        acceptors = self._open[listen].acceptors
        for index, old in enumerate(acceptors):
            acceptors[index] = await self._serve(await old.hand_over(), context)
        self._log.info("web: listening on %s with the new certificate", listen)

    async def _close_outdated(self) -> None:
        """Close the connections that use a replaced certificate, after their current request.

        A connection that is still in its handshake is closed by the middleware after its first response.
        """
        with anyio.move_on_after(FIRST_ANSWER_TIMEOUT):
            await self._wait_for_first_answers()
        async with anyio.create_task_group() as tasks:
            for connection in self._server.connections:
                if self._tls_contexts.is_outdated(connection.transport):
                    connection.close()
                    tasks.start_soon(connection.shutdown, OLD_CERTIFICATE_TIMEOUT)

    async def close(self) -> None:
        """Refuse further connections, and answer the clients that have already connected."""
        acceptors = [each for opened in self._open.values() for each in opened.acceptors]
        with anyio.move_on_after(FIRST_ANSWER_TIMEOUT):
            async with anyio.create_task_group() as tasks:
                for acceptor in acceptors:
                    tasks.start_soon(acceptor.finish)
            await self._wait_for_first_answers()
        self._stopped = True

    async def _wait_for_first_answers(self) -> None:
        while True:
            connections = cast("list[Connection]", self._server.connections)
            answered = [each for each in connections if each.has_answered and each.transport is not None]
            # Only the limit also counts the connections that are in their TLS handshake.
            if len(answered) >= self._limit.count + self._user_limit.count:
                return
            self._progress.clear()
            await self._progress.wait()

    def remove_sockets(self) -> None:
        """Remove the unix socket files, except those that another process has replaced."""
        for listen, opened in self._open.items():
            if isinstance(listen, Unix) and opened.inode is not None:
                try:
                    if os.lstat(listen.path).st_ino == opened.inode:
                        os.unlink(listen.path)
                except OSError as error:
                    self._log.debug("web: %s was not removed: %s", listen, error)
        self._open.clear()

    async def _open_tcp(self, listen: Tcp) -> _Listener:
        context = None
        if listen.tls and self._settings.tls is not None:
            context = (self._tls or await self._load_tls(self._settings.tls)).context
        # Let asyncio resolve the host and bind. Copies of its sockets are then served with the connection limit.
        bound = await asyncio.get_running_loop().create_server(
            asyncio.Protocol, None if listen.host == "*" else listen.host, listen.port, start_serving=False
        )
        acceptors: list[Acceptor] = []
        with closing(bound), ExitStack() as on_error:
            for sock in bound.sockets:
                acceptors.append(await self._serve(sock.dup(), context))
                on_error.callback(acceptors[-1].close)
            on_error.pop_all()
        return _Listener(acceptors)

    async def _open_unix(self, listen: Unix) -> _Listener:
        is_for_users = isinstance(listen, _UserSocket)
        mode = 0o666 if is_for_users else self._settings.socket_mode
        sock, inode = await self._threads.run(lambda: bind_unix(listen.path, mode), timeout=IO_TIMEOUT, lane="web")
        return _Listener([await self._serve(sock, is_for_users=is_for_users)], inode)

    async def _serve(
        self, bound: socket.socket, context: ssl.SSLContext | None = None, *, is_for_users: bool = False
    ) -> Acceptor:
        limit = self._user_limit if is_for_users else self._limit
        kind = UserConnection if is_for_users else Connection
        connect = partial(kind, self._server, self._log, lambda: self._stopped, self._progress.set)
        acceptor = Acceptor(LimitedSocket(limit, bound), context, connect)
        try:
            await acceptor.start()
        except OSError:
            acceptor.close()
            raise
        return acceptor

    async def _load_tls(self, tls: Tls) -> LoadedTls:
        self._tls = await self._threads.run(lambda: load_tls(tls), timeout=IO_TIMEOUT, lane="web")
        self._tls_contexts.current = self._tls.context
        return self._tls


def load_tls(tls: Tls) -> LoadedTls:
    """Load a TLS server context. Blocks, and raises an ``OSError`` that names the invalid file."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    digest = _hash_files(tls)
    try:
        load_key_pair(context, tls.cert, tls.key)
    except (ssl.SSLError, ValueError) as error:
        raise OSError(f"tls.cert {tls.cert} and tls.key {tls.key} do not load: {error}") from error
    if tls.client_ca is not None:
        try:
            context.load_verify_locations(tls.client_ca)
        except ssl.SSLError as error:
            raise OSError(f"tls.clientCa {tls.client_ca} does not load: {error}") from error
        context.verify_mode = ssl.CERT_REQUIRED
    return LoadedTls(context, digest)


def bind_unix(path: str, mode: int | None) -> tuple[socket.socket, int]:
    """Bind a unix socket, set its mode, and return it with its inode. Blocks.

    A stale socket file is replaced. Raises ``OSError`` if the path is in use or is not a socket. The socket does not
    listen yet, so no client can connect before the mode is set.
    """
    try:
        existing = os.lstat(path)
    except FileNotFoundError:
        pass  # there is no stale socket to replace
    else:
        if not stat.S_ISSOCK(existing.st_mode):
            raise OSError(errno.EEXIST, f"{path} exists and is not a socket")
        if _has_listener(path):
            raise OSError(errno.EADDRINUSE, f"another process listens on {path}")
        os.unlink(path)
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        sock.bind(path)
        if mode is not None:
            os.chmod(path, mode)
        return sock, os.lstat(path).st_ino
    except OSError as error:
        sock.close()
        raise OSError(error.errno, f"{path}: {error.strerror or error}") from error


def _has_listener(path: str) -> bool:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.setblocking(False)
        try:
            probe.connect(path)
        except ConnectionRefusedError, FileNotFoundError:
            return False
        except BlockingIOError:  # a listener exists, but its backlog is full
            return True
        return True


def _hash_files(tls: Tls) -> bytes:
    digest = hashlib.sha256()
    for path in (tls.cert, tls.key, tls.client_ca):
        content = b"" if path is None else Path(path).read_bytes()
        digest.update(len(content).to_bytes(8, "big") + content)
    return digest.digest()
