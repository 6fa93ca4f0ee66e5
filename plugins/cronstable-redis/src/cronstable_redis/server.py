"""Checks a server's settings and explains its errors, for both the election and the state store."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from redis.exceptions import ResponseError

from cronstable.api import StoreFull, StoreUnavailable
from cronstable_redis.client import Client
from cronstable_redis.settings import Login

OUT_OF_MEMORY: Final = "command not allowed when used memory > 'maxmemory'"


async def run_script(client: Client, script: str, keys: tuple[str | bytes, ...], *arguments: str | bytes | int) -> Any:
    """Return the answer of a Lua script. Raise ``StoreUnavailable`` for a replica and ``StoreFull`` without memory."""
    try:
        return await client.execute("EVAL", script, len(keys), *keys, *arguments)
    except ResponseError as error:
        if "read only replica" in str(error):
            raise StoreUnavailable("the server is a read-only replica: url must lead to the primary") from None
        if OUT_OF_MEMORY in str(error):
            # Redis refuses only the first write of a script for this reason, so nothing was written.
            raise StoreFull(f"Redis answered: OOM {OUT_OF_MEMORY}; raise maxmemory or delete other keys") from None
        raise


async def inspect_server(client: Client, login: Login, key: str, data: str) -> list[str] | None:
    """Return a warning for each setting that can lose the ``data`` at ``key``, or None if the user may not call INFO.

    In a Redis Cluster, this also makes the client remember the members.
    """
    try:
        info = await client.execute("INFO")
    except ResponseError:
        return None
    if "sentinel_masters" in info:
        raise StoreUnavailable("the server is a Sentinel: add sentinel: {name: NAME} beside url")
    if info.get("cluster_enabled"):
        await client.find_members()
    warnings = []
    if info.get("aof_enabled") == 0:
        warnings.append(f"Redis can lose {data} when it restarts: set appendonly yes")
    elif login.username not in (None, "default") and await _drops_writes_on_load(client, key, info):
        warnings.append(
            f"Redis can lose {data} when it restarts, because it loads its append-only file with the rights of the "
            "user default: set `user default off ~* +@all`, which allows no login"
        )
    if info.get("maxmemory") and str(info.get("maxmemory_policy")).startswith("allkeys"):
        warnings.append(f"Redis can evict {data}: set maxmemory-policy noeviction")
    return warnings


async def _drops_writes_on_load(client: Client, key: str, info: Mapping[str, object]) -> bool:
    """Return True if the user ``default`` is known to lack the right to write ``key``. An ACL may forbid asking."""
    # Redis 8 checks no rights while it loads. Valkey does, and calls itself Redis 7.
    if not str(info.get("redis_version")).startswith(("6.", "7.")):
        return False
    with suppress(ResponseError):
        return await client.execute("ACL", "DRYRUN", "default", "HSET", key, "field", "value") not in (b"OK", True)
    with suppress(ResponseError):  # Redis 6 has no DRYRUN.
        return b"-@all" in (await client.execute("ACL", "GETUSER", "default") or ())
    return False
