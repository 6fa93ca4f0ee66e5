"""Says what ``audit`` passes over for a frequent job. Its next run comes within minutes, and makes up for a gap."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from msgspec import Struct

from cronstable_builtin.answers.audit import AuditJobJson, AuditJson, AuditSeriesJson, JobBeginningJson
from cronstable_builtin.remote.client import to_object, to_rows


class Gaps(Struct, frozen=True):
    """The ``count`` occurrences of a frequent job that share a line. ``series`` has the newest of them."""

    series: Sequence[AuditSeriesJson]
    count: int


def has_outgrown_history(entry: AuditJobJson | JobBeginningJson) -> bool:
    """Return True if a frequent job lacks only its older rows, and the others cover the end of the period."""
    if not entry.get("frequent") or entry.get("unknown") == entry.get("due"):
        return False
    # A child has no beginning of its own if only the rows of its parent are gone.
    # After a rename, a daemon without a store drops the older rows, and a store does so after its grace period.
    return to_object(entry.get("history")).get("reason", "trimmed") in ("trimmed", "edited")


def split_gaps(account: AuditJson) -> tuple[list[AuditSeriesJson], list[Gaps]]:
    """Return the series that are listed with their repair, and the gaps of each frequent job.

    A frequent job's single failure keeps its repair, and so does a child that it blocks. So does a job that cannot
    run any more.
    """
    undone = to_rows(account.get("undone"))
    frequent = {(each["name"], each.get("node")): each for each in to_rows(account.get("jobs")) if each.get("frequent")}
    kept = {row["repair"]["command"] for row in undone if _keeps_repair(row)}
    listed = []
    listed_counts = Counter[tuple[str, str | None]]()
    gaps: dict[tuple[str, str | None], list[AuditSeriesJson]] = {}
    for row in undone:
        key = row["job"], row.get("node")
        if key in frequent and row["repair"]["command"] not in kept:
            gaps.setdefault(key, []).append(row)
        else:
            listed.append(row)
            listed_counts[key] += row["count"]
    return listed, [Gaps(series, frequent[key]["not_done"] - listed_counts[key]) for key, series in gaps.items()]


def _keeps_repair(row: AuditSeriesJson) -> bool:
    is_single_run = bool(row.get("run_id")) and row["count"] == 1
    return is_single_run or row["repair"].get("action") == "dismiss"
