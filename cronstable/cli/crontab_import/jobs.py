"""Gives each entry the settings that it had under cron, and warns of what changes."""

from __future__ import annotations

import os.path
from collections.abc import Mapping

from msgspec import Struct

from cronstable.cli.crontab_import.entries import Entry
from cronstable.cli.shell_work import has_guard, leaves_program, skips_if_locked
from cronstable.config.crontabs.reader import ProblemCallback
from cronstable.config.validation.accounts import find_account
from cronstable.model.finding import Severity


class Mail(Struct, frozen=True):
    """Where cron has sent a job's output. An empty ``to`` means nowhere."""

    to: str
    sender: str | None = None
    after_success: bool = True


class ImportedJob(Struct, frozen=True):
    """An entry with its settings. ``missing_home`` is set if ``directory`` replaces a home that does not exist."""

    entry: Entry
    name: str
    directory: str
    variables: Mapping[str, str]
    mail: Mail
    missing_home: str | None = None
    has_guard: bool = False
    skips_if_locked: bool = False
    at_each_start: bool = False


def build_job(entry: Entry, name: str, cron_variables: Mapping[str, str], report: ProblemCallback) -> ImportedJob:
    """Return the job of an entry. ``cron_variables`` are those that it has if its crontab sets none."""
    line = entry.line
    variables = {**cron_variables, **line.variables}
    if line.shell:
        variables["SHELL"] = line.shell
    if line.mailto is not None:
        variables["MAILTO"] = line.mailto
    recipient = line.user if line.mailto is None else line.mailto
    missing_home = _find_missing_home(entry)
    job = ImportedJob(
        entry,
        name,
        directory="/" if missing_home else line.variables.get("HOME") or f"~{line.user or ''}",
        variables=variables,
        mail=Mail(recipient or "", line.variables.get("MAILFROM"), after_success=not line.mails_only_failures),
        missing_home=missing_home,
        has_guard=has_guard(line.command),
        skips_if_locked=skips_if_locked(line.command),
        at_each_start=entry.is_at_boot and (entry.at_each_start or leaves_program(line.command)),
    )
    _warn(job, report)
    return job


def _find_missing_home(entry: Entry) -> str | None:
    """Return the home of a user of this machine if it does not exist, as that of ``nobody`` does not."""
    line = entry.line
    if line.user is None or line.variables.get("HOME"):
        return None
    if find_account("user", line.user) is None:
        return None
    home = os.path.expanduser(f"~{line.user}")
    return None if os.path.isdir(home) else home


def _warn(job: ImportedJob, report: ProblemCallback) -> None:
    def advise(message: str, hint: str) -> None:
        report(job.entry.line.number, f"{job.name} {message}", hint, Severity.ADVISORY)

    if job.has_guard:
        advise(
            "begins with a guard, so no exit code fails it",
            "to be told of failures, write `if GUARD; then WORK; fi`, and remove `failsWhen`",
        )
    elif job.skips_if_locked:
        advise("is skipped while it still runs", "if another program holds its lock, flock exits with 1 and fails it")
    if job.entry.is_at_boot and leaves_program(job.entry.line.command):
        hint = "such a program is safer in a systemd service of its own"
        advise("leaves a program running, which a restart of the service ends, so it runs at each start", hint)
