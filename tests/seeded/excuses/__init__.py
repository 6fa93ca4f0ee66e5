"""All that the judge lets pass. An excuse returns True if it applies, and its docstring says why it is one."""

from tests.seeded.excuses.missed import (
    for_no_catch_up,
    for_no_fate,
    for_time_off,
    written_by_fast_clock,
)
from tests.seeded.excuses.reports import (
    died_with_the_only_copy,
    for_false_failure,
    for_lost_interruption,
    for_lost_report,
    for_lost_result,
    for_lost_run,
    for_repeated_report,
)
from tests.seeded.excuses.retries import for_open_sequence, for_short_sequence
from tests.seeded.excuses.rows import for_second_fate, for_wrong_reason, for_wrong_row
from tests.seeded.excuses.spells import (
    BRIDGED,
    NO_LOG,
    NOTICE_TIME,
    REOPEN_TIME,
    WRITE_TIME,
    ended_without_state,
    is_covered,
)
from tests.seeded.excuses.starts import for_second_start

__all__ = [
    "BRIDGED",
    "NOTICE_TIME",
    "NO_LOG",
    "REOPEN_TIME",
    "WRITE_TIME",
    "died_with_the_only_copy",
    "ended_without_state",
    "for_false_failure",
    "for_lost_interruption",
    "for_lost_report",
    "for_lost_result",
    "for_lost_run",
    "for_no_catch_up",
    "for_no_fate",
    "for_open_sequence",
    "for_repeated_report",
    "for_second_fate",
    "for_second_start",
    "for_short_sequence",
    "for_time_off",
    "for_wrong_reason",
    "for_wrong_row",
    "is_covered",
    "written_by_fast_clock",
]
