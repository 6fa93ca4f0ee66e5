"""Parses a cron expression, and finds the occurrences of any schedule. README.md explains the rules."""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime, tzinfo
from enum import StrEnum

from msgspec import Struct

from cronstable.cron.clock_changes import EARLIEST, LATEST, find_change_at, find_next, find_previous, get_offset
from cronstable.cron.compiled import NO_LINE, CompiledLine, DayMatch, compile_line
from cronstable.cron.exclusions import Exclusion, NamedCalendar, Outside
from cronstable.cron.fields import COLUMNS, MAX_LENGTH, FieldError, resolve_hash, shorten
from cronstable.cron.interval import Interval
from cronstable.cron.lint import Remark, find_mistakes, format_line, is_valid, lint_schedule

NICKNAMES: Mapping[str, str] = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
"""The five-column equivalent of each nickname. ``@reboot`` and ``@manual`` have none."""

_LONG_SEARCH = 8
"""A search is remembered if it passes this many excluded ranges."""
_SEARCHES_KEPT = 4096
_LONG_EXCLUSION = 2 * 366 * 86_400
_MANUAL_HINT = 'to start the job only by hand, write `schedule: "@manual"`'


class ScheduleError(ValueError):
    """An invalid schedule. The message names the job, the expression and the column.

    ``field`` is the column or key. ``hint`` suggests a correction and is not part of the message. ``path`` locates the
    mistake in a list or mapping.
    """

    def __init__(
        self,
        message: str,
        *,
        expression: str,
        field: str = "",
        hint: str | None = None,
        path: tuple[str | int, ...] = (),
    ) -> None:
        super().__init__(message)
        self.expression = expression
        self.field = field
        self.hint = hint
        self.path = path


class ClockMark(StrEnum):
    """The effect of a clock change on an occurrence: moved out of a skipped hour, or inside a repeated one."""

    NONE = "none"
    MOVED = "moved"
    FIRST_PASS = "first pass"
    SECOND_PASS = "second pass"


