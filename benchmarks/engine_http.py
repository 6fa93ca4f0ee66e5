"""The engine of the ``http`` scenarios: an aiohttp server in its own process, which answers at once."""

import asyncio
import ctypes
import multiprocessing
import socket
import ssl
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import httpx
from aiohttp import web
from runners import Engine

from cronstable.cli import skip_optional_imports


@contextmanager
def open_engine(*, keep_alive: bool = False, loop_keeps_alive: bool = False) -> Iterator[Engine]:
    """Start the server. The flags say whether the jobs and the bare loop reuse their connections."""
    connection = "keep-alive" if loop_keeps_alive else "close"
    context = multiprocessing.get_context("spawn")
    received = context.RawValue(ctypes.c_long)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/task"
        server = context.Process(target=_serve, args=(listener, received))
        server.start()
    try:
        asyncio.run(_post(url, connection, 1))
        yield Engine(
            job={"http": {"url": url, "body": '{"job":"{{ name }}"}', "keepAlive": keep_alive}},
            run_bare_loop=lambda count: asyncio.run(_post(url, connection, count)),
            count_received=lambda: received.value,
        )
    finally:
        server.kill()
        server.join()


open_keepalive_engine = partial(open_engine, keep_alive=True, loop_keeps_alive=True)
open_mixed_engine = partial(open_engine, loop_keeps_alive=True)


def _serve(listener: socket.socket, received: ctypes.c_long) -> None:
    async def answer(request: web.Request) -> web.Response:
        await request.read()
        received.value += 1
        return web.Response(text="ok")

    app = web.Application()
    app.router.add_post("/task", answer)
    web.run_app(app, sock=listener, print=None, access_log=None)


async def _post(url: str, connection: str, count: int) -> None:
    # The loop gets the daemon's two savings: its way of importing httpx, and no loading of CAs.
    no_cas = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    skip_optional_imports()  # as in the daemon
    async with httpx.AsyncClient(verify=no_cas, trust_env=False, timeout=60) as client:
        for i in range(count):
            headers = {"connection": connection, "idempotency-key": uuid.uuid4().hex}
            (await client.post(url, headers=headers, json={"job": f"due-{i}"})).raise_for_status()
