"""Ports of ``CasStore`` with one deliberate bug each. The project's tests check that the kit catches them all."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from types import MappingProxyType
from typing import Final

import anyio

from cronstable.leadership import CasStore, LeaseTiming
from cronstable.plugin.contract.host import Host

type _Values = Mapping[str, bytes | None]
type _Transact = Callable[[_Values, _Values, Sequence[str]], Awaitable[dict[str, bytes] | None]]


class TransactionStore(CasStore):
    """The correct store. ``transact(expected, changes, keys)`` is one atomic request to a server.

    It returns None unless the server holds ``expected``. Otherwise it applies ``changes``, and reads ``keys``.
    """

    def __init__(self, host: Host, transact: _Transact) -> None:
        super().__init__(host, LeaseTiming.for_ttl(15))
        self._transact = transact
        self._remembered: dict[str, bytes] = {}

    async def get(self, keys: Sequence[str]) -> Mapping[str, bytes]:
        return await self._read(keys)

    async def swap(self, key: str, old: bytes | None, new: bytes, also: _Values) -> bool:
        return await self._write({key: old}, {key: new, **also})

    async def _read(self, keys: Sequence[str]) -> dict[str, bytes]:
        return await self._transact({}, {}, keys) or {}

    async def _write(self, expected: _Values, changes: _Values) -> bool:
        return await self._transact(expected, changes, ()) is not None


class WritesAlsoAfterwards(TransactionStore):
    """Deliberate bug: it swaps one key, and then writes ``also`` separately."""

    async def swap(self, key: str, old: bytes | None, new: bytes, also: _Values) -> bool:
        return await self._write({key: old}, {key: new}) and await self._write({}, also)


class ShieldsTwoWrites(TransactionStore):
    """Deliberate bug: it writes ``also`` separately, and only keeps a cancellation from coming in between."""

    async def swap(self, key: str, old: bytes | None, new: bytes, also: _Values) -> bool:
        is_swapped = False
        with anyio.CancelScope(shield=True):
            is_swapped = await self._write({key: old}, {key: new})
            if is_swapped:
                await self._write({}, also)
        return is_swapped


class WritesAlsoFirst(TransactionStore):
    """Deliberate bug: it writes ``also`` if the key holds ``old``, and then swaps the key separately."""

    async def swap(self, key: str, old: bytes | None, new: bytes, also: _Values) -> bool:
        return await self._write({key: old}, also) and await self._write({key: old}, {key: new})


class DeletesAfterwards(TransactionStore):
    """Deliberate bug: the deletions of ``also`` are a second request."""

    async def swap(self, key: str, old: bytes | None, new: bytes, also: _Values) -> bool:
        written = {name: value for name, value in also.items() if value is not None}
        deleted = dict.fromkeys(also.keys() - written.keys())
        return await super().swap(key, old, new, written) and await self._write({}, deleted)


class WritesAlsoAnyway(TransactionStore):
    """Deliberate bug: it writes ``also`` although the comparison has failed."""

    async def swap(self, key: str, old: bytes | None, new: bytes, also: _Values) -> bool:
        is_swapped = await super().swap(key, old, new, also)
        if not is_swapped:
            await self._write({}, also)
        return is_swapped


class IgnoresDeletions(TransactionStore):
    """Deliberate bug: None in ``also`` leaves the key as it is."""

    async def swap(self, key: str, old: bytes | None, new: bytes, also: _Values) -> bool:
        return await super().swap(key, old, new, {name: value for name, value in also.items() if value is not None})


class ComparesAndThenWrites(TransactionStore):
    """Deliberate bug: another swap can come between the comparison and the write."""

    async def swap(self, key: str, old: bytes | None, new: bytes, also: _Values) -> bool:
        return await self._write({key: old}, {}) and await self._write({}, {key: new, **also})


class TakesNoneForAnything(TransactionStore):
    """Deliberate bug: None in ``old`` also matches a key that exists."""

    async def swap(self, key: str, old: bytes | None, new: bytes, also: _Values) -> bool:
        return await self._write({} if old is None else {key: old}, {key: new, **also})


class RepeatsVersions(TransactionStore):
    """Deliberate bug: it compares a version that it remembers, and a deleted key starts again at version 1."""

    async def get(self, keys: Sequence[str]) -> Mapping[str, bytes]:
        names = [*keys, *(f"{key}@" for key in keys)]
        found = await self._read(names)
        self._remembered = found
        return {key: found[key] for key in keys if key in found}

    async def swap(self, key: str, old: bytes | None, new: bytes, also: _Values) -> bool:
        if old is None or self._remembered.get(key) != old:
            await self.get([key])
        seen, self._remembered = self._remembered, {}
        if seen.get(key) != old:
            return False
        version = seen.get(f"{key}@")
        versions = {f"{name}@": None for name in also} | {f"{key}@": b"%d" % (int(version or 0) + 1)}
        return await self._write({f"{key}@": version}, {key: new, **also, **versions})


class ReadsKeyByKey(TransactionStore):
    """Deliberate bug: ``get`` makes one request for each key."""

    async def get(self, keys: Sequence[str]) -> Mapping[str, bytes]:
        found = {}
        for key in keys:
            found.update(await self._read([key]))
        return found


class ReadsFromACache(TransactionStore):
    """Deliberate bug: ``get`` repeats a value that this handle has read before."""

    async def get(self, keys: Sequence[str]) -> Mapping[str, bytes]:
        found = await self._read(keys)
        return {key: self._remembered.setdefault(key, value) for key, value in found.items()}


class SaysFalseForAnError(TransactionStore):
    """Deliberate bug: a swap whose answer is lost returns False."""

    async def swap(self, key: str, old: bytes | None, new: bytes, also: _Values) -> bool:
        try:
            return await super().swap(key, old, new, also)
        except OSError:
            return False


class SendsAgain(TransactionStore):
    """Deliberate bug: a swap whose answer is lost is sent again, and then fails its own comparison."""

    async def swap(self, key: str, old: bytes | None, new: bytes, also: _Values) -> bool:
        try:
            return await super().swap(key, old, new, also)
        except OSError:
            return await super().swap(key, old, new, also)


class LocksWithAKey(TransactionStore):
    """Deliberate bug: a swap holds a key as its lock, and only the same client ever deletes that key."""

    async def swap(self, key: str, old: bytes | None, new: bytes, also: _Values) -> bool:
        lock = f"{key}.lock"
        if not await self._write({lock: None}, {lock: b"held"}):
            return False
        try:
            return await super().swap(key, old, new, also)
        finally:
            await self._write({}, {lock: None})


class UnlocksOnlyInClose(TransactionStore):
    """Deliberate bug: a swap that is interrupted keeps its lock until the handle is closed."""

    _lock: str | None = None

    async def swap(self, key: str, old: bytes | None, new: bytes, also: _Values) -> bool:
        self._lock = lock = f"{key}.lock"
        is_swapped = await self._write({lock: None, key: old}, {lock: b"held"})
        if is_swapped:
            await self._write({}, {key: new, **also, lock: None})
        self._lock = None
        return is_swapped

    async def aclose(self) -> None:
        if self._lock is not None:
            await self._write({}, {self._lock: None})


PLANTED_CAS_BUGS: Final = MappingProxyType({cls.__name__: cls for cls in TransactionStore.__subclasses__()})
"""The faulty stores that ``LeaseStoreContract`` must catch in its tests of ``get`` and ``swap``, by name."""
