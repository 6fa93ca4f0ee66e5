"""Repeats an occurrence together with its descendants, as further attempts that pass the admission rules.

The leader first names the attempts, and is then asked to add exactly those. A request that is executed twice therefore
adds each attempt once. An occurrence with a pending retry gets no further attempt: its retry starts at once.
"""

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from attrs import define
from msgspec import Struct, structs

from cronstable.config.loaded import LoadedConfig
from cronstable.model.account import JobHistory, Series
from cronstable.model.admission import OccurrenceStatus, ParentOccurrence
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.decision import Reason, Verdict
from cronstable.model.job import Job
from cronstable.model.policies import read_retry_policy
from cronstable.model.repairs import format_local
from cronstable.model.results import is_done, name_occurrence
from cronstable.model.runs import RunRecord
from cronstable.plugin.contract.commands import Rerun
from cronstable_daemon.engine.admission.controller import AdmissionController
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.values import Start
from cronstable_daemon.engine.dispatcher import Dispatcher
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.occurrences.ids import format_scheduled_at
from cronstable_daemon.engine.retry.manager import RetryManager
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.features.audit.rollbacks import RollbackHandler
from cronstable_daemon.features.audit.undone import UndoneList
from cronstable_daemon.features.cluster_view.statuses.leader_calls import LeaderCalls
from cronstable_daemon.features.repairs.coordinator import RepairCoordinator
from cronstable_daemon.features.repairs.date_finder import DateFinder
from cronstable_daemon.features.repairs.occurrence_judge import OccurrenceJudge
from cronstable_daemon.features.repairs.planned_reruns import (
    PlannedRerun,
    add_standing,
    choose_status,
    explain_blocked,
    explain_refusal,
    list_roots,
    mark_if_newer,
    split_spared,
)
from cronstable_daemon.features.repairs.result_finder import OccurrenceEnd, ResultFinder
from cronstable_daemon.features.repairs.rules.reruns import (
    MAX_RERUNS,
    explain_foreign_retry,
    explain_pending,
    fill_histories,
    find_series,
    list_descendants,
    list_occurrences,
    select_trusted,
)
from cronstable_daemon.http_api.other_schedules import explain_moved
from cronstable_daemon.http_api.refusal_codes import Code, Refusal, Values, advise_force
from cronstable_daemon.model.attempt import Attempt, Cause

LOG_TIMEOUT: Final[Seconds] = 5.0
CHECK_INTERVAL: Final[Seconds] = 0.02
_TOO_EARLY: Final = "nothing is rerun, because the leader is still finding out what has run; try again shortly"
_RESULTS: Final = frozenset(OccurrenceStatus) - {OccurrenceStatus.UNKNOWN, OccurrenceStatus.PENDING}
_TOO_MANY: Final = (
    f"it would rerun more than {MAX_RERUNS} occurrences; start a manual run for that time, and backfill the later jobs"
)


class AskPlan(Struct, frozen=True, tag="plan"):
    """A request for the attempts that would repeat an occurrence."""

    job: str
    scheduled_at: EpochSeconds | None
    force: bool


class AskRerun(Struct, frozen=True, tag="rerun"):
    """A request to add the attempts of a ``RerunPlan``, for the caller with the label ``by``."""

    reruns: tuple[Rerun, ...]
    by: str

    @property
    def job(self) -> str:
        """The job that the caller has named."""
        return self.reruns[0].job if self.reruns else ""


class RerunPlan(Struct, frozen=True, omit_defaults=True):
    """The answer to both requests. ``reruns`` has parents before their children."""

    reruns: tuple[Rerun, ...] = ()
    refusal: str | None = None
    is_temporary: bool = False
    needs_force: bool = False  # it has or may have succeeded, and the request would be accepted with ``force``
    spared: tuple[Rerun, ...] = ()
    code: str = Code.OTHER  # of the refusal, like ``values``
    values: Values = {}

    def get_refusal(self) -> Refusal | None:
        """Return the refusal with its code, or None if the plan is accepted."""
        return None if self.refusal is None else Refusal(self.refusal, self.code, self.values)

    def refuse(self, refusal: Refusal) -> RerunPlan:
        """Return this plan with a refusal that has a code."""
        return structs.replace(self, refusal=refusal.text, code=refusal.code, values=refusal.values)


