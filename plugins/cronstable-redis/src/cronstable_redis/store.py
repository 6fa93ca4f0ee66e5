"""Compare-and-swap on one Redis hash. Redis evicts whole keys, so it cannot drop claims and keep their lease."""

import math
from collections.abc import Mapping, Sequence
from typing import Any, Final

from redis.exceptions import RedisClusterException, RedisError

from cronstable.api import ElectionContext, Host, Seconds
from cronstable.leadership import CasBackend, CasStore, LeaseTiming
from cronstable_redis.client import Client
from cronstable_redis.server import inspect_server, run_script
from cronstable_redis.settings import Settings, describe_weak_tls

# KEYS[1] is the hash. KEYS[2] is a stream whose only entry is replaced by each write, which wakes the followers.

READ: Final = """
-- This deletes nothing. It fails on a replica, whose values may be stale.
redis.call('HDEL', KEYS[1], '')
local change = redis.call('XREVRANGE', KEYS[2], '+', '-', 'COUNT', 1)[1]
return {change and change[1] or '0', redis.call('HMGET', KEYS[1], unpack(ARGV))}
"""

SWAP: Final = """
local field, exists, old, last_set = ARGV[1], ARGV[2] == '1', ARGV[3], 5 + ARGV[5]
if redis.call('HGET', KEYS[1], field) ~= (exists and old) then return 0 end
-- This deletes nothing. Above maxmemory, Redis finishes a script whose first write needs no memory.
if ARGV[4] == '1' then redis.call('HDEL', KEYS[1], '') end
redis.call('XADD', KEYS[2], 'MAXLEN', 1, '*', 'field', field)
-- A failed script is not rolled back, so one command writes all values.
redis.call('HSET', KEYS[1], unpack(ARGV, 6, last_set))
if #ARGV > last_set then redis.call('HDEL', KEYS[1], unpack(ARGV, last_set + 1)) end
return 1
"""


def make(context: ElectionContext, host: Host) -> CasBackend:
    """Create the election without accessing files or the network."""
    settings = context.settings
    assert isinstance(settings, Settings)
    return CasBackend(
        RedisStore(host, LeaseTiming.for_ttl(settings.ttl, context.connect_timeout).with_watch(), settings),
        context,
        lease_fields=[("electionName", settings.name)],
        describe=lambda me: f"at {settings.url} (election={settings.name}, identity={me}, ttl={settings.ttl:g})",
    )


class RedisStore(CasStore):
    """A ``CasStore`` whose keys are the fields of the hash ``{electionName}:data``."""

    errors = (RedisError, RedisClusterException)

    def __init__(self, host: Host, timing: LeaseTiming, settings: Settings) -> None:
        super().__init__(host, timing)
        self._hash, self._changes = f"{{{settings.name}}}:data", f"{{{settings.name}}}:changes"
        self._client = Client(host, settings, self._hash, timing.op_timeout)
        self._login = settings.login
        self._tls_warning = describe_weak_tls(settings)
        self._inspected = False

    async def get(self, keys: Sequence[str]) -> Mapping[str, bytes]:
        if not self._inspected:
            await self._inspect()
        _, values = await self._run(READ, *keys)
        return {key: value for key, value in zip(keys, values, strict=True) if value is not None}

    async def swap(self, key: str, old: bytes | None, new: bytes, also: Mapping[str, bytes | None]) -> bool:
        written: list[str | bytes] = [key, new]
        for name, value in also.items():
            if value is not None:
                written += [name, value]
        deleted = [name for name, value in also.items() if value is None]
        exists = old is not None
        # Only the log grows without a bound. The other writes must work on a full server, or it could not be trimmed.
        is_bounded = exists and not any(name.startswith("log/") for name in also.keys() - deleted)
        header = (key, int(exists), old or b"", int(is_bounded), len(written))
        return bool(await self._run(SWAP, *header, *written, *deleted))

    async def watch(self, key: str, known: bytes | None, timeout: Seconds) -> bytes | None:
        change, (value,) = await self._run(READ, key)
        if value == known:
            block = max(1, math.floor(timeout * 1000))  # 0 would wait forever
            await self._client.execute("XREAD", "BLOCK", block, "STREAMS", self._changes, change, wait=timeout)
        return (await self.get([key])).get(key)

    async def read_time(self) -> float:
        seconds, microseconds = await self._client.execute("TIME")
        return float(seconds + microseconds / 1e6)

    async def aclose(self) -> None:
        await self._client.aclose()

    async def _run(self, script: str, *arguments: str | bytes | int) -> Any:
        return await run_script(self._client, script, (self._hash, self._changes), *arguments)

    async def _inspect(self) -> None:
        if warning := self._tls_warning:
            self._tls_warning = None
            self.host.log.warning("cluster: %s", warning)
        for warning in await inspect_server(self._client, self._login, self._hash, "the lease and claims") or ():
            self.host.log.warning("cluster: %s", warning)
        self._inspected = True
