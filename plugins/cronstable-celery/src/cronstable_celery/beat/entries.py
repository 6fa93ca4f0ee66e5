"""Converts an entry of ``beat_schedule`` to a job."""

import json
from collections.abc import Mapping
from typing import Any, Final

from msgspec import Struct

from cronstable.api import is_printable
from cronstable_celery.beat.schedules import Inexpressible, Lifetime, convert_schedule
from cronstable_celery.settings import RETRY_OPTIONS, check_task

DJANGO_KEYS: Final = frozenset({"enabled", "description", "one_off", "start_time", "expires"})
"""The keys of an entry that only django-celery-beat accepts."""

_DJANGO_OPTIONS: Final = frozenset({"queue", "exchange", "routing_key", "priority", "headers", "expire_seconds"})
_BOOKKEEPING: Final = frozenset({"name", "last_run_at", "total_run_count"})
_KEYS: Final = frozenset({"task", "schedule", "args", "kwargs", "options", "relative"}) | _BOOKKEEPING | DJANGO_KEYS


class Beat(Struct, frozen=True):
    """The beat that runs the entries. ``zone`` is None for local time. It adds ``headers`` to each message."""

    app: str
    zone: str | None
    headers: Mapping[str, Any]
    is_django: bool


def convert_entry(name: object, entry: object, beat: Beat) -> tuple[dict[str, Any], list[str]]:
    """Return the job and notes on how it differs from the entry, or raise ``Inexpressible``."""
    if not (isinstance(name, str) and name.strip() and is_printable(name)):
        raise Inexpressible("its name must be one line of text")
    if not (isinstance(entry, Mapping) and "task" in entry and "schedule" in entry):
        raise Inexpressible("it must be a dict with `task` and `schedule`")
    misplaced = entry.keys() & _DJANGO_OPTIONS if beat.is_django else set()
    notes = [f"`{key}` is dropped, because django-celery-beat reads it only in `options`" for key in sorted(misplaced)]
    if unknown := entry.keys() - _KEYS - misplaced:
        raise Inexpressible(f"the key `{min(map(str, unknown))}` has no equivalent")
    if (enabled := entry.get("enabled", True)) not in (True, False):
        raise Inexpressible("`enabled` must be True or False")
    lifetime = Lifetime(entry.get("start_time"), entry.get("expires"), bool(entry.get("one_off")))
    timing = convert_schedule(entry["schedule"], beat.zone, lifetime)
    args = entry.get("args") or ()
    kwargs = entry.get("kwargs") or {}
    options = entry.get("options") or {}
    if not (isinstance(args, list | tuple) and isinstance(kwargs, Mapping) and isinstance(options, Mapping)):
        raise Inexpressible("`args` must be a list or tuple, and `kwargs` and `options` must be dicts")
    options = _convert_options(name, options, beat, notes)
    optional = {"args": args, "kwargs": dict(kwargs), "queue": options.pop("queue", None), "options": options}
    section = {"app": beat.app, "task": entry["task"], **{key: value for key, value in optional.items() if value}}
    if problem := next(check_task(section), None):
        raise Inexpressible(f"{'.'.join(map(str, problem.path))}: {problem.message}")
    job = {"name": name, **timing, **({} if enabled else {"enabled": False})}
    # JSON turns tuples, signatures and enums into plain values.
    return {**job, "celery": json.loads(json.dumps(section))}, notes


def _convert_options(name: str, given: Mapping[Any, Any], beat: Beat, notes: list[str]) -> dict[Any, Any]:
    """Return the options that reproduce the message that ``beat`` sends, and add each difference to ``notes``."""
    options = {key: value for key, value in given.items() if value is not None}
    dropped = [key for key in RETRY_OPTIONS if options.pop(key, None)]
    notes += (f"`{key}` is dropped, because it can publish a task twice; see `onFailure.retry`" for key in dropped)
    if "expires" in options and "expire_seconds" in options:
        ignored, used = ("expires", "expire_seconds") if beat.is_django else ("expire_seconds", "expires")
        if options.pop(ignored) != options[used]:
            notes.append(f"`{ignored}` is dropped, because the app's scheduler uses `{used}`")
    if beat.is_django:
        ignored_by_django = [key for key in options if key not in _DJANGO_OPTIONS]
        for key in ignored_by_django:
            problem = next(check_task({"options": {key: options[key]}}), None)
            if problem:
                del options[key]
                notes.append(f"`{key}` is dropped, because django-celery-beat ignores it")
            else:
                notes.append(f"`{key}` takes effect in the job, although django-celery-beat ignores it")
    # For django-celery-beat, 0 means no expiry.
    if seconds := options.pop("expire_seconds", None):
        options["expires"] = seconds
    added = {**beat.headers, **({"periodic_task_name": name} if beat.is_django else {})}
    if added and isinstance(headers := options.get("headers", {}), Mapping):
        options["headers"] = {**headers, **added}
    return options