@dataclass(frozen=True, slots=True)
class Schedule:
    """The times at which a job is due, with their zone. Create it with ``parse`` or ``parse_schedule``.

    ``text``: the schedule on one line, as used in the job-set ID. ``resolved``: that line with nicknames and ``H``
    replaced. ``reboot``: the job runs when the daemon starts. A list can have times too, see ``timed``.
    ``calendar`` is the compiled form of a single cron line. ``fixed``: neither its minute nor its hour starts with
    ``*``, so a clock change neither drops nor repeats an occurrence.
    ``terms`` supply the times of anything but a plain line. ``calendars`` are those of ``except`` and ``onlyOn``.
    """

    text: str
    zone: tzinfo
    reboot: bool = False
    day_match: DayMatch = "any"
    resolved: str = ""
    fixed: bool = True
    calendar: CompiledLine = NO_LINE
    terms: tuple[SchedulePart, ...] = ()
    calendars: tuple[NamedCalendar, ...] = ()

    @staticmethod
    def parse(text: str, *, job_name: str, zone: tzinfo, day_match: DayMatch = "any") -> Schedule:
        """Parse an expression or raise ScheduleError. ``job_name`` seeds ``H`` and appears in error messages."""
        words = text.split()
        collapsed = " ".join(words)
        try:
            if len(collapsed) > MAX_LENGTH:
                text, hint = shorten(collapsed), "write ranges and steps, such as 1-5 or */10"
                raise FieldError("columns", f"found {len(collapsed)} characters, the limit is {MAX_LENGTH}", hint)
            if collapsed.startswith("@"):
                nickname = collapsed.lower()
                if nickname in ("@reboot", "@manual"):
                    return Schedule(collapsed, zone, nickname == "@reboot", day_match, resolved=nickname)
                words = _expand_nickname(nickname).split()
            columns = _pad_columns(words)
            if "h" in collapsed or "H" in collapsed or "~" in collapsed:
                columns = tuple(resolve_hash(name, word, job_name) for name, word in zip(COLUMNS, columns, strict=True))
            compiled = compile_line(columns, day_match)
        except FieldError as error:
            raise _to_schedule_error(error, text, job_name) from None
        return Schedule(
            text=collapsed,
            zone=zone,
            day_match=day_match,
            resolved=_join_columns(columns, len(words), collapsed),
            fixed=not (columns[1].startswith("*") or columns[2].startswith("*")),
            calendar=compiled,
        )

    def next_after(self, t: int) -> int | None:
        """Return the first occurrence strictly after ``t`` (epoch seconds), or None if there is none."""
        at = self._find_next(t)
        return self._skip_excluded(at, forward=True) if self.calendars else at

    def prev_before(self, t: int) -> int | None:
        """Return the last occurrence strictly before ``t``, or None if there is none since 1970."""
        at = self._find_previous(t)
        return self._skip_excluded(at, forward=False) if self.calendars else at

    def _find_next(self, t: int) -> int | None:
        if self.terms:
            return min((at for term in self.terms if (at := term.next_after(t)) is not None), default=None)
        return find_next(self.calendar, self.zone, self.fixed, t) if self.calendar.days else None

    def _find_previous(self, t: int) -> int | None:
        if self.terms:
            return max((at for term in self.terms if (at := term.prev_before(t)) is not None), default=None)
        return find_previous(self.calendar, self.zone, self.fixed, t) if self.calendar.days else None

    def _skip_excluded(self, at: int | None, *, forward: bool) -> int | None:
        """Search from the occurrence ``at`` for one that is not excluded. Each step passes a whole excluded range."""
        searches, key, steps = self.calendars[0].searches, None, 0
        while at is not None and (excluded := self._find_excluded_range(at)) is not None:
            steps += 1
            if steps == _LONG_SEARCH:
                key = (self.resolved, self.day_match, self.zone, excluded, forward, *(c.digest for c in self.calendars))
                if (known := searches.get(key, at)) != at:
                    return known
            at = self._find_next(excluded[1] - 1) if forward else self._find_previous(excluded[0])
        if key is not None:
            if len(searches) >= _SEARCHES_KEPT:
                searches.clear()
            searches[key] = at
        return at

    def _find_excluded_range(self, t: int) -> tuple[int, int] | None:
        for calendar in self.calendars:
            if (found := calendar.find_range(t, self.zone)) is not None:
                return found
        return None

    def with_calendars(self, calendars: Iterable[NamedCalendar]) -> Schedule:
        """Return this schedule with ``calendars`` in place of its own. A schedule without times takes none."""
        used = tuple(calendars) if self.timed else ()
        if not used and not self.calendars:
            return self
        old, new = _name_calendars(self.calendars), _name_calendars(used)
        text = self.text.removesuffix(old) + new
        resolved = text if self.resolved == self.text else self.resolved.removesuffix(old) + new
        return Schedule(
            text, self.zone, self.reboot, self.day_match, resolved, self.fixed, self.calendar, self.terms, used
        )

    @property
    def without_calendars(self) -> Schedule:
        """The schedule that the job would have without ``except`` and ``onlyOn``."""
        return self.with_calendars(())

    @property
    def named_calendars(self) -> tuple[NamedCalendar, ...]:
        """The entries of the section ``calendars`` that ``except`` and ``onlyOn`` name."""
        found: list[NamedCalendar] = []
        for calendar in self.calendars:
            found += calendar.sources if isinstance(calendar, Outside) else (calendar,)
        return tuple(dict.fromkeys(found))

    def find_exclusions(self, t: int) -> tuple[tuple[str, Exclusion], ...]:
        """Return the calendar entries that exclude the time ``t``, each with the name of its calendar."""
        found: list[tuple[str, Exclusion]] = []
        for calendar in self.calendars:
            name = " or ".join(calendar.only_on) or calendar.name
            found += ((name, entry) for entry in calendar.find_exclusions(t, self.zone))
        return tuple(found)

    def is_written_like(self, other: Schedule) -> bool:
        """Return True if the schedules differ in nothing but the dates of their calendars."""
        return (self.text, self.day_match, self.zone) == (other.text, other.day_match, other.zone)

    def fires(self, after: int, until: int, limit: int) -> tuple[int, ...]:
        """Return the first ``limit`` occurrences in (after, until], oldest first."""
        found: list[int] = []
        t = self.next_after(after)
        while t is not None and t <= until and len(found) < limit:
            found.append(t)
            t = self.next_after(t)
        return tuple(found)

    def mark_at(self, t: int) -> ClockMark:
        """Return how a clock change affects the occurrence at ``t``."""
        wall = t + get_offset(t, self.zone)
        due: list[Schedule | Interval] = [self]
        if self.terms:
            due = [term.times for term in self.terms if term.next_after(t - 1) == t]
        if due and all(_is_moved(times, wall) for times in due):
            return ClockMark.MOVED
        change = find_change_at(wall, self.zone)
        if change is None or change.is_gap:
            return ClockMark.NONE
        return ClockMark.FIRST_PASS if t < change.at else ClockMark.SECOND_PASS

    @property
    def timed(self) -> bool:
        """False for ``@reboot`` alone and for ``@manual``, which are never due at a time."""
        return bool(self.terms or self.calendar.days)

    @property
    def manual(self) -> bool:
        """True for ``@manual``."""
        return self.resolved == "@manual"

    @property
    def columns(self) -> tuple[str, ...]:
        """The seven column texts (second to year) with nicknames and ``H`` resolved; empty unless it is one line."""
        if self.terms:
            line = self.terms[0].times
            return line.columns if self.calendar.days and isinstance(line, Schedule) else ()
        return _pad_columns(self.without_calendars.resolved.split()) if self.calendar.days and self.resolved else ()

    @property
    def is_hashed(self) -> bool:
        """True if the expression uses ``H`` or ``~``, a value derived from the job name."""
        if self.terms:
            return any(isinstance(term.times, Schedule) and term.times.is_hashed for term in self.terms)
        return self.resolved != self.text and not self.text.startswith("@")

    @property
    def uses_seconds(self) -> bool:
        """True if an occurrence can fall on a second other than :00."""
        return any(term.times.uses_seconds for term in self.terms) or self.calendar.seconds > 1

    @property
    def never_fires(self) -> bool:
        """True if the schedule is valid but has no occurrence. False for ``@reboot`` and ``@manual``."""
        if self.reboot or self.manual:
            return False
        if self.calendar.years is None and not self.terms and not self.calendars:
            return not self.calendar.days or not self.calendar.has_any_day()
        return self.next_after(EARLIEST - 1) is None

    def findings(self, now: int | None = None) -> tuple[str, ...]:
        """Return warnings about likely mistakes in the schedule, most serious first.

        With ``now`` (epoch seconds), also warn if all occurrences are in the past or excluded.
        """
        return tuple(map(str, self.review(now, thorough=True)))

    def review(self, now: int | None, *, thorough: bool) -> Iterator[Remark]:
        """Yield the ``findings`` as remarks. Without ``thorough``, yield only those that validation reports."""
        if self.calendars:
            yield from self.review_calendars(now)
            yield from self.without_calendars.review(now, thorough=thorough)
        elif self.terms:
            remarks = (remark for term in self.terms for remark in term.review(now, thorough=thorough))
            yield from dict.fromkeys(remarks)
        elif self.calendar.days and self.resolved:
            if self.never_fires:
                yield Remark("never fires: no date matches", f"correct the date; {_MANUAL_HINT}")
            elif now is not None and self.calendar.years is not None and self.next_after(now) is None:
                yearly = format_line((*self.columns[:6], "*"))
                hint = f"correct the year; for every year, write {yearly}; {_MANUAL_HINT}"
                yield Remark("never fires again: every occurrence is in the past", hint)
            yield from lint_schedule(self) if thorough else find_mistakes(self)

    def review_calendars(self, now: int | None) -> Iterator[Remark]:
        """Yield a remark if the calendars exclude all occurrences after ``now``, or those of more than two years."""
        first = self._find_next(EARLIEST - 1 if now is None else now) if self.calendars else None
        if first is None or (at := self._skip_excluded(first, forward=True)) == first:
            return
        key = "onlyOn" if any(each.only_on for each in self.calendars) else "except"
        hint = f"change the schedule, the calendars or `{key}`"
        if at is None:
            never = "never fires" if now is None else "never fires again"
            yield Remark(f"{never}: every occurrence is excluded by a calendar", hint)
        elif now is not None and at - first > _LONG_EXCLUSION:
            yield Remark(f"every occurrence before {datetime.fromtimestamp(at, self.zone):%F} is excluded", hint)


