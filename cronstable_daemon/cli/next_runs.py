"""Lists the next occurrences of an expression or a job, for the command in ``remote/next_runs.py``."""

import json
import math
import re
from collections.abc import Callable
from datetime import UTC, tzinfo
from itertools import islice, takewhile

import click
from msgspec import Struct
from msgspec.structs import replace

from cronstable.cron.clock_changes import LATEST
from cronstable.cron.describe import describe
from cronstable.cron.expression import Schedule, ScheduleError
from cronstable.cron.lengths import parse_seconds
from cronstable.cron.lint import get_zone_name
from cronstable_daemon.cli.fires import Fire, localize_times, print_fires
from cronstable_daemon.cli.job_names import suggest_job
from cronstable_daemon.cli.required_config import list_time_gaps, refuse_gaps, require_config
from cronstable_daemon.cli.schedule_tools import (
    check_quoting,
    describe_job_schedule,
    describe_waits,
    format_error,
    format_rfc3339,
    iterate_times,
    parse_argument,
    parse_start,
    read_clock,
    read_iso,
    warn_of_unnamed_hash,
)
from cronstable_daemon.http_api.maintenance import find_postponement


class Preview(Struct, frozen=True):
    """The heading and occurrences to print. ``resolved`` is the schedule on one line."""

    title: str
    fires: list[Fire]
    resolved: str


class OccurrenceQuery(Struct, frozen=True):
    """A request for at most ``count`` occurrences.

    ``after`` defaults to now, and ``display_zone`` to the schedule's zone. ``until`` is a length or a time.
    """

    count: int
    after: str | None
    until: str | None
    display_zone: tzinfo | None

    def find_period(self, now: float, zone: tzinfo | None) -> tuple[int, int | None]:
        """Return the Unix time after which the period begins, and its last one. A time as typed is in ``zone``."""
        after = int(now) if self.after is None else parse_start(self.after, zone)
        if self.until is None:
            return after, None
        if (moment := read_iso(self.until)) is not None:
            return after, int(moment.replace(tzinfo=moment.tzinfo or zone).timestamp())
        seconds = parse_seconds(self.until)
        if seconds is None or not 0 < seconds < math.inf:
            raise click.ClickException(f"--until: {self.until!r} is not a length or a time (hint: 1h)")
        return after, min(after + int(seconds), LATEST)


type JobLookup = Callable[[str, OccurrenceQuery, str], Preview]
"""Previews the job with the given name. The last argument ends the message if no job has a similar name."""


def show_next(
    context: click.Context, what: tuple[str, ...], look_up: JobLookup | None, query: OccurrenceQuery, *, as_json: bool
) -> None:
    """Print the occurrences of the schedule ``what``, or else of the job that ``look_up`` finds by that name."""
    check_quoting(what, "next")
    text = " ".join(what)
    try:
        schedule = parse_argument(text, "", query.display_zone or UTC)
    except ScheduleError as error:
        if look_up is None:
            raise click.ClickException(format_error(error)) from None
        is_a_word = re.fullmatch(r"[\w-]+", text) is not None and error.hint is None
        preview = look_up(text, query, "" if is_a_word else f", and as an expression: {format_error(error)}")
    else:
        warn_of_unnamed_hash(schedule, "")
        preview = _preview_schedule(context, schedule, f"{schedule.text}: {describe(schedule)}", query)
    if query.until is not None and len(preview.fires) == query.count:
        click.echo(f"note: the list stops at {query.count}, and the period may have more; -n lists more", err=True)
    if as_json:
        click.echo(json.dumps([format_rfc3339(fire.t) for fire in preview.fires]))
        return
    click.echo(preview.title)
    print_fires(preview.fires, preview.resolved)


def _preview_schedule(context: click.Context, schedule: Schedule, title: str, query: OccurrenceQuery) -> Preview:
    after, until = query.find_period(read_clock(context), schedule.zone)
    times = takewhile(lambda at: until is None or at <= until, iterate_times(schedule, after))
    fires = localize_times(schedule, query.display_zone or schedule.zone, islice(times, query.count))
    return Preview(f"{title} ({get_zone_name(schedule)})", fires, schedule.resolved)


def preview_from_config(
    context: click.Context, path: str, name: str, query: OccurrenceQuery, parse_error: str
) -> Preview:
    """Preview the job ``name`` of the configuration at ``path``."""
    config = require_config(path, offline=True)
    refuse_gaps(path, list_time_gaps(config, [name]))
    job = next((job for job in config.jobs if job.name == name), None)
    if job is None:
        hint = suggest_job(name, (job.name for job in config.jobs)) or parse_error
        raise click.ClickException(f"{path} has no job {name!r}{hint}")
    title = f"{name}: {job.schedule.text}: {describe_job_schedule(config, job)}"
    preview = _preview_schedule(context, job.schedule, title, query)
    waits = "".join(f", then waits for {words}" for words in describe_waits(config.rules.scopes.get(name, ())))
    fires = [replace(fire, postponed=find_postponement(job, fire.t)) for fire in preview.fires]
    return Preview(preview.title + waits, fires, preview.resolved)
