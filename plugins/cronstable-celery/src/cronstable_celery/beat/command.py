"""``cronstable import celery-beat``."""

import logging
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, redirect_stdout
from logging.handlers import BufferingHandler
from typing import Any, Final
from zoneinfo import ZoneInfo

import click
from celery import Celery
from celery.app.backends import by_url
from celery.backends.base import DisabledBackend
from celery.schedules import crontab

from cronstable.api import format_config
from cronstable_celery.beat.entries import DJANGO_KEYS, Beat, convert_entry
from cronstable_celery.beat.schedules import Inexpressible
from cronstable_celery.beat.startup import find_added_headers, run_beat_init
from cronstable_celery.client.apps import load_app
from cronstable_celery.client.errors import Failure, explain
from cronstable_celery.settings import IMPORT_PATH

CLEANUP: Final = "celery.backend_cleanup"
_HEAD: Final = (
    "# Intervals are aligned to the clock in UTC, or to `from`. Celery beat counts them from its own start.\n"
)


@click.command("celery-beat")
@click.argument("module")
def import_beat(module: str) -> int:
    """Print the beat schedule of MODULE as YAML.

    \b
    cronstable import celery-beat shop > jobs.yaml

    MODULE is a Celery app, as for `celery -A`, or a settings module. It is imported, so its code runs, and so do its
    handlers of `beat_init`. Entries that cannot be converted are reported on standard error and make the exit code 1.
    """
    path = module.removeprefix("./").removesuffix(".py").rstrip("/").replace("/", ".")
    if not IMPORT_PATH.fullmatch(path):
        raise click.ClickException("MODULE must be an import path, such as shop.celery:app")
    errors: list[str] = []
    notes: list[str] = []
    try:
        with redirect_stdout(sys.stderr), _collect_signal_errors(errors):
            app = load_app(path)
            beat = Beat(path, _find_zone(app), find_added_headers(), _uses_django_beat(app))
            entries = _list_entries(app, beat, notes, errors)
    except Failure as error:
        raise click.ClickException(str(error)) from None
    jobs = []
    for name, entry in entries.items():
        try:
            job, remarks = convert_entry(name, entry, beat)
        except Inexpressible as error:
            errors.append(f"{name!r} is left out: {error}")
        else:
            # Without `defaults`, the output can be appended to a file that has its own.
            jobs.append({**job, "captureStdout": True})
            notes += (f"{name!r}: {remark}" for remark in remarks)
    for line in (*notes, *errors):
        click.echo(f"{path}: {line}", err=True)
    click.echo((_HEAD + format_config({"jobs": jobs})).encode(), nl=False)
    return 1 if errors else 0


@contextmanager
def _collect_signal_errors(errors: list[str]) -> Iterator[None]:
    """Report failed signal handlers, which Celery only logs. They often call ``add_periodic_task``."""
    logger, handler = logging.getLogger("celery.utils.dispatch.signal"), BufferingHandler(sys.maxsize)
    logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)
    failures = (type(record.exc_info[1]).__name__ for record in handler.buffer if record.exc_info)
    errors += (f"a signal handler raised {name}, so its periodic tasks may be missing" for name in failures)


def _uses_django_beat(app: Celery) -> bool:
    """Detect django-celery-beat. The scheduler setting is not enough, because `--scheduler` can replace it."""
    conf = app.conf
    entries = conf.beat_schedule.values() if isinstance(conf.beat_schedule, Mapping) else ()
    if str(conf.beat_scheduler).startswith("django"):
        return True
    modules = list(sys.modules)
    modules += conf.get("INSTALLED_APPS") or ()
    if "django_celery_beat" in modules:
        return True
    return any(isinstance(entry, Mapping) and entry.keys() & DJANGO_KEYS for entry in entries)


def _list_entries(app: Celery, beat: Beat, notes: list[str], errors: list[str]) -> Mapping[Any, Any]:
    """Return the entries that beat would run, and add what the user should know to ``notes`` and ``errors``."""
    conf = app.conf
    entries = conf.beat_schedule or {}
    if not isinstance(entries, Mapping):
        raise Failure("`beat_schedule` must be a dict")
    entries = run_beat_init(app, entries, notes, errors)
    if not entries:
        notes.append("`beat_schedule` is empty")
    if not str(conf.beat_scheduler).startswith("celery.beat"):
        notes.append(f"entries in the store of {conf.beat_scheduler} are not read")
    elif beat.is_django:
        notes.append("entries in the database of django-celery-beat are not read")
    if not conf.broker_write_url:
        notes.append("no broker is configured; set CELERY_BROKER_URL for the daemon, or replace `app` by `broker`")
    try:
        backend, _ = by_url(app.backend_cls or conf.result_backend, app.loader)
    except Exception as error:  # noqa: BLE001 - each backend has its own errors
        notes.append(f"the result backend cannot be loaded ({explain(error)}), so {CLEANUP} is not added")
        return entries
    if CLEANUP in entries or not conf.result_expires or backend is DisabledBackend or backend.supports_autoexpire:
        return entries
    notes.append(f"{CLEANUP} is added, because beat runs it to delete expired results")
    options = {"expire_seconds" if beat.is_django else "expires": 12 * 3600}
    return {**entries, CLEANUP: {"task": CLEANUP, "schedule": crontab(0, 4), "options": options}}


def _find_zone(app: Celery) -> str | None:
    """Return the name of the app's time zone, or None for local time."""
    if not app.conf.timezone:
        return "UTC" if app.conf.enable_utc else None
    try:
        return ZoneInfo(str(app.conf.timezone)).key
    except KeyError, ValueError, OSError:
        raise Failure(f"the time zone `{app.conf.timezone}` is unknown; use a name such as Europe/Berlin") from None
