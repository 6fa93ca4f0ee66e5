"""The values of a job's ``state`` in JSON, and the parts of its entry that the node and ``status`` both read."""

from collections.abc import Mapping
from typing import Final

from cronstable_daemon.http_api.jobs import JobExtrasJson, JobJson, NodeRunsJson

TROUBLE: Final = {
    "stuck": "stuck",
    "failing": "failed",
    "missed": "missed",
    "undone": "not done",
    "retrying": "retrying",
    "blocked": "blocked",
}
"""The usual word for each value of ``health`` that needs a person."""
BAD_STATES: Final = ("stuck", "failed", "interrupted", "may have run", "missed", "not done", "retrying", "blocked")
"""The states that need a person, the most urgent one first."""


class JobPart(JobJson, total=False):
    """A job, or its part on ``node`` if it runs on every node."""

    node: str


def select_node(entry: JobJson, part: NodeRunsJson) -> JobPart:
    """Return a job's entry with the facts of only one of its ``nodes``."""
    node = part.get("node")
    row: JobPart = {**entry, "running": False, "running_on": [], "queued": False, **part}
    row["waiting"] = [each for each in entry.get("waiting", ()) if is_on(node, each)]
    row["may_have_run"] = [each for each in entry.get("may_have_run", ()) if is_on(node, each)]
    row.pop("undone", None)
    if not is_on(node, row.get("retry")):
        row.pop("retry", None)
    if not is_on(node, entry.get("incident")):
        row.pop("incident", None)
        row.pop("health", None)
    return row


def count_doubtful(entry: JobExtrasJson) -> int:
    """Return how much of a job's work to repair may have run."""
    return sum(each.get("count", 0) for each in entry.get("may_have_run", ()))


def is_on(node: str | None, fact: Mapping[str, object] | None) -> bool:
    """Return True if a fact of a job, such as its retry, exists and belongs to ``node``."""
    return fact is not None and fact.get("node") == node
