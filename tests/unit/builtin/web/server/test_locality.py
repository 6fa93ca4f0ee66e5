"""The rights of a request without a token, by its address and its Host header."""

import socket
from typing import Any
from unittest.mock import Mock

import pytest
from aiohttp.test_utils import make_mocked_request

from cronstable_daemon.builtin.web.server.auth import AccessControl
from cronstable_daemon.builtin.web.settings import parse

pytestmark = pytest.mark.anyio

ALL, VIEW, STATE = {"view", "control"}, {"view"}, {"state"}
LOCAL = {"peername": ("127.0.0.1", 1)}
REMOTE = {"peername": ("192.0.2.7", 1)}
FOREIGN = {"Host": "games.example:8080"}
TOKEN = {"authToken": {"value": "sesame"}}


@pytest.mark.parametrize(
    ("section", "connection", "headers", "scopes"),
    [
        ({}, LOCAL, {}, ALL),
        ({}, {"peername": ("127.8.0.1", 1)}, {}, ALL),
        ({}, {"peername": ("::1", 1, 0, 0)}, {}, ALL),
        ({}, {"peername": ("::ffff:127.0.0.1", 1, 0, 0)}, {}, ALL),
        ({}, {"peername": "", "sockname": "/run/c.sock"}, FOREIGN, ALL),
        ({}, {**LOCAL, "sslcontext": True}, FOREIGN, ALL),
        ({}, {**REMOTE, "sslcontext": True, "peercert": {"subject": ()}}, FOREIGN, ALL),
        ({}, {**REMOTE, "sslcontext": True}, {}, STATE),
        ({}, {"peername": ("::ffff:192.0.2.7", 1, 0, 0)}, {}, STATE),
        ({}, {"sockname": ("127.0.0.1", 1)}, {}, STATE),
        ({}, REMOTE, {"Host": "localhost", "X-Forwarded-For": "127.0.0.1", "Forwarded": "for=127.0.0.1"}, STATE),
        ({}, LOCAL, {**FOREIGN, "X-Forwarded-Host": "localhost", "Authorization": "Bearer any"}, STATE),
        ({"allowedOrigins": ["*"]}, LOCAL, FOREIGN, ALL),
        ({"anonymousScopes": ["view"]}, LOCAL, {}, ALL),
        ({"anonymousScopes": ["view"]}, REMOTE, {}, VIEW),
        ({"anonymousScopes": ["control"]}, REMOTE, {}, ALL),
        ({"anonymousScopes": ["control"]}, REMOTE, FOREIGN, STATE),
        ({**TOKEN, "anonymousScopes": ["view"]}, LOCAL, {}, VIEW),
        ({**TOKEN, "anonymousScopes": ["view"]}, LOCAL, FOREIGN, STATE),
        (TOKEN, REMOTE, {**FOREIGN, "Authorization": "Bearer sesame"}, ALL),
    ],
)
async def test_the_scopes_of_a_caller(host: Any, section: Any, connection: Any, headers: Any, scopes: set[str]) -> None:
    settings = parse({"listen": ["http://*:8080"], **section})
    guard = AccessControl(settings.tokens, settings.anonymous, host)
    guard.hosts.configure(settings)
    request = make_mocked_request("GET", "/jobs", headers, transport=Mock(get_extra_info=connection.get))
    assert guard.find_caller(request).scopes == scopes


async def test_a_foreign_host_gets_only_the_state(serve: Any, host: Any, make_job: Any, monkeypatch: Any) -> None:
    monkeypatch.setattr(socket, "gethostbyaddr", lambda _: ("box.example.org", ["alias.example.org"], []))
    host.add(make_job("a", command="zebra"))
    ours = [
        *("localhost", "LOCALHOST.:80", "node-b:8080", "192.0.2.1:8080", "[::1]:8080", "[::ffff:127.0.0.1]", ""),
        *("Box.Example.org.:8080", "alias.example.org", "cron.example.org:1", "ops.example.org"),
    ]
    foreign = [
        *("games.example", "games.example.:80", "localhost.games.example", "127.0.0.1.games.example", "example.org"),
        *("x.cron.example.org", "games.example@localhost", "localhost:80@games.example", "[games.example]"),
    ]
    origins = ["https://ops.example.org", "http://[::1]:9"]
    async with serve(publicUrl="https://cron.example.org/a/", allowedOrigins=origins) as call:
        for name in (*ours, *foreign):
            reply = await call("GET", "/jobs", {"Host": name})
            assert (reply.status, b"zebra" in reply.body) == (200, name in ours), name
        refusal = (await call("POST", "/jobs/a/start", FOREIGN)).json
        assert (refusal["code"], refusal["values"]) == ("foreign-host", {"host": "games.example"})
        assert "web.publicUrl" in refusal["error"]
        assert (await call("GET", "/whoami", FOREIGN)).json["refusal"] == refusal
        assert (await call("GET", "/nowhere", FOREIGN)).status == 404
    assert host.commands == []
