"""Turns the outcomes of runs into reports, and resends the failure reports that another daemon left undelivered."""

from collections import deque
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Final

import anyio
from anyio.abc import TaskGroup
from attrs import define
from msgspec import Struct

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Seconds
from cronstable.model.cluster_runs import describe_unended
from cronstable.model.hooks import FAILURE_EVENTS, PROBLEM_EVENTS, JobEvent, Lateness, select_hooks
from cronstable.model.job import Job, Json, get_alert_policy
from cronstable.model.rows import make_unknown_end_row
from cronstable.model.runs import LiveRun, Outcome, RunRecord
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.notifier import Report
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.run_claims import RunClaims
from cronstable_daemon.engine.memory.observer import Observers, RunObserver
from cronstable_daemon.engine.reporting.alert_output import add_output
from cronstable_daemon.engine.reporting.alerts import AlertSender
from cronstable_daemon.engine.reporting.groups import AlertGrouper
from cronstable_daemon.engine.reporting.outbox import Outbox
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.deduplicator import ActionDeduplicator, make_reported_key
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.engine.state.rules import result_entries as entries
from cronstable_daemon.engine.state.rules.result_entries import ALERT, REPORT, Recipient
from cronstable_daemon.model.log_fields import about_run
from cronstable_daemon.model.open_run import is_repeated_from_memory, needs_repeat
from cronstable_daemon.system.bounded_dict import BoundedDict
from cronstable_daemon.system.shared_read import SharedRead

MAX_DOUBT: Final[Seconds] = 25.0
"""How long a node that may be cut off waits to learn whether its run was reported as interrupted."""
READ_TIMEOUT: Final[Seconds] = 2.0
"""How long an inherited report, or any report of a stopping daemon, waits for the state store."""
FIRST_POLL: Final[Seconds] = 0.005
MAX_POLL: Final[Seconds] = 0.25
MAX_ALERT_POLL: Final[Seconds] = 2.0
LOG_TIMEOUT: Final[Seconds] = 1.0
"""How long the claim log has to record a delivery. After that, the state store records it."""
PENDING_PER_ALERT: Final = 20
"""The most failures per job that the outbox holds for its ``alert``. Older ones would only lengthen the streak."""
NAMES_KEPT: Final = 10_000
GIVEN_UP: Final = "given-up/"
"""In ``_taken``, marks another daemon's run whose retry was given up here while its claim was still open."""


class _Doubt(Struct, frozen=True):
    """Another leader may have reported the run as interrupted. ``fence``: this node's term, if it has the claim."""

    fence: int | None
    since: float  # boot time


class _Turn(Struct, frozen=True):
    """A place in the order of a job's delayed events. ``previous`` is set when the events before it are published."""

    job: str
    previous: anyio.Event | None
    done: anyio.Event

    async def wait(self) -> None:
        if self.previous is not None:
            await self.previous.wait()


