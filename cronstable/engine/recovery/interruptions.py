"""Resolves the open runs of daemons that are gone. See docs/design/interrupted-runs.md."""

from __future__ import annotations

import logging
from collections.abc import Collection, Sequence

import anyio
from attrs import define
from msgspec.structs import replace

from cronstable.config.current import Current
from cronstable.engine.claims.local import LocalClaims
from cronstable.engine.claims.outbox_store import OutboxStore
from cronstable.engine.claims.run_claims import RunClaims
from cronstable.engine.ending import RunEnding
from cronstable.engine.journal.journal import Journal
from cronstable.engine.journal.observer import Observers, RunObserver
from cronstable.engine.recovery.survivors import Survivors
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.history import RunHistory
from cronstable.engine.state.once import OncePerCluster, make_reported_key, make_rerun_key
from cronstable.engine.state.rules.outbox_entries import list_row_keys
from cronstable.engine.state.rules.records import WriteKind, make_stream_name
from cronstable.engine.state.run_lists import RunLists, StoredList
from cronstable.model.clock import Clock
from cronstable.model.job import Job, Json
from cronstable.model.open_run import Fate, OpenRun, needs_rerun
from cronstable.model.runs import Outcome, RunKey, RunRecord


@define(kw_only=True, eq=False, repr=False, slots=False)
class Interruptions:
    """Finds out whether an open run has ended, still runs or was interrupted. An interruption is reported once."""

    _current: Current
    _state: StateClient
    _lists: RunLists
    _history: RunHistory
    _survivors: Survivors
    _once: OncePerCluster
    _claims: LocalClaims
    _run_claims: RunClaims
    _outbox: OutboxStore
    _journal: Journal
    _ending: RunEnding
    _observers: Observers
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._resolving = anyio.Lock()
        self._inherited: set[str] = set()  # names of run lists
        self._presumed: set[str] = set()  # the runs whose interrupted row is only in memory
        self._reported: Collection[str] = ()

    async def find_orphans(self) -> frozenset[str]:
        """Return the ids of runs on this machine that have lost their daemon and that no state store lists."""
        return frozenset(() if self._state.configured else await self._survivors.search())

    async def adopt_unlisted(self) -> bool:
        """Adopt this node's surviving processes that are in no run list. Return False if the store did not answer.

        Another node cannot see them. If this one stays away, it records them as interrupted and deletes their list.
        """
        orphans = await self._survivors.search() if self._state.shared else {}
        for run_id, orphan in orphans.items():
            if self._lists.get_own(run_id) is None:
                unknown = OpenRun(RunKey(run_id, orphan.job, None), self._current.node, None)
                if (stored := await self._history.read_since(unknown)) is None:
                    return False
                if (row := self._history.find_row(unknown, stored)) is not None and row.interrupted:
                    # The node that recorded the interruption has settled the rerun, perhaps in the claim log.
                    if await self._once.win(make_rerun_key(run_id)) is None:
                        return False
                    await self.resolve(OpenRun(row.key, unknown.node, row.started_at))
        return True

    async def resolve_claim(self, run: OpenRun) -> Fate:
        """Resolve a run that the leader found in the claim log. This does not wait for a failed state store."""
        fate = await self.resolve(run, from_claim_log=True)
        assert fate is not None
        return fate

    async def resolve(self, run: OpenRun, *, from_claim_log: bool = False) -> Fate | None:
        """Resolve a run whose daemon is gone. Return None if the store did not answer. Calls may be repeated."""
        async with self._resolving:
            if (listed := await self._lists.find(run.key.run_id)) is not None:
                # The list may belong to a daemon that has adopted the run, and not to the one that is gone.
                run = replace(listed, daemon=run.daemon or listed.daemon)
            name, run_id = run.key.job, run.key.run_id
            job = self._current.jobs.get(name)
            # The outbox is checked before the history. A row that leaves the outbox during the read has been stored.
            is_pending = any(map(self._outbox.is_offered, list_row_keys(run_id)))
            is_in_log = not from_claim_log and self._is_left_to_log(job, run)
            stored = await self._history.read_since(run)
            row = self._history.find_row(run, stored)
            if row is not None and not row.interrupted:
                self._presumed.discard(run_id)
                if job is not None and await self._may_be_unreported(run, row, from_claim_log=from_claim_log):
                    self._ending.finish_for_lost_daemon(job, row)
                return Fate.FINISHED
            if job is not None and self._follow(job, run):
                if row is not None and run_id not in self._presumed:
                    self._ending.mark_reported(run_id)
                return Fate.FOLLOWED
            record = row or run.make_interrupted_record(self._clock.now().wall)
            if run_id in self._presumed and all(each.key.run_id != run_id for each in stored or ()):
                row = None
            if is_pending and from_claim_log:
                return Fate.FINISHED
            if is_pending or is_in_log:
                if job is not None and job.options.only_if_last_succeeded:
                    # The job must not start because of an earlier success. A real result replaces this row.
                    self._journal.recent.merge(name, [record])
                    if row is None:
                        self._presumed.add(run_id)
                return None
            # Without a shared store, only the claim log can ensure that a claimed run is reported once.
            log_decides = run.claimed and not self._state.shared
            is_first: bool | None = row is None
            if is_first and not log_decides:
                is_first = None if stored is None else await self._once.win(run_id)
            if is_first is None and not from_claim_log:
                return None
            # An open claim shows that the daemon which first resolved the run may not have reported it.
            must_report = (is_first is not False or not await self._is_reported(run_id)) if from_claim_log else is_first
            if row is None and (is_first is not False or from_claim_log):
                self._record(record)
            if job is not None and must_report and (from_claim_log or not log_decides):
                self._observers.notify(RunObserver.on_interrupted, job, record, needs_rerun(job, run.key))
            return Fate.MAY_HAVE_STARTED if record.started_at is None else Fate.INTERRUPTED

    def resolve_unlisted(self, job: Job, run: OpenRun, *, will_rerun: bool) -> bool:
        """Resolve a run that only the peers of its lost daemon know of. Return False if its process was adopted."""
        if self._follow(job, run):
            return False
        record = run.make_interrupted_record(self._clock.now().wall)
        self._record(record)
        self._observers.notify(RunObserver.on_interrupted, job, record, will_rerun)
        return True

    async def accept(self, rows: Sequence[RunRecord]) -> None:
        """Take the rows of this node's runs that a peer has resolved, so that they are not reported or rerun again."""
        for row in rows:
            self._journal.recent.merge(row.key.job, [row])
        if rows:
            await self._once.win_all([make_rerun_key(row.key.run_id) for row in rows])

    async def prepare_reviews(self) -> None:
        """Read which reports were delivered, because the store may be away when ``review`` needs to know."""
        if self._state.shared and (keys := await self._once.read_keys()) is not None:
            self._reported = keys

    async def review(self, run: OpenRun) -> Fate | None:
        """Resolve a claimed run whose daemon stopped in order. Without a row, it counts as finished.

        Return None if the store did not answer. Calls may be repeated.
        """
        stored = await self._history.read_since(run) if self._state.configured else ()
        if (row := self._history.find_row(run, stored)) is None:
            return None if stored is None else Fate.FINISHED
        # Only a shared store shows whether that daemon has delivered its report.
        job = self._current.jobs.get(run.key.job) if self._state.shared else None
        if job is not None and await self._may_be_unreported(run, row, from_claim_log=True):
            if row.interrupted:
                self._observers.notify(RunObserver.on_interrupted, job, row, needs_rerun(job, run.key))
            else:
                self._ending.finish_for_lost_daemon(job, row)
        return Fate.INTERRUPTED if row.interrupted else Fate.FINISHED

    def inherit(self, stored: StoredList) -> None:
        """Take over the outbox entries in the run list of a dead daemon. Calls may be repeated."""
        if stored.outbox and stored.name not in self._inherited:
            self._inherited.add(stored.name)
            for key, entry in stored.outbox.items():
                self._observers.notify(RunObserver.on_inherited, key, entry)

    def _is_left_to_log(self, job: Job | None, run: OpenRun) -> bool:
        """Return True if the leader resolves a listed run through its claim. Only the log shows if it has ended."""
        if not (run.claimed and self._state.shared and job is not None and self._claims.needs_claim(job)):
            return False
        return self._claims.open_log is None or self._run_claims.is_open(run.key.run_id)

    async def _may_be_unreported(self, run: OpenRun, row: RunRecord, *, from_claim_log: bool) -> bool:
        """Return True if the run failed, and its daemon was lost before it had reported that or passed it on."""
        if row.outcome not in (Outcome.FAILURE, Outcome.UNKNOWN):
            return False
        if from_claim_log:
            return not await self._is_reported(run.key.run_id)
        is_own_command = run.daemon is not None and run.process is not None and row.node == run.node
        return is_own_command and not run.claimed and bool(await self._once.win(make_reported_key(run.key.run_id)))

    async def _is_reported(self, run_id: str) -> bool:
        """Return True if a daemon has marked the run as reported. While the store is away, its last answer counts."""
        await self.prepare_reviews()
        return make_reported_key(run_id) in self._reported

    def _follow(self, job: Job, run: OpenRun) -> bool:
        if self._lists.get_own(run.key.run_id) is None:
            adopted = self._survivors.adopt(job, run)
            if adopted is None:
                return False
            self._lists.add(adopted)
        if run.claimed:
            self._run_claims.adopt(run.key.run_id)
        return True

    def _record(self, record: RunRecord) -> None:
        key, policy = record.key, self._state.policy
        self._log.warning("job %s: run %s on %s: %s", key.job, key.run_id, record.node, record.fail_reason)
        if key.run_id in self._presumed:
            self._presumed.remove(key.run_id)
            self._journal.publish_row(record)
        else:
            self._journal.add_row(record)
        output = {name: text for name, text in (("stdout", record.stdout), ("stderr", record.stderr)) if text}
        if output and policy is not None:
            data: dict[str, Json] = {"runId": key.run_id, "finishedAt": record.finished_at, **output}
            self._state.write(WriteKind.LOG, make_stream_name("logs", key.job), data, keep=policy.max_runs_per_job)
