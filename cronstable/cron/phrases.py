"""English phrases for the columns of a cron line."""

from collections.abc import Iterable, Sequence
from itertools import product

from cronstable.cron.fields import WEEKDAYS, ColumnName, FieldValues, list_values, parse_field

MONTHS = (
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
)
_ORDINALS = ("last", "first", "second", "third", "fourth", "fifth")
_MAX_LISTED_TIMES = 8


def describe_columns(columns: Sequence[str], day_match: str) -> str:
    """Describe all seven columns in one line."""
    second, minute, hour, dom, month, dow, year = columns
    parts = [_describe_time(second, minute, hour)]
    if days := describe_days(dom, dow, both=needs_both_days(dom, dow, day_match)):
        parts.append(days)
    elif parts[0].startswith("at ") and "every" not in parts[0]:
        parts.append("every day")
    if month != "*":
        months = _parse_values("month", month)
        parts.append("in " + join_ranges([MONTHS[value - 1] for value in months], months))
    if year != "*":
        parts.append("in " + _join_numbers(_parse_values("year", year)))
    return " ".join(parts)


def needs_both_days(dom: str, dow: str, day_match: str) -> bool:
    """Return True if a date must match both the day of month and the day of week."""
    return day_match == "all" or dom[0] in "*?" or dow[0] in "*?"


def describe_days(dom: str, dow: str, *, both: bool) -> str:
    """Describe the two day columns. Return an empty string if neither is restricted."""
    by_date = "" if dom in ("*", "?") else _describe_dates(parse_field("day of month", dom))
    by_weekday = "" if dow in ("*", "?") else _describe_weekdays(parse_field("day of week", dow))
    if by_date and by_weekday:
        if both:
            weekdays = _describe_weekdays(parse_field("day of week", dow), "or").removeprefix("on ")
            return f"{by_date}, provided it is {weekdays}"
        return f"{by_date} or {by_weekday}"
    return by_date or by_weekday


def join_ranges(words: Sequence[str], values: Sequence[int], last: str = "and") -> str:
    """Join the words for ``values``, shortening three or more consecutive values to ``first to last``."""
    pieces: list[str] = []
    start = 0
    for end in range(1, len(values) + 1):
        if end < len(values) and values[end] == values[end - 1] + 1:
            continue
        run = words[start:end]
        pieces.extend([f"{run[0]} to {run[-1]}"] if len(run) > 2 else run)
        start = end
    return join_words(pieces, last)


def join_words(pieces: Iterable[str], last: str = "and") -> str:
    """Join items as in ``a, b and c``."""
    items = list(pieces)
    if len(items) < 2:
        return "".join(items)
    return f"{', '.join(items[:-1])} {last} {items[-1]}"


def format_ordinal(number: int) -> str:
    """Format a number as 1st, 2nd, 3rd, 4th and so on."""
    suffix = "th" if number % 100 in (11, 12, 13) else {1: "st", 2: "nd", 3: "rd"}.get(number % 10, "th")
    return f"{number}{suffix}"


def _describe_time(second: str, minute: str, hour: str) -> str:
    seconds, minutes, hours = (
        _parse_values("second", second),
        _parse_values("minute", minute),
        _parse_values("hour", hour),
    )
    if len(seconds) * len(minutes) * len(hours) <= _MAX_LISTED_TIMES:
        with_seconds = seconds != [0]
        return "at " + join_words(_format_time(*time, with_seconds) for time in product(hours, minutes, seconds))
    inside_minute = _describe_step("second", seconds, 60)
    inside_hour = _describe_step("minute", minutes, 60)
    hourly = _describe_step("hour", hours, 24)
    if seconds == [0]:
        if len(minutes) == 1:
            return f"{hourly} at minute {minutes[0]}" if hourly else f"at minute {minutes[0]} {_describe_hours(hours)}"
        words = inside_hour or f"at minutes {_join_numbers(minutes)}"
        return words if hourly == "every hour" and inside_hour else f"{words} {_describe_hours(hours)}"
    if len(minutes) == 60:
        words = inside_minute or f"at {_name_values('second', seconds)} of every minute"
    else:
        prefix = inside_minute or f"at {_name_values('second', seconds)}"
        words = f"{prefix} of {_name_values('minute', minutes)}"
    return words if len(hours) == 24 and len(minutes) == 60 else f"{words} {_describe_hours(hours)}"


def _describe_hours(hours: list[int]) -> str:
    if len(hours) == 24:
        return "of every hour"
    if hours[-1] - hours[0] == len(hours) - 1:
        return f"from {hours[0]:02}:00 to {hours[-1]:02}:59"
    return f"during {_name_values('hour', hours)}"


def _describe_step(unit: str, values: list[int], size: int) -> str:
    """Return a phrase like ``every 15 minutes`` if the values are evenly spaced from zero, else an empty string."""
    if len(values) == size:
        return f"every {unit}"
    if len(values) < 2 or values[0] != 0:
        return ""
    step = values[1]
    return f"every {step} {unit}s" if values == list(range(0, size, step)) and size % step == 0 else ""


def _format_time(hour: int, minute: int, second: int, with_seconds: bool) -> str:
    return f"{hour:02}:{minute:02}:{second:02}" if with_seconds else f"{hour:02}:{minute:02}"


def pluralise(unit: str, count: int) -> str:
    """Return the name of a unit, with an s if there are several."""
    return f"{unit}s" if count > 1 else unit


def _name_values(unit: str, values: list[int]) -> str:
    """Return a phrase such as ``minute 5`` or ``minutes 5 and 10``."""
    return f"{pluralise(unit, len(values))} {_join_numbers(values)}"


def _join_numbers(values: list[int]) -> str:
    return join_ranges([str(value) for value in values], values)


def _parse_values(column: ColumnName, text: str) -> list[int]:
    return list_values(column, parse_field(column, text))


def _describe_dates(field: FieldValues) -> str:
    pieces: list[str] = []
    days = list_values("day of month", field)
    if len(days) == 31:
        return "on every day of the month"
    if days:
        pieces.append(f"{_name_values('day', days)} of the month")
    for offset in field.last:
        distance = f"the day {offset} {pluralise('day', offset)} before the last of the month"
        pieces.append("the last day of the month" if offset == 0 else distance)
    for day in field.nearest:
        near = "the last weekday (Monday to Friday) of the month"
        pieces.append(near if day == 0 else f"the weekday (Monday to Friday) nearest to the {format_ordinal(day)}")
    return "on " + join_words(pieces, "or")


def _describe_weekdays(field: FieldValues, last: str = "and") -> str:
    days = list_values("day of week", field)
    if len(days) == 7:
        return "on every day of the week"
    week = sorted(day or 7 for day in days)
    pieces = [join_ranges([WEEKDAYS[day % 7] for day in week], week, last)] if week else []
    pieces += [f"the {_ORDINALS[number]} {WEEKDAYS[day]} of the month" for day, number in field.nth]
    return "on " + join_words(pieces, "or")
