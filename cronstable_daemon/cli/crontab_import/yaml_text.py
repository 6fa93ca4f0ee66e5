"""Formats imported jobs as a configuration that a person can read and change."""

import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from msgspec import Struct

from cronstable.config.crontabs.reader import CronLine
from cronstable_daemon.system_cron.entries import EVERY
from cronstable_daemon.system_cron.jobs import Conversion, ImportedJob, hide_input
from cronstable_daemon.system_cron.machine import Machine
from cronstable_daemon.system_cron.mail import Mail
from cronstable_daemon.system_cron.marks import hash_content, hash_line

_COMMON_HEAD: Final = """\
# As in cron, schedules use the host's time zone unless CRON_TZ was set, and output is kept but fails no run.
defaults:
  utc: false
"""
_OWN_HEAD: Final = """\
# These jobs run only on the host below. In a cluster, give a job `clusterPolicy: Leader` to let it fail over.
defaults:
  importedFrom:
    host: {host}
    crontab: {path}
    crontabChecksum: "{checksum}"
  clusterPolicy: EveryNode
  {zone}
  # As in cron, output is kept but fails no run.
"""
_OUTPUT: Final = """\
  captureStdout: true
  failsWhen:
    producesStdout: false
    producesStderr: false
"""
_OWN_VARIABLES: Final = "  inheritEnvironment: false     # of the service's variables, a job gets only the locale\n"
_MAIL: Final = """\
  # Cron's mail. An empty `to` sends none. An alert in `sharedDefaults` is sent as well.
  onSuccess:                    # the output of a run that exits with 0
    report:
      mailto: &mailto
{keys}\
  onFailure:                    # the output of a run that fails
    report:
      mailto: *mailto
  alert:                        # the first failure without output, a daily reminder, and the recovery
    report:
      mailto: *mailto
"""
_SMTP: Final = """\
        # Without this server, the mail goes through /usr/sbin/sendmail.
        smtpHost: localhost
"""
_GUARD: Final = """\
    # The command begins with a guard, which can fail when there is nothing to do. As in cron, only output is reported.
    failsWhen: {nonzeroReturn: false}
"""
_GREP: Final = """\
    # The command ends in grep, which exits with 1 if it prints nothing. As in cron, only output is reported.
    failsWhen: {nonzeroReturn: false}
"""
_LOCK: Final = """\
    # Otherwise flock would fail each run that overlaps another.
    concurrencyPolicy: Forbid
"""
_NO_OVERLAP: Final = "    concurrencyPolicy: Forbid   # as under BusyBox\n"
_NO_MAIL: Final = Mail("")
_BYTES_OF_ENTRY: Final = 32


class Defaults(Struct, frozen=True):
    """What the jobs of a file inherit, also those that somebody adds later. Without ``mail``, no job sends any."""

    variables: Mapping[str, str]
    mail: Mail | None
    user: str | None = None
    directory: str | None = None


def choose_own_defaults(conversion: Conversion) -> Defaults:
    """Return the defaults of a crontab's own file. A job that is added to it runs as that crontab's user."""
    jobs = conversion.jobs
    users = {job.entry.line.user for job in jobs}
    if len(users) > 1:
        return choose_common_defaults([conversion])
    mail = None
    if any(job.mail.to for job in jobs):
        mail = Mail(_find_most_common(job.mail.to for job in jobs))
    variables = _find_usual_variables([job.variables for job in jobs])
    return Defaults(variables, mail, users.pop(), _find_most_common(job.directory for job in jobs))


def choose_common_defaults(conversions: Sequence[Conversion]) -> Defaults:
    """Return the defaults of a file without a user. A job that is added to it runs as root, so no other user counts."""
    variables = []
    addresses = set()
    for conversion in conversions:
        for job in conversion.jobs:
            is_trusted = job.entry.line.user in (None, "root")
            variables.append(job.variables if is_trusted else conversion.setup.variables)
            if job.mail.to:
                addresses.add(job.mail.to if is_trusted else "root")
    mail = None
    if addresses:
        mail = Mail(addresses.pop() if len(addresses) == 1 else "root")
    return Defaults(_find_usual_variables(variables), mail)


def _find_most_common(values: Iterable[str]) -> str:
    [(value, _)] = Counter(values).most_common(1)
    return value


def _find_usual_variables(each_job: Sequence[Mapping[str, str]]) -> dict[str, str]:
    """Return the variables that all jobs have, because a job can change an inherited one but not remove it."""
    names = [name for name in each_job[0] if all(name in variables for variables in each_job)]
    return {name: _find_most_common(variables[name] for variables in each_job) for name in names}


def measure_own_variables(jobs: Sequence[ImportedJob], defaults: Defaults) -> int:
    """Return about how many bytes the variables need that the jobs do not inherit."""
    pairs = (pair for job in jobs for pair in _find_own_variables(job, defaults).items())
    return sum(len(name) + len(value) + _BYTES_OF_ENTRY for name, value in pairs)


def _find_own_variables(job: ImportedJob, defaults: Defaults) -> dict[str, str]:
    return {name: value for name, value in job.variables.items() if defaults.variables.get(name) != value}


