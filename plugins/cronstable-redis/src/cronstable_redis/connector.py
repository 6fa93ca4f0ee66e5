"""Creates redis-py's clients, with rotated credentials and without retries.

redis-py's constructors take no TLS context, so this module and ``tls.py`` set public attributes of its objects. Run the
tests on a new major version before you raise the bound.
"""

import socket
from collections.abc import Awaitable, Sequence
from contextlib import suppress
from typing import Any

import anyio
import anyio.lowlevel
from redis.asyncio import Connection, ConnectionPool, Redis
from redis.asyncio.cluster import ClusterNode, RedisCluster
from redis.asyncio.retry import Retry
from redis.asyncio.sentinel import Sentinel
from redis.backoff import NoBackoff
from redis.credentials import CredentialProvider
from redis.exceptions import RedisError

from cronstable.api import InvalidSettings, Seconds, list_keepalive_options
from cronstable_redis.settings import Login, Settings
from cronstable_redis.tls import Tls
from cronstable_redis.url import Address
lazy from cronstable.api import Host

CLOSE_TIMEOUT: Seconds = 0.2
"""Seconds to wait for an orderly close. A silent server never confirms it."""

_KEEPALIVE = {option: value for level, option, value in list_keepalive_options() if level == socket.IPPROTO_TCP}
"""Some firewalls forget a connection after two idle minutes. Older versions of redis-py send no probes by default."""


class Connector:
    """A factory of clients. ``timeout`` limits connecting to each server of a list."""

    def __init__(self, host: Host, settings: Settings, timeout: Seconds) -> None:
        section = f"{settings.owner}.redis"
        self.tls = Tls(host, settings.tls, settings.addresses[0][0], section) if settings.tls else None
        self._host = host
        self._settings = settings
        self._timeout = timeout
        self._connection_class = self.tls.connection_class if self.tls else Connection

    async def make_server(self, address: Address) -> Redis:
        """Return a client of one server."""
        options = await self._build_options(self._settings.login)
        return self._make_server(address, {**options, "db": self._settings.database})

    async def make_sentinel(self, login: Login) -> Any:
        """Return a client of the Sentinels. It asks them in turn, beginning with the last one that answered."""
        limits = dict.fromkeys(("socket_timeout", "socket_connect_timeout"), self._timeout)
        options = await self._build_options(login) | limits
        sentinel: Any = Sentinel([])
        # The constructor takes no connection class.
        sentinel.sentinels = [self._make_server(address, options) for address in self._settings.addresses]
        return sentinel

    async def make_cluster(self, members: Sequence[Address]) -> Any:
        """Return a client of the Redis Cluster that ``members`` belong to."""
        options = await self._build_options(self._settings.login)
        options["socket_connect_timeout"] = self._timeout
        nodes = [ClusterNode(*address) for address in members]
        cluster: Any = RedisCluster(startup_nodes=nodes, require_full_coverage=False, **options)
        # The constructor takes no connection class.
        cluster.get_connection_kwargs()["connection_class"] = self._connection_class
        for node in cluster.nodes_manager.startup_nodes.values():
            node.connection_class = self._connection_class
        return cluster

    def _make_server(self, address: Address, options: dict[str, Any]) -> Redis:
        pool = ConnectionPool(connection_class=self._connection_class, host=address[0], port=address[1], **options)
        return _Server.from_pool(pool)

    async def _build_options(self, login: Login) -> dict[str, Any]:
        credentials = _Credentials(self._host, login)
        await credentials.load()
        return {
            "socket_keepalive": True,
            "socket_keepalive_options": _KEEPALIVE,
            **self._settings.connection_options,
            "credential_provider": credentials if login.password else None,
            "protocol": 2,
            "retry": Retry(NoBackoff(), 0),
            "socket_timeout": None,
            "socket_connect_timeout": None,
        }


async def close(*clients: Any) -> None:
    """Close the clients, even if the caller is cancelled."""
    for client in clients:
        with anyio.move_on_after(CLOSE_TIMEOUT, shield=True), suppress(RedisError, OSError):
            await keep_cancellation(client.aclose())


async def keep_cancellation[T](call: Awaitable[T]) -> T:
    """Await a call of redis-py, and raise a cancellation in the form that its cancel scope catches.

    ``asyncio.gather`` drops the message by which a scope knows its own cancellation. That would end the whole task.
    """
    try:
        return await call
    except anyio.get_cancelled_exc_class():
        await anyio.lowlevel.checkpoint_if_cancelled()
        raise


class _Server(Redis):
    """A client that appears as its address in Sentinel's errors."""

    def __repr__(self) -> str:
        return "{host}:{port}".format_map(self.connection_pool.connection_kwargs)


class _Credentials(CredentialProvider):
    """Reads the password for each connection. If that fails, it uses the password that it read last."""

    def __init__(self, host: Host, login: Login) -> None:
        self._host = host
        self._login = login
        self._password = ""

    async def load(self) -> None:
        if self._login.password:
            self._password = await self._login.password.reveal(self._host)

    def get_credentials(self) -> tuple[str] | tuple[str, str]:
        return (self._login.username, self._password) if self._login.username else (self._password,)

    async def get_credentials_async(self) -> tuple[str] | tuple[str, str]:
        with suppress(InvalidSettings):  # If the old password fails too, the next load reports the file.
            await self.load()
        return self.get_credentials()
