"""Implements ``alert.groupInterval``: collects the alerts for one destination, and sends them as one message.

Nothing here is stored. A waiting alert stays undelivered in its incident, where ``lost_groups.py`` finds it.
"""

import json
import math
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from attrs import define
from msgspec import Struct

from cronstable.config.loaded import LoadedConfig
from cronstable.messages.report_text import find_error
from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import Job, Json, get_alert_policy
from cronstable.model.output import choose_output
from cronstable.model.policies import AlertPolicy
from cronstable.model.rows import is_edit_row
from cronstable.model.runs import Outcome
from cronstable.plugin.contract.notifier import Report
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.reporting.audiences import Audience
from cronstable_daemon.engine.reporting.group_contents import make_group
from cronstable_daemon.engine.reporting.group_window import WaitingAlert, Window, choose_interval, is_new_failure
from cronstable_daemon.engine.reporting.incidents import IncidentStore
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.engine.state.rules.records import decode_run

GATHER_TIME: Final[Seconds] = 2.0
"""How long a group that is sent early or again waits for the rest of its alerts."""
MAX_SLEEP: Final[Seconds] = 60.0
"""Timers stand still while the machine sleeps, so the clock is read this often while a group waits."""
SAME_OUTAGE: Final[Seconds] = 3600.0
"""A group's command also repairs the failures that were reported so long before its interval."""
WHOLE_OUTPUTS: Final = 100
"""So many alerts of a group keep their output. Each further one keeps only its error line."""


class _Destination(Struct, frozen=True):
    """A reporter's section as JSON, so that it can be a key, with the interval of its alerts."""

    reporter: str
    settings: str
    interval: Seconds

    @classmethod
    def of(cls, policy: AlertPolicy, reporter: str, report: Report) -> _Destination:
        settings = json.dumps(policy.reporters.get(reporter), sort_keys=True, default=str)
        return cls(reporter, settings, choose_interval(policy, report))

    @property
    def section(self) -> Json:
        section: Json = json.loads(self.settings)
        return section

    def select(self, jobs: Iterable[Job]) -> set[str]:
        """Return the names of those jobs whose alerts have this section."""
        section = self.section
        return {job.name for job in jobs if _find_section(job, self.reporter) == section}


