"""Stores what a job's hooks have told: the breached ``sla`` limits, the open pages, and what a mute has suppressed.

These facts have an incident beside that of the job's ``alert``, because they begin and end at other times.
"""

import dataclasses
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence

from attrs import define
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.model.hooks import Alert
from cronstable.model.job import Job, get_alert_policy
from cronstable.model.job_state import CLOSING, may_settle
from cronstable.model.rows import make_skipped_row
from cronstable.model.runs import Outcome, RunKey, RunRecord
from cronstable.plugin.contract.host import Host, HostSnapshot
from cronstable.plugin.contract.notifier import Report
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.reporting.destinations import Destinations
from cronstable_daemon.engine.reporting.incident_queue import IncidentQueue, if_present
from cronstable_daemon.engine.reporting.incidents import IncidentStore, is_of_a_node
from cronstable_daemon.engine.reporting.job_runs import select_runs
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.engine.reporting.rules.alerts import (
    ALERT,
    Incident,
    Page,
    add_page,
    keep_if_needed,
    remove_pages,
)
from cronstable_daemon.engine.state.rules.records import encode_run


@define(kw_only=True, eq=False, repr=False, slots=False)
class HookIncidents:
    """Keeps one incident for each job that has a breach, a page or a suppressed report, and deletes it after those."""

    _loaded: LoadedConfig
    _incidents: IncidentStore
    _queue: IncidentQueue
    _destinations: Destinations
    _reports: ReportSender
    _advisers: Advisers
    _host: Host

    def get_breaches(self, job: Job) -> Mapping[str, float]:
        """Return the breached checks that have been told, each with the wall time at which it was first seen."""
        incident = self._incidents.known.get(self._name(job))
        return {} if incident is None else incident.breaches

    def has_late_page(self, job: Job) -> bool:
        """Return True if a breach keeps a page of the job's ``onLate`` open."""
        incident = self._incidents.known.get(self._name(job))
        if incident is None or not incident.breaches:
            return False
        return any(page.hook == "onLate" for page in incident.pages)

    def list_suppressed(self, job: Job) -> Sequence[str]:
        """Return the hooks whose reports a mute has suppressed."""
        incident = self._incidents.known.get(self._name(job))
        return () if incident is None else incident.suppressed

    def list_breaches(self) -> Iterator[tuple[str, dict[str, float]]]:
        """Yield each job that has breaches, with those breaches, unless each node runs it for itself."""
        for name, incident in self._incidents.known.items():
            if incident.breaches and not is_of_a_node(name) and incident.job in self._loaded.jobs:
                yield incident.job, dict(incident.breaches)

    def awaits_move(self, job: Job) -> bool:
        """Return True if the job's incident is still under a former name."""
        former = (dataclasses.replace(job, name=name) for name in self._loaded.names.list_former(job.name))
        return any(self._name(each) in self._incidents.known for each in former)

    def update_breaches(
        self,
        job: Job,
        found: Mapping[str, float],
        *,
        ended: Collection[str],
        told_elsewhere: Mapping[str, float],
        tell: Callable[[str], None],
    ) -> None:
        """Store the ``found`` breaches, and call ``tell`` with each check that no node has told yet."""
        unreported: list[str] = []

        async def change(stored: Incident | None) -> Incident | None:
            incident = stored or self._make_incident(job)
            told = {check: since for check, since in incident.breaches.items() if check not in ended}
            told = {**told_elsewhere, **told}
            unreported[:] = [check for check in found if check not in told]
            incident = replace(incident, breaches={**found, **told})
            if unreported and self._opens_page(job, "onLate"):
                incident = self._add_page(incident, job, "onLate")
            return keep_if_needed(incident)

        async def tell_all(before: Incident | None, after: Incident | None) -> None:
            for check in unreported:
                tell(check)
            if ended:
                self.close_if_settled(job)

        self._queue.submit(self._name(job), change, tell_all)

    def on_report(self, job: Job, report: Report) -> None:
        """Note the page that a failure opens, or close the pages that a success ends."""

        async def change(incident: Incident | None) -> Incident:
            incident = incident or self._make_incident(job)
            is_open = Page(job.name, report.event) in incident.pages
            return incident if is_open else self._add_page(incident, job, report.event)

        if report.event == "onSuccess":
            self.close_if_settled(job)
        elif report.event != "onLate" and self._opens_page(job, report.event):
            self._queue.submit(self._name(job), change)

    def _opens_page(self, job: Job, hook: str) -> bool:
        return self._reports.has_pager(job, [hook]) and not self._reports.is_muted(job.name)

    def suppress(self, job: Job, hook: str, on_stored: Callable[[], None]) -> None:
        """Store that a mute has suppressed the report of a hook."""
        job = self._loaded.find_job(job.name) or job

        async def change(stored: Incident | None) -> Incident:
            incident = stored or self._make_incident(job)
            return replace(incident, suppressed=tuple(dict.fromkeys((*incident.suppressed, hook))))

        async def confirm(before: Incident | None, after: Incident | None) -> None:
            on_stored()

        self._queue.submit(self._name(job), change, confirm)

    def release(
        self, job: Job, reports: Mapping[str, Report | None], send: Callable[[Report], None], *, is_adopted: bool
    ) -> None:
        """Stop listing these hooks as suppressed, and ``send`` their reports. None stands for an ended problem.

        The compare-and-swap lets only one node send. A crash in the moment after it loses the reports, because the
        outbox has not saved them yet. With ``is_adopted``, the store that listed the hooks is gone.
        """
        if not is_adopted and reports.keys().isdisjoint(self.list_suppressed(job)):
            return
        due: list[Report] = []

        async def change(stored: Incident | None) -> Incident | None:
            incident = stored or self._make_incident(job)
            suppressed = reports.keys() if is_adopted else incident.suppressed
            owed = (report for hook, report in reports.items() if hook in suppressed)
            due[:] = filter(None, owed)
            for report in due:
                if self._opens_page(job, report.event):
                    incident = self._add_page(incident, job, report.event)
            left = tuple(hook for hook in incident.suppressed if hook not in reports)
            return keep_if_needed(replace(incident, suppressed=left))

        async def send_all(before: Incident | None, after: Incident | None) -> None:
            for report in due:
                send(report)

        self._queue.submit(self._name(job), change, send_all)

    def make_late_report(self, job: Job, checks: Iterable[str], snapshot: HostSnapshot) -> Report:
        """Return the report that a job still breaks the limits of these checks."""
        limits = " and ".join(f"{check}Seconds" for check in checks)
        record = RunRecord(
            RunKey("", job.name, None),
            Outcome.FAILURE,
            exit_code=None,
            started_at=None,
            finished_at=self._host.clock.now().wall,
            duration=None,
            fail_reason=f"it still breaks {limits}",
        )
        facts = next(iter(snapshot.late.get(job.name, ())), None)
        return Report("onLate", job, record, self._loaded.hostname, facts=facts)

    def review(self, job: Job) -> None:
        """Close the pages that a run on another node has ended, and forget the breaches of a job without limits."""
        self.close_if_settled(job)
        if "sla" not in job.options.raw and (ended := self.get_breaches(job)):
            self.update_breaches(job, {}, ended=ended, told_elsewhere={}, tell=lambda check: None)

    def close_if_settled(self, job: Job) -> None:
        """Close the pages that have ended, unless a failure or some work is open.

        A page of ``onLate`` ends with the last breach. Any other ends with a later success or dismissal.
        """
        known = self._incidents.known.get(self._name(job))
        if known is None or not known.pages or (row := self._find_settling_row(job, known)) is None:
            return

        def drop_pages(incident: Incident) -> Incident | None:
            if incident.sent_at != known.sent_at:
                return incident  # It has a newer page.
            ended = list(incident.pages)
            if incident.breaches:
                ended = [page for page in ended if page.hook != "onLate"]
            return remove_pages(incident, ended)

        async def close(before: Incident | None, after: Incident | None) -> None:
            if before is None:
                return
            still_open = () if after is None else after.pages
            ended = [page for page in before.pages if page not in still_open]
            # `ReportSender` closes the page of a failure under the job's present name.
            pages = [page for page in ended if page.hook == "onLate" or page.job != job.name]
            self.close_pages(Report("onSuccess", job, row, self._loaded.hostname), pages)

        self._queue.submit(self._name(job), if_present(drop_pages), close)

    def _find_settling_row(self, job: Job, incident: Incident) -> RunRecord | None:
        runs = select_runs(self._host.snapshot().cluster_runs, job, self._loaded.node)
        if runs.judge().failure is not None or self._advisers.undone.list_for_alert(job.name):
            return None
        closing = (row for row in reversed((*runs.deciding, *runs.history)) if row.kind in CLOSING or may_settle(row))
        later = next((row for row in closing if row.finished_at > incident.sent_at), None)
        if later is None and all(page.hook == "onLate" for page in incident.pages):
            return self._make_row(job)  # A breach can end without a success, as when a long run is cancelled.
        return later

    def end(self, name: str, job: Job, edit: RunRecord) -> None:
        """Delete the incident of a job that an edit has disabled or removed, and close its pages."""

        async def close(before: Incident | None, after: Incident | None) -> None:
            if before is not None:  # Otherwise another node has ended it.
                self.close_by_edit(job, before.pages, edit, since=before.since)

        self._queue.submit_for_any_job(name, if_present(lambda _: None), close)

    def close_by_edit(self, job: Job, pages: Sequence[Page], edit: RunRecord, *, since: float) -> None:
        """Close pages at the reporters of ``job``. Those of ``onLate`` and ``alert`` get a last message."""
        report = Report("onSuccess", job, edit, self._loaded.hostname, alert=Alert("recovered", 0, since))
        paged = {page.hook for page in pages}
        told = [hook for hook in ("onLate", ALERT) if hook in paged]
        for hook in told:
            self._reports.send_to_pagers(report, hook)
        # The last message closes the page under the present name.
        self.close_pages(report, [page for page in pages if page.hook not in told or page.job != job.name])

    def list_open_hooks(self, job: Job) -> list[str]:
        """Return the job's hooks that have a page open, and ``alert`` if that has told of an open failure."""
        own = self._incidents.known.get(self._name(job))
        hooks = [] if own is None else [page.hook for page in own.pages]
        alert = self._incidents.known.get(self._queue.name_incident(job))
        if alert is not None and alert.is_open and alert.messages and get_alert_policy(job.options):
            hooks.append(ALERT)
        return hooks

    def close_pages(self, report: Report, pages: Sequence[Page]) -> None:
        """Close pages of the report's job, unless their name has passed to a job that has paged since."""
        for name in dict.fromkeys(page.job for page in pages):
            if name == report.job.name or not self._has_paged(name):
                self._reports.close_page(report, name, [page.hook for page in pages if page.job == name])

    def _has_paged(self, name: str) -> bool:
        if (job := self._loaded.jobs.get(name)) is None:
            return False
        names = (self._name(job), self._queue.name_incident(job))
        incidents = filter(None, map(self._incidents.known.get, names))
        return any(each.is_open and (each.pages or each.messages) for each in incidents)

    def _make_incident(self, job: Job) -> Incident:
        """Return an empty incident. Its row only shows since when the job has had its name."""
        row = self._make_row(job)
        return Incident(job.name, encode_run(row, self._loaded.node), row.finished_at, row.finished_at)

    def _make_row(self, job: Job) -> RunRecord:
        return make_skipped_row(RunKey("", job.name, None), at=self._host.clock.now().wall, reason=None)

    def _add_page(self, incident: Incident, job: Job, hook: str) -> Incident:
        incident = add_page(incident, Page(job.name, hook))
        incident = replace(incident, sent_at=self._host.clock.now().wall)
        return self._destinations.note(incident, job, [page.hook for page in incident.pages])

    def _name(self, job: Job) -> str:
        return self._queue.name_incident(job, for_hooks=True)