def format_own_file(conversion: Conversion, machine: Machine) -> str:
    """Return the file of one crontab, which ties its jobs to the machine and to its time zone."""
    crontab, defaults = conversion.crontab, choose_own_defaults(conversion)
    zone = conversion.setup.zone or machine.zone
    head = _OWN_HEAD.format(
        host=_quote_literal(machine.host),
        path=_quote_literal(crontab.path),
        checksum=hash_content(crontab.lines),
        zone="utc: false" if zone is None else f"timezone: {_quote(zone)}",
    )
    parts = [head, _OUTPUT, _OWN_VARIABLES, *_format_defaults(defaults, machine.has_sendmail), "jobs:\n"]
    for job in conversion.jobs:
        parts += _format_job(job, defaults)
        line = crontab.lines[job.entry.line.number - 1]
        parts.append(f'    importedFrom: {{lineChecksum: "{hash_line(line)}"}}\n')
    return "".join(parts)


def format_common_file(conversions: Sequence[Conversion], *, has_sendmail: bool) -> str:
    """Return the printed form, which has the jobs of all crontabs."""
    if not conversions:
        return "jobs: []\n"
    defaults = choose_common_defaults(conversions)
    parts = [_COMMON_HEAD, _OUTPUT]
    if conversions[0].crontab.is_live:
        parts.append(_OWN_VARIABLES)
    parts += [*_format_defaults(defaults, has_sendmail), "jobs:\n"]
    for conversion in conversions:
        parts.append(f"  # From {_quote(conversion.crontab.path)}\n")
        for job in conversion.jobs:
            parts += _format_job(job, defaults)
    return "".join(parts)


def _format_defaults(defaults: Defaults, has_sendmail: bool) -> Iterator[str]:
    if defaults.user is not None:
        yield f"  user: {_quote_literal(defaults.user)}\n"
    if defaults.directory is not None:
        yield f"  workingDirectory: {_quote_literal(defaults.directory)}\n"
    yield from _format_variables(defaults.variables, indent="  ")
    if defaults.mail is not None:
        keys = f"        to: {_quote_literal(defaults.mail.to)}\n"
        yield _MAIL.format(keys=keys if has_sendmail else keys + _SMTP)


def _format_job(job: ImportedJob, defaults: Defaults) -> Iterator[str]:
    line = job.entry.line
    command, input_variables = hide_input(line) if job.entry.crontab.is_live else (line.command, {})
    yield f"  - name: {_quote(job.name)}\n"
    yield from _format_command(command)
    yield _format_schedule(line)
    if line.zone is not None:
        yield f"    timezone: {_quote(line.zone)}\n"
    if job.at_each_start:
        yield "    atEachStart: true           # also after a restart of the service\n"
    if line.user is not None and line.user != defaults.user:
        yield f"    user: {_quote_literal(line.user)}\n"
    if line.shell is not None:
        yield f"    shell: {_quote(line.shell)}\n"
    if job.directory != defaults.directory:
        note = f"  # the home {_quote(job.missing_home)} does not exist" if job.missing_home else ""
        yield f"    workingDirectory: {_quote_literal(job.directory)}{note}\n"
    yield from _format_variables({**_find_own_variables(job, defaults), **input_variables}, indent="    ")
    yield from _format_own_mail(job.mail, defaults.mail or _NO_MAIL)
    if job.has_guard:
        yield _GUARD
    elif job.ends_in_grep:
        yield _GREP
    if job.skips_if_locked:
        yield _LOCK
    elif job.never_overlaps:
        yield _NO_OVERLAP


def _format_command(command: str) -> Iterator[str]:
    lines = command.removesuffix("\n").split("\n")
    if "\n" in command and all(line.isprintable() for line in lines):
        yield "    command: |\n"
        yield from (f"      {line}\n" if line else "\n" for line in lines)
    else:
        yield f"    command: {_quote(command)}\n"


def _format_schedule(line: CronLine) -> str:
    when, delayed = " ".join(line.when.split()), " ".join(line.delayed.split())
    if every := EVERY.match(when):
        return f"    schedule: {{every: {_quote(every[1])}}}\n"
    note = "" if delayed == when else f"  # {when}, moved by RANDOM_DELAY"
    return f"    schedule: {_quote(delayed)}{note}\n"


def _format_variables(variables: Mapping[str, str], indent: str) -> Iterator[str]:
    if variables:
        yield f"{indent}environment:\n"
    for name, value in variables.items():
        yield f"{indent}  - {{key: {_quote(name)}, value: {_quote_literal(value)}}}\n"


def _format_own_mail(mail: Mail, usual: Mail) -> Iterator[str]:
    """Yield the keys in which a job's mail differs from that of ``defaults``."""
    after_success = mail if mail.after_success else _NO_MAIL
    for hook, wanted in (("onSuccess", after_success), ("onFailure", mail), ("alert", mail)):
        keys = []
        if wanted.to != usual.to:
            keys.append(f"to: {_quote_literal(wanted.to)}")
        if wanted.to and wanted.sender:
            keys.append(f"from: {_quote_literal(wanted.sender)}")
        if keys:
            yield f"    {hook}: {{report: {{mailto: {{{', '.join(keys)}}}}}}}\n"


def _quote_literal(value: str) -> str:
    """Quote a value and escape ``$``, which cron treats literally and cronstable would expand."""
    return _quote(value.replace("$", "$$"))


def _quote(text: str) -> str:
    """Format a YAML string, quoted if needed. Escape unprintable characters, as YAML breaks lines at some."""
    plain = re.fullmatch(r"[A-Za-z/][A-Za-z0-9/._-]*", text)
    keywords = ("true", "false", "yes", "no", "on", "off", "null", "y", "n")
    if plain and text.lower() not in keywords:
        return text
    quoted = json.dumps(text, ensure_ascii=False)
    return "".join(c if c.isprintable() else f"\\U{ord(c):08x}" for c in quoted)
