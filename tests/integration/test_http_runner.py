"""The ``http`` runner against real servers: connection limits, TLS, proxy variables, escaping, odd answers."""

import asyncio
import gzip
import itertools
import ssl
from contextlib import AsyncExitStack, closing, suppress
from types import SimpleNamespace

import anyio
import pytest
import trustme
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from cronstable.api import Occurrence, RunEnd, StartRefused, StartRequest
from cronstable.builtin.http.connections import MAX_CONNECTIONS, SERVER_SHARES, Connections, share_connections
from cronstable.builtin.http.runner import HttpRunner
from cronstable.builtin.http.settings import parse
from cronstable.builtin.jobs import cronstable_runners
from cronstable.system.http import HttpxClient
from cronstable.testing.clock import VirtualClock, until
from cronstable.testing.host import FakeHost
from cronstable.testing.runner_contract import RunnerContract

pytestmark = [pytest.mark.anyio, pytest.mark.integration]

DEFAULTS = {"method": "POST", "contentType": "application/json", "timeout": 30, "keepAlive": False}


class TestHttpRunner(RunnerContract):
    @pytest.fixture
    async def harness(self):
        answer = asyncio.Future()

        async def wait_for_answer(request):
            return await answer

        async def finish(handle, exit_code, output):
            answer.set_result(web.Response(status=500 if exit_code else 200, body=output))

        host, (backend,) = FakeHost(VirtualClock(), http=HttpxClient()), cronstable_runners()
        async with RawTestServer(wait_for_answer) as server, share_connections(host) as shared:
            settings = parse({**DEFAULTS, "url": str(server.make_url("/"))})
            yield SimpleNamespace(backend=backend, runner=lambda: HttpRunner(settings, host, shared), finish=finish)


@pytest.fixture
async def serve():
    """Start a server that echoes each body. With ``hangs``, it first waits for ``release``."""
    async with AsyncExitStack() as stack:

        async def start(tls=None, *, hangs=False):
            bodies, arrived, release = [], anyio.Semaphore(0), anyio.Event()
            sockets = []

            async def echo(request):
                sockets.append(request.transport)
                bodies.append(await request.text())
                arrived.release()
                if hangs:
                    await release.wait()
                return web.Response(text=await request.text(), status=int(request.query.get("status", 200)))

            server = RawTestServer(echo)
            await server.start_server(ssl=tls)
            stack.push_async_callback(server.close)
            url = str(server.make_url("/"))
            return SimpleNamespace(url=url, sockets=sockets, bodies=bodies, arrived=arrived, release=release)

        yield start


@pytest.fixture
def output():
    return bytearray()


@pytest.fixture
def limit():
    return MAX_CONNECTIONS


@pytest.fixture
async def run(output, limit):
    host = FakeHost(VirtualClock(), http=HttpxClient())
    connections = Connections(host, limit)

    async def write(stream, data):
        output.extend(data)

    async def run(url, **keys):
        settings = parse({**DEFAULTS, "url": url, **keys})
        runner = HttpRunner(settings, host, connections)
        return await runner.follow(await runner.start(StartRequest(Occurrence("job", "0" * 32))), write)

    return run


async def test_a_hanging_server_delays_only_its_own_jobs(serve, run):
    hanging, healthy = await serve(hangs=True), await serve()
    limit = MAX_CONNECTIONS // SERVER_SHARES
    with anyio.fail_after(25):
        async with anyio.create_task_group() as tasks:
            for _ in range(limit + 5):
                tasks.start_soon(run, hanging.url)
            for _ in range(limit):
                await hanging.arrived.acquire()
            assert await run(healthy.url) == RunEnd()
            assert "was not called: too many requests are open" in (await run(hanging.url, timeout=0.05)).failure
            assert len(hanging.bodies) == limit
            hanging.release.set()
    assert len(hanging.bodies) == limit + 5


async def test_a_private_ca_and_a_client_certificate_apply_to_one_job(serve, run, tmp_path):
    authority, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(context)
    authority.configure_trust(context)
    context.verify_mode = ssl.CERT_REQUIRED
    server, ca, client = await serve(context), str(tmp_path / "ca.pem"), str(tmp_path / "client.pem")
    with pytest.raises(StartRefused, match=r"ca\.pem cannot be read"):
        await run(server.url, tls={"ca": ca})
    authority.cert_pem.write_to_path(ca)
    authority.issue_cert("job").private_key_and_cert_chain_pem.write_to_path(client)
    assert await run(server.url, tls={"ca": ca, "cert": client, "key": client}) == RunEnd()
    assert (await run(server.url, tls={"ca": ca})).exit_code == 1
    assert "its certificate is not trusted" in (await run(server.url)).failure
    assert len(server.bodies) == 1


async def test_proxy_variables_are_ignored(serve, run, monkeypatch):
    proxy, server = await serve(), await serve()
    monkeypatch.setenv("http_proxy", proxy.url)
    monkeypatch.setenv("no_proxy", "")
    await run(f"{server.url}\n")
    assert (proxy.bodies, server.bodies) == ([], [""])


