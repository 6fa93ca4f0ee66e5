"""The daemon's client for the state store.

It keeps a slow, hung, full or missing store from delaying the schedule. Writes are queued, and reads have a timeout.
After a failure, the client reopens the store with backoff. Calls fail at once until that succeeds.
"""

import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from itertools import chain
from types import MappingProxyType
from typing import Final, Literal

import anyio
from attrs import define
from msgspec import Struct

from cronstable.config.model import StateConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import Json
from cronstable.model.lease import StoreUnavailable
from cronstable.plugin.contract.host import Host, StateStatus
from cronstable.plugin.contract.lease_store import LeaseStore
from cronstable.plugin.contract.state_store import (
    HasBatches,
    HasBulkCalls,
    HasLockCounts,
    HasReserve,
    HasWarning,
    RecordsUnreadable,
    StateStore,
    StoredRecord,
    StoreInfo,
    Topology,
)
from cronstable.plugin.contract.system import Rng
from cronstable.plugin.errors import InvalidSettings
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.state.bulk_calls import BulkCaller
from cronstable_daemon.engine.state.history_cache import HistoryCache, NamedRows
from cronstable_daemon.engine.state.queue_writer import WORKERS, WRITE_TRIES, NoAnswer, QueueWriter
from cronstable_daemon.engine.state.rate_limit import OperationCounter, Throttle
from cronstable_daemon.engine.state.reserve import Reserve
from cronstable_daemon.engine.state.rules.late_rows import has_newest
from cronstable_daemon.engine.state.rules.records import MAX_RECORD_BYTES, WriteKind, decode, encode
from cronstable_daemon.engine.state.write_queue import BeforeTrim, Write, WriteQueue

CALL_TIMEOUT: Final[Seconds] = 10.0
"""The timeout of one store call."""
FLUSH_TIMEOUT: Final[Seconds] = 5.0
"""How long queued writes may take when the daemon stops or a reload replaces the store."""
CLOSE_TIMEOUT: Final[Seconds] = 3.0
WRITE_OPERATIONS: Final = ("append", "put")
FIRST_RETRY_DELAY: Final[Seconds] = 1.0
MAX_RETRY_DELAY: Final[Seconds] = 15.0
WARNING_INTERVAL: Final[Seconds] = 30.0

type MakeStore = Callable[[StateConfig, Host], StateStore]


class Newest(Struct, frozen=True):
    """The newest record of a stream, or None if the stream is empty."""

    record: Mapping[str, Json] | None


class Stored(Struct, frozen=True):
    """A stored document. An update must pass its ``version``."""

    data: Mapping[str, Json]
    version: str


class Absent(Struct, frozen=True):
    """There is no such document."""


class Conflict(Struct, frozen=True):
    """The document had another version than expected, so nothing was written."""


