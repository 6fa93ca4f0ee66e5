"""Parses classic crontabs, as described in crontab(5).

A variable applies to the lines below it. ``CRON_TZ`` sets their time zone (UTC by default) and ``SHELL`` their shell.
Only a line feed ends a line. The first unescaped ``%`` ends the command. The rest is its standard input, in which each
further ``%`` is a line break.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable, Iterator, Mapping
from os.path import basename
from typing import Final

from msgspec import Struct, field

from cronstable.config.job_options import FileDefaults, OptionsBuilder, account_exists
from cronstable.config.model import Findings
from cronstable.cron.expression import Schedule, ScheduleError
from cronstable.model.finding import Finding, Severity
from cronstable.model.job import Job, Json

_VARIABLE: Final = re.compile(r"""\s*(["']?)([A-Za-z_][A-Za-z0-9_]*)\1\s*=\s*(.*?)\s*""", re.DOTALL)
_ENTRY: Final = re.compile(r"[ \t]*(@[A-Za-z]+|(?:\S+[ \t]+){4}\S+)(?:[ \t]+(.*))?", re.DOTALL)
_FIRST_COLUMN: Final = re.compile(r"[ \t]*(?:@[A-Za-z]+|[0-9*H][-0-9*,/()H]*)[ \t]")
_PERCENT: Final = re.compile(r"(?<!\\)%")


def is_crontab(path: str) -> bool:
    """Return True if the file's name marks it as a crontab."""
    name = basename(path)
    return name == "crontab" or name.endswith((".crontab", ".cron"))


def looks_like_crontab(text: str) -> bool:
    """Return True if the first line that is not blank or a comment looks like a crontab line."""
    for line in text.split("\n"):
        if line.strip() and not line.lstrip().startswith("#"):
            return bool(_FIRST_COLUMN.match(line) or _VARIABLE.fullmatch(line))
    return False


_SHELLS: Final = frozenset({"", "sh", "ash", "bash", "dash", "ksh", "mksh", "zsh"})
"""The shells that support here-documents. The empty name means the system's shell."""


class CronLine(Struct, frozen=True):
    """One crontab entry with the variables set above it. Only system crontabs have a ``user``."""

    number: int
    when: str
    command: str
    variables: Mapping[str, str]
    zone: str | None = None
    shell: str | None = None
    mailto: str | None = None
    user: str | None = None


ProblemCallback = Callable[[int, str, str | None, Severity], None]
"""A callback that receives the line number, message, hint and severity of a problem."""


class CrontabReader(Struct):
    """Parses one crontab. It reports each bad line and continues with the next.

    ``system`` selects the format of /etc/crontab, whose sixth column is a user. ``path`` is the PATH used to tell a
    program from a user name.
    """

    report: ProblemCallback
    system: bool = False
    path: str | None = None
    _variables: dict[str, str] = field(default_factory=dict)
    _zone: str | None = None
    _shell: str | None = None
    _mailto: str | None = None

    def parse(self, data: bytes) -> Iterator[CronLine]:
        """Yield the valid entries in order."""
        for number, raw in enumerate(data.split(b"\n"), start=1):
            try:
                line = raw.decode("utf-8-sig" if number == 1 else "utf-8").removesuffix("\r")
            except UnicodeDecodeError:
                self._report_error(number, "not UTF-8")
                continue
            if not line.strip() or line.lstrip().startswith("#"):
                continue
            variable = _VARIABLE.fullmatch(line)
            if variable is not None and not _FIRST_COLUMN.match(line):
                self._set_variable(number, variable[2], variable[3])
            else:
                yield from self._parse_entry(number, line)

    def _set_variable(self, number: int, name: str, value: str) -> None:
        if len(value) >= 2 and value[0] == value[-1] and value[0] in "'\"":
            value = value[1:-1]
        if name == "CRON_TZ":
            self._zone = value or None
        elif name == "SHELL":
            self._shell = value
        elif name == "MAILTO":
            self._mailto = value
            message = "`MAILTO` has no effect; reports are configured in YAML"
            self.report(number, message, None, Severity.ADVISORY)
        else:
            self._variables[name] = value

    def _parse_entry(self, number: int, line: str) -> Iterator[CronLine]:
        entry = _ENTRY.fullmatch(line)
        if entry is None:
            self._report_error(
                number, "not a line of a crontab", "five columns and a command, a nickname, or NAME=value"
            )
            return
        when, command = entry[1], (entry[2] or "").strip()
        user: str | None = None
        if self.system:
            user, command = [*command.split(None, 1), "", ""][:2]
        if not command:
            self._report_error(number, f"there is no command after the {'user' if user else 'schedule'}")
            return
        if not self.system and self._starts_with_user(command):
            hint = (
                "a user crontab has no user column; remove the column, or convert the file to YAML with "
                "`cronstable import crontab --system`"
            )
            message = f"the sixth column `{command.split()[0]}` looks like a user name, not a command"
            self._report_error(number, message, hint)
            return
        script = self._attach_input(number, command)
        if script is not None:
            variables = dict(self._variables)
            nickname = "@daily" if when.lower() == "@midnight" else when
            yield CronLine(number, nickname, script, variables, self._zone, self._shell, self._mailto, user)

    def _attach_input(self, number: int, command: str) -> str | None:
        """Return the command with its ``%`` input as a here-document, or None if the shell cannot do that."""
        program, *rest = _PERCENT.split(command)
        program = program.replace("\\%", "%")
        if not rest:
            return program
        if basename(self._shell or "") not in _SHELLS:
            hint = "write \\% for the character, or let the command itself read its input"
            self._report_error(
                number, f"what follows a `%` is standard input, which {self._shell} cannot be given", hint
            )
            return None
        text = "\n".join(rest).replace("\\%", "%").removesuffix("\n")
        end = "INPUT"
        while end in text.split("\n"):
            end += "_"
        # The closing brace gets its own line, so that a trailing comment in the command cannot hide it.
        body = "" if rest == [""] else f"{text}\n"
        return f"{{ {program.rstrip()}\n}} <<'{end}'\n{body}{end}\n"

    def _starts_with_user(self, command: str) -> bool:
        first, *rest = command.split()
        if not rest or not account_exists("user", first):
            return False
        return shutil.which(first, path=self.path) is None

    def _report_error(self, number: int, message: str, hint: str | None = None) -> None:
        self.report(number, message, hint, Severity.ERROR)


def read_crontab(file: str, data: bytes, options: OptionsBuilder, findings: Findings) -> Iterator[Job]:
    """Yield the jobs of a user crontab, each named ``<file name>:<line>``."""

    def report(number: int, message: str, hint: str | None, severity: Severity = Severity.ERROR) -> None:
        findings.add(Finding(file, number, 1, (), message, severity, hint=hint))

    for line in CrontabReader(report, path=options.environ.get("PATH")).parse(data):
        keys: dict[str, Json] = {"environment": [{"key": key, "value": value} for key, value in line.variables.items()]}
        if line.zone is not None:
            keys["timezone"] = line.zone
        if line.shell is not None:
            keys["shell"] = line.shell
        prepared = options.prepare(keys, FileDefaults())
        for problem in prepared.problems:
            report(line.number, problem.message, problem.hint)
        name = f"{basename(file)}:{line.number}"
        try:
            schedule = Schedule.parse(line.when, job_name=name, zone=prepared.zone)
        except ScheduleError as error:
            report(line.number, str(error), error.hint)
        else:
            yield Job(name, line.command, schedule, prepared.options, f"{file}:{line.number}")
