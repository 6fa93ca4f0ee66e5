"""The ``postgres`` state store. Each read or write but ``put_many`` is one statement."""

import zlib
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from typing import Final

from cronstable.api import Damage, Document, LeaseStore, StoredRecord, StoreInfo, StoreUnavailable, Topology
from cronstable.leadership import LeaseTiming
from cronstable_postgres.database import Database
from cronstable_postgres.election import PostgresStore
from cronstable_postgres.sequence import RecordSequence
from cronstable_postgres.settings import Settings
lazy from cronstable.api import Host

DIGITS: Final = 19
MAX_NUMBER: Final = 2**63 - 1
MAX_BYTES: Final = 1 << 20
PAGE_BYTES: Final = 2 << 20
PAGE_RECORDS: Final = 1000
MAX_QUARANTINED: Final = 256
APPEND_TRIES: Final = 3
LOCK_CLASS: Final = int.from_bytes(b"cron")
"""The first half of the advisory lock of a stream. It keeps these locks apart from other applications' locks."""

# Each INSERT names its primary key. It therefore fails on a table that a restore is still filling.
# The number is drawn under a lock that lasts until the commit, so a stream's records become visible in order.
# The locks are sorted, so that two batches cannot deadlock.
# A sequence can fall behind without a new connection, as when a pooler moves to a logical replica. So each record
# is also numbered above its stream's newest. Otherwise, a trim would delete it as the oldest.
_APPEND: Final = """
WITH locked AS MATERIALIZED (
    SELECT count(pg_advisory_xact_lock(lock)) FROM unnest(%(locks)s::bigint[]) lock
), numbered AS MATERIALIZED (
    SELECT stream, data, nextval(%(sequence)s) AS drawn, (
        SELECT number + 1 FROM {records} WHERE namespace = %(namespace)s AND stream = new.stream
        ORDER BY number DESC LIMIT 1
    ) AS needed
    FROM locked, unnest(%(streams)b::bytea[], %(data)b::bytea[]) AS new (stream, data)
), stored AS (
    INSERT INTO {records} SELECT %(namespace)s, stream, greatest(drawn, needed), data FROM numbered
    ON CONFLICT (namespace, stream, number) DO NOTHING RETURNING stream, number
)
SELECT stream, number, EXISTS (SELECT FROM numbered WHERE drawn < needed) FROM stored
"""
_READ: Final = """
SELECT number, data FROM {records} WHERE namespace = %(namespace)s AND stream = %(stream)s AND number > %(after)s
ORDER BY number DESC LIMIT %(limit)s
"""
_READ_MANY: Final = """
SELECT name, number, data FROM unnest(%(streams)b::bytea[], %(limits)b::bigint[]) AS wanted (name, most), LATERAL (
    SELECT number, data FROM {records} WHERE namespace = %(namespace)s AND stream = name ORDER BY number DESC LIMIT most
) newest ORDER BY number
"""
# `octet_length` does not fetch a long value, so only the records of the page are read.
_READ_BEFORE: Final = """
SELECT number, data FROM (
    SELECT number, data, sum(octet_length(data)) OVER (ORDER BY number DESC) - octet_length(data) AS newer FROM (
        SELECT number, data FROM {records}
        WHERE namespace = %(namespace)s AND stream = %(stream)s AND number <= %(last)s
        ORDER BY number DESC LIMIT %(limit)s
    ) newest
) sized WHERE newer < %(size)s ORDER BY number
"""
# The subqueries use the index. With a plain join, the planner may read the whole table.
_TRIM: Final = """
DELETE FROM {records} WHERE namespace = %(namespace)s AND ctid = ANY(ARRAY(
    SELECT old.ctid FROM unnest(%(streams)b::bytea[], %(keep)s::bigint[]) AS wanted (name, keep), LATERAL (
        SELECT number AS last FROM {records} WHERE namespace = %(namespace)s AND stream = name
        ORDER BY number DESC OFFSET keep LIMIT 1
    ) cut, LATERAL (
        SELECT ctid FROM {records} WHERE namespace = %(namespace)s AND stream = name AND number <= last OFFSET 0
    ) old
))
"""
_QUARANTINE: Final = """
WITH moved AS (
    DELETE FROM {records} WHERE namespace = %(namespace)s AND stream = %(stream)s AND number = %(number)s RETURNING *
), dropped AS (
    DELETE FROM {quarantine} WHERE namespace = %(namespace)s AND EXISTS (SELECT FROM moved) AND number IN (
        SELECT number FROM {quarantine} WHERE namespace = %(namespace)s ORDER BY number DESC OFFSET %(keep)s
    )
)
INSERT INTO {quarantine} SELECT * FROM moved ON CONFLICT (namespace, stream, number) DO NOTHING
"""
# This takes one index lookup per stream. DISTINCT would visit every record.
_LIST_STREAMS: Final = """
WITH RECURSIVE found (name) AS (
    (SELECT stream FROM {records} WHERE namespace = %(namespace)s AND stream >= %(start)s ORDER BY stream LIMIT 1)
    UNION ALL
    SELECT (SELECT stream FROM {records} WHERE namespace = %(namespace)s AND stream > name ORDER BY stream LIMIT 1)
    FROM found WHERE name < %(stop)s
)
SELECT name FROM found WHERE name < %(stop)s
"""
_LIST_DOCUMENTS: Final = """
SELECT name FROM {documents} WHERE namespace = %(namespace)s AND name >= %(start)s AND name < %(stop)s
"""
_GET: Final = "SELECT data, version FROM {documents} WHERE namespace = %(namespace)s AND name = %(name)s"
_CREATE: Final = """
INSERT INTO {documents} VALUES (%(namespace)s, %(name)s, %(version)s, %(data)s)
ON CONFLICT (namespace, name) DO NOTHING RETURNING 1
"""
_REPLACE: Final = """
UPDATE {documents} SET version = %(version)s, data = %(data)s
WHERE namespace = %(namespace)s AND name = %(name)s AND version = %(expect)s RETURNING 1
"""
# The subquery uses the index. With a plain join, the planner may read the whole table.
_GET_MANY: Final = """
SELECT wanted, data, version FROM unnest(%(names)b::bytea[]) wanted, LATERAL (
    SELECT data, version FROM {documents} WHERE namespace = %(namespace)s AND name = wanted OFFSET 0
) found
"""
# A locked row is left out, so that two batches cannot deadlock.
_REPLACE_MANY: Final = """
WITH new AS MATERIALIZED (
    SELECT wanted, content
    FROM unnest(%(names)b::bytea[], %(data)b::bytea[], %(expect)b::text[]) AS new (wanted, content, expect), LATERAL (
        SELECT FROM {documents} WHERE namespace = %(namespace)s AND name = wanted AND version = expect
        FOR UPDATE SKIP LOCKED
    ) locked
)
INSERT INTO {documents} SELECT %(namespace)s, wanted, %(version)s, content FROM new
ON CONFLICT (namespace, name) DO UPDATE SET version = excluded.version, data = excluded.data RETURNING name
"""
# The names are sorted, so that two batches cannot deadlock.
_CREATE_MANY: Final = """
INSERT INTO {documents} SELECT %(namespace)s, wanted, %(version)s, content
FROM unnest(%(names)b::bytea[], %(data)b::bytea[]) AS new (wanted, content) ORDER BY wanted
ON CONFLICT (namespace, name) DO NOTHING RETURNING name
"""
_DELETE: Final = """
DELETE FROM {documents} WHERE namespace = %(namespace)s AND name = %(name)s AND version = %(expect)s RETURNING 1
"""