class Unavailable(Struct, frozen=True):
    """The store did not answer. A write may have taken effect anyway, or may do so later."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class StateClient:
    """Queues, throttles and times out calls to the state store, if one is configured. Only ``call`` raises."""

    _make: MakeStore
    _node_reserve: HasReserve | None
    _host: Host
    _clock: Clock
    _rng: Rng
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._queue = WriteQueue()
        self._throttle = Throttle(self._clock)
        self._histories = HistoryCache(self._read_named, self._clock)
        self._bulk = BulkCaller(self)
        self._operations = OperationCounter()
        self._dropped: Counter[str] = Counter()
        self._changed = anyio.Event()
        self._opened = anyio.Event()
        self._failed = anyio.Event()
        self._tried = anyio.Event()
        self._reopen_now = EventWakeup()
        self._store: StateStore | None = None
        self._locking: HasLockCounts | None = None  # the store that is or was open, if it counts its locks
        self._reserve: Reserve | None = None
        self._overflowed: set[str] = set()  # the streams whose last write found the queue full
        self._has_batches = False
        self._has_bulk_calls = False
        self._healthy = False
        self._write_error: str | None = None
        self._store_warning: str | None = None
        self._warned: set[str] = set()
        self.policy: StateConfig | None = None
        self.info: StoreInfo | None = None
        self.error: str | None = None
        self.generation = 0
        self.opened_at = 0.0  # the boot time at which the store was last opened or reopened

    # -- status -------------------------------------------------------------------------------------------------------

    @property
    def configured(self) -> bool:
        """True if the daemon has a state store, which may be the default one."""
        return self.policy is not None

    @property
    def shared(self) -> bool:
        """True if all nodes use the same store."""
        return self.info is not None and self.info.topology is Topology.SHARED

    @property
    def is_lasting(self) -> bool:
        """True if the store has been opened, and its data outlives this daemon."""
        return self.info is not None and self.info.topology is not Topology.PROCESS

    @property
    def fail_closed(self) -> bool:
        """True if ``onStoreUnavailable`` is ``fail-closed``."""
        return self.policy is not None and self.policy.fail_closed

    @property
    def dropped(self) -> Mapping[str, int]:
        """The number of dropped writes by kind, since the daemon started."""
        return MappingProxyType(self._dropped)

    def status(self) -> StateStatus | None:
        """Return the store's health and counters, or None without a store."""
        if self.policy is None:
            return None
        return StateStatus(
            backend=self.policy.backend.name,
            info=self.info,
            error=self.error,
            write_error=self._write_error,
            warning=self._store_warning,
            max_runs_per_job=self.policy.max_runs_per_job,
            fail_closed=self.policy.fail_closed,
            is_default=self.policy.is_default,
            pending=len(self._queue),
            dropped=MappingProxyType(dict(self._dropped)),
            operations=self._operations.counts(),
            throttled=self._throttle.throttled,
            throttle_wait=self._throttle.waited,
            workers=WORKERS,
            inflight=self._operations.inflight,
            peak=self._operations.peak,
            locks=None if self._locking is None else self._locking.locks(),
        )

    # -- writing ------------------------------------------------------------------------------------------------------

    def write(self, kind: WriteKind, stream: str, data: Mapping[str, Json], *, keep: int | None = None) -> Write | None:
        """Queue a record, or return None if it is dropped. The records of one stream are written in order."""
        return None if self.policy is None else self._enqueue(kind, stream, data, keep, urgent=False)

    async def append(
        self,
        kind: WriteKind,
        stream: str,
        data: Mapping[str, Json],
        *,
        keep: int | None = None,
        before_trim: BeforeTrim | None = None,
    ) -> bool:
        """Append a record. Return True once it is durable. After False, it is up to the caller to try again."""
        # Behind a write that the store keeps refusing, the caller's tries would pile up.
        if self._store is None or self._queue.count_tries(stream) >= WRITE_TRIES:
            return False
        if (write := self._enqueue(kind, stream, data, keep, urgent=True)) is None:
            return False
        write.before_trim = before_trim
        with anyio.move_on_after(CALL_TIMEOUT):
            await write.over.wait()
        return write.is_stored

    def _enqueue(
        self, kind: WriteKind, stream: str, data: Mapping[str, Json], keep: int | None, *, urgent: bool
    ) -> Write | None:
        try:
            raw = encode(data)
        except ValueError as error:
            self._drop(kind, f"{stream}: {error}")
            return None
        if len(raw) > MAX_RECORD_BYTES:
            self._drop(kind, f"{stream}: a record of {len(raw)} bytes is too long")
            return None
        write = Write(kind, stream, raw, keep, is_urgent=urgent)
        if not self._queue.add(write):
            self._drop(kind, f"{len(self._queue)} writes are already queued")
            self._overflowed.add(stream)
            return None
        self._overflowed.discard(stream)
        if self._reserve is not None and self._is_failing():
            self._reserve.wake()
        return write

    @property
    def takes_batches(self) -> bool:
        """True if writes may share a call now. ``maxOpsPerSecond`` rules that out, because it counts each write."""
        return self._store is not None and self._has_batches and self._healthy and not self._throttle.rate

    @property
    def takes_bulk_calls(self) -> bool:
        """Like ``takes_batches``, for reads and documents."""
        return self._store is not None and self._has_bulk_calls and self._healthy and not self._throttle.rate

    async def wait_writable(self, *, is_probe: bool) -> None:
        """Wait for an open store. Until a new or reopened one has answered, only the probe may write."""
        while self._store is None or not (is_probe or self._healthy):
            await self._opened.wait()

    def has_writes_from_reserve(self, stream: str) -> bool:
        """Return True if this daemon has appended writes that an earlier one has left. No node has heard of those."""
        return self._reserve is not None and stream in self._reserve.restored

    def count_dropped(self, write: Write) -> None:
        """Count and log a write that is not tried again."""
        self._drop(write.kind, f"{write.stream}: {self.error}")

    def _drop(self, kind: WriteKind, why: str) -> None:
        self._dropped[kind.value] += 1
        self._warn_once(kind.value, f"a write of kind {kind} is dropped: {why}")

    def _warn_once(self, topic: str, text: str) -> None:
        """Log a warning once per topic until the store recovers."""
        if topic not in self._warned:
            self._warned.add(topic)
            self._log.warning("state: %s", text)

    # -- reading ------------------------------------------------------------------------------------------------------

    @property
    def is_open(self) -> bool:
        """True if the store accepts calls. A single stream may still be unreadable."""
        return self._store is not None

    async def read(
        self, stream: str, *, limit: int | None = None, gaps: bool = False
    ) -> Sequence[Mapping[str, Json]] | None:
        """Return the newest ``limit`` records, oldest first, or None if the store did not answer.

        Records that are damaged or have a newer format are quarantined and omitted. A temporarily unreadable record
        fails the whole read, unless ``gaps`` is set and other records are readable.

        A history is read further if late rows may hide newer ones, so it can return more than ``limit`` records.
        """
        self._histories.drop_expired()
        if not limit or not stream.startswith("runs/"):
            return await self._read_last(stream, limit, gaps=gaps)
        depth = limit
        while (records := await self._read_last(stream, depth, gaps=gaps)) is not None:
            if len(records) < depth or has_newest(records, limit):
                return records
            depth *= 2
        return None

    async def _read_last(self, stream: str, limit: int | None, *, gaps: bool) -> Sequence[Mapping[str, Json]] | None:
        if stream.startswith("runs/") and limit and not gaps:
            return await self._histories.read(stream, limit)
        found = await self._read_named(stream, limit, "", gaps=gaps)
        return None if found is None else [*found.values()]

    async def _read_named(self, stream: str, limit: int | None, after: str, *, gaps: bool = False) -> NamedRows | None:
        found = await self._read_records(stream, limit, after, gaps=gaps)
        if found is None:
            return None
        rows = {}
        for record in found:
            data = await self._decode_record(stream, record)
            if data is not None:
                rows[record.name] = data
        return rows

    async def read_after(self, stream: str, after: str, limit: int) -> Sequence[tuple[str, object]] | None:
        """Return (name, data) for the newest readable records named above ``after``, or None without an answer."""
        found = await self._read_records(stream, limit, after, gaps=True)
        return None if found is None else [(record.name, decode(record.data)) for record in found]

    async def _read_records(
        self, stream: str, limit: int | None, after: str, *, gaps: bool
    ) -> Sequence[StoredRecord] | None:
        try:
            return await self._bulk.read(stream, limit, after)
        except NoAnswer as error:
            return error.readable if gaps and error.readable else None

    async def _decode_record(self, stream: str, record: StoredRecord) -> Mapping[str, Json] | None:
        data = decode(record.data)
        if data is None:
            self._log.warning("state: record %s of %s cannot be read and is put aside", record.name, stream)
            with suppress(NoAnswer):
                await self.call("put_aside", lambda store: store.put_aside(stream, record.name))
        return data

    async def newest(self, stream: str, *, gaps: bool = False) -> Newest | None:
        """Return the newest valid record, or None if the store did not answer. See ``read`` for ``gaps``."""
        if (found := await self._read_records(stream, 1, "", gaps=gaps)) is None:
            return None
        if not found:
            return Newest(None)
        if (data := await self._decode_record(stream, found[-1])) is not None:
            return Newest(data)
        # The newest record is damaged, so look for the last valid one.
        valid = await self.read(stream, gaps=gaps)
        if valid is None:
            return None
        return Newest(valid[-1] if valid else None)

    async def streams(self, prefix: str = "") -> Sequence[str] | None:
        """Return the sorted stream names, or None if the store did not answer."""
        try:
            return await self.call("list", lambda store: store.streams(prefix))
        except NoAnswer:
            return None

    async def names(self, kind: Literal["streams", "documents"], prefix: str = "") -> Sequence[str] | None:
        """Return the sorted names of streams or documents, or None if the store did not answer."""
        if kind == "streams":
            return await self.streams(prefix)
        try:
            return await self.call("list", lambda store: store.documents(prefix))
        except NoAnswer:
            return None

    async def trim(self, stream: str, keep: int) -> bool:
        """Drop all but the newest ``keep`` records of a stream. Return True if the store answered."""
        try:
            await self.call("trim", lambda store: store.trim(stream, keep))
        except NoAnswer:
            return False
        return True

    async def get(self, document: str) -> Stored | Absent | Unavailable:
        """Read a document. A damaged one counts as unavailable, so that it is not overwritten."""
        try:
            found = await self._bulk.get(document)
        except NoAnswer:
            return Unavailable()
        if found is None:
            return Absent()
        if (data := decode(found.data)) is None:
            self._warn_once(f"document {document}", f"document {document} cannot be read")
            return Unavailable()
        return Stored(data, found.version)

    async def put(self, document: str, data: Mapping[str, Json], expect: str | None) -> Stored | Conflict | Unavailable:
        """Write a document if its version is ``expect``. Pass None to create it."""
        try:
            raw = encode(data)
            written = await self._bulk.put(document, raw, expect)
        except ValueError as error:
            self._warn_once(f"document {document}", f"document {document} cannot be written: {error}")
            return Unavailable()
        except NoAnswer:
            return Unavailable()
        return Conflict() if written is None else Stored(data, written.version)

    async def delete(self, document: str, expect: str) -> Absent | Conflict | Unavailable:
        """Remove a document if its version is ``expect``."""
        try:
            removed = await self.call("delete", lambda store: store.delete(document, expect))
        except NoAnswer:
            return Unavailable()
        return Absent() if removed else Conflict()

    def lease(self, name: str) -> LeaseStore | None:
        """Return the named lease, or None while the store is not open. Lease calls are never throttled."""
        return self._store.lease(name) if self._store is not None else None

    async def call[T](self, op: str, call: Callable[[StateStore], Awaitable[T]], *, reopens: bool = True) -> T:
        """Make one store call with throttling and a timeout. Raise ``NoAnswer`` if it fails.

        Without ``reopens``, a refusal or a timeout leaves the store open.
        """
        store = self._store
        if store is None:
            raise NoAnswer
        failed = True
        started_at = self._clock.now().boot
        self._operations.begin()
        try:
            with anyio.fail_after(CALL_TIMEOUT):
                await self._throttle.wait()
                started_at = self._clock.now().boot
                answer = await call(store)
            failed = False
            self._mark_healthy(store, wrote=op in WRITE_OPERATIONS)
            return answer
        except RecordsUnreadable as error:
            self._warn_once(f"records {error}", str(error))
            raise NoAnswer(error.readable) from None
        except (StoreUnavailable, InvalidSettings) as error:  # The second is a secret that cannot be read now.
            if not reopens:
                raise NoAnswer from None
            self._mark_failed(store, op, str(error))
        except TimeoutError:
            if reopens:
                self._mark_failed(store, op, f"no answer to {op} within {CALL_TIMEOUT:g} s")
        except anyio.get_cancelled_exc_class():
            failed = False
            raise
        except Exception as error:  # noqa: BLE001 - a plugin's store may cost records, never the daemon
            self._log.exception("state: unexpected store error in %s", op)
            self._mark_failed(store, op, type(error).__name__)
        finally:
            self._operations.end(op, self._clock.now().boot - started_at, failed=failed)
        raise NoAnswer

    def _is_failing(self) -> bool:
        return self._store is None or self._write_error is not None

    def _mark_healthy(self, store: StateStore, *, wrote: bool) -> None:
        """Enable concurrent writes after a store's first answer. After a failed write, only a write counts."""
        if store is self._store and not self._healthy and (wrote or self._write_error is None):
            self._healthy = True
            self._write_error = None
            self._wake_waiters()
            if self._warned:
                self._log.info("state: the store answers again")
                self._warned.clear()

    def _mark_failed(self, store: StateStore, op: str, error: str) -> None:
        if store is self._store:
            if op in WRITE_OPERATIONS:
                self._write_error = error
            self._store = None
            self.error = error
            self._warn_once("store", f"the store failed: {error}")
            self._failed.set()
            if self._reserve is not None:
                self._reserve.wake()

    # -- the life of the store ----------------------------------------------------------------------------------------

    def configure(self, policy: StateConfig | None) -> None:
        """Apply a ``state`` section. A changed section opens a new store."""
        if policy != self.policy:
            self.policy = policy
            self._throttle.rate = policy.max_ops_per_second if policy is not None else 0.0
            self._warned.clear()
            self._changed.set()

    async def wait_first_open(self, within: Seconds) -> bool:
        """Wait for at most ``within`` seconds for the first attempt to open the store. Return True if it is open."""
        with anyio.move_on_after(within):
            while self.policy is not None and self._store is None and self.error is None:
                await self._tried.wait()
        return self._store is not None

    async def wait_open(self, after: int = 0) -> int:
        """Wait for an open store whose generation is above ``after``. Each new store gets the next generation."""
        while self._store is None or self.generation <= after:
            await self._opened.wait()
        return self.generation

    async def run(self) -> None:
        """Keep the configured store open and write the queued records, until cancelled."""
        while True:
            policy = self.policy
            changed = self._changed = anyio.Event()
            self.info = self.error = self._store_warning = None
            if policy is None:
                await changed.wait()
                continue
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(self._serve, policy)
                await changed.wait()
                await self.flush()
                tasks.cancel_scope.cancel()
            if (reserve := self._reserve) is not None:
                self._reserve = None
                await reserve.save(lambda write: False)  # The next store gets the queued writes.

    def wake(self) -> None:
        """Reopen a failed store now. A change in the cluster often means that the network is back."""
        self._reopen_now.set()

    async def flush(self, within: Seconds = FLUSH_TIMEOUT) -> None:
        """Wait for the queued writes. A failed store is reopened at once, as the operator may have just fixed it."""
        with anyio.move_on_after(within, shield=True):
            if self._store is None and len(self._queue):
                tried = self._tried
                self._reopen_now.set()
                await tried.wait()
            if self._store is not None:
                await self._queue.wait_empty()

    async def secure(self, kind: WriteKind) -> None:
        """Wait until a crash would lose none of the queued writes of a kind. This has no timeout."""
        if len(self._queue) > 1 and self._reserve is not None and not self.shared:
            # A directory syncs a file for each record, so one copy of them all is much quicker.
            await self._reserve.add(kind)
        saved = frozenset() if self._reserve is None else self._reserve.saved
        for write in list(chain.from_iterable(self._queue.list_streams())):
            if write.kind is kind and write not in saved:
                self._queue.hurry.set()
                await write.over.wait()

    async def list_lost_streams(self) -> set[str]:
        """Flush the queue, and return the streams whose newest write would be lost if the daemon exited now."""
        saved = await self._flush_or_save()
        if self._reserve is not None and not self._reserve.is_in_store:
            saved = frozenset()  # The next daemon may be another node's.
        newest = (writes[-1] for writes in self._queue.list_streams())
        return self._overflowed | {write.stream for write in newest if write not in saved}

    async def _flush_or_save(self) -> frozenset[Write]:
        """Flush the queue, and return the remaining writes that the reserve has."""
        await self.flush()
        if (reserve := self._reserve) is None:
            return frozenset()
        await reserve.save(lambda write: True)
        return frozenset(write for write in reserve.saved if not write.over.is_set())

    async def finish(self) -> None:
        """Flush the queue at shutdown, and log how many writes are lost."""
        if saved := await self._flush_or_save():
            self._log.warning("state: writes that wait in the reserve for the next daemon: %d", len(saved))
        if count := len(self._queue) - len(saved):
            lost, them = ("1 write is", "it") if count == 1 else (f"{count} writes are", "them")
            self._log.warning("state: %s lost: the store did not accept %s in time", lost, them)

    async def _serve(self, policy: StateConfig) -> None:
        """Create and open one store, and reopen it with backoff after each failure, until cancelled."""
        store: StateStore | None = None
        pause = FIRST_RETRY_DELAY
        try:
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(QueueWriter(queue=self._queue, connection=self, clock=self._clock).run)
                tasks.start_soon(self._bulk.run)
                fresh = True  # The store has never been open.
                while True:
                    if store is None and (store := self._create_store(policy)) is not None:
                        self._reserve = Reserve(
                            store=store,
                            node_reserve=self._node_reserve,
                            queue=self._queue,
                            clock=self._clock,
                            log=self._log,
                        )
                        tasks.start_soon(self._reserve.run, self._is_failing)
                    if store is not None and await self._open(store, fresh=fresh):
                        if fresh and isinstance(store, HasWarning):
                            tasks.start_soon(self._poll_warning, store)
                        fresh = False
                        await self._failed.wait()
                        if self._healthy:  # A store that opens and then fails each call keeps its backoff.
                            pause = FIRST_RETRY_DELAY
                    self._reopen_now.clear()
                    await self._reopen_now.wait(pause * (0.75 + self._rng.random() / 2))
                    pause = min(2 * pause, MAX_RETRY_DELAY)
        finally:
            self._store = None
            if store is not None:
                await self._close(store)

    async def _poll_warning(self, store: HasWarning) -> None:
        """Keep the store's warning current. A failed check does not count as a failure of the store."""
        while True:
            await self.wait_open()
            try:
                with suppress(StoreUnavailable, InvalidSettings), anyio.move_on_after(CALL_TIMEOUT):
                    warning = await store.find_warning()
                    if warning and not self._store_warning:
                        self._log.warning("state: %s", warning)
                    self._store_warning = warning
            except Exception:  # noqa: BLE001 - the store comes from a plugin
                self._log.exception("state: unexpected store error in find_warning, which is not called again")
                self._store_warning = None
                return
            await self._clock.sleep(WARNING_INTERVAL)

    def _create_store(self, policy: StateConfig) -> StateStore | None:
        try:
            return self._make(policy, self._host)
        except Exception as error:  # noqa: BLE001 - the factory comes from a plugin
            self._log.exception("state: the store %s cannot be created", policy.backend.name)
            self._record_open_error(f"the factory failed: {type(error).__name__}")
            return None

    async def _open(self, store: StateStore, *, fresh: bool) -> bool:
        try:
            with anyio.fail_after(CALL_TIMEOUT):
                info = await store.open()
            if fresh and self._reserve is not None:
                await self._reserve.restore()
        except (StoreUnavailable, InvalidSettings) as error:
            return self._record_open_error(str(error))
        except TimeoutError:
            return self._record_open_error(f"it did not open within {CALL_TIMEOUT:g} s")
        except Exception as error:  # noqa: BLE001 - the store comes from a plugin
            self._log.exception("state: unexpected store error in open")
            return self._record_open_error(type(error).__name__)
        if fresh:
            self.generation += 1
            self._write_error = None
            self._log.info("state: %s at %s, %s", info.backend, info.location, info.topology)
            self._warned.clear()
        self._healthy = False
        self.info = info
        self.error = None
        self.opened_at = self._clock.now().boot
        self._failed = anyio.Event()
        self._store = store
        self._has_batches = isinstance(store, HasBatches)
        self._has_bulk_calls = isinstance(store, HasBulkCalls)
        self._locking = store if isinstance(store, HasLockCounts) else None
        self._wake_waiters()
        return True

    def _record_open_error(self, error: str) -> bool:
        self.error = error
        self._warn_once("store", f"the store cannot be opened, retrying: {error}")
        self._wake_waiters(opened=False)
        return False

    def _wake_waiters(self, *, opened: bool = True) -> None:
        tried, self._tried = self._tried, anyio.Event()
        tried.set()
        if self._reserve is not None:
            self._reserve.wake()
        if opened:
            waited, self._opened = self._opened, anyio.Event()
            waited.set()

    async def _close(self, store: StateStore) -> None:
        try:
            with anyio.move_on_after(CLOSE_TIMEOUT, shield=True):
                await store.aclose()
        except Exception:  # noqa: BLE001 - the store comes from a plugin
            self._log.exception("state: unexpected store error in aclose")
