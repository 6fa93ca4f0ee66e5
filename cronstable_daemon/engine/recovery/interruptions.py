"""Resolves the open runs of daemons that are gone."""

import logging
from collections.abc import Collection, Sequence

import anyio
from attrs import define
from msgspec import Struct
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock
from cronstable.model.job import Job, Json
from cronstable.model.job_names import restore_name
from cronstable.model.runs import Outcome, RunKey, RunRecord
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.outbox_store import OutboxStore
from cronstable_daemon.engine.claims.run_claims import RunClaims
from cronstable_daemon.engine.ending import RunEnding
from cronstable_daemon.engine.memory.observer import Observers, RunObserver
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.recovery.survivors import ProcessAdopter
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.deduplicator import ActionDeduplicator, make_repeat_key, make_reported_key
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.engine.state.rules.records import WriteKind, make_stream_name
from cronstable_daemon.engine.state.rules.result_entries import list_row_keys
from cronstable_daemon.engine.state.run_lists import RunLists, StoredList
from cronstable_daemon.model.log_fields import about_result
from cronstable_daemon.model.open_run import Fate, OpenRun


class _FoundRun(Struct, frozen=True):
    """What is known about an open run whose daemon is gone."""

    run: OpenRun
    job: Job | None  # None if the configuration does not have it
    stored: Sequence[RunRecord] | None  # the job's stored rows since the start, or None if the store did not answer
    row: RunRecord | None  # the run's own row, from the store or from memory
    is_in_outbox: bool  # the run has ended, and an outbox entry holds its row
    is_left_to_log: bool  # the leader resolves it through its claim

    @property
    def id(self) -> str:
        """The run id."""
        return self.run.key.run_id

    @property
    def result(self) -> RunRecord | None:
        """The run's row, unless that only records an interruption."""
        return None if self.row is None or self.row.interrupted else self.row


def _choose_fate(interruption: RunRecord) -> Fate:
    """Return the fate of a run with an interrupted row. The row has no start time if only a claim is known."""
    if interruption.cancelled_by is not None:
        return Fate.FINISHED
    return Fate.MAY_HAVE_STARTED if interruption.started_at is None else Fate.INTERRUPTED


def _has_failed(row: RunRecord) -> bool:
    return row.outcome in (Outcome.FAILURE, Outcome.UNKNOWN)