@pytest.mark.parametrize(
    ("media_type", "template", "body"),
    [
        ("application/json", '"{{ secrets.key }}"', r'"a&b=\"<c"'),
        ("application/x-www-form-urlencoded", "n=1&k={{ secrets.key }}", "n=1&k=a%26b%3D%22%3Cc"),
        ("application/x-www-form-urlencoded", "k={{ secrets.key | urlencode }}", "k=a%26b%3D%22%3Cc"),
        ("text/xml; charset=utf-8", "<k>{{ secrets.key }}</k>", "<k>a&amp;b=&#34;&lt;c</k>"),
        ("text/plain", "{{ secrets.key }}", 'a&b="<c'),
    ],
)
async def test_a_secret_is_escaped_in_the_body_and_masked_in_the_answer(serve, run, output, media_type, template, body):
    server = await serve()
    await run(server.url, contentType=media_type, body=template, secrets={"key": {"value": 'a&b="<c'}})
    assert server.bodies == [body]
    assert b"[redacted]" in output


# -- keepAlive --

one_connection_per_server = pytest.mark.parametrize("limit", [SERVER_SHARES])


@pytest.fixture(autouse=True)
def no_idle_limit(monkeypatch):
    """Keep a pause of the machine from ending a connection."""
    monkeypatch.setattr("cronstable.system.http.MAX_IDLE", 600)


async def wait_until_closed(server):
    await until(lambda: all(socket.is_closing() for socket in server.sockets), within=20, what="closed connections")


@one_connection_per_server
@pytest.mark.parametrize(
    ("keeps", "status", "opened_by"),
    [
        ([True, True, True], 200, [0, 0, 0]),
        ([False, False, False], 200, [0, 1, 2]),
        ([True, False, True, True], 200, [0, 1, 2, 2]),
        ([True, True], 500, [0, 1]),
    ],
)
async def test_a_connection_passes_between_waiting_runs_that_allow_it(serve, run, keeps, status, opened_by):
    server = await serve()
    url = f"{server.url}?status={status}"
    ends = await asyncio.gather(*(run(url, keepAlive=keep, expectedStatus=status) for keep in keeps))
    assert ends == [RunEnd()] * len(keeps)
    assert list(map(server.sockets.index, server.sockets)) == opened_by
    await wait_until_closed(server)


@one_connection_per_server
async def test_a_job_does_not_get_the_tls_session_of_another(serve, run, tmp_path):
    authority, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(context)
    authority.cert_pem.write_to_path(ca := str(tmp_path / "ca.pem"))
    server = await serve(context, hangs=True)
    untrusted = await run(server.url)  # This also loads the system's CAs, so that the runs below queue at once.
    runs = [asyncio.create_task(run(server.url, keepAlive=True, tls={"ca": ca}))]
    await server.arrived.acquire()
    for keys in ({"tls": {"ca": ca}}, {}):
        runs.append(asyncio.create_task(run(server.url, keepAlive=True, **keys)))
        await anyio.wait_all_tasks_blocked()
    server.release.set()
    assert await asyncio.gather(*runs) == [RunEnd(), RunEnd(), untrusted]
    assert list(map(server.sockets.index, server.sockets)) == [0, 0]


@pytest.mark.parametrize("limit", [1])
async def test_no_connection_is_kept_while_another_server_needs_the_slot(serve, run):
    healthy, hanging = await serve(), await serve(hangs=True)
    runs = asyncio.gather(*(run(server.url, keepAlive=True) for server in (healthy, hanging, healthy)))
    await hanging.arrived.acquire()
    await wait_until_closed(healthy)
    hanging.release.set()
    assert await runs == [RunEnd()] * 3


@one_connection_per_server
@pytest.mark.parametrize("cancelled", "123")
async def test_a_run_cancelled_at_any_step_harms_no_other_and_leaves_no_connection(serve, run, cancelled):
    server, ends, scopes = await serve(), {}, {}

    async def run_in_scope(name):
        with scopes[name]:
            ends[name] = await run(server.url, keepAlive=True, body=name)

    for steps in itertools.count():
        scopes.update((name, anyio.CancelScope()) for name in "123")
        async with anyio.create_task_group() as tasks:
            for name in scopes:
                tasks.start_soon(run_in_scope, name)
            for _ in range(steps):
                await anyio.lowlevel.checkpoint()
            was_over = cancelled in ends
            scopes[cancelled].cancel()
        ends.pop(cancelled, None)
        assert [ends.pop(name) for name in scopes if name != cancelled] == [RunEnd()] * 2, steps
        await wait_until_closed(server)
        if was_over:
            break


# -- what is on the wire --

OK = b"HTTP/1.1 200 OK\r\n"
EMPTY = OK + b"Content-Length: 0\r\n\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
GZIP = OK + b"Content-Encoding: gzip\r\n\r\n"
LEFT_OUT = b"[.... the rest of the answer has too long a line or cannot be decoded ...]\n"


