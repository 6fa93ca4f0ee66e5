"""The ``etcd`` state store: streams, documents and leases below one key prefix."""

from collections.abc import AsyncIterator, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Final

from msgspec import Struct

from cronstable.api import (
    Damage,
    Document,
    LeaseStore,
    PluginError,
    Seconds,
    StoredRecord,
    StoreInfo,
    StoreUnavailable,
    TlsLoader,
    Topology,
)
from cronstable_etcd import wire
from cronstable_etcd.client import PAGE_SIZE, Client
from cronstable_etcd.gateway import Credentials, Gateway
from cronstable_etcd.inspect import Inspector
from cronstable_etcd.layout import (
    DIGITS,
    Layout,
    decode_name,
    describe_key,
    encode_name,
    format_record_name,
    parse_number,
)
from cronstable_etcd.lease import EtcdLeaseStore
from cronstable_etcd.quota import QuotaCheck
from cronstable_etcd.settings import StateSettings
from cronstable_etcd.wire import Comparison, KeyValue, Operation
lazy from cronstable.api import Host

SECTION: Final = "state.etcd"

POST_TIMEOUT: Final[Seconds] = 3.0
"""Seconds allowed for one request to one member. Three members can be tried within the host's 10 s timeout."""

LEASE_TTL: Final[Seconds] = 30.0
"""The ttl in seconds that is assumed for a holder that stored none."""

MAX_BYTES: Final = 1 << 20
"""Maximum size of a record or document in bytes. etcd's default request limit is 1.5 MiB."""

NONCE_LENGTH: Final = 12
VERSION: Final = b'{"schemaVersion": "v1"}'

MAX_TRIES: Final = 50
"""Maximum number of transactions per append. One fails only when another process appended first."""

STREAMS_PER_TRANSACTION: Final = 48
"""Each stream takes two operations, and etcd allows 128 by default."""

FIRST_PAGE_SIZE: Final = 8
PAGE_BYTES: Final = 1 << 20
"""Target size in bytes of each page of records after the first."""

NUMBERS_PER_RANGE: Final = 16
"""How many records ``read_before`` asks for at once. etcd cannot limit an answer by its size."""

MAX_CACHED_STREAMS: Final = 20_000
"""Maximum number of streams whose last record number is cached. A miss costs one request."""

MAX_QUARANTINED: Final = 256


def make(settings: object, host: Host) -> EtcdStateStore:
    """Create the store without accessing files or the network."""
    if not isinstance(settings, StateSettings):
        raise PluginError(f"cronstable-etcd: {SECTION} was not parsed by this plugin: {type(settings).__name__}")
    tls = TlsLoader(settings.tls, host, SECTION)
    gateway = Gateway(
        host,
        settings.endpoints,
        post_timeout=POST_TIMEOUT,
        tls=tls,
        credentials=Credentials.of(settings.username, settings.password),
        where=SECTION,
        watch_files=True,
    )
    return EtcdStateStore(host, gateway, tls, settings.prefix, ", ".join(settings.endpoints))


class _StreamEnd(Struct, frozen=True):
    """A stream's ``last`` record number, and the mod revision of its counter.

    For a new stream ``mod`` is 0, and ``dropped`` is the mod revision of the key ``dropped``.
    """

    mod: int
    last: int
    dropped: int = 0


