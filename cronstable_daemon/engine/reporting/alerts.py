"""Implements ``alert``: one message when a job fails, reminders, and one message when it recovers.

This file says how each result changes a job's incident. ``incident_keeper.py`` stores the change and sends the message.
"""

from collections.abc import Sequence
from functools import cached_property, partial
from typing import Final

import anyio
from anyio.abc import TaskGroup
from attrs import define
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.model.cluster_runs import is_still_stuck, read_max_runtime
from cronstable.model.decision import IN_ROLLOUT, OVERTAKEN, ROLLED_BACK, STUCK, Reason
from cronstable.model.hooks import FAILURE_EVENTS
from cronstable.model.job import Job, is_every_node
from cronstable.model.job_state import (
    CLOSING,
    count_failed,
    covers,
    judge_job,
    list_failed,
    may_settle,
    select_deciding,
    settles,
)
from cronstable.model.output import discard_output, shorten_output
from cronstable.model.policies import AlertPolicy
from cronstable.model.results import LastRun
from cronstable.model.runs import Outcome, RowKind, RunRecord, had_nothing_to_do, merge_rows
from cronstable.plugin.contract.cluster_runs import ClusterRuns
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.notifier import Report
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.memory.recent_runs import RecentRuns
from cronstable_daemon.engine.occurrences.frequency import is_more_than_hourly
from cronstable_daemon.engine.reporting.alert_output import READ_TIMEOUT
from cronstable_daemon.engine.reporting.alert_reports import PARENT_TIMEOUT
from cronstable_daemon.engine.reporting.groups import AlertGrouper
from cronstable_daemon.engine.reporting.incident_keeper import IncidentKeeper
from cronstable_daemon.engine.reporting.incident_queue import (
    QUEUE_LIMIT,
    UPDATE_TIMEOUT,
    find_only_node,
)
from cronstable_daemon.engine.reporting.incidents import Change, IncidentStore, is_for_hooks
from cronstable_daemon.engine.reporting.inherited_pages import InheritedPageCloser
from cronstable_daemon.engine.reporting.job_runs import select_runs
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.engine.reporting.rules.alerts import (
    Incident,
    MissedRow,
    add_failure,
    add_missed,
    add_recovery,
    is_unreported,
    note_failed_time,
    note_missed,
    recount,
    tell,
    tell_failure_after_misses,
)
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.engine.state.rules.records import decode_run, encode_run
from cronstable_daemon.system.delivery_queue import DeliveryQueue

