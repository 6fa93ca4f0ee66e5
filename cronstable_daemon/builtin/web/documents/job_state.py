"""Chooses a job's ``state`` in JSON, from which ``status``, ``list`` and the dashboard take their word.

The rule reads only the job's other fields.
"""

from typing import Final

from cronstable.api import EndCause, is_missed
from cronstable_daemon.http_api.job_state import BAD_STATES, TROUBLE, count_doubtful, is_on, select_node
from cronstable_daemon.http_api.jobs import JobExtrasJson, JobJson, NodeRunsJson
from cronstable_daemon.http_api.runs import RunJson

NOT_RUN: Final = ("missed", "undone")
"""The values of ``health`` whose word would mislead if all the work may have run."""
_OUTCOME_STATES: Final = {"success": "ok", "failure": "failed"}


def add_states(entry: JobJson) -> None:
    """Add ``state`` to an entry that has all its other fields, and to each of its ``nodes``."""
    for part in entry.get("nodes") or ():
        part["state"] = _choose_node_state(entry, part)
    entry["state"] = _choose_state(entry)


def is_all_in_doubt(entry: JobExtrasJson) -> bool:
    """Return True if a job has work to repair, and all of that work may have run."""
    return count_doubtful(entry) == entry.get("to_repair")


def _choose_node_state(entry: JobJson, part: NodeRunsJson) -> str:
    row = select_node(entry, part)
    state = _choose_state(row)
    if state in BAD_STATES or "undone" not in entry:
        return state
    if any(is_on(part.get("node"), each) for each in entry["undone"].get("series", ())):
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
    window = entry.get("maintenance")
    if entry.get("paused") or (window and window["pauses"]):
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
    if outcome == "unknown" and EndCause.parse(run.get("fail_reason")).is_interruption:
        return "interrupted"
    return _OUTCOME_STATES.get(outcome, outcome)
