"""Says when YAML jobs do not follow the host's time zone, although their author may expect it."""

import re
from collections.abc import Collection, Mapping, Sequence
from datetime import UTC
from functools import cache
from typing import Final

from cronstable.config.jobs import JobCollector
from cronstable.config.problems import MachineProblem
from cronstable.config.zones import find_local_zone, find_unknown_tz, list_offsets
from cronstable.cron.compiled import CompiledLine
from cronstable.cron.expression import Schedule
from cronstable.model.finding import Severity
from cronstable.model.job import Job

HOST_ZONE: Final = "the host's time zone"
_ELAPSED_TIME: Final = re.compile(r"every (\d+[smh] ?)+")


def check_host_zone(job_set: JobCollector, jobs: Sequence[Job], environ: Mapping[str, str]) -> None:
    """Report one advisory at the first job that needs it. A job that sets ``timezone`` or ``utc: true`` needs none."""
    unknown, zone = find_unknown_tz(environ), find_local_zone(environ)
    offsets = list_offsets(zone)
    if unknown is None and offsets == {0}:
        return

    def report(job: Job, message: str, hint: str) -> None:
        problem = MachineProblem(("timezone",), message, Severity.ADVISORY, hint=hint, subject=HOST_ZONE)
        job_set.report_at(job.name, problem, "cronstable")

    for job in jobs:
        if job.options.timezone is not None or not job.schedule.timed:
            continue
        if job.options.utc and any(layer.has(("utc",)) for layer in job_set.list_layers(job.name)):
            continue
        if unknown is not None:
            message = f"TZ={unknown} is not an IANA time zone, so this job runs in {job.schedule.zone}"
            report(job, message, "set `timezone` under `sharedDefaults` to a name such as Europe/Berlin, or UTC")
            return
        if job.options.utc and differs_in_zone(job.schedule, offsets):
            message = f"jobs without `timezone` run in UTC, not in {HOST_ZONE} ({zone})"
            own = "`utc: false`" if str(zone) == "localtime" else f"`timezone: {zone}`"
            report(job, message, f"write {own} under `sharedDefaults`; `timezone: UTC` keeps the times")
            return


def differs_in_zone(schedule: Schedule, offsets: Collection[int]) -> bool:
    """Return False if the schedule has the same times in UTC and in a zone with these offsets."""
    if schedule.calendars:
        return True
    if schedule.terms:
        return not _ELAPSED_TIME.fullmatch(schedule.resolved)
    line = schedule.calendar
    is_hourly = CompiledLine(1, 1, line.hours, line.months, line.years, line.days) == _parse_hourly()
    if not is_hourly:
        return True
    # A schedule that runs in every hour differs only if an offset moves its minutes, as that of India does.
    minutes = {minute for minute in range(60) if line.minutes >> minute & 1}
    for offset in offsets:
        shifted = {(minute + offset // 60) % 60 for minute in minutes}
        if shifted != minutes:
            return True
    return False


@cache
def _parse_hourly() -> CompiledLine:
    """Parse on first use. Parsing imports croniter, which a command that reads no job does not need."""
    return Schedule.parse("0 * * * *", job_name="", zone=UTC).calendar
