"""Parses one column of a cron line.

croniter's ``expand`` parses numbers, names, lists, ranges and steps. This module handles or rejects the forms that
croniter misreads: equal and reversed ranges, ranges that end in Sunday, ``R``, ``L-n``, ``nW``, ``LW``, and a plain
weekday next to an nth weekday. croniter is pinned to one major version, because a new one must be checked for such
forms.
"""

import hashlib
import re
from functools import lru_cache
from typing import Literal

from msgspec import Struct
lazy from croniter import CroniterError, croniter

type ColumnName = Literal["second", "minute", "hour", "day of month", "month", "day of week", "year"]
"""The name of a column, as shown in messages."""

COLUMNS: tuple[ColumnName, ...] = ("second", "minute", "hour", "day of month", "month", "day of week", "year")
"""The column names in the order of a seven-column line."""

WEEKDAYS = ("Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday")
FIRST_YEAR = 1970
LAST_YEAR = 2099
MAX_LENGTH = 10_000
"""Maximum characters of an expression. One that lists every value of every column has about 1,200."""


class Column(Struct, frozen=True):
    """The bounds of a column. croniter parses it as field ``index`` of ``template``; ``H`` stops at ``hash_high``."""

    low: int
    high: int
    template: str
    index: int
    hash_high: int


COLUMN_BOUNDS: dict[str, Column] = {
    "second": Column(0, 59, "{} * * * *", 0, 59),
    "minute": Column(0, 59, "{} * * * *", 0, 59),
    "hour": Column(0, 23, "0 {} * * *", 1, 23),
    "day of month": Column(1, 31, "0 0 {} * *", 2, 28),
    "month": Column(1, 12, "0 0 1 {} *", 3, 12),
    "day of week": Column(0, 6, "0 0 * * {}", 4, 6),
    "year": Column(FIRST_YEAR, LAST_YEAR, "0 0 1 1 * 0 {}", 6, LAST_YEAR),
}


class FieldError(ValueError):
    """An invalid column text, with the column's name and an optional suggested correction."""

    def __init__(self, column: str, message: str, hint: str | None = None) -> None:
        super().__init__(message)
        self.column = column
        self.hint = hint


class FieldValues(Struct, frozen=True):
    """The values that a column allows.

    ``mask`` has bit v set for each plain value v (years: bit v - 1970; Sunday is 0). ``star``: the text starts with
    ``*``. The other fields apply to day columns. ``last`` holds the n of each ``L-n`` (0 for ``L``). ``nearest`` holds
    the n of each ``nW`` (0 for ``LW``). ``nth`` holds (weekday, n) for each ``d#n`` (n is 0 for ``Ld``).
    """

    mask: int
    star: bool
    last: tuple[int, ...] = ()
    nearest: tuple[int, ...] = ()
    nth: tuple[tuple[int, int], ...] = ()


_VALUE = r"(?:[0-9]{1,9}|[a-z]{3})"
_PLAIN = re.compile(rf"(?:\*|(?P<low>{_VALUE})(?:-(?P<high>{_VALUE}))?)(?:/(?P<step>[0-9]{{1,9}}))?", re.ASCII)
_HASH = re.compile(rf"h(?:\((?P<low>{_VALUE})-(?P<high>{_VALUE})\))?(?:/(?P<step>[0-9]{{1,9}}))?", re.ASCII)
_TILDE = rf"(?P<low>{_VALUE})?~(?P<high>{_VALUE})?(?:/(?P<step>[0-9]{{1,9}}))?"
_LAST_OFFSET = re.compile(r"l(?:-(?P<offset>[0-9]{1,2}))?", re.ASCII)
_NEAREST = re.compile(r"(?P<day>[0-9]{1,2}|l)w", re.ASCII)
_NTH = re.compile(rf"(?P<day>{_VALUE})#(?P<nth>[0-9]{{1,2}})", re.ASCII)
_LAST_DAY = re.compile(rf"l(?P<day>{_VALUE})", re.ASCII)
_QUARTZ_LAST = re.compile(rf"(?P<day>{_VALUE})l", re.ASCII)


def shorten(text: str) -> str:
    """Return the start of a long text on one line, for a message."""
    return " ".join(text[:60].split()) + ("..." if len(text) > 60 else "")


