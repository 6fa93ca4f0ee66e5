"""The ``http`` runner against real servers: connection limits, TLS, proxy variables, escaping, odd answers."""

import asyncio
import gzip
import itertools
import json
import ssl
import zlib
from contextlib import AsyncExitStack, closing, suppress
from types import SimpleNamespace
from unittest.mock import AsyncMock

import anyio
import pytest
import trustme
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from cronstable.api import Occurrence, RunEnd, StartRefused, StartRequest
from cronstable.config import load
from cronstable.plugin.manager import load_plugins
from cronstable.system.http import HttpxClient
from cronstable.testing.clock import VirtualClock, until
from cronstable.testing.host import FakeHost
from cronstable.testing.runner_contract import RunnerContract
from cronstable_daemon.builtin.http import cronstable_runners
from cronstable_daemon.builtin.http.connections import MAX_CONNECTIONS, SERVER_SHARES, ConnectionPool, share_connections
from cronstable_daemon.builtin.http.runner import HttpRunner
from cronstable_daemon.builtin.http.settings import parse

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
            raw, bodies, arrived, release = [], [], anyio.Semaphore(0), anyio.Event()
            sockets = []

            async def echo(request):
                sockets.append(request.transport)
                raw.append(await request.read())
                bodies.append(await request.text())
                arrived.release()
                if hangs:
                    await release.wait()
                return web.Response(text=await request.text(), status=int(request.query.get("status", 200)))

            server = RawTestServer(echo)
            await server.start_server(ssl=tls)
            stack.push_async_callback(server.close)
            url = str(server.make_url("/"))
            return SimpleNamespace(url=url, sockets=sockets, raw=raw, bodies=bodies, arrived=arrived, release=release)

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
    connections = ConnectionPool(host, limit)

    async def write(stream, data):
        output.extend(data)

    async def run(url, **keys):
        settings = parse({**DEFAULTS, "url": url, **keys}) if isinstance(url, str) else url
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
LEFT_OUT = b"[.... the start of a long line is left out ...] " + b"x" * (60_000 - 4096) + b"\n"
DAMAGED = b"[.... the rest of the answer cannot be decompressed ...]\n"
BROKE_OFF = "answered 200, but the answer broke off; the request may have been executed"
PROMISE = b"Content-Length: 9000000\r\n"
DEFLATE = OK + b"Content-Encoding: deflate\r\n\r\n"


def declare(charset, body):
    return OK + f"Content-Type: text/plain; charset={charset}\r\n\r\n".encode() + body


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
    "damaged gzip": (GZIP + b"plain text", None, DAMAGED),
    "after an overlong line": (OK + b"\r\n" + b"x" * 2**21 + b"\nb", None, LEFT_OUT + b"b\n"),
    "cut overlong line": (OK + PROMISE + b"\r\n" + b"x" * 2**21, BROKE_OFF, b""),
    "overlong line without the last chunk": (CHUNKED + b"200000\r\n" + b"x" * 2**21 + b"\r\n", BROKE_OFF, b""),
    "cut damaged gzip": (GZIP[:-2] + PROMISE + b"\r\nplain text", BROKE_OFF, b""),
    "cut gzip without a length": (GZIP + gzip.compress(b"a\n")[:-4], BROKE_OFF, b"a\n"),
    "large gzip": (GZIP + gzip.compress(b"a\n" * 100_000), None, b"a\n" * 100_000),
    "empty gzip": (GZIP, None, b""),
    "deflate": (DEFLATE + zlib.compress(b"a\n"), None, b"a\n"),
    "bare deflate": (DEFLATE + zlib.compress(b"a\n", wbits=-15), None, b"a\n"),
    "latin-1": (declare('"ISO-8859-1"', b"gr\xfc\xdf"), None, "grüß\n".encode()),
    "shift-jis": (declare("Shift_JIS", "表\n".encode("shift_jis")), None, "表\n".encode()),
    "utf-16": (declare("utf-16", "上\nb".encode("utf-16")), None, "上\nb\n".encode()),
    "utf-16 without a mark": (declare("utf-16", b"a\0"), None, "\ufffd\n".encode()),
    "malformed charset": (declare(f"a; b*{'9' * 5000}=c", b"a"), None, b"a\n"),
    "bad bytes": (OK + b"\r\ngr\xfcn\xc3", None, "gr\ufffdn\ufffd\n".encode()),
    **{name: (declare(name, "ü".encode()), None, "ü\n".encode()) for name in ("binary", "zlib", "idna", "undefined")},
    "missing chunk": (CHUNKED + b"1\r\na\r\n", "the answer broke off; the request may have been executed", b""),
    "damaged chunk": (CHUNKED + b"zz\r\n", "; the request may have been executed", b""),
    "not HTTP": (b"SSH-2.0\r\n\r\n", "without an answer; the request may have been executed", b""),
}


