"""The base class that builds a lease, a claim log and @reboot marks from ``get`` and ``swap``."""

import math
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import ClassVar, Final

from msgspec.json import encode
from msgspec.structs import replace

from cronstable.election.cas.layout import (
    COUNTERS,
    ENTRIES,
    LEASE,
    MARKS,
    Lease,
    LogCounters,
    Marks,
    StoredEntries,
    decode,
    decode_lease,
    locate_mark,
    locate_record,
    locate_start_keys,
)
from cronstable.election.rules.lease_state import LeaseTiming
from cronstable.model.clock import Seconds
from cronstable.model.lease import (
    Appended,
    Fenced,
    Full,
    Grant,
    Held,
    Holder,
    Observation,
    Seen,
    Span,
    StoreFull,
    StoreUnavailable,
    Taken,
    Unreadable,
    Vacant,
    Won,
)
from cronstable.plugin.errors import InvalidSettings, PluginError
lazy from cronstable.plugin.contract.host import Host

BATCH: Final = 48
"""Records per read or deletion. A transaction of Consul holds at most 64 operations."""
BATCHES_PER_TRIM: Final = 20
MAX_TRIES: Final = 16
KEPT_JOB_SETS: Final = 8
POLL_INTERVAL: Seconds = 0.3
STORE_TIME_MAX_AGE: Seconds = 60.0


