"""Sends commands to the primary that holds one key slot, without resending a write that may have run."""

import math
from contextlib import suppress
from typing import Any, Final

import anyio
from redis.asyncio.cluster import RedisCluster
from redis.exceptions import AskError, ClusterError, RedisClusterException, RedisError, ResponseError

from cronstable.api import Seconds
from cronstable_redis.connector import Connector, close, keep_cancellation
from cronstable_redis.settings import SentinelSettings, Settings
from cronstable_redis.url import Address
lazy from cronstable.api import Host

Command = tuple[str | bytes | int, ...]

MAX_SENDS: Final = 4
SENTINEL_INTERVAL: Seconds = 0.5
"""Seconds for which Sentinel's answer is trusted. A replaced primary still accepts writes, and then loses them."""


class _Route:
    """A client of redis-py and the number of calls that use it. ``address`` is None for a cluster client."""

    def __init__(self, redis: Any, address: Address | None) -> None:
        self.redis = redis
        self.address = address
        self.calls = 0


class Client:
    """A client for the slot of ``key``, on one server, behind Sentinel, or in a Redis Cluster.

    It begins at the URL's server, and changes to the cluster client after a redirection or that member's failure.
    Each failure discards the route, because its idle connections may lead to the same silent or demoted server.
    """

    def __init__(self, host: Host, settings: Settings, key: str, timeout: Seconds) -> None:
        self._clock = host.clock
        self._settings = settings
        self._key = key
        self._timeout = timeout
        self._connector = Connector(host, settings, timeout)
        self._lock = anyio.Lock()
        self._route: _Route | None = None
        self._sentinel: Any = None
        self._primary: Address | None = None
        self._ask_sentinel_at = -math.inf
        self._members: list[Address] = []
        self._redirection: Address | None = None

    async def execute(self, *command: str | bytes | int, wait: Seconds = 0) -> Any:
        """Return the answer to a command that blocks for up to ``wait`` seconds.

        Raise ``RedisError``, ``RedisClusterException`` or ``TimeoutError`` if it fails.
        """
        for _ in range(MAX_SENDS - 1):
            try:
                return await self._send(command, wait)
            except (RedisError, RedisClusterException) as error:
                if not self._prepare_resend(error):
                    raise
        return await self._send(command, wait)

    async def find_members(self) -> None:
        """Remember the members of a Redis Cluster, in case the URL's member fails."""
        if not self._members:
            with suppress(ResponseError):  # An ACL or a proxy may forbid it.
                slots = await self.execute("CLUSTER", "SLOTS")
                # An entry has its first and last slot, and then the nodes that serve them.
                nodes = [node for entry in slots for node in entry[2:]]
                found = [(node[0].decode(), node[1]) for node in nodes if node[0]]
                self._members = list(dict.fromkeys(found))

    async def aclose(self) -> None:
        """Close all connections."""
        route, self._route = self._route, None
        await close(*([route.redis] if route else []), *(self._sentinel.sentinels if self._sentinel else []))

    def _prepare_resend(self, error: Exception) -> bool:
        """Return whether ``error`` proves that the command has not run, and another route may work."""
        if isinstance(error, AskError):  # also its subclass for MOVED
            self._redirection = (error.host or self._settings.addresses[0][0], error.port)
            self._members = list(dict.fromkeys([self._redirection, *self._members]))
            return True
        if isinstance(error, ResponseError):
            return False
        tls = self._connector.tls
        return tls is not None and "mismatch, certificate is not valid" in str(error) and tls.try_other_name()

    async def _send(self, command: Command, wait: Seconds) -> Any:
        async with self._lock:
            route = await self._find_route()
            route.calls += 1
        try:
            with anyio.fail_after(wait + self._timeout):
                if isinstance(route.redis, RedisCluster):
                    return await keep_cancellation(self._send_to_cluster(route.redis, command))
                return await keep_cancellation(route.redis.execute_command(*command))
        except BaseException:
            if route is self._route:
                self._route = None
            raise
        finally:
            route.calls -= 1
            if route is not self._route and not route.calls:
                await close(route.redis)

    async def _send_to_cluster(self, cluster: Any, command: Command) -> Any:
        await cluster.initialize()
        try:
            # With a named target, redis-py follows redirections but never retries after a lost answer.
            return await cluster.execute_command(*command, target_nodes=cluster.get_node_from_key(self._key))
        except AttributeError as error:
            # redis-py fails like this when ASK names a member that had no slots.
            raise ClusterError("the key slot is moving to a new member of the Redis Cluster") from error

    async def _find_route(self) -> _Route:
        if self._connector.tls:
            await self._connector.tls.refresh()
        if self._settings.sentinel:
            return await self._follow_sentinel(self._settings.sentinel)
        if self._route is None:
            address, self._redirection = self._redirection or self._settings.addresses[0], None
            self._route = await self._join_cluster() or _Route(await self._connector.make_server(address), address)
        return self._route

    async def _join_cluster(self) -> _Route | None:
        """Return None if no member is known or usable. An ACL may forbid the commands of the cluster client."""
        if not self._members:
            return None
        cluster = await self._connector.make_cluster(self._members)
        self._members.append(self._members.pop(0))  # A silent member must not be the first each time.
        route = None
        try:
            with anyio.move_on_after(2 * self._timeout), suppress(RedisError, RedisClusterException):
                await keep_cancellation(cluster.initialize())
                self._members = [(node.host, node.port) for node in cluster.get_nodes()]
                route = _Route(cluster, None)
        finally:
            if route is None:
                await close(cluster)
        return route

    async def _follow_sentinel(self, settings: SentinelSettings) -> _Route:
        if self._route is not None and self._clock.now().boot < self._ask_sentinel_at:
            return self._route
        if self._sentinel is None:
            self._sentinel = await self._connector.make_sentinel(settings.login)
        try:
            with anyio.fail_after(self._timeout * (1 if self._primary else len(self._settings.addresses))):
                address = await keep_cancellation(self._sentinel.discover_master(settings.name))
        except BaseException as error:
            self._sentinel.sentinels.append(self._sentinel.sentinels.pop(0))  # The first one may be silent.
            if not isinstance(error, RedisError | TimeoutError):
                raise
            if self._primary is None:
                raise
            # The last primary stays in use. Waiting for silent Sentinels must not delay each command.
            address, pause = self._primary, 4 * self._timeout
        else:
            pause = SENTINEL_INTERVAL
        self._primary, self._ask_sentinel_at = address, self._clock.now().boot + pause
        if self._route is not None and self._route.address == address:
            return self._route
        route = _Route(await self._connector.make_server(address), address)
        old, self._route = self._route, route
        if old is not None and not old.calls:
            await close(old.redis)
        return route
