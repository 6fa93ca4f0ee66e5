"""Keeps a date on the command line from selecting another date's occurrence.

Commands read a date in the job's present zone, but an occurrence keeps the date of the zone under which it was due.
"""

from datetime import tzinfo
from functools import partial
from typing import Final

import click

from cronstable_daemon.cli.remote.client import NodeClient
from cronstable_daemon.cli.remote.repair.backfill_account import Account
from cronstable_daemon.cli.remote.start_options import choose_occurrence, list_occurrences
from cronstable_daemon.cli.remote.time_of_day import TimeArgument, get_job_zone, parse_moment
from cronstable_daemon.cli.terminal import format_iso_time, sanitize
from cronstable_daemon.http_api.common import ZonedJson

MAX_SHIFT: Final = 26 * 3600
"""The largest difference between two time zones, in seconds."""
MAX_TIMES: Final = 100
"""A job with so many times around a date is not checked. Its date stands for a period, and not for one night."""


def resolve_moment(node: NodeClient, job: str, entry: ZonedJson, moment: TimeArgument, now: float) -> tuple[int, bool]:
    """Check a date, and call ``choose_occurrence`` with the occurrences that a node lists."""
    zone = get_job_zone(entry)
    _check_date(node, job, zone, moment, now)
    return choose_occurrence(job, zone, moment, now, partial(list_occurrences, node, job))


def check_period(node: NodeClient, job: str, zone: tzinfo | None, bounds: tuple[str, str], now: float) -> None:
    """Check the dates of ``--from`` and ``--to``."""
    for text in dict.fromkeys(bounds):
        _check_date(node, job, zone, parse_moment(text), now)


def _check_date(node: NodeClient, job: str, zone: tzinfo | None, moment: TimeArgument, now: float) -> None:
    """Refuse a date that selects only occurrences of other dates."""
    if refusal := explain_other_date(node, job, zone, moment, now):
        raise click.ClickException(refusal)


def explain_other_date(node: NodeClient, job: str, zone: tzinfo | None, moment: TimeArgument, now: float) -> str | None:
    """Return why ``moment`` selects only occurrences of other dates, or None."""
    if moment.day is None:
        return None
    wanted = moment.day.isoformat()
    ((start, end),) = moment.get_spans(now, zone)
    found = Account(node, job, now).try_fetch(start - MAX_SHIFT, end + MAX_SHIFT, MAX_TIMES)
    if len(found) == MAX_TIMES:
        return None
    dates = {at: each.scheduled_date for at, each in found.items() if each.scheduled_date}
    selected = [day for at, day in dates.items() if start <= at < end]
    if not selected or wanted in selected:
        return None
    text = f"{job} had another time zone then, so {wanted} selects the occurrence of {selected[0]}; give a full time"
    if times := [at for at, day in dates.items() if day == wanted]:
        text += f" (its time for {wanted} was {format_iso_time(times[0], zone)})"
    return sanitize(text)
