"""Finds the rows that a late message is about. ``unreported.py`` decides when such a message is due."""

from collections.abc import Sequence

from cronstable.model.account import Series
from cronstable.model.decision import STUCK
from cronstable.model.health import JobHealth
from cronstable.model.job import Job
from cronstable.model.job_state import FAILED
from cronstable.model.rows import make_unknown_end_row
from cronstable.model.runs import RowKind, RunRecord
from cronstable_daemon.engine.state.rules.versions import JobVersion, find_return


def list_problems(job: Job, health: JobHealth, undone: Sequence[Series], node: str) -> list[RunRecord]:
    """Return the failures and misses that need a person, newest first. A blocked child sends no message of its own."""
    rows = [row for place, row in health.unrecovered if place in (None, node)]
    if health.to_repair:  # Otherwise a retry is still under way.
        own = (each.row for each in undone if each.job == job.name)
        rows += filter(None, own)
    problems = (row for row in rows if _is_problem(job, row))
    return sorted(problems, key=lambda row: row.order, reverse=True)


def _is_problem(job: Job, row: RunRecord) -> bool:
    if row.kind in FAILED or row.skip_reason == STUCK:
        return True
    if row.kind is RowKind.CANCELLED:
        return job.options.only_if_last_succeeded
    return row.missed


def is_news(problem: RunRecord, health: JobHealth, versions: Sequence[JobVersion]) -> bool:
    """Return False for a problem that an edit has put aside or brought up. ``versions`` are oldest first."""
    if problem.finished_at < find_return(versions):
        return False  # Disabling the job has ended its alert on purpose.
    if health.name != "undone":
        return True
    # The job runs again. Without `run-all` at the time, that success had ended the failure.
    earlier = [each for each in versions if each.since <= problem.finished_at]
    return not earlier or earlier[-1].needs_each


def make_hook_row(problem: RunRecord) -> RunRecord:
    """Return the row for the report of a failure hook, which gets no skips."""
    if problem.skip_reason != STUCK:
        return problem
    reason = f"stuck: {problem.skip_detail}"
    started_at = problem.started_at or problem.finished_at
    return make_unknown_end_row(problem.key, started_at=started_at, at=problem.finished_at, reason=reason)
