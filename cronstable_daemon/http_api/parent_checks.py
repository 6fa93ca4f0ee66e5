"""Decides whether a parent's past result lets a backfill run the child.

GET /audit applies these rules. ``backfill --dry-run`` also applies them to the runs that it only pretends to start.
"""

from typing import Final

from cronstable.api import Reason

MET: Final = "met"
UNMET: Final = "unmet"
NEEDLESS: Final = "needless"
"""The parent had nothing to do. Or the child runs only after a failure, and the parent has succeeded."""
HIDDEN: Final = "hidden"
"""The caller's token does not reach the parent."""


def judge_parent(when: str, standing: str | None, cause: str = "") -> str:
    """Return the verdict on a parent's occurrence, from its ``standing`` and ``cause`` in the audit."""
    if standing == "done":
        return NEEDLESS if when == "failure" else MET
    if cause == Reason.NOTHING_TO_DO:
        return NEEDLESS
    if when == "failure" and cause in ("failure", "interrupted"):
        return MET
    return UNMET
