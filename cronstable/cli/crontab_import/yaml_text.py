"""Formats imported jobs as a configuration that a person can read and change."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from cronstable.cli.crontab_import.entries import EVERY
from cronstable.cli.crontab_import.jobs import ImportedJob, Mail
from cronstable.config.crontabs.reader import CronLine

_HEAD: Final = """\
# As in cron, schedules use the host's time zone unless CRON_TZ was set, and output is kept but fails no run.
defaults:
  utc: false
  captureStdout: true
  failsWhen:
    producesStdout: false
    producesStderr: false
"""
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
_LOCK: Final = """\
    # Otherwise flock would fail each run that overlaps another.
    concurrencyPolicy: Forbid
"""
_NO_MAIL: Final = Mail("")


def format_yaml(jobs: Sequence[ImportedJob], *, has_sendmail: bool) -> str:
    """Return a whole configuration. What the jobs have in common is in its ``defaults``."""
    if not jobs:
        return "jobs: []\n"
    variables = _find_usual_variables(jobs)
    parts = [_HEAD, *_format_variables(variables, indent="  ")]
    mail = _NO_MAIL
    if addresses := {job.mail.to for job in jobs} - {""}:
        # A job that is added to the file later must not mail its output to one of several users.
        mail = Mail(addresses.pop() if len(addresses) == 1 else "root")
        keys = f"        to: {_quote_literal(mail.to)}\n"
        parts.append(_MAIL.format(keys=keys if has_sendmail else keys + _SMTP))
    parts.append("jobs:\n")
    crontab = None
    for job in jobs:
        if job.entry.crontab is not crontab:
            crontab = job.entry.crontab
            parts.append(f"  # From {_quote(crontab.path)}\n")
        parts += _format_job(job, variables, mail)
    return "".join(parts)


def _find_most_common(values: Iterable[str]) -> str:
    [(value, _)] = Counter(values).most_common(1)
    return value


def _find_usual_variables(jobs: Sequence[ImportedJob]) -> dict[str, str]:
    """Return the variables that all jobs have, because a job can change an inherited one but not remove it."""
    names = [name for name in jobs[0].variables if all(name in job.variables for job in jobs)]
    return {name: _find_most_common(job.variables[name] for job in jobs) for name in names}


def _format_job(job: ImportedJob, usual_variables: Mapping[str, str], usual_mail: Mail) -> Iterator[str]:
    line = job.entry.line
    yield f"  - name: {_quote(job.name)}\n"
    yield from _format_command(line.command)
    yield _format_schedule(line)
    if line.zone is not None:
        yield f"    timezone: {_quote(line.zone)}\n"
    if job.at_each_start:
        yield "    atEachStart: true           # also after a restart of the service\n"
    if line.user is not None:
        yield f"    user: {_quote_literal(line.user)}\n"
    if line.shell is not None:
        yield f"    shell: {_quote(line.shell)}\n"
    note = f"  # the home {_quote(job.missing_home)} does not exist" if job.missing_home else ""
    yield f"    workingDirectory: {_quote_literal(job.directory)}{note}\n"
    own = {name: value for name, value in job.variables.items() if usual_variables.get(name) != value}
    yield from _format_variables(own, indent="    ")
    yield from _format_own_mail(job.mail, usual_mail)
    if job.has_guard:
        yield _GUARD
    if job.skips_if_locked:
        yield _LOCK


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
