"""``cronstable import crontab``, which converts a classic crontab to YAML."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator
from datetime import UTC
from typing import BinaryIO

import click
from msgspec.structs import replace

from cronstable.cli.imported_names import choose_names
from cronstable.config.crontabs.reader import AT_EACH_START, SWITCH_ON, CronLine, CrontabReader
from cronstable.config.shell_text import uses_relative_path
from cronstable.config.zones import find_zone
from cronstable.cron.expression import Schedule, ScheduleError
from cronstable.cron.forms import parse_schedule
from cronstable.model.finding import Severity
from cronstable.plugin.text_files import MAX_CONFIG_BYTES, read_stream, split_lines

_HEAD = """\
# As in cron, schedules use the host's time zone unless CRON_TZ was set, and output is kept but fails no run.
defaults:
  utc: false
  captureStdout: true
  failsWhen:
    producesStdout: false
    producesStderr: false
"""
_HOME = """\
  # cron starts commands in the home directory.
  workingDirectory: "~"
"""
_EVERY = re.compile(r"\s*-?@every\s+(\S+)", re.IGNORECASE)


@click.command("crontab")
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
        remark = f"; {hint}" if hint else ""
        print(f"{file.name}:{number}: {message}{remark}", file=sys.stderr)

    try:
        text = read_stream(file, MAX_CONFIG_BYTES)
    except OSError as error:
        raise click.ClickException(f"{file.name} cannot be read: {error.strerror}") from None
    entries: list[CronLine] = []
    reader = CrontabReader(report, system=system, strict=True)
    for entry in _read_entries(reader, text):
        try:
            if every := _EVERY.match(entry.when):
                parse_schedule({"every": every[1]}, job_name="", zone=UTC)
            else:
                Schedule.parse(entry.when, job_name="", zone=UTC)
        except ScheduleError as error:
            report(entry.number, str(error), error.hint, Severity.ERROR)
            continue
        if entry.zone is not None and find_zone(entry.zone) is None:
            report(entry.number, f"unknown timezone `{entry.zone}`", "correct CRON_TZ", Severity.ERROR)
            continue
        if system and not entry.variables.get("HOME") and uses_relative_path(entry.command):
            message = "a relative path starts in the daemon's working directory"
            report(entry.number, message, f"set `workingDirectory` to the home of {entry.user}", Severity.ADVISORY)
        entries.append(entry)
    _, switch = reader.switches.get(AT_EACH_START, (0, ""))
    at_each_start = switch.lower() in SWITCH_ON
    # YAML is UTF-8 in any locale.
    click.echo(format_yaml(entries, file=getattr(file, "name", ""), at_each_start=at_each_start).encode(), nl=False)
    return 1 if failed else 0


def _read_entries(reader: CrontabReader, text: str) -> Iterator[CronLine]:
    """Yield the entries, including those with ``@every DURATION``. The reader sees a nickname in their place."""
    lines = split_lines(text)
    intervals = {}
    for number, line in enumerate(lines, 1):
        if found := _EVERY.match(line):
            intervals[number] = found
            lines[number - 1] = "@hourly" + line[found.end() :]
    for entry in reader.parse("\n".join(lines) if intervals else text):
        every = intervals.get(entry.number)
        yield replace(entry, when=f"@every {every[1]}", delay=None) if every else entry


def format_yaml(entries: list[CronLine], *, file: str = "", at_each_start: bool = False) -> str:
    """Format crontab entries as a complete YAML configuration."""
    if not entries:
        return "jobs: []\n"
    mailto: str | None = None
    lines = ["jobs:\n"]
    for entry, name in zip(entries, choose_names(entries, file), strict=True):
        if entry.mailto != mailto:
            mailto = entry.mailto
            if mailto:
                shown = mailto if mailto.isprintable() else _quote(mailto)
                lines.append(f"  # MAILTO={shown}: cron mailed all output there; see onFailure.report.mail\n")
        lines += _format_job(entry, name)
        if at_each_start and entry.when.lower() == "@reboot":
            lines.append("    atEachStart: true\n")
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
    when, delayed = " ".join(entry.when.split()), " ".join(entry.delayed.split())
    note = "" if delayed == when else f"  # {when}, moved by RANDOM_DELAY"
    if every := _EVERY.match(when):
        yield f"    schedule: {{every: {_quote(every[1])}}}\n"
    else:
        yield f"    schedule: {_quote(delayed)}{note}\n"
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


def _quote(text: str) -> str:
    """Format a YAML string, quoted if needed. Escape unprintable characters, as YAML breaks lines at some."""
    plain = re.fullmatch(r"[A-Za-z/][A-Za-z0-9/._-]*", text)
    keywords = ("true", "false", "yes", "no", "on", "off", "null", "y", "n")
    if plain and text.lower() not in keywords:
        return text
    quoted = json.dumps(text, ensure_ascii=False)
    return "".join(c if c.isprintable() else f"\\U{ord(c):08x}" for c in quoted)
