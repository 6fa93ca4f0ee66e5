"""Finds and repairs inconsistent keys for ``cronstable state check``, such as those left by a partial restore."""

from collections.abc import AsyncIterator

from msgspec import Struct

from cronstable.api import Damage
from cronstable_etcd import wire
from cronstable_etcd.client import Client
from cronstable_etcd.layout import DIGITS, Layout, decode_name, describe_key, format_record_name, parse_number
from cronstable_etcd.wire import KeyValue


class _Stream(Struct):
    """A stream's encoded name and the highest number among its records."""

    name: bytes
    highest: int


class Inspector:
    """One check of a state store. Raises ``StoreUnavailable``."""

    def __init__(self, client: Client, layout: Layout, *, repair: bool) -> None:
        self._client = client
        self._layout = layout
        self._repair = repair

    async def run(self) -> AsyncIterator[Damage]:
        """Yield each inconsistency. Only key names and counters are read, not records or documents."""
        dropped = await self._client.get(self._layout.dropped)
        if dropped is not None and parse_number(dropped) is None:
            # The old value is lost. The highest number in use is the best available replacement.
            repaired = await self._set_counter(dropped.key, dropped.mod, await self._find_highest_number())
            yield Damage(describe_key(dropped.key), "is not a number", repaired=repaired)
        prefix = self._layout.documents
        async for key in self._client.list_keys(prefix):
            if not decode_name(key.removeprefix(prefix)):
                yield self._report_unknown(key)
        async for damage in self._check_streams():
            yield damage

    async def _check_streams(self) -> AsyncIterator[Damage]:
        with_records: set[bytes] = set()
        async for stream in self._scan_records():
            if isinstance(stream, Damage):
                yield stream
                continue
            with_records.add(stream.name)
            marker = self._layout.streams + stream.name
            end = await self._client.get(marker)
            if end is None:
                label = f"stream {decode_name(stream.name)}"
                repaired = await self._set_counter(marker, 0, stream.highest)
                yield Damage(label, f"has records, and {describe_key(marker)} is missing", repaired=repaired)
            elif (parse_number(end) or 0) < stream.highest:
                repaired = await self._set_counter(marker, end.mod, stream.highest)
                yield Damage(
                    describe_key(marker),
                    f"ends before its record {format_record_name(stream.highest)}",
                    repaired=repaired,
                )
        async for key in self._client.list_keys(self._layout.streams):
            name = key.removeprefix(self._layout.streams)
            if not decode_name(name):
                yield self._report_unknown(key)
            elif name not in with_records:
                end = await self._client.get(key)
                if end is not None:
                    yield await self._remove_counter(end)

    async def _scan_records(self) -> AsyncIterator[_Stream | Damage]:
        prefix = self._layout.records
        found: _Stream | None = None
        async for key in self._client.list_keys(prefix):
            name, _, digits = key.removeprefix(prefix).rpartition(b"/")
            if not decode_name(name) or len(digits) != DIGITS or not digits.isdigit():
                yield self._report_unknown(key)
                continue
            if found is not None and found.name != name:
                yield found
                found = None
            found = _Stream(name, int(digits))
        if found is not None:
            yield found

    async def _find_highest_number(self) -> int:
        return max([item.highest async for item in self._scan_records() if isinstance(item, _Stream)], default=0)

    # -- repairs

    async def _set_counter(self, key: bytes, revision: int, number: int) -> bool:
        """If repairing, write ``number`` to ``key`` unless it changed since ``revision``. Return True if written."""
        unchanged, write = wire.compare_mod(key, revision), wire.put(key, b"%d" % number)
        return self._repair and (await self._client.transact((unchanged,), (write,))).succeeded

    async def _remove_counter(self, end: KeyValue) -> Damage:
        label = f"stream {decode_name(end.key.removeprefix(self._layout.streams))}"
        detail = f"{describe_key(end.key)} names a stream that has no records"
        if not self._repair:
            return Damage(label, detail)
        dropped = await self._client.get(self._layout.dropped)
        unchanged = (
            wire.compare_mod(end.key, end.mod),
            wire.compare_mod(self._layout.dropped, 0 if dropped is None else dropped.mod),
        )
        highest_dropped = None if dropped is None else parse_number(dropped)
        highest = max(parse_number(end) or 0, highest_dropped or 0)
        answer = await self._client.transact(
            unchanged, (wire.delete(end.key), wire.put(self._layout.dropped, b"%d" % highest))
        )
        return Damage(label, detail, repaired=answer.succeeded)

    def _report_unknown(self, key: bytes) -> Damage:
        """Report an unknown key. It is never removed, because another program may own it."""
        return Damage(describe_key(key), "is not a key of this store")
