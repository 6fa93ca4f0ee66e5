"""Finds the outcome of an occurrence in the job's history, which outlives the decisions that a node remembers."""

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final, NotRequired

from cronstable.model.decision import SILENT_SKIPS, Reason, is_missed
from cronstable.model.job import Json
from cronstable.model.state_words import name_json_row
from cronstable_daemon.cli.remote.waiting import HistoryRow
from cronstable_daemon.cli.terminal import parse_time
from cronstable_daemon.http_api.common import JsonObject
from cronstable_daemon.http_api.jobs import WaitingAttemptJson
from cronstable_daemon.http_api.runs import DecisionJson, MissedJson, WordJson

HISTORY: Final = "history"
"""The ``source`` of a decision that was made from a history row."""


class DerivedDecision(MissedJson, WordJson):
    """A decision that the command has made from a row of the history, or from an attempt that is ``waiting``."""

    node: str | None
    scheduled_at: str | None
    decided_at: str | None
    verdict: str
    reason: str | None
    evidence: JsonObject
    run_id: str | None
    provisional: bool
    source: NotRequired[str]
    waiting: NotRequired[WaitingAttemptJson]


type AnyDecision = DecisionJson | DerivedDecision
type Spans = Sequence[tuple[int, int]]


def add_history(
    decisions: Sequence[AnyDecision], history: Sequence[HistoryRow], spans: Spans, *, per_node: bool
) -> list[AnyDecision]:
    """Return the ``decisions`` about ``spans``, completed by the ``history``, newest first.

    For each time, the cluster's verdict comes first. With ``per_node``, each node has its own occurrences.
    """
    in_spans = [row for row in history if _find_overlap(row, spans) is not None]
    runs = [row for row in reversed(in_spans) if _is_run(row)]
    skips = [row for row in in_spans if _is_skipped_start(row)]

    def place(row: AnyDecision | HistoryRow) -> tuple[int | None, str]:
        return _read_time(row["scheduled_at"]), str(row.get("node")) if per_node else ""

    found = [row for row in decisions if not any(_is_about(skip, row) for skip in skips)]
    started = {place(row) for row in found if _has_started(row)}
    # One run stands for each occurrence without a remembered start: if possible, the schedule's first attempt.
    for run in sorted(runs, key=lambda run: (_is_manual(run), bool(run["attempt"]))):
        if place(run) not in started:
            started.add(place(run))
            found.append(_to_decision(run, "run", run["scheduled_at"]))
    starts = (row for row in found if row["verdict"] == "run")
    on_schedule = {place(row) for row in starts if not _is_manual(row)}
    for skip in skips:
        at = datetime.fromtimestamp(_find_overlap(skip, spans) or 0, UTC).isoformat()
        decision = _to_decision(skip, "skip", at)
        is_news = place(decision) not in on_schedule and not any(_is_told_by(skip, row) for row in found)
        if is_news or _is_dismissal(skip):
            found.append(decision)
    return sorted(found, key=lambda row: (-(place(row)[0] or 0), _rank(row)))


def find_latest(
    decisions: Sequence[AnyDecision], history: Sequence[HistoryRow], *, per_node: bool
) -> list[AnyDecision]:
    """Return the verdicts on the latest occurrence or manual run. ``decisions`` are the remembered ones about it."""
    rows = [row for row in history if _is_run(row) or row["outcome"] == "skipped"]
    known = {row["run_id"] for row in decisions} - {None}
    latest = max((row for row in rows if row["run_id"] not in known), key=_get_due_time, default=None)
    if latest is not None and (not decisions or _get_due_time(latest) > _get_due_time(decisions[0])):
        if latest["scheduled_at"] is None:
            return [_to_decision(latest, "run" if _is_run(latest) else "skip", None)]
        decisions = []  # They are about an earlier time.
        at = _get_due_time(latest)
    elif decisions and decisions[0]["scheduled_at"] is not None:
        at = _get_due_time(decisions[0])
    else:
        return list(decisions)
    return add_history(decisions, history, [(at, at + 1)], per_node=per_node)