@lru_cache(maxsize=4096)
def parse_field(column: ColumnName, text: str) -> FieldValues:
    """Parse a column in which ``H`` is already resolved. Raise FieldError if it is invalid."""
    lowered = text.lower()
    if not text.isascii():
        code = next(ord(character) for character in text if not character.isascii())
        hint = f"replace U+{code:04X}: write the digits 0-9 and plain letters and signs"
        raise FieldError(column, f"{text!r} has characters outside ASCII", hint)
    if lowered == "?" and column in ("day of month", "day of week"):
        lowered = "*"
    plain: list[str] = []
    last: set[int] = set()
    nearest: set[int] = set()
    nth: set[tuple[int, int]] = set()
    for item, written in zip(lowered.split(","), text.split(","), strict=True):
        if column == "day of month" and (found := _LAST_OFFSET.fullmatch(item)):
            last.add(_parse_last_offset(item, found["offset"]))
        elif column == "day of month" and (found := _NEAREST.fullmatch(item)):
            nearest.add(0 if found["day"] == "l" else _parse_value(column, found["day"]))
        elif column == "day of week" and (found := _NTH.fullmatch(item)):
            nth.add((_parse_value(column, found["day"]), _check_nth(item, int(found["nth"]))))
        elif column == "day of week" and (found := _LAST_DAY.fullmatch(item)):
            nth.add((_parse_value(column, found["day"]), 0))
        else:
            plain.append(_normalise_item(column, item, written, text))
    mask = _expand(column, ",".join(plain)) if plain else 0
    return FieldValues(mask, lowered.startswith("*"), tuple(sorted(last)), tuple(sorted(nearest)), tuple(sorted(nth)))


def resolve_hash(column: ColumnName, text: str, job_name: str) -> str:
    """Replace each ``H`` or ``a~b`` in a column by values derived from the job name. Raise FieldError if malformed.

    The values come from SHA-256 of the column name and the job name. All nodes get the same result, and a job's minute
    and hour are independent. The day of month defaults to the range 1-28, so that no month is skipped.
    """
    if "h" not in text and "H" not in text and "~" not in text:
        return text
    return ",".join(_resolve_item(column, item, job_name) for item in text.split(","))


def list_values(column: ColumnName, field: FieldValues) -> list[int]:
    """Return the plain values of a field in ascending order."""
    base = FIRST_YEAR if column == "year" else 0
    return [base + bit for bit in range(field.mask.bit_length()) if field.mask >> bit & 1]


def _parse_hash(column: ColumnName, item: str) -> tuple[int, int, str | None]:
    """Return the lowest value, the highest value and the step of ``H`` or of cronie's ``a~b``."""
    if column == "year":
        raise FieldError(column, f"{item!r}: a year cannot be hashed", "write the years, or *")
    is_tilde = "~" in item
    found = re.fullmatch(_TILDE if is_tilde else _HASH, item.lower())
    if found is None:
        forms = "~, a~b, ~/n and a~b/n" if is_tilde else "H, H(a-b), H/n and H(a-b)/n"
        raise FieldError(column, f"{item!r} is not a hash", f"the forms are {forms}")
    bounds = COLUMN_BOUNDS[column]
    low = bounds.low if found["low"] is None else _parse_value(column, found["low"])
    high = max(low, bounds.hash_high) if found["high"] is None else _parse_value(column, found["high"])
    if is_tilde and column == "day of week" and _ends_on_late_sunday(found, low, high):
        high = 7
    if low > high:
        swapped = f"{found['high']}~{found['low']}" if is_tilde else f"H({found['high']}-{found['low']})"
        raise FieldError(column, f"{item!r}: the range runs backwards", f"write {swapped}")
    return low, high, found["step"]


def _ends_on_late_sunday(written: re.Match[str], low: int, high: int) -> bool:
    """Return True for a range of weekdays such as ``fri-sun`` or ``0-7``, whose Sunday is day 7 and not day 0."""
    if high != 0:
        return False
    return low > 0 or (written["high"] == "7" and written["low"] != "7")


def _resolve_item(column: ColumnName, item: str, job_name: str) -> str:
    if not item.lower().startswith("h") and "~" not in item:
        return item
    low, high, step_text = _parse_hash(column, item)
    size = high - low + 1
    digest = int.from_bytes(
        hashlib.sha256(f"{column}\0{job_name}".encode("utf-8", "surrogatepass")).digest()[:8], "big"
    )
    if step_text is None:
        return str(low + digest % size)
    step = int(step_text)
    if step == 0:
        raise FieldError(column, f"{item!r}: a step of zero never advances", "H alone is one value")
    start = low + digest % min(step, size)
    return f"{start}-{high}/{step}" if start + step <= high else str(start)


def _parse_last_offset(item: str, offset: str | None) -> int:
    if offset is not None and not 1 <= int(offset) <= 30:
        raise FieldError(
            "day of month", f"{item.upper()!r}: the offset from the last day must be 1 to 30", "L alone is the last day"
        )
    return int(offset or 0)


def _check_nth(item: str, number: int) -> int:
    if not 1 <= number <= 5:
        raise FieldError("day of week", f"{item!r}: a weekday occurs at most five times in a month", "write #1 to #5")
    return number


