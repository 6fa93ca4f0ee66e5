"""Closes the paging incidents whose failure and success have happened on different daemons."""

from collections.abc import Iterable, Sequence
from functools import partial
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.hooks import FAILURE_EVENTS
from cronstable.model.job import Job, is_every_node
from cronstable.model.job_state import judge_job, may_settle
from cronstable.model.results import LastRun, update_last_run
from cronstable.model.runs import RunRecord
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.notifier import Report
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.engine.reporting.rules.pages import ends_failure
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.system.delivery_queue import DeliveryQueue

SEARCHED_ROWS: Final = (3, 20, 1000)
"""How many history rows are searched for the result before a success, in turn."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class InheritedPageCloser:
    """Learns of failures and successes from the history. It reads nothing for a job without a paging reporter."""

    _loaded: LoadedConfig
    _state: StateClient
    _reports: ReportSender
    _queue: DeliveryQueue
    _host: Host

    def __attrs_post_init__(self) -> None:
        self._searched: set[str] = set()

    def note_rows(self, name: str, rows: Sequence[RunRecord]) -> None:
        """Note a job's rows from the state store."""
        if (job := self._loaded.jobs.get(name)) is not None and self._reports.has_pager(job):
            self.note_last_run(job, update_last_run(None, self._select(job, rows)))

    def note_last_run(self, job: Job, last: LastRun | None) -> None:
        """Note the last run of an earlier daemon or another node."""
        if last is not None and self._reports.has_pager(job):
            events = self._reports.pages.learn(last, self._loaded.node)
            self._reports.close_incidents(Report("onSuccess", job, last.run, self._loaded.hostname), events)

    def note_success(self, report: Report) -> None:
        """Look for a stored failure before a success on this daemon. A local store is asked once per job."""
        job = report.job
        may_have_news = self._state.shared or (self._state.configured and job.name not in self._searched)
        if may_have_news and job.name not in self._reports.pages and self._reports.has_pager(job):
            self._searched.add(job.name)
            self._queue.submit(f"pages/{job.name}", partial(self._search, report))

    def note_dismissal(self, job: Job, dismissal: RunRecord) -> None:
        """Close the incident of a failure that an operator has dismissed."""
        if self._reports.has_pager(job):
            report = Report("onSuccess", job, dismissal, self._loaded.hostname)
            self._queue.submit(f"pages/{job.name}", partial(self._search, report))

    def note_settled(self, job: Job, rows: Sequence[RunRecord]) -> None:
        """Close the incident of a job whose failures have all been settled by runs with nothing to do."""
        run = next(filter(may_settle, reversed(rows)), None)
        if run is not None and judge_job(rows).failure is None:
            self.note_dismissal(job, run)

    async def _search(self, report: Report) -> None:
        job = report.job
        for limit in SEARCHED_ROWS:
            rows = await self._host.runs(job.name, limit)
            is_ended = ends_failure(report.record, self._select(job, rows))
            if is_ended is not None or len(rows) < limit:
                break
        if is_ended:
            self._reports.pages.close(report.record)
            self._reports.close_incidents(report, FAILURE_EVENTS)

    def _select(self, job: Job, rows: Iterable[RunRecord]) -> list[RunRecord]:
        """Return the rows that concern this node's incident. An ``EveryNode`` job has one for each node."""
        if not is_every_node(job):
            return list(rows)
        return [row for row in rows if row.node in (None, self._loaded.node)]
