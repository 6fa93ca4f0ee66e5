"""Closes an open page in the pager that an edit has taken from a job, and opens it in the job's new pager."""

from collections.abc import Callable

from attrs import define
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.model.hooks import FAILURE_EVENTS
from cronstable.model.job import Job, Json
from cronstable.model.rows import make_edit_row
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.notifier import Report
from cronstable_daemon.engine.reporting.destinations import Destinations, replace_sections
from cronstable_daemon.engine.reporting.hook_incidents import HookIncidents
from cronstable_daemon.engine.reporting.incident_queue import IncidentQueue, if_present
from cronstable_daemon.engine.reporting.incidents import is_for_hooks
from cronstable_daemon.engine.reporting.job_runs import select_runs
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.engine.reporting.rules.alerts import ALERT, Incident, Page, remove_pages


@define(kw_only=True, eq=False, repr=False, slots=False)
class PageMover:
    """Follows the edits of ``report`` blocks. ``remind`` sends the reminder of an incident now.

    Two sections that differ may still name one pager. The page is therefore closed first, and then opened again.
    Only messages to the same receiver keep that order, so two URLs of one service can leave the page closed.
    """

    _loaded: LoadedConfig
    _queue: IncidentQueue
    _destinations: Destinations
    _hooks: HookIncidents
    _reports: ReportSender
    _remind: Callable[[str, Job], None]
    _host: Host

    def follow(self, name: str, job: Job) -> None:
        """Give an incident the job's present destinations. The compare-and-swap lets only one node send."""

        def renew(incident: Incident) -> Incident | None:
            changed = self._destinations.list_changed(incident, job)
            kept = {hook: digest for hook, digest in incident.destinations.items() if hook not in changed}
            incident = self._destinations.note(replace(incident, destinations=kept), job, list(incident.destinations))
            if not is_for_hooks(name):
                return incident
            ended = [page for page in incident.pages if not self._reports.has_pager(job, [page.hook])]
            return remove_pages(incident, ended)

        async def move_all(before: Incident | None, after: Incident | None) -> None:
            if before is not None and before.is_open and (before.pages or before.messages):
                for hook in self._destinations.list_changed(before, job):
                    self._move(name, before, job, hook)

        self._queue.submit(name, if_present(renew), move_all)

    def _move(self, name: str, incident: Incident, job: Job, hook: str) -> None:
        if (section := self._destinations.find_section(incident, hook)) is None:
            text = "job %s: `%s` has changed, and its former reporters are not known; close any page there by hand"
            self._host.log.warning(text, job.name, hook)
            return
        if not (left := self._list_left(replace_sections(job, {hook: section}), job, hook)):
            return
        pages = [page for page in incident.pages if page.hook == hook]
        if hook == ALERT:
            pages.append(Page(job.name, ALERT))
        former = replace_sections(job, {hook: {"report": left}})
        edit = make_edit_row(job.name, at=self._host.clock.now().wall, edit="edited")
        self._hooks.close_by_edit(former, pages, edit, since=incident.since)
        if hook == ALERT:
            self._remind(name, job)
        elif (report := self._make_report(incident, job, hook)) is not None:
            self._reports.send_to_pagers(report, hook)

    def _list_left(self, former: Job, job: Job, hook: str) -> dict[str, Json]:
        """Return the pagers that the hook has lost, by reporter. One stays if the job has another page open there."""
        kept = self._reports.list_pagers(job, [hook, *self._hooks.list_open_hooks(job)])
        pagers = self._reports.list_pagers(former, [hook])
        return {reporter: dict(section) for (reporter, text), section in pagers.items() if (reporter, text) not in kept}

    def _make_report(self, incident: Incident, job: Job, hook: str) -> Report | None:
        """Return the message that opens a hook's page again, or None if its cause has ended."""
        snapshot = self._host.snapshot()
        if hook in FAILURE_EVENTS:
            failure = select_runs(snapshot.cluster_runs, job, self._loaded.node).judge().failure
            return None if failure is None else Report(hook, job, failure, self._loaded.hostname)
        return self._hooks.make_late_report(job, incident.breaches, snapshot) if incident.breaches else None
