"""A TCP proxy that makes a real server fail, go silent or lose a connection."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, ExitStack, asynccontextmanager, closing, suppress
from typing import Final, Literal, Self

from anyio.from_thread import start_blocking_portal

from cronstable.testing.clock import real_time

Mode = Literal["up", "down", "silent"]
DRAIN_TIMEOUT: Final = 3.0
"""The seconds that a server gets to finish the requests of a cut connection, and to hang up."""


class TcpProxy:
    """Forwards ``127.0.0.1:port`` to a server, inside a ``with`` block.

    It has its own thread, so it serves blocking drivers, async drivers and other processes.
    """

    def __init__(self, server_port: int, server_host: str = "127.0.0.1") -> None:
        self._server = (server_host, server_port)
        self._mode: Mode = "up"
        self._clients: dict[asyncio.StreamWriter, asyncio.Task[object] | None] = {}
        self._silenced: set[asyncio.StreamWriter] = set()
        self._packets_until_cut: int | None = None
        self._has_cut = False
        self._servers: dict[asyncio.StreamWriter, asyncio.StreamWriter] = {}  # by client
        self._draining: set[asyncio.StreamWriter] = set()  # the clients of the last cut
        self._stack = ExitStack()

    def __enter__(self) -> Self:
        self._portal = self._stack.enter_context(start_blocking_portal())
        self.port: int = self._stack.enter_context(self._portal.wrap_async_context_manager(self._listen()))
        return self

    def __exit__(self, *error: object) -> None:
        self._stack.close()

    def connections(self) -> int:
        """Return the number of connections that clients hold open."""
        return len(self._clients)

    def outage(self) -> AbstractAsyncContextManager[None]:
        """Close all connections, and each new one, until the block ends."""
        return self._enter_mode("down")

    def silence(self) -> AbstractAsyncContextManager[None]:
        """Drop all traffic. Only connections that are opened after the block work again."""
        return self._enter_mode("silent")

    @asynccontextmanager
    async def cut(self, after: int) -> AsyncIterator[Callable[[], bool]]:
        """Forward ``after`` more packets, in either direction, and close all connections at the next one.

        If that packet is a request, its first half arrives, and the server is down until the block ends, as if the
        client had crashed. If it is an answer, it is lost, and new connections work.
        The block gets a function that says whether the cut has happened. The block ends only after the server has hung
        up too, so the server has then applied all that has arrived.
        """
        self._portal.call(self._plan_cut, after)
        try:
            yield lambda: self._has_cut
            # The server may run on the caller's event loop, so do not block that.
            with real_time():
                await asyncio.wrap_future(self._portal.start_task_soon(self._drain))
        finally:
            self._portal.call(self._end_cut)

    def _plan_cut(self, after: int) -> None:
        self._packets_until_cut = after
        self._has_cut = False

    async def _drain(self) -> None:
        self._packets_until_cut = None
        tasks = [task for client, task in self._clients.items() if task and client in self._draining]
        if tasks:
            await asyncio.wait(tasks, timeout=DRAIN_TIMEOUT)

    def _end_cut(self) -> None:
        self._packets_until_cut = None
        for client in self._draining & self._servers.keys():
            self._servers[client].close()
        self._draining.clear()
        self._set_mode("up")

    def _pass_on(self, packet: bytes, target: asyncio.StreamWriter, *, is_request: bool) -> None:
        if self._packets_until_cut == 0:
            self._packets_until_cut = None
            self._has_cut = True
            self._draining = set(self._clients)
            self._set_mode("down")
            if is_request:
                # A pipeline of several commands loses its later ones.
                target.write(packet[: len(packet) // 2])
            else:
                self._set_mode("up")
            return
        if self._packets_until_cut is not None:
            self._packets_until_cut -= 1
        target.write(packet)

    @asynccontextmanager
    async def _enter_mode(self, mode: Mode) -> AsyncIterator[None]:
        self._portal.call(self._set_mode, mode)
        try:
            yield
        finally:
            self._portal.call(self._set_mode, "up")

    def _set_mode(self, mode: Mode) -> None:
        self._mode = mode
        for client in self._clients:
            self._apply_mode(client)

    def _apply_mode(self, client: asyncio.StreamWriter) -> None:
        if self._mode != "up":
            self._silenced.add(client)
        if self._mode == "down":
            client.transport.abort()

    @asynccontextmanager
    async def _listen(self) -> AsyncIterator[int]:
        async with await asyncio.start_server(self._serve, "127.0.0.1", 0) as listener:
            yield listener.sockets[0].getsockname()[1]
            listener.close()
            self._set_mode("down")
            await asyncio.gather(*filter(None, self._clients.values()))

    async def _serve(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        async def forward(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
            with suppress(OSError):
                while data := await source.read(65536):
                    if client not in self._silenced:
                        self._pass_on(data, target, is_request=target is not client)
                        await target.drain()
            if target is client:
                # A silenced client must not learn that the server has hung up.
                if client not in self._silenced:
                    client.close()
            elif client in self._draining:
                with suppress(OSError):
                    target.write_eof()
            else:
                target.close()

        self._clients[client] = asyncio.current_task()
        self._apply_mode(client)
        try:
            with suppress(OSError):
                answers, server = await asyncio.open_connection(*self._server)
                self._servers[client] = server
                with closing(server):
                    await asyncio.gather(forward(requests, server), forward(answers, client))
        finally:
            client.close()
            del self._clients[client]
            self._servers.pop(client, None)
            self._silenced.discard(client)