@pytest.mark.parametrize(("answer", "failure", "text"), ANSWERS.values(), ids=ANSWERS)
async def test_unusual_answers(serve_bytes, run, output, answer, failure, text):
    end = await run(f"http://{(await serve_bytes(answer)).address}")
    assert end.failure.endswith(failure) if failure else end == RunEnd()
    assert output == text


@pytest.mark.parametrize(
    ("headers", "delay"),
    [
        ("Retry-After: 9", 9),
        ("Retry-After: 9\r\nRetry-After: 9\r\nContent-Length: 5", 9),
        ("Retry-After: Wed, 21 Oct 2015 07:28:30 GMT\r\nDate: Wed, 21 Oct 2015 07:28:00 GMT", 30),
        ("Retry-After: Sun Nov  6 08:49:37 1994", 0),
        ("Retry-After: " + "9" * 400, 365 * 86400),
        *((f"Retry-After: {text}", None) for text in ("-1", "nan", "soon", "1 Jan 99999999999999999999 00:00", "")),
    ],
)
async def test_retry_after_is_passed_to_the_host(serve_bytes, run, headers, delay):
    server = await serve_bytes(f"HTTP/1.1 503 Busy\r\n{headers}\r\n\r\n".encode())
    end = await run(f"http://{server.address}")
    assert (end.exit_code, end.retry_after) == (1, delay)


@pytest.mark.parametrize(("keys", "sent"), [({}, "0" * 32), ({"quoteIdempotencyKey": True}, f'"{"0" * 32}"')])
async def test_the_idempotency_key_is_quoted_on_request(serve_bytes, run, keys, sent):
    server = await serve_bytes(EMPTY)
    await run(f"http://{server.address}", **keys)
    assert f"idempotency-key: {sent}\r\n" in server.heads[0]


@pytest.mark.parametrize(
    ("media_type", "template", "sent"),
    [
        ("text/plain; charset=ISO-8859-1", "ü{{ 'ß' }}", b"\xfc\xdf"),
        ("text/xml; charset=latin1", "<a>ü€</a>", b"<a>\xfc&#8364;</a>"),
        (
            "application/x-www-form-urlencoded; charset=latin1",
            "a={{ 'ü' }}&b={{ 'ü&' | urlencode }}",
            b"a=%FC&b=%FC%26",
        ),
        ("application/json; charset=utf-16-le", '"ü"', '"ü"'.encode("utf-16-le")),
    ],
)
async def test_the_body_is_sent_in_its_declared_charset(serve, run, media_type, template, sent):
    server = await serve()
    await run(server.url, contentType=media_type, body=template)
    assert server.raw == [sent]


async def test_a_body_that_its_charset_cannot_hold_is_not_sent(serve, run):
    server = await serve()
    with pytest.raises(StartRefused, match="a character that its charset lacks"):
        await run(server.url, contentType="text/plain; charset=latin1", body="{{ '€' }}")
    assert server.raw == []


# -- masking --