SEARCHED_ROWS: Final = (20, 1000)
"""How many history rows are searched for the last success, first and at most."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class AlertSender(RunObserver):
    """Turns the results of runs into alerts. The updates of one job are applied in order, in the background."""

    _tasks: TaskGroup
    _loaded: LoadedConfig
    _active: ActiveRuns
    _recent: RecentRuns
    _host: Host
    _state: StateClient
    _gate: Gate
    _scopes: JobScopes
    _versions: JobVersions
    _incidents: IncidentStore
    _reports: ReportSender
    _grouper: AlertGrouper
    _advisers: Advisers

    def __attrs_post_init__(self) -> None:
        self._queue = DeliveryQueue(
            "alert",
            tasks=self._tasks,
            clock=self._host.clock,
            log=self._host.log,
            deadline=UPDATE_TIMEOUT,
            limit=QUEUE_LIMIT,
        )
        self._pages = InheritedPageCloser(
            loaded=self._loaded, state=self._state, reports=self._reports, queue=self._queue, host=self._host
        )
        self._missed: dict[str, list[MissedRow]] = {}  # by incident: the rows of a queued update that has not begun
        self._dismissals: dict[str, Sequence[RunRecord]] = {}  # by job: those that were read, and still count
        self._early_successes: dict[str, RunRecord] = {}  # by job: the last one from before the store has opened
        self.keeper = IncidentKeeper(
            loaded=self._loaded,
            host=self._host,
            state=self._state,
            gate=self._gate,
            scopes=self._scopes,
            versions=self._versions,
            incidents=self._incidents,
            queue=self._queue,
            reports=self._reports,
            grouper=self._grouper,
            advisers=self._advisers,
            dismissals=self._dismissals,
            add_late_success=self._add_uncounted_success,
            close_if_settled=self._close_if_settled,
        )

    @cached_property
    def _cluster_runs(self) -> ClusterRuns | None:
        """Each snapshot has the same object. During an outage, a new snapshot copies the tables of all jobs."""
        return self._host.snapshot().cluster_runs

    async def finish(self) -> None:
        """Wait briefly for queued updates at shutdown."""
        await self._queue.finish()

    async def send_groups(self) -> None:
        """Send the groups of alerts, until cancelled. Each waits for the alerts that are still reading their errors."""
        await self._grouper.run(partial(self._queue.finish, READ_TIMEOUT + PARENT_TIMEOUT))

    async def is_kept(self, job: Job) -> bool:
        """Wait for the job's queued updates. Return True if its alert would now survive the loss of this daemon."""
        name = self._name_incident(job)
        done = anyio.Event()
        if name in self._incidents.unsaved and self._state.is_open:
            self.keeper.reread(name)

        async def mark() -> None:
            done.set()

        self._queue.submit(name, mark)
        with anyio.move_on_after(UPDATE_TIMEOUT):
            await done.wait()
        if not done.is_set():
            return False
        if self._state.configured and name in self._incidents.unsaved:
            return False
        if self._state.shared:
            return True  # Another node would find the incident, and send its message.
        incident = self._incidents.known.get(name)
        return incident is None or not incident.undelivered

    def on_report(self, report: Report) -> None:
        """Count the success or failure that a report is about."""
        job = self._gate.jobs.get(report.job.name, report.job)
        event = report.event
        self.keeper.hooks.on_report(job, report)
        if event == "onSuccess":
            self._pages.note_success(report)
        policy = self._find_policy(job)
        if policy is None or event == "onLate":
            return
        if event == "onPermanentFailure" and self._is_overtaken(job, report.record):
            return
        if event == "onSuccess" and self._has_hanging_run(job):
            return  # Later runs succeed during a stall, but the job has not recovered while earlier ones hang.
        record = shorten_output(report.record)
        row = encode_run(record, self._loaded.node)
        if event == "onSuccess" and self._state.configured and not self._state.is_open:
            self._early_successes[job.name] = discard_output(record)

        async def change(incident: Incident | None) -> Incident | None:
            if event == "onSuccess":
                return incident and await self._add_success(job, incident, record, policy)
            incident = note_failed_time(await self._open(job, incident, record.finished_at), record)
            # Without a shared store, the failures on other nodes are not in this node's incident.
            is_spread = policy.after_failures > 1 and not self._state.shared and not is_every_node(job)
            rows = self._gate.list_rows(job) if is_spread else ()
            earlier = [each for each in rows if each.finished_at <= record.finished_at]
            earlier = [each for each in earlier if not self._is_excused(job, each)]
            known = count_failed(earlier, with_missed=policy.on_missed, needs_time=self._needs_time(job))
            is_final = event == "onPermanentFailure"
            counted = add_failure(incident, row, job.options, policy, self._now(), final=is_final, known=known)
            if incident.messages:
                is_told = incident.sent_at >= record.finished_at and bool(self.list_excused(job))  # as below
                is_news = is_final and not is_told
                return tell_failure_after_misses(counted, policy, self._now()) if is_news else counted
            if not (is_final or counted.messages):
                return counted  # A retry may still make up for the excused misses.
            # The failure may have been counted before its retries ended, so the latest row stays.
            incident = replace(note_missed(incident, self._list_excused_rows(job)), run=incident.run)
            return add_failure(incident, row, job.options, policy, self._now(), final=is_final, known=known)

        self._submit(job, change, record)

    def on_restored(self, job: str, rows: Sequence[RunRecord]) -> None:
        self._pages.note_rows(job, rows)

    def on_recorded(self, record: RunRecord) -> None:
        if not had_nothing_to_do(record):
            self._alert_if_held(record)
        elif (job := self._gate.jobs.get(record.key.job)) is not None:
            self._review_settled(job, has_news=may_settle(record))

    def _alert_if_held(self, record: RunRecord) -> None:
        """Alert when ``onlyIfLastSucceeded`` holds a job for a run that was not reported, such as a cancelled one."""
        is_skip = record.skip_reason == Reason.LAST_NOT_SUCCEEDED
        if not is_skip and record.kind is not RowKind.CANCELLED:
            return
        job = self._gate.jobs.get(record.key.job)
        if job is None or (policy := self._find_policy(job)) is None:
            return
        name = self._name_incident(job)
        known = self._incidents.known.get(name)
        is_failing = known is not None and known.is_failing
        if is_skip and (self._active.list_runs(job.name) or is_failing):
            return
        # An interruption may only be presumed. It is reported once it is certain.
        if (held := self._find_hold(job)) is None or held.interrupted:
            return

        async def change(incident: Incident | None) -> Incident | None:
            if self._find_hold(job) is None or (incident is not None and incident.is_failing):
                return incident
            row = encode_run(held, self._loaded.node)
            opened = await self._open(job, incident, held.finished_at)
            return add_failure(opened, row, job.options, policy, self._now(), final=True)

        self._submit(job, change)

    def on_corrected(self, record: RunRecord) -> None:
        """End the incident of a run that has succeeded or had nothing to do after all, unless another row is open."""
        job = self._gate.jobs.get(record.key.job)
        if job is None or not self._is_own(job, record):
            return
        state = judge_job([row for row in self._gate.list_rows(job) if self._is_own(job, row)])
        has_ended = record.outcome is Outcome.SUCCESS and state.failure is None
        if had_nothing_to_do(record):
            has_ended = state.incident is None  # Unlike a success, such a run makes up for no miss.
        if has_ended:
            self.end_incident(job, record)

    def end_incident(self, job: Job, success: RunRecord) -> None:
        """End a job's alert and its pages with a success that is not sent to ``onSuccess``."""
        report = Report("onSuccess", job, success, self._loaded.hostname)
        self.on_report(report)
        self._reports.close_incidents(report, self._reports.pages.close(success))

    def _review_settled(self, job: Job, *, has_news: bool) -> None:
        """Take the failures that runs with nothing to do have settled out of the job's alert, and close its pages.

        Without ``has_news``, no run has just settled one. Another daemon's run may have done so earlier.
        """
        known = self._incidents.known.get(self._name_incident(job))
        is_failing = known is not None and known.is_failing
        policy = self._find_policy(job)
        may_change_alert = has_news or is_failing
        if may_change_alert and policy is not None:
            self._submit(job, partial(self._drop_settled, job, policy))
        if (has_news or job.name in self._reports.pages) and self._find_hold(job) is None:
            self._pages.note_settled(job, self._list_known_rows(job))
            self.keeper.hooks.close_if_settled(job)

    async def _drop_settled(self, job: Job, policy: AlertPolicy, incident: Incident | None) -> Incident | None:
        """End the streak if its last failure is settled. If earlier ones are still open, count only those."""
        if incident is None or not incident.is_failing or (last := decode_run(job.name, incident.run)) is None:
            return incident
        known = self._list_known_rows(job)
        run = next((row for row in known if settles(row, last)), None)
        if run is None:
            return incident
        if self._find_hold(job) is not None:
            # The job stays held, and no retry is left that could release it.
            return add_failure(incident, incident.run, job.options, policy, self._now(), final=True)
        stored = await self._read_to_success(job, last.finished_at)
        rows = merge_rows(len(known) + len(stored), known, stored)
        incident = replace(incident, failed_time=None)
        if failed := list_failed(rows, with_missed=policy.on_missed, needs_time=self._needs_time(job)):
            return recount(incident, failed, encode_run(failed[-1], self._loaded.node))
        return await self._add_success(job, incident, run, policy)

    def _list_known_rows(self, job: Job) -> Sequence[RunRecord]:
        """Return the rows in memory that count for this node's incident, oldest first."""
        runs = select_runs(self._cluster_runs, job, self._loaded.node)
        found = (*self._gate.list_rows(job), *runs.deciding)
        return merge_rows(len(found), (row for row in found if self._is_own(job, row)))

    def _is_own(self, job: Job, row: RunRecord) -> bool:
        return not is_every_node(job) or row.node in (None, self._loaded.node)

    def _find_hold(self, job: Job) -> RunRecord | None:
        """Return the run that holds the job, unless it belongs to the incident of another node."""
        held = self._gate.find_hold(job)
        return held if held is not None and self._is_own(job, held) else None

    def _needs_time(self, job: Job) -> bool:
        """Return True if a run without a scheduled time cannot make up for a failed occurrence. See ``covers``."""
        return self._advisers.undone.is_counted(job.name) or bool(self._loaded.config.rules.list_blocked(job.name))

    def _is_overtaken(self, job: Job, failure: RunRecord) -> bool:
        """Return True if a later row has closed a failure. The end of its retries can become known after that."""
        rows = () if is_every_node(job) else self._gate.list_rows(job)
        closing = (row for row in rows if row.kind in CLOSING or may_settle(row))
        later = [row for row in closing if failure.finished_at < row.finished_at <= self._now()]
        if self._advisers.undone.is_counted(job.name) and failure.key.scheduled_at is not None:
            later = [row for row in later if row.key.nominal_time == failure.key.scheduled_at]
        return bool(later) and judge_job([failure, *later], needs_time=self._needs_time(job)).failure is None

    async def _add_success(self, job: Job, incident: Incident, success: RunRecord, policy: AlertPolicy) -> Incident:
        """End the streak if the success covers the failed time. The history is read only in that case."""
        is_covered = covers(success, incident.failed_time, needs_time=self._needs_time(job))
        if not (incident.is_failing and is_covered) or self._find_hold(job) is not None:
            return incident
        if self._stays_stuck(job, incident, success):
            return incident
        is_tracked = self._advisers.undone.is_tracked(job.name)
        undone = await self._advisers.undone.read_for_alert(job.name, int(incident.since)) if is_tracked else ()
        row = encode_run(success, self._loaded.node)
        return add_recovery(incident, row, policy, self._now(), has_undone=bool(undone))

    def _stays_stuck(self, job: Job, incident: Incident, success: RunRecord) -> bool:
        """Return True if another run is stuck. So a pile of runs has one recovery, even if some of them succeed."""
        runs = select_runs(self._cluster_runs, job, self._loaded.node)
        rows = (decode_run(job.name, incident.run), runs.find_stuck(job, self._now()))
        others = (row for row in rows if row is not None and row.key.run_id != success.key.run_id)
        return any(is_still_stuck(runs, row) for row in others)

    def review_undone(self, job: Job, rows: Sequence[RunRecord], *, has_changed: bool) -> None:
        """Close the incidents that a repair or a dismissal has settled. The job's ``rows`` were just read."""
        known = self._dismissals.get(job.name, ())
        found = merge_rows(len(known) + len(rows), known, (row for row in rows if row.kind is RowKind.DISMISSAL))
        dismissals = select_deciding(found)
        if is_dismissed := any(row not in known for row in dismissals):
            self._dismissals[job.name] = dismissals
        if not (rows and (has_changed or is_dismissed)):
            return
        if is_dismissed and not has_changed and self._find_hold(job) is None:
            self._pages.note_dismissal(job, dismissals[-1])
        names = (job.name, *self._loaded.config.rules.list_required([job.name]))
        for each in filter(None, map(self._gate.jobs.get, names)):
            self._close_if_settled(each)
            if has_changed and (is_dismissed or self._gate.may_start(each)) and self._find_hold(each) is None:
                success = Report("onSuccess", each, rows[-1], self._loaded.hostname)
                self._reports.close_incidents(success, FAILURE_EVENTS)

    def _close_if_settled(self, job: Job) -> None:
        """Close the job's incident if a success or a dismissal has ended its streak, and nothing is undone or held."""
        undone = self._advisers.undone
        is_store_away = self._state.configured and not self._state.is_open
        if (policy := self._find_policy(job)) is None or is_store_away:
            return
        if job.name not in self._dismissals and undone.list_for_alert(job.name):
            return  # While work is undone, only a dismissal can change the incident.

        async def change(incident: Incident | None) -> Incident | None:
            if incident is None or not incident.is_open:
                return incident
            if (dismissal := self._find_dismissal(job, incident)) is not None:
                # If the incident stays open below, a success for any time can then end its streak.
                incident = replace(incident, failed_time=None)
            elif not incident.waits_for_repair:
                return incident
            has_work_left = self._find_hold(job) is not None or undone.list_for_alert(job.name)
            # This node may not have the latest rows yet.
            if has_work_left or await undone.read_for_alert(job.name, int(incident.since)):
                return incident
            row = incident.run if dismissal is None else encode_run(dismissal, self._loaded.node)
            return add_recovery(incident, row, policy, self._now(), has_undone=False)

        self._submit(job, change)

    def _find_dismissal(self, job: Job, incident: Incident) -> RunRecord | None:
        """Return the latest dismissal that ends the incident's streak."""
        dismissals = self._dismissals.get(job.name, ())
        if not dismissals or not incident.is_failing:
            return None
        failure = decode_run(job.name, incident.run)
        if failure is None:
            return None
        later = (row for row in reversed(dismissals) if row.finished_at >= failure.finished_at)
        return next((row for row in later if covers(row, incident.failed_time)), None)

    def on_missed(self, job: Job, record: RunRecord) -> None:
        if not self._is_silent_miss(job, record):
            self.count_missed(job, record, self._recent.count_new(record))

    def _is_silent_miss(self, job: Job, record: RunRecord) -> bool:
        return self._is_told_as_rollback(record) or self._is_excused(job, record)

    def _is_excused(self, job: Job, record: RunRecord) -> bool:
        """Return True for a miss that is told only if the job's next run does not succeed. See ``ExcusedMissWatch``."""
        if self._advisers.undone.is_tracked(job.name):
            return False
        if record.skip_cause == IN_ROLLOUT:
            return is_more_than_hourly(job.schedule, int(record.finished_at))
        return record.skip_cause == OVERTAKEN

    def list_excused(self, job: Job) -> list[RunRecord]:
        """Return the job's excused misses that no run has made up for, oldest first."""
        policy = self._find_policy(job)
        if policy is None or not policy.on_missed:
            return []
        rows = [row for row in self._gate.list_rows(job) if self._is_own(job, row)]
        failed = list_failed(rows, with_missed=True, needs_time=self._needs_time(job))
        return [row for row in failed if self._is_excused(job, row)]

    def _list_excused_rows(self, job: Job) -> list[MissedRow]:
        return [MissedRow(row, encode_run(row, self._loaded.node), row.occurrences) for row in self.list_excused(job)]

    def _is_told_as_rollback(self, record: RunRecord) -> bool:
        """Return True for a time that a rollback has removed, if one message tells of all such times."""
        return record.skip_detail == ROLLED_BACK and self._reports.is_selected("store_rollback")

    def is_alerting_miss(self, job: Job, record: RunRecord) -> bool:
        """Return True if the job's alert counts this row of missed runs."""
        policy = self._find_policy(job)
        return policy is not None and policy.on_missed and not self._is_silent_miss(job, record)

    def is_left_to_on_late(self, job: Job, stuck: RunRecord) -> bool:
        """Return True if ``onLate`` tells of an overdue run, so that an alert would be its second message."""
        return read_max_runtime(job) is not None and bool(self._reports.list_reporters(Report("onLate", job, stuck)))

    def count_missed(self, job: Job, record: RunRecord, new: int) -> None:
        """Count ``new`` occurrences of a row as failures, unless ``alert.onMissed`` is false."""
        policy = self._find_policy(job)
        if policy is None or not policy.on_missed or not new:
            return
        name = self._name_incident(job)
        row = MissedRow(record, encode_run(record, self._loaded.node), new)
        if (waiting := self._missed.get(name)) is not None:
            # One outage often has several rows, with different reasons.
            waiting.append(row)
            return
        rows = [row]

        async def change(incident: Incident | None) -> Incident | None:
            if self._missed.get(name) is rows:
                del self._missed[name]
            incident = await self._open(job, incident, record.key.scheduled_at or record.finished_at)
            return add_missed(incident, rows, job.options, policy, self._now())

        self._submit(job, change, record)
        self._missed[name] = rows

    def send_if_unreported(self, job: Job, problem: RunRecord | None, *, unmuted_at: float) -> None:
        """Send the job's alert if it is not reported yet. Without an incident, an open ``problem`` opens one."""
        if (policy := self._find_policy(job)) is None:
            return

        async def change(incident: Incident | None) -> Incident | None:
            if incident is not None and incident.is_open:
                return tell(incident, policy, self._now()) if is_unreported(incident, unmuted_at) else incident
            if problem is None:
                return incident
            if problem.skip_reason == STUCK and self.is_left_to_on_late(job, problem):
                return incident
            return tell(self._open_from_rows(job, problem, policy), policy, self._now())

        self._missed.pop(self._name_incident(job), None)
        self.keeper.submit(job, change, None, is_overdue=True)

    def _open_from_rows(self, job: Job, problem: RunRecord, policy: AlertPolicy) -> Incident:
        """Return the incident that the job would have if each of its rows had been counted."""
        runs = select_runs(self._cluster_runs, job, self._loaded.node)
        rows = merge_rows(len(runs.deciding) + len(runs.history), runs.deciding, runs.history)
        needs_time = self._needs_time(job)
        failed = list_failed(rows, with_missed=policy.on_missed, needs_time=needs_time)
        first = failed[0] if failed else problem
        last = failed[-1] if failed else problem
        since = min(first.finished_at, runs.failing_since or first.finished_at)
        opened = Incident(job.name, {}, since, self._now(), self._find_success_before(job, rows, since))
        opened = recount(opened, failed or [problem], encode_run(last, self._loaded.node))
        closing_times = [row.finished_at for row in rows if row.kind in CLOSING]
        has_succeeded_since = not failed and max(closing_times, default=0.0) > problem.finished_at
        return replace(opened, streak=max(1, opened.streak), waits_for_repair=has_succeeded_since)

    def _has_hanging_run(self, job: Job) -> bool:
        return any(self._advisers.streams.is_hanging(run.key.run_id) for run in self._active.list_runs(job.name))

    def list_failing(self) -> list[str]:
        """Return the jobs that have an open incident, as far as this node knows."""
        known = self._incidents.known.items()
        alerted = (incident.job for name, incident in known if incident.is_failing and not is_for_hooks(name))
        return [*alerted, *self._reports.pages.list_jobs()]

    def note_runs_elsewhere(self, job: Job, last: LastRun | None) -> None:
        """End a job's incident if a node that does not share it has had a success since."""
        self._pages.note_last_run(job, last)
        if last is not None and had_nothing_to_do(last.run) and not find_only_node(job):
            self._review_settled(job, has_news=False)
        incident = None if find_only_node(job) else self._incidents.known.get(self._name_incident(job))
        if incident is None or last is None or not incident.is_failing:
            return
        if last.run.outcome is Outcome.SUCCESS and last.run.finished_at > incident.since:
            self.on_report(Report("onSuccess", job, last.run, self._loaded.hostname))

    async def _open(self, job: Job, incident: Incident | None, since: float) -> Incident:
        """Return the incident of the job's present streak, or a new one."""
        if incident is not None and incident.is_failing:
            return incident
        rows = await self._read_to_success(job, since)
        opened = Incident(job.name, {}, since, self._now(), self._find_success_before(job, rows, since))
        if failed := self._list_renamed_failures(job, rows):
            opened = replace(opened, since=min(since, failed[0].finished_at))
            return recount(opened, failed, encode_run(failed[-1], self._loaded.node))
        return opened

    def _find_success_before(self, job: Job, own_rows: Sequence[RunRecord], before: float) -> float | None:
        """Return the last success on any node. ``own_rows`` can reach further back than the shared rows."""
        runs = select_runs(self._cluster_runs, job, self._loaded.node)
        found = (runs.last_success, _find_last_success(runs.history, before), _find_last_success(own_rows, before))
        return max((at for at in found if at is not None and at <= before), default=None)

    def _list_renamed_failures(self, job: Job, rows: Sequence[RunRecord]) -> list[RunRecord]:
        """Return the streak up to its last row under another name. No update has counted that row for this name."""
        policy = self._find_policy(job)
        failed = list_failed(rows, with_missed=bool(policy and policy.on_missed), needs_time=self._needs_time(job))
        while failed and failed[-1].former_name is None:
            failed.pop()
        return failed

    async def _add_uncounted_success(self, incident: Incident) -> Incident:
        """End the streak with a success that has not found the incident: it had another name, or was not read yet."""
        job = self._gate.jobs.get(incident.job)
        last = decode_run(incident.job, incident.run)
        if job is None or last is None or not incident.is_failing or not self._is_own(job, last):
            return incident
        if (policy := self._find_policy(job)) is None:
            return incident
        early = self._early_successes.get(job.name)
        if early is not None and early.finished_at > last.finished_at:
            return await self._add_success(job, incident, early, policy)
        if not self._gate.may_start(job):
            return incident
        rows = (row for row in self._gate.list_rows(job) if self._is_own(job, row))
        later = (row for row in rows if row.outcome is Outcome.SUCCESS and row.finished_at > last.finished_at)
        uncounted = [row for row in later if row.former_name != last.former_name]
        return await self._add_success(job, incident, uncounted[-1], policy) if uncounted else incident

    def _submit(self, job: Job, change: Change, record: RunRecord | None = None) -> None:
        # A later row of missed runs must not overtake this update.
        self._missed.pop(self._name_incident(job), None)
        self.keeper.submit(job, change, record)

    async def _read_to_success(self, job: Job, before: float) -> list[RunRecord]:
        """Return the latest rows that count on this node, oldest first. They reach a success, if there is one."""
        for limit in SEARCHED_ROWS:
            found = await self._host.runs(job.name, limit)
            rows = [*reversed(found)]
            if not self._scopes.get(job).all_runs:
                rows = [row for row in rows if row.node in (None, self._loaded.node)]
            if len(found) < limit or _find_last_success(rows, before) is not None:
                break
        return rows

    def _find_policy(self, job: Job) -> AlertPolicy | None:
        return self.keeper.find_policy(job)

    def _name_incident(self, job: Job) -> str:
        return self.keeper.updates.name_incident(job)

    def _now(self) -> float:
        return self._host.clock.now().wall


def _find_last_success(rows: Sequence[RunRecord], before: float) -> float | None:
    ends = (row.finished_at for row in reversed(rows) if row.outcome is Outcome.SUCCESS)
    return next((at for at in ends if at <= before), None)