@define(kw_only=True, eq=False, repr=False, slots=False)
class InterruptionResolver:
    """The resolver of open runs. It finds out whether a run has ended, is still going or was interrupted.

    It adopts a run that is still going. It records an interruption, and has one daemon of the cluster report it.
    """

    _loaded: LoadedConfig
    _state: StateClient
    _lists: RunLists
    _history: RunHistory
    _survivors: ProcessAdopter
    _deduplicator: ActionDeduplicator
    _claims: ClaimLogClient
    _run_claims: RunClaims
    _outbox_store: OutboxStore
    _recorder: RunRecorder
    _ending: RunEnding
    _observers: Observers
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._resolving = anyio.Lock()
        self._inherited: set[str] = set()  # the names of the run lists whose outbox entries were taken over
        self._presumed: set[str] = set()  # the runs whose interrupted row is only in memory
        self._reported: Collection[str] = ()  # the keys of `ActionDeduplicator` at the last read

    async def find_orphans(self) -> frozenset[str]:
        """Return the ids of this node's runs whose process has outlived its daemon.

        With a state store, the result is empty, because the run lists have those runs.
        """
        return frozenset(() if self._state.configured else await self._survivors.search())

    async def adopt_unlisted(self) -> bool:
        """Adopt this node's surviving processes that are in no run list. Return False if the store did not answer.

        Other nodes cannot see such a process. While this node was away, one of them has recorded its run as
        interrupted, and has deleted the list.
        """
        orphans = await self._survivors.search() if self._state.shared else {}
        for run_id, orphan in orphans.items():
            if self._lists.get_own(run_id) is None:
                unknown = OpenRun(RunKey(run_id, orphan.job, None), self._loaded.node, None)
                if (stored := await self._history.read_since(unknown)) is None:
                    return False
                if (row := self._history.find_row(unknown, stored)) is not None and row.interrupted:
                    # The node that recorded the interruption has settled the repeat, perhaps in the claim log.
                    if await self._deduplicator.win(make_repeat_key(run_id)) is None:
                        return False
                    await self.resolve(OpenRun(row.key, unknown.node, row.started_at))
        return True

    async def resolve_claim(self, run: OpenRun) -> Fate:
        """Resolve a run that the leader found in the claim log. This does not wait for a failed state store."""
        async with self._resolving:
            found = await self._look_up(run)
            if (result := found.result) is not None:
                self._presumed.discard(found.id)
                if found.job is not None and await self._is_failure_unreported(found.run, result):
                    self._ending.finish_for_lost_daemon(found.job, result)
                return Fate.FINISHED
            if self._adopt_survivor(found):
                return Fate.FOLLOWED
            if found.is_in_outbox:
                return Fate.FINISHED
            return await self._interrupt_claimed(found)

    async def resolve(self, run: OpenRun) -> Fate | None:
        """Resolve a run from the run list of a daemon that is gone. Calls may be repeated.

        Return None if the store did not answer, or if the run's end has to come from the outbox or the claim log.
        """
        async with self._resolving:
            found = await self._look_up(run)
            if (result := found.result) is not None:
                self._presumed.discard(found.id)
                if found.job is not None and await self._win_failure_report(found.run, result):
                    self._ending.finish_for_lost_daemon(found.job, result)
                return Fate.FINISHED
            if self._adopt_survivor(found):
                return Fate.FOLLOWED
            if found.is_in_outbox or found.is_left_to_log:
                self._presume_interrupted(found)
                return None
            return await self._interrupt_listed(found)

    def resolve_unlisted(self, job: Job, run: OpenRun, *, will_repeat: bool) -> bool:
        """Resolve a run that only the peers of its lost daemon know of. Return False if its process was adopted."""
        if self._follow(job, run):
            return False
        record = run.make_interrupted_record(self._clock.now().wall)
        self._record(record)
        self._observers.notify(RunObserver.on_interrupted, job, record, will_repeat)
        return True

    async def accept(self, rows: Sequence[RunRecord]) -> None:
        """Take a peer's interrupted rows of this node's runs, so that those runs are not reported or repeated again."""
        for row in rows:
            self._recorder.recent.merge(row.key.job, [row])
        if rows:
            await self._deduplicator.win_all([make_repeat_key(row.key.run_id) for row in rows])

    async def prepare_reviews(self) -> None:
        """Read which runs are marked as reported, because the store may be away when ``review`` needs to know."""
        if self._state.shared and (keys := await self._deduplicator.read_keys()) is not None:
            self._reported = keys

    async def review(self, run: OpenRun) -> Fate | None:
        """Resolve a claimed run whose daemon stopped in order, and report a failure that it has left unreported.

        Without a row, the run counts as finished. Return None if the store did not answer. Calls may be repeated.
        """
        stored = await self._history.read_since(run) if self._state.configured else ()
        if (row := self._history.find_row(run, stored)) is None:
            return None if stored is None else Fate.FINISHED
        # Only a shared store shows whether that daemon has delivered its report.
        job = self._loaded.jobs.get(run.key.job) if self._state.shared else None
        if job is not None and await self._is_failure_unreported(run, row):
            if row.interrupted:
                self._report(job, run, row)
            else:
                self._ending.finish_for_lost_daemon(job, row)
        return Fate.INTERRUPTED if row.interrupted else Fate.FINISHED

    def inherit(self, stored: StoredList) -> None:
        """Take over the outbox entries in the run list of a dead daemon. Calls may be repeated."""
        if stored.outbox and stored.name not in self._inherited:
            self._inherited.add(stored.name)
            for key, entry in stored.outbox.items():
                self._observers.notify(RunObserver.on_inherited, key, entry)

    # -- finding out what has become of a run -------------------------------------------------------------------------

    async def _look_up(self, run: OpenRun) -> _FoundRun:
        """Collect what the run lists, the outbox, the claim log and the history know about a run."""
        if (listed := await self._lists.find(run.key.run_id)) is not None:
            # The list may belong to a daemon that has adopted the run, and not to the one that is gone.
            run = replace(listed, daemon=run.daemon or listed.daemon)
        present = self._loaded.find_job(run.key.job)
        job = present and restore_name(present, run.key.job)
        # The outbox is checked before the history. A row that leaves the outbox during the read has been stored.
        is_in_outbox = any(map(self._outbox_store.is_offered, list_row_keys(run.key.run_id)))
        is_left_to_log = self._is_left_to_log(job, run)
        stored = await self._history.read_since(run)
        return _FoundRun(run, job, stored, self._history.find_row(run, stored), is_in_outbox, is_left_to_log)

    def _is_left_to_log(self, job: Job | None, run: OpenRun) -> bool:
        """Return True if the leader resolves a listed run through its claim, which may still be open.

        Only the claim log shows whether such a run has ended.
        """
        if not (run.claimed and self._state.shared and job is not None and self._claims.needs_claim(job)):
            return False
        return self._claims.open_log is None or self._run_claims.is_open(run.key.run_id)

    def _is_recorded(self, found: _FoundRun) -> bool:
        """Return True if the run has a row, other than one that ``_presume_interrupted`` has put into memory."""
        if found.row is None:
            return False
        if found.id not in self._presumed:
            return True
        return any(row.key.run_id == found.id for row in found.stored or ())

    # -- a run that has failed ----------------------------------------------------------------------------------------

    async def _is_failure_unreported(self, run: OpenRun, row: RunRecord) -> bool:
        """Return True if a claimed run has failed, and no daemon has marked it as reported."""
        return _has_failed(row) and not await self._is_reported(run.key.run_id)

    async def _win_failure_report(self, run: OpenRun, row: RunRecord) -> bool:
        """Return True if a listed run has failed, and this daemon is the one to report that for its lost daemon."""
        is_own_command = run.daemon is not None and run.process is not None and row.node == run.node
        if run.claimed or not (is_own_command and _has_failed(row)):
            return False
        return bool(await self._deduplicator.win(make_reported_key(run.key.run_id)))

    async def _is_reported(self, run_id: str) -> bool:
        """Return True if a daemon has marked the run as reported. While the store is away, its last answer counts."""
        await self.prepare_reviews()
        return make_reported_key(run_id) in self._reported

    # -- a run that is still going ------------------------------------------------------------------------------------

    def _adopt_survivor(self, found: _FoundRun) -> bool:
        """Adopt the run if its process still runs on this machine. Return True if this daemon now follows it."""
        if found.job is None or not self._follow(found.job, found.run):
            return False
        if found.row is not None and found.id not in self._presumed:
            # The run was reported as interrupted, so its unknown end needs no second report.
            self._ending.mark_reported(found.id)
        return True

    def _follow(self, job: Job, run: OpenRun) -> bool:
        """Answer for the run in this daemon's run list and in the claim log. Return False if it has no process here."""
        if self._lists.get_own(run.key.run_id) is None:
            adopted = self._survivors.adopt(job, run)
            if adopted is None:
                return False
            self._lists.add(adopted)
        if run.claimed:
            self._run_claims.adopt(run.key.run_id)
        return True

    # -- a run that was interrupted -----------------------------------------------------------------------------------

    async def _interrupt_claimed(self, found: _FoundRun) -> Fate:
        """Record the interruption unless it has a row, and report it unless another daemon is known to have done so."""
        record = self._describe_interruption(found)
        is_recorded = self._is_recorded(found)
        was_resolved = is_recorded
        if not is_recorded and not self._only_log_decides(found.run):
            was_resolved = await self._win(found) is False  # Another daemon was first.
        # An open claim shows that the daemon which first resolved the run may not have reported it.
        is_reported = was_resolved and await self._is_reported(found.id)
        if not is_recorded:
            self._record(record)
        if found.job is not None and not is_reported:
            self._report(found.job, found.run, record)
        return _choose_fate(record)

    async def _interrupt_listed(self, found: _FoundRun) -> Fate | None:
        """Record and report the interruption, unless another daemon has. Return None if the store did not answer."""
        record = self._describe_interruption(found)
        if self._is_recorded(found):
            return _choose_fate(record)
        if self._only_log_decides(found.run):
            self._record(record)  # The leader reports it.
            return _choose_fate(record)
        if (is_first := await self._win(found)) is None:
            return None
        if is_first:
            self._record(record)
            if found.job is not None:
                self._report(found.job, found.run, record)
        return _choose_fate(record)

    def _presume_interrupted(self, found: _FoundRun) -> None:
        """Keep a job with ``onlyIfLastSucceeded`` from starting because of an earlier success.

        The run gets an interrupted row in memory, which its real result replaces.
        """
        if found.job is not None and found.job.options.only_if_last_succeeded:
            self._recorder.recent.merge(found.run.key.job, [self._describe_interruption(found)])
            if not self._is_recorded(found):
                self._presumed.add(found.id)

    def _describe_interruption(self, found: _FoundRun) -> RunRecord:
        """Return the run's interrupted row, or a new one."""
        return found.row or found.run.make_interrupted_record(self._clock.now().wall)

    def _only_log_decides(self, run: OpenRun) -> bool:
        """Return True if only the claim log can ensure that the run is reported once, because no store is shared."""
        return run.claimed and not self._state.shared

    async def _win(self, found: _FoundRun) -> bool | None:
        """Return True if this daemon is the first to resolve the run, or None if the store did not answer."""
        return None if found.stored is None else await self._deduplicator.win(found.id)

    def _report(self, job: Job, run: OpenRun, record: RunRecord) -> None:
        log = self._claims.open_log
        will_repeat = run.needs_repeat(job) and (log is None or log.may_repeat(run.key.run_id))
        self._observers.notify(RunObserver.on_interrupted, job, record, will_repeat)

    def _record(self, record: RunRecord) -> None:
        """Log an interruption, and add its row and its archived output to the history."""
        key, policy = record.key, self._state.policy
        self._log.warning(
            "job %s: run %s on %s: %s", key.job, key.run_id, record.node, record.fail_reason, extra=about_result(record)
        )
        if key.run_id in self._presumed:
            self._presumed.remove(key.run_id)
            self._recorder.publish_row(record)
        else:
            self._recorder.add_row(record)
        output = {name: text for name, text in (("stdout", record.stdout), ("stderr", record.stderr)) if text}
        if output and policy is not None:
            data: dict[str, Json] = {
                "runId": key.run_id,
                "finishedAt": record.finished_at,
                "interrupted": True,
                **output,
            }
            self._state.write(WriteKind.LOG, make_stream_name("logs", key.job), data, keep=policy.max_runs_per_job)
