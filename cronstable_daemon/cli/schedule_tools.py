"""``cronstable explain``, and the helpers that commands about schedules share."""

import math
import os.path
import re
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from itertools import islice
from zoneinfo import ZoneInfo

import click

from cronstable.cron.clock_changes import UTC_NAMES
from cronstable.cron.compiled import DayMatch
from cronstable.cron.describe import describe
from cronstable.cron.exclusions import Exclusion
from cronstable.cron.expression import Schedule, ScheduleError
from cronstable.cron.forms import parse_schedule, parse_schedule_text
from cronstable.cron.lengths import LENGTH_HINT, parse_seconds
from cronstable.cron.lint import get_zone_name
from cronstable.cron.moments import to_iso
from cronstable.model.admission import RuleScope
from cronstable.model.clock import Clock
from cronstable.model.finding import Severity
from cronstable.model.job import Job, Json
from cronstable.model.policies import ClusterPolicy
from cronstable_daemon.cli.fires import localize_times, print_fires
from cronstable_daemon.cli.job_names import suggest_job
from cronstable_daemon.cli.required_config import list_time_gaps, refuse_gaps, require_config
from cronstable_daemon.cli.terminal import format_iso_time, sanitize, show_json
lazy from cronstable.config import Config
lazy from cronstable.config.document import parse as parse_yaml
lazy from cronstable.system.clock import SystemClock

_EXPLAINED_OCCURRENCES = 5


