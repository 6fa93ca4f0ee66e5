"""Finds the day, week or month to which a moved schedule or new dates give a run too many or too few.

``cronstable diff`` applies this rule before an edit, and the daemon applies it afterwards. The texts have their times
in UTC and in ISO 8601, so that each caller can show them in its own form.
"""

import math
import shlex
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, date, datetime, time, timedelta
from itertools import islice
from typing import Final, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from cronstable.cron.counting import count_occurrences
from cronstable.cron.expression import Schedule
from cronstable.cron.lengths import DAY
from cronstable.cron.monthly import iter_days
from cronstable.cron.working_days import iter_months
from cronstable.model.account import DUE, NO_RECORD, Standing
from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import Reason
from cronstable.model.job import Job
from cronstable.model.job_rules import JobRules
from cronstable.model.printable import format_count
from cronstable.model.run_date import compute_date
from cronstable.model.runs import INTERRUPTED, Outcome

PAST_SECONDS: Final = 33 * DAY
"""How far back the rule needs the past of a job: a month, in any time zone."""
MAX_PAST: Final = 100
"""The most occurrences to ask for. The past of a job with more is taken from its old schedule."""
LONGEST_PAUSE: Final = 30 * DAY
PAUSE_MARGIN: Final = 60
"""The pause lasts so many seconds beyond the time that it skips."""
MAX_RARE_DAYS: Final = 8
"""A job with more days within ``PAST_SECONDS`` is not checked for new dates. It is meant to lose each holiday."""
_DAYS_AHEAD: Final = timedelta(366)
_RESULTS: Final = frozenset({Outcome.SUCCESS, Outcome.FAILURE, Outcome.CANCELLED, INTERRUPTED, Reason.NOTHING_TO_DO})


class PastOccurrence(Struct, frozen=True):
    """What the account says of one occurrence."""

    at: EpochSeconds
    standing: str
    cause: str
    may_have_run: bool


class Stop(NamedTuple):
    """A pause, also that of an ancestor, skips a job's times from ``start`` on and before ``end``."""

    start: EpochSeconds
    end: float


class Remedy(Struct, frozen=True):
    """A ``command`` to type once the edit is in force. ``purpose`` completes "To ..." and "deploy now and ..."."""

    purpose: str
    command: str


class UnevenPeriod(Struct, frozen=True):
    """A period that gets ``runs`` instead of ``expected``. ``last`` is its last time under either schedule.

    ``name`` has its preposition, as in "on 2027-01-15". ``odd_time`` is the time of the new schedule that is one too
    many, or that has passed. It is None if the period differs by several runs.
    """

    name: str
    runs: int
    expected: int
    last: EpochSeconds
    odd_time: EpochSeconds | None

    @property
    def effect(self) -> str:
        """What the job does, such as "runs a second time on 2027-01-15"."""
        if self.runs == 0:
            return f"gets no run {self.name}"
        if (self.runs, self.expected) == (2, 1):
            return f"runs a second time {self.name}"
        return f"gets {format_count(self.runs, 'run')} instead of {self.expected} {self.name}"


