"""Accepts the connections of one listening socket, and stops without dropping any.

A load balancer cannot repeat a start whose connection was dropped, because the start may have run.
"""

import asyncio
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import anyio

from cronstable_daemon.builtin.web.server.connection import HEAD_TIMEOUT

BACKLOG: Final = 128


class Acceptor:
    """Serves ``sock`` from ``start`` until one of the other methods closes it."""

    def __init__(
        self, sock: socket.socket, context: ssl.SSLContext | None, connect: Callable[[], asyncio.Protocol]
    ) -> None:
        self._sock = sock
        self._context = context
        self._connect = connect
        self._loop = asyncio.get_running_loop()
        self._server: asyncio.Server | None = None

    async def start(self) -> None:
        """Begin to accept connections."""
        handshake = None if self._context is None else HEAD_TIMEOUT
        self._server = await self._loop.create_server(
            self._connect, sock=self._sock, ssl=self._context, backlog=BACKLOG, ssl_handshake_timeout=handshake
        )

    async def hand_over(self) -> socket.socket:
        """Stop, and return a copy of the socket. New connections wait in its queue."""
        copy = socket.socket(fileno=socket.dup(self._sock.fileno()))
        await self._stop_accepting()
        self.close()
        return copy

    async def finish(self) -> None:
        """Close the socket, and serve the connections in its queue. The kernel would reset them."""
        if self._sock.fileno() < 0:  # The successor after ``hand_over`` has failed to start.
            return
        await self._stop_accepting()
        waiting: list[socket.socket] = []
        with suppress(OSError):  # The queue is empty.
            while True:
                waiting.append(self._sock.accept()[0])
        self.close()
        async with anyio.create_task_group() as tasks:
            for accepted in waiting:
                tasks.start_soon(self._serve, accepted)

    def close(self) -> None:
        """Close the socket at once."""
        if self._server is not None:
            self._server.close()
        self._sock.close()

    async def _stop_accepting(self) -> None:
        self._loop.remove_reader(self._sock)
        # asyncio sets a connection up one turn after accepting it, and drops it if the server is closed by then.
        await anyio.lowlevel.cancel_shielded_checkpoint()

    async def _serve(self, accepted: socket.socket) -> None:
        with suppress(OSError):  # The handshake has failed.
            await self._loop.connect_accepted_socket(self._connect, accepted, ssl=self._context)
