"""Reads and appends the retry records of each job in the state store."""

import logging
from collections.abc import Callable, Generator, Sequence
from functools import partial
from typing import Final, assert_never

import anyio
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock
from cronstable.model.job import Job
from cronstable.plugin.contract.system import Ids
from cronstable_daemon.engine.retry.rules.ownership import (
    LOCK_TTL,
    REQUEST_TIMEOUT,
    LockRequest,
    LockResult,
    ReadTail,
    StoreAnswer,
    StoreRequest,
    Tail,
    UnlockRequest,
    WriteRequest,
    WriteResult,
    copy_for_trim,
)
from cronstable_daemon.engine.retry.rules.records import (
    OpenRecord,
    PlannedAttempt,
    RetryRecord,
    Settled,
    SettleReason,
    decode,
    encode,
    get_writer,
    round_to_microseconds,
)
from cronstable_daemon.engine.retry.rules.trimming import plan_trim
from cronstable_daemon.engine.scope import JobScopes, OtherRetry
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.locks import Busy, Lock, StoreLeases
from cronstable_daemon.engine.state.rules.records import RECORDS_KEPT, WriteKind, make_stream_name

SHARED_RECORDS_KEPT: Final = 64
"""The number of records kept for a job that runs on every node. All nodes write to the same stream."""
MOVABLE_RECORDS_KEPT: Final = 32
"""The number of records kept for a job whose retries can move. A late write must still find its attempt's end."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class RetryLog:
    """The streams ``retries/<job>`` in the state store. It also runs the operations of ``rules/ownership.py``."""

    _loaded: LoadedConfig
    state: StateClient
    _cluster: ClusterManager
    _scopes: JobScopes
    _clock: Clock
    _ids: Ids
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._leases = StoreLeases(
            find=self.state.lease, loaded=self._loaded, clock=self._clock, ids=self._ids, log=self._log
        )
        self._locks: dict[str, anyio.Lock] = {}
        self.boot_id: str | None = None
        """The id of the machine's current boot, once the scan has read it. A "pending" record carries it."""

    @property
    def node(self) -> str:
        """The name under which this node writes."""
        return self._loaded.node

    def get_lock(self, name: str) -> anyio.Lock:
        """Return the lock that serializes this daemon's store operations on one job."""
        return self._locks.setdefault(name, anyio.Lock())

    @property
    def supports_takeover(self) -> bool:
        """True if retries can move between nodes, which needs a shared store and a running election."""
        try:
            return self._scopes.can_move_retry(None) and self._cluster.view() is not None
        except Exception:  # noqa: BLE001 - the view comes from a plugin; the gate logs its failure
            return False

    def can_move(self, name: str) -> bool:
        """Return True if the job's retries can move to another node now."""
        job = self._loaded.jobs.get(name)
        return job is not None and self.supports_takeover and self._scopes.can_move_retry(job)

    # -- records ------------------------------------------------------------------------------------------------------

    async def read_tail(self, name: str) -> Tail | None:
        """Return the records of a job, or None if the store did not answer."""
        rows = await self.state.read(get_retry_stream(name))
        if rows is None:
            return None
        return Tail(tuple(record for record in map(decode, rows) if record is not None))

    def select_own(self, job: Job | None, records: Sequence[RetryRecord]) -> list[RetryRecord]:
        """Return the records that can affect this node's retries of ``job``."""
        is_per_node = self._scopes.get_retry_rule(job) is OtherRetry.LEAVE
        if not is_per_node:
            return list(records)
        return [each for each in records if get_writer(each) == self.node]

    async def read_newest(self, name: str) -> RetryRecord | None:
        """Return the newest record of a job, or None if it is missing or cannot be read."""
        rows = await self.state.read(get_retry_stream(name), limit=1)
        return decode(rows[-1]) if rows else None

    async def append(self, name: str, record: RetryRecord) -> bool:
        """Append a record, and return True if the store confirmed it."""
        stream = get_retry_stream(name)
        keep = self._get_retention(name)
        prepare = partial(self._prepare_trim, name)
        return await self.state.append(WriteKind.RETRY, stream, encode(record), keep=keep, before_trim=prepare)

    def write(self, name: str, record: RetryRecord) -> None:
        """Queue a record without waiting for the store."""
        stream = get_retry_stream(name)
        keep = self._get_retention(name)
        if write := self.state.write(WriteKind.RETRY, stream, encode(record), keep=keep):
            write.before_trim = partial(self._prepare_trim, name)

    async def _prepare_trim(self, name: str) -> int | None:
        """Copy the records that a trim must not drop. Return how many records to keep, or None for no trim now."""
        if (tail := await self.read_tail(name)) is None:
            return None
        retention = self._get_retention(name)
        plan = plan_trim(tail.records, retention)
        for record in plan.copies:
            async with self.get_lock(name):
                result = await self.execute(name, copy_for_trim(record, retention))
            if not result.is_final:
                return None
        return plan.keep if len(tail.records) > plan.keep else None

    async def is_of_former_node(self, record: OpenRecord) -> bool:
        """Return True if an attempt is overdue by ``gcGraceSeconds``, and its node's own records are deleted."""
        grace = None if self.state.policy is None else self.state.policy.gc_grace
        if grace is None or self.read_time() < record.planned.not_before + grace:
            return False
        found = await self.state.newest(make_stream_name("manifests", get_writer(record)))
        return found is not None and found.record is None

    def _get_retention(self, name: str) -> int:
        job = self._loaded.jobs.get(name)
        if not self.state.shared:
            return RECORDS_KEPT[WriteKind.RETRY]
        # A removed job may have run on every node.
        return MOVABLE_RECORDS_KEPT if job is not None and self._scopes.can_move_retry(job) else SHARED_RECORDS_KEPT

    def make_closing_record(self, reason: SettleReason, planned: PlannedAttempt) -> Settled:
        """Build a record that closes an attempt."""
        return Settled(reason, self.node, self.make_token(), self.read_time(), planned.attempt, planned.first_run_id)

    def make_token(self) -> str:
        """Return a unique token for a new record."""
        return self._ids.token(8)

    def read_time(self) -> float:
        """Return the wall time, rounded to the precision of the records."""
        return round_to_microseconds(self._clock.now().wall)

    # -- operations ---------------------------------------------------------------------------------------------------

    async def execute[T](
        self,
        name: str,
        operation: Generator[StoreRequest, StoreAnswer, T],
        on_write: Callable[[WriteResult], object] = lambda _: None,
    ) -> T:
        """Run an ownership operation against the store. ``on_write`` gets UNKNOWN before a write, then its result."""
        lock: Lock | None = None
        answer: StoreAnswer = None
        try:
            request = next(operation)
            while True:
                match request:
                    case LockRequest():
                        found = await self._leases.lock(make_stream_name("retry-claim", name), LOCK_TTL)
                        lock = found if isinstance(found, Lock) else None
                        answer = _make_lock_result(found)
                    case ReadTail():
                        answer = await self.read_tail(name)
                    case WriteRequest(record, locked):
                        on_write(WriteResult.UNKNOWN)
                        answer = await self._send(name, record, lock, locked=locked)
                        on_write(answer)
                    case UnlockRequest():
                        answer = None
                        if lock is not None:
                            # The nonces are kept. If the release fails, they show that the lock is still ours.
                            await self._leases.release(lock.name, lock.grant)
                    case _:
                        assert_never(request)
                request = operation.send(answer)
        except StopIteration as end:
            result: T = end.value
            return result

    async def _send(self, name: str, record: RetryRecord, lock: Lock | None, *, locked: bool) -> WriteResult:
        if locked and (lock is None or self._clock.now().boot + REQUEST_TIMEOUT > lock.until):
            return WriteResult.NOT_SENT
        return WriteResult.YES if await self.append(name, record) else WriteResult.UNKNOWN


def get_retry_stream(name: str) -> str:
    """Return the name of a job's retry stream."""
    return make_stream_name("retries", name)


def _make_lock_result(found: object) -> LockResult:
    if isinstance(found, Lock):
        return LockResult.YES
    return LockResult.BUSY if isinstance(found, Busy) else LockResult.UNKNOWN