@define(kw_only=True, eq=False, repr=False, slots=False)
class ResultReporter(RunObserver):
    """Passes each event to ``on_report`` of the observers. It also sends the reports of lost daemons."""

    _tasks: TaskGroup
    _loaded: LoadedConfig
    _claims: ClaimLogClient
    _run_claims: RunClaims
    _state: StateClient
    _history: RunHistory
    _deduplicator: ActionDeduplicator
    _outbox: Outbox
    _reports: ReportSender
    _alerts: AlertSender
    _grouper: AlertGrouper
    _observers: Observers
    _host: Host

    def __attrs_post_init__(self) -> None:
        self._clock = self._host.clock
        self._log = self._host.log
        self._once_keys = SharedRead(self._deduplicator.read_keys)
        self._turns: dict[str, anyio.Event] = {}  # by job: set when its latest delayed events are published
        self._uncounted: dict[str, deque[RunRecord]] = {}  # by job: failures that its alert may not have kept
        self._taken: dict[str, None] = BoundedDict(NAMES_KEPT)  # ids of other daemons' runs that are reported here
        self._reported: set[tuple[str, str]] = set()  # run id and row name of deliveries that the log may not have
        self._is_marking = False

    # -- events -------------------------------------------------------------------------------------------------------

    def report_result(self, job: Job, record: RunRecord, *, will_retry: bool) -> None:
        """Report a run of this daemon that has just ended."""
        if record.interrupted and needs_repeat(job, record.key):
            will_retry = self._run_claims.is_claimed(record.key.run_id) or self._state.is_lasting
            will_retry |= is_repeated_from_memory(job, has_state=self._state.configured, stopping=self._loaded.stopping)
        is_reported = record.outcome is Outcome.UNKNOWN and record.key.run_id in self._taken
        if not is_reported:
            self._publish(job, record, select_hooks(record.outcome, will_retry=will_retry), has_just_ended=True)

    def report_for_lost_daemon(self, job: Job, record: RunRecord, *, will_retry: bool) -> None:
        """Report a failure that another daemon has stored, unless this daemon has reported it before."""
        run_id = record.key.run_id
        if self.take(run_id):
            self._log.info(
                "job %s: run %s failed on %s, which may not have said so",
                job.name,
                run_id,
                record.node,
                extra=about_run(record.key),
            )
            # If the retry was given up here, `report_given_up` has already sent `onPermanentFailure`.
            was_given_up = GIVEN_UP + run_id in self._taken
            self._publish(job, record, select_hooks(record.outcome, will_retry=will_retry or was_given_up))

    def report_given_up(self, job: Job, record: RunRecord) -> None:
        """Report a failure as permanent, because its planned retry will not happen."""
        if not self._run_claims.owns_claim(record.key.run_id) and self._get_fence(record) is not None:
            self.take(GIVEN_UP + record.key.run_id)
        self._publish(job, record, ("onPermanentFailure",))

    def report_error(self, job: Job, record: RunRecord) -> None:
        """Report a problem that is not the result of a run. This avoids the outbox, which may be what has failed."""
        self._observers.notify(RunObserver.on_report, Report("onFailure", job, record, self._loaded.hostname))

    def report_suppressed(self, report: Report) -> None:
        """Send a report that a mute has suppressed. The outbox has it while its output is being read."""
        reporters = self._reports.list_mutable(report.job, report.event)
        self._keep(report, reporters)
        self._tasks.start_soon(self._send_suppressed, report, reporters, self._take_turn(report.job.name))

    async def _send_suppressed(self, report: Report, reporters: Collection[str], turn: _Turn) -> None:
        record = await add_output(self._host, report.job, report.record)
        await turn.wait()
        self._reports.send_to(replace(report, record=record), reporters)
        self._end_turn(turn)

    def on_report(self, report: Report) -> None:
        """Keep a report of ``onLate`` in the outbox. No run has caused it, so it has not passed ``_publish``."""
        if report.event == "onLate" and (reporters := self._list_recipients(report)):
            self._keep(report, reporters)

    def _keep(self, report: Report, reporters: Collection[str]) -> None:
        self._outbox.add_reports(report.record, [(report.event, name) for name in reporters], report.facts)

    def on_stuck(self, job: Job, run: LiveRun) -> None:
        """Report the run as a failure, unless ``alert.onMissed`` covers it. It may never have a result to report."""
        if (policy := get_alert_policy(job.options)) is None or not policy.on_missed:
            reason = f"stuck: {describe_unended(run)}"
            record = make_unknown_end_row(run.key, started_at=run.started_at, at=self._clock.now().wall, reason=reason)
            self.report_error(job, record)
            # The alert must not wait for the retries, because none can start.
            self._alerts.on_report(Report("onPermanentFailure", job, record, self._loaded.hostname))

    def on_interrupted(self, job: Job, record: RunRecord, will_rerun: bool) -> None:
        if self.take(record.key.run_id):
            self._publish(job, record, select_hooks(record.outcome, will_retry=will_rerun))

    def take(self, name: str) -> bool:
        """Remember that this daemon reports the run ``name``. Return True the first time."""
        is_new = name not in self._taken
        self._taken[name] = None
        return is_new

    def _publish(
        self, job: Job, record: RunRecord, events: Sequence[JobEvent], *, has_just_ended: bool = False
    ) -> None:
        """Pass a report for each event to the observers. The reports wait during a doubt, or behind earlier ones."""
        if job.name not in self._loaded.jobs:  # After a rename, commands know only the present name.
            job = self._loaded.find_job(job.name) or job
        reports = [Report(event, job, record, self._loaded.hostname) for event in events]
        recipients = {(report.event, name) for report in reports for name in self._list_recipients(report)}
        is_in_doubt = False
        if recipients:
            self._outbox.add_reports(record, recipients)
            is_in_doubt = has_just_ended and self._run_claims.owns_claim(record.key.run_id) and self._may_be_shared
        if is_in_doubt or (reports and job.name in self._turns):
            turn = self._take_turn(job.name)
            doubt = _Doubt(self._get_fence(record), self._clock.now().boot) if is_in_doubt else None
            self._tasks.start_soon(self._publish_later, reports, recipients, doubt, turn)
        else:
            self._notify(reports, recipients)

    def _take_turn(self, job: str) -> _Turn:
        turn = _Turn(job, previous=self._turns.get(job), done=anyio.Event())
        self._turns[job] = turn.done
        return turn

    def _end_turn(self, turn: _Turn) -> None:
        turn.done.set()
        if self._turns[turn.job] is turn.done:
            del self._turns[turn.job]

    def _list_recipients(self, report: Report) -> list[str]:
        if report.event not in PROBLEM_EVENTS:
            return []
        reporters = self._reports.list_reporters(report)
        if report.event in FAILURE_EVENTS and report.job.options.has_alert:
            reporters.append(ALERT)
        return reporters

    def _notify(self, reports: Sequence[Report], recipients: Collection[Recipient]) -> None:
        for report in reports:
            self._observers.notify(RunObserver.on_report, report)
        if any(name == ALERT for _, name in recipients):
            self._follow_alert(reports[0].job, reports[0].record)

    # -- a node that may be cut off -----------------------------------------------------------------------------------

    @property
    def _may_be_shared(self) -> bool:
        return self._state.configured and (self._state.shared or self._state.info is None)

    def _get_fence(self, record: RunRecord | None = None) -> int | None:
        """Return the fence of the term that this node leads, if that term has the run's claim open."""
        log = self._claims.open_log
        is_open = record is None or self._run_claims.is_open(record.key.run_id)
        return log.lease_fence if log is not None and is_open else None

    async def _publish_later(
        self, reports: Sequence[Report], recipients: set[Recipient], doubt: _Doubt | None, turn: _Turn
    ) -> None:
        job, record = reports[0].job, reports[0].record
        is_reported = doubt is not None and await self._is_reported_as_interrupted(record, doubt)
        await turn.wait()
        if is_reported:
            self._log.info(
                "job %s: run %s was already reported as interrupted",
                job.name,
                record.key.run_id,
                extra=about_run(record.key),
            )
            self._outbox.acknowledge(record, recipients)
        else:
            self._notify(reports, recipients)
        self._end_turn(turn)

    async def _is_reported_as_interrupted(self, record: RunRecord, doubt: _Doubt) -> bool:
        """Wait until no leader can report the run as interrupted any more. Return True if one has already."""
        pause = FIRST_POLL
        deadline = doubt.since + MAX_DOUBT
        while (now := self._clock.now().boot) < deadline:
            if self._loaded.stopping:
                deadline = min(deadline, now + READ_TIMEOUT)
            is_stored = self._outbox.is_stored(record)
            still_leads = doubt.fence is not None and doubt.fence == self._get_fence()
            if still_leads:
                if is_stored or self._outbox.is_handed_on(record):
                    return False
            elif is_stored and (keys := await self._read_once_keys()) is not None:
                return record.key.run_id in keys
            await self._clock.sleep(pause)
            pause = min(2 * pause, MAX_POLL)
        return False

    async def _read_once_keys(self) -> Collection[str] | None:
        with anyio.move_on_after(READ_TIMEOUT):
            return await self._once_keys.get()
        return None

    # -- deliveries ---------------------------------------------------------------------------------------------------

    def on_delivery_ended(self, report: Report, reporter: str) -> None:
        self._acknowledge(report.record, [(report.event, reporter)])

    def _acknowledge(self, record: RunRecord, recipients: Collection[Recipient]) -> None:
        if self._outbox.acknowledge(record, recipients) and self._claims.follows_log and self._state.shared:
            self._reported.add((record.key.run_id, entries.identify(record)))
            if not self._is_marking:
                self._is_marking = True
                self._tasks.start_soon(self._mark_later)

    async def _mark_later(self) -> None:
        while reported := set(self._reported):
            await self._clock.sleep(LOG_TIMEOUT)
            await self._mark_unlogged(sorted(reported & self._reported))
        self._is_marking = False

    async def _mark_unlogged(self, reported: list[tuple[str, str]]) -> None:
        """Note in the state store the deliveries that the claim log has not taken, so that no leader repeats them."""
        keys = []
        for run_id, _ in reported:
            # Of such a run, this daemon has sent only `onPermanentFailure`. Its `onFailure` may still be owed.
            is_partly_reported = GIVEN_UP + run_id in self._taken and run_id not in self._taken
            if not is_partly_reported and self._run_claims.is_open(run_id):
                keys.append(make_reported_key(run_id))
        keys += self._outbox.list_unlogged_deliveries(name for _, name in reported)
        if keys:
            await self._deduplicator.win_all(keys)
        self._reported.difference_update(reported)

    def _follow_alert(self, job: Job, record: RunRecord) -> None:
        """Keep a failure in the outbox until the job's alert would survive the loss of this daemon."""
        if job.name not in self._uncounted:
            self._tasks.start_soon(self._poll_alert, job)
        waiting = self._uncounted.setdefault(job.name, deque())
        waiting.append(record)
        if len(waiting) > PENDING_PER_ALERT:
            self._acknowledge_alert(waiting.popleft())

    async def _poll_alert(self, job: Job) -> None:
        pause = FIRST_POLL
        while self._uncounted[job.name]:
            if not await self._check_alert(job):
                if any(map(self._outbox.lacks_room, self._uncounted[job.name])):
                    self._grouper.hurry()
                await self._clock.sleep(pause)
                pause = min(2 * pause, MAX_ALERT_POLL)
        del self._uncounted[job.name]

    async def _check_alert(self, job: Job) -> bool:
        waiting = self._uncounted.get(job.name, deque())
        asked = [id(record) for record in waiting]
        is_kept = await self._alerts.is_kept(job)
        while is_kept and waiting and id(waiting[0]) in asked:
            self._acknowledge_alert(waiting.popleft())
        return is_kept

    def _acknowledge_alert(self, record: RunRecord) -> None:
        self._acknowledge(record, [(event, ALERT) for event in FAILURE_EVENTS])

    # -- reports of other daemons -------------------------------------------------------------------------------------

    def on_inherited(self, key: str, entry: Mapping[str, Json]) -> None:
        if key.startswith(REPORT) and (found := self._outbox.inherit_reports(key, entry)) is not None:
            record, recipients = found
            self.take(record.key.run_id)
            turn = self._take_turn(record.key.job)
            self._tasks.start_soon(self._send_inherited, key, record, entries.unpack_breach(entry), recipients, turn)

    async def _send_inherited(
        self, key: str, record: RunRecord, breach: Lateness | None, recipients: set[Recipient], turn: _Turn
    ) -> None:
        """Send the reports of an inherited entry, unless the state store shows that they have gone out."""
        name = record.key.job
        rows = None
        keys: Collection[str] = ()
        if self._state.shared:
            keys = await self._read_once_keys() or ()
        is_reported = key in keys or (record.key.run_id in keys and not record.interrupted)
        if any(reporter == ALERT for _, reporter in recipients):
            with anyio.move_on_after(READ_TIMEOUT):
                rows = await self._history.read_latest(name)
        await turn.wait()
        job = self._loaded.find_job(name)
        if job is None and not is_reported:
            subject = _name_problem(record)
            self._log.warning("job %s: %s is not reported: no such job", name, subject, extra=about_run(record.key))
        sent: set[Recipient] = set()
        if job is not None and not is_reported:
            sent = self._resend(job, record, breach, recipients, rows or ())
        self._outbox.acknowledge(record, recipients - sent)
        self._end_turn(turn)

    def _resend(
        self,
        job: Job,
        record: RunRecord,
        breach: Lateness | None,
        recipients: set[Recipient],
        rows: Sequence[RunRecord],
    ) -> set[Recipient]:
        """Queue inherited reports for the ``recipients`` that the job still has, and return those."""
        subject = _name_problem(record)
        self._log.info("job %s: reporting %s for %s", job.name, subject, record.node, extra=about_run(record.key))
        sent: set[Recipient] = set()
        for event in PROBLEM_EVENTS:
            report = Report(event, job, record, self._loaded.hostname, facts=breach)
            names = [name for name in self._list_recipients(report) if (event, name) in recipients]
            sent.update((event, name) for name in names)
            self._reports.send_to(report, [name for name in names if name != ALERT])
            if ALERT in names:
                self._alerts.on_report(report)
        if any(name == ALERT for _, name in sent):
            last = next((row for row in reversed(rows) if row.outcome is not Outcome.SKIPPED), record)
            if last.outcome is Outcome.SUCCESS and last.finished_at > record.finished_at:
                # The job has recovered meanwhile, and its next run may be far away.
                self._alerts.on_report(Report("onSuccess", job, last, self._loaded.hostname))
            self._follow_alert(job, record)
        return sent

    # -- stopping -----------------------------------------------------------------------------------------------------

    async def finish(self) -> None:
        """Wait briefly for delayed events, acknowledge the failures that alerts have kept, and store deliveries."""
        with anyio.move_on_after(2 * READ_TIMEOUT):
            for turn in tuple(self._turns.values()):
                await turn.wait()
            for name in tuple(self._uncounted):
                if (job := self._loaded.jobs.get(name)) is not None:
                    await self._check_alert(job)
            await self._mark_unlogged(sorted(self._reported))


def _name_problem(record: RunRecord) -> str:
    return f"the failure of run {record.key.run_id}" if record.key.run_id else f"a problem ({record.fail_reason})"
