"""Parses every form of the key ``schedule``: an expression, named columns, ``every``, ``at``, and lists of them."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import tzinfo
from typing import Final

from cronstable.cron.clock_changes import EARLIEST, LATEST, to_instant
from cronstable.cron.compiled import DayMatch
from cronstable.cron.describe import describe
from cronstable.cron.expression import Schedule, ScheduleError, SchedulePart
from cronstable.cron.fields import WEEKDAYS, FieldError, shorten
from cronstable.cron.interval import Interval
from cronstable.cron.lengths import DAY
from cronstable.cron.moments import DateOrTime, parse_duration, parse_moment

MAX_ITEMS: Final = 100
"""Maximum items of a list."""

COLUMN_KEYS: Final = ("second", "minute", "hour", "dayOfMonth", "month", "dayOfWeek", "year")
_OTHER_KEYS: Final = {
    "every": ("from", "until"),
    "at": (),
    "cron": ("from", "until", "dayMatch"),
    **dict.fromkeys(COLUMN_KEYS, (*COLUMN_KEYS, "from", "until", "dayMatch")),
}
"""The keys that select a form of mapping, each with the keys that may accompany it."""
_KEYS: Final = frozenset({*_OTHER_KEYS, *_OTHER_KEYS["cron"]})
_ALL_DAYS: Final = " (dayMatch: all)"


def parse_schedule(value: object, *, job_name: str, zone: tzinfo) -> Schedule:
    """Parse a value of the key ``schedule``, or raise ScheduleError. ``job_name`` seeds ``H``."""
    if isinstance(value, str):
        return Schedule.parse(value, job_name=job_name, zone=zone)
    try:
        if isinstance(value, Mapping):
            return _parse_mapping(value, job_name, zone)
        if isinstance(value, Sequence):
            return _parse_list(value, job_name, zone)
        raise FieldError("", "must be text, a mapping or a list")
    except FieldError as error:
        message = f"job {job_name!r}: {error}" if job_name else str(error)
        path = (error.column,) if error.column else ()
        raise ScheduleError(message, expression="", field=error.column, hint=error.hint, path=path) from None


def parse_schedule_text(text: str, *, job_name: str, zone: tzinfo, day_match: DayMatch = "any") -> Schedule:
    """Parse a schedule in the one-line form of ``Schedule.text``, without ``except``. Raise ScheduleError."""
    if not re.search(r"^\s*(every|at) |;| (from|until) ", text):
        return Schedule.parse(text, job_name=job_name, zone=zone, day_match=day_match)
    items: list[dict[str, str]] = []
    for item in text.split(";"):
        words = item.removesuffix(_ALL_DAYS).split()
        keys = {}
        while len(words) > 2 and words[-2] in ("from", "until") and words[-2] not in keys:
            keys[words[-2]] = words[-1]
            del words[-2:]
        if len(words) == 2 and words[0] in ("every", "at"):
            items.append({words[0]: words[1], **keys})
        else:
            items.append(
                {"cron": " ".join(words), "dayMatch": "all" if item.endswith(_ALL_DAYS) else day_match, **keys}
            )
    return parse_schedule(items, job_name=job_name, zone=zone)


def _parse_list(values: Sequence[object], job_name: str, zone: tzinfo) -> Schedule:
    if not values:
        raise FieldError("", "the list is empty", 'for a job that is only started by hand, write `schedule: "@manual"`')
    if len(values) > MAX_ITEMS:
        hint = "combine times in one expression such as `0 6,15 * * *`, or divide them among several jobs"
        raise FieldError("", f"the list has too many items: the limit is {MAX_ITEMS}", hint)
    items = list(dict.fromkeys(_parse_item(i, value, job_name, zone) for i, value in enumerate(values)))
    if len(items) == 1:
        return items[0]
    if any(item.manual for item in items):
        raise FieldError("", "@manual cannot have other items beside it", "remove it: any job can be started by hand")
    notes = ["" if item.day_match == "any" else _ALL_DAYS for item in items]
    return Schedule(
        text="; ".join(item.text + note for item, note in zip(items, notes, strict=True)),
        zone=zone,
        reboot=any(item.reboot for item in items),
        resolved="; ".join(item.resolved + note for item, note in zip(items, notes, strict=True)),
        terms=tuple(
            term for item in items if item.timed for term in item.terms or (SchedulePart(item, describe(item)),)
        ),
    )


def _parse_item(i: int, value: object, job_name: str, zone: tzinfo) -> Schedule:
    if not isinstance(value, str | Mapping):
        raise FieldError("", "each item of the list must be text or a mapping")
    try:
        return parse_schedule(value, job_name=job_name, zone=zone)
    except ScheduleError as error:
        error.path = (i, *error.path)
        if isinstance(value, str) and error.field == "columns" and error.hint is None:
            error.hint = "inside [ ], put each expression in quotes, because a comma ends an item"
        raise


def _parse_mapping(keys: Mapping[str, object], job_name: str, zone: tzinfo) -> Schedule:
    form = next((key for key in _OTHER_KEYS if key in keys), None)
    for key in keys:
        _check_key(key, form)
    if form == "at":
        at = parse_moment("at", str(keys["at"]), zone)
        times, words = Interval(DAY, at.first, zone, at.wall), f"once {at.describe('at', 'at the start of')}"
        return _wrap(f"at {at.text}", zone, SchedulePart(times, words, at.first, at.first, f"at: {at.text}"))
    start, end = _parse_limits(keys, zone)
    limits = "".join(f" {key} {each.text}" for key, each in (("from", start), ("until", end)) if each is not None)
    if form == "every":
        text, words, interval = _parse_interval(str(keys["every"]), start, zone)
        return _wrap(f"every {text}{limits}", zone, _limit(interval, words, start, end))
    line = _parse_expression(keys, job_name, zone)
    if not limits:
        return line
    if not line.timed:
        raise FieldError("cron", f"{line.text} has no times to limit", "remove `from` and `until`")
    terms = (_limit(line, describe(line), start, end),)
    return replace(line, text=line.text + limits, resolved=line.resolved + limits, terms=terms)


def _check_key(key: str, form: str | None) -> None:
    """Raise FieldError unless ``key`` is allowed beside ``form``, the key that selects the form of the mapping."""
    if key not in _KEYS:
        raise FieldError("", f"unknown key `{shorten(key)}`", "use `every`, `at` or `cron`, with `from` and `until`")
    if form is None and key != "dayMatch":
        raise FieldError(key, f"`{key}` does not say when the job is due", "add `every` or `cron`")
    if form is None or key == form or key in _OTHER_KEYS[form]:
        return
    if key not in _OTHER_KEYS:
        hint = "remove it"
    elif form == "every" and key in (*COLUMN_KEYS, "at"):
        hint = "set the day and the time with `from`, as in `{every: 2w, from: 2027-01-08T09:00}`"
    else:
        hint = "for both sets of times, write a list with one item for each"
    raise FieldError(key, f"`{key}` cannot be combined with `{form}`", hint)


def _parse_limits(keys: Mapping[str, object], zone: tzinfo) -> tuple[DateOrTime | None, DateOrTime | None]:
    """Parse ``from`` and ``until``."""
    start, end = (parse_moment(key, str(keys[key]), zone) if key in keys else None for key in ("from", "until"))
    if start is not None and end is not None and end.last < start.first:
        raise FieldError("until", f"`until: {end.text}` is before `from: {start.text}`", "swap them, or correct one")
    return start, end


def _parse_expression(keys: Mapping[str, object], job_name: str, zone: tzinfo) -> Schedule:
    """Parse ``cron`` or the named columns, with ``dayMatch``."""
    expression = str(keys["cron"]) if "cron" in keys else _join_columns(keys)
    day_match: DayMatch = "all" if keys.get("dayMatch") == "all" else "any"
    try:
        return Schedule.parse(expression, job_name=job_name, zone=zone, day_match=day_match)
    except ScheduleError as error:
        error.path = tuple(key for key in ("cron", error.field) if key in keys)
        raise


def _wrap(text: str, zone: tzinfo, term: SchedulePart) -> Schedule:
    return Schedule(text, zone, resolved=text, terms=(term,))


def _parse_interval(text: str, start: DateOrTime | None, zone: tzinfo) -> tuple[str, str, Interval]:
    """Return the interval's text without spaces, its description, and its times."""
    duration = parse_duration(text)
    words = f"every {duration.words}"
    if not duration.is_local:
        return duration.text, words, Interval(duration.seconds, 0 if start is None else start.first, zone)
    origin, wall = (to_instant(0, zone), 0) if start is None else (start.first, start.wall)
    if duration.seconds % (7 * DAY) == 0:
        words += f" on {WEEKDAYS[(wall // DAY + 4) % 7]}"
    words += f" at {wall // 3600 % 24:02}:{wall // 60 % 60:02}" + (f":{wall % 60:02}" if wall % 60 else "")
    return duration.text, words, Interval(duration.seconds, origin, zone, wall)


def _limit(times: Schedule | Interval, words: str, start: DateOrTime | None, end: DateOrTime | None) -> SchedulePart:
    if start is not None:
        words += f", {start.describe('from', 'from')}"
    if end is not None:
        words += f"{',' if start is None else ''} {end.describe('until', 'through')}"
    first = EARLIEST if start is None else start.first
    if end is None:
        return SchedulePart(times, words, first)
    return SchedulePart(times, words, first, min(end.last, LATEST), f"until: {end.text}")


def _join_columns(keys: Mapping[str, object]) -> str:
    """Join named columns into an expression of 5, 6 (with year) or 7 (with second and year) columns."""
    columns = [str(keys.get(key, "*")) for key in COLUMN_KEYS]
    for key, text in zip(COLUMN_KEYS, columns, strict=True):
        if len(text.split()) != 1:
            raise FieldError(key, "must be exactly one cron column")
        if text == "~":
            raise FieldError(key, "`~` may be YAML's null or a derived value", 'write "*" or H')
    return " ".join(columns if "second" in keys else columns[1:] if "year" in keys else columns[1:6])
