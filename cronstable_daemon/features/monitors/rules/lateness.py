"""Evaluates a job's ``sla`` limits. A breach is reported once, and again only after the check has recovered."""

import math
from collections.abc import Callable, Mapping, Sequence
from enum import StrEnum
from typing import Final

from msgspec import Struct

from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.job import Json
from cronstable.model.printable import format_span

MAX_FORESIGHT: Final[Seconds] = 400 * 86_400
"""How far ahead the end of a limit is searched, because a calendar may exclude every day."""


class Check(StrEnum):
    """An ``sla`` check. The values appear in reports, the API and metrics."""

    LATE_START = "lateAfter"
    LONG_RUN = "maxRuntime"
    NO_SUCCESS = "maxTimeSinceSuccess"
    SHORT_RUN = "minRuntime"

    @property
    def key(self) -> str:
        """The configuration key of this check's limit."""
        return f"{self.value}Seconds"


Limits = Mapping[Check, Seconds]


def read_limits(keys: Mapping[str, Json]) -> Limits:
    """Read the ``sla`` limits from ``JobOptions.raw``."""
    sla = keys.get("sla")
    if not isinstance(sla, dict):
        return {}
    given = ((check, sla.get(check.key)) for check in Check)
    return {check: float(value) for check, value in given if isinstance(value, int | float)}


class SlaFacts(Struct, frozen=True):
    """The input of the ``sla`` checks for one job at wall time ``now``.

    ``due``: the oldest scheduled time without a run. ``oldest_start``: the start of the oldest active run.
    ``success_since``: the time of the last success, or else when the job was added. It is moved on by the time that
    pauses, maintenance windows and calendars have excluded since.
    ``last_duration``: the duration of the last successful run.
    ``late_start``, ``long_run``: the largest start delay and run duration since the previous poll.
    """

    now: float
    due: EpochSeconds | None = None
    oldest_start: float | None = None
    success_since: float | None = None
    last_duration: Seconds | None = None
    late_start: Seconds | None = None
    long_run: Seconds | None = None
    paused_since_due: Seconds = 0.0


class Breach(Struct, frozen=True):
    """A failed check, with its limit and observed value in seconds. ``past``: the breach has already ended."""

    check: Check
    threshold: Seconds
    observed: Seconds
    past: bool = False

    @property
    def description(self) -> str:
        """A description of the breach for logs and reports."""
        seen = _format_seconds(self.observed)
        limit = f"the limit is {_format_seconds(self.threshold)} (sla.{self.check.key})"
        match self.check:
            case Check.LATE_START if self.past:
                return f"a run has started {seen} after its scheduled time; {limit}"
            case Check.LATE_START:
                return f"a run was due {seen} ago, and has not started; {limit}"
            case Check.LONG_RUN if self.past:
                return f"a run took {seen}; {limit}"
            case Check.LONG_RUN:
                return f"a run is still running after {seen}; {limit}"
            case Check.NO_SUCCESS:
                return f"no run has succeeded for {seen}; {limit}"
            case Check.SHORT_RUN:
                return f"a run has succeeded, but took only {seen}; {limit}"


def _format_seconds(seconds: Seconds) -> str:
    """Format a span. Only a short one keeps its fraction."""
    return f"{round(seconds, 2):g} s" if seconds < 10 else format_span(seconds)


def _list_beginnings(facts: SlaFacts) -> dict[Check, float | None]:
    """Return since when each limit counts, or None if it does not count now."""
    return {
        Check.LATE_START: None if facts.due is None else facts.due + facts.paused_since_due,
        Check.LONG_RUN: facts.oldest_start,
        Check.NO_SUCCESS: facts.success_since,
    }


def find_breaches(limits: Limits, facts: SlaFacts) -> tuple[Breach, ...]:
    """Return the current breaches in the order of ``Check``."""
    ended = {Check.LATE_START: facts.late_start, Check.LONG_RUN: facts.long_run}
    found = []
    for check, since in _list_beginnings(facts).items():
        if (limit := limits.get(check)) is None:
            continue
        span = None if since is None else facts.now - since
        past_span = ended.get(check)
        if span is not None and span > limit:
            found.append(Breach(check, limit, span))
        elif past_span is not None and past_span > limit:
            found.append(Breach(check, limit, past_span, past=True))
    minimum, duration = limits.get(Check.SHORT_RUN), facts.last_duration
    if minimum is not None and duration is not None and duration < minimum:
        found.append(Breach(Check.SHORT_RUN, minimum, duration))
    return tuple(found)


def predict_breach(limits: Limits, read: Callable[[float], SlaFacts], now: float) -> tuple[float, Check] | None:
    """Return when the first limit is over if no run starts or ends, and which. ``read`` gives the facts at a time."""
    found = []
    for check, since in _list_beginnings(read(now)).items():
        if since is None or check not in limits:
            continue
        at = since + limits[check]
        end = at if at < now else _find_end(check, limits[check], read, at)
        if end is not None:
            found.append((end, check))
    return min(found, default=None)


def _find_end(check: Check, limit: Seconds, read: Callable[[float], SlaFacts], earliest: float) -> float | None:
    """Return when a limit is over, to a second. Time that does not count, such as a holiday, puts that off.

    The facts at any time give a bound: the end is no later than they say if it has passed, and else no earlier.
    """
    latest = math.inf
    step = 1.0
    while latest - earliest >= 1:
        if step > MAX_FORESIGHT:
            return None
        if latest == math.inf:
            probe = earliest + step
            step *= 8
        else:
            probe = (earliest + latest) / 2
        since = _list_beginnings(read(probe))[check]
        if since is None:
            return None
        if since + limit < probe:
            latest = since + limit
        else:
            earliest = since + limit
    return latest


def select_told(told: Mapping[str, float], tripped: Sequence[Breach], now: float) -> dict[str, float]:
    """Return those of another node's breaches that this node sees too. ``told`` has the time of each message."""
    found = {}
    for breach in tripped:
        told_at = told.get(breach.check.value)
        if told_at is None:
            continue
        # A message from before the present span was about an earlier breach.
        if breach.check is Check.SHORT_RUN or told_at >= now - breach.observed:
            found[breach.check.value] = told_at
    return found
