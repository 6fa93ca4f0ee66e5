"""``cronstable import crontab``, which converts a classic crontab to YAML."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator
from datetime import UTC
from typing import BinaryIO

import click

from cronstable.config.crontab import CronLine, CrontabReader
from cronstable.cron.expression import Schedule, ScheduleError
from cronstable.model.finding import Severity

_HEAD = """\
# As in cron, schedules use the host's time zone unless CRON_TZ was set, and output does not fail a run.
defaults:
  utc: false
  failsWhen:
    producesStdout: false
    producesStderr: false
"""
_HOME = """\
  # cron starts commands in the home directory.
  workingDirectory: "~"
"""


@click.group("import")
def import_command() -> None:
    """Convert the configuration of another scheduler."""


@import_command.command("crontab")
@click.argument("file", type=click.File("rb"))
@click.option("--system", is_flag=True, help="Read the sixth column as a user, as in /etc/crontab and /etc/cron.d.")
def crontab_command(file: BinaryIO, system: bool) -> int:
    """Print the jobs of the crontab FILE as YAML. Use - for standard input.

    Lines that cannot be converted are reported on standard error and make the exit code 1.
    """
    failed = False

    def report(number: int, message: str, hint: str | None, severity: Severity) -> None:
        nonlocal failed
        failed = failed or severity is Severity.ERROR
        remark = f"; {hint}" if hint and severity is Severity.ERROR else ""
        print(f"{file.name}:{number}: {message}{remark}", file=sys.stderr)

    entries: list[CronLine] = []
    for entry in CrontabReader(report, system=system).parse(file.read()):
        try:
            Schedule.parse(entry.when, job_name="", zone=UTC)
        except ScheduleError as error:
            report(entry.number, str(error), error.hint, Severity.ERROR)
            continue
        entries.append(entry)
    sys.stdout.write(format_yaml(entries))
    return 1 if failed else 0


def format_yaml(entries: list[CronLine]) -> str:
    """Format crontab entries as a complete YAML configuration."""
    if not entries:
        return "jobs: []\n"
    names: set[str] = set()
    mailto: str | None = None
    lines = ["jobs:\n"]
    for entry in entries:
        if entry.mailto != mailto:
            mailto = entry.mailto
            if mailto:
                lines.append(f"  # MAILTO={mailto}: cron mailed all output there; see onFailure.report.mail\n")
        lines += _format_job(entry, _choose_name(entry, names))
    # In a system crontab, the home directory depends on the user and is known only on the target host.
    home = _HOME if entries[0].user is None else ""
    return _HEAD + home + "".join(lines)


def _format_job(entry: CronLine, name: str) -> Iterator[str]:
    yield f"  - name: {_quote(name)}\n"
    if "\n" in entry.command and all(line.isprintable() for line in entry.command.split("\n")):
        yield "    command: |\n"
        yield from (f"      {line}\n" if line else "\n" for line in entry.command.removesuffix("\n").split("\n"))
    else:
        yield f"    command: {_quote(entry.command)}\n"
    yield f"    schedule: {_quote(' '.join(entry.when.split()))}\n"
    if entry.zone is not None:
        yield f"    timezone: {_quote(entry.zone)}\n"
    if entry.user is not None:
        yield f"    user: {_quote(entry.user)}\n"
    if entry.shell is not None:
        yield f"    shell: {_quote(entry.shell)}\n"
    if entry.variables.get("HOME"):
        yield f"    workingDirectory: {_quote_literal(entry.variables['HOME'])}\n"
    if entry.variables:
        yield "    environment:\n"
        for key, value in entry.variables.items():
            yield f"      - key: {key}\n        value: {_quote_literal(value)}\n"


def _quote_literal(value: str) -> str:
    """Quote a value and escape ``$``, which cron treats literally and cronstable would expand."""
    return _quote(value.replace("$", "$$"))


def _choose_name(entry: CronLine, taken: set[str]) -> str:
    """Name a job after its program. Add a number if the name is taken."""
    words = re.sub(r"^\{ ", "", entry.command).split()
    program = next((word for word in words if "=" not in word), "job").rpartition("/")[2]
    base = re.sub(r"[^A-Za-z0-9._-]+", "-", program).strip("-.") or "job"
    name, n = base, 1
    while name in taken:
        n += 1
        name = f"{base}-{n}"
    taken.add(name)
    return name


def _quote(text: str) -> str:
    """Format a YAML string, quoted if needed. Escape unprintable characters, as YAML breaks lines at some."""
    plain = re.fullmatch(r"[A-Za-z/][A-Za-z0-9/._-]*", text)
    keywords = ("true", "false", "yes", "no", "on", "off", "null", "y", "n")
    if plain and text.lower() not in keywords:
        return text
    quoted = json.dumps(text, ensure_ascii=False)
    return "".join(c if c.isprintable() else f"\\U{ord(c):08x}" for c in quoted)
