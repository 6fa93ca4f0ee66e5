"""The transport over real TLS on the loopback interface: authentication, limits, connection reuse and rotation."""

import asyncio
import gzip
import json
import logging
import random
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from types import MappingProxyType

import anyio
import anyio.lowlevel
import psutil
import pytest
import trustme
from cronstable_gossip import client as peer_client
from cronstable_gossip import listener
from cronstable_gossip.backend import GossipElection
from cronstable_gossip.certificates import load
from cronstable_gossip.decisions import MAX_DECISIONS
from cronstable_gossip.listener import MAX_HANDSHAKES
from cronstable_gossip.network import Timeouts, TlsNetwork
from cronstable_gossip.payload import MAX_BODY_BYTES, BadReport
from cronstable_gossip.settings import Address, Settings, TlsFiles
from cronstable_gossip.wire import Caller, Reply, Untrusted

from cronstable.api import ElectionContext, Instant, SupportsPreflight, parse_expiry_times
from cronstable.testing.host import FakeHost

pytestmark = [pytest.mark.anyio, pytest.mark.slow]
TIMEOUT = 10.0
BODY = json.dumps({"node_name": "b", "pad": "x" * 2000}).encode()


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


class FixedClock:
    """A clock that always shows the same time."""

    def now(self) -> Instant:
        return Instant(wall=1_800_000_000.0, boot=1000.0)

    async def sleep(self, seconds: float) -> None:
        raise AssertionError("nobody sleeps here")


@dataclass
class RecordingResponder:
    """A responder that records its calls."""

    reply: Reply = field(default_factory=lambda: Reply(200, '"t"', BODY, '{"cpu_count":2}'))
    callers: list[Caller] = field(default_factory=list)
    pushed: list[bytes] = field(default_factory=list)
    hangups: list[int] = field(default_factory=list)
    queries: list[tuple[str, int]] = field(default_factory=list)

    def handle_poll(self, caller: Caller) -> Reply:
        self.callers.append(caller)
        return Reply(304, '"t"', None, self.reply.stats) if caller.etag == self.reply.etag else self.reply

    def handle_push(self, body: bytes) -> bool:
        self.pushed.append(body)
        return body.startswith(b"{")

    def prepare_decisions(self, job: str, limit: int) -> Callable[[], bytes]:
        self.queries.append((job, limit))
        return lambda: BODY

    def handle_hangup(self, index: int) -> None:
        self.hangups.append(index)


class Pki:
    """A source of certificate files and free ports."""

    def __init__(self, directory: Path, free_ports: Callable[[int], list[int]]) -> None:
        self.directory = directory
        self._free_ports = free_ports
        self.ca = trustme.CA()

    def port(self) -> int:
        return self._free_ports(1)[0]

    def files(
        self, name: str, *identities: str, ca: trustme.CA | None = None, trust: trustme.CA | None = None
    ) -> TlsFiles:
        at = self.directory / name
        at.mkdir(exist_ok=True)
        leaf = (ca or self.ca).issue_cert(*(identities or ("localhost", "127.0.0.1")))
        self.ca.cert_pem.write_to_path(str(at / "ca.pem"))
        (at / "cert.pem").write_bytes(b"".join(blob.bytes() for blob in leaf.cert_chain_pems))
        leaf.private_key_pem.write_to_path(str(at / "key.pem"))
        return TlsFiles(str(at / "ca.pem"), str(at / "cert.pem"), str(at / "key.pem"))


@pytest.fixture
def pki(tmp_path: Path, free_ports: Callable[[int], list[int]]) -> Pki:
    return Pki(tmp_path, free_ports)


def network(
    port: int, tls: TlsFiles, *peers: Address, host: FakeHost | None = None, timeout: float = TIMEOUT
) -> TlsNetwork:
    return TlsNetwork(
        host or FakeHost(FixedClock(), "n"),
        Address("127.0.0.1", port),
        peers,
        tls,
        "instance1",
        Timeouts(timeout, 60.0),
    )


@asynccontextmanager
async def open_pair(
    pki: Pki, server: TlsFiles, client: TlsFiles, *, name: str = "127.0.0.1", timeout: float = TIMEOUT
) -> AsyncIterator[tuple[TlsNetwork, RecordingResponder, TlsNetwork]]:
    """Yield a server, its responder, and a client that has the server as its peer."""
    port = pki.port()
    responder = RecordingResponder()
    server_node = network(port, server, timeout=timeout)
    client_node = network(pki.port(), client, Address(name, port), timeout=timeout)
    await server_node.open(responder)
    await client_node.open(RecordingResponder())
    try:
        yield server_node, responder, client_node
    finally:
        await client_node.close()
        await server_node.close()


async def test_a_connection_sends_probes_between_polls(pki: Pki) -> None:
    async with open_pair(pki, pki.files("a"), pki.files("b")) as (server_node, _, client_node):
        await client_node.poll(0, None, TIMEOUT)
        address = ("127.0.0.1", server_node._listen.port)
        [found] = [each for each in psutil.Process().net_connections() if each.raddr == address]
        with socket.fromfd(found.fd, found.family, found.type) as sock:
            assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
            assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) < 60


