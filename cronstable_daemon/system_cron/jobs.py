"""Gives each entry the settings that it had under cron, and lists what changes. The rules are pure."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from msgspec import Struct

from cronstable.config.crontabs.reader import CronLine
from cronstable.config.shell_work import ends_in_grep, has_guard, leaves_program, skips_if_locked
from cronstable_daemon.system_cron.crons import Cron, Setup
from cronstable_daemon.system_cron.entries import Entry
from cronstable_daemon.system_cron.machine import Crontab
from cronstable_daemon.system_cron.mail import Mail

_INPUT: Final = "INPUT_FROM_CRONTAB"


class ImportedJob(Struct, frozen=True):
    """An entry with its settings. ``missing_home`` is set if ``directory`` replaces a home that does not exist."""

    entry: Entry
    directory: str
    variables: Mapping[str, str]
    mail: Mail
    name: str = ""
    missing_home: str | None = None
    has_guard: bool = False
    ends_in_grep: bool = False
    skips_if_locked: bool = False
    leaves_program: bool = False

    @property
    def never_overlaps(self) -> bool:
        """True if cron has started no run of the line while another was active."""
        crontab = self.entry.crontab
        return crontab.is_live and crontab.cron is Cron.BUSYBOX

    @property
    def at_each_start(self) -> bool:
        """True if the job starts its program again after a restart of the service."""
        if self.entry.crontab.is_live:
            return False  # On a server that has left cron, the program outlasts the restart.
        return self.entry.is_at_boot and (self.entry.at_each_start or self.leaves_program)


class Conversion(Struct, frozen=True):
    """The jobs of one crontab that can move."""

    crontab: Crontab
    setup: Setup
    jobs: Sequence[ImportedJob]


def build_job(entry: Entry, setup: Setup, mail: Mail, missing_home: str | None) -> ImportedJob:
    """Return the job of an entry, without a name."""
    line = entry.line
    variables = {**setup.variables, **line.variables}
    if line.shell:
        variables["SHELL"] = line.shell
    if line.mailto is not None and setup.cron is not Cron.BUSYBOX:
        variables["MAILTO"] = line.mailto
    home = line.variables.get("HOME") or f"~{line.user or ''}"
    return ImportedJob(
        entry,
        directory="/" if missing_home else home,
        variables=variables,
        mail=mail,
        missing_home=missing_home,
        has_guard=has_guard(line.command),
        ends_in_grep=ends_in_grep(line.command),
        skips_if_locked=skips_if_locked(line.command),
        leaves_program=leaves_program(line.command),
    )


def hide_input(line: CronLine) -> tuple[str, dict[str, str]]:
    """Return a command that takes the line's input from a variable, and that variable.

    Every user of a machine can list its commands, and under cron none could read another's input.
    """
    if not line.stdin:
        return line.command, {}
    command = f"{{ unset {_INPUT}; {line.program.rstrip()}\n}} <<INPUT\n${_INPUT}\nINPUT\n"
    return command, {_INPUT: line.stdin.removesuffix("\n")}


def list_changes(job: ImportedJob) -> Iterator[tuple[str, str]]:
    """Yield what the job's owner should know, each with a hint. The job's name goes before it."""
    if job.has_guard:
        hint = "to be told of failures, write `if GUARD; then WORK; fi`, and remove `failsWhen`"
        yield "begins with a guard, so no exit code fails it", hint
    elif job.ends_in_grep:
        yield "ends in grep, so no exit code fails it", "to be told of failures, remove the filter and `failsWhen`"
    elif job.skips_if_locked:
        yield "is skipped while it still runs", "if another program holds its lock, flock exits with 1 and fails it"
    if job.entry.line.mailto and not job.mail.to:
        yield "sends no mail, because cron sends none to its MAILTO", "to get mail, write an address into `to`"
    if job.at_each_start and job.leaves_program:
        hint = "such a program is safer in a systemd service of its own"
        yield "leaves a program running, which a restart of the service ends, so it runs at each start", hint
