"""The HTTP client closes a connection whose TLS handshake gets no answer."""

import socket
import ssl

import anyio
import pytest

from cronstable.system.http import HttpxClient


@pytest.mark.anyio
@pytest.mark.parametrize("anyio_backend", ["asyncio"])
@pytest.mark.parametrize("streamed", [False, True])
async def test_a_cancelled_handshake_closes_its_socket(anyio_backend, streamed):
    client, options = HttpxClient(), {"timeout": 60, "tls": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)}

    async def call(url):
        await (client.stream("GET", url, **options).__aenter__() if streamed else client.request("GET", url, **options))

    with socket.create_server(("127.0.0.1", 0)) as server, anyio.fail_after(20):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(call, f"https://127.0.0.1:{server.getsockname()[1]}")
            await anyio.wait_readable(server)
            peer, _ = server.accept()
            await anyio.wait_readable(peer)
            tasks.cancel_scope.cancel()
        with peer:
            while peer.recv(65536):
                await anyio.wait_readable(peer)
    await client.close()
