"""The ``redis`` state store. Each write is one script, and ``state_scripts`` describes the layout."""

import math
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Final

import anyio
from redis.exceptions import RedisClusterException, RedisError

from cronstable.api import (
    Damage,
    Document,
    InvalidSettings,
    LeaseStore,
    PluginError,
    Seconds,
    StoredRecord,
    StoreInfo,
    StoreUnavailable,
    Topology,
)
from cronstable.leadership import CasStore, LeaseTiming
from cronstable_redis import state_scripts as scripts
from cronstable_redis.client import Client
from cronstable_redis.server import inspect_server, run_script
from cronstable_redis.settings import Settings, describe_weak_tls
lazy from cronstable.api import Host

TIMEOUT: Final[Seconds] = 5.0
MAX_CONNECTIONS: Final = 16
MAX_BYTES: Final = 1 << 20
RECORDS_PER_READ: Final = 256
"""Redis serves nothing else during a script, so long streams and lists are read in pages."""
PAGE_BYTES: Final = 2 << 20
NAMES_PER_READ: Final = 4096
WARNING_PERCENT: Final = 80


class RedisStateStore:
    """``StateStore``, ``HasBatches``, ``HasPages``, ``Inspectable`` and ``HasWarning`` on Redis.

    The constructor does no I/O.
    """

    def __init__(self, settings: Settings, host: Host) -> None:
        self._settings = settings
        self._host = host
        self._hash = f"{{{settings.name}}}:state"
        self._client = Client(host, settings, self._hash, TIMEOUT)
        self._connections = anyio.Semaphore(MAX_CONNECTIONS)
        self._created = b""
        self._has_warned = False

    async def open(self) -> StoreInfo:
        with _translate_errors(write=False):
            warnings = await inspect_server(self._client, self._settings.login, self._hash, "the history")
        await self._read_status()
        if not self._has_warned:
            self._has_warned = True
            if warnings is None:
                warnings = ["the history can fill Redis and stop the election: allow the Redis user +info"]
            for warning in filter(None, [describe_weak_tls(self._settings), *warnings]):
                self._host.log.warning("state: %s", warning)
        return StoreInfo("redis", Topology.SHARED, f"{self._settings.url} namespace={self._settings.name}")

    async def aclose(self) -> None:
        await self._client.aclose()

    async def append(self, stream: str, data: bytes) -> str:
        return (await self.append_many({stream: data}))[stream]

    async def append_many(self, records: Mapping[str, bytes]) -> Mapping[str, str]:
        for stream, data in records.items():
            _check_size(stream, data)
        number: bytes = await self._write_streams(scripts.APPEND, records)
        return dict.fromkeys(records, number.decode())

    async def read(self, stream: str, *, limit: int | None = None, after: str = "") -> Sequence[StoredRecord]:
        records: list[StoredRecord] = []
        newest, oldest = "+", _parse_number(after) + 1
        while (count := int(min(RECORDS_PER_READ, (math.inf if limit is None else limit) - len(records)))) > 0:
            page = await self._read_page(stream, newest, oldest, count)
            records += _decode_records(page)
            if len(page) < count:
                break
            newest = str(int(records[-1].name) - 1)
        return [record for record in reversed(records) if record.name > after]

    async def read_before(self, stream: str, before: str | None = None) -> Sequence[StoredRecord]:
        newest = "+" if before is None else max(0, _parse_number(before) - 1)
        arguments = (b"S" + _encode(stream), newest, RECORDS_PER_READ, PAGE_BYTES)
        page = await self._run(scripts.READ_BEFORE, *arguments, keys=(self._locate_stream(stream),), write=False)
        return _decode_records(page)[::-1]

    async def trim(self, stream: str, keep: int) -> None:
        await self.trim_many({stream: keep})

    async def trim_many(self, keep: Mapping[str, int]) -> Collection[str]:
        await self._write_streams(scripts.TRIM, {stream: max(count, 0) for stream, count in keep.items()})
        return keep.keys()

    async def put_aside(self, stream: str, name: str) -> None:
        keys = (self._locate_stream(stream), f"{self._hash}:quarantine")
        await self._run(scripts.QUARANTINE, b"S" + _encode(stream), _parse_number(name), keys=keys, write=True)

    async def get(self, document: str) -> Document | None:
        (value,) = await self._run(scripts.GET, b"D" + _encode(document), write=False)
        return None if value is None else Document(value[scripts.DIGITS :], _decode(value[: scripts.DIGITS]))

    async def put(self, document: str, data: bytes, expect: str | None) -> Document | None:
        _check_size(document, data)
        expected = b"" if expect is None else b"=" + _encode(expect)
        version = await self._run(scripts.PUT, b"D" + _encode(document), expected, data, write=True)
        return None if version is None else Document(data, version.decode())

    async def delete(self, document: str, expect: str) -> bool:
        return bool(await self._run(scripts.DELETE, b"D" + _encode(document), _encode(expect), write=True))

    async def streams(self, prefix: str = "") -> Sequence[str]:
        return await self._list_names(b"S" + _encode(prefix))

    async def documents(self, prefix: str = "") -> Sequence[str]:
        return await self._list_names(b"D" + _encode(prefix))

    def lease(self, name: str) -> LeaseStore:
        return _Lease(self._host, LeaseTiming.for_ttl(self._settings.ttl), self._run, name)

    async def find_warning(self) -> str | None:
        lost, used, limit = await self._read_status()
        warnings = []
        if limit and used * 100 >= limit * WARNING_PERCENT:
            warnings.append(
                f"Redis has used {used / limit:.0%} of maxmemory, and history is refused above "
                f"{scripts.RECORD_PERCENT}%; raise maxmemory or delete other keys"
            )
        if lost:
            warnings.append(
                f"Redis has lost {lost}; check appendonly and maxmemory-policy, "
                "then clear this with `cronstable state check --repair`"
            )
        return "; ".join(warnings) or None

    async def inspect(self, *, repair: bool) -> AsyncIterator[Damage]:
        """Report the latest loss of a key. A repair only acknowledges it."""
        for stream in await self.streams():
            await self._read_page(stream, "0", 0, 1)
        lost, _, _ = await self._read_status()
        if lost:
            if repair:
                await self._run(scripts.FORGET_LOSS, write=True)
            detail = f"has lost {lost}, through eviction, deletion or a restart; only a backup can bring data back"
            yield Damage("Redis", detail, repaired=repair)

    async def _read_status(self) -> tuple[str | None, int, int]:
        """Return the latest loss, the used memory and its limit, which is 0 if there is none or it is unknown."""
        self._created, lost, used, limit = await self._run(scripts.STATUS, self._created, write=False)
        return lost and " ".join(lost.decode(errors="replace").split()), used, limit

    async def _list_names(self, prefix: bytes) -> Sequence[str]:
        found: list[bytes] = []
        start, stop = b"[" + prefix, b"(" + prefix + b"\xff"  # UTF-8 never contains the byte 0xff.
        while True:
            page = await self._run(scripts.LIST, start, stop, NAMES_PER_READ, write=False)
            found += page
            if len(page) < NAMES_PER_READ:
                return sorted(_decode(name[1:]) for name in found)
            start = b"(" + page[-1]

    def _locate_stream(self, stream: str) -> bytes:
        return _encode(f"{self._hash}:stream:{stream}")

    async def _read_page(self, stream: str, newest: str, oldest: int, count: int) -> Any:
        keys = (self._locate_stream(stream),)
        return await self._run(scripts.READ, b"S" + _encode(stream), newest, oldest, count, keys=keys, write=False)

    async def _write_streams(self, script: str, values: Mapping[str, bytes | int]) -> Any:
        arguments = (part for stream, value in values.items() for part in (b"S" + _encode(stream), value))
        return await self._run(script, *arguments, keys=tuple(map(self._locate_stream, values)), write=True)

    async def _run(
        self, script: str, *arguments: str | bytes | int, keys: tuple[str | bytes, ...] = (), write: bool
    ) -> Any:
        async with self._connections:
            with _translate_errors(write=write):
                return await run_script(self._client, script, (self._hash, f"{self._hash}:names", *keys), *arguments)