class CasStore(ABC):
    """A ``LeaseStore``, ``ClaimLog``, ``RebootMarks`` and ``StartKeys`` for any store with compare-and-swap.

    Implement ``get`` and ``swap``. The other methods have defaults. Keys are short ASCII names such as ``lease``; add
    your own prefix for each election. Never let a key expire. Values of 256 KiB must fit.

    Calls can overlap, and each can be cancelled. List the driver's exceptions in ``errors`` to have them reported as
    ``StoreUnavailable``. Their text is logged. The constructor must not do I/O.
    """

    errors: ClassVar[tuple[type[Exception], ...]] = ()

    def __init__(self, host: Host, timing: LeaseTiming) -> None:
        self.host = host
        self.timing = timing
        self.__lease: bytes | None = None  # as last read or written; a guess that only a swap confirms
        self.__observed: Observation | None = None
        self.__highest_fence = 0
        self.__next_number: tuple[int, int] | None = None  # the fence, and the number after this handle's last append
        self.__read_ahead: dict[str, bytes] = {}
        self.__time_offset = 0.0
        self.__time_read_at = -math.inf
        self.__token = host.ids.token(8)
        self.__entry_writes = 0
        self.__entries_seen: dict[tuple[str, int], float] = {}

    # -- storage primitives -------------------------------------------------------------------------------------------

    @abstractmethod
    async def get(self, keys: Sequence[str]) -> Mapping[str, bytes]:
        """Return the values of those ``keys`` that exist, at most 50, from one up-to-date snapshot."""

    @abstractmethod
    async def swap(self, key: str, old: bytes | None, new: bytes, also: Mapping[str, bytes | None]) -> bool:
        """If ``key`` holds ``old``, store ``new`` and ``also`` in one atomic, durable write, and return True.

        Otherwise change nothing and return False. None means absent in ``old``, and delete in ``also``. ``also`` has at
        most 50 keys, which need no lock of their own. Raise if the outcome is unknown; do not send the write again.
        Raise ``StoreFull`` if the write does not fit. A full store should still accept a write whose ``also`` creates
        no record below ``log/``, so that the leader can renew and trim.
        """

    async def watch(self, key: str, known: bytes | None, timeout: Seconds) -> bytes | None:
        """Wait up to ``timeout`` seconds for ``key`` to differ from ``known``, and return its value, None if absent.

        Returning early is allowed. The value must come from the store, because it counts as contact. This is used
        only with ``LeaseTiming.with_watch``. The default polls; call it where notifications are unavailable.
        """
        await self.host.clock.sleep(min(timeout, POLL_INTERVAL))
        return (await self.get([key])).get(key)

    async def read_time(self) -> float:
        """Return the store's Unix time. The default, this node's time, suits a store on the same machine.

        It keeps a leader with a fast clock from trimming claims early. It never decides who leads.
        """
        return self.host.clock.now().wall

    async def check(self) -> None:
        """Raise if the settings do not work. A reload then keeps the running election. The default reads the lease."""
        await self.__get(LEASE)

    async def aclose(self) -> None:  # noqa: B027 - optional, so not abstract
        """Close all connections. See ``SupportsClose``."""

    async def run_blocking[T](self, call: Callable[[], T]) -> T:
        """Run a call of a blocking driver in a thread, for at most ``timing.op_timeout`` seconds."""
        return await self.host.threads.run(call, timeout=self.timing.op_timeout, lane=type(self).__module__)

    # -- LeaseStore ---------------------------------------------------------------------------------------------------

    async def acquire(self, me: Holder, ttl: Seconds, *, nonce: str, over: Seen | None = None) -> Observation:
        self.__observed = None
        for _ in range(MAX_TRIES):
            found = await self.__get(LEASE, COUNTERS)
            lease, current = self.__decode(found.get(LEASE))
            unchanged = over is not None and isinstance(current, Seen) and current.record.mark == over.record.mark
            if not (unchanged or (over is None and isinstance(current, Vacant))):
                return current
            before = lease or _decode_counters(found)
            # The Unix time keeps fences growing after the store has lost its data.
            fence = max(before.fence + 1, self.__highest_fence + 1, int(self.host.clock.now().wall))
            taken = Lease(1, fence, before.first, before.last, str(me), nonce, ttl)
            if await self.__write(found.get(LEASE), taken, _copy_counters(taken)):
                return Held(Grant(me, fence, nonce, ttl))
        raise _make_contention_error(LEASE)

    async def renew(self, grant: Grant, *, nonce: str) -> Observation:
        refusal = await self.__update_own(grant, lambda lease: replace(lease, nonce=nonce))
        return refusal or Held(Grant(grant.holder, grant.fence, nonce, grant.ttl))

    async def release(self, grant: Grant, returned: Sequence[str]) -> None:
        await self.__update_own(grant, lambda lease: replace(lease, holder=None, returned=tuple(returned)))

    async def observe(self) -> Observation:
        # After a failure or a cancellation, the next call reads without waiting.
        before = self.__observed
        self.__observed = None
        clock = self.host.clock
        end = clock.now().boot + self.timing.watch
        if before is None or not self.timing.watch:
            _, current = self.__decode((await self.__get(LEASE)).get(LEASE))
        else:
            # Ask the store at least once. Do not wait if another call has already read a changed lease.
            wait = self.timing.watch if self.__decode(self.__lease)[1] == before else 0.0
            current = await self.__watch_lease(wait)
            while current == before and (wait := end - clock.now().boot) > self.timing.poll:
                await clock.sleep(self.timing.poll)
                current = await self.__watch_lease(wait - self.timing.poll)
        self.__observed = current
        return current

    async def __watch_lease(self, wait: Seconds) -> Seen | Vacant | Unreadable:
        if wait < self.timing.poll:
            return self.__decode((await self.__get(LEASE)).get(LEASE))[1]
        self.__lease = await self.__call(self.watch(LEASE, self.__lease, wait))
        return self.__decode(self.__lease)[1]

    async def __update_own(self, grant: Grant, change: Callable[[Lease], Lease]) -> Observation | None:
        """Change the lease if ``grant`` owns it. Otherwise return its current state."""
        self.__observed = None
        for attempt in range(MAX_TRIES):
            guess = attempt == 0
            value = self.__lease if guess else (await self.__get(LEASE)).get(LEASE)
            lease, current = self.__decode(value)
            if lease is not None and isinstance(current, Seen) and grant.owns(current.record):
                if await self.__write(value, change(lease), {}):
                    return None
            elif not guess:
                return current
        raise _make_contention_error(LEASE)

    # -- ClaimLog -----------------------------------------------------------------------------------------------------

    async def append(self, grant: Grant, number: int, record: bytes) -> Appended:
        key = locate_record(number)
        previous = locate_record(number - 1)
        at = await self.__estimate_time()
        for attempt in range(MAX_TRIES):
            # Consecutive appends of one term need no read.
            guess = attempt == 0 and self.__next_number == (grant.fence, number)
            found = {} if guess else await self.__get(LEASE, key, previous)
            value = self.__lease if guess else found.get(LEASE)
            lease = self.__decode_term(value, grant)
            if guess and (lease is None or lease.last != number - 1):
                continue
            if lease is None:
                return Fenced()
            if key in found or number < lease.first:
                return Taken(found.get(key, b""))
            if lease.last < number - 1 and previous not in found:
                # The store has lost records that the caller has read. Appending would leave a gap.
                return Fenced()
            longer = replace(lease, first=lease.first or number, last=max(lease.last, number))
            try:
                if await self.__write(value, longer, {key: record, **_copy_counters(longer)}):
                    self.__next_number = (grant.fence, number + 1)
                    return Won(at)
            except StoreFull as error:
                return Full(at, str(error))
        raise _make_contention_error(LEASE)

    async def read(self, number: int) -> bytes | None:
        key = locate_record(number)
        if key not in self.__read_ahead:
            self.__read_ahead = dict(await self.__get(*map(locate_record, range(number, number + BATCH))))
        return self.__read_ahead.pop(key, None)

    async def span(self) -> Span:
        self.__read_ahead = {}
        self.__time_read_at = -math.inf
        found = await self.__get(LEASE, COUNTERS)
        counters = self.__decode(found.get(LEASE))[0] or _decode_counters(found)
        return Span(counters.first, counters.last, await self.__estimate_time())

    async def trim(self, grant: Grant, first: int) -> None:
        self.__read_ahead = {}
        for _ in range(BATCHES_PER_TRIM):
            value = self.__lease
            if self.__decode_term(value, grant) is None:
                value = (await self.__get(LEASE)).get(LEASE)
            lease = self.__decode_term(value, grant)
            if lease is None or not 0 < lease.first < min(first, lease.last + 1):
                return
            shorter = replace(lease, first=min(first, lease.last + 1, lease.first + BATCH))
            deleted = dict.fromkeys(map(locate_record, range(lease.first, shorter.first)))
            try:
                await self.__write(value, shorter, {**deleted, **_copy_counters(shorter)})
            except StoreFull:
                # A store that keeps old versions may have space for only one. The next append updates the counters.
                await self.__write(value, shorter, deleted)

    async def put_entry(self, entry: bytes) -> None:
        self.__entry_writes += 1
        await self.__update_entries({self.__token: (self.__entry_writes, entry)})

    async def entries(self) -> Sequence[bytes]:
        return await self.__update_entries({})

    async def __update_entries(self, own: Mapping[str, tuple[int, bytes]]) -> Sequence[bytes]:
        """Store ``own``, remove the entries that this handle has seen unchanged for one ttl, and return the rest."""
        for _ in range(MAX_TRIES):
            dead_before = self.host.clock.now().boot - self.timing.ttl
            value = (await self.__get(ENTRIES)).get(ENTRIES)
            stored = {} if value is None else decode(ENTRIES, value, StoredEntries).entries
            versions = [(token, count) for token, (count, _) in stored.items() if token != self.__token]
            boot = self.host.clock.now().boot
            seen = self.__entries_seen = {version: self.__entries_seen.get(version, boot) for version in versions}
            kept = {}
            for token, (count, entry) in {**stored, **own}.items():
                unchanged_since = seen.get((token, count), boot)
                if entry and unchanged_since > dead_before:
                    kept[token] = (count, entry)
            try:
                if kept != stored and not await self.__swap(ENTRIES, value, encode(StoredEntries(1, kept)), {}):
                    continue
            except StoreFull:
                # A leader must read the entries before it can trim. The dead ones can be removed later.
                if own:
                    raise
            return [entry for _, entry in kept.values()]
        raise _make_contention_error(ENTRIES)

    async def __estimate_time(self) -> float:
        clock = self.host.clock
        if clock.now().boot - self.__time_read_at >= STORE_TIME_MAX_AGE:
            time = await self.__call(self.read_time())
            self.__time_read_at = clock.now().boot
            self.__time_offset = time - self.__time_read_at
        return clock.now().boot + self.__time_offset

    # -- RebootMarks --------------------------------------------------------------------------------------------------

    async def reboot_marks(self, job_set_id: str) -> frozenset[str]:
        shards = [decode(key, value, Marks) for key, value in (await self.__get(*MARKS)).items()]
        return frozenset(job for shard in shards for job in shard.sets.get(job_set_id, ()))

    async def mark_reboot(self, grant: Grant, job_set_id: str, job: str, *, nonce: str) -> bool:
        key = locate_mark(job)
        for _ in range(MAX_TRIES):
            found = await self.__get(LEASE, key)
            lease = self.__decode_term(found.get(LEASE), grant)
            if lease is None:
                return False
            sets = decode(key, found[key], Marks).sets if key in found else {}
            jobs = sets.pop(job_set_id, {})
            if job in jobs:
                return jobs[job] == nonce
            kept = [*sets.items(), (job_set_id, {**jobs, job: nonce})][-KEPT_JOB_SETS:]
            if await self.__write(found[LEASE], lease, {key: encode(Marks(1, dict(kept)))}):
                return True
        raise _make_contention_error(LEASE)

    # -- StartKeys -----------------------------------------------------------------------------------------------------

    start_keys_limit = 32 * 1024

    async def read_start_keys(self, shard: int) -> bytes:
        key = locate_start_keys(shard)
        return (await self.__get(key)).get(key, b"")

    async def swap_start_keys(self, shard: int, before: bytes, after: bytes) -> bool:
        key = locate_start_keys(shard)
        # An empty shard is either an absent key or an empty value.
        for old in (before,) if before else (None, b""):
            if await self.__swap(key, old, after, {}):
                return True
        return False

    # -- access to the primitives -------------------------------------------------------------------------------------

    def __decode(self, value: bytes | None) -> tuple[Lease | None, Seen | Vacant | Unreadable]:
        lease, current = decode_lease(value)
        if lease is not None:
            self.__highest_fence = max(self.__highest_fence, lease.fence)
        return lease, current

    def __decode_term(self, value: bytes | None, grant: Grant) -> Lease | None:
        lease, _ = self.__decode(value)
        return lease if lease is not None and lease.is_term_of(grant) else None

    async def __get(self, *keys: str) -> Mapping[str, bytes]:
        found = await self.__call(self.get(keys))
        if LEASE in keys:
            self.__lease = found.get(LEASE)
        return found

    async def __write(self, old: bytes | None, lease: Lease, also: Mapping[str, bytes | None]) -> bool:
        """Swap the lease. Every fenced write goes through here, so one comparison orders them all."""
        new = encode(replace(lease, serial=lease.serial + 1))
        self.__lease = None
        swapped = await self.__swap(LEASE, old, new, also)
        if swapped:
            self.__lease = new
            self.__highest_fence = max(self.__highest_fence, lease.fence)
        return swapped

    async def __swap(self, key: str, old: bytes | None, new: bytes, also: Mapping[str, bytes | None]) -> bool:
        return await self.__call(self.swap(key, old, new, also), write=True)

    async def __call[T](self, call: Awaitable[T], *, write: bool = False) -> T:
        expected: tuple[type[Exception], ...] = (OSError, InvalidSettings, PluginError, *self.errors)
        try:
            return await call
        except StoreFull:
            raise
        except expected as error:
            fallback = "no answer in time" if isinstance(error, TimeoutError) else type(error).__name__
            raise StoreUnavailable(" ".join(str(error).split()) or fallback, ambiguous=write) from error


def _make_contention_error(key: str) -> StoreUnavailable:
    return StoreUnavailable(f"the key {key!r} keeps being changed by another writer")


def _decode_counters(found: Mapping[str, bytes]) -> LogCounters:
    return decode(COUNTERS, found[COUNTERS], LogCounters) if COUNTERS in found else LogCounters(1, 0, 0, 0)


def _copy_counters(lease: Lease) -> dict[str, bytes]:
    return {COUNTERS: encode(LogCounters(1, lease.fence, lease.first, lease.last))}