class EtcdStateStore:
    """``StateStore``, ``HasBatches``, ``HasPages``, ``Inspectable`` and ``HasWarning`` on etcd.

    ``location`` lists the members. One transaction writes a record and its stream's counter, so numbers are unique and
    appear in order. Every value starts with a nonce, so a resent request recognises its own write.
    """

    def __init__(self, host: Host, gateway: Gateway, tls: TlsLoader, prefix: str, location: str) -> None:
        self._host = host
        self._gateway = gateway
        self._tls = tls
        self._prefix = prefix
        self._location = location
        self._client = Client(host, gateway)
        self._quota = QuotaCheck(gateway, host.clock)
        self._layout = Layout.of(prefix)
        self._ends: dict[str, _StreamEnd] = {}

    async def open(self) -> StoreInfo:
        """See ``StateStore.open``."""
        try:
            await self._tls.load()
        except PluginError as error:
            raise StoreUnavailable(str(error)) from None
        answer = await self._client.transact(
            (wire.compare_absent(self._layout.meta),),
            (wire.put(self._layout.meta, VERSION),),
            (wire.get(self._layout.meta),),
        )
        if not answer.succeeded:
            version = entry.value if (entry := answer.entries[0]) else b""
            if version != VERSION:
                raise StoreUnavailable(f"{describe_key(self._layout.meta)} is not of this version: {version!r:.60}")
        self._ends.clear()
        return StoreInfo("etcd", Topology.SHARED, f"{self._location} below {self._prefix}")

    async def aclose(self) -> None:
        """See ``StateStore.aclose``."""
        self._gateway.close()

    async def find_warning(self) -> str | None:
        """Return a warning if etcd is getting close to its quota."""
        return await self._quota.run()

    # -- streams

    async def append(self, stream: str, data: bytes) -> str:
        """See ``StateStore.append``. This takes one request unless another process appends to the stream."""
        nonce, end = self._make_nonce(), self._ends.get(stream)
        value, counter = _check_size(stream, nonce + data), self._layout.locate_counter(stream)
        if end is None:
            answer = await self._client.transact((), (wire.get(counter), wire.get(self._layout.dropped)))
            end = _decode_end(*answer.entries[:2])
        for _ in range(MAX_TRIES):
            number = end.last + 1
            key = self._layout.locate_record(stream, format_record_name(number))
            answer = await self._client.transact(
                (*self._compare_end(counter, end), wire.compare_absent(key)),
                (wire.put(counter, b"%d" % number), wire.put(key, value)),
                (wire.get(counter), wire.get(self._layout.dropped), wire.get(key)),
            )
            if answer.succeeded:
                self._remember(stream, _StreamEnd(answer.revision, number))
                return format_record_name(number)
            before, end = end, _decode_end(*answer.entries[:2])
            existing = answer.entries[2]
            if existing is not None and existing.value.startswith(nonce):
                # An earlier try succeeded, but its answer was lost.
                self._remember(stream, end)
                return format_record_name(number)
            if existing is not None and before == end:
                raise StoreUnavailable(f"{describe_key(counter)} is damaged: the stream has records after {end.last}")
        raise StoreUnavailable(f"{describe_key(counter)} changes too often to append a record")

    async def append_many(self, records: Mapping[str, bytes]) -> Mapping[str, str]:
        """See ``HasBatches.append_many``. It leaves out a group of streams if another process keeps appending."""
        names: dict[str, str] = {}
        for group in _split(records):
            try:
                names |= await self._append_together({stream: records[stream] for stream in group})
            except StoreUnavailable as error:
                if error.ambiguous:
                    raise
                # A single append may work, for example with a low --max-txn-ops. Otherwise it reports the error.
                break
        return names

    async def _append_together(self, records: Mapping[str, bytes]) -> Mapping[str, str]:
        """Append to all streams in one transaction, or to none."""
        nonce, layout = self._make_nonce(), self._layout
        counters = {stream: layout.locate_counter(stream) for stream in records}
        read_ends = (*map(wire.get, counters.values()), wire.get(layout.dropped))
        ends = [self._ends[stream] for stream in records if stream in self._ends]
        if len(ends) < len(records):
            ends = _decode_ends((await self._client.transact((), read_ends)).entries)
        for _ in range(2):
            names = {stream: format_record_name(end.last + 1) for stream, end in zip(records, ends, strict=True)}
            keys = [layout.locate_record(stream, name) for stream, name in names.items()]
            comparisons: list[Comparison] = []
            writes: list[Operation] = []
            for (stream, data), end, key in zip(records.items(), ends, keys, strict=True):
                comparisons += (wire.compare_mod(counters[stream], end.mod), wire.compare_absent(key))
                writes += (wire.put(counters[stream], b"%d" % (end.last + 1)), wire.put(key, nonce + data))
            dropped_revisions = {end.dropped for end in ends if not end.mod}
            comparisons += (wire.compare_mod(layout.dropped, revision) for revision in dropped_revisions)
            answer = await self._client.transact(comparisons, writes, (wire.get(keys[0]), *read_ends))
            if answer.succeeded:
                for stream, end in zip(records, ends, strict=True):
                    self._remember(stream, _StreamEnd(answer.revision, end.last + 1))
                return names
            if (existing := answer.entries[0]) is not None and existing.value.startswith(nonce):
                # An earlier try succeeded, but its answer was lost.
                return names
            ends = _decode_ends(answer.entries[1:])
        return {}

    async def read(self, stream: str, *, limit: int | None = None, after: str = "") -> Sequence[StoredRecord]:
        """See ``StateStore.read``. With a limit, only the newest records are fetched."""
        start, stop = self._layout.locate_records(stream)
        if after:
            start = self._layout.locate_record(stream, after + "\0")
        if limit is None:
            return [record async for record in self._read_records(start, stop)]
        if limit <= 0:
            return []
        last = _require_number(await self._client.get(self._layout.locate_counter(stream)))
        newest = max(start, self._layout.locate_record(stream, format_record_name(max(0, last - limit + 1))))
        found = [record async for record in self._read_records(newest, stop)]
        if len(found) < limit and newest > start:
            # Quarantined records left gaps in the numbers, so read further back.
            found = [record async for record in self._read_records(start, stop)]
        return found[-limit:]

    async def read_before(self, stream: str, before: str | None = None) -> Sequence[StoredRecord]:
        """See ``HasPages.read_before``. It asks for ranges of numbers, as etcd loads all records to sort them."""
        first, stop = self._layout.locate_records(stream)
        if before is None:
            number = _require_number(await self._client.get(self._layout.locate_counter(stream))) + 1
        else:
            number, stop = int(before) if before.isdecimal() else 0, self._layout.locate_record(stream, before)
        page: list[StoredRecord] = []
        while True:
            number = max(0, number - NUMBERS_PER_RANGE)
            start = self._layout.locate_record(stream, format_record_name(number))
            answer = await self._client.transact((), (wire.scan(start, stop), wire.count(first, start)))
            page[:0] = map(_decode_record, answer.found[0])
            is_full = len(page) >= PAGE_SIZE or sum(len(record.data) for record in page) >= PAGE_BYTES
            if is_full or not number or not answer.counts[1]:
                return page
            stop = start

    async def _read_records(self, start: bytes, stop: bytes) -> AsyncIterator[StoredRecord]:
        count = FIRST_PAGE_SIZE
        while True:
            answer = await self._client.transact((), (wire.scan(start, stop, limit=count),))
            found = answer.found[0]
            for record in found:
                yield _decode_record(record)
            if len(found) < count:
                return
            start = found[-1].key + b"\0"
            size = sum(len(record.value) for record in found)
            count = max(1, min(PAGE_SIZE, count * PAGE_BYTES // max(1, size)))

    async def trim(self, stream: str, keep: int) -> None:
        """See ``StateStore.trim``."""
        first, stop = self._layout.locate_records(stream)
        page_size = 1
        while True:
            # Count and list at one revision. Later appends cannot make a surplus record needed again.
            answer = await self._client.transact(
                (), (wire.count(first, stop), wire.scan(first, stop, limit=page_size, keys_only=True))
            )
            surplus = answer.counts[0] - max(keep, 0)
            if page_size == 1 and surplus > 1:
                # Usually there is nothing to drop, so a full page of keys is fetched only now.
                page_size = min(PAGE_SIZE, surplus)
                continue
            keys = [record.key for record in answer.found[1]][: max(0, surplus)]
            if surplus <= len(keys) and keep <= 0:
                await self._drop(stream)
                return
            if not keys:
                return
            await self._client.transact((), (wire.delete_all(first, keys[-1] + b"\0"),))
            if surplus <= len(keys):
                return

    async def trim_many(self, keep: Mapping[str, int]) -> Collection[str]:
        """See ``HasBatches.trim_many``. It deletes nothing, and returns the streams that need no trim."""
        done: list[str] = []
        for group in _split(stream for stream in keep if keep[stream] > 0):
            try:
                answer = await self._client.transact((), [wire.count(*self._layout.locate_records(s)) for s in group])
            except StoreUnavailable:
                # As in `append_many`.
                break
            done += (stream for stream, count in zip(group, answer.counts, strict=True) if count <= keep[stream])
        return done

    async def _drop(self, stream: str) -> None:
        """Remove a stream and its records, and make sure that its numbers are not reused."""
        counter, records = self._layout.locate_counter(stream), self._layout.locate_records(stream)
        self._ends.pop(stream, None)
        for _ in range(MAX_TRIES):
            answer = await self._client.transact((), (wire.get(counter), wire.get(self._layout.dropped)))
            existing, dropped = answer.entries
            if existing is None:
                return
            highest = max(_require_number(existing), _require_number(dropped))
            answer = await self._client.transact(
                (
                    wire.compare_mod(counter, existing.mod),
                    wire.compare_mod(self._layout.dropped, _get_revision(dropped)),
                ),
                (wire.put(self._layout.dropped, b"%d" % highest), wire.delete(counter), wire.delete_all(*records)),
            )
            if answer.succeeded:
                return
        raise StoreUnavailable(f"{describe_key(counter)} changes too often to remove the stream")

    async def put_aside(self, stream: str, name: str) -> None:
        """Move a record below ``aside/``, which keeps the newest ``MAX_QUARANTINED`` records of the store."""
        if len(name) != DIGITS or not name.isdigit():
            return
        key = self._layout.locate_record(stream, name)
        existing = await self._client.get(key)
        if existing is None:
            return
        aside = self._layout.aside + key.removeprefix(self._layout.records)
        await self._client.transact(
            (wire.compare_mod(key, existing.mod),), (wire.put(aside, existing.value), wire.delete(key))
        )
        answer = await self._client.transact(
            (), (wire.count(*self._layout.locate_records(stream)), wire.list_by_age(self._layout.aside))
        )
        if not answer.counts[0]:
            await self._drop(stream)
        old = [record.key for record in answer.found[1]][:-MAX_QUARANTINED]
        if old:
            await self._client.transact((), [wire.delete(key) for key in old[:100]])

    async def streams(self, prefix: str = "") -> Sequence[str]:
        """See ``StateStore.streams``. Only the streams' counter keys are listed."""
        return await self._list_names(self._layout.streams, prefix)

    # -- documents

    async def get(self, document: str) -> Document | None:
        """See ``StateStore.get``."""
        existing = await self._client.get(self._layout.locate_document(document))
        return None if existing is None else Document(_strip_nonce(existing.value), str(existing.mod))

    async def put(self, document: str, data: bytes, expect: str | None) -> Document | None:
        """See ``StateStore.put``. The version is etcd's mod revision."""
        key, nonce = self._layout.locate_document(document), self._make_nonce()
        value = _check_size(document, nonce + data)
        comparison = wire.compare_absent(key) if expect is None else _compare_version(key, expect)
        if comparison is None:
            return None
        answer = await self._client.transact((comparison,), (wire.put(key, value),), (wire.get(key),))
        if answer.succeeded:
            return Document(data, str(answer.revision))
        existing = answer.entries[0]
        if existing is not None and existing.value.startswith(nonce):
            return Document(data, str(existing.mod))
        return None

    async def delete(self, document: str, expect: str) -> bool:
        """See ``StateStore.delete``. Also return False if a resent request finds the document already deleted."""
        key = self._layout.locate_document(document)
        comparison = _compare_version(key, expect)
        return comparison is not None and (await self._client.transact((comparison,), (wire.delete(key),))).succeeded

    async def documents(self, prefix: str = "") -> Sequence[str]:
        """See ``StateStore.documents``."""
        return await self._list_names(self._layout.documents, prefix)

    def lease(self, name: str) -> LeaseStore:
        """See ``StateStore.lease``."""
        return EtcdLeaseStore(self._host, self._gateway, self._layout.locate_lease(name), ttl=LEASE_TTL)

    def inspect(self, *, repair: bool) -> AsyncIterator[Damage]:
        """See ``Inspectable.inspect``."""
        return Inspector(self._client, self._layout, repair=repair).run()

    # -- keys

    def _compare_end(self, counter: bytes, end: _StreamEnd) -> tuple[Comparison, ...]:
        """Return comparisons that hold while the stream ends at ``end``. A new stream also depends on ``dropped``."""
        existing = wire.compare_mod(counter, end.mod)
        return (existing,) if end.mod else (existing, wire.compare_mod(self._layout.dropped, end.dropped))

    async def _list_names(self, parent: bytes, prefix: str) -> Sequence[str]:
        keys = self._client.list_keys(parent + encode_name(prefix))
        names = [decode_name(key.removeprefix(parent)) async for key in keys]
        # Keys of other programs are skipped here and reported by `inspect`.
        return sorted(name for name in names if name is not None)

    def _make_nonce(self) -> bytes:
        return self._host.ids.token(NONCE_LENGTH // 2).encode("ascii") + b" "

    def _remember(self, stream: str, end: _StreamEnd) -> None:
        if len(self._ends) >= MAX_CACHED_STREAMS:
            self._ends.clear()
        self._ends[stream] = end


def _split(streams: Iterable[str]) -> Iterator[list[str]]:
    rest = iter(streams)
    while group := list(islice(rest, STREAMS_PER_TRANSACTION)):
        yield group


def _decode_ends(entries: Sequence[KeyValue | None]) -> list[_StreamEnd]:
    """Decode the counters of several streams, which the key ``dropped`` follows."""
    return [_decode_end(counter, entries[-1]) for counter in entries[:-1]]


def _decode_end(counter: KeyValue | None, dropped: KeyValue | None) -> _StreamEnd:
    if counter is None:
        return _StreamEnd(0, _require_number(dropped), _get_revision(dropped))
    return _StreamEnd(counter.mod, _require_number(counter))


def _require_number(found: KeyValue | None) -> int:
    if found is None:
        return 0
    number = parse_number(found)
    if number is None:
        raise StoreUnavailable(f"{describe_key(found.key)} is damaged: it must be a number, not {found.value!r:.60}")
    return number


def _get_revision(found: KeyValue | None) -> int:
    return 0 if found is None else found.mod


def _decode_record(found: KeyValue) -> StoredRecord:
    return StoredRecord(found.key[-DIGITS:].decode("utf-8", "replace"), _strip_nonce(found.value))


def _strip_nonce(value: bytes) -> bytes:
    """Return a value without its nonce, or unchanged if it has none."""
    return value[NONCE_LENGTH + 1 :] if value[NONCE_LENGTH : NONCE_LENGTH + 1] == b" " else value


def _check_size(name: str, value: bytes) -> bytes:
    if len(value) > MAX_BYTES + NONCE_LENGTH + 1:
        raise StoreUnavailable(
            f"{name}: {len(value) - NONCE_LENGTH - 1} bytes are more than the {MAX_BYTES} that a store keeps"
        )
    return value


def _compare_version(key: bytes, version: str) -> Comparison | None:
    """Return a comparison that holds while ``key`` has ``version``, or None if the version is malformed."""
    usable = version.isascii() and version.isdigit() and len(version) < 19 and int(version) > 0
    return wire.compare_mod(key, int(version)) if usable else None
