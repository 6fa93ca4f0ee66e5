"""Carries out one call: claims the occurrence, takes the lease, renews the record and stores the result."""

from __future__ import annotations

import hashlib
import logging
import math
import os
import socket
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

import anyio
from anyio.abc import TaskGroup
from msgspec import Struct
from msgspec.structs import replace

from cronstable.api import ConfiguredStore, Seconds, StoreUnavailable
from cronstable_once.documents import PATIENCE, Documents
from cronstable_once.records import Head, Holder, Outcome, Record, Shard, locate_head, locate_shard
from cronstable_once.request import Request
from cronstable_once.times import CallRefused, format_time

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


class Claim:
    """One call for the occurrence that is due at ``now``. The constructor raises ``CallRefused`` if there is none."""

    def __init__(self, request: Request, now: float, configured: ConfiguredStore, documents: Documents) -> None:
        self._request = request
        self._clock = configured.clock
        self._documents = documents
        self._occurrence = occurrence = request.find_occurrence(now)
        self._is_named = request.scheduled_at is not None
        self._head = locate_head(request.name)
        self._shard = locate_shard(request.name, occurrence.at)
        self._title = f"{request.name} at {format_time(occurrence.at)}"
        self._record = Record(
            scheduled_at=occurrence.at,
            run_id=configured.ids.token(12),
            node=socket.gethostname(),
            pid=os.getpid(),
            outcome=Outcome.RUNNING,
            started_at=round(now, 3),
            renewed_at=round(now, 3),
            ttl=configured.slot_ttl,
            schedule=occurrence.schedule,
            zone=occurrence.zone,
        )
        self._result: Result | None = None  # what to store at the end; None while the store has no record of this call
        self._told: set[str] = set()

    async def run(self, work: Work) -> None:
        """Await ``work`` if this call wins. Raise ``StoreUnavailable`` or ``CallRefused`` only before its start."""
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
        if (await documents.read(self._shard, Shard)).is_taken(at, is_named=is_named):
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
            self._result = None
        return self._result is not None

    async def _take_lease(self) -> bool:
        """Take the job's lease and its fence. Return False if a live run holds it."""
        me = Holder(self._occurrence.at, self._record.run_id)
        head = await self._documents.read(self._head, Head)
        while head.holder != me:
            if head.holder is not None and (active := await self._watch(head.holder)) is not None:
                detail = f"the run of {format_time(active.scheduled_at)} on {active.node} was still active"
                self._result = Result(Outcome.SKIPPED, detail)
                self._warn("skipped", detail)
                return False
            head = await self._hand_over(head.holder, me)
        self._record = replace(self._record, fence=head.fence)
        return True

    async def _hand_over(self, previous: Holder | None, me: Holder) -> Head:
        return await self._documents.change(self._head, Head, lambda head: head.hand_over(previous, me))

    async def _watch(self, holder: Holder) -> Record | None:
        """Return the holder's record once it is renewed. Return None if its run has ended, or stays silent for its ttl.

        This compares no clocks. It counts answered reads, so an outage of the store does not count as silence.
        """
        name = locate_shard(self._request.name, holder.scheduled_at)
        first = _find_running(await self._documents.read(name, Shard), holder)
        if first is None:
            return None
        for _ in range(math.ceil(first.ttl / WATCH_INTERVAL)):
            await self._clock.sleep(WATCH_INTERVAL)
            if (current := _find_running(await self._documents.read(name, Shard), holder)) != first:
                return current
        current = _find_running(await self._documents.change(name, Shard, lambda shard: shard.mark_lost(first)), holder)
        if current is None:
            self._warn("took over the lease", f"the run of {format_time(first.scheduled_at)} on {first.node} is lost")
        return current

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


def _find_running(shard: Shard, holder: Holder) -> Record | None:
    record = shard.find(holder.scheduled_at)
    is_running = record is not None and record.run_id == holder.run_id and record.outcome == Outcome.RUNNING
    return record if is_running else None
