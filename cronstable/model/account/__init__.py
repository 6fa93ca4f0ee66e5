"""Says what has become of each occurrence of a job in a period. See cronstable_daemon/features/audit/README.md.

Start at ``JobHistory.judge`` in ``history.py``. It asks ``own_rows.py`` first, and ``ancestors.py`` for a child's skip.
"""

from cronstable.model.account.ancestors import has_joined_later
from cronstable.model.account.history import JobHistory
from cronstable.model.account.own_rows import FIRST_MINUTE
from cronstable.model.account.series import (
    DISMISSED,
    DUE,
    MEMBER_LEFT,
    NO_HISTORY,
    NO_RECORD,
    RULED_OUT,
    TOO_OLD,
    Series,
    Standing,
    is_dropped,
    is_forgotten,
    is_repairable,
    judge_row,
)

__all__ = [
    "DISMISSED",
    "DUE",
    "FIRST_MINUTE",
    "MEMBER_LEFT",
    "NO_HISTORY",
    "NO_RECORD",
    "RULED_OUT",
    "TOO_OLD",
    "JobHistory",
    "Series",
    "Standing",
    "has_joined_later",
    "is_dropped",
    "is_forgotten",
    "is_repairable",
    "judge_row",
]
