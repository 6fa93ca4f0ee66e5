"""The command line of ``cronstable import crontab``, and its warnings about the import as a whole."""

from __future__ import annotations

import os.path
from collections.abc import Iterator, Sequence
from functools import cache, partial
from typing import BinaryIO, Final

import click
from msgspec import Struct, field

from cronstable.cli.crontab_import.entries import Entry, read_entries
from cronstable.cli.crontab_import.handover import MARK, format_handover
from cronstable.cli.crontab_import.jobs import ImportedJob, build_job
from cronstable.cli.crontab_import.machine import Crontab, Machine, find_owner
from cronstable.cli.crontab_import.names import choose_names
from cronstable.cli.crontab_import.yaml_text import format_yaml
from cronstable.cli.loading import load_once, warn
from cronstable.cli.registry import DEFAULT_CONFIG
from cronstable.cli.service_user import PACKAGED_USER, explain_refused_users, find_service_user
from cronstable.config.validation.accounts import find_account
from cronstable.model.finding import Severity
from cronstable.model.printable import format_count, format_names
from cronstable.plugin.text_files import MAX_CONFIG_BYTES, read_stream

_NAMES_SHOWN: Final = 10
_NOT_CARRIED_OVER: Final = (
    "not carried over: PAM's limits, access rules and session settings, as in /etc/security; "
    "a job gets the limits, the umask and the other variables of the daemon"
)
_NO_SENDMAIL: Final = (
    "this machine has no /usr/sbin/sendmail, so cron has sent no mail here; "
    'set `smtpHost` in the file to your mail server, or write `to: ""`'
)


class _Reporter(Struct):
    """Prints each problem of a crontab once. ``has_error`` is True after a line that cannot be converted."""

    has_error: bool = False
    _printed: set[str] = field(default_factory=set)

    def report(self, path: str, number: int, message: str, hint: str | None, severity: Severity) -> None:
        self.has_error |= severity is Severity.ERROR
        place = f"{path}:{number}" if number else path
        text = f"{place}: {message}; {hint}" if hint else f"{place}: {message}"
        if text not in self._printed:
            self._printed.add(text)
            click.echo(text, err=True)

    def note(self, path: str, message: str) -> None:
        self.report(path, 0, message, None, Severity.NOTE)


@click.command("crontab")
@click.argument("file", type=click.File("rb"), required=False)
@click.option("--all", "is_all", is_flag=True, help="Read all crontabs of this machine, but not those of packages.")
@click.option("--user", metavar="NAME", help="The user whose crontab FILE is.")
@click.option("--system", is_flag=True, help="Read the sixth column as a user, as in /etc/crontab and /etc/cron.d.")
@click.pass_context
def crontab_command(context: click.Context, file: BinaryIO | None, is_all: bool, user: str | None, system: bool) -> int:
    """Print the jobs of the crontab FILE, or of the whole machine, as YAML. Use - for standard input.

    \b
    cronstable import crontab --all > jobs.yaml
    cronstable import crontab --system /etc/cron.d/shop > shop.yaml

    Each job keeps its user, its directory, its variables and its mail. Nothing is changed. With --all, the output ends
    with the commands that take the jobs out of cron, and those that put them back.

    Lines that cannot be converted are reported on standard error and make the exit code 1.
    """
    if is_all and (file is not None or user is not None or system):
        raise click.UsageError("--all takes no FILE, --user or --system")
    if not is_all and file is None:
        raise click.UsageError("name a FILE, or - for standard input, or use --all")
    if user is not None and system:
        raise click.UsageError("--system reads each job's user from the file, so leave out --user")
    if user is not None and not user.strip():
        raise click.UsageError("--user is empty; name the user whose crontab this is")
    machine = context.find_object(Machine) or Machine()  # A test passes its own.
    reporter = _Reporter()
    crontabs = _read_machine(machine, reporter) if file is None else [_read_file(machine, file, user, system)]
    entries = [entry for tab in crontabs for entry in read_entries(tab, partial(reporter.report, tab.path))]
    jobs = _build_jobs(machine, entries, reporter, file_name="" if is_all else crontabs[0].path)
    for warning in _list_warnings(machine, jobs):
        warn(warning)
    text = format_yaml(jobs, has_sendmail=machine.has_sendmail)
    if is_all and jobs:
        text += "".join(format_handover(entries))
    # YAML is UTF-8 in any locale.
    click.echo(text.encode(), nl=False)
    if is_all:
        click.echo(_summarise(jobs), err=True)
    return 1 if reporter.has_error else 0


