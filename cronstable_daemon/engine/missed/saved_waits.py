"""Passes the waiting attempts that no claim log holds from one daemon to the next, through the state store."""

from collections.abc import Sequence
from functools import partial
from types import MappingProxyType
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.decision import ROLLED_BACK, Decision, Reason, Verdict
from cronstable.model.rows import make_skipped_row
from cronstable.model.runs import RunKey, RunRecord
from cronstable_daemon.engine.admission.controller import AdmissionController
from cronstable_daemon.engine.admission.stored import RETRY_DELAY, StoredWait, StoredWaits, WaitDocument
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.dispatcher import Dispatcher
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.memory.recent_runs import HISTORY_LENGTH
from cronstable_daemon.engine.missed.history_reader import HistoryReader
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.missed.late_starts import LateStartQueue
from cronstable_daemon.engine.missed.restart_window import RestartWindow
from cronstable_daemon.engine.occurrences.due import DueQueue
from cronstable_daemon.engine.occurrences.ranges import TimeRange
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state.forgotten import ForgottenPeriod
from cronstable_daemon.model.attempt import Attempt, Cause
from cronstable_daemon.system.concurrency import for_each

FOREIGN_WAIT_AGE: Final[Seconds] = 30 * 86_400.0
"""The age at which this node deletes a wait that only a node with another name could resume."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class SavedWaits:
    """The attempts that were waiting for a pool, a parent or a late start when the last daemon ended.

    They go back into their queue at the start. At a stop, those that cannot be stored are recorded as missed.
    """

    _loaded: LoadedConfig
    _gate: Gate
    _scopes: JobScopes
    _claims: ClaimLogClient
    _admissions: AdmissionController
    _stored: StoredWaits
    _forgotten: ForgottenPeriod
    _dispatcher: Dispatcher
    _due: DueQueue
    _snapshots: JobSetSnapshots
    _window: RestartWindow
    _late_starts: LateStartQueue
    _history_reader: HistoryReader
    _recorder: RunRecorder
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._is_resumed = False
        self._left_out: list[WaitDocument] = []  # They stay in the store until their jobs are back.

    @property
    def is_restored(self) -> bool:
        """True once the last daemon's waiting attempts are back in the admission queue."""
        return self._is_resumed or (self._snapshots.is_read and not self._snapshots.is_first_store)

    async def finish(self) -> None:
        """At the stop, wait until the waits are stored. Record the others as missed."""
        for wait in await self._stored.finish():
            if (job := self._gate.jobs.get(wait.job)) is not None:
                evidence = MappingProxyType({"detail": self._admissions.left_waiting.get(wait.key, "")})
                skip = Decision(Verdict.SKIP, Reason.WAIT_ABANDONED, evidence)
                self._recorder.record(job, wait.at, skip, rerun=wait.attempt)

    async def run(self) -> None:
        """Resume the stored attempts once."""
        await self._snapshots.wait_read()
        documents = await self._read_documents()
        # Release 2.2 left its waits in the snapshot.
        node = self._loaded.node
        older = [StoredWait(node, w.job, w.at, w.attempt, w.is_late, w.deadline) for w in self._snapshots.waits]
        await self._resume_all([each for each in documents if self._is_own(each)], older)
        self._is_resumed = True

    async def follow_repairs(self) -> None:
        """Resume the attempts of the jobs that the start has left out, once a reload has brought those back."""
        while self._left_out and self._snapshots.is_first_store:
            if all(self._gate.may_be_left_out(each.wait.job) for each in self._left_out):
                await self._gate.wait_for_load()
            else:
                await self._resume_all(self._left_out)

    async def _resume_all(self, documents: Sequence[WaitDocument], older: Sequence[StoredWait] = ()) -> None:
        self._left_out = [each for each in documents if self._gate.may_be_left_out(each.wait.job)]
        own = [each for each in documents if not self._gate.may_be_left_out(each.wait.job)]
        waits = [*older, *(each.wait for each in own)]
        rows: dict[str, Sequence[RunRecord]] = {}
        await for_each({wait.job: None for wait in waits}, partial(self._read, rows))
        forgot_until = await self._forgotten.read_end() if own else 0
        # The snapshot must lose those waits before one of them starts. Otherwise a crash could start it again.
        while older and not await self._snapshots.forget_waits():
            await self._clock.sleep(RETRY_DELAY)
        for document in own:
            if self._admissions.queue.has(document.wait.key) or self._stored.get(document.wait.key) is not None:
                self._stored.discard(document)
            else:
                self._stored.adopt(document)
        for wait in {wait.key: wait for wait in waits}.values():
            if not self._admissions.queue.has(wait.key):
                self._resume(wait, rows[wait.job], forgot_until)

    async def _read_documents(self) -> list[WaitDocument]:
        """Return the stored waits of all nodes. This waits until the store answers, or a reload replaces the store."""
        while self._snapshots.is_first_store:
            if (documents := await self._stored.read_all()) is not None:
                return documents
            await self._clock.sleep(RETRY_DELAY)
        return []

    def _is_own(self, document: WaitDocument) -> bool:
        """Return True if this node has to resume a stored wait. Another node's wait is deleted if it is very old."""
        wait = document.wait
        job = self._gate.jobs.get(wait.job)
        # Other daemons may share the store, and have other jobs.
        scope = self._scopes.of_node if job is None else self._scopes.get(job)
        is_own = wait.node == self._loaded.node or scope.all_runs or (bool(job) and self._snapshots.may_be_renamed)
        if not is_own and wait.at < self._clock.now().wall - FOREIGN_WAIT_AGE:
            self._stored.discard(document)
        return is_own

    async def _read(self, rows: dict[str, Sequence[RunRecord]], name: str) -> None:
        """Put the job's newest rows into ``rows``. This waits until the store answers."""
        job = self._gate.jobs.get(name)
        while (found := await self._history_reader.read_rows(name, HISTORY_LENGTH)) is None:
            await self._clock.sleep(RETRY_DELAY)
        if job is None:  # A wait that has ended during an outage is still stored, although the reserve had its row.
            rows[name] = [row for row in found if row.node in (None, self._loaded.node)]
        else:
            rows[name] = [row for row in found if self._history_reader.is_own(job, row)]

    def _note_dropped(self, wait: StoredWait, forgot_until: EpochSeconds, refusal: Decision | None) -> None:
        """Note a wait whose job is gone, unless another daemon may have started it."""
        if refusal is None and wait.at > forgot_until and wait.job not in self._gate.jobs:
            self._admissions.queue.dropped.add((wait.job, wait.at))

    def _resume(self, wait: StoredWait, rows: Sequence[RunRecord], forgot_until: EpochSeconds) -> None:
        """Dispatch a waiting attempt again, or drop it if it has a row.

        Skip it if its job is gone or claimed, or if the store may have forgotten its start.
        """
        job = self._gate.jobs.get(wait.job)
        now = self._clock.now().wall
        drop = partial(self._stored.drop, wait.key)
        # A fast clock may have skipped the time before it was due.
        keys = (row.key for row in rows if row.skip_reason != Reason.LATE_RESYNC)
        if any(key.scheduled_at == wait.at and key.attempt >= wait.attempt for key in keys):
            drop()
            return
        if job is None or self._claims.needs_claim(job):
            key = RunKey("", wait.job, wait.at, wait.attempt)
            self._recorder.add_row(make_skipped_row(key, at=now, reason=Reason.DISABLED.value))
            self._stored.take(wait.key, partial(self._note_dropped, wait, forgot_until))
            return
        self._due.mark(job.name, TimeRange.of(wait.at))
        if wait.at <= forgot_until:
            skip = Decision(Verdict.SKIP, Reason.FATE_UNKNOWN, MappingProxyType({"detail": ROLLED_BACK}))
            self._recorder.record(job, wait.at, skip, rerun=wait.attempt)
            drop()
            return
        if wait.left_at is not None and now - wait.left_at > self._window.length:
            self._recorder.record(job, wait.at, Decision(Verdict.SKIP, Reason.DOWNTIME))
            drop()
            return
        self._stored.keep(self._stored.get(wait.key) or wait)
        if wait.left_at is not None:
            self._late_starts.add(job, [wait.at])
            return
        first_cause = Cause.MISSED if wait.is_late else Cause.DUE
        cause = Cause.RERUN if wait.attempt else first_cause
        attempt = Attempt(job, cause, wait.at, wait.attempt, started_by=wait.by)
        if self._dispatcher.start(attempt, is_last_try=True).verdict is Verdict.SKIP:
            drop()
