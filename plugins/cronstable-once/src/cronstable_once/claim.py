"""Carries out one call: claims the occurrence, takes the lease, renews the record and stores the result."""

import hashlib
import logging
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

import anyio
from anyio.abc import TaskGroup
from msgspec import Struct
from msgspec.structs import replace

from cronstable.api import ConfiguredStore, Seconds, StoreUnavailable
from cronstable_once.caller import Caller, record_refusal
from cronstable_once.documents import PATIENCE, Documents
from cronstable_once.records import Head, Holder, Outcome, Record, Shard, locate_head, locate_shard
from cronstable_once.request import Request
from cronstable_once.times import CallRefused, Occurrence, format_time

RENEWALS_PER_TTL: Final = 6
WATCH_INTERVAL: Final[Seconds] = 0.5

log: Final = logging.getLogger("cronstable.once")


@dataclass(frozen=True, slots=True)
class Run:
    """The occurrence that this process has won. ``scheduled_at`` is in UTC.

    ``occurrence_id`` is the same on every server, so it can serve as an idempotency key. ``fence`` increases with each
    holder of the job's lease, and is None without one.
    """

    name: str
    scheduled_at: datetime
    occurrence_id: str
    run_id: str
    node: str
    fence: int | None


class Result(Struct, frozen=True):
    """The end of a call. ``exit_code`` is -N after signal N."""

    outcome: Outcome
    detail: str | None = None
    exit_code: int | None = None


INTERRUPTED: Final = Result(Outcome.NOT_STARTED, "interrupted before the start")

Work = Callable[[Run], Awaitable[Result]]


async def make_call(
    request: Request, caller: Caller, configured: ConfiguredStore, documents: Documents, work: Work
) -> None:
    """Await ``work`` if this call wins. Raise ``StoreUnavailable`` or ``CallRefused`` only before its start."""
    undone = None
    try:
        occurrence = request.find_occurrence(caller.called_at, await _read_known_zone(request, documents))
        # A time that is named and refused may have run, so its refusal is listed at the time of the call.
        undone = occurrence.at if request.scheduled_at is None else None
        claim = _Claim(request, occurrence, caller, configured, documents)
        await claim.run(work)
    except CallRefused as error:
        await record_refusal(documents, request.name, caller, str(error), undone)
        raise
    await claim.refuse_retry()


async def _read_known_zone(request: Request, documents: Documents) -> str | None:
    """Return the zone of the job's latest call, if this call has several to choose from."""
    if len(request.schedules) > 1:
        # The claim waits for a store that is away, and reports it.
        with suppress(StoreUnavailable):
            latest = (await documents.read(locate_head(request.name), Head, patience=0.0)).latest
            return None if latest is None else latest.zone
    return None


