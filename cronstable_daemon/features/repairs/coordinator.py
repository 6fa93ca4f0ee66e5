"""Keeps a manual run and a retry from doing the same work, on any two nodes."""

from collections.abc import Collection, Iterator, Sequence
from typing import Any, Final

import anyio
from anyio.abc import TaskGroup
from attrs import define
from msgspec import Struct
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.judging import make_judge
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.cluster_runs import JobRuns
from cronstable.model.decision import Reason
from cronstable.model.job import Job
from cronstable.model.results import ends_work, find_interrupted, find_result, stands_for
from cronstable.model.runs import RunKey, RunRecord, Trigger, is_skipped_start
from cronstable.plugin.contract.cluster_runs import ClusterRuns
from cronstable.plugin.contract.commands import Refused, StartRun
from cronstable.plugin.contract.host import Host
from cronstable_daemon.engine.admission.controller import AdmissionController
from cronstable_daemon.engine.admission.lookups import OccurrenceReader
from cronstable_daemon.engine.advisers import RetryAdviser
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.memory.recent_runs import RecentRuns
from cronstable_daemon.engine.retry.lookup import RetryLookup
from cronstable_daemon.engine.retry.manager import RetryManager
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state.rules.records import decode_run, encode_run
from cronstable_daemon.features.cluster_view.statuses.leader_calls import ANSWER_TIMEOUT, LeaderCalls
from cronstable_daemon.features.cluster_view.statuses.status_exchange import StatusExchange
from cronstable_daemon.features.repairs.date_finder import DateFinder
from cronstable_daemon.features.repairs.occurrence_judge import OccurrenceJudge
from cronstable_daemon.features.repairs.refusing import refuse
from cronstable_daemon.features.repairs.result_finder import ResultFinder, explain_skip
from cronstable_daemon.features.repairs.rules.repairs import (
    STORE_AWAY,
    AskHold,
    PastWork,
    UnfinishedWork,
    WorkFacts,
    add_series,
    explain_need_for_force,
    explain_no_repair,
    explain_repeat,
    explain_retrying,
    list_warnings,
    sum_up_work,
)
from cronstable_daemon.model.attempt import Attempt

REPORT_TRIES: Final = 60
"""How often a success is sent to a leader that does not answer. The tries take about ten minutes."""
CHECK_INTERVAL: Final[Seconds] = 0.05


class ReportSuccess(Struct, frozen=True, tag="repaired"):
    """The history row of a manual run that has succeeded on another node."""

    job: str
    row: dict[str, Any]


class Checked(Struct, frozen=True):
    """A manual start that may go on. ``at`` is the time that it runs for."""

    at: EpochSeconds | None
    warning: str | None = None


