"""Warns of a retry policy that the job's next occurrence cuts short."""

from functools import lru_cache
from typing import Final

from cronstable.cron.compiled import CompiledLine
from cronstable.cron.expression import Schedule
from cronstable.cron.lengths import DAY
from cronstable.model.finding import Problem, Severity
from cronstable.model.job import JobOptions
from cronstable.model.policies import read_retry_policy

_SAMPLED_INTERVALS: Final = 16
_SAMPLED_FROM: Final = 1_767_225_599
"""A fixed time, the end of 2025, so that the result does not depend on the day of the check."""
_SUMMED_DELAYS: Final = 1000
_PATH: Final = ("onFailure", "retry")


def check_retries(name: str, schedule: Schedule, options: JobOptions) -> list[Problem]:
    """Return an advisory if at least half of the job's retry sequences cannot end before the next occurrence."""
    retry = read_retry_policy(options.raw)
    if not retry.allows(1) or not schedule.timed:
        return []
    is_limited = bool(options.only_on) or any(each.only_on for each in schedule.calendars)
    times = schedule.without_calendars if schedule.terms else schedule.calendar
    count, policy = retry.maximum, (retry.initial, retry.multiplier, retry.longest)
    if count < 0:
        permanent = options.raw.get("onPermanentFailure")
        if not isinstance(permanent, dict) or not permanent.get("report") or _find_interval(times) is None:
            return []
        message = f"job `{name}`: unlimited retries end only at the next occurrence, so onPermanentFailure waits for it"
        hint = "set `maximumRetries` to a limit, or report with `alert`"
        return [Problem(_PATH, message, Severity.ADVISORY, hint=hint)]
    total = _sum_delays(count, *policy)
    if total < _find_lower_bound(times) or (interval := _find_interval(times)) is None or total < interval:
        return []
    if is_limited and interval >= DAY:
        return []  # With `onlyOn`, a daily schedule says nothing about the next occurrence.
    message = (
        f"job `{name}`: the delays of the retries add up to {total:.10g} s, but the job is due every {interval} s, "
        "so the next occurrence cuts the retries short"
    )
    fitting = _count_fitting(interval, count, *policy)
    hint = (
        f"lower `maximumRetries` to {fitting}, or shorten the delays"
        if fitting
        else "shorten the delays, or remove `retry`"
    )
    return [Problem(_PATH, message, Severity.ADVISORY, hint=hint)]


@lru_cache(maxsize=1024)
def _sum_delays(count: int, initial: float, multiplier: float, longest: float) -> float:
    """Return the sum of the first ``count`` delays. Those beyond ``_SUMMED_DELAYS`` count as no longer growing."""
    total, grown = 0.0, float(min(initial, 1e100))
    for done in range(count):
        delay = min(grown, longest)
        if done == _SUMMED_DELAYS or multiplier == 1 or (multiplier > 1 and grown >= longest):
            return total + delay * min(count - done, 1e100)
        total, grown = total + delay, grown * min(multiplier, 1e100)
    return total


@lru_cache(maxsize=1024)
def _count_fitting(interval: int, count: int, initial: float, multiplier: float, longest: float) -> int:
    """Return the most retries whose delays end within ``interval``, given that those of ``count`` do not."""
    fits, too_many = 0, count
    while too_many - fits > 1:
        middle = (fits + too_many) // 2
        if _sum_delays(middle, initial, multiplier, longest) < interval:
            fits = middle
        else:
            too_many = middle
    return fits


def _find_lower_bound(times: CompiledLine | Schedule) -> int:
    """Return a time that no interval is shorter than. It spares most jobs the search for occurrences."""
    if isinstance(times, Schedule):
        return 1
    for mask, bound in ((times.seconds, 1), (times.minutes, 60), (times.hours, 3600)):
        if mask.bit_count() > 1:
            return bound
    return 86_400


@lru_cache(maxsize=8192)
def _find_interval(times: CompiledLine | Schedule) -> int | None:
    """Return the median time between two occurrences, or None if there are fewer than two."""
    intervals: list[int] = []
    find_next = times.next_after if isinstance(times, Schedule) else times.next_wall
    at = find_next(_SAMPLED_FROM)
    while at is not None and len(intervals) < _SAMPLED_INTERVALS:
        before, at = at, find_next(at)
        if at is not None:
            intervals.append(at - before)
    return sorted(intervals)[(len(intervals) - 1) // 2] if intervals else None
