"""Decides how a step of a repair plan goes on: what is awaited, what is sent again, and when the step has ended."""

from collections.abc import Sequence
from typing import Final

from cronstable_daemon.http_api.actions import (
    RefusedRerunJson,
    RerunBatchJson,
    RerunItemJson,
    RerunProgressJson,
    RerunRowJson,
    RerunsJson,
)
from cronstable_daemon.http_api.requests import RerunOccurrenceJson, RerunStepJson
from cronstable_daemon.http_api.rerun_steps import Started, follow, read_cursor

MAX_TRIES: Final = 20
"""How often a rerun is sent if it is refused for a passing reason, as in a failover."""
_UNRECORDED: Final = "unknown: the leader has no record of this rerun, so check whether it has run"


def list_refused(step: RerunStepJson, batch: RerunBatchJson) -> list[RerunOccurrenceJson]:
    """Return the occurrences that need a dry run, because another person's rerun may have caused their refusal."""
    return _select(step, [each for each in batch["left_out"] if not each["temporary"]])


def judge_start(step: RerunStepJson, batch: RerunBatchJson, dry_runs: Sequence[RerunsJson]) -> RerunProgressJson:
    """Return what follows the start of a step. ``dry_runs`` are those for ``list_refused``.

    A rerun that is under way is awaited, and a passing refusal is tried again. A newer time would otherwise come first.
    """
    under_way = [each for each in dry_runs if each["occurrences"][0]["status"] == "pending"]
    awaited = {each["job"] for each in under_way}
    refused = [each for each in batch["left_out"] if each["job"] not in awaited]
    paused = step.get("paused", {})
    following = [follow(each, paused) for each in (*batch["reruns"], *under_way)]
    again = _select(step, [each for each in refused if each["temporary"]])
    tries = read_cursor(step).tries
    if again and tries < MAX_TRIES:
        following.append({"occurrences": again, "paused": paused, "cursor": {"tries": tries + 1}})
    return {"ended": [], "left_out": refused, "next": following}


def judge_progress(step: RerunStepJson, started: Started, dry_run: RerunsJson) -> RerunProgressJson:
    """Return how a rerun has ended, or what it waits for. It does not wait for the jobs that a pause delays."""
    known = {
        (each["job"], each["scheduled_at"]): each for each in (*dry_run["occurrences"], *dry_run.get("spared", ()))
    }
    items = [known[key] for key in started.times if key in known]
    rows = [_describe_row(each, dry_run.get("node", "")) for each in items]
    paused = step.get("paused", {}).get(dry_run["job"], ())
    for row in rows:
        if row["status"] == "pending" and row["job"] not in paused:
            return {"ended": [], "left_out": [], "waiting": row, "next": [step]}
    if items and _is_unrecorded(started, items[0]):
        rows[0]["text"] = _UNRECORDED
    return {"ended": rows, "left_out": [], "next": []}


def _select(step: RerunStepJson, refused: Sequence[RefusedRerunJson]) -> list[RerunOccurrenceJson]:
    names = {each["job"] for each in refused}
    return [each for each in step["occurrences"] if each["job"] in names]


def _describe_row(item: RerunItemJson, node: str) -> RerunRowJson:
    row: RerunRowJson = {**item, "node": node}
    row.pop("attempt", None)  # In a dry run, it is the number that a further rerun would get.
    if not node:
        del row["node"]
    return row


def _is_unrecorded(started: Started, found: RerunItemJson) -> bool:
    """Return True if the attempt that was added is still the next one. Its leader has died before it could share it."""
    if found["status"] in ("pending", "success"):
        return False
    return found.get("attempt") == started.attempt and found["status"] == started.status