@define(kw_only=True, eq=False, repr=False, slots=False)
class RerunPlanner:
    """Plans reruns and adds their attempts, on the node that starts the job's occurrences."""

    _loaded: LoadedConfig
    _gate: Gate
    _claims: ClaimLogClient
    _admissions: AdmissionController
    _result_finder: ResultFinder
    _retries: RetryManager
    _repairs: RepairCoordinator
    _judge: OccurrenceJudge
    _dates: DateFinder
    _history: RunHistory
    _undone: UndoneList
    _rollbacks: RollbackHandler
    _dispatcher: Dispatcher
    _calls: LeaderCalls
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._calls.serve(AskPlan, self._plan, acts=False)
        self._calls.serve(AskRerun, self._add, acts=True)

    async def repeat_skipped(
        self, parent: str, at: EpochSeconds, by: str, is_wanted: Callable[[Rerun], bool]
    ) -> tuple[Rerun, ...] | None:
        """Repeat the wanted descendants of a successful occurrence that are still skipped, and return them.

        Return None if the leader does not know of the success yet, or has not confirmed the attempts.
        """
        if (job := self._gate.jobs.get(parent)) is None:
            return None
        try:
            reruns = (await self.ask(job, AskPlan(parent, at, force=False))).reruns
            if not reruns or reruns[0].status is not OccurrenceStatus.SUCCESS:
                return None
            skipped = (each for each in reruns if each.status is OccurrenceStatus.SKIPPED)
            chosen = tuple(filter(is_wanted, skipped))
            if not chosen:
                return ()
            answer = await self.ask(job, AskRerun(chosen, by))
            return chosen if answer.refusal is None else None
        except OSError:
            return None

    async def ask(self, job: Job, request: AskPlan | AskRerun) -> RerunPlan:
        """Pass a request to the node that starts the job's occurrences. Raise ``OSError`` without an answer."""
        if self._claims.needs_claim(job) or (job.options.enabled and self._calls.is_connected):
            return await self._calls.ask(request, RerunPlan)
        return await (self._plan(request) if isinstance(request, AskPlan) else self._add(request))

    # -- on the node that starts the attempts -------------------------------------------------------------------------

    async def _plan(self, request: AskPlan) -> RerunPlan:
        """Name the attempts that would repeat an occurrence and its descendants."""
        jobs, now = self._gate.jobs, int(self._claims.wall)
        if (job := jobs.get(request.job)) is None:
            return RerunPlan(refusal="the leader does not know the job")
        is_claimed, children = (
            self._claims.needs_claim(job),
            list_descendants(jobs, self._loaded.config.rules, job.name),
        )
        if len(children) > MAX_RERUNS:
            return RerunPlan(refusal=_TOO_MANY)
        if not request.force and not await self._rollbacks.wait_corrected():
            return RerunPlan(refusal=_TOO_EARLY, is_temporary=True)
        await self._repairs.refresh(job.name)
        at = await self._choose_time(job, request.scheduled_at, now)
        if isinstance(at, RerunPlan):
            return at
        histories = fill_histories(jobs, children, await self._judge.read_chain(jobs, children, (job.name, at)))
        found = list_occurrences(histories, children, (job.name, at), now)
        if len(found) > MAX_RERUNS:
            return RerunPlan(refusal=_TOO_MANY)
        wanted = [(name, time) for name, time in found if self._claims.needs_claim(jobs[name]) == is_claimed]
        if (planned := await self._describe_all(jobs, histories, wanted)) is None:
            return RerunPlan(refusal="nothing is rerun, because the state store does not answer", is_temporary=True)
        if is_claimed and self._claims.open_log is None:
            raise OSError("the leader has changed")
        if not request.force and (refusal := _explain_never_due(planned[0], histories[job.name])):
            return RerunPlan(refusal=refusal)
        planned = [mark_if_newer(each, histories[each.job.name], histories[job.name]) for each in planned]
        repeated, spared = split_spared(planned, found, self._loaded.config.rules, force=request.force)
        plan = self._check(repeated, spared, force=request.force)
        return plan if request.force or plan.refusal else await self._check_dates(plan, repeated)

    async def _check_dates(self, plan: RerunPlan, repeated: Sequence[PlannedRerun]) -> RerunPlan:
        """Return the plan, with a refusal if an occurrence may get another date than it had."""
        for each in repeated:
            if doubt := await self._dates.explain_doubt(each.job, each.rerun.scheduled_at):
                advice = "force the rerun (--force) if that date is right, or restore the old zone first"
                refusal = advise_force(Code.RERUN_DATE_IN_DOUBT, doubt, advice)
                # With ``needs_force``, clients would replace the text by "may have succeeded".
                return RerunPlan(plan.reruns, spared=plan.spared).refuse(refusal)
        return plan

    async def _read(self, job: Job, since: EpochSeconds, until: EpochSeconds | None = None) -> JobHistory:
        found = await self._judge.read([job.name], since, until)
        return found.get(job.name) or JobHistory(job, ())

    async def _choose_time(self, job: Job, wanted: EpochSeconds | None, now: int) -> EpochSeconds | RerunPlan:
        """Return the occurrence to repeat, by default the newest, or a refusal if ``wanted`` is no past occurrence."""
        until = now if wanted is None else min(now, wanted)
        at = _find_newest(job, until)
        if at is not None and wanted == at:
            return at
        history = await self._read(job, until)
        if wanted is not None and wanted <= now and await self._was_due(job, history, wanted):
            return wanted
        former = history.former
        if former is not None and (at or 0) <= former.in_force_until:
            # The present schedule has no occurrence since the job's edit, so an earlier schedule decides.
            edited = min(until, int(former.in_force_until))
            at = _find_newest(history.get_version(edited).job, edited) or at
        if at is None:
            return RerunPlan(refusal=f"{job.name} has no such past occurrence; `cronstable run` starts it now")
        if wanted is None:
            return at
        hint = f"for the last occurrence before it, use --scheduled-at {format_local(job, at)}"
        if wanted > now:
            return RerunPlan(refusal=f"{format_scheduled_at(wanted)} is in the future; {hint}")
        return RerunPlan(refusal=f"{job.name} was not due at {format_scheduled_at(wanted)}; {hint}")

    async def _was_due(self, job: Job, history: JobHistory, at: EpochSeconds) -> bool:
        """Return True if the history or the claim log knows a time, which may be one of an earlier schedule."""
        if find_series(history, at) is not None:
            return True
        endings = await self._result_finder.read(job, [at])
        return endings is not None and endings[0].status in _RESULTS

    async def _describe_all(
        self, jobs: Mapping[str, Job], histories: Mapping[str, JobHistory], occurrences: Sequence[ParentOccurrence]
    ) -> list[PlannedRerun] | None:
        """Return the attempt that would repeat each occurrence, or None if the state store does not answer."""
        by_job: dict[str, list[EpochSeconds]] = {}
        for name, time in occurrences:
            by_job.setdefault(name, []).append(time)
        planned: dict[ParentOccurrence, PlannedRerun] = {}
        for name, times in by_job.items():
            rows = select_trusted(histories[name], self._undone.list_own(name))
            if (endings := await self._result_finder.read(jobs[name], times, rows)) is None:
                return None
            for time, ending in zip(times, endings, strict=True):
                series = find_series(histories[name], time)
                rerun = self._describe(jobs[name], time, ending, series)
                has_foreign_retry = ending.retry_at is not None
                is_unrecorded = series is None and ending.manual_run is None
                is_too_early = is_unrecorded and time < histories[name].added_at
                if is_too_early or (is_unrecorded and not jobs[name].options.enabled):
                    rerun = _mark_unrecorded(rerun)
                planned[name, time] = PlannedRerun(
                    jobs[name], rerun, series, has_foreign_retry=has_foreign_retry, is_before_job=is_too_early
                )
        return [planned[each] for each in occurrences]

    def _check(self, planned: Sequence[PlannedRerun], left: Sequence[PlannedRerun], *, force: bool) -> RerunPlan:
        """Return the plan, with a refusal if the occurrences may not be repeated in their present state."""
        reruns, spared = tuple(each.rerun for each in planned), tuple(each.rerun for each in left)
        if self._has_free_retry(reruns[0]) or (refusal := explain_refusal(planned, force=force)) is None:
            if closed := self._check_gate(planned[0].job):
                return RerunPlan(reruns, spared=spared).refuse(closed)
            config = self._loaded.config
            blocked = None if force else explain_blocked(planned[0], config.rules, config.jobs)
            return RerunPlan(reruns, blocked, spared=spared)
        if self._claims.needs_claim(planned[0].job) and self._claims.is_in_open_gap(*planned[0].key):
            return RerunPlan(reruns, _TOO_EARLY, is_temporary=True, spared=spared)
        needs_force = explain_refusal(planned, force=True) is None
        return RerunPlan(reruns, needs_force=needs_force, spared=spared).refuse(refusal)

    def _describe(self, job: Job, at: EpochSeconds, ending: OccurrenceEnd, series: Series | None) -> Rerun:
        """Return the attempt that would repeat an occurrence. A pending retry is that attempt."""
        work, attempt = name_occurrence(job.name, at), read_retry_policy(job.options.raw).begin_round(ending.attempt)
        if self._repairs.is_running(work):
            return Rerun(job.name, at, attempt, OccurrenceStatus.PENDING, "a manual run for that time is running")
        if (waiting := self._retries.find_waiting(work)) is not None:
            retry = self._retries.pending[job.name]
            detail = ending.detail or f"retry {retry.attempt} is due at {format_scheduled_at(int(retry.at))}"
            return Rerun(job.name, at, waiting, OccurrenceStatus.PENDING, detail)
        if ending.retry_at is not None:
            return Rerun(job.name, at, attempt, OccurrenceStatus.PENDING, explain_foreign_retry(ending.retry_at))
        rerun = Rerun(job.name, at, attempt, choose_status(job, ending.status, series), ending.detail)
        if series is None and ending.manual_run is not None and (failure := ending.manual_run.fail_text):
            return replace(rerun, text=f"only a manual run is on record, which failed: {failure}")
        return rerun if series is None or ending.status is OccurrenceStatus.PENDING else add_standing(rerun, series)

    def _has_free_retry(self, rerun: Rerun) -> bool:
        """Return True if the attempt is a pending retry that no manual run holds."""
        work = name_occurrence(rerun.job, rerun.scheduled_at)
        return self._retries.find_waiting(work) == rerun.attempt and not self._repairs.is_running(work)

    def _check_gate(self, job: Job) -> Refusal | None:
        decision = self._gate.check_ownership(job)
        if decision.verdict is Verdict.RUN or decision.reason is Reason.MAINTENANCE:
            return None  # The admission queue keeps a rerun until the end of a window.
        is_about_job = decision.reason in (Reason.PAUSED, Reason.DISABLED)
        code = Code.OTHER if is_about_job else Code.WRONG_NODE
        return Refusal(f"nothing is rerun, because {decision.reason.clause}", code)

    async def _has_succeeded_since(self, named: Rerun) -> bool:
        """Return True if a manual run has done the work since the plan was made."""
        job = self._gate.jobs.get(named.job)
        if job is None or named.status in (OccurrenceStatus.SUCCESS, OccurrenceStatus.PENDING):
            return False
        endings = await self._result_finder.read(job, [named.scheduled_at]) or ()
        return any(each.status is OccurrenceStatus.SUCCESS and each.attempt < named.attempt for each in endings)

    async def _pass_on_results(self, reruns: Sequence[Rerun]) -> None:
        """Give the admission rules the results of the parents that are not repeated, as the audit knows them.

        The rules may remember a failure that a manual run on another node has repaired. The rules also cannot find a
        row in a peer's store, so such a row is copied to this node's store.
        """
        jobs, rules = self._gate.jobs, self._loaded.config.rules
        repeated = {each.job for each in reruns}
        needs = dict.fromkeys((name, each.scheduled_at) for each in reruns for name in rules.list_parents(each.job))
        for name, child_time in needs:
            if name not in jobs or name in repeated:
                continue
            if (row := await self._find_result(jobs[name], child_time)) is None:
                continue
            for ending in await self._result_finder.read(jobs[name], [row.key.nominal_time or 0]) or ():
                is_done_here = ending.status is OccurrenceStatus.SUCCESS
                if ending.status is OccurrenceStatus.UNKNOWN or (is_done(row) and not is_done_here):
                    self._history.store(row)
                    self._history.merge(name, [row])
                    await self._history.wait_stored(LOG_TIMEOUT)
            if is_done(row):
                self._admissions.on_recorded(row)

    async def _find_result(self, parent: Job, child_time: EpochSeconds) -> RunRecord | None:
        """Return the run that decides the occurrence for which a child waits, under the parent's present name."""
        at = _find_newest(parent, child_time) or child_time
        history = await self._read(parent, at, child_time)
        due = _find_newest(history.get_version(child_time).job, child_time) or at
        if due < at:  # The parent had another schedule then.
            history = await self._read(parent, due, child_time)
        series = find_series(history, due)
        if series is None or series.row is None or not series.row.key.run_id:
            return None
        return replace(series.row, key=replace(series.row.key, job=parent.name))

    async def _add(self, request: AskRerun) -> RerunPlan:
        roots = list_roots(request.reruns, self._loaded.config.rules)
        for root in roots:
            if await self._has_succeeded_since(root):
                return RerunPlan(refusal="nothing is rerun, because a manual run has just succeeded")
        await self._pass_on_results(request.reruns)
        jobs = self._gate.jobs
        if not request.reruns or any(each.job not in jobs for each in request.reruns):
            return RerunPlan(refusal="nothing is rerun, because the jobs have just changed", is_temporary=True)
        is_claimed = self._claims.needs_claim(jobs[request.reruns[0].job])
        # A pending occurrence is the one whose retry starts now, or it waits for that one.
        ended = (each for each in request.reruns if each.status is not OccurrenceStatus.PENDING)
        new = [
            each for each in ended if self._result_finder.find_last_attempt(each.job, each.scheduled_at) < each.attempt
        ]
        for each in new:
            is_repaired = self._repairs.is_running(name_occurrence(each.job, each.scheduled_at))
            if is_repaired or self._result_finder.is_in_progress(jobs[each.job], each.scheduled_at):
                return RerunPlan(refusal=explain_pending(each.job, each.scheduled_at))
        starts = [Start(each.job, each.scheduled_at, each.attempt, late=True) for each in new]
        if is_claimed and not self._admissions.logged.add_reruns(starts, request.by):
            return RerunPlan(refusal="nothing is rerun, because too many attempts wait", is_temporary=True)
        for root in filter(self._has_free_retry, roots):
            self._log.info("job %s: %a starts retry %d now", root.job, request.by, root.attempt)
            self._retries.hasten(root.job, request.by)
        for start in starts:
            due = format_scheduled_at(start.at)
            self._log.info("job %s: %a repeats %s as attempt %d", start.job, request.by, due, start.attempt)
            if not is_claimed:
                attempt = Attempt(jobs[start.job], Cause.RERUN, start.at, start.attempt, started_by=request.by)
                self._dispatcher.start(attempt, is_last_try=True)
        if is_claimed:
            await self._wait_until_logged(request.reruns)
        return RerunPlan(request.reruns)

    async def _wait_until_logged(self, reruns: Sequence[Rerun]) -> None:
        deadline, log = self._clock.now().boot + LOG_TIMEOUT, self._claims.open_log
        while log is not None and log.is_current and self._clock.now().boot < deadline:
            if not any(log.waits.is_unlogged(each.job, each.scheduled_at) for each in reruns):
                return
            await self._clock.sleep(CHECK_INTERVAL)
        raise OSError("the claim log has not taken it")


def _explain_never_due(root: PlannedRerun, history: JobHistory) -> str | None:
    """Return the refusal for a time whose date had another time. Force would do that date's work twice."""
    if root.series is not None or root.rerun.status is not OccurrenceStatus.UNKNOWN:
        return None
    moved = explain_moved(history, root.rerun.scheduled_at)
    return moved and f"{root.label} was never due: {moved}; name that time"


def _mark_unrecorded(rerun: Rerun) -> Rerun:
    """Give words to a time at which the job was not in force. Its status alone would be shown as "may have run"."""
    if rerun.status is OccurrenceStatus.UNKNOWN and not rerun.text:
        return replace(rerun, text="no run is recorded")
    return rerun


def _find_newest(job: Job, until: EpochSeconds) -> EpochSeconds | None:
    return job.schedule.prev_before(until + 1) if job.schedule.timed and until >= 0 else None
