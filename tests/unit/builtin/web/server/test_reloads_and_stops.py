"""What callers notice when the settings change, and when the daemon starts or stops."""

import asyncio
import socket
import ssl
from contextlib import asynccontextmanager, closing
from functools import partial

import anyio
import pytest
import trustme

from cronstable.api import Decided, Decision, DecisionRecord, LiveRun, Reason, Reloaded, RunKey, Verdict
from cronstable_daemon.builtin.web.server import context
from cronstable_daemon.builtin.web.service import make
from cronstable_daemon.builtin.web.settings import parse

pytestmark = pytest.mark.anyio

BALANCER = {"X-Cronstable-May-Decline": "true"}
OPS = {"label": "ops", "scopes": ["control"], "value": "ops"}
TEAM = {"label": "team", "scopes": ["control"], "value": "team", "jobs": ["a", "b"]}
RELOADED = Reloaded(True, None, "unchanged", 0.0)


@pytest.fixture
def call(client_for, port):
    return client_for(("127.0.0.1", port))


@pytest.fixture
def reloadable(host, port):
    """Serve a section, and yield a function that reloads it with some other keys."""

    @asynccontextmanager
    async def serving(**keys):
        section = {"listen": [f"http://127.0.0.1:{port}"], **keys}
        service = make(parse(section), host)

        async def reload(**changed):
            is_kept = await service.reconfigure(parse(section | changed))
            host.bus.emit(RELOADED)
            return is_kept

        with anyio.fail_after(60):
            async with anyio.create_task_group() as tasks:
                await tasks.start(partial(service.run, host))
                yield reload
                tasks.cancel_scope.cancel()

    return serving


@asynccontextmanager
async def follow_events(call, header):
    reader, writer = await call.open()
    with closing(writer):
        writer.write(f"GET /events HTTP/1.1\r\nHost: x\r\n{header}\r\n\r\n".encode())
        await reader.readuntil(b"event: hello")
        yield reader


async def hears_of_reload(reader):
    try:
        return bool(await reader.readuntil(b"event: reloaded"))
    except asyncio.IncompleteReadError:
        return False


@pytest.mark.parametrize(
    ("tokens", "goes_on"),
    [
        ([TEAM, TEAM | {"label": "next", "value": "next"}], True),
        ([TEAM | {"label": "renamed"}], True),
        ([TEAM | {"scopes": ["view"]}], True),
        ([TEAM | {"scopes": ["start"]}], False),
        ([TEAM | {"jobs": ["a"]}], False),
        ([TEAM | {"value": "next"}], False),
        ([TEAM | {"userHeader": "X-User"}], False),
        ([], False),
    ],
)
async def test_a_changed_token_ends_only_the_streams_that_it_may_no_longer_read(reloadable, call, tokens, goes_on):
    async with (
        reloadable(authTokens=[OPS, TEAM]) as reload,
        follow_events(call, "X-Cronstable-Token: ops") as other,
        follow_events(call, "X-Cronstable-Token: team") as own,
    ):
        assert await reload(authTokens=[OPS, *tokens])
        assert [await hears_of_reload(other), await hears_of_reload(own)] == [True, goes_on]


async def test_the_first_token_ends_the_streams_without_one(reloadable, call):
    async with reloadable() as reload, follow_events(call, "Accept: */*") as stream:
        await reload(authTokens=[OPS])
        assert not await hears_of_reload(stream)


@pytest.mark.parametrize(
    ("keys", "path", "is_applied"),
    [
        ({"headers": {"X-Site": "b"}}, "/version", lambda reply: "x-site" in reply.headers),
        ({"ui": False}, "/", lambda reply: reply.status == 404),
        ({"metrics": False}, "/metrics", lambda reply: reply.status == 404),
        ({"metrics": False}, "/openapi.json", lambda reply: "/metrics" not in reply.json["paths"]),
        ({"nodeHistory": False}, "/node/history", lambda reply: not reply.json["enabled"]),
    ],
)
async def test_other_keys_apply_without_ending_a_stream(reloadable, call, keys, path, is_applied):
    async with reloadable() as reload, follow_events(call, "Accept: */*") as stream:
        for changed in (keys, {}):
            assert await reload(**changed)
            assert is_applied(await call("GET", path)) == bool(changed)
            assert await hears_of_reload(stream)