async def test_a_poll_returns_the_report_and_then_304(pki: Pki) -> None:
    async with open_pair(pki, pki.files("a"), pki.files("b")) as (_, responder, client_node):
        reply = await client_node.poll(0, None, TIMEOUT)
        assert reply == Reply(200, '"t"', BODY, '{"cpu_count":2}')
        assert await client_node.poll(0, '"t"', TIMEOUT) == Reply(304, '"t"', None, '{"cpu_count":2}')
        await client_node.poll(0, None, TIMEOUT, is_follower=True, job_set_id="v1:0")
        callers = [Caller(None, "instance1"), Caller('"t"', "instance1"), Caller(None, "instance1", True, "v1:0")]
        assert responder.callers == callers


async def test_a_push_arrives_and_a_malformed_one_is_refused(pki: Pki) -> None:
    async with open_pair(pki, pki.files("a"), pki.files("b")) as (_, responder, client_node):
        await client_node.push(0, b"{}", TIMEOUT)
        with pytest.raises(OSError, match="answered 400"):
            await client_node.push(0, b"no", TIMEOUT)
        with pytest.raises(OSError, match="answered 413"):
            await client_node.push(0, b"{" * 300_000, TIMEOUT)
        assert responder.pushed == [b"{}", b"no"]


async def test_a_server_of_another_ca_or_another_name_is_untrusted(pki: Pki) -> None:
    other = trustme.CA()
    async with open_pair(pki, pki.files("a", ca=other), pki.files("b")) as (_, responder, client_node):
        with pytest.raises(Untrusted):
            await client_node.poll(0, None, TIMEOUT)
    async with open_pair(pki, pki.files("a", "cron-c.internal"), pki.files("b")) as (_, responder, client_node):
        with pytest.raises(Untrusted):
            await client_node.poll(0, None, TIMEOUT)
    assert responder.callers == []


async def test_a_client_of_another_ca_is_rejected_with_a_hint(pki: Pki) -> None:
    other = trustme.CA()
    async with open_pair(pki, pki.files("a"), pki.files("b", ca=other)) as (_, responder, client_node):
        with pytest.raises(OSError, match="trust"):
            await client_node.poll(0, None, TIMEOUT)
        assert responder.callers == []


async def test_a_client_without_a_certificate_is_not_answered(pki: Pki) -> None:
    tls = pki.files("a")
    port = pki.port()
    responder = RecordingResponder()
    server_node = network(port, tls)
    await server_node.open(responder)
    context = ssl.create_default_context(cafile=tls.ca)
    try:
        with anyio.fail_after(TIMEOUT):
            reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
            writer.write(http("GET /peer HTTP/1.1\nHost: x"))
            with suppress(ssl.SSLError, ConnectionError):
                assert await reader.read(100) == b""
            writer.close()
    finally:
        await server_node.close()
    assert responder.callers == []


async def test_a_closed_port_raises_connection_refused(pki: Pki) -> None:
    client_node = network(pki.port(), pki.files("b"), Address("127.0.0.1", pki.port()))
    await client_node.open(RecordingResponder())
    try:
        with pytest.raises(ConnectionRefusedError):
            await client_node.poll(0, None, TIMEOUT)
    finally:
        await client_node.close()


async def test_a_refusal_at_a_second_address_does_not_hide_a_running_peer(pki, monkeypatch):
    async with open_pair(pki, pki.files("a", ca=trustme.CA()), pki.files("b"), name="localhost") as (
        server_node,
        _,
        client_node,
    ):
        ports = (server_node._listen.port, pki.port())
        addresses = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", port)) for port in ports]
        monkeypatch.setattr(socket, "getaddrinfo", lambda *args, **options: addresses)
        with pytest.raises(Untrusted):
            await client_node.poll(0, None, TIMEOUT)


async def test_a_closed_listener_refuses_connections(pki: Pki) -> None:
    async with open_pair(pki, pki.files("a"), pki.files("b")) as (server_node, _, client_node):
        await client_node.poll(0, None, TIMEOUT)
        await server_node.close()
        with pytest.raises(ConnectionRefusedError):
            await client_node.poll(0, None, TIMEOUT)


async def test_a_closed_node_still_reaches_its_peer_with_the_hosts_messages(pki: Pki) -> None:
    async with open_pair(pki, pki.files("a"), pki.files("b")) as (_, _, client_node):
        await client_node.close()
        # The peer's host shares no runs, so it answers 404.
        with pytest.raises(OSError, match="answered 404"):
            await client_node.exchange(0, b"{}", TIMEOUT)
        with pytest.raises(OSError, match="closed"):
            await client_node.poll(0, None, TIMEOUT)