@define(kw_only=True, eq=False, repr=False, slots=False)
class AlertGrouper:
    """Passes alerts on to ``ReportSender``, at once or in groups."""

    _loaded: LoadedConfig
    _incidents: IncidentStore
    _reports: ReportSender
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._windows: dict[_Destination, Window] = {}
        self._changed = EventWakeup()

    def send(
        self,
        incident: str,
        report: Report,
        policy: AlertPolicy,
        reporters: Collection[str],
        *,
        on_delivered: Callable[[str], None],
        is_resent: bool,
        is_overdue: bool,
    ) -> dict[str, float]:
        """Send an alert or let it wait. Return the wall time at which each wait ends, by reporter.

        An alert that ``is_resent`` or ``is_overdue`` waits only for those that are being prepared with it.
        """
        is_urgent = is_resent or is_overdue
        now = self._clock.now()
        ends = {}
        for reporter in reporters:
            section = policy.reporters.get(reporter)
            destination = _Destination.of(policy, reporter, report)
            if is_new_failure(report):
                self._drop_earlier_end(incident, destination)
            if not (destination.interval and self._reports.takes_groups(reporter, section)):
                self._reports.send_alert(report, {reporter: section}, on_delivered)
                continue
            window = self._windows.setdefault(destination, Window(destination.interval))
            if is_resent and incident in window.waiting:
                continue  # It is sent again for the sake of another reporter.
            if is_new_failure(report) and not is_urgent and window.is_quiet(now.boot):
                window.note_first(incident, now.boot)
                self._reports.send_alert(report, {reporter: section}, on_delivered)
                continue
            self._reports.send_alert(report, {reporter: section}, on_delivered, Audience.PAGERS)
            kept = report if len(window.waiting) < WHOLE_OUTPUTS else _keep_error(report)
            window.add(incident, WaitingAlert((kept,), partial(on_delivered, reporter)), now.boot)
            if is_urgent:
                window.hurry(now.boot + GATHER_TIME)
            else:
                ends[reporter] = now.wall + window.due_at - now.boot
            self._changed.set()
        return ends

    def _drop_earlier_end(self, incident: str, destination: _Destination) -> None:
        """Keep the end of an alert from following the job's next failure.

        The end of a miss can wait while a failure does not. After an edit, an end can also wait with the interval of
        another job. See ``destinations.py``.
        """
        for other, window in self._windows.items():
            is_same_section = (other.reporter, other.settings) == (destination.reporter, destination.settings)
            if is_same_section and other.interval != destination.interval:
                window.waiting.pop(incident, None)

    async def run(self, wait_for_alerts: Callable[[], Awaitable[None]]) -> None:
        """Send each group at its time, with the alerts that are just being prepared, until cancelled."""
        while True:
            if any(window.has_only_good_news for window in self._windows.values()):
                await self._clock.sleep(GATHER_TIME)  # One look at the incidents serves a burst of recoveries.
                self._end_settled_waits()
            self._changed.clear()
            due_at = min((window.due_at for window in self._windows.values()), default=math.inf)
            if (left := due_at - self._clock.now().boot) > 0:
                await self._changed.wait(None if left == math.inf else min(left, MAX_SLEEP))
                continue
            await wait_for_alerts()
            for destination, window in self._windows.items():
                if window.due_at <= self._clock.now().boot:
                    self._flush(destination, window)

    def _end_settled_waits(self) -> None:
        """Recoveries wait only while another can follow, so that the end of a repair is told at once."""
        alerted = (each.job for each in self._incidents.known.values() if each.is_open and each.messages)
        jobs = [self._loaded.jobs[name] for name in alerted if name in self._loaded.jobs]
        for destination, window in self._windows.items():
            if window.has_only_good_news and not destination.select(jobs):
                window.hurry(self._clock.now().boot)

    def hurry(self) -> None:
        """Send all groups soon, because a crash would lose some of their alerts."""
        for window in self._windows.values():
            if window.waiting:
                window.hurry(self._clock.now().boot + GATHER_TIME)
                self._changed.set()

    def load(self) -> None:
        """After a reload, send each group that it has given another destination or interval."""
        for destination, window in list(self._windows.items()):
            if any(self._route(destination, alert) != [destination] for alert in window.waiting.values()):
                self._flush(destination, window)
            if not window.waiting and window.is_quiet(self._clock.now().boot):
                del self._windows[destination]

    async def finish(self) -> None:
        """Send all groups at shutdown. A successor would lack their errors, and there may be no successor."""
        for destination, window in self._windows.items():
            self._flush(destination, window)

    def _flush(self, destination: _Destination, window: Window) -> None:
        routed: dict[_Destination, list[WaitingAlert]] = {}
        for alert in window.take(self._clock.now().boot):
            if self._is_suppressed(alert):
                continue  # It stays undelivered, and the end of the mute sends it.
            if not (targets := self._route(destination, alert)):
                alert.confirm()
            for target in targets:
                routed.setdefault(target, []).append(alert)
        for target, alerts in routed.items():
            if not self._reports.takes_groups(target.reporter, target.section):
                self._send_each(target, alerts, Audience.ALL)
                continue
            self._send_group(target, alerts)
            if target.settings != destination.settings:  # Otherwise its pagers have had each alert already.
                self._send_each(target, alerts, Audience.PAGERS)

    def _is_suppressed(self, alert: WaitingAlert) -> bool:
        """Return True if a mute has begun while the alert was waiting."""
        latest = alert.reports[-1]
        return latest.event != "onSuccess" and self._reports.is_muted(latest.job.name)

    def _route(self, destination: _Destination, alert: WaitingAlert) -> list[_Destination]:
        """Return where the present configuration sends an alert that has waited for ``destination``."""
        latest = alert.reports[-1]
        former = latest.job
        is_ended = is_edit_row(latest.record)  # The last message belongs to the former reporters.
        job = former if is_ended else self._loaded.find_job(former.name) or former
        before = get_alert_policy(former.options)
        policy = get_alert_policy(job.options)
        if before is None or policy is None:
            return []
        if destination.reporter in policy.reporters:
            return [_Destination.of(policy, destination.reporter, latest)]
        return [_Destination.of(policy, name, latest) for name in policy.reporters if name not in before.reporters]

    def _send_group(self, destination: _Destination, alerts: Sequence[WaitingAlert]) -> None:
        reports = [self._follow_rename(report) for alert in alerts for report in alert.reports]
        message = reports[0]
        if len(reports) > 1:
            jobs = self._loaded.jobs
            own = destination.select(jobs.values())
            earlier = self._list_recent_failures(own, destination.interval)
            advised = [self._reports.add_advice(_drop_unmasked(report)) for report in reports]
            message = make_group(advised, earlier, own=own, configured=jobs)
        self._deliver(destination, message, alerts, Audience.CHATS)

    def _list_recent_failures(self, jobs: Collection[str], interval: Seconds) -> list[str]:
        """Return those of the ``jobs`` that have an open and recent alert about a failed occurrence."""
        since = self._clock.now().wall - interval - SAME_OUTAGE
        found = set()
        for incident in self._incidents.known.values():
            is_recent = incident.is_failing and incident.sent_at >= since
            row = decode_run(incident.job, incident.run) if is_recent and incident.job in jobs else None
            if row is not None and row.outcome is Outcome.FAILURE and row.key.scheduled_at is not None:
                found.add(incident.job)
        return sorted(found)

    def _send_each(self, destination: _Destination, alerts: Sequence[WaitingAlert], audience: Audience) -> None:
        for alert in alerts:
            for report in alert.reports:
                self._deliver(destination, self._follow_rename(report), [alert], audience)

    def _deliver(self, to: _Destination, message: Report, alerts: Sequence[WaitingAlert], audience: Audience) -> None:
        def confirm(reporter: str) -> None:
            for alert in alerts:
                alert.confirm()

        self._reports.send_alert(message, {to.reporter: to.section}, confirm, audience)

    def _follow_rename(self, report: Report) -> Report:
        """Commands know only a job's present name. The repairs that were found for its former name are dropped."""
        job = self._loaded.find_job(report.job.name)
        if job is None or job.name == report.job.name or report.alert is None:
            return report
        return replace(report, job=job, alert=replace(report.alert, repair=None, to_repair=()))


def _find_section(job: Job, reporter: str) -> object:
    policy = get_alert_policy(job.options)
    return None if policy is None else policy.reporters.get(reporter)


def _drop_unmasked(report: Report) -> Report:
    return replace(report, record=choose_output(report.record, is_masked=True))


def _keep_error(report: Report) -> Report:
    error = find_error(choose_output(report.record, is_masked=True))
    return replace(report, record=replace(report.record, stdout=None, stderr=error or None, raw_output=()))
