"""Ends the retries and starts the children of a run that was presumed interrupted or lost, but has succeeded."""

import logging
from collections.abc import Container
from typing import Final

from anyio.abc import TaskGroup
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.account import JobHistory, judge_row
from cronstable.model.admission import ParentOccurrence
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.decision import Reason
from cronstable.model.job import Job
from cronstable.model.results import find_result, is_done
from cronstable.model.rows import make_skipped_row
from cronstable.model.runs import LATE_SUCCESS, Outcome, RunKey, RunRecord
from cronstable.plugin.contract.commands import Rerun
from cronstable.plugin.contract.system import Ids
from cronstable_daemon.engine.admission.lookups import OccurrenceReader
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.run_claims import RunClaims
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.retry.manager import RetryManager
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.deduplicator import ActionDeduplicator
from cronstable_daemon.features.audit.rules.dismissals import make_confirmation
from cronstable_daemon.features.repairs.occurrence_judge import OccurrenceJudge
from cronstable_daemon.features.repairs.rerun_planner import RerunPlanner
from cronstable_daemon.features.repairs.rules.reruns import list_descendants, list_occurrences
from cronstable_daemon.model.attempt import Attempt, Cause

PAUSE: Final[Seconds] = 2.0
"""The pause before each look at the history. Skips that are already decided get their rows in that time."""
MAX_TRIES: Final = 10
"""How often a leader is asked for the further attempts. After that, the children count as missed."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class LateSuccesses(RunObserver):
    """Gives a further attempt to each descendant that needs the parent's success, and was skipped for lack of it.

    Both the node that corrects the parent's row and the node that ran the parent ask for it, because either may be the
    only one that knows. The leader adds each attempt once.
    """

    _tasks: TaskGroup
    _loaded: LoadedConfig
    _gate: Gate
    _claims: ClaimLogClient
    _run_claims: RunClaims
    _state: StateClient
    _deduplicator: ActionDeduplicator
    _occurrences: OccurrenceReader
    _judge: OccurrenceJudge
    _rerun_planner: RerunPlanner
    _retries: RetryManager
    _recorder: RunRecorder
    _ids: Ids
    _clock: Clock
    _log: logging.Logger

    def on_corrected(self, record: RunRecord) -> None:
        self._retries.end_if_done(record, is_new=True)  # This ends only the retries of a manual run.
        if is_done(record) and self._has_further_attempt(record.key):
            self._confirm(record)
        if (at := self._find_awaited_time(record)) is not None:
            self._tasks.start_soon(self._start_children, record.key.job, at)

    def _has_further_attempt(self, key: RunKey) -> bool:
        """Return True if a retry of the run's work waits, or a later attempt has failed."""
        if key.scheduled_at is None:
            return False
        last = find_result(self._recorder.recent.get_history().get(key.job, ()), key.scheduled_at)
        return self._retries.find_waiting(key) is not None or (last is not None and not is_done(last))

    def _confirm(self, success: RunRecord) -> None:
        """Confirm the occurrence as a person would. Its last attempt would otherwise decide whether it is done."""
        reason, now = f"run {success.key.run_id} has succeeded", self._clock.now().wall
        row = make_confirmation(judge_row(success), None, LATE_SUCCESS, reason, now, self._ids.token(8))
        self._recorder.add_row(row)
        self._retries.end_if_done(row, is_new=True)

    def on_finished(self, job: Job, record: RunRecord) -> None:
        if (at := self._find_awaited_time(record)) is None or not self._state.shared:
            return
        has_kept_claim = self._claims.open_log is not None and self._run_claims.is_open(record.key.run_id)
        if self._claims.needs_claim(job) and not has_kept_claim:
            self._tasks.start_soon(self._check_own_run, record.key, at)

    def _find_awaited_time(self, record: RunRecord) -> EpochSeconds | None:
        """Return the scheduled time of a parent's success, or None for any other row."""
        is_awaited = record.outcome is Outcome.SUCCESS and record.key.job in self._loaded.config.rules.parents
        return record.key.scheduled_at if is_awaited else None

    async def _check_own_run(self, key: RunKey, at: EpochSeconds) -> None:
        """Start the children if another node has reported this node's run as interrupted."""
        while (reported := await self._deduplicator.read_keys()) is None and self._state.configured:
            await self._clock.sleep(PAUSE)
        if key.run_id in (reported or ()):
            await self._start_children(key.job, at)

    async def _start_children(self, parent: str, at: EpochSeconds) -> None:
        try:
            await self._repeat_or_miss(parent, at)
        except Exception:  # noqa: BLE001 - an escaping error would stop the daemon
            self._log.exception("job %s: starting its children after its late success failed", parent)

    async def _repeat_or_miss(self, parent: str, at: EpochSeconds) -> None:
        """Repeat the skipped descendants of a success. One that is too late, or cannot be repeated, is missed."""
        handled: set[ParentOccurrence] = set()
        tries = 0
        while skipped := await self._read_skips(parent, at, handled):
            tries += 1
            missed = set(skipped)
            if tries <= MAX_TRIES:
                missed = {(name, time) for name, time in skipped if self._is_past_deadline(name, time)}
            for name, time in sorted(missed):
                self._record_miss(RunKey("", name, time, skipped[name, time].key.attempt), parent)
            handled |= missed
            wanted = skipped.keys() - missed
            if wanted and await self._repeat(parent, at, wanted):
                handled |= wanted

    async def _repeat(self, parent: str, at: EpochSeconds, wanted: Container[ParentOccurrence]) -> bool:
        def is_wanted(rerun: Rerun) -> bool:
            return (rerun.job, rerun.scheduled_at) in wanted

        return await self._rerun_planner.repeat_skipped(parent, at, LATE_SUCCESS, is_wanted) is not None

    async def _read_skips(
        self, parent: str, at: EpochSeconds, handled: Container[ParentOccurrence]
    ) -> dict[ParentOccurrence, RunRecord]:
        """Return the row of each further descendant that a rule has skipped, if the parent is done."""
        results = None
        while results is None:
            await self._clock.sleep(PAUSE)
            results = await self._read_results(parent, at)
        if not is_done(results.pop((parent, at), None)):
            return {}
        skips = {each: row for each, row in results.items() if row.skip_reason == Reason.NOT_ADMITTED}
        return {each: row for each, row in skips.items() if each not in handled}

    async def _read_results(self, parent: str, at: EpochSeconds) -> dict[ParentOccurrence, RunRecord] | None:
        """Return the results of the parent and of the descendants that need it, or None if the store did not answer."""
        jobs, rules = self._gate.jobs, self._loaded.config.rules
        if parent not in jobs:
            return {}
        names = {parent}
        for name in rules.list_blocked(parent):
            if name in jobs and self._may_run(jobs[name]):
                names.add(name)
        children = list_descendants(jobs, rules, parent)
        histories = {
            parent: JobHistory(jobs[parent], ()),
            **await self._judge.read_chain(jobs, children, (parent, at)),
        }
        results = {}
        for name, time in list_occurrences(histories, children, (parent, at), int(self._claims.wall)):
            if name in names:
                rows = await self._occurrences.read_rows(jobs[name], time, is_thorough=True, until=time)
                if rows is None:
                    return None
                if (row := find_result(rows, time)) is not None:
                    results[name, time] = row
        return results

    def _may_run(self, job: Job) -> bool:
        """Return True if the job's own conditions hold. The gate does not check them for a further attempt."""
        return self._gate.check_conditions(Attempt(job, Cause.DUE)) is None

    def _is_past_deadline(self, name: str, at: EpochSeconds) -> bool:
        job = self._gate.jobs.get(name)
        deadline = None if job is None else job.options.starting_deadline
        return deadline is not None and self._claims.wall > at + deadline

    def _record_miss(self, key: RunKey, parent: str) -> None:
        now = self._clock.now().wall
        detail = f"the success of {parent} became known too late"
        self._recorder.add_row(make_skipped_row(key, at=now, reason=Reason.MISSED_BY_RULE.value, detail=detail))
