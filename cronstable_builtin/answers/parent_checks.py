"""Decides whether a parent's past result lets a backfill run the child.

GET /audit applies these rules. A command applies them itself for a node before 2.8, and for the runs of a dry run.
"""

from collections.abc import Iterable
from typing import Final

from cronstable.api import Reason

MET: Final = "met"
UNMET: Final = "unmet"
NEEDLESS: Final = "needless"
"""The parent had nothing to do. Or the child runs only after a failure, and the parent has succeeded."""
HIDDEN: Final = "hidden"
"""The caller's token does not reach the parent."""


def list_conditions(parents: Iterable[str], after: object) -> dict[str, str]:
    """Return the parents whose result matters, each with the ``when`` of its item in the job's key ``after``."""
    whens = dict.fromkeys(parents, "success")
    items = after if isinstance(after, list) else [after]
    for item in items:
        if isinstance(item, dict) and item.get("job") in whens:
            whens[item["job"]] = item.get("when", "success")
    return {name: when for name, when in whens.items() if when != "always"}


def judge_parent(when: str, standing: str | None, cause: str = "") -> str:
    """Return the verdict on a parent's occurrence, from its ``standing`` and ``cause`` in the audit."""
    if standing == "done":
        return NEEDLESS if when == "failure" else MET
    if cause == Reason.NOTHING_TO_DO:
        return NEEDLESS
    if when == "failure" and cause in ("failure", "interrupted"):
        return MET
    return UNMET
