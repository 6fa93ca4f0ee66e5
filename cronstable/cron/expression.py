"""Parses a cron expression and finds its occurrences. The rules are in docs/design/schedules.md."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import tzinfo
from enum import StrEnum

from cronstable.cron.calendar import NO_CALENDAR, Calendar, DayMatch, compile_calendar
from cronstable.cron.clock_changes import EARLIEST, find_change_at, find_next, find_previous, get_offset
from cronstable.cron.fields import COLUMNS, FieldError, resolve_hash
from cronstable.cron.lint import lint_schedule

NICKNAMES: Mapping[str, str] = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
"""The five-column equivalent of each nickname. ``@reboot`` has none."""


class ScheduleError(ValueError):
    """An invalid cron expression. The message names the job, the expression and the column.

    ``field`` is the column. ``hint`` suggests a correction and is not part of the message.
    """

    def __init__(self, message: str, *, expression: str, field: str = "", hint: str | None = None) -> None:
        super().__init__(message)
        self.expression = expression
        self.field = field
        self.hint = hint


class ClockMark(StrEnum):
    """The effect of a clock change on an occurrence: moved out of a skipped hour, or inside a repeated one."""

    NONE = "none"
    MOVED = "moved"
    FIRST_PASS = "first pass"
    SECOND_PASS = "second pass"


@dataclass(frozen=True, slots=True)
class Schedule:
    """A parsed cron expression with its time zone. Create it with ``parse``; without a calendar it never fires.

    ``text``: the expression with white space collapsed, as used in the job-set ID. ``resolved``: the expression with
    nicknames and ``H`` replaced. ``fixed``: neither minute nor hour starts with ``*``, so a clock change neither drops
    nor repeats an occurrence.
    """

    text: str
    zone: tzinfo
    reboot: bool = False
    day_match: DayMatch = "any"
    resolved: str = ""
    fixed: bool = True
    calendar: Calendar = NO_CALENDAR

    @staticmethod
    def parse(text: str, *, job_name: str, zone: tzinfo, day_match: DayMatch = "any") -> Schedule:
        """Parse an expression or raise ScheduleError. ``job_name`` seeds ``H`` and appears in error messages."""
        words = text.split()
        collapsed = " ".join(words)
        try:
            if collapsed.startswith("@"):
                nickname = collapsed.lower()
                if nickname == "@reboot":
                    return Schedule(collapsed, zone, reboot=True, day_match=day_match, resolved=nickname)
                words = _expand_nickname(nickname).split()
            columns = _pad_columns(words)
            if "h" in collapsed or "H" in collapsed or "~" in collapsed:
                columns = tuple(resolve_hash(name, word, job_name) for name, word in zip(COLUMNS, columns, strict=True))
            calendar = compile_calendar(columns, day_match)
        except FieldError as error:
            raise _to_schedule_error(error, text, job_name) from None
        return Schedule(
            text=collapsed,
            zone=zone,
            day_match=day_match,
            resolved=_join_columns(columns, len(words), collapsed),
            fixed=not (columns[1].startswith("*") or columns[2].startswith("*")),
            calendar=calendar,
        )

    def next_after(self, t: int) -> int | None:
        """Return the first occurrence strictly after ``t`` (epoch seconds), or None if there is none."""
        return find_next(self.calendar, self.zone, self.fixed, t) if self.calendar.days else None

    def prev_before(self, t: int) -> int | None:
        """Return the last occurrence strictly before ``t``, or None if there is none since 1970."""
        return find_previous(self.calendar, self.zone, self.fixed, t) if self.calendar.days else None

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
        if self.fixed and self.calendar.next_wall(wall - 1) != wall:
            return ClockMark.MOVED
        change = find_change_at(wall, self.zone)
        if change is None or change.is_gap:
            return ClockMark.NONE
        return ClockMark.FIRST_PASS if t < change.at else ClockMark.SECOND_PASS

    @property
    def columns(self) -> tuple[str, ...]:
        """The seven column texts (second to year) with nicknames and ``H`` resolved; empty for ``@reboot``."""
        return () if self.reboot or not self.resolved else _pad_columns(self.resolved.split())

    @property
    def is_hashed(self) -> bool:
        """True if the expression uses ``H`` or ``~``, a value derived from the job name."""
        return self.resolved != self.text and not self.text.startswith("@")

    @property
    def uses_seconds(self) -> bool:
        """True if an occurrence can fall on a second other than :00."""
        return self.calendar.seconds > 1

    @property
    def never_fires(self) -> bool:
        """True if the expression is valid but has no occurrence. False for ``@reboot``."""
        if self.reboot:
            return False
        if self.calendar.years is None:
            return not self.calendar.days or not self.calendar.has_any_day()
        return self.next_after(EARLIEST) is None

    def findings(self, now: int | None = None) -> tuple[str, ...]:
        """Return warnings about likely mistakes in the expression, most serious first.

        With ``now`` (epoch seconds), also warn if all occurrences are in the past.
        """
        if not self.columns:
            return ()
        if self.never_fires:
            return ("never fires: no date matches", *lint_schedule(self))
        if now is not None and self.next_after(now) is None:
            return ("never fires again: every occurrence is in the past", *lint_schedule(self))
        return tuple(lint_schedule(self))


def _expand_nickname(text: str) -> str:
    if (columns := NICKNAMES.get(text)) is not None:
        return columns
    known = ", ".join(["@reboot", *NICKNAMES])
    hint = f"one of {known}"
    if text.startswith("@every"):
        hint = "for an interval write a step: */5 * * * * is every five minutes"
    raise FieldError("nickname", f"{text.split()[0]!r} is not a known nickname", hint)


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
    line = " ".join(columns[0 if count == 7 else 1 : 6 if count == 5 else 7])
    return text if line == text else line


def _explain_whole(expression: str) -> FieldError | None:
    """Recognise a mistake for which advice about a single column would mislead."""
    words = expression.split()
    for word in words[:1] + words[-1:]:
        if zone := re.fullmatch(r"(?:CRON_)?TZ=(.+)|(UTC|[A-Z][A-Za-z]+/[A-Z][\w/+-]+)", word):
            name = zone[1] or zone[2]
            hint = f"write `timezone: {name}` on the job, or CRON_TZ={name} on its own line in a crontab"
            return FieldError("columns", "a time zone is not part of the schedule", hint)
    if re.match(r"\s*-[*@]", expression):
        return FieldError("columns", "a leading - belongs only in a crontab", f"write {' '.join(words)[1:]}")
    if re.search("[\u2018-\u201f]", expression):
        return FieldError("columns", "typographic quotes are part of the text", "type plain quotes")
    return None


def _to_schedule_error(error: FieldError, expression: str, job_name: str) -> ScheduleError:
    error = _explain_whole(expression) or error
    hint = error.hint
    if error.column == "year" and hint is not None and len(expression.split()) == 6:
        hint = f"{hint}; the sixth column is the year, seconds need seven columns"
    prefix = f"job {job_name!r}: " if job_name else ""
    message = f"{prefix}schedule {expression!r}: {error.column}: {error}"
    return ScheduleError(message, expression=expression, field=error.column, hint=hint)