class _Lease(CasStore):
    """The keys of one lease, as fields of the store's hash."""

    def __init__(self, host: Host, timing: LeaseTiming, run: Callable[..., Awaitable[Any]], name: str) -> None:
        super().__init__(host, timing)
        self._run = run
        self._name = name

    async def get(self, keys: Sequence[str]) -> Mapping[str, bytes]:
        values = await self._run(scripts.GET, *map(self._locate, keys), write=False)
        return {key: value for key, value in zip(keys, values, strict=True) if value is not None}

    async def swap(self, key: str, old: bytes | None, new: bytes, also: Mapping[str, bytes | None]) -> bool:
        changes = {self._locate(name): value for name, value in {key: new, **also}.items()}
        written: list[str | bytes] = []
        deleted = []
        for field, value in changes.items():
            if value is None:
                deleted.append(field)
            else:
                written += [field, value]
        header = (self._locate(key), int(old is not None), old or b"", len(written))
        return bool(await self._run(scripts.SWAP, *header, *written, *deleted, write=True))

    def _locate(self, key: str) -> bytes:
        return _encode(f"L{key} {self._name}")


@contextmanager
def _translate_errors(*, write: bool) -> Iterator[None]:
    try:
        yield
    except (RedisError, RedisClusterException, OSError, InvalidSettings, PluginError) as error:
        text = " ".join(str(error).split())
        if text.startswith(scripts.REFUSAL):
            raise StoreUnavailable(text.removeprefix(scripts.REFUSAL)) from None
        fallback = "no answer in time" if isinstance(error, TimeoutError) else type(error).__name__
        raise StoreUnavailable(text or fallback, ambiguous=write) from error


def _encode(name: str) -> bytes:
    return name.encode("utf-8", "surrogateescape")


def _decode(name: bytes) -> str:
    return name.decode("utf-8", "surrogateescape")


def _decode_records(entries: Any) -> list[StoredRecord]:
    return [StoredRecord(entry.partition(b"-")[0].decode(), fields[1]) for entry, fields in entries]


def _parse_number(name: str) -> int:
    """Return the number of a record, or 0 if ``name`` is not a record name of this store."""
    return int(name) if len(name) == scripts.DIGITS and name.isdecimal() else 0


def _check_size(name: str, data: bytes) -> None:
    if len(data) > MAX_BYTES:
        raise StoreUnavailable(f"{name}: {len(data)} bytes exceed the limit of {MAX_BYTES}")
