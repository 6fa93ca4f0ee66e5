"""Tells whether the lease was written into these tables, or has come with a copy.

The leader stores the identity of the tables in the key ``origin``. A dump gives the tables new object ids, or another
server. A recovery from the WAL archive and the promotion of a standby begin a new timeline. A snapshot of the disk
changes nothing, so only the node's file reveals that.
"""

from contextlib import suppress
from typing import Final

from cronstable.api import StoreUnavailable
from cronstable_postgres.database import Database

_IDENTITY: Final = """
convert_to(concat_ws(' ', %(fence)s::bigint, (SELECT system_identifier FROM pg_control_system()), tableoid,
    (SELECT oid FROM pg_database WHERE datname = current_database()), left(pg_walfile_name(pg_current_wal_lsn()), 8)
), 'UTF8')
"""
_WRITE: Final = f"""
INSERT INTO {{keys}}
SELECT namespace, lease, 'origin', {_IDENTITY} FROM {{keys}}
WHERE namespace = %(namespace)s AND lease = '' AND key = 'lease'
ON CONFLICT (namespace, lease, key) DO UPDATE SET value = excluded.value
"""
_READ: Final = f"""
SELECT value, {_IDENTITY} FROM {{keys}} WHERE namespace = %(namespace)s AND lease = '' AND key = 'origin'
"""
MAX_FAILURES: Final = 3
"""After so many failures in a row, the server counts as one that lacks the functions or forbids them."""


class Origin:
    """The key ``origin`` of one election. A server that cannot name its identity still elects."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._written: tuple[int, int] | None = None  # the fence, and the number of connections until then
        self._failures = 0

    async def record(self, fence: int) -> None:
        """Write the key in each term, and after each new connection, which may lead to another server."""
        situation = (fence, self._database.connections_made)
        if situation == self._written or self._failures >= MAX_FAILURES:
            return
        self._failures += 1
        with suppress(StoreUnavailable):
            await self._database.write(_WRITE, fence=fence)
            self._written, self._failures = situation, 0

    async def is_copy(self, fence: int) -> bool:
        """Return True if the holder of ``fence`` has last seen other tables."""
        with suppress(StoreUnavailable):
            for stored, present in await self._database.read(_READ, fence=fence):
                # The key is from an earlier term if that holder wrote none, as releases up to 2.7 did not.
                return bool(stored.startswith(b"%d " % fence) and stored != present)
        return False