class SchedulePart(Struct, frozen=True):
    """A cron line or an interval: its ``times`` from ``first`` to ``last``, both included.

    ``words`` describes them in English. ``end`` is the ``at`` or ``until`` as written, such as ``until: 2027-02-28``.
    """

    times: Schedule | Interval
    words: str
    first: int = EARLIEST
    last: int = LATEST
    end: str = ""

    def next_after(self, t: int) -> int | None:
        """Return the first occurrence strictly after ``t``, or None."""
        at = self.times.next_after(max(t, self.first - 1)) if t < self.last else None
        return at if at is not None and at <= self.last else None

    def prev_before(self, t: int) -> int | None:
        """Return the last occurrence strictly before ``t``, or None."""
        at = self.times.prev_before(min(t, self.last + 1)) if t > self.first else None
        return at if at is not None and at >= self.first else None

    def review(self, now: int | None, *, thorough: bool) -> Iterator[Remark]:
        """Yield the remarks about this term and its line."""
        line = self.times if isinstance(self.times, Schedule) else None
        if self.next_after(EARLIEST - 1) is None and not (line and line.never_fires):
            yield Remark(f"never fires: no occurrence lies in the range ({self.words})", "correct `from` or `until`")
        elif now is not None and self.end and self.last <= now:
            yield Remark(f"`{self.end}` is in the past", is_note=True)
            now = None
        if line is not None:
            yield from line.review(now, thorough=thorough)