def add_waiting(decisions: Sequence[AnyDecision], waiting: Sequence[WaitingAttemptJson]) -> list[AnyDecision]:
    """Replace past decisions to wait by the attempts that wait now on any node, with their current reasons."""
    found = [row for row in decisions if row["reason"] != Reason.WAITING]
    if not waiting:
        return found
    found += [
        {
            "node": row.get("node"),
            "scheduled_at": row.get("scheduled_at"),
            "decided_at": row.get("since"),
            "verdict": "defer",
            "reason": Reason.WAITING.value,
            "evidence": {"detail": row.get("detail")},
            "run_id": None,
            "provisional": True,
            "waiting": row,
        }
        for row in waiting
    ]
    return sorted(found, key=lambda row: -_get_due_time(row))


def _rank(row: AnyDecision) -> int:
    """Sort a start first, and a follower's routine skip last."""
    if row["verdict"] == "run":
        return 0
    return 2 if row["reason"] in SILENT_SKIPS else 1


def _has_started(row: AnyDecision) -> bool:
    return row["verdict"] == "run" or row["run_id"] is not None


def _get_due_time(row: AnyDecision | HistoryRow) -> int:
    """Return the last scheduled time that a row covers. Without one, return the time at which it began."""
    times = (row.get(key) for key in ("skipped_until", "scheduled_at", "decided_at", "started_at", "finished_at"))
    return _read_time(next(filter(None, times), None)) or 0


def _is_dismissal(row: HistoryRow) -> bool:
    return row.get("skip_reason") == Reason.DISMISSED


def _is_manual(row: AnyDecision | HistoryRow) -> bool:
    return Reason.MANUAL in (row.get("trigger"), row.get("reason")) or row.get("started_by") is not None


def _is_run(row: HistoryRow) -> bool:
    return row["run_id"] is not None and not _is_skipped_start(row)


def _is_skipped_start(row: HistoryRow) -> bool:
    return row["outcome"] == "skipped" and row.get("skip_reason") != Reason.NOTHING_TO_DO


def _is_about(gap: HistoryRow, decision: AnyDecision) -> bool:
    """Return True if the decision is the one that recorded this gap. It is dated by the gap's end."""
    same = (decision["reason"], decision["node"]) == (gap.get("skip_reason"), gap.get("node"))
    first, last, at = (
        _read_time(iso) for iso in (gap["scheduled_at"], gap.get("skipped_until"), decision["scheduled_at"])
    )
    return same and first is not None and last is not None and first <= (at or 0) <= last


def _is_told_by(skip: HistoryRow, decision: AnyDecision) -> bool:
    """Return True if the decision records the same skip as the row. The decision has more detail."""
    same = (decision["reason"], decision["node"]) == (skip.get("skip_reason"), skip.get("node"))
    return same and not skip.get("skipped_until") and decision["scheduled_at"] == skip["scheduled_at"]


def _find_overlap(row: HistoryRow, spans: Spans) -> int | None:
    """Return the first time within ``spans`` that the row covers, or None."""
    first = _read_time(row["scheduled_at"])
    if first is None:
        return None
    last = _read_time(row.get("skipped_until")) or first
    for start, end in spans:
        if first < end and start <= last:
            return max(first, start)
    return None


def _to_decision(row: HistoryRow, verdict: str, at: str | None) -> DerivedDecision:
    evidence: dict[str, Json] = {}
    if (last := _read_time(row.get("skipped_until"))) is not None:
        evidence = {"count": row.get("skipped_count"), "first": _read_time(row["scheduled_at"]), "last": last}
    if _is_dismissal(row):
        evidence["by"] = row.get("started_by")
    if detail := row.get("skip_detail"):
        evidence["detail"] = detail
    if cause := row.get("skip_cause"):
        evidence["cause"] = cause
    reason = Reason.MANUAL.value if _is_manual(row) and not _is_dismissal(row) else row.get("skip_reason")
    missed: MissedJson = {"missed": True} if is_missed(str(row.get("skip_reason"))) else {}
    return {
        "node": row.get("node"),
        "scheduled_at": at,
        "decided_at": row.get("started_at") or row.get("finished_at"),
        "verdict": verdict,
        "reason": reason,
        **missed,
        "word": name_json_row(row),
        "evidence": evidence,
        "run_id": row["run_id"],
        "provisional": False,
        "source": HISTORY,
    }


def _read_time(iso: str | None) -> int | None:
    moment = parse_time(iso)
    return None if moment is None else int(moment.timestamp())
