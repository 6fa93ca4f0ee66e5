"""Warnings about cron expressions that are valid but probably not what the user meant."""

import re
from collections.abc import Iterator, Sequence
from datetime import date, tzinfo
from typing import Protocol

from msgspec import Struct

from cronstable.cron.clock_changes import ClockChange, find_changes
from cronstable.cron.compiled import MONTH_LENGTHS, CompiledLine
from cronstable.cron.fields import (
    COLUMN_BOUNDS,
    COLUMNS,
    WEEKDAYS,
    ColumnName,
    FieldError,
    list_values,
    parse_field,
    resolve_hash,
)
from cronstable.cron.phrases import describe_days, join_words, needs_both_days

_SAMPLE_YEAR = 2036
"""The year checked for clock changes. It is late enough for most zones to follow their permanent rule."""
_PLAINLY_RIGHT = re.compile(r"@\w+|[\w,-]+ [\w,*-]+ (?:\* [\w,*-]+ [\w,*#-]+|[\w,-]+ [\w,*-]+ \*)", re.ASCII)
"""Five columns with a fixed minute, no step and at most one day column. Most lines are spared all checks."""
_STEP = re.compile(r"(?P<range>[^/]+)/(?P<step>\d+)", re.ASCII)
_WEEKDAY_NUMBER = re.compile(r"(?<![/#0-9])[0-7](?![0-9])")
_WEEKS = {1: "{}#1", 8: "{}#2", 15: "{}#3", 22: "{}#4", 25: "L{}"}
"""The form for a weekday within the seven days from each of these days of the month."""


class Lintable(Protocol):
    """The attributes of a Schedule that the linter reads."""

    @property
    def text(self) -> str: ...
    @property
    def columns(self) -> tuple[str, ...]: ...
    @property
    def zone(self) -> tzinfo: ...
    @property
    def day_match(self) -> str: ...
    @property
    def fixed(self) -> bool: ...
    @property
    def calendar(self) -> CompiledLine: ...


class Remark(Struct, frozen=True):
    """A warning about a schedule, with its remedy. A note is about something that may well be intended."""

    message: str
    hint: str | None = None
    is_note: bool = False

    def __str__(self) -> str:
        return f"{self.message}; {self.hint}" if self.hint else self.message


def lint_schedule(schedule: Lintable) -> Iterator[Remark]:
    """Yield all remarks about a cron line, most serious first."""
    yield from find_mistakes(schedule)
    for check in (_check_days, _check_short_months, _check_dst):
        yield from map(Remark, check(schedule))


def find_mistakes(schedule: Lintable) -> Sequence[Remark]:
    """Return the remarks about a cron line that validation reports."""
    if _PLAINLY_RIGHT.fullmatch(schedule.text):
        return ()
    # If the columns are shifted, any other advice would be about the wrong ones.
    if shifted := [*_check_six_columns(schedule)]:
        return [*shifted, *_check_steps(schedule)]
    checks = (_check_stars, _check_nth_weekday, _check_quartz_weekdays, _check_steps)
    return [remark for check in checks for remark in check(schedule)]


def format_line(columns: Sequence[str]) -> str:
    """Return the key ``schedule`` for seven columns, without those that can be left out."""
    if columns[0] != "0":  # A line with seconds needs its year too.
        kept = columns
    elif columns[6] != "*":
        kept = columns[1:]
    else:
        kept = columns[1:6]
    return f'`schedule: "{" ".join(kept)}"`'


def get_zone_name(schedule: Lintable) -> str:
    """Return the name of the schedule's time zone, such as ``Europe/Berlin``."""
    return str(getattr(schedule.zone, "key", None) or schedule.zone)


def is_valid(columns: Sequence[str]) -> bool:
    """Return True if each of seven columns can be parsed."""
    try:
        for name, text in zip(COLUMNS, columns, strict=True):
            parse_field(name, resolve_hash(name, text, ""))
    except FieldError:
        return False
    return True


def _get_written(schedule: Lintable) -> list[str]:
    """Return the seven columns with ``H`` as it is written, so that a hint keeps it."""
    words = schedule.text.split()
    columns = list(schedule.columns)
    if len(words) > 1:
        first = 0 if len(words) == 7 else 1
        columns[first : first + len(words)] = words
    return columns


def _check_six_columns(schedule: Lintable) -> Iterator[Remark]:
    """A line such as EventBridge's ``0 12 * * ? *`` is not valid with seconds first, so it cannot mean that."""
    words = schedule.text.split()
    if len(words) == 6 and words[5] == "*" and is_valid([*words, "*"]):
        message = (
            "six columns that look as if they began with seconds: here the first is the minute and the sixth the year"
        )
        meant, present = format_line([*words, "*"]), format_line(["0", *words])
        yield Remark(message, f"for seconds, write {meant}; to keep its present times, write {present}")


