"""The deadline for request heads, tested on real connections."""

import asyncio
from contextlib import closing, suppress

import pytest

from cronstable_daemon.builtin.web.server import connection

pytestmark = [pytest.mark.anyio, pytest.mark.idle_time]

GET = b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n"
GET_WITH_BODY = b"GET /version HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\nhi"


@pytest.fixture(autouse=True)
def short_deadline(monkeypatch):
    monkeypatch.setattr(connection, "HEAD_TIMEOUT", 0.5)


async def wait_for_deadline(call):
    """Open a silent connection and wait until the server closes it."""
    reader, writer = await call.open()
    with closing(writer):
        assert await reader.read() == b""


@pytest.mark.parametrize("earlier", [None, GET, GET_WITH_BODY])
async def test_a_head_that_trickles_in_does_not_extend_its_deadline(serve, earlier):
    async with serve() as call:
        reader, writer = await call.open()
        with closing(writer):
            if earlier:
                writer.write(earlier)
                await reader.readuntil(b"2.0.0")
            writer.write(b"GET /")
            response = asyncio.ensure_future(reader.read())
            while not response.done():
                writer.write(b"x")
                await asyncio.wait([response], timeout=0.05)
            with suppress(ConnectionError):
                assert response.result() == b""


async def test_an_idle_keep_alive_connection_outlives_the_deadline(serve):
    async with serve() as call:
        reader, writer = await call.open()
        with closing(writer):
            for _ in range(2):
                writer.write(GET)
                assert (await reader.readuntil(b"2.0.0")).startswith(b"HTTP/1.1 200")
                await wait_for_deadline(call)


async def test_the_deadline_does_not_apply_to_the_body(serve):
    async with serve() as call:
        reader, writer = await call.open()
        with closing(writer):
            for piece in (GET_WITH_BODY[:-2], b"h"):
                writer.write(piece)
                await wait_for_deadline(call)
            writer.write(b"i")
            assert (await reader.readuntil(b"2.0.0")).startswith(b"HTTP/1.1 200")
