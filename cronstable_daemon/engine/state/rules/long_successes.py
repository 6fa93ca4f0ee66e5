"""Decides which successes of a job are kept, so that its longest one of the last 35 days is known on each day."""

import math
from collections.abc import Iterable
from typing import Final

from msgspec import Struct

from cronstable.cron.lengths import DAY
from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.cluster_runs import SHORT_SUCCESS, STUCK_DAYS
from cronstable.model.runs import Outcome, RunRecord

PERIOD: Final[Seconds] = STUCK_DAYS * DAY
NEWS_PERIOD: Final[Seconds] = 7 * DAY
NEWS_FACTOR: Final = 1.1


class LongSuccess(Struct, frozen=True, array_like=True):
    """The start and the duration of a successful run."""

    at: EpochSeconds
    seconds: int


def read_success(row: RunRecord) -> LongSuccess | None:
    """Return None unless the row is a success that is long enough to delay a verdict."""
    if row.outcome is not Outcome.SUCCESS or row.duration is None or row.duration <= SHORT_SUCCESS:
        return None
    return LongSuccess(int(row.started_at or row.finished_at), math.ceil(row.duration))


def select_kept(successes: Iterable[LongSuccess]) -> tuple[LongSuccess, ...]:
    """Return those that are the longest now, or will be when older ones expire. The newest and shortest is first.

    Each day has at most one. The period ends with the newest success, so a rare job always keeps its last.
    """
    kept: list[LongSuccess] = []
    for each in sorted(successes, key=lambda each: (each.at // DAY, each.seconds, each.at), reverse=True):
        if kept and each.at < kept[0].at - PERIOD:
            break
        if not kept or each.seconds > kept[-1].seconds:
            kept.append(each)
    return tuple(kept)


def is_news(success: LongSuccess, known: Iterable[LongSuccess]) -> bool:
    """Return True if a success is clearly longer than all of the week before it. Any other is an ordinary run."""
    recent = (each.seconds for each in known if each.at >= success.at - NEWS_PERIOD)
    return success.seconds > NEWS_FACTOR * max(recent, default=0)


def find_longest(successes: Iterable[LongSuccess], *, started_at: float, last_success: float) -> Seconds:
    """Return the duration with which a run is compared. ``last_success`` is when the job's last success began.

    The period ends with the run's start, so nothing expires during the run. The last success counts however old it is.
    """
    since = min(started_at - PERIOD, last_success - DAY)  # A longer success of the same day stands for the last.
    return max((each.seconds for each in successes if each.at >= since), default=SHORT_SUCCESS)