class PostgresStateStore:
    """A ``StateStore`` on PostgreSQL. The constructor does no I/O.

    It also implements ``HasBatches``, ``HasBulkCalls``, ``HasPages`` and ``Inspectable``.
    """

    def __init__(self, settings: Settings, host: Host) -> None:
        self._settings = settings
        self._host = host
        self._database = Database(settings, host)
        self._sequence = RecordSequence(self._database, host)

    async def open(self) -> StoreInfo:
        await self.get("")
        return StoreInfo("postgres", Topology.SHARED, f"{self._settings.location} namespace={self._settings.namespace}")

    async def aclose(self) -> None:
        await self._database.aclose()

    async def append(self, stream: str, data: bytes) -> str:
        # While the sequence is behind, two appends to one stream can choose the same number. Only one is stored.
        for _ in range(APPEND_TRIES):
            for name in (await self.append_many({stream: data})).values():
                return name
        raise StoreUnavailable(f"the sequence {self._sequence.name} is behind; run `cronstable state check --repair`")

    async def append_many(self, records: Mapping[str, bytes]) -> Mapping[str, str]:
        for stream, data in records.items():
            _check_size(stream, data)
        # This is not in ``open``, because the commands that only read must change nothing.
        await self._sequence.correct()
        namespace = self._settings.namespace
        rows = await self._database.write(
            _APPEND,
            locks=sorted(LOCK_CLASS << 32 | zlib.crc32(_encode(f"{namespace}/{stream}")) for stream in records),
            streams=list(map(_encode, records)),
            data=list(records.values()),
            sequence=self._sequence.name,
        )
        if len(rows) < len(records) or any(is_behind for _, _, is_behind in rows):
            self._sequence.note_behind()
        return {_decode(stream): _format_number(number) for stream, number, _ in rows}

    async def read(self, stream: str, *, limit: int | None = None, after: str = "") -> Sequence[StoredRecord]:
        rows = await self._database.read(
            _READ, stream=_encode(stream), after=_parse_number(after), limit=None if limit is None else max(limit, 0)
        )
        return [StoredRecord(name, data) for number, data in reversed(rows) if (name := _format_number(number)) > after]

    async def read_many(self, limits: Mapping[str, int]) -> Mapping[str, Sequence[StoredRecord]]:
        counts = [max(limit, 0) for limit in limits.values()]
        rows = await self._database.read(_READ_MANY, streams=list(map(_encode, limits)), limits=counts)
        found: dict[str, list[StoredRecord]] = {stream: [] for stream in limits}
        for stream, number, data in rows:
            found[_decode(stream)].append(StoredRecord(_format_number(number), data))
        return found

    async def read_before(self, stream: str, before: str | None = None) -> Sequence[StoredRecord]:
        last = MAX_NUMBER if before is None else _parse_number(before) - 1
        rows = await self._database.read(
            _READ_BEFORE, stream=_encode(stream), last=last, limit=PAGE_RECORDS, size=PAGE_BYTES
        )
        return [StoredRecord(_format_number(number), data) for number, data in rows]

    async def trim(self, stream: str, keep: int) -> None:
        await self.trim_many({stream: keep})

    async def trim_many(self, keep: Mapping[str, int]) -> Collection[str]:
        counts = [max(count, 0) for count in keep.values()]
        await self._database.write(_TRIM, streams=list(map(_encode, keep)), keep=counts)
        return keep.keys()

    async def put_aside(self, stream: str, name: str) -> None:
        number = _parse_number(name)
        await self._database.write(_QUARANTINE, stream=_encode(stream), number=number, keep=MAX_QUARANTINED - 1)

    async def get(self, document: str) -> Document | None:
        rows = await self._database.read(_GET, name=_encode(document))
        return Document(*rows[0]) if rows else None

    async def put(self, document: str, data: bytes, expect: str | None) -> Document | None:
        _check_size(document, data)
        statement, version = _CREATE if expect is None else _REPLACE, self._host.ids.token(12)
        rows = await self._database.write(statement, name=_encode(document), version=version, data=data, expect=expect)
        return Document(data, version) if rows else None

    async def get_many(self, documents: Sequence[str]) -> Mapping[str, Document | None]:
        rows = await self._database.read(_GET_MANY, names=list(map(_encode, documents)))
        return dict.fromkeys(documents) | {_decode(name): Document(data, version) for name, data, version in rows}

    async def put_many(self, updates: Mapping[str, tuple[bytes, str | None]]) -> Mapping[str, Document]:
        new = {name: update for name, update in updates.items() if update[1] is None}
        existing = {name: update for name, update in updates.items() if name not in new}
        return await self._put_all(_CREATE_MANY, new) | await self._put_all(_REPLACE_MANY, existing)

    async def _put_all(self, statement: str, updates: Mapping[str, tuple[bytes, str | None]]) -> dict[str, Document]:
        if not updates:
            return {}
        data = {name: data for name, (data, _) in updates.items()}
        version = self._host.ids.token(12)  # A version only has to differ from its document's earlier ones.
        rows = await self._database.write(
            statement,
            names=list(map(_encode, data)),
            data=list(data.values()),
            expect=[expect for _, expect in updates.values()],
            version=version,
        )
        written = (_decode(name) for (name,) in rows)
        return {name: Document(data[name], version) for name in written}

    async def delete(self, document: str, expect: str) -> bool:
        return bool(await self._database.write(_DELETE, name=_encode(document), expect=expect))

    async def streams(self, prefix: str = "") -> Sequence[str]:
        return await self._list_names(_LIST_STREAMS, prefix)

    async def documents(self, prefix: str = "") -> Sequence[str]:
        return await self._list_names(_LIST_DOCUMENTS, prefix)

    def lease(self, name: str) -> LeaseStore:
        return PostgresStore(self._host, LeaseTiming.for_ttl(self._settings.ttl), self._database, _encode(name))

    async def inspect(self, *, repair: bool) -> AsyncIterator[Damage]:
        """Find a sequence that is behind the records, as after logical replication or a partial restore."""
        if (number := await self._sequence.find_number_ahead()) is not None:
            if repair:
                await self._sequence.raise_above(number)
            yield Damage(f"sequence {self._sequence.name}", f"is behind record number {number}", repaired=repair)

    async def _list_names(self, statement: str, prefix: str) -> Sequence[str]:
        # UTF-8 never contains the byte 0xff.
        rows = await self._database.read(statement, start=_encode(prefix), stop=_encode(prefix) + b"\xff")
        return sorted(_decode(name) for (name,) in rows)


def _encode(name: str) -> bytes:
    return name.encode("utf-8", "surrogateescape")


def _decode(name: bytes) -> str:
    return name.decode("utf-8", "surrogateescape")


def _format_number(number: int) -> str:
    return f"{number:0{DIGITS}d}"


def _parse_number(name: str) -> int:
    """Return the number of a record, or 0 if ``name`` is not a record name of this store."""
    return int(name) if len(name) == DIGITS and name.isdecimal() else 0


def _check_size(name: str, data: bytes) -> None:
    if len(data) > MAX_BYTES:
        raise StoreUnavailable(f"{name}: {len(data)} bytes exceed the limit of {MAX_BYTES}")
