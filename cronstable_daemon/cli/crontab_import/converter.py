"""Decides for each line of a crontab whether it moves, and reports those that stay."""

import os.path
from collections.abc import Callable, Container
from functools import cache
from typing import Final

from msgspec.structs import replace

from cronstable.config.crontabs.reader import CronLine
from cronstable.config.validation.accounts import find_account
from cronstable_daemon.cli.crontab_import.report import Reporter
from cronstable_daemon.system_cron import accounts, crons
from cronstable_daemon.system_cron.crons import Cron, Setup
from cronstable_daemon.system_cron.entries import Entry, check_whole_file, read_entries
from cronstable_daemon.system_cron.jobs import Conversion, ImportedJob, build_job
from cronstable_daemon.system_cron.machine import Crontab, Machine
from cronstable_daemon.system_cron.mail import find_mail
from cronstable_daemon.system_cron.marks import hash_line
from cronstable_daemon.system_cron.reasons import Doubt, Reason
from cronstable_daemon.system_cron.syntax import Kind, classify


class Converter:
    """Converts the crontabs of one machine. It asks the machine each question once."""

    def __init__(self, machine: Machine, reporter: Reporter) -> None:
        self._machine = machine
        self._reporter = reporter
        self._get_setup: Final[Callable[[Cron], Setup]] = cache(machine.read_setup)
        self._check_account: Final[Callable[[Cron, str], Doubt | None]] = cache(self._ask_for_account)
        self._can_enter: Final[Callable[[str, str], bool]] = cache(accounts.can_enter)

    def convert(self, crontab: Crontab, known: Container[int] = ()) -> Conversion:
        """Return the jobs that can move. The lines with the ``known`` numbers already have a job."""
        setup = self._get_setup(crontab.cron)
        if found := check_whole_file(crontab):
            self._reporter.keep_file(crontab, *found)
            return Conversion(crontab, setup, ())
        reading = read_entries(crontab, setup)
        doubts = reading.doubts
        jobs = []
        for entry in reading.entries:
            number = entry.line.number
            if number in doubts or number in known:
                continue
            result = self._build(entry, setup)
            if isinstance(result, Doubt):
                doubts[number] = result
            else:
                jobs.append(result)
        if crontab.is_live:
            doubts |= _find_equal_lines(crontab, jobs, doubts)
        for number, doubt in sorted(doubts.items()):
            # The jobs below a variable name it, and a variable is no line that moves.
            is_job = classify(crontab.lines[number - 1]) is Kind.JOB
            if number not in known and (is_job or not crontab.is_live):
                self._reporter.keep_line(crontab, number, doubt)
        jobs = [job for job in jobs if job.entry.line.number not in doubts]
        for number, message, hint in reading.remarks if jobs else ():
            if number not in doubts and number not in known:
                self._reporter.advise(crontab, number, message, hint)
        return Conversion(crontab, setup, jobs)

    def _build(self, entry: Entry, setup: Setup) -> ImportedJob | Doubt:
        line = entry.line
        missing_home = _find_missing_home(line)
        if entry.crontab.is_live and (doubt := self._check_start(setup.cron, line, missing_home)):
            return doubt
        if setup.cron is Cron.CRONIE and entry.crontab.is_system and line.user == "root":
            # cronie opens no PAM session for root's lines in a system crontab.
            setup = replace(setup, variables={name: setup.variables[name] for name in ("PATH", "SHELL")})
        mail = find_mail(setup.cron, line)
        return mail if isinstance(mail, Doubt) else build_job(entry, setup, mail, missing_home)

    def _check_start(self, cron: Cron, line: CronLine, missing_home: str | None) -> Doubt | None:
        """Return why only one of cron and the daemon could start the job, or None."""
        user = line.user or ""
        if doubt := self._check_account(cron, user):
            return doubt
        if line.shell is not None and not os.path.isabs(line.shell):
            return Doubt(Reason.ODD_SHELL)
        if missing_home is not None and cron is not Cron.CRONIE:
            return None  # These crons run the job all the same.
        home = line.variables.get("HOME", os.path.expanduser(f"~{user}"))
        return None if self._can_enter(user, home) else Doubt(Reason.CLOSED_HOME, f"`{home}`")

    def _ask_for_account(self, cron: Cron, user: str) -> Doubt | None:
        if find_account("user", user) is None:
            return Doubt(Reason.NO_ACCOUNT, user)
        if (service := self._machine.find_pam_service(cron)) is None:
            return None
        if accounts.is_refused_by_pam(service, user):
            return Doubt(Reason.REFUSED_ACCOUNT, user)
        domains = accounts.list_domains(user)
        for path, text in self._machine.list_limit_files():
            if number := crons.find_restriction(text, domains):
                return Doubt(Reason.LIMIT, f"{path}:{number}")
        return None


def _find_missing_home(line: CronLine) -> str | None:
    """Return the home of a user of this machine if it does not exist, as that of ``nobody`` does not."""
    if line.user is None or "HOME" in line.variables:
        return None
    if find_account("user", line.user) is None:
        return None
    home = os.path.expanduser(f"~{line.user}")
    return None if os.path.isdir(home) else home


def _find_equal_lines(crontab: Crontab, jobs: list[ImportedJob], doubts: dict[int, Doubt]) -> dict[int, Doubt]:
    """Keep each line that equals one that stays. After the switch, that one would look like a line that is back."""
    staying = {hash_line(crontab.lines[number - 1]): number for number in doubts}
    found = {}
    for job in jobs:
        number = job.entry.line.number
        if other := staying.get(hash_line(crontab.lines[number - 1])):
            found[number] = Doubt(Reason.EQUAL_LINE, other)
    return found