@define(kw_only=True, eq=False, repr=False, slots=False)
class RepairCoordinator(RunObserver, RetryAdviser):
    """Publishes an ``AskHold`` for each manual run that stands for an occurrence, until the leader knows its result."""

    _tasks: TaskGroup
    _loaded: LoadedConfig
    _scopes: JobScopes
    _recent: RecentRuns
    _admissions: AdmissionController
    _retries: RetryManager
    _planned: RetryLookup
    _occurrences: OccurrenceReader
    _result_finder: ResultFinder
    _runs: ClusterRuns
    _host: Host
    _judge: OccurrenceJudge
    _dates: DateFinder
    _status_exchange: StatusExchange
    _calls: LeaderCalls
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._holds: dict[str, AskHold] = {}  # of this node's runs, by run id
        self._asked: set[str] = set()  # the runs whose success the leader needs
        self._with_retry: set[str] = set()  # the runs whose work has a retry already
        self._reporting: set[str] = set()
        self._seen_version = 0
        self._seen_pending: Collection[str] = ()  # the jobs that had a pending retry at that version
        self._calls.serve(AskHold, self._look, acts=False)
        self._calls.serve(ReportSuccess, self._accept, acts=False)
        self._status_exchange.readers.append(self._follow_rows)

    # -- on the node that starts the run ------------------------------------------------------------------------------

    async def take(self, attempt: Attempt, command: StartRun) -> Checked | Refused:
        """Hold the retry of the attempt's work, and check whether that work is done. Call ``release`` in any case."""
        checked = await self._check(attempt, command)
        if isinstance(checked, Refused) or checked.at is not None or attempt.params:
            return checked
        entry = make_judge(self._host.snapshot()).advise_next(attempt.job)
        advice = None if entry is None else explain_no_repair(entry)
        return Checked(None, "; ".join(filter(None, (checked.warning, advice))) or None)

    async def _check(self, attempt: Attempt, command: StartRun) -> Checked | Refused:
        job = attempt.job
        run_id = attempt.run_id or ""
        at = attempt.requested_for
        if not (job.options.has_retries or (at is not None and job.schedule.timed)):
            return Checked(at)
        request = AskHold(job.name, run_id, at, attempt.params, tuple(sorted(command.params)), takes_time=at is None)
        self._hold(job, request)
        found, is_asked = await self._find(job, request)
        if at is not None and job.schedule.timed and not attempt.params:
            found = await self._add_standing(job, at, found, is_named=bool(command.params))
        may_overlap_retry = command.force or request.takes_time
        if not may_overlap_retry and (refusal := explain_retrying(found)):
            return refuse(refusal, admission="wait")
        if command.once and (repeat := explain_repeat(found)):
            return Refused(repeat, repeats=True)
        if not command.force and (refusal := explain_need_for_force(found)):
            return refuse(refusal, admission="skip")
        if found.has_retry:
            self._with_retry.add(run_id)
        if found.has_retry or is_asked:
            self._asked.add(run_id)
        is_parent = job.name in self._loaded.config.rules.parents and not attempt.params
        warning = "; ".join(list_warnings(request, found, is_parent=is_parent)) or None
        if request.takes_time and not found.has_retry:
            self.release(run_id)
            return Checked(None, warning)
        self._hold(job, AskHold(job.name, run_id, found.at, attempt.params))
        return Checked(found.at, warning)

    async def _add_standing(self, job: Job, at: EpochSeconds, found: WorkFacts, *, is_named: bool) -> WorkFacts:
        """Add what the audit knows of the occurrence. With ``is_named`` parameters, its runs may be other work."""
        try:
            series = None if found.unchecked == STORE_AWAY else await self._judge.judge(job.name, at)
        except TimeoutError:
            return replace(found, unchecked="whether that time was dismissed, because the daemon is too busy")
        if series is None:
            return found
        found = replace(found, date_doubt=await self._dates.explain_doubt(job, at))
        return add_series(job, found, series, is_named=is_named)

    def _hold(self, job: Job, request: AskHold) -> None:
        self._holds[request.run_id] = request
        if self._scopes.is_elected(job):
            self._calls.publish(_name_call(request.run_id), request)

    async def _find(self, job: Job, request: AskHold) -> tuple[WorkFacts, bool]:
        """Return what is known of the work, and whether that took a call to the leader."""
        if self._scopes.is_elected(job):
            await self._runs.refresh()
        found = await self._look(request)
        if self._calls.is_here(job.name) or not self._may_be_open(job, found):
            return found, False
        # The retry may start before the leader reads the request. Its answer is then about that retry's time.
        request = replace(request, at=found.at)
        self._hold(job, request)
        try:
            if not self._calls.is_connected:
                raise OSError("the leader cannot be reached")
            answer = await self._calls.wait(_name_call(request.run_id), job.name, WorkFacts)
        except OSError as error:
            return replace(found, unchecked=f"whether a retry or another run does the same work, because {error}"), True
        return (await self._look(request) if answer is None else answer.merge(found)), True

    def _may_be_open(self, job: Job, found: WorkFacts) -> bool:
        """Return False if the shared runs show that the leader has no work of the job, and it need not be asked."""
        runs, coverage = self._runs.get_job(job), self._runs.get_coverage()
        is_waiting = any(job.name in each.waiting or job.name in each.retries for each in self._runs.list_members())
        has_failed = runs.last is not None and runs.last.failing and job.options.has_retries
        is_scheduled = any(run.key.trigger is not Trigger.MANUAL for _, run in runs.running)
        return found.has_retry or is_waiting or has_failed or is_scheduled or coverage.note is not None

    def has_retry(self, run_id: str) -> bool:
        return run_id in self._with_retry

    def on_finished(self, job: Job, record: RunRecord) -> None:
        run_id = record.key.run_id
        is_needed = run_id in self._asked or self._loaded.stopping
        if run_id in self._holds and ends_work(record) and is_needed and not self._calls.is_here(job.name):
            self._reporting.add(run_id)
            self._tasks.start_soon(self._report, record)

    async def tell_leader(self, success: RunRecord) -> bool:
        """Send a success to the node that starts the job's children. Return False if it has not answered."""
        report = ReportSuccess(success.key.job, dict(encode_run(success, self._loaded.node)))
        try:
            return await self._calls.ask(report, bool, outlasts_stop=True)
        except OSError:
            return False

    async def _report(self, record: RunRecord) -> None:
        for _ in range(REPORT_TRIES):
            if await self.tell_leader(record):
                break
        self._reporting.remove(record.key.run_id)
        self.release(record.key.run_id)

    def release(self, run_id: str) -> None:
        """End the hold of a run that has ended or will not start, unless the leader has yet to hear of its success."""
        self._with_retry.discard(run_id)
        self._asked.discard(run_id)
        if run_id not in self._reporting and self._holds.pop(run_id, None) is not None:
            self._calls.withdraw(_name_call(run_id))

    async def finish(self) -> None:
        """At the stop, wait briefly until the leader has heard of each success."""
        with anyio.move_on_after(ANSWER_TIMEOUT):
            while self._reporting and self._calls.is_connected:
                await self._clock.sleep(CHECK_INTERVAL)

    # -- on any node, and with certainty on the leader ----------------------------------------------------------------

    async def _look(self, request: AskHold) -> WorkFacts:
        """Return what this node knows of the work."""
        if (job := self._loaded.jobs.get(request.job)) is None:
            return WorkFacts(request.at)
        waiting = [first for first in await self._planned.list_waiting(job) if request.covers(first)]
        sequences = [*waiting, *filter(request.covers, self._planned.list_planned(job))]
        at = sequences[0].nominal_time if sequences else request.at
        runs = self._get_runs(job)
        if at is None:
            return WorkFacts(None, has_retry=bool(waiting))
        unfinished = self._find_unfinished(job, request, at, runs, waiting)
        return sum_up_work(request, at, unfinished, await self._read_past_work(job, request, at, runs))

    def _find_unfinished(
        self, job: Job, request: AskHold, at: EpochSeconds, runs: JobRuns, waiting: Sequence[RunKey]
    ) -> UnfinishedWork:
        """Find the attempts for ``at`` that have not ended. ``waiting`` has the first run of each waiting retry."""
        work = replace(request, at=at).key
        triggers = {run.key.trigger for _, run in runs.running if stands_for(run.key, work)}
        has_active_retry = self._retries.is_retrying(work) or Trigger.RETRY in triggers
        is_in_progress = (
            not request.params and self._calls.is_here(job.name) and self._result_finder.is_in_progress(job, at)
        )
        others = (each for each in self._list_holds(job.name) if each.run_id != request.run_id)
        has_active_run = bool(triggers) or (not request.params and self._result_finder.is_on_peer(job, at))
        return UnfinishedWork(
            has_waiting_retry=bool(waiting),
            has_active_retry=has_active_retry,
            has_active_run=has_active_run,
            has_manual_run=any(each.covers(work) for each in others),
            is_in_progress=is_in_progress,
        )

    async def _read_past_work(self, job: Job, request: AskHold, at: EpochSeconds, runs: JobRuns) -> PastWork:
        """Read the result for ``at`` from the stored history and from the rows that the nodes share."""
        rows = await self._occurrences.read_rows(job, at, is_thorough=True)
        defaults = tuple(job.options.fill_params(()).items())
        known = (*(rows or ()), *runs.history)
        result = find_result(known, at, request.given, defaults)
        skip = None
        if result is not None and result.skip_reason in (Reason.NOT_ADMITTED, Reason.MISSED_BY_RULE):
            skip = explain_skip(result)
        interrupted = None if job.options.rerun_unfinished else find_interrupted(known, at, request.given, defaults)
        return PastWork(
            result,
            skip=skip,
            is_store_away=rows is None,
            lacks_other_nodes=self._scopes.is_elected(job) and self._runs.get_coverage().source == "none",
            interrupted=None if interrupted is None else interrupted.key.run_id,
        )

    def _get_runs(self, job: Job) -> JobRuns:
        return self._runs.get_job(job, None if self._scopes.get(job).all_runs else self._loaded.node)

    # -- on the leader ------------------------------------------------------------------------------------------------

    def is_running(self, work: RunKey) -> bool:
        """Return True if a manual run on any node does the same work, or is about to."""
        return any(hold.covers(work) for hold in self._list_holds(work.job))

    async def refresh(self, name: str) -> None:
        """Fetch the other nodes' runs, and end the job's retry if one of them has done its work."""
        await self._runs.refresh()
        self._end_if_done(name)

    def _list_holds(self, name: str) -> Iterator[AskHold]:
        yield from self._holds.values()
        if (job := self._loaded.jobs.get(name)) is not None and self._scopes.is_elected(job):
            yield from (hold for hold, _ in self._calls.list_published(AskHold))
            # The status of a stopping gossip node, or of a node that is cut off from the election, does not arrive.
            keys = (run.key for _, run in self._runs.get_job(job).running if run.key.trigger is Trigger.MANUAL)
            yield from (AskHold(name, key.run_id, key.requested_for, key.params) for key in keys if key.requested_for)

    def holds_retry(self, first: RunKey) -> bool:
        self._end_if_done(first.job)
        return self._retries.get_first_run(first.job) is None or self.is_running(first)

    def is_known_done(self, first: RunKey, since: float) -> bool:
        job = self._find_elected(first.job)
        if job is None:
            return False
        later = (row for row in self._runs.get_job(job).history if row.finished_at > since)
        return any(ends_work(row) and stands_for(row.key, first) for row in later)

    async def is_done_elsewhere(self, first: RunKey, since: float) -> bool:
        if self._find_elected(first.job) is not None:
            await self._runs.refresh()
        return self.is_known_done(first, since)

    def _find_elected(self, name: str) -> Job | None:
        """Return the job that has or had this name, if an election decides where it runs."""
        job = self._loaded.find_job(name)
        return job if job is not None and self._scopes.is_elected(job) else None

    def _follow_rows(self) -> None:
        """Look for successes that no call has reported, among the shared rows of the jobs with a pending retry."""
        pending = self._retries.pending
        previous_version = self._seen_version
        self._seen_version = self._runs.version
        new_jobs = pending.keys() - self._seen_pending  # After a restart, the rows can arrive before the retry.
        self._seen_pending = pending
        if not pending:
            return
        changed_jobs = {name for name, _ in self._runs.list_changed(previous_version) if name in pending}
        for name in sorted(changed_jobs | new_jobs):
            self._end_if_done(name)

    def _end_if_done(self, name: str) -> None:
        """End the job's retry if a manual run on any node has done its work, or a rerun has taken its place."""
        job = self._loaded.jobs.get(name)
        if job is None or not self._scopes.is_elected(job):
            return
        runs = self._runs.get_job(job)
        for row in runs.history:
            if self._retries.end_if_done(row, is_new=False):
                self._admissions.on_recorded(row)
            elif not is_skipped_start(row):
                self._retries.end_if_rerun(row.key)
        for _, run in runs.running:
            self._retries.end_if_rerun(run.key)

    async def _accept(self, report: ReportSuccess) -> bool:
        if report.job in self._loaded.jobs and (row := decode_run(report.job, report.row)) is not None:
            self._recent.merge(report.job, [row])
            self._admissions.on_recorded(row)
            self._retries.end_if_done(row, is_new=True)
        return True


def _name_call(run_id: str) -> str:
    return f"hold-{run_id}"
