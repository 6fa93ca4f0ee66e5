"""The command line of ``cronstable import crontab``, and its warnings about the import as a whole."""

import os.path
from collections.abc import Iterable, Iterator, Sequence
from typing import BinaryIO, Final

import click
from msgspec.structs import replace

from cronstable.config.validation.accounts import find_account
from cronstable.model.printable import escape_line, format_names
from cronstable.system.text_files import MAX_CONFIG_BYTES, read_stream, split_lines
from cronstable_daemon.cli.crontab_import.converter import Converter
from cronstable_daemon.cli.crontab_import.drafts import Draft, has_room, select_valid
from cronstable_daemon.cli.crontab_import.folder import import_into
from cronstable_daemon.cli.crontab_import.names import choose_names
from cronstable_daemon.cli.crontab_import.report import Reporter, say
from cronstable_daemon.cli.crontab_import.yaml_text import choose_common_defaults, format_common_file
from cronstable_daemon.cli.loading import load_once
from cronstable_daemon.cli.registry import DEFAULT_CONFIG
from cronstable_daemon.cli.service_user import PACKAGED_USER, explain_refused_users, find_service_user
from cronstable_daemon.system_cron.jobs import Conversion, ImportedJob, list_changes
from cronstable_daemon.system_cron.machine import Crontab, Machine, find_owner
from cronstable_daemon.system_cron.marks import MARK

_NAMES_SHOWN: Final = 10
_HOW_TO_SWITCH: Final = (
    f"to switch from cron, do not install this YAML; run `cronstable import crontab --all --into {DEFAULT_CONFIG}`"
)
_NOT_CARRIED_OVER: Final = (
    "not carried over: PAM's session settings; a job gets the limits and the umask of the daemon, "
    "and goes on if its account expires later"
)
_NO_SENDMAIL: Final = (
    "this machine has no /usr/sbin/sendmail, so cron has sent no mail here; "
    'set `smtpHost` in the file to your mail server, or write `to: ""`'
)


@click.command("crontab")
@click.argument("file", type=click.File("rb"), required=False)
@click.option("--all", "is_all", is_flag=True, help="Read all crontabs of this machine, but not those of packages.")
@click.option(
    "--into",
    "folder",
    metavar="DIR",
    type=click.Path(file_okay=False, readable=False),
    help="With --all, write one new file for each crontab into DIR.",
)
@click.option("--user", metavar="NAME", help="The user whose crontab FILE is.")
@click.option("--system", is_flag=True, help="Read the sixth column as a user, as in /etc/crontab and /etc/cron.d.")
@click.pass_context
def crontab_command(
    context: click.Context, file: BinaryIO | None, is_all: bool, folder: str | None, user: str | None, system: bool
) -> int:
    """Convert the jobs of the whole machine, or of the crontab FILE, to YAML. Use - for standard input.

    \b
    cronstable import crontab --all --into /etc/cronstable.d
    cronstable import crontab --system /etc/cron.d/shop > shop.yaml

    Each job keeps its user, its directory, its variables and its mail. No crontab is changed: after --into,
    `cronstable switch from-cron` takes the lines out of cron. Without --into, the YAML is only printed, and
    `switch` does not take it.

    Standard error names each line that stays with cron. One that cannot be converted makes the exit code 1.
    """
    _check_usage(file, is_all, folder, user, system)
    machine = context.find_object(Machine) or Machine()  # A test passes its own.
    reporter = Reporter()
    known_lines = 0
    try:
        if folder is not None:
            conversions, known_lines = import_into(folder, machine, reporter)
        elif file is None:
            conversions = _print_jobs(_list_crontabs(machine, reporter), machine, reporter)
        else:
            conversions = _print_jobs([_read_file(machine, file, user, system)], machine, reporter)
    except BrokenPipeError:
        raise
    except OSError as error:
        remedy = "; repeat the command with sudo" if isinstance(error, PermissionError) else ""
        raise click.ClickException(escape_line(f"{error.filename} cannot be read: {error.strerror}{remedy}")) from None
    jobs = [job for conversion in conversions for job in conversion.jobs]
    for job in jobs:
        for change, hint in list_changes(job):
            reporter.advise(job.entry.crontab, job.entry.line.number, f"{job.name} {change}", hint)
    for warning in _list_warnings(machine, jobs):
        _warn(warning)
    if is_all:
        reporter.summarise(len(jobs) + known_lines)
    if is_all and folder is None and jobs:
        say(f"cronstable: {_HOW_TO_SWITCH}")  # The YAML says so too, but is often redirected unread.
    return 1 if reporter.has_error else 0


