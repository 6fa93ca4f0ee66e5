"""Says what ``audit`` only sums up: what a later run has made up for, and the gaps of a frequent job.

A frequent job's next run comes within minutes, and makes up for a gap.
"""

from collections import Counter
from collections.abc import Container, Sequence

from msgspec import Struct

from cronstable_daemon.cli.remote.client import to_object, to_rows
from cronstable_daemon.http_api.audit import AuditJobJson, AuditJson, AuditSeriesJson, JobBeginningJson

type _Key = tuple[str, str | None]


class Gaps(Struct, frozen=True):
    """The ``count`` occurrences of a job that share a line. ``series`` has the newest of them."""

    series: Sequence[AuditSeriesJson]
    count: int

    @property
    def key(self) -> _Key:
        """The job and its node."""
        return _get_key(self.series[-1])


def _get_key(row: AuditSeriesJson) -> _Key:
    return row["job"], row.get("node")


def count_too_old(account: AuditJson) -> int:
    """Return how many of the unknown occurrences are unknown because their rows were trimmed."""
    if account.get("problems"):
        return 0  # Recent rows may be unread too.
    count = 0
    for entry in to_rows(account.get("jobs")):
        if to_object(entry.get("history")).get("reason") == "trimmed" or has_outgrown_history(entry):
            count += entry.get("unknown", 0)
    return count


def has_outgrown_history(entry: AuditJobJson | JobBeginningJson) -> bool:
    """Return True if a frequent job lacks only its older rows, and the others cover the end of the period."""
    if not entry.get("frequent") or entry.get("unknown") == entry.get("due"):
        return False
    # A child has no beginning of its own if only the rows of its parent are gone.
    # After a rename, a daemon without a store drops the older rows, and a store does so after its grace period.
    return to_object(entry.get("history")).get("reason", "trimmed") in ("trimmed", "edited")


def sum_made_up(account: AuditJson, named: Container[str]) -> list[Gaps]:
    """Return what later runs have made up for, for each job that is not ``named``. Frequent jobs come last."""
    by_job: dict[_Key, list[AuditSeriesJson]] = {}
    for row in to_rows(account.get("undone")):
        if row.get("made_up") and row["job"] not in named:
            by_job.setdefault(_get_key(row), []).append(row)
    found = []
    for entry in sorted(to_rows(account.get("jobs")), key=lambda each: bool(each.get("frequent"))):
        if series := by_job.get((entry["name"], entry.get("node"))):
            found.append(Gaps(series, entry.get("made_up", 0)))
    return found


def split_gaps(account: AuditJson, made_up: Sequence[Gaps]) -> tuple[list[AuditSeriesJson], list[Gaps]]:
    """Return the series that are listed with their repair, and the gaps of each frequent job.

    A frequent job's single failure keeps its repair, and so does a child that it blocks. So does a job that cannot
    run any more. The series of ``made_up`` are left out.
    """
    counted = Counter({each.key: each.count for each in made_up})  # by job and node: what has a line already
    undone = [row for row in to_rows(account.get("undone")) if not (row.get("made_up") and _get_key(row) in counted)]
    frequent = {(each["name"], each.get("node")): each for each in to_rows(account.get("jobs")) if each.get("frequent")}
    kept = {row["repair"]["command"] for row in undone if _keeps_repair(row)}
    listed = []
    gaps: dict[_Key, list[AuditSeriesJson]] = {}
    for row in undone:
        key = _get_key(row)
        if key in frequent and row["repair"]["command"] not in kept:
            gaps.setdefault(key, []).append(row)
        else:
            listed.append(row)
            counted[key] += row["count"]
    return listed, [Gaps(series, frequent[key]["not_done"] - counted[key]) for key, series in gaps.items()]


def _keeps_repair(row: AuditSeriesJson) -> bool:
    is_single_run = bool(row.get("run_id")) and row["count"] == 1
    return is_single_run or row["repair"].get("action") == "dismiss"