def _check_stars(schedule: Lintable) -> Iterator[Remark]:
    """Find a ``*`` that was meant as "no matter when", before a column that names single times."""
    columns, written = schedule.columns, _get_written(schedule)
    single = next((index for index in (1, 2, 3, 5) if columns[index] not in ("*", "?")), None)
    if single is None or not _has_single_values(COLUMNS[single], columns[single]):
        return
    stars = [index for index in range(min(single, 3)) if columns[index] == "*"]
    # `0 * 1 * *` runs hourly on the 1st. Its author has thought about the time.
    if not stars or (single > 2 and columns[1:3] != ("*", "*")):
        return
    unit, period = COLUMNS[stars[0]], COLUMNS[single].partition(" ")[0]
    meant = ["0" if index in stars else text for index, text in enumerate(written)]
    present = ["*/1" if index in stars else text for index, text in enumerate(written)]
    hint = f"for one run in each, write {format_line(meant)}; to keep its present times, write {format_line(present)}"
    yield Remark(f"runs in every {unit} of the {period}s that it names", hint)


def _has_single_values(name: ColumnName, text: str) -> bool:
    """Return False if two values are neighbours, as in ``9-17``. Such a column names a period."""
    field = parse_field(name, text)
    values, bounds = set(list_values(name, field)), COLUMN_BOUNDS[name]
    wraps = name != "day of month" and {bounds.low, bounds.high} <= values
    return not wraps and not any(value + 1 in values for value in values)


def _check_nth_weekday(schedule: Lintable) -> Iterator[Remark]:
    """Find ``1-7 * mon`` and Friday the 13th. Both need the two day columns at once, and cron takes either."""
    dom, dow = schedule.columns[3], schedule.columns[5]
    if "?" in (dom, dow) or needs_both_days(dom, dow, schedule.day_match):
        return
    days = list_values("day of month", parse_field("day of month", dom))
    weekdays = list_values("day of week", parse_field("day of week", dow))
    has_range = any(day + 1 in days and day + 2 in days for day in days)
    if not (has_range and weekdays) and (days, weekdays) != ([13], [5]):
        return
    written = _get_written(schedule)
    message = f"both day columns are restricted, either one is enough: {describe_days(dom, dow, both=False)}"
    starts = days[::7]
    whole_weeks = [start + n for start in starts for n in range(7)]
    are_weeks = days == whole_weeks and _WEEKS.keys() >= set(starts)
    if are_weeks and len(weekdays) == 1:
        column = ",".join(_WEEKS[start].format(WEEKDAYS[weekdays[0]][:3].lower()) for start in starts)
        meant = format_line([*written[:3], "*", written[4], column, written[6]])
    else:
        meant = f'`schedule: {{cron: "{schedule.text}", dayMatch: all}}`'
    yield Remark(message, f"for the days that match both, write {meant}; for either, write two schedules")


def _check_quartz_weekdays(schedule: Lintable) -> Iterator[Remark]:
    dom, dow = schedule.columns[3], schedule.columns[5]
    numbers = _WEEKDAY_NUMBER.findall(dow)
    # Quartz has no day 0, and `H` is resolved to a number that nobody has written.
    if dom != "?" or not numbers or "0" in numbers or dow not in schedule.text.split():
        return

    def name_days(sunday: int) -> str:
        return _WEEKDAY_NUMBER.sub(lambda number: WEEKDAYS[(int(number[0]) - sunday) % 7][:3].lower(), dow)

    here, in_quartz = name_days(sunday=0), name_days(sunday=1)
    message = f"`?` comes from Quartz, which counts the weekdays from Sunday as 1, but here {dow} means {here}"
    yield Remark(message, f"write {in_quartz} for the days of Quartz, or {here} to keep the present ones")


def _check_days(schedule: Lintable) -> Iterator[str]:
    dom, dow = schedule.columns[3], schedule.columns[5]
    if dom in ("*", "?") or dow in ("*", "?") or any(_check_nth_weekday(schedule)):
        return
    both = needs_both_days(dom, dow, schedule.day_match)
    words = describe_days(dom, dow, both=both)
    if not both:
        yield f"both day columns are restricted, either one is enough: {words}; for both at once say dayMatch: all"
    elif schedule.day_match == "any":
        yield f"one day column starts with *, so both must match: {words}"


def _check_short_months(schedule: Lintable) -> Iterator[str]:
    field = parse_field("day of month", schedule.columns[3])
    days = list_values("day of month", field)
    months = list_values("month", parse_field("month", schedule.columns[4]))
    if not days or days[0] < 29 or field.last or field.nearest or schedule.columns[5] not in ("*", "?"):
        return
    without = [month for month in months if days[0] > MONTH_LENGTHS[month - 1]]
    if without and len(without) < len(months):
        yield f"months without a day {days[0]} are skipped; L is the last day of every month"