@click.command("explain")
@click.argument("expression", metavar="EXPRESSION|JOB", nargs=-1, required=True)
@click.option("-c", "--config", metavar="PATH", help="Explain the schedule of JOB in this configuration.")
@click.option("--tz", "zone", metavar="ZONE", default="UTC", show_default=True, help="The zone of the schedule.")
@click.option("--job", "job_name", metavar="NAME", default="", help="The job name that determines the values of H.")
@click.option(
    "--day-match", type=click.Choice(["any", "all"]), default="any", show_default=True, help="Day columns to match."
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
@click.pass_context
def explain_command(
    context: click.Context,
    expression: tuple[str, ...],
    config: str | None,
    zone: str,
    job_name: str,
    day_match: str,
    as_json: bool,
) -> None:
    """Describe EXPRESSION in plain words, point out likely mistakes and list its next occurrences.

    EXPRESSION is anything that the key `schedule` accepts. With -c, the job's own zone and calendars apply.

    \b
    cronstable explain '30 2 * * *' --tz Europe/Berlin
    cronstable explain '{every: 2w, from: 2027-01-08T09:00}'
    cronstable explain payroll -c cronstable.yaml

    Exit code: 0 on success, 1 if the expression or time zone is invalid.
    """
    check_quoting(expression, "explain")
    scopes: Sequence[RuleScope] = ()
    if config is None:
        schedule = parse(" ".join(expression), parse_zone(zone), job_name, day_match)
        words = describe(schedule)
    else:
        job_name = " ".join(expression)
        schedule, words, scopes = _find_job(config, job_name)
    warn_of_unnamed_hash(schedule, job_name)
    now = int(read_clock(context))
    fires = list(islice(iterate_times(schedule, now), _EXPLAINED_OCCURRENCES))
    findings = schedule.findings(now)
    excluded = list(islice(_list_excluded(schedule, now), _EXPLAINED_OCCURRENCES))
    if as_json:
        document: dict[str, Json] = {
            "expression": schedule.text,
            "resolved": schedule.resolved,
            "timezone": get_zone_name(schedule),
            "dayMatch": schedule.day_match,
            "words": words,
            "findings": list(findings),
            "never_fires": schedule.never_fires,
            "uses_seconds": schedule.uses_seconds,
            "next": [format_rfc3339(t) for t in fires],
        }
        if schedule.calendars:
            document["excluded"] = [
                {"at": format_rfc3339(t), "calendar": name, "label": entry.label, "span": str(entry)}
                for t, name, entry in excluded
            ]
        if scopes:
            document["waits_for"] = [*describe_waits(scopes)]
        show_json(document)
        return
    click.echo(f"{schedule.text}\n  {words} ({get_zone_name(schedule)})")
    if schedule.resolved != schedule.text:
        click.echo(f"  the same as {schedule.resolved}" + (f" for the job {job_name!r}" if job_name else ""))
    for words in describe_waits(scopes):
        click.echo(f"  then waits for {words}")
    for finding in findings:
        click.echo(f"  note: {finding}")
    if schedule.timed:
        print_fires(localize_times(schedule, schedule.zone, fires), schedule.resolved)
    for t, name, entry in excluded:
        label = f"{entry.label} ({entry})" if entry.label else entry
        click.echo(sanitize(f"  not at {format_rfc3339(t)}, calendar {name}: {label}"))


def describe_waits(scopes: Iterable[RuleScope]) -> Iterator[str]:
    """Yield what a job can wait for once it is due, such as ``room in the pool database (limit 2)``."""
    for scope in scopes:
        if scope.parents:
            yield sanitize(", ".join(scope.parents))
        if scope.pool is not None:
            limit = "" if scope.limit is None else f" (limit {scope.limit})"
            yield sanitize(f"room in the pool {scope.pool}") + limit


def describe_job_schedule(config: Config, job: Job) -> str:
    """Describe a job's schedule. The configuration decides how often ``@reboot`` runs."""
    elects = config.cluster is not None and config.cluster.elect_leader
    if elects and job.options.cluster_policy is not ClusterPolicy.EVERY_NODE:
        return describe(job.schedule, once_per="job set")
    if config.state is None or config.state.is_default or job.options.at_each_start:
        return describe(job.schedule, once_per="start")
    return describe(job.schedule, once_per="boot")


def _find_job(path: str, name: str) -> tuple[Schedule, str, Sequence[RuleScope]]:
    config = require_config(path, offline=True)
    refuse_gaps(path, list_time_gaps(config, [name]))
    job = next((job for job in config.jobs if job.name == name), None)
    if job is None:
        hint = suggest_job(name, (job.name for job in config.jobs)) or " (hint: to explain an expression, leave out -c)"
        raise click.ClickException(f"{path} has no job {name!r}{hint}")
    return job.schedule, describe_job_schedule(config, job), config.rules.scopes.get(name, ())


def _list_excluded(schedule: Schedule, now: int) -> Iterator[tuple[int, str, Exclusion]]:
    """Yield the first occurrence that each excluded range removes from the next thousand, with its entries."""
    times = iterate_times(schedule.without_calendars, now) if schedule.calendars else iter(())
    seen: set[object] = set()
    for t in islice(times, 1000):
        found = tuple(calendar.find_range(t, schedule.zone) for calendar in schedule.calendars)
        if found not in seen:
            seen.add(found)
            yield from ((t, *each) for each in schedule.find_exclusions(t))


def check_quoting(words: Sequence[str], command: str) -> None:
    """Fail if the shell replaced the stars of an expression with file names. Only warn if the result is valid."""
    if len(words) < 5 or not any(os.path.lexists(word) for word in words):
        return
    message = (
        "the shell seems to have replaced * with file names\n"
        f"hint: quote the expression, as in cronstable {command} '*/5 * * * *'"
    )
    try:
        Schedule.parse(" ".join(words), job_name="", zone=UTC)
    except ScheduleError:
        raise click.ClickException(message) from None
    click.echo(f"note: {message}", err=True)


def warn_of_unnamed_hash(schedule: Schedule, job_name: str) -> None:
    if schedule.is_hashed and not job_name:
        click.echo("note: H draws its values from the job's name, and none was given", err=True)


def parse(text: str, zone: tzinfo, job_name: str, day_match: str) -> Schedule:
    try:
        return parse_argument(text, job_name, zone, "all" if day_match == "all" else "any")
    except ScheduleError as error:
        if error.hint is None and len(text.split()) == 1:
            error.hint = "to explain a job's schedule, add -c CONFIG"
        raise click.ClickException(format_error(error)) from None


def parse_argument(text: str, job_name: str, zone: tzinfo, day_match: DayMatch = "any") -> Schedule:
    """Parse a schedule that is written on one line or as YAML. Raise ScheduleError if it is invalid."""
    text = text.strip().removeprefix("schedule: ")
    if not re.match(r"""[\[{"']|[A-Za-z]+: """, text):
        return parse_schedule_text(text, job_name=job_name, zone=zone, day_match=day_match)

    document = parse_yaml("", f"schedule: {text}" if text[0] in "[{\"'" else f"schedule: {{{text}}}")
    for finding in document.findings:
        if finding.severity is Severity.ERROR:
            raise ScheduleError(f"schedule {text!r}: {finding.message}", expression=text, hint=finding.hint)
    return parse_schedule(document.root and document.root["schedule"], job_name=job_name, zone=zone)


def format_error(error: ScheduleError) -> str:
    return f"{error} (hint: {error.hint})" if error.hint else str(error)


def parse_zone(name: str) -> tzinfo:
    try:
        return timezone(timedelta(0), name) if name in UTC_NAMES else ZoneInfo(name)
    except KeyError, ValueError, OSError:
        # The exception depends on whether the name is unknown, malformed, a directory or unreadable.
        raise click.ClickException(f"unknown timezone {name!r} (hint: a name such as Europe/Berlin or UTC)") from None


def read_iso(text: str) -> datetime | None:
    """Parse a date or time as in the configuration, or in any other form of ISO 8601. Return None if it is neither.

    The time may end in UTC, as the commands print it.
    """
    text = re.sub(r"(?<=:\d\d) UTC$", "Z", text)
    try:
        return datetime.fromisoformat(to_iso(text) or text)
    except ValueError:
        return None


def parse_start(text: str, zone: tzinfo | None) -> int:
    """Convert ``--from`` to Unix time in whole seconds. Without an offset, it is in ``zone``, or else in local time."""
    if (moment := read_iso(text)) is None:
        raise click.ClickException(f"--from: {text!r} is not a time (hint: 2026-01-01T00:00)")
    return math.floor(moment.replace(tzinfo=moment.tzinfo or zone).timestamp())


class Length(click.FloatRange):
    """An option that takes seconds or a length such as 1h30m, within a range."""

    name = "length"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Return the seconds."""
        if (seconds := parse_seconds(str(value))) is None or not math.isfinite(seconds):
            self.fail(f"{value!r} is not a length; {LENGTH_HINT}", param, ctx)
        return float(super().convert(seconds, param, ctx))


def read_clock(context: click.Context) -> float:
    """Return the Unix time from the clock in ``context.obj``, or else from the system clock."""
    clock: Clock | None = context.obj
    if clock is None:
        clock = SystemClock()
    return clock.now().wall


def iterate_times(schedule: Schedule, after: int) -> Iterator[int]:
    t = schedule.next_after(after)
    while t is not None:
        yield t
        t = schedule.next_after(t)


def format_rfc3339(t: int) -> str:
    return format_iso_time(t)
