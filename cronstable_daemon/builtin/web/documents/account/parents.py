"""Adds to the single occurrences of GET /audit what the job's parents mean for a backfill of each."""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from typing import Final

from msgspec import Struct

from cronstable.api import HostSnapshot, JobHistory, Standing
from cronstable_daemon.builtin.web.documents.account.occurrences import explain_others
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.http_api.audit import AuditJobJson, AuditOccurrenceJson, ParentCheckJson
from cronstable_daemon.http_api.parent_checks import HIDDEN, UNMET, judge_parent

_RANKS: Final = {standing: rank for rank, standing in enumerate([*Standing, None])}


class _Result(Struct, frozen=True):
    """What has become of a parent's time. ``standing`` is None if the history does not know the time."""

    at: int
    standing: Standing | None = None
    cause: str = ""


class _Check(Struct):
    """The verdict for a child's time, and the parent's result on which it rests so far."""

    child_time: int
    answer: ParentCheckJson
    result: _Result = _Result(0)

    def consider(self, found: _Result) -> None:
        """Base the verdict on ``found`` if it is newer. If several nodes have run one time, the best result counts."""
        if found.at < self.result.at:
            return
        if found.at == self.result.at and _RANKS[found.standing] >= _RANKS[self.result.standing]:
            return
        self.result = found
        self.answer["scheduled_at"] = format_time(found.at)
        self.answer["verdict"] = judge_parent(self.answer["when"], found.standing, found.cause)


class ParentChecker:
    """Fills the field ``parents`` of the occurrences in ``entries``. Pass the histories of ``to_read`` to ``add``."""

    def __init__(self, snapshot: HostSnapshot, entries: Sequence[AuditJobJson]) -> None:
        self._jobs = snapshot.jobs
        self._checks: dict[str, list[_Check]] = {}  # by parent
        for entry in entries:
            job = self._jobs.get(entry["name"])
            after = None if job is None else job.options.raw.get("after")
            conditions = list_conditions(entry["parents"], after)
            for occurrence in entry.get("occurrences", ()):
                occurrence["parents"] = [
                    self._open_check(occurrence, parent, when) for parent, when in conditions.items()
                ]
        self.to_read = [*self._checks]

    def _open_check(self, occurrence: AuditOccurrenceJson, parent: str, when: str) -> ParentCheckJson:
        """Return the answer about one parent. It says ``UNMET`` until ``add`` changes it in place."""
        answer: ParentCheckJson = {"job": parent, "when": when, "scheduled_at": None, "verdict": UNMET}
        if parent not in self._jobs:
            return answer | {"verdict": HIDDEN}
        at = int(datetime.fromisoformat(occurrence["scheduled_at"]).timestamp())
        self._checks.setdefault(parent, []).append(_Check(at, answer))
        return answer

    def add(self, histories: Sequence[JobHistory]) -> None:
        """Judge the whole histories of some parents."""
        for history in histories:
            checks = self._checks[history.job.name]
            child_times = [check.child_time for check in checks]
            results = sorted(_iter_results(history, child_times), key=lambda each: each.at)
            for check in checks:
                count_until_child = bisect_right(results, check.child_time, key=lambda each: each.at)
                if count_until_child:
                    check.consider(results[count_until_child - 1])


def list_conditions(parents: Iterable[str], after: object) -> dict[str, str]:
    """Return the parents whose result matters, each with the ``when`` of its item in the job's key ``after``."""
    whens = dict.fromkeys(parents, "success")
    items = after if isinstance(after, list) else [after]
    for item in items:
        if isinstance(item, dict) and item.get("job") in whens:
            whens[item["job"]] = item.get("when", "success")
    return {name: when for name, when in whens.items() if when != "always"}


def _iter_results(history: JobHistory, child_times: Sequence[int]) -> Iterator[_Result]:
    """Yield results of a parent, among them the newest one at or before each time of the child."""
    schedule = history.job.schedule
    parent_times = (schedule.prev_before(at + 1) for at in child_times)
    unjudged = {at for at in parent_times if at}
    oldest = min([*unjudged, *child_times])
    first = schedule.prev_before(oldest) or oldest  # Under an earlier schedule, the parent's time may be older.
    cuts = [at + 1 for at in child_times]  # No series may reach across a time of the child.
    for series in history.judge(first, max(child_times), cuts):
        unjudged.discard(series.last)
        yield _Result(series.last, series.standing, series.cause)
    for at, other in explain_others(history, [*unjudged]):
        if other["cause"] != "other-schedule":
            yield _Result(at)