async def send_plaintext(port: int, data: bytes) -> None:
    """Send bytes without TLS and wait until the server disconnects."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with suppress(ConnectionError):
        writer.write(data)
        writer.write_eof()
        await reader.read()
    writer.close()
    with suppress(ConnectionError):
        await writer.wait_closed()


@pytest.mark.parametrize("data", [b"", b"GET / HTTP/1.1\r\n\r\n"], ids=["a probe", "no TLS"])
async def test_failed_handshakes_do_not_count_towards_the_limit(pki: Pki, data: bytes) -> None:
    async with open_pair(pki, pki.files("a"), pki.files("b")) as (server_node, responder, client_node):
        with anyio.fail_after(TIMEOUT):
            for _ in range(300):
                await send_plaintext(server_node._listen.port, data)
        assert (await client_node.poll(0, None, TIMEOUT)).status == 200
        assert len(responder.callers) == 1


async def test_the_oldest_unfinished_handshake_is_evicted_for_a_peer(pki: Pki) -> None:
    async with open_pair(pki, pki.files("a"), pki.files("b")) as (server_node, _, client_node):
        with anyio.fail_after(TIMEOUT):
            silent = [await asyncio.open_connection("127.0.0.1", server_node._listen.port) for _ in range(300)]
            for _ in range(3):
                assert (await client_node.poll(0, None, TIMEOUT)).status == 200
            for reader, _ in silent[: 300 - MAX_HANDSHAKES]:
                with suppress(ConnectionError):
                    assert await reader.read() == b"", "it was hung up on"
            assert len(get_handshakes(server_node)) <= MAX_HANDSHAKES
            await server_node.close()
            for reader, writer in silent:
                with suppress(ConnectionError):
                    assert await reader.read() == b""
                writer.close()


def get_handshakes(server_node: TlsNetwork) -> Collection[object]:
    assert server_node._listener is not None
    return server_node._listener._handshakes


async def test_a_stalled_handshake_times_out(pki: Pki) -> None:
    port = pki.port()
    server_node = network(port, pki.files("a"), timeout=0.2)
    await server_node.open(RecordingResponder())
    try:
        with anyio.fail_after(TIMEOUT):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            with suppress(ConnectionError):
                assert await reader.read() == b""
            while get_handshakes(server_node):
                await anyio.lowlevel.checkpoint()
            writer.close()
    finally:
        await server_node.close()


async def test_connections_over_the_limit_are_closed(pki: Pki, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(listener, "MAX_CONNECTIONS", 2)
    request = http("GET /peer HTTP/1.1\nHost: x")
    async with open_pair(pki, pki.files("a"), pki.files("b")) as (server_node, responder, client_node):
        context = load(pki.files("c")).client
        with anyio.fail_after(TIMEOUT):
            kept = []
            for _ in range(2):
                reader, writer = await asyncio.open_connection(
                    "127.0.0.1", server_node._listen.port, ssl=context, server_hostname="localhost"
                )
                writer.write(request)
                assert (await reader.readline()).startswith(b"HTTP/1.1 200")
                kept.append(writer)
            with pytest.raises(OSError, match="disconnected without an answer"):
                await client_node.poll(0, None, TIMEOUT)
            kept[0].transport.abort()
            status = 0
            while not status:
                # The server may not have seen the abort yet.
                with suppress(ConnectionError):
                    status = (await client_node.poll(0, None, TIMEOUT)).status
            kept[1].transport.abort()
        assert status == 200
        assert len(responder.callers) == 3


async def test_closing_the_listener_ends_unfinished_handshakes(pki: Pki) -> None:
    """Otherwise the peer would keep polling the stopped election instead of its successor."""
    port = pki.port()
    responder = RecordingResponder()
    server_node = network(port, pki.files("a"))
    await server_node.open(responder)
    with anyio.fail_after(TIMEOUT):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        while not writer.get_extra_info("peername"):
            await anyio.lowlevel.checkpoint()
        # Let the listener accept the connection.
        await anyio.wait_all_tasks_blocked()
        await server_node.close()
        data = b""
        with suppress(OSError):
            await writer.start_tls(load(pki.files("b")).client, server_hostname="localhost")
            writer.write(http("GET /peer HTTP/1.1\nHost: x"))
            data = await reader.read()
        writer.close()
    assert responder.callers == []
    assert data == b"" or (data.startswith(b"HTTP/1.1 503") and b"Connection: close" in data)


async def test_a_port_that_is_taken_is_a_failed_start_that_names_the_address(pki: Pki) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        with pytest.raises(OSError, match=f"cluster.listen 127.0.0.1:{port}"):
            await network(port, pki.files("a")).open(RecordingResponder())


@pytest.mark.parametrize(
    ("method", "path", "status"),
    [("GET", "/", 404), ("GET", "/jobs", 404), ("POST", "/peer", 405), ("POST", "/decisions", 405)],
)
async def test_there_are_three_routes_and_no_other(pki: Pki, method: str, path: str, status: int) -> None:
    async with open_pair(pki, pki.files("a"), pki.files("b")) as (_, _, client_node):
        answer = await client_node._request(client_node._client, method, 0, path, {}, timeout=TIMEOUT)
        assert (answer.status, answer.body) == (status, b"")


async def test_a_decision_query_carries_the_job_name_and_a_capped_limit(pki: Pki) -> None:
    async with open_pair(pki, pki.files("a"), pki.files("b")) as (_, responder, client_node):
        for job in ("backup", "a/b 50%&limit=1 é\n"):
            assert await client_node.fetch_decisions(0, job, 20, TIMEOUT) == BODY
        assert await client_node.fetch_decisions(0, "backup", 9_999, TIMEOUT) == BODY
        assert responder.queries == [("backup", 20), ("a/b 50%&limit=1 é\n", 20), ("backup", MAX_DECISIONS)]


@pytest.mark.parametrize(
    "query",
    [
        *("", "?job=a", "?limit=1", "?job=&limit=1", "?job=a&limit=-1", "?job=a&limit=%D9%A3", "?job=a&limit=10000"),
        f"?job={'x' * 513}&limit=1",
    ],
)
async def test_an_invalid_decision_query_gets_400(pki: Pki, query: str) -> None:
    async with open_pair(pki, pki.files("a"), pki.files("b")) as (_, responder, client_node):
        answer = await client_node._request(client_node._client, "GET", 0, f"/decisions{query}", {}, timeout=TIMEOUT)
        assert (answer.status, answer.body, responder.queries) == (400, b"", [])


async def test_a_decision_query_needs_a_cluster_certificate(pki: Pki) -> None:
    async with open_pair(pki, pki.files("a"), pki.files("b", ca=trustme.CA())) as (_, responder, client_node):
        with pytest.raises(OSError, match="certificate"):
            await client_node.fetch_decisions(0, "backup", 20, TIMEOUT)
        assert responder.queries == []


async def test_decision_queries_do_not_delay_polls(pki: Pki) -> None:
    asked = asyncio.Event()
    over = asyncio.Event()

    async def script(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if (await reader.readuntil(b"\r\n\r\n")).startswith(b"GET /decisions"):
            asked.set()
            await over.wait()
        else:
            writer.write(http(f"HTTP/1.1 200 OK\nContent-Length: {len(BODY)}", BODY))
        writer.close()

    async with scripted_peer(pki, script) as client_node, anyio.create_task_group() as tasks:
        for _ in range(8):
            tasks.start_soon(client_node.fetch_decisions, 0, "backup", 20, TIMEOUT)
        with anyio.fail_after(TIMEOUT):
            await asked.wait()
            assert (await client_node.poll(0, None, TIMEOUT)).body == BODY
        tasks.cancel_scope.cancel()
        over.set()


# -- a faulty peer ----------------------------------------------------------------------------------------------------

Script = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


@asynccontextmanager
async def scripted_peer(pki: Pki, script: Script) -> AsyncIterator[TlsNetwork]:
    """Yield a client whose peer has a valid certificate and runs ``script``."""
    tls = pki.files("evil")
    server = await asyncio.start_server(script, "127.0.0.1", 0, ssl=load(tls).server)
    port = server.sockets[0].getsockname()[1]
    client_node = network(pki.port(), pki.files("b"), Address("127.0.0.1", port))
    await client_node.open(RecordingResponder())
    try:
        yield client_node
    finally:
        await client_node.close()
        server.close()


def respond_with(*chunks: bytes, repeat: int = 1) -> Script:
    async def script(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            await reader.readuntil(b"\r\n\r\n")
            for chunk in chunks:
                for _ in range(repeat):
                    writer.write(chunk)
                    await writer.drain()
            writer.close()
        except ConnectionError, ssl.SSLError:
            writer.close()

    return script


def http(head: str, body: bytes = b"") -> bytes:
    return head.replace("\n", "\r\n").encode() + b"\r\n\r\n" + body


async def test_a_body_without_an_end_is_dropped_at_the_cap(pki: Pki) -> None:
    start = http("HTTP/1.1 200 OK\nContent-Type: application/json\nConnection: close")
    async with scripted_peer(pki, respond_with(start, *[b"x" * 65536] * 100)) as client_node:
        with pytest.raises(BadReport, match=str(MAX_BODY_BYTES)):
            await client_node.poll(0, None, TIMEOUT)


async def test_a_zip_bomb_is_unpacked_to_the_cap_only(pki: Pki) -> None:
    bomb = gzip.compress(b"\0" * 100_000_000)
    start = http(f"HTTP/1.1 200 OK\nContent-Encoding: gzip\nContent-Length: {len(bomb)}", bomb)
    async with scripted_peer(pki, respond_with(start)) as client_node:
        reply = await client_node.poll(0, None, TIMEOUT)
        assert reply.body is not None
        assert len(reply.body) == MAX_BODY_BYTES + 1


async def test_a_redirect_is_not_followed(pki: Pki) -> None:
    async with scripted_peer(
        pki, respond_with(http("HTTP/1.1 302 Found\nLocation: /peer\nContent-Length: 0"))
    ) as client_node:
        with pytest.raises(OSError, match="answered 302"):
            await client_node.poll(0, None, TIMEOUT)


@pytest.mark.parametrize(
    "answer",
    [
        b"",
        b"\x00\x01\x02",
        b"HTTP/9.9 banana\r\n\r\n",
        http("HTTP/1.1 200 OK\nContent-Length: 10", b"abc"),
        b"A" * 100_000,
        http("HTTP/1.1 200 OK\nContent-Length: 0\nETag: " + "x" * 3000),
        http("HTTP/1.1 200 OK\nContent-Length: 0" + "\nX: y" * 40),
        http("HTTP/1.1 200 OK\nContent-Length: 1\nContent-Length: 2", b"{}"),
    ],
    ids=["nothing", "bytes", "banana", "short", "long line", "long header", "many headers", "two lengths"],
)
async def test_a_malformed_response_fails_the_poll(pki: Pki, answer: bytes) -> None:
    async with scripted_peer(pki, respond_with(answer)) as client_node:
        with pytest.raises(OSError) as failure:
            await client_node.poll(0, None, TIMEOUT)
        assert not isinstance(failure.value, Untrusted | ConnectionRefusedError)


@pytest.mark.parametrize(("status", "error"), [("500 Oops", OSError), ("200 OK", BadReport)])
async def test_a_bad_status_and_a_bad_body_raise_different_errors(
    pki: Pki, status: str, error: type[Exception]
) -> None:
    start = http(f"HTTP/1.1 {status}\nContent-Encoding: gzip\nContent-Length: 4", b"nope")
    async with scripted_peer(pki, respond_with(start)) as client_node:
        with pytest.raises(error) as failure:
            await client_node.fetch_decisions(0, "backup", 20, TIMEOUT)
        assert type(failure.value) is error


async def test_decision_responses_are_capped_in_size(pki: Pki) -> None:
    bomb = gzip.compress(b"\0" * 100_000_000)
    packed = http(f"HTTP/1.1 200 OK\nContent-Encoding: gzip\nContent-Length: {len(bomb)}", bomb)
    async with scripted_peer(pki, respond_with(packed)) as client_node:
        assert len(await client_node.fetch_decisions(0, "backup", 20, TIMEOUT)) == MAX_BODY_BYTES + 1
    async with scripted_peer(
        pki, respond_with(http("HTTP/1.1 200 OK\nConnection: close"), *[b"x" * 65536] * 100)
    ) as client_node:
        with pytest.raises(BadReport, match=str(MAX_BODY_BYTES)):
            await client_node.fetch_decisions(0, "backup", 20, TIMEOUT)


async def test_requests_to_a_silent_peer_time_out(pki: Pki) -> None:
    over = asyncio.Event()

    async def script(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await over.wait()
        writer.close()

    async with scripted_peer(pki, script) as client_node:
        with pytest.raises(TimeoutError, match="no answer in time"):
            await client_node.poll(0, None, 0.2)
        with pytest.raises(TimeoutError, match="no answer in time"):
            await client_node.fetch_decisions(0, "backup", 20, 0.2)
        over.set()


async def test_time_in_the_queue_does_not_count_towards_the_timeout(pki: Pki, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(peer_client, "MAX_REQUESTS", 1)
    over = asyncio.Event()
    asked: list[asyncio.StreamWriter] = []

    async def script(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        asked.append(writer)
        await over.wait()
        writer.close()

    tls = pki.files("a")
    silent = await asyncio.start_server(script, "127.0.0.1", 0, ssl=load(tls).server)
    port = pki.port()
    server_node = network(port, tls)
    client_node = network(
        pki.port(),
        pki.files("b"),
        Address("127.0.0.1", silent.sockets[0].getsockname()[1]),
        Address("127.0.0.1", port),
    )
    await server_node.open(RecordingResponder())
    await client_node.open(RecordingResponder())

    async def hang() -> None:
        with pytest.raises(TimeoutError):
            await client_node.poll(0, None, 2 * TIMEOUT)

    async def queue() -> None:
        assert (await client_node.poll(1, None, TIMEOUT)).status == 200

    try:
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(hang)
            while not asked:
                await anyio.lowlevel.checkpoint()
            tasks.start_soon(queue)
            await anyio.wait_all_tasks_blocked()
            loop = asyncio.get_running_loop()
            monkeypatch.setattr(loop, "time", lambda real=loop.time: real() + 2 * TIMEOUT)
    finally:
        over.set()
        await client_node.close()
        await server_node.close()
        silent.close()


async def open_with_short_body_timeout(port: int, tls: TlsFiles, responder: RecordingResponder) -> TlsNetwork:
    """Open a server that waits only briefly for a request body. Handshakes keep the long timeout."""
    server_node = network(port, tls)
    await server_node.open(responder)
    server_node._timeouts = Timeouts(0.2, 60.0)
    return server_node


async def test_a_stalled_request_body_gets_408(pki: Pki) -> None:
    tls = pki.files("a")
    port = pki.port()
    responder = RecordingResponder()
    server_node = await open_with_short_body_timeout(port, tls, responder)
    try:
        with anyio.fail_after(TIMEOUT):
            context = load(pki.files("b")).client
            reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context, server_hostname="localhost")
            writer.write(http("POST /reboot-ran HTTP/1.1\nHost: x\nContent-Length: 5"))
            assert (await reader.readline()).startswith(b"HTTP/1.1 408")
            writer.close()
    finally:
        await server_node.close()
    assert responder.pushed == []


async def test_the_listener_survives_malformed_requests(pki: Pki, caplog: pytest.LogCaptureFixture) -> None:
    draw = random.Random(6)
    bomb = gzip.compress(b"[" * 3_000_000)
    lines = [
        b"GET /peer HTTP/1.1",
        b"POST /reboot-ran HTTP/1.1",
        b"PUT /peer HTTP/1.0",
        b"GET / HTTP/1.1",
        b"\xff" * 20,
    ]
    heads = [
        *[b"Host: x"] * 12,
        b"If-None-Match: " + b'"' * 300,
        b"X-Cronstable-Instance: " + b"i" * 7000,
        b"Content-Length: -1",
        b"Content-Length: 5",
        b"Content-Length: 99999999999999999999",
        b"Transfer-Encoding: chunked",
        b"Content-Encoding: gzip",
        b"Expect: 100-continue",
        b"A" * 9000,
        b": ",
    ]
    bodies = [b"", b"{}", b"[" * 100_000, b"fffffff\r\n", b"5\r\nabcde\r\n0\r\n\r\n", bomb, draw.randbytes(5000)]
    port, responder, answered = pki.port(), RecordingResponder(), set[bytes]()
    server_node = await open_with_short_body_timeout(port, pki.files("a"), responder)
    client_node = network(pki.port(), pki.files("b"), Address("127.0.0.1", port))
    await client_node.open(RecordingResponder())
    context = load(pki.files("b")).client
    try:
        for _ in range(100):
            with anyio.fail_after(TIMEOUT):
                reader, writer = await asyncio.open_connection(
                    "127.0.0.1", port, ssl=context, server_hostname="localhost"
                )
                head = [draw.choice(lines), *dict.fromkeys(draw.sample(heads, draw.randrange(1, 5)))]
                with suppress(OSError), anyio.move_on_after(0.5):
                    writer.write(b"\r\n".join(head) + b"\r\n\r\n" + draw.choice(bodies))
                    answered.add((await reader.readline())[9:12])
                writer.transport.abort()
        assert (await client_node.poll(0, None, TIMEOUT)).body == BODY
        assert all(len(body) <= MAX_BODY_BYTES for body in responder.pushed), "nothing over the cap is taken in"
        assert {b"200", b"400", b"404"} <= answered
        assert b"500" not in answered, "the reader of bodies never fails"
        assert [line for line in caplog.records if line.levelno > logging.INFO] == []
    finally:
        await client_node.close()
        await server_node.close()


@pytest.mark.parametrize("body", [gzip.compress(b"[" * 50_000_000), b"no gzip at all"], ids=["bomb", "junk"])
async def test_a_compressed_push_is_refused(pki: Pki, body: bytes, caplog: pytest.LogCaptureFixture) -> None:
    headers = {"Content-Encoding": "gzip", "Content-Type": "application/json"}
    async with open_pair(pki, pki.files("a"), pki.files("b")) as (_, _, client_node):
        answer = await client_node._request(
            client_node._client, "POST", 0, "/reboot-ran", headers, data=body, timeout=TIMEOUT
        )
        assert (answer.status, answer.body) == (400, b"")
    assert [line for line in caplog.records if line.levelno > logging.INFO] == []


async def test_an_expired_certificate_fails_in_both_directions(pki: Pki) -> None:
    tls = pki.files("old")
    leaf = pki.ca.issue_cert("localhost", "127.0.0.1", not_after=datetime(2020, 1, 1, tzinfo=UTC))
    Path(tls.cert).write_bytes(b"".join(blob.bytes() for blob in leaf.cert_chain_pems))
    leaf.private_key_pem.write_to_path(tls.key)
    async with open_pair(pki, tls, pki.files("b")) as (_, responder, client_node):
        with pytest.raises(Untrusted, match="expired"):
            await client_node.poll(0, None, TIMEOUT)
        assert responder.callers == []
    async with open_pair(pki, pki.files("a"), tls) as (_, responder, client_node):
        with pytest.raises(OSError):
            await client_node.poll(0, None, TIMEOUT)
        assert responder.callers == []


# -- connection reuse -------------------------------------------------------------------------------------------------


async def send_raw(pki: Pki, port: int, *requests: bytes) -> list[bytes]:
    """Send raw requests on one connection and return the responses once the server closes it."""
    context = load(pki.files("b")).client
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context, server_hostname="localhost")
    for request in requests:
        writer.write(request)
    data = await reader.read()
    writer.close()
    return data.split(b"HTTP/1.1 ")[1:]


async def test_polls_reuse_the_connection(pki: Pki) -> None:
    accepted = []

    async def script(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        accepted.append(writer)
        with suppress(asyncio.IncompleteReadError):
            while await reader.readuntil(b"\r\n\r\n"):
                writer.write(http('HTTP/1.1 304 Not Modified\nETag: "t"'))
        writer.close()

    async with scripted_peer(pki, script) as client_node:
        for _ in range(5):
            assert (await client_node.poll(0, '"t"', TIMEOUT)).status == 304
    assert len(accepted) == 1


async def test_a_poll_on_a_dropped_connection_is_retried_but_a_push_is_not(pki: Pki) -> None:
    methods: list[bytes] = []

    async def script(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(asyncio.IncompleteReadError):
            methods.append((await reader.readuntil(b"\r\n\r\n")).split()[0])
            writer.write(http('HTTP/1.1 304 Not Modified\nETag: "t"'))
            methods.append((await reader.readuntil(b"\r\n\r\n")).split()[0])
        writer.close()

    async with scripted_peer(pki, script) as client_node:
        for _ in range(2):
            assert (await client_node.poll(0, '"t"', TIMEOUT)).status == 304
        with pytest.raises(OSError, match="disconnected without an answer"):
            await client_node.push(0, b"{}", TIMEOUT)
    assert methods == [b"GET", b"GET", b"GET", b"POST"]


@pytest.mark.parametrize("more", [b"x", http("HTTP/1.1 200 OK\nContent-Length: 0")], ids=["bytes", "a response"])
@pytest.mark.parametrize("idle", [False, True], ids=["with the response", "while idle"])
async def test_unrequested_data_closes_the_connection(pki, more, idle):
    accepted, closed = [], asyncio.Queue()

    async def script(reader, writer):
        accepted.append(writer)
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            while await reader.readuntil(b"\r\n\r\n"):
                writer.write(http("HTTP/1.1 200 OK\nContent-Length: 2", b"{}") + (b"" if idle else more))
        writer.close()
        closed.put_nowait(writer)

    async with scripted_peer(pki, script) as client_node:
        for _ in range(2):
            if more == b"x" and not idle:
                with pytest.raises(OSError, match="not valid HTTP"):
                    await client_node.poll(0, None, TIMEOUT)
            else:
                assert (await client_node.poll(0, None, TIMEOUT)).body == b"{}"
            if idle:
                accepted[-1].write(more)
            await asyncio.wait_for(closed.get(), TIMEOUT)
    assert len(accepted) == 2


async def test_a_body_without_a_length_ends_with_its_connection(pki: Pki) -> None:
    async with scripted_peer(pki, respond_with(http("HTTP/1.1 200 OK"), b"{", b"}")) as client_node:
        assert (await client_node.poll(0, None, TIMEOUT)).body == b"{}"


async def test_a_timed_out_request_closes_its_connection(pki: Pki) -> None:
    """Otherwise its late response would be read as the response to the next request."""
    first = True

    async def script(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal first
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            while await reader.readuntil(b"\r\n\r\n"):
                if first:
                    first = False
                    continue
                writer.write(http("HTTP/1.1 200 OK\nContent-Length: 2", b"{}"))
        writer.close()

    async with scripted_peer(pki, script) as client_node:
        with anyio.fail_after(TIMEOUT):
            while first:  # on a busy machine, the timeout can expire before the request arrives
                with pytest.raises(TimeoutError):
                    await client_node.poll(0, None, 0.2)
        assert (await client_node.poll(0, None, TIMEOUT)).body == b"{}"


@pytest.mark.parametrize("path", ["/peer", "/decisions?job=a&limit=1"])
async def test_responses_are_compressed_and_not_chunked(pki, path):
    async with open_pair(pki, pki.files("a"), pki.files("b")) as (_, _, client_node):
        answer = await client_node._request(client_node._client, "GET", 0, path, {}, timeout=TIMEOUT)
    assert "Transfer-Encoding" not in answer.headers
    assert int(answer.headers["Content-Length"]) == len(answer.body)
    assert gzip.decompress(answer.body) == BODY


async def test_the_server_closes_idle_connections(pki: Pki) -> None:
    tls, port = pki.files("a"), pki.port()
    server_node = TlsNetwork(
        FakeHost(FixedClock(), "n"), Address("127.0.0.1", port), (), tls, "instance1", Timeouts(TIMEOUT, 0.3)
    )
    await server_node.open(RecordingResponder())
    try:
        with anyio.fail_after(TIMEOUT):
            data = await send_raw(pki, port, http("GET /peer HTTP/1.1\nHost: x"))
            assert [one[:3] for one in data] == [b"200"], "answered, and ended without our asking for it"
            assert await send_raw(pki, port) == []
    finally:
        await server_node.close()


# -- the end of a peer ------------------------------------------------------------------------------------------------


async def test_a_stopping_peer_is_reported_after_its_port_has_closed(pki: Pki) -> None:
    port, tls = pki.port(), pki.files("a")
    server_node, client_node, client_responder = (
        network(port, tls),
        network(pki.port(), tls, Address("127.0.0.1", port)),
        RecordingResponder(),
    )
    await server_node.open(RecordingResponder())
    await client_node.open(client_responder)
    try:
        await client_node.poll(0, None, TIMEOUT)
        await client_node.poll(0, None, TIMEOUT)
        assert client_responder.hangups == []
        await server_node.close()
        with anyio.fail_after(TIMEOUT):
            while not client_responder.hangups:
                await anyio.lowlevel.checkpoint()
        with pytest.raises(ConnectionRefusedError):
            await client_node.poll(0, None, TIMEOUT)
        assert client_responder.hangups == [0]
    finally:
        await client_node.close()
        await server_node.close()


async def test_closing_a_connection_locally_is_not_a_hangup(pki: Pki) -> None:
    async with open_pair(pki, pki.files("a"), pki.files("b")) as (_, responder, client_node):
        await client_node.poll(0, None, TIMEOUT)
        client_responder = client_node._responder
        assert isinstance(client_responder, RecordingResponder)
        await client_node.close()
        assert client_responder.hangups == []
        assert len(responder.callers) == 1


# -- rotation ---------------------------------------------------------------------------------------------------------


async def test_rotation_applies_to_server_and_client(pki: Pki) -> None:
    server, client = pki.files("a"), pki.files("b")
    async with open_pair(pki, server, client) as (server_node, responder, client_node):
        await client_node.poll(0, None, TIMEOUT)
        pki.ca = trustme.CA()
        pki.files("a")
        await server_node.rotate()
        with pytest.raises(Untrusted):
            await client_node.poll(0, None, TIMEOUT)
        pki.files("b")
        await client_node.rotate()
        assert (await client_node.poll(0, None, TIMEOUT)).status == 200
        assert len(responder.callers) == 2


async def test_unchanged_certificates_are_not_reloaded(pki: Pki) -> None:
    async with open_pair(pki, pki.files("a"), pki.files("b")) as (server_node, _, client_node):
        contexts = server_node._contexts
        await server_node.rotate()
        assert server_node._contexts is contexts
        assert (await client_node.poll(0, None, TIMEOUT)).status == 200


async def test_half_written_certificates_are_logged_once_and_retried(pki: Pki) -> None:
    tls = pki.files("a")
    host = FakeHost(FixedClock(), "a")
    port = pki.port()
    server_node = network(port, tls, host=host)
    client_node = network(pki.port(), pki.files("b"), Address("127.0.0.1", port))
    await server_node.open(RecordingResponder())
    await client_node.open(RecordingResponder())
    try:
        good = Path(tls.cert).read_bytes()
        Path(tls.cert).write_bytes(good[: len(good) // 2])
        for _ in range(3):
            await server_node.rotate()
        assert len(host.logged("the changed certificates cannot be used")) == 1
        assert (await client_node.poll(0, None, TIMEOUT)).status == 200
        Path(tls.cert).unlink()
        await server_node.rotate()
        assert (await client_node.poll(0, None, TIMEOUT)).status == 200
        pki.files("a")
        await server_node.rotate()
        assert host.logged("the certificates changed and are in use")
        assert (await client_node.poll(0, None, TIMEOUT)).status == 200
    finally:
        await client_node.close()
        await server_node.close()


async def test_a_handshake_that_spans_a_rotation_serves_one_request(pki):
    async with open_pair(pki, pki.files("a"), pki.files("b")) as (server_node, _, _):
        with anyio.fail_after(TIMEOUT):
            reader, writer = await asyncio.open_connection("127.0.0.1", server_node._listen.port)
            await anyio.wait_all_tasks_blocked()
            pki.files("a")
            await server_node.rotate()
            await writer.start_tls(load(pki.files("b")).client, server_hostname="localhost")
            writer.write(http("GET /peer HTTP/1.1\nHost: x"))
            data = await reader.read()
            writer.close()
    assert data.startswith(b"HTTP/1.1 200")
    assert b"Connection: close" in data


async def test_preflight_names_bad_certificates_and_opens_no_port(pki: Pki) -> None:
    tls, port = pki.files("a"), pki.port()
    good = Path(tls.cert).read_bytes()
    Path(tls.cert).write_bytes(good[: len(good) // 2])
    context = ElectionContext("gossip", "a", None, MappingProxyType({}), lambda: "v1:0")
    section = Settings(Address("127.0.0.1", port), tls, (), interval=1.0)
    host = FakeHost(FixedClock(), "a")
    election = GossipElection(context, host, section, lambda _: network(port, tls, host=host))
    assert isinstance(election, SupportsPreflight)
    with pytest.raises(OSError, match=r"cluster\.tls\.cert .*a/cert\.pem"):
        await election.rehearse()
    Path(tls.cert).write_bytes(good)
    await election.rehearse()
    with pytest.raises(OSError, match="attempts failed"):
        await anyio.connect_tcp("127.0.0.1", port)


@pytest.mark.parametrize("what", ["ca", "cert", "key"])
async def test_a_file_that_does_not_load_is_a_failed_start_that_names_it(pki: Pki, what: str) -> None:
    tls = pki.files("a")
    Path(getattr(tls, what)).write_text("nothing")
    with pytest.raises(OSError, match=f"cluster.tls.{what} "):
        await network(pki.port(), tls).open(RecordingResponder())


async def test_an_expiring_certificate_logs_a_warning(pki: Pki) -> None:
    class Later(FixedClock):
        def __init__(self, wall: float) -> None:
            self.wall = wall

        def now(self) -> Instant:
            return Instant(self.wall, 1000.0)

    tls = pki.files("a")
    (end,) = parse_expiry_times(Path(tls.cert).read_text())
    for left, warnings in ((15 * 86_400, 0), (13 * 86_400, 1), (-1, 1)):
        host = FakeHost(Later(end - left), "a")
        server_node = network(pki.port(), tls, host=host)
        await server_node.open(RecordingResponder())
        await server_node.rotate()
        assert (tls.cert, end) in host.expiries["gossip"]
        await server_node.close()
        assert host.expiries["gossip"] == ()
        assert len([line for line in host.logged("the certificate in") if "cert.pem" in line]) == warnings
    assert list(parse_expiry_times("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----")) == []
