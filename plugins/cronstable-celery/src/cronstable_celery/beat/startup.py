"""Starts beat in memory, to learn what ``beat_init`` handlers and beat itself add. Nothing is published."""

import inspect
from collections.abc import Mapping
from contextlib import suppress
from types import SimpleNamespace
from typing import Any, Final
from unittest.mock import patch

from celery import Celery, signals
from celery.beat import ScheduleEntry, Scheduler, Service

from cronstable_celery.client.apps import override

_FIELDS: Final = frozenset(inspect.signature(ScheduleEntry).parameters)


class _Entry(ScheduleEntry):  # type: ignore[misc]  # Celery has no type annotations
    """An entry that also keeps the keys of other schedulers."""

    def __init__(self, **keys: Any) -> None:
        self.extra = {key: keys.pop(key) for key in keys.keys() - _FIELDS}
        super().__init__(**keys)


class _Scheduler(Scheduler):  # type: ignore[misc]  # Celery has no type annotations
    """A scheduler without a store or a broker."""

    Entry = _Entry
    producer = None
    lock_key = None  # RedBeat's handler takes no lock without a key.

    def install_default_entries(self, data: object) -> None:
        """Add nothing. The command adds the cleanup task."""


def find_added_headers() -> dict[str, Any]:
    """Return the headers that the beat of the installed Celery adds to each message."""
    with Celery(set_as_current=False, fixups=[]) as app, patch.object(Celery, "send_task") as send:
        scheduler = _Scheduler(app, lazy=True)
        scheduler.apply_async(scheduler.add(name="probe", task="probe", schedule=1), advance=False)
    return dict(send.call_args.kwargs.get("headers") or {})


def run_beat_init(app: Celery, entries: Mapping[Any, Any], notes: list[str], errors: list[str]) -> Mapping[Any, Any]:
    """Call the handlers of ``beat_init``, and return the entries that the scheduler then has."""
    if not signals.beat_init.receivers:
        return entries
    # A handler may change the mapping itself.
    entries, service = dict(entries), Service(app)
    scheduler = service.scheduler = _Scheduler(app, lazy=True)
    for name, entry in entries.items():
        # ``convert_entry`` explains a malformed entry.
        with suppress(Exception):
            scheduler.update_from_dict({name: entry} if entry.keys() >= {"task", "schedule"} else {})
    malformed = {name: entry for name, entry in entries.items() if name not in scheduler.schedule}

    def withhold(app: Celery, name: str, *args: object, **options: object) -> object:
        errors.append(f"a `beat_init` handler publishes {name!r}; write a job with the schedule `@reboot` for it")
        return SimpleNamespace(id=None)

    override(app, task_always_eager=False)
    with patch.object(Celery, "send_task", withhold):
        signals.beat_init.send(sender=service)
    found = {name: _describe(entry) for name, entry in scheduler.schedule.items()} | malformed
    for name, entry in (app.conf.beat_schedule or {}).items():
        if name not in entries and name not in found and isinstance(entry, Mapping):
            notes.append(f"{name!r}: it is disabled, because beat reads `beat_schedule` before `beat_init` adds it")
            found[name] = {**entry, "enabled": False}
    return found


def _describe(entry: object) -> object:
    if not isinstance(entry, ScheduleEntry):
        return entry
    keys = ("task", "schedule", "args", "kwargs", "options")
    return {**{key: getattr(entry, key) for key in keys}, **getattr(entry, "extra", {})}
