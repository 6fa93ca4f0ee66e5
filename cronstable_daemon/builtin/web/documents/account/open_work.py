"""Tells which occurrences of an audit still need a person, and which a later run has made up for."""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from msgspec import Struct

from cronstable.api import HostSnapshot, JobHistory, Outcome, Reason, RunRecord, Series, Standing, make_judge
from cronstable_daemon.builtin.web.documents.removed_jobs import add_removed


class _Listed(Struct, frozen=True):
    """An item of what is to repair: ``count`` occurrences or one other run, from ``first`` to ``last``."""

    node: str | None
    first: float
    last: float
    count: int = 1

    def overlaps(self, first: int, last: int) -> bool:
        return self.first <= last and first <= self.last


class OpenWork:
    """What is to repair of the named jobs. Only the constructor may ask the snapshot's live services."""

    def __init__(self, snapshot: HostSnapshot, names: Iterable[str]) -> None:
        judge = make_judge(snapshot)
        self._listed: dict[str, list[_Listed]] = {}
        for job in filter(None, map(add_removed(snapshot).jobs.get, names)):
            health = judge.judge(job)
            listed = [_Listed(node, each.first, each.last, each.count) for node, each in health.undone]
            listed += (_locate(node, row) for node, row in health.unrecovered)
            if listed:
                self._listed[job.name] = listed

    def count_between(self, first: int, last: int) -> int:
        """Return how much of a period is to repair. A series that the period cuts counts whole."""
        return sum(each.count for listed in self._listed.values() for each in listed if each.overlaps(first, last))

    def judge(self, history: JobHistory, first: int, last: int, cuts: Sequence[int] = ()) -> list[Series]:
        """Like ``JobHistory.judge``, but a time from before a new cluster is not done as long as it is to repair."""
        found = history.judge(first, last, cuts)
        for index, series in enumerate(found):
            if series.cause == Reason.FATE_UNKNOWN and self._is_listed(history, series):
                found[index] = replace(series, standing=Standing.NOT_DONE)
        return found

    def select_made_up(self, history: JobHistory, found: Sequence[Series]) -> list[Series]:
        """Return the series that are not done and need no repair, because the job has succeeded since."""
        optional = [each for each in found if each.standing is Standing.NOT_DONE and not history.is_needed(each)]
        if not optional:
            return []
        succeeded_at = _find_last_success(history)
        return [each for each in optional if each.last < succeeded_at and not self._is_listed(history, each)]

    def _is_listed(self, history: JobHistory, series: Series) -> bool:
        own = (each for each in self._listed.get(history.job.name, ()) if _is_same_node(history.node, each.node))
        return any(each.overlaps(series.first, series.last) for each in own)


def _is_same_node(one: str | None, other: str | None) -> bool:
    """None stands for all nodes."""
    return one is None or other is None or one == other


def _locate(node: str | None, row: RunRecord) -> _Listed:
    """Return the item for a row that has gone wrong. Of a gap, only the newest time needs a repair."""
    at = row.skipped_until or row.key.nominal_time or int(row.started_at or row.finished_at)
    return _Listed(node, at, at)


def _find_last_success(history: JobHistory) -> float:
    """Return the latest time for which the job has succeeded, or 0. A run without a time counts for its start."""
    successes = (row for row in history.rows if row.outcome is Outcome.SUCCESS and not row.key.params)
    return max((row.key.nominal_time or row.started_at or 0 for row in successes), default=0)
