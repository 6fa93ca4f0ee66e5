"""Compares the audit at the end of a run with what the jobs really did."""

from collections import Counter

from tests.audits import find_series
from tests.daemons import DUE

DROPS = ("concurrency-forbid", "queue-full", "slot-held", "last-not-succeeded")


def check_audit(story):
    """Yield the kind, the job and the time of each difference. A short history may know less, but nothing wrong."""
    is_whole = story.plan.setup != "log" and story.plan.history == 1000
    for name in story.new:
        figures, history = story.account[name, None]
        # A job that was renamed has the past of its former name.
        names = {at: job for job, at in story.list_occurrences() if f"{job}-2" == name}
        names |= {at: job for job, at in story.list_occurrences() if job == name and not _is_decided(story, names, at)}
        standings = {at: (series := find_series(history, at)) and series.standing.value for at in names}
        if figures != Counter(filter(None, standings.values())):
            yield "audit-miscounts", name, DUE
        for at, standing in standings.items():
            if standing not in _list_true_standings(story, names[at], at) and (
                is_whole or standing not in ("unknown", None)
            ):
                yield f"audit-says-{standing}", name, at


def _is_decided(story, names, at):
    return at in names and bool(story.list_rows(names[at], at))


def _needs_each(story, name):
    job = (story.old | story.new)[name]
    return job.on_missed == "run-all" or any(_needs_each(story, parent) for parent, _ in job.after)


def _is_dropped(story, name, at):
    """Return True if another run of the job, or of a parent that it needs, has kept an occurrence from a result."""
    job, end = (story.old | story.new)[name], story.get_end(name, at)
    if end is not None or story.is_paused(name, at):
        return end == "replaced"
    needed = ((parent, time) for parent, time, when in story.list_parents(job, at) if when == "success" and time)
    is_refused = any(row.reason in DROPS for row in story.list_rows(name, at))
    return is_refused or any(_is_dropped(story, *each) for each in needed)


def _list_true_standings(story, name, at):
    end = story.get_end(name, at)
    if _needs_each(story, name) and _is_dropped(story, name, at):
        return {"not_done"}
    if end is not None:
        return {{"success": "done", "replaced": "left_out"}.get(end, "not_done")}
    if not story.is_wanted(name, at):
        # It was due under the old jobs, or may have been.
        return {None, "left_out", "not_done"} if story.list_rows(name, at) else {None, "not_done"}
    if any(row.record.missed for row in story.list_rows(name, at)):
        # The job's keys might have left it out, but no daemon got as far as asking them.
        return {"not_done"}
    if story.new[name].after and _lacks_parent(story, name, at):
        # A pause or the child's own keys may have left it out first.
        by_rule = any(row.reason in ("not-admitted", "missed-by-rule") for row in story.list_rows(name, at))
        return {"not_done"} if by_rule else {"not_done", "left_out"}
    return {"left_out" if story.is_left_out(name, at) else "not_done"}


def _lacks_parent(story, name, at):
    """Return True if a parent that the occurrence needs has not succeeded, and the user has not asked for that."""
    parents = story.list_parents(story.new[name], at)
    needed = ((parent, time) for parent, time, when in parents if when == "success" and time is not None)
    return any(_list_true_standings(story, *each) == {"not_done"} for each in needed)