class Move(Struct, frozen=True):
    """A ``job`` that gets its schedule at the time ``now``, and had the schedule ``old`` until then.

    ``needs_each``: the job or an ancestor has ``onMissed: run-all``. Only then is a frequent job checked.
    ``past`` has the times that have had their run, and is complete after ``known_after``. Up to that time, each time of
    the old schedule counts as run.
    ``old_stops`` and ``new_stops`` are sorted. They say what the present pauses skip, without the edit and with it.
    ``inherits_repair``: the job has ``onPaused: repair``, even if only a parent gives it that.
    """

    job: Job
    old: Schedule
    now: EpochSeconds
    needs_each: bool
    known_after: EpochSeconds
    past: Sequence[EpochSeconds] = ()
    old_stops: Sequence[Stop] = ()
    new_stops: Sequence[Stop] = ()
    inherits_repair: bool = False

    @property
    def has_new_dates(self) -> bool:
        """True if only the dates of the job's calendars change."""
        new = self.job.schedule
        return self.old.calendars != new.calendars and self.old.is_written_like(new)

    @property
    def _repairs_paused(self) -> bool:
        return self.inherits_repair or self.job.options.repairs_paused

    def with_past(self, found: Sequence[PastOccurrence], known_after: EpochSeconds) -> Move:
        """Return the move with the account's occurrences. They differ from ``old`` after an earlier edit."""
        if len(found) >= MAX_PAST:
            return self
        past = [each.at for each in found if known_after < each.at <= self.now and self._counts_as_run(each)]
        return replace(self, past=past, known_after=known_after)

    def _counts_as_run(self, occurrence: PastOccurrence) -> bool:
        if occurrence.cause == Reason.PAUSED and self._repairs_paused:
            return True  # Its repair will run it after the pause.
        if occurrence.standing == Standing.LEFT_OUT:
            return False
        if self.needs_each:
            return True  # If it has not run yet, its repair will.
        if occurrence.cause in (DUE, NO_RECORD):
            return False  # The time has fallen into the restart that brings the edit.
        return occurrence.cause in _RESULTS or occurrence.may_have_run or occurrence.standing == Standing.OPEN

    def find_uneven(self) -> UnevenPeriod | None:
        """Return a period that gets more runs than either schedule has in it, or fewer.

        Each schedule has the dates of its own zone. A week or a month counts only for a job that runs once in it.
        """
        schedules = self.old, self.job.schedule
        if not all(each.timed for each in schedules):
            return None
        for today in sorted({datetime.fromtimestamp(self.now, each.zone).date() for each in schedules}):
            for name, first, end in _list_periods(today):
                if (found := self._check_period(name, first, end)) is not None:
                    return found
        return None

    def _check_period(self, name: str, first: date, end: date) -> UnevenPeriod | None:
        old, new = self.old, self.job.schedule
        is_day = (end - first).days == 1
        if not (is_day or self.has_new_dates) and _has_several(old, first, end):
            return None  # Counting would say the same, and is most of the work for thousands of daily jobs.
        old_passed, dropped = _count_around(old, first, end, self.now)
        new_passed, coming = _count_around(new, first, end, self.now)
        is_once = max(old_passed + dropped, new_passed + coming) == 1
        # A job with `onlyOn: [first, payday]` has two runs a month, and either can move.
        has_moved_date = self.has_new_dates and old_passed + dropped == new_passed + coming
        if not (is_once or has_moved_date or (is_day and self.needs_each)):
            return None
        # With `onPaused: repair`, a paused time gets its run after the pause.
        old_stops, new_stops = ((), ()) if self._repairs_paused else (self.old_stops, self.new_stops)
        dropped -= _count_stopped(old, first, end, self.now, old_stops)
        coming -= _count_stopped(new, first, end, self.now, new_stops)
        fewest, most = sorted((old_passed + dropped, new_passed + coming))
        runs = self._count_past(first, end) + coming
        # Without `coming` or `dropped`, an earlier event has made the period uneven.
        if runs > most and coming:
            after = max(self.now, _find_midnight(new, first) - 1)
            odd_time = find_unstopped(new, after, new_stops) if runs == most + 1 else None
        elif runs < fewest and dropped > coming:
            odd_time = new.prev_before(min(self.now + 1, _find_midnight(new, end))) if runs == fewest - 1 else None
        else:
            return None
        last = max(each.prev_before(_find_midnight(each, end)) or self.now for each in (old, new))
        return UnevenPeriod(name, runs, most if runs > most else fewest, last, odd_time)

    def _count_past(self, first: date, end: date) -> int:
        assumed, _ = _count_around(self.old, first, end, min(self.now, self.known_after))
        start, stop = _find_midnight(self.old, first), _find_midnight(self.old, end)
        return assumed + len([at for at in self.past if start <= at < stop])

    def is_even_after(self, period: UnevenPeriod) -> bool:
        """Return True if the same edit has no such effect once the period's last time is over."""
        return Move(self.job, self.old, period.last, self.needs_each, known_after=period.last).find_uneven() is None

    def find_remedy(self, period: UnevenPeriod, parents: Sequence[str]) -> Remedy | None:
        """Return the command that skips the extra run, or makes up for the lost one after the job's ``parents``."""
        if (at := period.odd_time) is None:
            return None
        if period.runs < period.expected:
            return self._advise_run(at, parents)
        dismiss = self._format_command("dismiss", "--scheduled-at", self._format_local(at), "--reason", "moved")
        if any(stop.start <= at < stop.end for stop in self.new_stops):  # Only `onPaused: repair` would still run it.
            return Remedy(f"give up the run of {format_utc(at)} when the pause has ended", dismiss)
        if find_unstopped(self.job.schedule, self.now, self.new_stops) != at:
            return None  # A pause begins at once, so it would also skip an earlier time.
        following = self.job.schedule.next_after(at)
        until = at + PAUSE_MARGIN if following is None else min(at + PAUSE_MARGIN, following)
        purpose = f"skip the run of {format_utc(at)}"
        if until - self.now > LONGEST_PAUSE:
            purpose += " (a pause lasts at most 30 days, so wait two days)"
        if self._repairs_paused:
            purpose += f" (when the pause has ended, type `{dismiss}`)"
        return Remedy(purpose, self._format_command("pause", "--until", self._format_local(until)))

    def _advise_run(self, at: EpochSeconds, parents: Sequence[str]) -> Remedy:
        conditions = []
        if any(stop.start <= self.now < stop.end for stop in self.new_stops):
            conditions.append("the pause has ended")
        if parents:
            conditions.append(f"{', '.join(parents)} has run")
        purpose = f"run it once {' and '.join(conditions)}" if conditions else "run it"
        return Remedy(purpose, self._format_command("run", "--scheduled-at", self._format_local(at), "--repair"))

    def explain_new_date(self) -> str | None:
        """Return a warning if a new time zone gives the next run another date."""
        before, after = (compute_date(each, each.next_after(self.now)) for each in (self.old, self.job.schedule))
        if not (before.day and after.day):
            return None
        if before.zone == after.zone or before.day == after.day:
            return None
        change = f"from {before.day} ({before.zone}) to {after.day} ({after.zone})"
        return f"the new time zone changes the date of the next run {change}; past runs keep their dates"

    def explain_new_months(self) -> str | None:
        """Return a warning if new dates take the only day of a month of the next year away, or add a second one."""
        old, new = self.old, self.job.schedule
        if not self.has_new_dates:
            return None
        today = datetime.fromtimestamp(self.now, new.zone).date()
        lost, doubled = [], []
        for first in iter_months(today, today + _DAYS_AHEAD):
            after = _find_midnight(new, first) - 1
            until = _find_midnight(new, _find_next_month(first)) - 1
            before = [*iter_days(old, after, until)]
            if len(before) > 1:
                return None  # The job is not monthly.
            if not before:
                continue
            # A date that only moves within its month is a case for `find_uneven`.
            days = [*iter_days(new, after, until)]
            if not days and before[0] > self.now:
                lost.append(f"{first:%Y-%m}")
            elif len(days) > 1 and days[-1] > self.now:
                doubled.append(f"{first:%Y-%m}")
        effects = []
        if lost:
            effects.append(f"gets no run in {', '.join(lost)}")
        if doubled:
            effects.append(f"runs a second time in {', '.join(doubled)}")
        return f"it {' and '.join(effects)}; check the dates of its calendars" if effects else None

    def _format_local(self, at: EpochSeconds) -> str:
        return datetime.fromtimestamp(at, self.job.schedule.zone).isoformat()

    def _format_command(self, action: str, *options: str) -> str:
        name = self.job.name
        words = [*options, "--", name] if name.startswith("-") else [name, *options]
        return shlex.join(["cronstable", action, *words])