async def test_a_new_certificate_drops_no_request(reloadable, call, port, tmp_path):
    authority, call.tls = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    authority.configure_trust(call.tls)

    def issue(name):
        authority.issue_cert("127.0.0.1", name).private_key_and_cert_chain_pem.write_to_path(tmp_path / name)
        return dict.fromkeys(("cert", "key"), str(tmp_path / name))

    async def ask_until_renewed():
        certificate = ""
        while "renewed" not in certificate:
            reader, writer = await call.open()
            with closing(writer):
                certificate = str(writer.get_extra_info("peercert"))
                writer.write(b"GET /version HTTP/1.0\r\n\r\n")
                assert b" 200 " in await reader.read()

    async with reloadable(listen=[f"https://127.0.0.1:{port}"], tls=issue("first")) as reload:
        async with anyio.create_task_group() as tasks:
            for _ in range(8):
                tasks.start_soon(ask_until_renewed)
            assert await reload(tls=issue("renewed"))
        # These need a restart, which closes the listener.
        assert not await reload(tls=issue("third") | {"clientCa": str(tmp_path / "missing")})
        assert not await reload(listen=["https://127.0.0.1:0"])


@pytest.mark.parametrize("turns", range(4))
async def test_a_request_just_before_the_exit_is_answered(serve, port, turns):
    async with serve():
        client = socket.create_connection(("127.0.0.1", port), timeout=30)
        client.sendall(b"GET /version HTTP/1.0\r\n\r\n")
        for _ in range(turns):
            await anyio.lowlevel.checkpoint()
    with client:
        assert b" 200 " in client.recv(100)


@pytest.mark.parametrize("state", [{"stopping": True}, {"ready": False}])
async def test_a_node_that_starts_or_stops_declines_only_for_a_balancer(serve, host, make_job, state):
    host.add(make_job("a"))
    host.set(**state)
    token = {"X-Cronstable-Token": "ops"}
    async with serve(authTokens=[OPS]) as call:
        for action in ("start", "rerun", "pause", "resume", "cancel", "dismiss"):
            assert (await call("POST", f"/jobs/a/{action}", BALANCER | token)).status == 421
        assert (await call("GET", "/jobs", BALANCER | {"X-Cronstable-Token": "newer"})).status == 421
        assert not host.commands
        assert (await call("GET", "/jobs", token)).status == 200
        host.set(live={"a": (LiveRun(RunKey("r1", "a", None), 0.0, 1),)})
        assert (await call("POST", "/jobs/a/cancel", BALANCER | token)).status == 200


async def test_a_stopping_node_sends_the_readers_of_events_back_to_the_balancer(serve, host):
    host.set(ready=True)
    async with serve() as call, follow_events(call, "X-Cronstable-May-Decline: true") as stream:
        host.set(stopping=True)
        assert not stream.at_eof()
        host.clock.advance(30)
        await stream.read()
        assert stream.at_eof()


@pytest.mark.parametrize("headers", [{}, BALANCER])
async def test_only_the_start_of_a_balancer_outlasts_a_stop(serve, host, headers):
    host.set(ready=True)
    async with serve() as call:
        await call("POST", "/jobs/a/start", headers | {"Idempotency-Key": "key"})
    assert [command.outlasts_stop for command, _ in host.commands] == [bool(headers)]


def decide(verdict, reason, run_id=None):
    return Decided(DecisionRecord("node-a", "a", None, 0.0, Decision(verdict, reason), run_id=run_id))


SPAWNED, STOPPED = decide(Verdict.RUN, Reason.MANUAL, "run-1"), decide(Verdict.SKIP, Reason.STOPPING)


@pytest.mark.parametrize(
    ("events", "status"),
    [
        ([STOPPED], 421),
        ([SPAWNED, STOPPED], 200),
        ([decide(Verdict.SKIP, Reason.CONCURRENCY_FORBID), SPAWNED], 200),
        ([], 504),
    ],
)
async def test_a_stop_during_a_start_declines_it_only_if_it_cannot_run(
    serve, host, make_job, monkeypatch, events, status
):
    host.add(make_job("a"))
    host.set(ready=True)
    host.then["StartRun"], do = events, host.do
    if not events:
        host.stuck = True
        monkeypatch.setattr(context, "COMMAND_TIMEOUT", 0.01)

    async def stop_and_do(command, by):
        host.set(stopping=True)
        return await do(command, by)

    host.do = stop_and_do
    async with serve() as call:
        assert (await call("POST", "/jobs/a/start", BALANCER)).status == status
