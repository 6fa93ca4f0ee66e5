"""Daemons on virtual time that run the shipped web service. Requests reach it as bytes, without a socket."""

import asyncio
import json
import logging
from contextlib import asynccontextmanager
from unittest.mock import create_autospec, patch

import anyio

from cronstable_daemon.builtin.web import service
from cronstable_daemon.builtin.web.server.connection import Connection, UserConnection
from cronstable_daemon.builtin.web.server.listeners import ListenerManager
from tests.daemons import DUE, Fleet
from tests.gossip import Gossip


class Answer(asyncio.Transport):
    """What the server has sent so far."""

    def __init__(self, connection, peer):
        super().__init__({"peername": (peer, 50_000)})
        self.raw, self.is_over, self._connection, self._ended = b"", False, connection, anyio.Event()

    def write(self, data):
        self.raw += data

    def close(self):
        if not self.is_over:
            self.is_over = True
            self._ended.set()
            asyncio.get_running_loop().call_soon(self._connection.connection_lost, None)

    abort = close

    def is_closing(self):
        return self.is_over

    @property
    def status(self):
        return int(self.raw.split()[1])

    @property
    def text(self):
        return self.raw.partition(b"\r\n\r\n")[2].decode()

    @property
    def json(self):
        return json.loads(self.text)


class Web:
    """Adds the web service to a fleet. ``tokens`` has the keys of each token by label. Its file holds its label."""

    def __init__(self, *jobs, tokens, **keys):
        super().__init__(*jobs, **keys)
        self.tokens, self._servers = tokens, {}
        self.web = {}  # further keys of the section

    @asynccontextmanager
    async def running(self):
        def listen(_settings, server, host, _tls):
            self._servers[host] = server
            return create_autospec(ListenerManager, instance=True)

        with patch.object(service, "ListenerManager", listen):
            async with super().running():
                for label in self.tokens:
                    (self.directory / label).write_text(label)
                yield self

    def load(self, hostname):
        tokens = [{"label": each, "fromFile": str(self.directory / each), **self.tokens[each]} for each in self.tokens]
        self.sections["web"] = {"listen": ["http://127.0.0.1:1"], "nodeHistory": False, "authTokens": tokens} | self.web
        return super().load(hostname)

    async def ask(self, node, token, path, body=None, headers=(), wait=40, peer="127.0.0.1", uid=None):
        """Send a GET, or a POST of ``body``. A stream is returned after ``wait`` seconds, and goes on.

        With ``uid``, the request comes through the users' socket.
        """
        content = b"" if body is None else json.dumps(body).encode()
        lines = [f"{'GET' if body is None else 'POST'} {path} HTTP/1.0", f"Content-Length: {len(content)}"]
        lines += [*([f"Authorization: Bearer {token}"] if token else []), *headers]
        with node._own_context():
            kind = Connection if uid is None else UserConnection
            connection = kind(self._servers[node.host], logging.root, lambda: False, lambda: None)
            connection.may_be_from_root = True  # It has no socket about which the kernel could be asked.
            with patch(f"{Connection.__module__}.read_peer_uid", return_value=uid):
                connection.connection_made(answer := Answer(connection, peer))
            connection.data_received("\r\n".join([*lines, "", ""]).encode() + content)
        with anyio.move_on_after(wait):
            await answer._ended.wait()
        return answer

    async def list_actions(self, node, token, query=""):
        """Return the actions, oldest first, and the problems."""
        answer = (await self.ask(node, token, f"/actions?{query}")).json
        return answer["actions"][::-1], answer["problems"]


class StoreSite(Web, Fleet):
    def __init__(self, *jobs, **keys):
        super().__init__(*jobs, **{"election": "claims", "state": "shared", "at": DUE - 30, **keys})

    async def start_all(self):
        return [await self.start(name) for name in "ab"]


class GossipSite(Web, Gossip):
    def __init__(self, *jobs, **keys):
        super().__init__(*jobs, **{"state": "local", "interval": 5, **keys})


SITES = {"store": StoreSite, "gossip": GossipSite}
CONTROL = {"scopes": ["control"]}


def job(name, schedule="0 * * * *", **keys):
    return {"name": name, "command": f"run {name}", **({"schedule": schedule} if schedule else {}), **keys}
