"""Turns a crontab into jobs that have cron's time zone and working directory.

Without ``LIKE_CRON``, a job differs from that of ``LIKE_CRON=0`` only where its times do. So the other jobs keep the
digests and the versions that release 2.10 has stored. ``LIKE_CRON=1`` writes the zone and the home into all.
"""

import os.path
import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from datetime import tzinfo
from functools import cached_property

from cronstable.config.crontabs.programs import check_program
from cronstable.config.crontabs.reader import (
    AT_EACH_START,
    CAPTURE_STDOUT,
    LIKE_CRON,
    SWITCH_ON,
    CronLine,
    CrontabReader,
)
from cronstable.config.job_options import JobSettings
from cronstable.config.jobs import JobCollector
from cronstable.config.problems import MachineProblem, note_skipped_check
from cronstable.config.validation.alerts import has_recipient
from cronstable.config.validation.host_zone import HOST_ZONE, differs_in_zone
from cronstable.config.zones import LOCALTIME, find_local_zone, find_unknown_tz, list_offsets
from cronstable.cron.expression import Schedule, ScheduleError
from cronstable.model.finding import Problem, Severity
from cronstable.model.job import Job, Json
from cronstable.system.share_reads import check_in_time


class CrontabJobs:
    """Builds the jobs of one user crontab, each named ``<file name>:<line>`` unless a comment names it."""

    def __init__(self, file: str, text: str, job_set: JobCollector) -> None:
        self._file = file
        self._text = text
        self._job_set = job_set
        self._options = job_set.options
        self._findings = job_set.findings
        self._now = job_set.now
        self._shared = job_set.shared
        self._advised: set[str] = set()

    def __iter__(self) -> Iterator[Job]:
        reader = CrontabReader(
            self._report,
            path=self._options.environ.get("PATH"),
            offline=self._findings.offline,
            report_skipped=self._report_skipped,
        )
        lines = list(reader.parse(self._text))
        like_cron = self._parse_switch(reader, LIKE_CRON)
        at_each_start = bool(self._parse_switch(reader, AT_EACH_START))
        captures = self._parse_switch(reader, CAPTURE_STDOUT)
        settings, local, context = None, None, None
        for line in lines:
            is_each_start = at_each_start and line.when.lower() == "@reboot"
            own = (line.variables, line.zone, line.shell, line.mailto, is_each_start)
            if own != context or settings is None:
                settings, context = self._prepare(line, like_cron, at_each_start=is_each_start, captures=captures), own
                local = self._move_to_host_zone(settings) if like_cron is None else None
            name = line.name or f"{os.path.basename(self._file)}:{line.number}"
            when = line.when if like_cron is False else line.delayed
            try:
                schedule = Schedule.parse(when, job_name=name, zone=settings.zone)
            except ScheduleError as error:
                self._report(line.number, str(error), error.hint, Severity.ERROR)
                continue
            options = settings.options
            if local is not None and schedule.timed and differs_in_zone(schedule, self._host_offsets):
                schedule, options = Schedule.parse(when, job_name=name, zone=local.zone), local.options
            job = Job(name, line.command, schedule, options, f"{self._file}:{line.number}")
            self._check_job(line, job)
            self._job_set.note_unrunnable(job, settings.problems)
            yield job

    def _parse_switch(self, reader: CrontabReader, name: str) -> bool | None:
        """Return a switch of the file, or else of the daemon's environment. None means that it is not set."""
        number, value = reader.switches.get(name) or (0, self._options.environ.get(name, ""))
        is_on = value.lower() in SWITCH_ON
        if not is_on and value.lower() not in ("", "0", "false", "no", "off"):
            self._report(number, f"`{name}` must be 1 or 0", None, Severity.ERROR)
        return is_on if value else None

    def _prepare(
        self, line: CronLine, like_cron: bool | None, *, at_each_start: bool, captures: bool | None
    ) -> JobSettings:
        keys: dict[str, Json] = {
            "environment": [{"key": key, "value": value} for key, value in line.variables.items()],
            "failsWhen": {"producesStderr": False},
        }
        if line.zone is not None:
            keys["timezone"] = line.zone
        if like_cron:
            keys["utc"] = False
        if at_each_start:
            keys["atEachStart"] = True
        if captures is not None:
            keys["captureStdout"] = captures
        if line.shell is not None:
            keys["shell"] = line.shell
        home = line.variables.get("HOME")
        has_no_directory = not home and "workingDirectory" not in self._shared.merged
        starts_in_own_home = like_cron and has_no_directory
        if starts_in_own_home and self._shared.merged.get("user") is not None:
            keys["workingDirectory"] = "~"
        elif starts_in_own_home:
            home = self._options.environ.get("HOME") or os.path.expanduser("~")
        if home and check_in_time(_can_enter, home):
            keys["workingDirectory"] = home
        elif home:
            message = f"HOME ({home}) is not a usable directory, so jobs start in the daemon's working directory"
            self._advise_once(line, message, "create it and reload, or correct HOME", f"the directory {home}")
        with_alert = self._prepare_with_mailto(line, keys)
        settings = with_alert or self._options.prepare(keys, self._shared)
        for problem in settings.problems:
            is_own_zone = problem.path == ("timezone",) and line.zone is not None
            if self._job_set.is_in_shared_defaults(problem) and not is_own_zone:
                self._job_set.report_options(settings.options, self._shared.layers, [problem])
            else:
                self._report(line.number, problem.message, problem.hint, problem.severity)
        options = replace(
            settings.options,
            from_crontab=True,
            starts_in_home=like_cron is None and has_no_directory,
            is_alert_implied=with_alert is not None,
        )
        return JobSettings(options, settings.zone, settings.problems)

    def _prepare_with_mailto(self, line: CronLine, keys: Mapping[str, Json]) -> JobSettings | None:
        """Return the settings with ``MAILTO`` as the job's alert, or None. A bad address must not stop the job."""
        if not line.mailto:
            return None
        if self._shared.merged.get("alert") is not None:
            hint = "add the address to that alert, or convert the file with `cronstable import crontab`"
            self._advise_of_mailto(line, "`MAILTO` has no effect, because `sharedDefaults` has an `alert`", hint)
            return None
        section: dict[str, Json] = {"to": line.mailto}
        if sender := line.variables.get("MAILFROM"):
            section["from"] = sender
        if not has_recipient({"report": {"mailto": section}}, self._options.plugins, if_invalid=False):
            message = "no mail is sent, because `MAILTO` or `MAILFROM` is not a mail address"
            self._advise_of_mailto(line, message, 'write name@host, or MAILTO="" for no mail')
            return None
        return self._options.prepare({**keys, "alert": {"report": {"mailto": section}}}, self._shared)

    def _advise_of_mailto(self, line: CronLine, message: str, hint: str) -> None:
        if message not in self._advised:
            self._advised.add(message)
            self._report(line.number, message, hint, Severity.ADVISORY)

    def _move_to_host_zone(self, settings: JobSettings) -> JobSettings | None:
        """Return the settings with the host's time zone. Return None if a zone is written, or the host uses UTC."""
        if settings.options.timezone is not None or "utc" in self._shared.merged:
            return None
        self._options.watched[LOCALTIME] = None  # A host that uses UTC can get another zone.
        if self._host_offsets == {0}:
            return None
        return JobSettings(replace(settings.options, utc=False), self._host_zone, settings.problems)

    def _check_job(self, line: CronLine, job: Job) -> None:
        for remark in job.schedule.review(self._now, thorough=False):
            hint = remark.hint and re.sub(r'`schedule: "([^"]*)"`', r"`\1`", remark.hint).replace(
                "}`", "}` in a YAML job"
            )
            self._report(line.number, remark.message, hint, Severity.NOTE if remark.is_note else Severity.ADVISORY)
        if (problem := check_program(job, self._options.environ.get("HOME"))) is not None:
            self._findings.add_problem(problem, self._file, line.number, 1, "cronstable")
        if job.options.timezone is None and job.schedule.timed and self._unknown_tz is not None:
            message = f"TZ={self._unknown_tz} is not an IANA time zone, so the times of this crontab do not follow it"
            hint = "write a line such as CRON_TZ=Europe/Berlin or CRON_TZ=UTC above"
            self._advise_once(line, message, hint, HOST_ZONE)

    @cached_property
    def _unknown_tz(self) -> str | None:
        return find_unknown_tz(self._options.environ)

    @cached_property
    def _host_zone(self) -> tzinfo:
        return find_local_zone(self._options.environ)

    @cached_property
    def _host_offsets(self) -> set[int]:
        return list_offsets(self._host_zone)

    def _advise_once(self, line: CronLine, message: str, hint: str, subject: str) -> None:
        """Report an advisory once per file. ``subject`` names the part of this machine that it is about."""
        if message not in self._advised:
            self._advised.add(message)
            problem = MachineProblem((), message, Severity.ADVISORY, hint=hint, subject=subject)
            self._findings.add_problem(problem, self._file, line.number, 1, "cronstable")

    def _report(self, number: int, message: str, hint: str | None, severity: Severity) -> None:
        problem = Problem((), message, severity, hint=hint)
        self._findings.add_problem(problem, self._file, number, 1, "cronstable")

    def _report_skipped(self, number: int, subject: str) -> None:
        self._findings.add_once(note_skipped_check((), subject), self._file, number, 1)


def _can_enter(path: str) -> bool:
    return os.path.isdir(path) and os.access(path, os.X_OK)