@pytest.fixture
async def serve_bytes():
    """Start a server that reads one request head per connection, sends ``answer`` and closes the connection."""
    async with AsyncExitStack() as stack:

        async def start(answer):
            heads = []

            async def respond(reader, writer):
                with closing(writer), suppress(ConnectionError):
                    heads.append((await reader.readuntil(b"\r\n\r\n")).decode())
                    writer.write(answer)
                    await writer.drain()

            server = await stack.enter_async_context(await asyncio.start_server(respond, "127.0.0.1", 0))
            return SimpleNamespace(address=f"127.0.0.1:{server.sockets[0].getsockname()[1]}", heads=heads)

        yield start


@pytest.mark.parametrize("method", ["GET", "HEAD", "OPTIONS", "PUT", "DELETE", "POST", "PATCH"])
async def test_an_unanswered_request_is_not_sent_again(serve_bytes, run, method):
    server = await serve_bytes(b"")
    assert "closed the connection without an answer" in (await run(f"http://{server.address}", method=method)).failure
    assert len(server.heads) == 1


@one_connection_per_server
async def test_a_server_may_close_each_connection_without_notice(serve_bytes, run):
    server = await serve_bytes(EMPTY)
    assert await asyncio.gather(*(run(f"http://{server.address}") for _ in range(20))) == [RunEnd()] * 20


@pytest.mark.parametrize(
    ("written", "sent"),
    [
        ("", "/"),
        ("/a%2Fb%7e?signature=x%2Fy%3d%2B&at=1%3A2", "/a%2Fb%7e?signature=x%2Fy%3d%2B&at=1%3A2"),
        ("//a;b=c/@d?e[]=f+g,h/i?", "//a;b=c/@d?e[]=f+g,h/i?"),
        ('/ü?ü="#part', "/%C3%BC?%C3%BC=%22"),
    ],
)
async def test_the_escapes_of_a_url_are_kept(serve_bytes, run, written, sent):
    server = await serve_bytes(EMPTY)
    await run(f"http://{server.address}{written}")
    assert server.heads[0].split()[1] == sent


@pytest.mark.parametrize(("headers", "encoding"), [({}, "identity"), ({"Accept-Encoding": "gzip"}, "gzip")])
async def test_compression_is_requested_only_by_the_job(serve_bytes, run, headers, encoding):
    server = await serve_bytes(EMPTY)
    await run(f"http://{server.address}", headers=headers)
    assert f"accept-encoding: {encoding}\r\n" in server.heads[0].lower()


async def test_a_login_in_the_url_is_sent_as_a_header_and_masked(serve_bytes, run, output):
    server = await serve_bytes(OK + b"\r\nbWU6cEDigqw=")
    await run(f"http://me:p%40€@{server.address}")
    assert ": Basic bWU6cEDigqw=\r\n" in server.heads[0]
    assert output == b"[redacted]\n"


ANSWERS = {
    "no length": (b"HTTP/1.0 200 OK\r\n\r\na\r\n\nb", None, b"a\r\n\nb\n"),
    "bare line feeds": (b"HTTP/1.1 200 OK\nContent-Length: 1\n\na", None, b"a\n"),
    "early hints": (b"HTTP/1.1 103 Early Hints\r\n\r\n" + EMPTY, None, b""),
    "long header": (OK + b"X: " + b"x" * 60_000 + b"\r\n\r\n", None, b""),
    "repeated headers": (OK + b"Server: a\r\nContent-Type: a/b\r\n" * 2 + b"\r\n", None, b""),
    "repeated length": (OK + b"Content-Length: 1\r\n" * 2 + b"\r\na", None, b"a\n"),
    "204 with a body": (b"HTTP/1.1 204 No Content\r\nContent-Length: 4\r\n\r\nnull", None, b""),
    "bytes after the end": (OK + b"Content-Length: 1\r\n\r\nabc", None, b"a\n"),
    "long line": (OK + b"\r\n" + b"x" * 1_000_000, None, b"x" * 1_000_000 + b"\n"),
    "overlong line": (OK + b"\r\na\n" + b"x" * (2**20 + 1), None, b"a\n" + LEFT_OUT),
    "gzip": (GZIP + gzip.compress(b"a\n"), None, b"a\n"),
    "damaged gzip": (GZIP + b"plain text", None, LEFT_OUT),
    "missing chunk": (CHUNKED + b"1\r\na\r\n", "the answer broke off; the request may have been executed", b""),
    "damaged chunk": (CHUNKED + b"zz\r\n", "; the request may have been executed", b""),
    "not HTTP": (b"SSH-2.0\r\n\r\n", "without an answer; the request may have been executed", b""),
}


@pytest.mark.parametrize(("answer", "failure", "text"), ANSWERS.values(), ids=ANSWERS)
async def test_unusual_answers(serve_bytes, run, output, answer, failure, text):
    end = await run(f"http://{(await serve_bytes(answer)).address}")
    assert end.failure.endswith(failure) if failure else end == RunEnd()
    assert output == text