@pytest.mark.parametrize(
    ("path", "keys", "quoted"),
    [
        ("/hooks/T0KEN123/cleanup", {}, "T0KEN123"),
        ("/?mode=cleanup&key=opensesame", {}, "opensesame"),
        ("/?sig=a%2Fb%2Bc1", {}, "a/b+c1"),
        ("/", {"headers": {"Cookie": "a=opensesame; b=other"}}, "opensesame"),
        ("/", {"headers": {"X-A": {"value": 'Sig id="opensesame", v=1'}}}, "opensesame"),
        ("/", {"headers": {"Authorization": "Basic bWU6b3BlbnNlc2FtZQ=="}}, "opensesame"),
        ("/", {"headers": {"Authorization": "Bearer a/b+c=="}}, "a\\/b+c=="),
        ("/", {"secrets": {"a": {"value": "first\n  opensesame\n"}}}, "opensesame"),
        ("/", {"secrets": {"a": {"value": '{"cleanup": "opensesame"}'}}}, "opensesame"),
        ("/", {"secrets": {"a": {"value": "postgres://me:opensesame@db/app"}}}, "opensesame"),
        ("/", {"secrets": {"a": {"value": "abcdef"}, "b": {"value": "defghi"}}}, "abcdefghi"),
    ],
)
@pytest.mark.parametrize("charset", ["utf-8", "utf-16"])
async def test_each_part_of_a_secret_is_masked(serve_bytes, run, output, path, keys, quoted, charset):
    server = await serve_bytes(declare(charset, f"cleanup: bad {quoted}.".encode(charset)))
    await run(f"http://{server.address}{path}", **keys)
    assert output == b"cleanup: bad [redacted].\n"


@pytest.mark.parametrize("declared", ["latin1", "utf-8", "unknown"])
async def test_a_secret_is_masked_in_an_answer_in_latin_1(serve_bytes, run, output, declared):
    server = await serve_bytes(declare(declared, "bad sésame.".encode("latin-1")))
    await run(f"http://{server.address}", secrets={"a": {"value": "sésame"}})
    assert output == b"bad [redacted].\n"


# -- ${VAR} in the body --


@pytest.fixture(scope="module")
def plugins():
    return load_plugins({})


@pytest.fixture
def load_job(tmp_path, plugins):
    def load_job(value, url="http://127.0.0.1", name="V", job=(), **keys):
        path = tmp_path / "jobs.yaml"
        job = {"name": "job", "schedule": "@daily", "http": {"url": url, **keys}, **dict(job)}
        path.write_text(json.dumps({"jobs": [job]}))
        return load(str(path), plugins=plugins, environ={name: value}, hostname="a", now=0)

    return load_job


def test_a_body_in_an_unknown_charset_is_refused(load_job):
    result = load_job("", contentType="text/plain; charset=utf8mb4", body="a")
    assert result.config is None
    assert [finding.path[-1] for finding in result.findings] == ["contentType"]


@pytest.mark.parametrize(
    ("template", "value", "sent"),
    [
        ('"${V}"', "pw{{7*7}}", '"pw{{7*7}}"'),
        ('["${V}", "{{ name }}", "${V}"]', "{% {#", '["{% {#", "job", "{% {#"]'),
        ('"{${V}"', "{ name }}", '"{{ name }}"'),
        ('"{% raw %}${V}{% endraw %}"', "{% endraw %}", '"{% endraw %}"'),
        ("1{# ${V} #}", "#}2", "1"),
        ('"{{ "${V}" | upper }}"', 'a" ~ name ~ "\\n', r'"A\" ~ NAME ~ \"\\N"'),
        ('{% if "${V}" == "prod" %}1{% else %}2{% endif %}', "prod", "1"),
        ("{{ attempt + ${V} }}", "-1.5", "-1.5"),
        ("{% for x in ${V} %}{{ x }}{% endfor %}", "[1, '2']", "12"),
        ('"{{ secrets.${V} }}"', "key", '"abc"'),
        ('{"a": ${V}}', '{"b": {"c": 1}}', '{"a": {"b": {"c": 1}}}'),
        ('"$${V} ${U:-x} Variable0_V_ ${V}"', "a", '"${V} x Variable0_V_ a"'),
    ],
)
async def test_the_value_of_a_variable_stays_text(serve, run, load_job, template, value, sent):
    server = await serve()
    (job,) = load_job(value, server.url, body=template, secrets={"key": {"value": "abc"}}).config.jobs
    await run(job.runner_settings)
    assert server.bodies == [sent]