def _check_usage(file: BinaryIO | None, is_all: bool, folder: str | None, user: str | None, system: bool) -> None:
    if is_all and (file is not None or user is not None or system):
        raise click.UsageError("--all takes no FILE, --user or --system")
    if folder is not None and not is_all:
        raise click.UsageError("--into needs --all")
    if folder == "":
        raise click.UsageError(f"--into is empty; name the folder of the configuration, such as {DEFAULT_CONFIG}")
    if not is_all and file is None:
        raise click.UsageError("name a FILE, or - for standard input, or use --all")
    if user is not None and system:
        raise click.UsageError("--system reads each job's user from the file, so leave out --user")
    if user is not None and not user.strip():
        raise click.UsageError("--user is empty; name the user whose crontab this is")


def _warn(message: str) -> None:
    say(f"cronstable: warning: {message}")


def _read_file(machine: Machine, file: BinaryIO, user: str | None, is_system: bool) -> Crontab:
    name = str(getattr(file, "name", "<stdin>"))
    try:
        text = read_stream(file, MAX_CONFIG_BYTES)
    except OSError as error:
        raise click.ClickException(f"{name} cannot be read: {error.strerror}") from None
    if user is not None and find_account("user", user) is None:
        _warn(f"this machine has no user `{user}`; create it where the jobs will run")
    return Crontab(name, split_lines(text), machine.cron, is_system, None if is_system else user or find_owner(name))


def _list_crontabs(machine: Machine, reporter: Reporter) -> Iterator[Crontab]:
    for crontab in machine.list_crontabs():
        if any(line.startswith(MARK) for line in crontab.lines):
            reporter.advise(crontab, 0, "the lines of an earlier import are left out, so keep the file of that import")
        yield crontab


def _print_jobs(crontabs: Iterable[Crontab], machine: Machine, reporter: Reporter) -> list[Conversion]:
    """Print the jobs of all crontabs as one file, and return them."""
    converted = map(Converter(machine, reporter).convert, crontabs)
    conversions = [each for each in converted if each.jobs and has_room(each, choose_common_defaults([each]), reporter)]
    drafts = {}
    for number, each in enumerate(_name_jobs(conversions)):
        drafts[f"import-{number}.yaml"] = Draft(each, format_common_file([each], has_sendmail=machine.has_sendmail))
    conversions = [draft.conversion for draft in select_valid(drafts, None, reporter).values()]
    text = format_common_file(conversions, has_sendmail=machine.has_sendmail)
    if conversions and conversions[0].crontab.is_live:
        text += f"\n# Note: {_HOW_TO_SWITCH}.\n"
    content = text.encode()  # YAML is UTF-8 in any locale.
    if len(content) > MAX_CONFIG_BYTES:
        raise click.ClickException(f"the daemon reads no file of more than {MAX_CONFIG_BYTES >> 20} MiB; use --into")
    click.echo(content, nl=False)
    names = {job.name for each in conversions for job in each.jobs}
    if names and (repeated := sorted(names & _list_configured_names(machine))):
        _warn(f"{DEFAULT_CONFIG} already has a job {format_names(repeated, _NAMES_SHOWN)}; rename the imported one")
    return conversions


def _name_jobs(conversions: Sequence[Conversion]) -> Iterator[Conversion]:
    """Give each job a name that no job of another crontab has."""
    file_name = next((each.crontab.path for each in conversions if not each.crontab.is_live), "")
    names = iter(choose_names([job.entry.line for each in conversions for job in each.jobs], file_name))
    for each in conversions:
        yield replace(each, jobs=[replace(job, name=next(names)) for job in each.jobs])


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
            "this boot; first stop any program that cron has started for such a job"
        )
    names = [job.name for job in at_boot if not job.at_each_start and not job.leaves_program]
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
    if refusal := explain_refused_users(service_user, filter(None, owners)):
        yield refusal


def _list_configured_names(machine: Machine) -> set[str]:
    """Return the names of the service's jobs, or none if its files cannot be loaded."""
    path = machine.root + DEFAULT_CONFIG
    config = load_once(path, offline=True).config if os.path.isdir(path) else None
    return set() if config is None else {job.name for job in config.jobs}
