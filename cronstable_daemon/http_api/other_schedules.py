"""Tells a time of a job's present schedule from the occurrence that its date had before an edit.

GET /audit and the refusal of a rerun give the same explanation.
"""

from datetime import datetime

from cronstable.api import JobHistory


def explain_moved(history: JobHistory, at: int) -> str | None:
    """For a time that was never due, name the time that was due for its date. Return None if there was none."""
    schedule = history.job.schedule
    version = history.former
    if version is None or at > version.in_force_until:
        return None
    wanted = datetime.fromtimestamp(at, schedule.zone)
    while version is not None:
        due = _find_nearest(version, wanted)
        # If the present schedule has that time too, the edit has only added times.
        if due is not None and schedule.next_after(due - 1) != due:
            local = datetime.fromtimestamp(due, version.job.schedule.zone).isoformat()
            return f"the job had an earlier schedule or zone then, and its time for {wanted.date()} was {local}"
        version = version.former
    return None


def may_have_been_due(history: JobHistory, at: int) -> bool:
    """Return True if only a member that has left could know whether the job had a time."""
    return at <= min(history.lost_until, history.due_after)


def _find_nearest(version: JobHistory, wanted: datetime) -> int | None:
    """Return a version's occurrence on the date of ``wanted`` that is nearest to its time of day."""
    schedule = version.job.schedule
    target = int(wanted.replace(tzinfo=schedule.zone).timestamp())
    neighbours = filter(None, [schedule.prev_before(target), schedule.next_after(target - 1)])
    due = (at for at in neighbours if version.due_after < at <= version.due_until)
    on_the_date = (at for at in due if datetime.fromtimestamp(at, schedule.zone).date() == wanted.date())
    return min(on_the_date, key=lambda at: abs(at - target), default=None)
