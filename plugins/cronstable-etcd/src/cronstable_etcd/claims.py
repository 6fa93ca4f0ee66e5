"""The claim log: one immutable key per record, named by its number.

Each write is a transaction that checks the term, so a former holder cannot write. An append also checks that the key
``log-low`` is unchanged, so a trimmed number is never reused.
"""

from collections.abc import Callable
from typing import Final

from cronstable.api import Appended, Fenced, Full, Span, StoreUnavailable, Taken, Won, may_be_record
from cronstable_etcd import wire
from cronstable_etcd.client import Client
from cronstable_etcd.gateway import NoRoom
from cronstable_etcd.layout import describe_key
from cronstable_etcd.record import Keys, TermHandle
from cronstable_etcd.wire import KeyValue

DIGITS: Final = 12

TRIM_BATCH: Final = 1000
"""Maximum number of records that one trim removes."""

READ_AHEAD: Final = 64
"""Records fetched per request. A new holder must read the whole log before it can start a run."""

MAX_STRAYS: Final = 20
"""Maximum number of unknown keys that are ignored among the records. More are an error."""

MAX_TRIES: Final = 3
"""Maximum number of transactions per call. Only a trim from an earlier term can cause a retry."""


class ClaimKeys:
    """The claim records of one election. Methods raise ``StoreUnavailable``."""

    def __init__(self, keys: Keys, client: Client, warn: Callable[[str], None]) -> None:
        self._keys = keys
        self._client = client
        self._warn = warn
        self._warned: set[bytes] = set()
        self._low = (0, 0)
        """The last seen mod revision and value of ``log-low``, the lowest number not yet trimmed."""
        self._ahead: dict[int, bytes] = {}

    async def append(self, handle: TermHandle, number: int, data: bytes) -> Appended:
        """Create record ``number`` if it is the next one and the term of ``handle`` is current."""
        keys, key, previous = self._keys, self._make_key(number), self._make_key(number - 1)
        reads = (wire.get(key), wire.get(keys.low), wire.get(keys.leader), wire.get(previous))
        for _ in range(MAX_TRIES):
            if number < self._low[1] and number < await self._read_low():
                return Taken(b"")
            compare = [wire.compare_absent(key), *handle.compare_term(keys), wire.compare_mod(keys.low, self._low[0])]
            if self._has_predecessor(number):
                compare.append(wire.compare_present(previous))
            refusal = None
            try:
                answer = await self._client.transact(compare, (wire.put(key, data),), reads)
            except NoRoom as error:
                # The record may have been written despite the error. A read settles that.
                refusal, answer = str(error), await self._client.transact((), reads)
            if answer.succeeded and refusal is None:
                return Won(answer.at)
            existing, low, leader, predecessor = answer.entries
            self._remember_low(low)
            if not handle.matches(leader):
                return Fenced()
            if existing is not None:
                return Taken(existing.value)
            if predecessor is None and self._has_predecessor(number):
                # etcd has lost records that the caller has read. Appending would leave a gap.
                return Fenced()
            if refusal is not None:
                return Full(answer.at, refusal)
        raise self._build_conflict_error()

    async def read(self, number: int) -> bytes | None:
        """Return record ``number``, or None. The following records are immutable, so they are fetched and cached."""
        found = self._ahead.pop(number, None)
        if found is not None:
            return found
        answer = await self._client.transact(
            (), (wire.scan(self._make_key(number), self._make_key(number + READ_AHEAD)),)
        )
        self._ahead = {}
        for record in answer.found[0]:
            found_number = self._parse_number(record.key)
            if found_number is None:
                self._check_stray(record)
            else:
                self._ahead[found_number] = record.value
        return self._ahead.pop(number, None)

    async def read_span(self) -> Span:
        """Return the first and last record number, read at one revision."""
        self._ahead = {}
        # Keys that do not start with a digit cannot be records.
        start, end = self._keys.log + b"0", self._keys.log + b":"
        for _ in range(MAX_STRAYS):
            answer = await self._client.transact(
                (),
                (
                    wire.scan(start, end, limit=1, keys_only=True),
                    wire.scan(start, end, limit=1, keys_only=True, newest_first=True),
                    wire.get(self._keys.low),
                ),
            )
            first, last, low = answer.entries
            self._remember_low(low)
            lowest = self._low[1]
            if first is None or last is None:
                # All records were trimmed, and their numbers must not be reused.
                return Span(lowest, max(0, lowest - 1), answer.at)
            first_number, last_number = self._parse_number(first.key), self._parse_number(last.key)
            if first_number is not None and last_number is not None:
                # Restored keys may be numbered below `log-low`. Those numbers must not be reused either.
                return Span(max(lowest, first_number), max(lowest - 1, last_number), answer.at)
            if last_number is None:
                self._check_stray(await self._client.get(last.key))
                end = last.key
            else:
                self._check_stray(await self._client.get(first.key))
                start = first.key + b"\0"
        raise StoreUnavailable(f"too many keys below {describe_key(self._keys.log)} are not records: delete them")

    async def trim(self, handle: TermHandle, first: int) -> None:
        """Remove up to ``TRIM_BATCH`` of the oldest records below ``first``, if the term of ``handle`` is current."""
        keys = self._keys
        for _ in range(MAX_TRIES):
            mod, low = self._low
            upto = min(first, max(low, 1) + TRIM_BATCH)
            if upto <= low:
                return
            answer = await self._client.transact(
                (*handle.compare_term(keys), wire.compare_mod(keys.low, mod)),
                (wire.put(keys.low, b"%d" % upto), wire.delete_all(self._make_key(0), self._make_key(upto))),
                (wire.get(keys.low), wire.get(keys.leader)),
            )
            if answer.succeeded:
                self._low = answer.revision, upto
                return
            found, leader = answer.entries
            self._remember_low(found)
            if not handle.matches(leader):
                return
        raise self._build_conflict_error()

    # -- keys

    def _make_key(self, number: int) -> bytes:
        return self._keys.log + b"%0*d" % (DIGITS, number)

    def _has_predecessor(self, number: int) -> bool:
        """Return True if the record before ``number`` must exist, because it has not been trimmed."""
        return number > max(1, self._low[1])

    def _parse_number(self, key: bytes) -> int | None:
        digits = key.removeprefix(self._keys.log)
        return int(digits) if len(digits) == DIGITS and digits.isdigit() else None

    def _check_stray(self, stray: KeyValue | None) -> None:
        """Warn about a key with an unknown name. Raise if it may be a record: ignoring one could repeat a run."""
        if stray is None:
            return
        if may_be_record(stray.value):
            raise StoreUnavailable(
                f"{describe_key(stray.key)} may be a record of the claim log, but its name is unknown to this version: "
                "update this node if others run a newer version, else delete the key"
            )
        if stray.key not in self._warned and len(self._warned) < MAX_STRAYS:
            self._warned.add(stray.key)
            self._warn(f"{describe_key(stray.key)} is not a record of the claim log and is ignored: delete the key")

    async def _read_low(self) -> int:
        self._remember_low(await self._client.get(self._keys.low))
        return self._low[1]

    def _remember_low(self, found: KeyValue | None) -> None:
        if found is None:
            self._low = (0, 0)
        elif not found.value.isdigit():
            raise StoreUnavailable(
                f"{describe_key(self._keys.low)} is damaged: put the number of the lowest record below "
                f"{describe_key(self._keys.log)} there"
            )
        else:
            self._low = found.mod, int(found.value)

    def _build_conflict_error(self) -> StoreUnavailable:
        return StoreUnavailable(f"{describe_key(self._keys.low)} keeps being changed by another writer")
