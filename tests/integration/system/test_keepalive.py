"""The connections that can be quiet for minutes send probes, so that a firewall does not forget them."""

import asyncio
import socket
import ssl
from contextlib import closing

import psutil
import pytest
import trustme

from cronstable.system.http import HttpxClient
from cronstable_daemon.cli.remote.client import create_client

pytestmark = pytest.mark.anyio


def read_timers(url: str) -> tuple[int, int]:
    """Return the seconds until the first probe, and until a silent server is given up."""
    [found] = [each for each in psutil.Process().net_connections() if each.raddr and url.endswith(f":{each.raddr[1]}")]
    with socket.fromfd(found.fd, found.family, found.type) as sock:
        assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        names = (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT)
        idle, interval, probes = (sock.getsockopt(socket.IPPROTO_TCP, name) for name in names)
    return idle, idle + interval * probes


@pytest.fixture(params=["http", "https"])
async def url(request, tmp_path, monkeypatch):
    """A server that begins an answer and never ends it."""
    authority, context, writers = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), []
    authority.issue_cert("127.0.0.1").configure_cert(context)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))

    def answer(reader, writer):
        writers.append(writer)
        writer.write(b"HTTP/1.1 200 OK\r\n\r\ndata: {}\n\n")

    server = await asyncio.start_server(answer, "127.0.0.1", ssl=context if request.param == "https" else None)
    with closing(server):
        yield f"{request.param}://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    for writer in writers:
        writer.transport.abort()


@pytest.mark.parametrize(("is_job", "patience"), [(False, 90), (True, 1830)])
async def test_a_stream_notices_a_dead_server_and_the_request_of_a_job_outlasts_an_outage(url, is_job, patience):
    client = HttpxClient().create_connection() if is_job else HttpxClient()
    async with client.stream("GET", url, timeout=30, tls=ssl.create_default_context()):
        assert read_timers(url) == (30, patience)
    await client.close()


async def test_a_command_sends_probes_to_its_node(url):
    with closing(create_client(url).stream("/events")) as events:
        await asyncio.to_thread(next, events)
        assert read_timers(url) == (30, 90)