def _check_steps(schedule: Lintable) -> Iterator[Remark]:
    words = schedule.text.split()
    columns = schedule.columns
    first_column = 0 if len(words) == 7 else 1  # Only a line of seven columns has the seconds.
    before_year = words[: 6 - first_column]
    for index, word in enumerate(before_year, first_column):
        if "/" not in word:
            continue
        for item, resolved in zip(word.split(","), columns[index].split(","), strict=True):
            if found := _STEP.fullmatch(item):
                yield from _check_step(columns, COLUMNS[index], found, resolved)


def _check_step(columns: tuple[str, ...], name: ColumnName, found: re.Match[str], resolved: str) -> Iterator[Remark]:
    item = found[0]
    step = int(found["step"])
    bounds = COLUMN_BOUNDS[name]
    size = bounds.high - bounds.low + 1
    if step >= size:
        only = re.split("[-/]", resolved)[0].replace("*", str(bounds.low))
        message = f"{item} in the {name} column is only ever {only}: the step is not smaller than the column"
        plain = list(columns)
        index = COLUMNS.index(name)
        plain[index] = ",".join(only if part == resolved else part for part in columns[index].split(","))
        interval = _suggest_interval(columns, name, step, only) if step > size or name == "day of month" else None
        # Without its star, a day column would combine with the other one by another rule.
        is_same = not name.startswith("day") or "*" in (columns[3], columns[5])
        keep = f"to keep its present times, write {format_line(plain)}" if is_same else None
        yield Remark(message, "; ".join(filter(None, (interval, keep))) or "write a smaller step")
    elif found["range"] != "*":
        return
    elif name == "day of month":
        if step > 1:
            message = (
                f"{item} in the day of month column starts again on the 1st: the last interval of a month is shorter"
            )
            yield Remark(message, _suggest_interval(columns, name, step, "1"), is_note=True)
    elif size % step:
        last = bounds.low + (size - 1) // step * step
        distance = bounds.low + size - last
        message = (
            f"{item} in the {name} column starts again at {bounds.low}: {step} does not divide {size}, "
            f"so the interval from {last} to {bounds.low} is {distance}"
        )
        yield Remark(message, _suggest_interval(columns, name, step, "0"), is_note=True)


def _suggest_interval(columns: tuple[str, ...], name: ColumnName, step: int, first: str) -> str | None:
    """Return the ``every`` that a step was probably meant to be, or None if the column has no unit."""
    index = COLUMNS.index(name)
    if index > 3:
        return None
    time = [*columns[:index], first if index < 3 else "0", "0", "0"][:3]
    start = ""
    if all(text.isdigit() for text in time) and any(map(int, time)):
        second, minute, hour = map(int, time)
        start = f", from: 2026-01-01T{hour:02}:{minute:02}" + (f":{second:02}" if second else "")
    line = f"`schedule: {{every: {step}{'smhd'[index]}{start}}}`"
    is_whole = all(text.isdigit() for text in columns[:index]) and set(columns[index + 1 :]) <= {"*", "?"}
    return f"for an even interval, write {line}" + ("" if is_whole else ", which drops the other columns")


def _check_dst(schedule: Lintable) -> Iterator[str]:
    epoch = date(1970, 1, 1)
    start, end = ((date(year, 1, 1) - epoch).days * 86_400 for year in (_SAMPLE_YEAR, _SAMPLE_YEAR + 1))
    if not schedule.columns[2].startswith("*"):
        warnings = (_describe_change(schedule, change) for change in find_changes(schedule.zone, start, end))
        yield from dict.fromkeys(filter(None, warnings))


def _describe_change(schedule: Lintable, change: ClockChange) -> str | None:
    """Explain how a clock change affects the schedule's times of day. Return None if it affects none."""
    times = []
    for wall in range(change.wall_low, change.wall_high, 60):
        has_hour = schedule.calendar.hours >> (wall // 3600 % 24) & 1
        has_minute = schedule.calendar.minutes >> (wall // 60 % 60) & 1
        if has_hour and has_minute:
            times.append(_format_time(wall))
    if not times:
        return None
    listed = join_words(times) if len(times) <= 3 else f"{times[0]} to {times[-1]}"
    zone, low, high = get_zone_name(schedule), _format_time(change.wall_low), _format_time(change.wall_high)
    because = "because the minute column starts with *"
    if change.is_gap:
        verb = "does" if len(times) == 1 else "do"
        effect = f"the job runs once, at {high}" if schedule.fixed else f"there is no run, {because}"
        return f"when the clocks go forward in {zone} ({low} to {high}) {listed} {verb} not exist: {effect}"
    verb = "occurs" if len(times) == 1 else "occur"
    effect = "the job runs the first time only" if schedule.fixed else f"the job runs both times, {because}"
    return f"when the clocks go back in {zone} ({high} to {low}) {listed} {verb} twice: {effect}"


def _format_time(wall: int) -> str:
    return f"{wall // 3600 % 24:02}:{wall // 60 % 60:02}"