def _is_moved(times: Schedule | Interval, wall: int) -> bool:
    """Return True if an occurrence at ``wall`` stands in for a time that the clock has skipped."""
    if isinstance(times, Interval):
        return times.wall is not None and (wall - times.wall) % times.step != 0
    return times.fixed and times.calendar.next_wall(wall - 1) != wall


def _name_calendars(calendars: tuple[NamedCalendar, ...]) -> str:
    return f" except {', '.join([calendar.name for calendar in calendars])}" if calendars else ""


def _expand_nickname(text: str) -> str:
    if (columns := NICKNAMES.get(text)) is not None:
        return columns
    known = ", ".join(["@reboot", "@manual", *NICKNAMES])
    hint = _suggest_mapping(text[1:]) or f"one of {known}"
    raise FieldError("nickname", f"{text.split()[0]!r} is not a known nickname", hint)


def _suggest_mapping(text: str) -> str | None:
    """Return the mapping to write for a text such as ``every 90m``."""
    found = re.fullmatch(r"(?:every:? ?)?((?:[0-9]{1,9}[wdhms]){1,3})", text)
    if found or text.startswith("every"):
        return f"for an interval, write `schedule: {{every: {found[1] if found else '90m'}}}` in a YAML job"
    if found := re.fullmatch(r"(?:at:? |once )?([0-9]{4}-[0-9]{2}-[0-9]{2}[-+:tz0-9 ]{0,16})", text):
        return f"for a single run, write `schedule: {{at: {found[1].upper()}}}` in a YAML job"
    return None


