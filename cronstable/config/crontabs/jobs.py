"""Turns a crontab into jobs, and warns where they behave differently than under cron."""

from __future__ import annotations

import os.path
import re
from collections.abc import Iterator
from dataclasses import replace
from functools import cached_property
from typing import Final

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
from cronstable.config.shell_text import uses_relative_path
from cronstable.config.validation.host_zone import HOST_ZONE
from cronstable.config.zones import find_local_zone, find_unknown_tz, list_offsets
from cronstable.cron.expression import Schedule, ScheduleError
from cronstable.model.finding import Problem, Severity
from cronstable.model.job import Job, Json
from cronstable.system.share_reads import check_in_time

_SWITCH_HINT: Final = f"add {LIKE_CRON}=1 at the end of the file"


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
        like_cron = bool(self._parse_switch(reader, LIKE_CRON))
        at_each_start = bool(self._parse_switch(reader, AT_EACH_START))
        captures = self._parse_switch(reader, CAPTURE_STDOUT)
        settings, context = None, None
        for line in lines:
            is_each_start = at_each_start and line.when.lower() == "@reboot"
            if (own := (line.variables, line.zone, line.shell, is_each_start)) != context or settings is None:
                settings, context = self._prepare(line, like_cron, at_each_start=is_each_start, captures=captures), own
            name = line.name or f"{os.path.basename(self._file)}:{line.number}"
            try:
                schedule = Schedule.parse(line.delayed if like_cron else line.when, job_name=name, zone=settings.zone)
            except ScheduleError as error:
                self._report(line.number, str(error), error.hint, Severity.ERROR)
                continue
            job = Job(name, line.command, schedule, settings.options, f"{self._file}:{line.number}")
            self._check_job(line, job, like_cron)
            self._job_set.note_unrunnable(job, settings.problems)
            yield job

    def _parse_switch(self, reader: CrontabReader, name: str) -> bool | None:
        """Return a switch of the file, or else of the daemon's environment. None means that it is not set."""
        number, value = reader.switches.get(name) or (0, self._options.environ.get(name, ""))
        is_on = value.lower() in SWITCH_ON
        if not is_on and value.lower() not in ("", "0", "false", "no", "off"):
            self._report(number, f"`{name}` must be 1 or 0", None, Severity.ERROR)
        return is_on if value else None

    def _prepare(self, line: CronLine, like_cron: bool, *, at_each_start: bool, captures: bool | None) -> JobSettings:
        keys: dict[str, Json] = {
            "environment": [{"key": key, "value": value} for key, value in line.variables.items()],
            "failsWhen": {"producesStderr": False},
        }
        if line.zone is not None:
            keys["timezone"] = line.zone
        if like_cron:
            keys["utc"] = False
        if at_each_start and "jobs[].atEachStart" not in self._options.plugins.overridden:
            keys["atEachStart"] = True
        if captures is not None:
            keys["captureStdout"] = captures
        if line.shell is not None:
            keys["shell"] = line.shell
        home = line.variables.get("HOME")
        starts_in_own_home = like_cron and not home and "workingDirectory" not in self._shared.merged
        if starts_in_own_home and self._shared.merged.get("user") is not None:
            keys["workingDirectory"] = "~"
        elif starts_in_own_home:
            home = self._options.environ.get("HOME") or os.path.expanduser("~")
        if home and check_in_time(_can_enter, home):
            keys["workingDirectory"] = home
        elif home:
            message = f"HOME ({home}) is not a usable directory, so jobs start in the daemon's working directory"
            self._advise_once(line, message, "create it and reload, or correct HOME", f"the directory {home}")
        settings = self._options.prepare(keys, self._shared)
        for problem in settings.problems:
            is_own_zone = problem.path == ("timezone",) and line.zone is not None
            if self._job_set.is_in_shared_defaults(problem) and not is_own_zone:
                self._job_set.report_options(settings.options, self._shared.layers, [problem])
            else:
                self._report(line.number, problem.message, problem.hint, problem.severity)
        return JobSettings(replace(settings.options, from_crontab=True), settings.zone, settings.problems)

    def _check_job(self, line: CronLine, job: Job, like_cron: bool) -> None:
        for remark in job.schedule.review(self._now, thorough=False):
            hint = remark.hint and re.sub(r'`schedule: "([^"]*)"`', r"`\1`", remark.hint).replace(
                "}`", "}` in a YAML job"
            )
            self._report(line.number, remark.message, hint, Severity.NOTE if remark.is_note else Severity.ADVISORY)
        if job.options.timezone is None and job.schedule.timed and (host := self._host_zone) is not None:
            name, is_known = host
            if not is_known:
                message = f"TZ={name} is not an IANA time zone, so the times of this crontab do not follow it"
                self._advise_once(
                    line, message, "write a line such as CRON_TZ=Europe/Berlin or CRON_TZ=UTC above", HOST_ZONE
                )
            elif not like_cron and "utc" not in self._shared.merged:
                message = f"the times of this crontab are UTC, but cron would use the host's time zone ({name})"
                own = f", or write CRON_TZ={name} above" if name != "localtime" else ""
                self._advise_once(line, message, f"{_SWITCH_HINT}{own}; CRON_TZ=UTC keeps the times", HOST_ZONE)
        if like_cron:
            return
        if line.delay is not None:
            self._advise_once(line, "`RANDOM_DELAY` is only passed on as a variable, and delays no job", _SWITCH_HINT)
        if not line.variables.get("HOME") and not job.options.working_directory and uses_relative_path(line.command):
            message = "a relative path starts in the daemon's working directory, but cron would start in HOME"
            hint = f"{_SWITCH_HINT}, or write HOME={self._options.environ.get('HOME', '/directory')} above"
            self._report(line.number, message, hint, Severity.ADVISORY)

    @cached_property
    def _host_zone(self) -> tuple[str, bool] | None:
        """The name of the host's time zone and whether its rules are known, or None if the host uses UTC."""
        if (name := find_unknown_tz(self._options.environ)) is not None:
            return name, False
        zone = find_local_zone(self._options.environ)
        return (str(zone), True) if list_offsets(zone) != {0} else None

    def _advise_once(self, line: CronLine, message: str, hint: str, subject: str = "") -> None:
        """Report an advisory once per file. ``subject`` names the part of this machine that it is about, if any."""
        if message not in self._advised:
            self._advised.add(message)
            problem = Problem((), message, Severity.ADVISORY, hint=hint)
            if subject:
                problem = MachineProblem((), message, Severity.ADVISORY, hint=hint, subject=subject)
            self._findings.add_problem(problem, self._file, line.number, 1, "cronstable")

    def _report(self, number: int, message: str, hint: str | None, severity: Severity) -> None:
        problem = Problem((), message, severity, hint=hint)
        self._findings.add_problem(problem, self._file, number, 1, "cronstable")

    def _report_skipped(self, number: int, subject: str) -> None:
        self._findings.add_once(note_skipped_check((), subject), self._file, number, 1)


def _can_enter(path: str) -> bool:
    return os.path.isdir(path) and os.access(path, os.X_OK)
