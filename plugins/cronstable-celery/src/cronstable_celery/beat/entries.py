"""Converts an entry of ``beat_schedule`` to a job."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final

from cronstable.api import is_printable
from cronstable_celery.beat.schedules import Inexpressible, convert_schedule
from cronstable_celery.settings import RETRY_OPTIONS, check_task

_KEYS: Final = frozenset({"task", "schedule", "args", "kwargs", "options", "relative", "name"})


def convert_entry(name: object, entry: object, app: str, zone: str | None) -> tuple[dict[str, Any], list[str]]:
    """Return the job and notes on how it differs from the entry, or raise ``Inexpressible``."""
    if not (isinstance(name, str) and name.strip() and is_printable(name)):
        raise Inexpressible("its name must be one line of text")
    if not (isinstance(entry, Mapping) and "task" in entry and "schedule" in entry):
        raise Inexpressible("it must be a dict with `task` and `schedule`")
    if unknown := entry.keys() - _KEYS:
        raise Inexpressible(f"the key `{min(map(str, unknown))}` has no equivalent")
    timing = convert_schedule(entry["schedule"], zone)
    args, kwargs, options = entry.get("args") or (), entry.get("kwargs") or {}, entry.get("options") or {}
    if not (isinstance(args, list | tuple) and isinstance(kwargs, Mapping) and isinstance(options, Mapping)):
        raise Inexpressible("`args` must be a list or tuple, and `kwargs` and `options` must be dicts")
    options = dict(options)
    dropped = [key for key in RETRY_OPTIONS if options.pop(key, None)]
    optional = {"args": args, "kwargs": dict(kwargs), "queue": options.pop("queue", None), "options": options}
    section = {"app": app, "task": entry["task"], **{key: value for key, value in optional.items() if value}}
    if problem := next(check_task(section), None):
        raise Inexpressible(f"{'.'.join(map(str, problem.path))}: {problem.message}")
    notes = [f"`{key}` is dropped, because it can publish a task twice; see `onFailure.retry`" for key in dropped]
    # JSON turns tuples, signatures and enums into plain values.
    return {"name": name, **timing, "celery": json.loads(json.dumps(section))}, notes