def _suggest_for_systemd(text: str) -> str | None:
    """Return what to write in place of a text such as ``mon..fri *-*-* 03:00``."""
    if not re.search(r"^oncalendar|[0-9*]:[0-9*]|\*-[0-9*]+[-~]|^(minutely|quarterly|semiannually)$", text):
        return None
    day = "(?:mon|tue|wed|thu|fri|sat|sun)"
    found = re.fullmatch(
        rf"(?:oncalendar=)?(?:({day}(?:(?:,|\.\.){day})*) )?(?:\*-\*-\* )?(\d\d?):(\d\d)(?::00)?", text
    )
    convert = "convert the timer with `cronstable import systemd FILE`"
    if found is None:
        return convert
    days, hour, minute = found.groups("*")
    return f'write "{int(minute)} {int(hour)} * * {days.replace("..", "-")}", or {convert}'


def _pad_columns(words: list[str]) -> tuple[str, ...]:
    if len(words) == 5:
        return ("0", *words, "*")
    if len(words) == 6:
        return ("0", *words)
    if len(words) == 7:
        return tuple(words)
    if not words:
        raise FieldError("columns", "the expression is empty", "* * * * * is every minute")
    raise FieldError("columns", f"found {len(words)} columns, a line has 5, 6 (with a year) or 7 (with seconds too)")


def _join_columns(columns: tuple[str, ...], count: int, text: str) -> str:
    """Join the ``count`` columns that the user wrote. Reuse ``text`` if it is equal, to save memory."""
    start = 0 if count == 7 else 1  # Only seven columns have the seconds.
    line = " ".join(columns[start : start + count])
    return text if line == text else line


def _explain_whole(expression: str) -> FieldError | None:
    """Recognise a mistake for which advice about a single column would mislead."""
    words = expression.split()
    for word in words[:1] + words[-1:]:
        if zone := re.fullmatch(r"(?:CRON_)?TZ=(.+)|(UTC|[A-Z][A-Za-z]+/[A-Z][\w/+-]+)", word):
            name = zone[1] or zone[2]
            hint = f"write `timezone: {name}` on the job, or CRON_TZ={name} on its own line in a crontab"
            return FieldError("columns", "a time zone is not part of the schedule", hint)
    if expression.strip().startswith("cron("):
        return FieldError("columns", "cron( ) belongs only in EventBridge", "write the six columns without it")
    if found := re.fullmatch(r"rate\(([1-9][0-9]{0,3}) (minute|hour|day)s?\)", " ".join(words)):
        hint = f"write `schedule: {{every: {found[1]}{found[2][0]}}}` in a YAML job"
        return FieldError("columns", "rate( ) belongs only in EventBridge", hint)
    if (nickname := f"@{expression.strip().lower()}") in ("@reboot", "@manual", *NICKNAMES):
        return FieldError("columns", "this is not a cron expression", f'write "{nickname}"')
    if mapping := _suggest_mapping(" ".join(words).lower()):
        return FieldError("columns", "this is not a cron expression", mapping)
    if remedy := _suggest_for_systemd(" ".join(words).lower()):
        return FieldError("columns", "this looks like systemd's OnCalendar, not a cron expression", remedy)
    if re.match(r"\s*-[*@]", expression):
        return FieldError("columns", "a leading - belongs only in a crontab", f"write {' '.join(words)[1:]}")
    if re.search("[\u2018-\u201f]", expression):
        return FieldError("columns", "typographic quotes are part of the text", "type plain quotes")
    return None


def _to_schedule_error(error: FieldError, expression: str, job_name: str) -> ScheduleError:
    error = _explain_whole(expression) or error
    hint = error.hint
    words = expression.split()
    if len(words) == 6 and "?" in (words[3], words[5]) and is_valid([*words, "*"]):
        hint = f"Quartz begins with the seconds, and here seconds need seven columns: {' '.join(words)} *"
    elif len(words) == 6 and error.column in COLUMNS:
        seconds = "the sixth column is the year, seconds need seven columns"
        hint = f"{hint}; {seconds}" if hint else seconds
    prefix = f"job {job_name!r}: " if job_name else ""
    message = f"{prefix}schedule {expression!r}: {error.column}: {error}"
    return ScheduleError(message, expression=expression, field=error.column, hint=hint)
