"""Looks up the final status of each occurrence that an admission rule asks for."""

import logging
import math
from collections.abc import Sequence
from typing import Final, Protocol

import anyio
from attrs import define

from cronstable.model.admission import OccurrenceStatus, ParentOccurrence
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.job import Job
from cronstable.model.runs import Outcome, RunRecord
from cronstable_daemon.engine.admission.controller import AdmissionController
from cronstable_daemon.engine.admission.rules.statuses import STATUSES, read_result
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.gate.gate import Gate

POLL_INTERVAL: Final[Seconds] = 0.5
"""How often this node's memory is checked for an occurrence that may still start or be retried."""
FIRST_PAUSE: Final[Seconds] = 1.0
MAX_PAUSE: Final[Seconds] = 15.0
"""The state store is asked again after a pause that doubles up to this one."""
READERS: Final = 8


class OccurrenceReader(Protocol):
    """What the scheduler knows of an occurrence."""

    @property
    def is_store_unreachable(self) -> bool:
        """True while the state store is disconnected. A read then fails at once, without a request."""

    def may_still_start(self, job: Job, at: EpochSeconds) -> bool:
        """Return True if the occurrence is undecided or in the backlog."""

    def has_all_rows(self, job: Job) -> bool:
        """Return False if other nodes may have rows of the job that this node cannot read."""

    def was_due(self, job: Job, at: EpochSeconds) -> bool:
        """Return False if the job's schedule lacks the time, or has only had it since a later edit."""

    async def read_rows(
        self, job: Job, at: EpochSeconds, *, is_thorough: bool, until: EpochSeconds | None = None
    ) -> Sequence[RunRecord] | None:
        """Return the job's rows back to ``at``, or None if the state store did not answer. See ``select_period``."""

    async def is_listed(self, job: Job, at: EpochSeconds) -> bool:
        """Return True if another daemon's run list may have an unresolved run of the occurrence."""


class RetryReader(Protocol):
    """What is known of the retries of an occurrence."""

    def is_planned(self, job: Job, at: EpochSeconds) -> bool:
        """Return True if this node or the claim log has a retry."""

    async def is_stored(self, job: Job, at: EpochSeconds, failed: int) -> bool:
        """Return True if the state store may have a retry after the attempt ``failed``."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class StatusLookups:
    """Gives each wanted occurrence its final status."""

    _admissions: AdmissionController
    _claims: ClaimLogClient
    _gate: Gate
    _occurrences: OccurrenceReader
    _retries: RetryReader
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._queue = self._admissions.queue
        self._statuses = self._admissions.statuses
        self._woken = self._admissions.lookup_wakeup
        self._reading: set[ParentOccurrence] = set()
        self._next_read: dict[ParentOccurrence, tuple[float, Seconds]] = {}  # boot time, and the pause before it
        self._readers = anyio.CapacityLimiter(READERS)

    async def run(self) -> None:
        """Look up statuses until cancelled."""
        async with anyio.create_task_group() as tasks:
            while True:
                self._woken.clear()
                for job, at in self._select():
                    self._reading.add((job.name, at))
                    tasks.start_soon(self._look_up, job, at)
                await self._woken.wait(POLL_INTERVAL if self._statuses.wanted else math.inf)

    def _select(self) -> list[tuple[Job, EpochSeconds]]:
        """Set the final statuses that this node knows from memory. Return the occurrences to look up in the store."""
        statuses = self._statuses
        boot = self._clock.now().boot
        selected = []
        for name, at in statuses.list_known():
            if not self._queue.is_read(name, at):
                statuses.forget(name, at)
        self._next_read = {key: due for key, due in self._next_read.items() if key in statuses.wanted}
        for key in [key for key in statuses.wanted if key not in self._reading]:
            name, at = key
            job = self._gate.jobs.get(name) or self._queue.former_parents.get(name)
            if job is not None and self.is_open(job, at):
                self._next_read.pop(key, None)
            elif job is None or key in statuses.recorded_here:
                self._conclude(name, at)
            elif boot >= self._next_read.get(key, (boot, 0.0))[0]:
                selected.append((job, at))
        return selected

    def is_open(self, job: Job, at: EpochSeconds) -> bool:
        """Return True if this node knows that the occurrence may still start or be retried."""
        is_unclaimed = self._claims.starts_unclaimed(job)
        if self._claims.needs_claim(job) and not is_unclaimed and not self._claims.is_settled(job.name, at):
            return True
        if self._queue.has_attempt(job.name, at) or self._retries.is_planned(job, at):
            return True
        return self._statuses.results.get(job.name, at) is None and self._occurrences.may_still_start(job, at)

    async def _look_up(self, job: Job, at: EpochSeconds) -> None:
        key = (job.name, at)
        try:
            async with self._readers:
                await self._read(job, at)
        except Exception:  # noqa: BLE001 - a bug delays the jobs that wait for this one, but must not stop the daemon
            self._log.exception("job %s: looking up its result failed", job.name)
        finally:
            self._reading.discard(key)
        # While the store is away, a read sends no request, so the pause need not grow.
        backs_off = key in self._next_read and not self._occurrences.is_store_unreachable
        pause = min(MAX_PAUSE, 2 * self._next_read[key][1]) if backs_off else FIRST_PAUSE
        self._next_read[key] = (self._clock.now().boot + pause, pause)

    async def _read(self, job: Job, at: EpochSeconds) -> None:
        """Read the occurrence's rows, and give it a final status unless a run or a retry may still follow."""
        results, name = self._statuses.results, job.name
        # A run leaves its run list only after its row is stored, so the lists are read first.
        if results.get(name, at) is None and await self._occurrences.is_listed(job, at):
            return
        rows = await self._occurrences.read_rows(job, at, is_thorough=results.get(name, at) is None)
        if self._occurrences.has_all_rows(job):
            self._statuses.stored_times[name, at] = _collect_times(rows or ())
        found = read_result(rows or (), at)
        if found is not None and results.add(name, at, found):
            self._claims.wake()
        result = results.get(name, at)
        if result is None and rows is None:
            return
        if (
            result is not None
            and result.outcome is Outcome.FAILURE
            and await self._retries.is_stored(job, at, result.attempt)
        ):
            return
        if (name, at) in self._statuses.wanted and results.get(name, at) == result and not self.is_open(job, at):
            self._conclude(name, at)

    def _conclude(self, job: str, at: EpochSeconds) -> None:
        result = self._statuses.results.get(job, at)
        known = self._gate.jobs.get(job)
        if result is None and known is not None and not self._occurrences.was_due(known, at):
            self._statuses.never_due.add((job, at))
        self._statuses.conclude(job, at, OccurrenceStatus.UNKNOWN if result is None else STATUSES[result.outcome])
        self._admissions.touch(job, at)


def _collect_times(rows: Sequence[RunRecord]) -> set[EpochSeconds]:
    """Return the scheduled times that the rows name. A gap row names its first and its last."""
    times = (time for row in rows for time in (row.key.scheduled_at, row.skipped_until))
    return {time for time in times if time is not None}