def _read_file(machine: Machine, file: BinaryIO, user: str | None, is_system: bool) -> Crontab:
    name = str(getattr(file, "name", "<stdin>"))
    try:
        text = read_stream(file, MAX_CONFIG_BYTES)
    except OSError as error:
        raise click.ClickException(f"{name} cannot be read: {error.strerror}") from None
    if user is not None and find_account("user", user) is None:
        warn(f"this machine has no user `{user}`; create it where the jobs will run")
    return Crontab(name, text, machine.cron, is_system, None if is_system else user or find_owner(name))


def _read_machine(machine: Machine, reporter: _Reporter) -> list[Crontab]:
    try:
        found = list(machine.list_crontabs(reporter.note))
    except OSError as error:
        remedy = "; repeat the command with sudo" if isinstance(error, PermissionError) else ""
        raise click.ClickException(f"{error.filename} cannot be read: {error.strerror}{remedy}") from None
    crontabs = []
    for crontab in found:
        if MARK in crontab.text:
            reporter.note(crontab.path, "the lines of an earlier import are left out, so keep the file of that import")
        # The commands at the end of the output are comments, which a line break in a path would end.
        if (crontab.path + os.path.realpath(crontab.path)).isprintable():
            crontabs.append(crontab)
        else:
            reporter.report(ascii(crontab.path), 0, "the name has a control character", "rename it", Severity.ERROR)
    return crontabs


def _build_jobs(machine: Machine, entries: Sequence[Entry], reporter: _Reporter, file_name: str) -> list[ImportedJob]:
    names = choose_names([entry.line for entry in entries], file_name)
    read_variables = cache(machine.read_variables)
    jobs = []
    for entry, name in zip(entries, names, strict=True):
        report = partial(reporter.report, entry.crontab.path)
        jobs.append(build_job(entry, name, read_variables(entry.crontab.cron), report))
    return jobs


def _list_warnings(machine: Machine, jobs: Sequence[ImportedJob]) -> Iterator[str]:
    if not jobs:
        return
    yield _NOT_CARRIED_OVER
    if not machine.has_sendmail and any(job.mail.to for job in jobs):
        yield _NO_SENDMAIL
    at_boot = [job for job in jobs if job.entry.is_at_boot]
    if at_boot:
        names = [job.name for job in at_boot]
        yield (
            f"the first start of the service runs {format_names(names, _NAMES_SHOWN)}, although cron has done so in "
            "this boot; first stop any program that such a job has left running"
        )
    names = [job.name for job in at_boot if not job.at_each_start]
    if names:
        yield (
            f"if {format_names(names, _NAMES_SHOWN)} keeps running, a restart of the service waits five minutes for "
            "it, ends it, and does not start it again; give such a program a systemd service of its own"
        )
    service_user = find_service_user(machine.root) or PACKAGED_USER
    owners = [job.entry.line.user for job in jobs]
    if None in owners:
        yield (
            f"the owner of this crontab is unknown, so its jobs will run as the daemon's user ({service_user} under "
            "systemd), and only MAILTO gets mail; name the owner with --user NAME"
        )
    if names := sorted({job.name for job in jobs} & _list_configured_names(machine)):
        yield f"{DEFAULT_CONFIG} already has a job {format_names(names, _NAMES_SHOWN)}; rename the imported one"
    if refusal := explain_refused_users(service_user, filter(None, owners)):
        yield refusal


def _list_configured_names(machine: Machine) -> set[str]:
    """Return the names of the service's jobs, or none if its files cannot be loaded."""
    path = machine.root + DEFAULT_CONFIG
    config = load_once(path, offline=True).config if os.path.isdir(path) else None
    return set() if config is None else {job.name for job in config.jobs}


def _summarise(jobs: Sequence[ImportedJob]) -> str:
    if not jobs:
        return "cronstable: this machine has no jobs to import"
    count = format_count(len(jobs), "job")
    return f"cronstable: imported {count}; cron keeps running each until you use the commands at the end of the output"