def is_rare(schedule: Schedule, now: EpochSeconds) -> bool:
    """Return True if the schedule has so few days that new dates in its calendars need a check."""
    days = islice(iter_days(schedule, now, now + PAST_SECONDS), MAX_RARE_DAYS + 1)
    return len([*days]) <= MAX_RARE_DAYS


def sort_checked(jobs: Iterable[Job], rules: JobRules) -> list[Job]:
    """Return the jobs to check, parents first. A child that runs only after a failure has no run to lose."""
    checked = []
    for job in jobs:
        is_failure_handler = rules.list_parents(job.name) and not rules.list_required([job.name])
        if job.options.enabled and not is_failure_handler:
            checked.append(job)
    return sorted(checked, key=lambda job: len(rules.list_required([job.name])))


def find_unstopped(schedule: Schedule, after: EpochSeconds, stops: Sequence[Stop]) -> EpochSeconds | None:
    """Return the first time after ``after`` that none of the sorted ``stops`` skips."""
    at = schedule.next_after(after)
    for stop in stops:
        if at is not None and stop.start <= at < stop.end:
            at = None if stop.end == math.inf else schedule.next_after(math.ceil(stop.end) - 1)
    return at


def format_utc(at: EpochSeconds) -> str:
    """Return a time such as 2027-01-15T23:00:00Z."""
    return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%dT%H:%M:%SZ}"


def _list_periods(today: date) -> Iterator[tuple[str, date, date]]:
    """Yield the name of each period that has this date, its first date, and the first after it."""
    monday, first = today - timedelta(today.weekday()), today.replace(day=1)
    yield f"on {today}", today, today + timedelta(1)
    yield f"in the month {first:%Y-%m}", first, _find_next_month(first)
    yield f"in the week from {monday}", monday, monday + timedelta(7)


def _find_next_month(first: date) -> date:
    return (first + timedelta(31)).replace(day=1)


def _has_several(schedule: Schedule, first: date, end: date) -> bool:
    """Return True if a period has more than one occurrence."""
    if (one := schedule.next_after(_find_midnight(schedule, first) - 1)) is None:
        return False
    another = schedule.next_after(one)
    return another is not None and another < _find_midnight(schedule, end)


def _count_around(schedule: Schedule, first: date, end: date, now: EpochSeconds) -> tuple[int, int]:
    """Return the numbers of a period's occurrences up to ``now``, and after it."""
    after, until = _find_midnight(schedule, first) - 1, _find_midnight(schedule, end) - 1
    middle = min(max(now, after), until)
    return count_occurrences(schedule, after, middle), count_occurrences(schedule, middle, until)


def _count_stopped(schedule: Schedule, first: date, end: date, now: EpochSeconds, stops: Sequence[Stop]) -> int:
    """Return the number of a period's occurrences after ``now`` that the sorted ``stops`` skip."""
    count = 0
    counted_until = max(now, _find_midnight(schedule, first) - 1)
    for stop in stops:
        after = max(counted_until, stop.start - 1)
        until = math.ceil(min(stop.end, _find_midnight(schedule, end))) - 1
        if after < until:
            count += count_occurrences(schedule, after, until)
            counted_until = until
    return count


def _find_midnight(schedule: Schedule, day: date) -> EpochSeconds:
    return int(datetime.combine(day, time(), schedule.zone).timestamp())
