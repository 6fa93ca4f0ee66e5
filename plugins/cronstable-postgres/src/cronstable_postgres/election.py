"""The ``postgres`` election backend: compare-and-swap on the rows of one table."""

import zlib
from collections.abc import Mapping, Sequence
from typing import Final, cast

from cronstable.api import ElectionContext, Grant, Held, Holder, Observation, Seconds, Seen
from cronstable.leadership import CasBackend, CasStore, LeaseTiming
from cronstable_postgres.database import Database
from cronstable_postgres.listener import Listener
from cronstable_postgres.origin import Origin
from cronstable_postgres.settings import Settings
lazy from cronstable.api import Host

_GET: Final = """
SELECT key, value FROM {keys} WHERE namespace = %(namespace)s AND lease = %(lease)s AND key = ANY(%(keys)s::text[])
"""
_CREATE: Final = "INSERT INTO {keys} VALUES (%(namespace)s, %(lease)s, %(key)s, %(new)s) ON CONFLICT DO NOTHING"
_REPLACE: Final = """
UPDATE {keys} SET value = %(new)s
WHERE namespace = %(namespace)s AND lease = %(lease)s AND key = %(key)s AND value = %(old)s
"""
_IF_SWAPPED: Final = """
written AS (
    INSERT INTO {keys}
    SELECT %(namespace)s, %(lease)s, key, value
    FROM swapped, unnest(%(keys)s::text[], %(values)s::bytea[]) AS pair (key, value)
    ON CONFLICT (namespace, lease, key) DO UPDATE SET value = excluded.value
), deleted AS (
    DELETE FROM {keys} USING swapped
    WHERE namespace = %(namespace)s AND lease = %(lease)s AND key = ANY(%(deleted)s::text[])
)
SELECT CASE WHEN %(notify)s THEN pg_notify(%(channel)s, '') END FROM swapped
"""


def make(context: ElectionContext, host: Host) -> CasBackend:
    """Create the election without accessing files or the network."""
    settings = cast("Settings", context.settings)
    timing = LeaseTiming.for_ttl(settings.ttl, context.connect_timeout).with_watch()
    return CasBackend(
        ElectionStore(host, timing, Database(settings, host)),
        context,
        lease_fields=[("electionName", settings.namespace)],
        describe=lambda identity: (
            f"at {settings.location} (election={settings.namespace}, identity={identity}, ttl={settings.ttl:g})"
        ),
    )


class PostgresStore(CasStore):
    """The keys of one lease. ``lease`` is empty for the election, and a name for a lease of the state store."""

    def __init__(self, host: Host, timing: LeaseTiming, database: Database, lease: bytes = b"") -> None:
        super().__init__(host, timing)
        self._database = database
        self._lease = lease
        # Elections that share a channel only cause each other extra reads.
        self._channel = f"cronstable_{zlib.crc32(database.settings.namespace.encode()):08x}"
        self._listener = Listener(database.settings, host, self._channel)

    async def get(self, keys: Sequence[str]) -> Mapping[str, bytes]:
        return dict(await self._database.read(_GET, lease=self._lease, keys=list(keys)))

    async def swap(self, key: str, old: bytes | None, new: bytes, also: Mapping[str, bytes | None]) -> bool:
        written = {name: value for name, value in also.items() if value is not None}
        has_claims = any(name.startswith("log/") for name in also)
        rows = await self._database.write(
            f"WITH swapped AS ({_CREATE if old is None else _REPLACE} RETURNING 1), {_IF_SWAPPED}",
            lease=self._lease,
            key=key,
            old=old,
            new=new,
            keys=list(written),
            values=list(written.values()),
            deleted=list(also.keys() - written.keys()),
            # Followers need not wake for claims.
            notify=not self._lease and key == "lease" and not has_claims,
            channel=self._channel,
        )
        return bool(rows)

    async def watch(self, key: str, known: bytes | None, timeout: Seconds) -> bytes | None:
        if await self._listener.wait(timeout):
            return (await self.get([key])).get(key)
        return await super().watch(key, known, timeout)

    async def renew(self, grant: Grant, *, nonce: str) -> Observation:
        # A leader does not watch, and unread notifications would fill the server's queue.
        await self._listener.aclose()
        return await super().renew(grant, nonce=nonce)

    async def read_time(self) -> float:
        [(time,)] = await self._database.read("SELECT extract(epoch FROM clock_timestamp())")
        return float(time)

    async def check(self) -> None:
        """Check the right to write, with a swap that matches no row."""
        await self.swap("check", b"", b"", {})

    async def aclose(self) -> None:
        await self._listener.aclose()
        await self._database.aclose()


class ElectionStore(PostgresStore):
    """The election's lease, which also says whether it has come with a copy of the tables."""

    def __init__(self, host: Host, timing: LeaseTiming, database: Database) -> None:
        super().__init__(host, timing, database)
        self._origin = Origin(database)
        self._has_observed = False

    async def acquire(self, me: Holder, ttl: Seconds, *, nonce: str, over: Seen | None = None) -> Observation:
        return await self._record_origin(await super().acquire(me, ttl, nonce=nonce, over=over))

    async def renew(self, grant: Grant, *, nonce: str) -> Observation:
        return await self._record_origin(await super().renew(grant, nonce=nonce))

    async def observe(self) -> Observation:
        found = await super().observe()
        if isinstance(found, Seen) and not self._has_observed:
            found = Seen(found.record, is_copy=await self._origin.is_copy(found.record.fence))
        self._has_observed = True
        return found

    async def _record_origin(self, answer: Observation) -> Observation:
        if isinstance(answer, Held):
            await self._origin.record(answer.grant.fence)
        return answer