async def test_a_variable_with_a_secret_name_is_masked_in_the_answer(serve, run, load_job, output):
    (job,) = load_job("opensesame", (await serve()).url, "API_TOKEN", body='"${API_TOKEN}"').config.jobs
    await run(job.runner_settings)
    assert output == b'"[redacted]"\n'


FORM = "application/x-www-form-urlencoded"


@pytest.mark.parametrize(
    ("media_type", "template", "value", "severities"),
    [
        ("application/json", '{"a": "${V}"}', 'hunter2", "admin": "', ["advisory"]),
        ("application/json", '{"a": "${V}"}', 'hunter2"', ["advisory", "error"]),
        ("application/json", '["\\"", "{{ "a" }}${V}"]', "hunter2\\n", ["advisory"]),
        ("application/json", "[${V}]", '1, "hunter2"', ["advisory"]),
        ("application/json", "[${V}]", '{"hunter2": 1}', []),
        ("application/json", '"${V}"', "hunter2 & {{7}}", []),
        ("application/json", '"{{ "${V}" }}"', 'hunter2"', []),
        ("application/json", "${V}", '"hunter2 {{ name }}"', ["advisory"]),
        ("application/json", "{{ ${V} }}", "'hunter2' * 7", ["error"]),
        (FORM, "a=${V}", "hunter2&b=1", ["advisory"]),
        (FORM, "a=1&${V}", "b=hunter2&c=1", []),
        ("text/xml", "<a>${V}</a>", "hunter2<", ["advisory"]),
        ("text/xml", "${V}", "<hunter2/>", []),
        ("text/plain", "${V}", 'hunter2"&<', []),
    ],
)
def test_a_finding_names_a_variable_that_can_break_the_body(load_job, media_type, template, value, severities):
    findings = load_job(value, body=template, contentType=media_type).findings
    assert sorted(finding.severity for finding in findings) == severities
    assert {finding.path for finding in findings} <= {("jobs", 0, "http", "body")}
    assert any("variable V " in finding.message for finding in findings) == bool(severities)
    assert "hunter2" not in repr(findings)


def test_a_variable_counts_in_the_job_set_id_like_its_value(load_job):
    ids = [load_job("{a}", body=body).config.job_set_id for body in ('"${V}"', '"{a}"', '"b"')]
    assert ids[0] == ids[1] != ids[2]


@pytest.mark.parametrize(("retries", "warned"), [(0, False), (1, True)])
def test_a_conflict_as_a_success_is_questioned_if_the_job_retries(load_job, retries, warned):
    retry = {"maximumRetries": retries, "initialDelay": 1, "maximumDelay": 1, "backoffMultiplier": 1}
    result = load_job("", expectedStatus=[200, 409], job={"onFailure": {"retry": retry}})
    assert result.config is not None
    assert [finding.path[-1] for finding in result.findings] == ["expectedStatus"] * warned


async def test_parameters_arrive_as_data_in_a_header_and_in_the_body():
    params, seen = {"NOTE": '{{ secrets }} "${HOME}"\r\nX: ü'}, []

    async def note(request):
        seen.extend([json.loads(request.headers["Cronstable-Params"]), await request.json()])
        return web.Response()

    host = FakeHost(VirtualClock(), http=HttpxClient())
    async with RawTestServer(note) as server, share_connections(host) as shared:
        settings = parse({**DEFAULTS, "url": str(server.make_url("/")), "body": '{"NOTE": "{{ params.NOTE }}"}'})
        runner = HttpRunner(settings, host, shared)
        handle = await runner.start(StartRequest(Occurrence("job", "0" * 32), params, params))
        assert await runner.follow(handle, AsyncMock()) == RunEnd()
    assert seen == [params, params]