def _parse_value(column: ColumnName, token: str) -> int:
    """Return the value of a single number or name, such as ``5`` or ``fri``."""
    mask = _expand(column, token)
    return mask.bit_length() - 1 + (FIRST_YEAR if column == "year" else 0)


def _normalise_item(column: ColumnName, item: str, written: str, whole: str) -> str:
    """Validate a list item and rewrite it into a form that croniter parses correctly."""
    found = _PLAIN.fullmatch(item)
    if found is None:
        raise _explain_bad_item(column, item, written, whole)
    low_text, high_text, step_text = found["low"], found["high"], found["step"]
    if step_text is not None and int(step_text) == 0:
        raise FieldError(column, f"{item!r}: a step of zero never advances", "write a step of 1 or more")
    if low_text is None:
        return item
    low = _parse_value(column, low_text)
    if high_text is None:
        if column == "day of week" and step_text is not None and low_text == "7":
            raise FieldError(
                column, f"{item!r} could start at either end of the week", f"write 0/{step_text}, or 7 alone"
            )
        return item
    high = _parse_value(column, high_text)
    if column == "day of week" and low_text == "7" and high != 0:
        raise FieldError(column, f"{item!r} runs backwards", f"write 0-{high}")
    if column == "day of week" and _ends_on_late_sunday(found, low, high):
        return ",".join(str(day % 7) for day in range(low, 8, int(step_text or 1)))
    if low == high:
        return low_text
    if low > high:
        bounds = COLUMN_BOUNDS[column]
        hint = f"write {low}-{bounds.high},{bounds.low}-{high} if it should wrap around, otherwise {high}-{low}"
        raise FieldError(column, f"{item!r} runs backwards", hint)
    return item


def _explain_bad_item(column: ColumnName, item: str, written: str, whole: str) -> FieldError:
    if item == "":
        return FieldError(column, f"{whole!r} has an empty list item", "remove the extra comma")
    if re.fullmatch(r"r(?:\(.*\))?(?:/[0-9]+)?", item):
        hint = f"write H{item[1:]}, which is drawn from the job's name, the same everywhere"
        return FieldError(column, f"{written!r}: a random value would differ between restarts and nodes", hint)
    if column == "day of week":
        if found := _QUARTZ_LAST.fullmatch(item):
            return FieldError(column, f"{written!r} is the Quartz spelling", _suggest_last_weekday(found["day"]))
        if item == "l":
            return FieldError(column, f"{written!r} needs a weekday", "L5 is the last Friday, 6 is every Saturday")
        if item.endswith("w"):
            return FieldError(column, f"{written!r} belongs in the day of month column", "1-5 is every weekday")
    if column == "day of month" and re.fullmatch(r"w[0-9]{1,2}", item):
        return FieldError(column, f"{written!r} has the W on the wrong side", f"write {item[1:]}W")
    if column not in ("day of month", "day of week") and (item == "l" or item.endswith("w")):
        return FieldError(column, f"{written!r} belongs in a day column")
    if "?" in item:
        return FieldError(column, f"{written!r}: ? must stand alone in a day column", "write *")
    if item.startswith("-"):
        return FieldError(column, f"{written!r}: numbers must not be negative", "remove the minus")
    if step := re.fullmatch(r"(?:/|\*\\?)([0-9]+)", item):
        return FieldError(column, f"{written!r} is not a step", f"write */{step[1]}")
    return FieldError(column, f"{written!r} is not a value, range, list or step", _suggest_values(column))


def _suggest_last_weekday(day: str) -> str:
    """Quartz counts the weekdays from Sunday as 1. Other schedulers have its spelling, but count as cron does."""
    if not day.isdigit() or not 1 <= int(day) <= 7:
        return f"write L{day}"
    in_quartz, in_cron = WEEKDAYS[int(day) - 1], WEEKDAYS[int(day) % 7]
    return f"write L{int(day) - 1} for the last {in_quartz}, as in Quartz, or L{day} for the last {in_cron}"


def _suggest_values(column: ColumnName) -> str:
    bounds = COLUMN_BOUNDS[column]
    if column == "month":
        return "the values are 1-12 or jan-dec"
    if column == "day of week":
        return "the values are 0-7 (0 and 7 are Sunday) or sun-sat"
    return f"the values are {bounds.low}-{bounds.high}"


@lru_cache(maxsize=4096)
def _expand(column: ColumnName, text: str) -> int:
    """Expand ``text`` to a bit mask."""
    bounds = COLUMN_BOUNDS[column]
    try:
        values = croniter.expand(bounds.template.format(text))[0][bounds.index]
    except CroniterError:
        raise FieldError(column, f"{text!r} is outside {bounds.low}-{bounds.high}", _suggest_values(column)) from None
    base = FIRST_YEAR if column == "year" else 0
    if "*" in values:
        values = range(bounds.low, bounds.high + 1)
    return sum(1 << (value - base) for value in set(values))