class _Claim:
    """One call for one occurrence."""

    def __init__(
        self,
        request: Request,
        occurrence: Occurrence,
        caller: Caller,
        configured: ConfiguredStore,
        documents: Documents,
    ) -> None:
        self._request = request
        self._occurrence = occurrence
        self._caller = caller
        self._clock = configured.clock
        self._documents = documents
        self._is_named = request.scheduled_at is not None
        self._head = locate_head(request.name)
        self._shard = locate_shard(request.name, occurrence.at)
        self._title = f"{request.name} at {format_time(occurrence.at)}"
        self._record = Record(
            scheduled_at=occurrence.at,
            run_id=configured.ids.token(12),
            node=caller.node,
            pid=caller.pid,
            outcome=Outcome.RUNNING,
            started_at=round(caller.called_at, 3),
            renewed_at=round(caller.called_at, 3),
            ttl=configured.slot_ttl,
            schedule=occurrence.schedule,
            zone=occurrence.zone,
        )
        self._result: Result | None = None  # what to store at the end; None while the store has no record of this call
        self._winner: Record | None = None  # the record of the call that this one has lost to
        self._told: set[str] = set()

    async def run(self, work: Work) -> None:
        """Claim the occurrence, and await ``work`` if that succeeds."""
        refusal = None
        try:
            async with anyio.create_task_group() as tasks:
                try:
                    if await self._admit(tasks):
                        await self._perform(work)
                except (StoreUnavailable, CallRefused) as error:
                    refusal = error
                tasks.cancel_scope.cancel()
        finally:
            # The shield cannot hang, because each operation has a timeout.
            with anyio.CancelScope(shield=True):
                await self._store_result()
        if refusal is not None:
            raise refusal

    async def refuse_retry(self) -> None:
        """Raise ``CallRefused`` if this call has lost to a run of its own server that has failed or is lost.

        The call is then probably a scheduler's retry, which would take a loser's silence for a success.
        """
        record, caller = self._winner, self._caller
        if record is None or record.node != caller.node:
            return
        if record.outcome == Outcome.RUNNING and not _is_surely_active(record, caller):
            record = await self._watch(record)
        if record is not None and record.outcome in (Outcome.FAILURE, Outcome.LOST):
            end = f"failed ({record.detail})" if record.outcome == Outcome.FAILURE else "ended without a result"
            raise CallRefused(
                f"the run of {format_time(record.scheduled_at)} on this server has {end}, and a time starts only "
                "once; retry inside the work, or run the work directly"
            )

    async def _admit(self, tasks: TaskGroup) -> bool:
        """Return True if the work may start. The record is renewed from the claim on."""
        is_renewed = False
        try:
            if not await self._claim():
                return False
            tasks.start_soon(self._keep_renewing)
            is_renewed = True
            return not self._request.no_overlap or await self._take_lease()
        except StoreUnavailable as error:
            if not self._request.run_anyway:
                self._result = self._result and Result(Outcome.NOT_STARTED, "the store was unavailable")
                raise
            self._warn("the store cannot be used, so other servers may run it too", error)
        if not is_renewed:
            tasks.start_soon(self._keep_renewing)
        return True

    async def _claim(self) -> bool:
        """Create the occurrence's record. Return False if another call has."""
        documents, at, is_named = self._documents, self._occurrence.at, self._is_named
        shard = await documents.read(self._shard, Shard)
        if shard.is_taken(at, is_named=is_named):
            self._winner = shard.find(at)
            return False
        if self._occurrence.schedule is not None:
            node = self._record.node
            await documents.change(
                self._head, Head, lambda head: head.announce(self._occurrence, node, is_named=is_named)
            )
        self._result = INTERRUPTED
        shard = await documents.change(self._shard, Shard, lambda shard: shard.claim(self._record, is_named=is_named))
        stored = shard.find(at)
        if stored is None or stored.run_id != self._record.run_id:
            self._result, self._winner = None, stored
        return self._result is not None

    async def _take_lease(self) -> bool:
        """Take the job's lease and its fence. Return False if a live run holds it."""
        me = Holder(self._occurrence.at, self._record.run_id)
        head = await self._documents.read(self._head, Head)
        while head.holder != me:
            if head.holder is not None and not await self._is_released(head.holder):
                return False
            head = await self._hand_over(head.holder, me)
        self._record = replace(self._record, fence=head.fence)
        return True

    async def _is_released(self, holder: Holder) -> bool:
        """Return True if the holder's run has ended or is lost. Otherwise skip this occurrence."""
        shard = await self._documents.read(locate_shard(self._request.name, holder.scheduled_at), Shard)
        record = shard.find(holder.scheduled_at)
        if record is None or record.run_id != holder.run_id or record.outcome != Outcome.RUNNING:
            return True
        run = f"the run of {format_time(record.scheduled_at)} on {record.node}"
        outcome = None if (watched := await self._watch(record)) is None else watched.outcome
        if outcome == Outcome.RUNNING:
            self._result = Result(Outcome.SKIPPED, f"{run} was still active")
            self._warn("skipped", self._result.detail)
        elif outcome == Outcome.LOST:
            self._warn("took over the lease", f"{run} is lost")
        return outcome != Outcome.RUNNING

    async def _hand_over(self, previous: Holder | None, me: Holder) -> Head:
        return await self._documents.change(self._head, Head, lambda head: head.hand_over(previous, me))

    async def _watch(self, running: Record) -> Record | None:
        """Return a running record once it changes, or None if it is gone. Mark it as lost if it stays for its ttl.

        This compares no clocks. It counts answered reads, so an outage of the store does not count as silence.
        """
        name = locate_shard(self._request.name, running.scheduled_at)
        for _ in range(math.ceil(running.ttl / WATCH_INTERVAL)):
            await self._clock.sleep(WATCH_INTERVAL)
            shard = await self._documents.read(name, Shard)
            if shard.find(running.scheduled_at) != running:
                break
        else:
            shard = await self._documents.change(name, Shard, lambda shard: shard.mark_lost(running))
        current = shard.find(running.scheduled_at)
        return current if current is not None and current.run_id == running.run_id else None

    async def _perform(self, work: Work) -> None:
        start, name, at = self._clock.now(), self._request.name, self._occurrence.at
        record = self._record = replace(self._record, started_at=round(start.wall, 3))
        occurrence_id = hashlib.sha256(f"once:{at}:{name}".encode()).hexdigest()[:32]
        self._result = Result(Outcome.LOST)
        self._result = await work(
            Run(name, datetime.fromtimestamp(at, UTC), occurrence_id, record.run_id, record.node, record.fence)
        )
        if self._result.outcome is not Outcome.NOT_STARTED:
            self._record = replace(self._record, duration=round(self._clock.now().boot - start.boot, 3))

    async def _keep_renewing(self) -> None:
        while True:
            await self._clock.sleep(self._record.ttl / RENEWALS_PER_TTL)
            await self._save("the record cannot be renewed, so other servers may take the run for lost", PATIENCE)

    async def _store_result(self) -> None:
        if (result := self._result) is None:
            return
        self._record = replace(self._record, outcome=result.outcome, detail=result.detail, exit_code=result.exit_code)
        # A call that has given up must not wait for the store a second time.
        patience = 0.0 if result.outcome is Outcome.NOT_STARTED else PATIENCE
        await self._save(f"the outcome ({result.outcome}) was not stored, so it may be listed as lost", patience)

    async def _save(self, consequence: str, patience: Seconds) -> None:
        """Store the record. Only warn if that fails, or if another run has taken the lease or the occurrence."""
        renewals, now = self._record.renewals + 1, round(self._clock.now().wall, 3)
        record = self._record = replace(self._record, renewals=renewals, renewed_at=now)
        try:
            shard = await self._documents.change(self._shard, Shard, lambda shard: shard.renew(record), patience)
        except (StoreUnavailable, CallRefused) as error:
            self._warn(consequence, error)
            return
        stored = shard.find(record.scheduled_at)
        if stored is None or record.never_started:
            return
        if stored.run_id != record.run_id:
            self._warn("it was started twice", f"the record is that of {stored.node}")
        elif stored.lease_lost:
            self._warn("lost its lease, so a later run may overlap it", f"it was not renewed for {record.ttl:g} s")

    def _warn(self, event: str, cause: object) -> None:
        """Log each event of a call once."""
        if event not in self._told:
            self._told.add(event)
            log.warning("%s: %s: %s", self._title, event, cause)


def _is_surely_active(record: Record, caller: Caller) -> bool:
    """Return True if a running record of the caller's server has a live process. Otherwise only its renewals tell.

    A restarted container gets the same pid again, and containers that share a host name do not see each other's pids.
    """
    is_fresh = caller.called_at - record.renewed_at < record.ttl
    return is_fresh and record.pid != caller.pid and caller.is_alive(record.pid)
