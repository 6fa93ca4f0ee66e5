"""Chooses a job's ``state`` in JSON, from which ``status``, ``list`` and the dashboard take their word.

The rule reads only the job's other fields. So a command can apply it to the answer of a node before 2.8.
"""

from collections.abc import Mapping
from typing import Final

from cronstable.api import is_missed
from cronstable_builtin.answers.jobs import JobExtrasJson, JobJson, NodeRunsJson
from cronstable_builtin.answers.runs import RunJson

TROUBLE: Final = {
    "stuck": "stuck",
    "failing": "failed",
    "missed": "missed",
    "undone": "not done",
    "retrying": "retrying",
    "blocked": "blocked",
}
"""The usual word for each value of ``health`` that needs a person."""
NOT_RUN: Final = ("missed", "undone")
"""The values of ``health`` whose word would mislead if all the work may have run."""
BAD_STATES: Final = ("stuck", "failed", "interrupted", "may have run", "missed", "not done", "retrying", "blocked")
"""The states that need a person, the most urgent one first."""
_OUTCOME_STATES: Final = {"success": "ok", "failure": "failed"}


class JobPart(JobJson, total=False):
    """A job, or its part on ``node`` if it runs on every node."""

    node: str


def add_states(entry: JobJson) -> None:
    """Add ``state`` to an entry that has all its other fields, and to each of its ``nodes``."""
    for part in entry.get("nodes") or ():
        part["state"] = _choose_node_state(entry, part)
    entry["state"] = _choose_state(entry)


def select_node(entry: JobJson, part: NodeRunsJson) -> JobPart:
    """Return a job's entry with the facts of only one of its ``nodes``."""
    node = part.get("node")
    row: JobPart = {**entry, "running": False, "running_on": [], "queued": False, **part}
    row["waiting"] = [each for each in entry.get("waiting", ()) if _is_on(node, each)]
    row["may_have_run"] = [each for each in entry.get("may_have_run", ()) if _is_on(node, each)]
    row.pop("undone", None)
    if not _is_on(node, row.get("retry")):
        row.pop("retry", None)
    if not _is_on(node, entry.get("incident")):
        row.pop("incident", None)
        row.pop("health", None)
    return row


def count_doubtful(entry: JobExtrasJson) -> int:
    """Return how much of a job's work to repair may have run."""
    return sum(each.get("count", 0) for each in entry.get("may_have_run", ()))


def is_all_in_doubt(entry: JobExtrasJson) -> bool:
    """Return True if a job has work to repair, and all of that work may have run."""
    return count_doubtful(entry) == entry.get("to_repair")


def _is_on(node: str | None, fact: Mapping[str, object] | None) -> bool:
    return fact is not None and fact.get("node") == node


def _choose_node_state(entry: JobJson, part: NodeRunsJson) -> str:
    row = select_node(entry, part)
    state = _choose_state(row)
    if state in BAD_STATES or "undone" not in entry:
        return state
    if any(_is_on(part.get("node"), each) for each in entry["undone"].get("series", ())):
        row["health"] = "undone"
        return _choose_state(row)
    return state


def _choose_state(entry: JobJson) -> str:
    return _name_trouble(entry) or _name_activity(entry) or _name_last_result(entry)


def _name_trouble(entry: JobJson) -> str | None:
    health = entry.get("health", "")
    if health in NOT_RUN and is_all_in_doubt(entry):
        return "may have run"
    run = entry.get("incident") or entry.get("last_run")
    if health == "failing" and run:
        return _name_result(run)
    return TROUBLE.get(health)


def _name_activity(entry: JobJson) -> str | None:
    if entry.get("running") or entry.get("running_on"):
        return "running"
    if entry.get("enabled") is False:
        return "disabled"
    if entry.get("paused"):
        return "paused"
    if entry.get("waiting"):
        return "waiting"
    if entry.get("retry"):
        return "retrying"
    if entry.get("queued") or entry.get("rebootPending"):
        return "waiting"
    return None


def _name_last_result(entry: JobJson) -> str:
    last = entry.get("last_run")
    if not isinstance(last, dict):
        return "not known here" if entry.get("runs_note") else "no run yet"
    if entry.get("health"):
        return _name_result(last)
    # A node's part of a job has no health, so only its runs show trouble.
    if is_missed(last.get("skip_reason")):
        return "missed"
    if entry.get("failing") and last.get("outcome") == "success":
        return "failed"  # The success was for other parameters or an older time.
    return _name_result(last)


def _name_result(run: RunJson) -> str:
    outcome = str(run.get("outcome"))
    cause, _, _ = str(run.get("fail_reason")).partition(":")
    if outcome == "unknown" and cause == "interrupted":
        return cause
    return _OUTCOME_STATES.get(outcome, outcome)
