"""Judges the skip of a child by the ancestors that it needs. The skip does not say which of them caused it."""

import math
from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from cronstable.model.account.own_rows import judge_time, owes
from cronstable.model.account.past import Past
from cronstable.model.account.series import (
    DISMISSED,
    NO_HISTORY,
    RULED_OUT,
    Series,
    Standing,
    is_repairable,
)
from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import Reason


class _Skip(NamedTuple):
    """A job of the chain, and its occurrence that a rule has skipped."""

    history: Past
    series: Series


def follow_parents(history: Past, skipped: Series, seen: set[str]) -> Series:
    """Return a child's skip with the standing that its ancestors give it. Any other series is returned unchanged.

    ``seen`` has the jobs that were already looked at, and gains each further ancestor.
    """
    if not _depends_on_parents(skipped):
        return skipped
    skips = [_Skip(history, skipped)]
    settled: list[Series] = []  # the ancestors' occurrences that are done, left out or unknown
    orphans: set[str] = set()  # the jobs whose parent was removed before it was done
    for skip in skips:  # The list grows by each ancestor that was skipped too.
        at = skip.series.first
        for parent in skip.history.get_version(at).parents:
            if parent.job.name in seen or (found := judge_newest(parent, at)) is None:
                continue
            seen.add(parent.job.name)
            if found.cause in RULED_OUT and not parent.is_removed:
                skips.append(_Skip(parent, found))
                continue
            found = follow_parents(parent, found, seen)
            if found.standing is Standing.LEFT_OUT and owes(history, found.row, found.first, skipped=parent):
                found = replace(found, standing=Standing.NOT_DONE)
            if _was_removed_undone(parent, found):
                orphans.add(skip.series.job)
            elif found.standing in (Standing.NOT_DONE, Standing.OPEN):
                return replace(skipped, standing=Standing.NOT_DONE, blocked_by=found.blocked_by or found)
            else:
                settled.append(found.left_out_with or found)
    for skip in reversed(skips):  # The repair begins as far up the chain as it can.
        if skip.series.job in orphans or _was_left_behind(skip):
            root = None if skip.series is skipped else replace(skip.series, standing=Standing.NOT_DONE)
            return replace(skipped, standing=Standing.NOT_DONE, blocked_by=root)
    return _inherit(skipped, settled)


def _depends_on_parents(series: Series) -> bool:
    """Return True for a skip that a parent may have caused, or whose repair may have to begin with a parent."""
    is_paused = series.cause == Reason.PAUSED and series.standing is Standing.NOT_DONE and series.count == 1
    return is_paused or series.cause in RULED_OUT


def _was_removed_undone(parent: Past, found: Series) -> bool:
    """Return True if a parent was removed before an occurrence was done. Its children then need their own repair."""
    if not parent.is_removed or found.blocked_by is not None:
        return False
    is_given_up_since = found.cause == DISMISSED and found.row is not None and found.row.order > parent.in_force_until
    return found.standing is Standing.NOT_DONE or is_given_up_since


def _was_left_behind(skip: _Skip) -> bool:
    """Return True if all parents are done, and an operator has repaired one of them since the skip."""
    at, row = skip.series.first, skip.series.row
    if row is None:
        return False
    repairs = []
    for parent in skip.history.get_version(at).parents:
        found = judge_newest(parent, at)
        if found is None or found.standing is not Standing.DONE:
            return False
        if found.row is not None and found.is_repaired:
            repairs.append(found.row)
    return any(repair.order > row.order for repair in repairs)


def judge_newest(parent: Past, until: EpochSeconds) -> Series | None:
    """Judge the newest occurrence up to ``until``, which may be one of an earlier schedule."""
    parent = parent.get_version(until)
    job, former, index = parent.job, parent.former, parent._index
    due = job.schedule.prev_before(until + 1) or 0
    recorded = index.find_newest(until)
    if former is not None and max(due, recorded) <= former.in_force_until and job.options.enabled:
        return judge_newest(former, int(former.in_force_until))
    if recorded < due:
        if found := judge_time(parent, due, index.list_covering(due)):
            return found
        if due <= parent.due_after and parent.origin == "restart":
            return Series(job.name, Standing.UNKNOWN, NO_HISTORY, due, due)
    if recorded > (job.schedule.prev_before(due) or 0):
        return judge_time(parent, recorded, index.list_covering(recorded))
    # A parent that is newer than the skip has taken the place of one that is not known.
    is_newer = former is None and until < parent.due_after < math.inf and not recorded
    return Series(job.name, Standing.UNKNOWN, NO_HISTORY, until, until) if is_newer else None


def _inherit(skipped: Series, ancestors: Sequence[Series]) -> Series:
    """Judge a skipped child whose ``ancestors`` are done, left out or unknown."""
    for each in ancestors:
        if each.cause in (DISMISSED, Reason.NOTHING_TO_DO):
            return replace(skipped, standing=Standing.LEFT_OUT, left_out_with=each)
    if skipped.standing is not Standing.LEFT_OUT:
        return replace(skipped, blocked_by=next(filter(is_repairable, ancestors), None))
    if any(each.standing is Standing.UNKNOWN for each in ancestors):
        return replace(skipped, standing=Standing.UNKNOWN)
    left_out = (each for each in ancestors if each.standing is Standing.LEFT_OUT)
    return replace(skipped, left_out_with=next(left_out, None))


def has_joined_later(at: EpochSeconds, *, joined_at: EpochSeconds, ancestor_added_at: EpochSeconds) -> bool:
    """Return True if a job has joined an older ancestor's chain after a time. Another job may have done its work."""
    return at <= joined_at and ancestor_added_at < joined_at
