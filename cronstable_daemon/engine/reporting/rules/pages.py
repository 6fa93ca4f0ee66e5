"""Tracks the jobs whose hooks may have an incident open in a paging service. ``reports.py`` closes the incidents."""

from collections.abc import Collection, Container, Sequence

from msgspec import Struct

from cronstable.model.hooks import FAILURE_EVENTS, JobEvent
from cronstable.model.job_state import add_failed_time, covers, get_failed_time, judge_job, may_settle
from cronstable.model.results import LastRun
from cronstable.model.runs import Outcome, RunRecord


class _Page(Struct):
    """``events``: the hooks that have fired. ``is_own``: this node has fired one. ``at``: the wall time of the last.

    ``failed_time`` says which success ends the incident. See ``covers``.
    """

    failed_time: int | None
    at: float = 0.0
    events: tuple[JobEvent, ...] = ()
    is_own: bool = False


class OpenPages:
    """The open incidents by job. They are not stored, because a job's history shows whether it is failing."""

    def __init__(self) -> None:
        self._pages: dict[str, _Page] = {}

    def __contains__(self, job: str) -> bool:
        return job in self._pages

    def list_jobs(self) -> list[str]:
        """Return the jobs that have an open incident."""
        return list(self._pages)

    def forget(self, keep: Container[str]) -> None:
        """Forget the jobs that are not in ``keep``."""
        self._pages = {job: page for job, page in self._pages.items() if job in keep}

    def open(self, record: RunRecord, events: Collection[JobEvent], *, is_own: bool) -> None:
        """Note that hooks have fired for a run."""
        page = self._pages.setdefault(record.key.job, _Page(None))
        page.failed_time = add_failed_time(page.failed_time, record)
        page.at = max(page.at, record.finished_at)
        page.events = tuple(dict.fromkeys((*page.events, *events)))
        page.is_own |= is_own

    def close(self, success: RunRecord) -> tuple[JobEvent, ...]:
        """Return the hooks whose incidents a row ends.

        The row is a success on this daemon, a dismissal, or the run that has settled the job's last open failure.
        """
        page = self._pages.get(success.key.job)
        if page is None or not (covers(success, page.failed_time) or may_settle(success)):
            return ()
        return self._pages.pop(success.key.job).events

    def learn(self, last: LastRun, node: str) -> tuple[JobEvent, ...]:
        """Note the last run of an earlier daemon or another node. Return the hooks whose incidents ``node`` closes.

        The node of a success may not have known of the failure, so the node that has reported it closes it too.
        """
        page = self._pages.get(last.run.key.job)
        failure = judge_job([row for row in (last.judged, last.run) if row is not None]).failure
        if failure is not None:
            self.open(failure, FAILURE_EVENTS, is_own=failure.node in (None, node))
        elif page is not None and last.judged is not None and last.judged.finished_at > page.at:
            events = self.close(last.judged)
            return events if page.is_own else ()
        return ()


def ends_failure(success: RunRecord, rows: Sequence[RunRecord]) -> bool | None:
    """Return True if a success or a dismissal has ended a failure among a job's rows, and no other has followed.

    Return None if the rows have no result from before the success.
    """
    others = [row for row in rows if row.key.run_id not in ("", success.key.run_id)]  # A skip has no run id.
    others.sort(key=lambda row: row.order)
    if judge_job([row for row in others if row.finished_at > success.finished_at]).failure is not None:
        return False
    before = [row for row in others if row.finished_at <= success.finished_at]
    if (failure := judge_job(before).failure) is not None:
        return covers(success, get_failed_time(failure))
    return False if any(row.outcome is Outcome.SUCCESS for row in before) else None
