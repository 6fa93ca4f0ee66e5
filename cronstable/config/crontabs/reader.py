"""Parses classic crontabs, as described in crontab(5).

A variable applies to the lines below it. ``CRON_TZ`` sets their time zone and ``SHELL`` their shell. The first
unescaped ``%`` ends the command. The rest is its standard input, in which each further ``%`` is a line break.
"""

import os
import re
import shutil
import zlib
from collections.abc import Callable, Iterator, Mapping
from os.path import basename
from typing import Final

from msgspec import Struct, field

from cronstable.config.limits import MAX_JOBS, TOO_MANY_JOBS
from cronstable.config.pasted import check_command, check_line_end, check_value
from cronstable.config.shell_text import is_builtin, refers_to_variable, remove_quoted
from cronstable.config.validation.accounts import find_account
from cronstable.cron.delay import delay_expression
from cronstable.model.finding import Severity
from cronstable.system.share_reads import check_in_time
from cronstable.system.text_files import has_bad_bytes, split_lines

LIKE_CRON: Final = "CRONSTABLE_LIKE_CRON"
"""The variable whose 0 turns off cron's time zone, working directory and ``RANDOM_DELAY`` for a whole crontab."""
AT_EACH_START: Final = "CRONSTABLE_AT_EACH_START"
"""The variable that sets ``atEachStart`` for a whole crontab."""
CAPTURE_STDOUT: Final = "CRONSTABLE_CAPTURE_STDOUT"
"""The variable that sets ``captureStdout`` for a whole crontab."""
SWITCH_ON: Final = ("1", "true", "yes", "on")

_NAME_COMMENT: Final = re.compile(r"#[#\s]*cronstable[\s:_-]+name\s*[:=](.*)", re.IGNORECASE | re.DOTALL)
"""Matches the comment that names a job. It has the product's name, so that no older comment renames one."""
_VARIABLE: Final = re.compile(r"""\s*(["']?)([A-Za-z_][A-Za-z0-9_]*)\1\s*=(.*)""", re.DOTALL)
# cronie does not log an entry that starts with a minus.
_ENTRY: Final = re.compile(r"\s*-?(@[A-Za-z]+|(?:\S+\s+){4}\S+)(?:\s+(.*))?", re.DOTALL)
_FIRST_COLUMN: Final = re.compile(r"\s*-?(?:@[A-Za-z]+|[0-9*H~][-0-9*,/()H~]*)\s")
_OPTIONS: Final = re.compile(r"(?:-[nq]+\s+)+")
_PERCENT: Final = re.compile(r"(?<!\\)%")
_DAYS: Final = "mon|tue|wed|thu|fri|sat|sun"
_EXTRA_COLUMN: Final = rf"(?i)(?:[0-9*?]|{_DAYS})(?:[-0-9*,/#L]|{_DAYS})*"
_ENTRY_IN_VALUE: Final = r"""(?:[^\s"'*@\d]\S*|\d|"[^"]*"|'[^']*')\s+(?:@[a-z]+|(?:[-0-9*,/~H]+\s+){3}\S+\s+\S+)\s+\S"""
_PLAIN_ENTRY: Final = r"\s*-?(?:@[a-z]+|(?:[-0-9*,/~H]+\s+){3}\S+\s+\S+)\s+[^\s\d]"
_USER_NAME: Final = r"[A-Za-z_][\w.@-]*"
_SYSTEM_HINT: Final = (
    "if it is a program, write its full path; if it is a user, remove the column, or convert the file to YAML with "
    "`cronstable import crontab --system`"
)
_NAME_HINT: Final = "put the comment on a line of its own, right above the job"
_MAX_DELAY: Final = 24 * 60


def looks_like_crontab(text: str) -> bool:
    """Return True if the first line that is not blank or a comment looks like a crontab line."""
    for line in split_lines(text):
        if line.strip() and not line.lstrip().startswith("#"):
            return bool(_FIRST_COLUMN.match(line) or _VARIABLE.fullmatch(line))
    return False


def has_crontab_entry(text: str) -> bool:
    """Return True if the text begins like a crontab and has a job. A file of variables only begins like one."""
    entries = (line for line in split_lines(text) if _FIRST_COLUMN.match(line))
    return looks_like_crontab(text) and any(re.match(_PLAIN_ENTRY, line) for line in entries)


_SHELLS: Final = frozenset({"", "sh", "ash", "bash", "dash", "ksh", "mksh", "zsh"})
"""The shells that support here-documents. The empty name means the system's shell."""


class CronLine(Struct, frozen=True):
    """One crontab entry with the variables set above it. Only system crontabs have a ``user``.

    ``delay``: the minutes drawn for ``RANDOM_DELAY``, if it is set. ``name``: the name that a comment gives it.
    ``mails_only_failures``: the line has cronie's option ``-n``. ``command`` has the text after a ``%`` as a
    here-document. ``program`` and ``stdin`` are its two parts.
    """

    number: int
    when: str
    command: str
    variables: Mapping[str, str]
    zone: str | None = None
    shell: str | None = None
    mailto: str | None = None
    user: str | None = None
    delay: int | None = None
    name: str | None = None
    mails_only_failures: bool = False
    program: str = ""
    stdin: str | None = None

    @property
    def delayed(self) -> str:
        """The schedule with ``delay`` applied."""
        return delay_expression(self.when, self.delay) if self.delay else self.when


ProblemCallback = Callable[[int, str, str | None, Severity], None]
"""A callback that receives the line number, message, hint and severity of a problem."""


class CrontabReader(Struct):
    """Parses one crontab. It reports each bad line and continues with the next.

    ``system`` selects the format of /etc/crontab, whose sixth column is a user. ``path`` is the PATH used to tell a
    program from a user name. ``for_import`` rejects a line that cron accepts but that cannot work. Without it, such a
    line is an advisory, so that it does not stop the file's other jobs. If ``offline``, the jobs run on another
    machine, which has other programs and users. With ``passes_all``, ``CRON_TZ`` and the switches are also variables of
    the jobs, as under cron.

    After parsing, ``switches`` holds the line number and value of each switch that is set, such as ``LIKE_CRON``.
    """

    report: ProblemCallback
    system: bool = False
    path: str | None = None
    for_import: bool = False
    offline: bool = False
    report_skipped: Callable[[int, str], None] = lambda *_: None  # gets a line, and what ``offline`` has not checked
    passes_all: bool = False
    switches: dict[str, tuple[int, str]] = field(default_factory=dict)
    _name: tuple[int, str] | None = None  # the comment that waits for its entry
    _variables: dict[str, str] = field(default_factory=dict)
    _zone: str | None = None
    _shell: str | None = None
    _mailto: str | None = None
    _max_delay: int = 0
    _seed: int | None = None
    _unchecked_tz: int | None = None
    _programs: dict[str, bool] = field(default_factory=dict)

    def parse(self, text: str) -> Iterator[CronLine]:
        """Yield the valid entries in order."""
        lines = split_lines(text)
        if len(lines) > MAX_JOBS:
            entries = sum(1 for line in filter(None, lines) if _FIRST_COLUMN.match(line))
            if entries > MAX_JOBS:
                self._report_error(1, TOO_MANY_JOBS)
                return
        for number, line in enumerate(lines, start=1):
            if remark := check_line_end(line):
                self._advise(number, remark)
            if not line.strip() or line.lstrip().startswith("#"):
                self._read_comment(number, line.strip())
                continue
            if has_bad_bytes(line) and not self._can_keep_bytes(line):
                self._report_error(number, "not UTF-8", "save the file as UTF-8")
            elif (variable := _VARIABLE.fullmatch(line)) and not _FIRST_COLUMN.match(line):
                self._drop_name()
                self._check_variable(number, variable[2], variable[3].strip())
                self._set_variable(number, variable[2], variable[3].strip())
            elif entry := self._parse_entry(number, line):
                yield entry
            self._name = None
        self._drop_name()

    def _can_keep_bytes(self, line: str) -> bool:
        """Return True if the line's bad bytes are in its command, which keeps them as under cron."""
        if self.for_import:  # YAML cannot hold them.
            return False
        entry = _ENTRY.fullmatch(line) if _FIRST_COLUMN.match(line) else None
        return entry is not None and not has_bad_bytes(entry[1])

    def _read_comment(self, number: int, text: str) -> None:
        if (found := _NAME_COMMENT.fullmatch(text)) is None:
            # The name of a job that is commented out must not pass to the next job.
            if self._name is not None and _FIRST_COLUMN.match(rest := text.lstrip("#")) and _ENTRY.fullmatch(rest):
                self._name = None
            return
        self._drop_name()
        name = found[1].strip()
        name = name[1:-1] if _is_quoted(name) else name
        if re.fullmatch(r"\w[\w.:@+/-]*", name):
            self._name = (number, name)
        else:
            self._advise(number, "this is not a usable name", "use letters, digits, `-`, `_` and `.`, without spaces")

    def _drop_name(self) -> None:
        if self._name is not None:
            self._advise(self._name[0], f"no job gets the name `{self._name[1]}`", _NAME_HINT)
            self._name = None

    def _check_variable(self, number: int, name: str, value: str) -> None:
        if re.match(_ENTRY_IN_VALUE, value):
            setting = f"CRON_TZ={value.split()[0]}" if name in ("TZ", "CRON_TZ") else f"{name}=..."
            message = f"the whole line is the value of {name}, so it defines no job"
            self._report_broken(number, message, f"write {setting} on a line of its own, above the schedule")
        elif remark := check_value(value):
            self._advise(number, f"the value of {name} {remark}")
        elif re.search(r"\s#", value) and not _is_quoted(value):
            self._advise(number, f"the text after ` #` is part of the value of {name}", "give a comment its own line")
        elif "$" in value and refers_to_variable(value, {name, *self._variables}):
            self._advise(number, f"variables in the value of {name} are not expanded", "write the whole value")

    def _set_variable(self, number: int, name: str, value: str) -> None:
        if _is_quoted(value):
            value = value[1:-1]
        if name == "CRON_TZ":
            self._zone = value or None
        elif name == "SHELL":
            self._shell = value
        elif name in (LIKE_CRON, AT_EACH_START, CAPTURE_STDOUT):
            self.switches[name] = (number, value)
        elif name == "MAILTO":
            self._mailto = value
        is_setting = name in ("CRON_TZ", LIKE_CRON, AT_EACH_START, CAPTURE_STDOUT)
        if name not in ("SHELL", "MAILTO") and (self.passes_all or not is_setting):
            # Earlier entries share the old mapping.
            self._variables = {**self._variables, name: value}
        if name == "TZ":
            self._unchecked_tz = number if len(value.split()) == 1 else None
        elif name == "PATH":
            self._programs.clear()
        elif name == "RANDOM_DELAY":
            is_valid = re.fullmatch("[0-9]{1,4}", value) and int(value) <= _MAX_DELAY
            self._max_delay = int(value) if is_valid else 0
            if value and not is_valid:
                self._advise(number, "`RANDOM_DELAY` delays no job", f"write a number of minutes, 0 to {_MAX_DELAY}")

    def _parse_entry(self, number: int, line: str) -> CronLine | None:
        entry = _ENTRY.fullmatch(line)
        if entry is None:
            hint = "remove `export`" if line.split()[0] == "export" else None
            self._report_error(
                number, "not a line of a crontab", hint or "five columns and a command, a nickname, or NAME=value"
            )
            return None
        when, command = entry[1], (entry[2] or "").strip()
        if not self._check_columns(number, when, command):
            return None
        user: str | None = None
        if self.system:
            user, command = [*command.split(None, 1), "", ""][:2]
        # These options of cronie and the BSDs turn off mail and logging.
        options = _OPTIONS.match(command)
        command = command[options.end() :] if options else command
        if not command:
            self._report_error(number, f"there is no command after the {'user' if user else 'schedule'}")
            return None
        if not (self._check_user(number, user, command) and self._check_command(number, command)):
            return None
        program, stdin = _split_input(command)
        script = self._attach_input(number, program, stdin)
        if script is None:
            return None
        self._check_tz()
        when = "@daily" if when.lower() == "@midnight" else when
        delay = self._draw_delay(command)
        name = self._name[1] if self._name is not None else None
        return CronLine(
            number,
            when,
            script,
            self._variables,
            zone=self._zone,
            shell=self._shell,
            mailto=self._mailto,
            user=user,
            delay=delay,
            name=name,
            mails_only_failures=options is not None and "n" in options[0],
            program=program,
            stdin=stdin,
        )

    def _draw_delay(self, command: str) -> int | None:
        """Derive the delay from the first delayed command. As in cronie, entries share it and so keep their order."""
        if not self._max_delay:
            return None
        if self._seed is None:
            self._seed = zlib.crc32(command.encode("utf-8", "surrogateescape"))
        return self._seed * (self._max_delay + 1) >> 32

    def _check_tz(self) -> None:
        if self._unchecked_tz is not None and self._zone is None:
            message = "`TZ` sets the time zone of the commands, not of the schedules"
            self._advise(self._unchecked_tz, message, f"to move the schedules, add CRON_TZ={self._variables['TZ']}")
            self._unchecked_tz = None

    def _check_columns(self, number: int, when: str, command: str) -> bool:
        """Report a schedule that continues in the command. Return False to drop the line."""
        first, second = [*command.split(None, 2), "", ""][:2]
        if not re.fullmatch(_EXTRA_COLUMN, first) or not _FIRST_COLUMN.match(when) or self._is_program(first):
            return True
        columns = [*when.split(), first]
        if re.match("[0-9]{4}", first):
            hint = f'a year needs YAML: schedule: "{" ".join(columns)}"'
        else:
            year = second if re.fullmatch(_EXTRA_COLUMN, second) else "*"
            hint = f'seconds need YAML: schedule: "{" ".join(columns)} {year}"'
            if columns[0] == "0" and year == "*":
                hint = f"if the first column is seconds, write {' '.join(columns[1:])}"
        message = f"a crontab has five time columns, so `{first}` is read as the command and this job cannot work"
        return self._report_broken(number, message, hint)

    def _check_user(self, number: int, user: str | None, command: str) -> bool:
        """Report a user column that is missing, unexpected or names no account. Return False to drop the line."""
        if user is not None:
            if "/" in user:
                self._report_error(number, "the sixth column is not a user name", "add the user, or omit --system")
                return False
            if find_account("user", user) is None:
                self._advise(number, f"this machine has no user `{user}`", "create it where the jobs will run")
            return True
        first, *rest = command.split(None, 1)
        if not rest or not re.fullmatch(_USER_NAME, first) or self._is_program(first):
            return True
        if self.offline and first != "root":
            self.report_skipped(number, f"the search for the program `{first}`")
            return True
        if find_account("user", first) is not None:
            self._report_error(
                number, f"the sixth column `{first}` looks like a user name, not a command", _SYSTEM_HINT
            )
            return False
        if not re.match(r"[-<>|&;#]|[0-9]>", rest[0]):
            message = f"the sixth column `{first}` is not a program on this machine, and may be a user name"
            self._advise(number, message, _SYSTEM_HINT)
        return True

    def _is_program(self, word: str) -> bool:
        if word not in self._programs:
            places = (f"{folder}/{word}" for folder in self._list_search_folders())
            self._programs[word] = is_builtin(word) or any(check_in_time(shutil.which, place) for place in places)
        return self._programs[word]

    def _list_search_folders(self) -> Iterator[str]:
        """Yield the folders of the default search path, and those of the crontab's own ``PATH``."""
        for path in {self.path, self._variables.get("PATH", self.path)}:
            if path == "":
                continue
            environment = None if path is None else {"PATH": path}
            for folder in os.get_exec_path(environment):
                yield folder or "."

    def _check_command(self, number: int, command: str) -> bool:
        """Report pasted characters and a ``%`` that is not meant as input. Return False to drop the line."""
        if "\0" in command:
            return self._report_broken(number, "the command contains a NUL character", "remove it")
        if "#" in command and _NAME_COMMENT.match(command, command.rindex("#")):
            self._advise(number, "a comment after the command names no job", _NAME_HINT)
        program, *rest = _PERCENT.split(command, maxsplit=1)
        if remark := check_command(program):
            self._advise(number, f"the command {remark}")
        if not rest:
            return True
        hint = "write \\% for each percent sign"
        if opened := remove_quoted(program)[1]:
            message = f"a `%` ends the command before its {opened} is closed, so this job cannot work"
            return self._report_broken(number, message, hint)
        last_word = program.rpartition(" ")[2]
        if re.search(r"^\+|^[0-9]+$|://|=", last_word) or re.search(r"> ?[/&]| \| |&&", rest[0]):
            self._advise(number, "a `%` ends the command, and the rest of the line is its standard input", hint)
        return True

    def _attach_input(self, number: int, program: str, stdin: str | None) -> str | None:
        """Return the program with its input as a here-document, or None if the shell cannot do that."""
        if stdin is None:
            return program
        if basename(self._shell or "") not in _SHELLS:
            hint = "write \\% for the character, or let the command itself read its input"
            self._report_error(
                number, f"the text after a `%` is standard input, which {self._shell} cannot be given", hint
            )
            return None
        end = "INPUT"
        while end in stdin.split("\n"):
            end += "_"
        # The closing brace gets its own line, so that a trailing comment in the command cannot hide it.
        return f"{{ {program.rstrip()}\n}} <<'{end}'\n{stdin}{end}\n"

    def _report_broken(self, number: int, message: str, hint: str) -> bool:
        """Report a line that cron accepts but that cannot work. Return True if it is kept."""
        self.report(number, message, hint, Severity.ERROR if self.for_import else Severity.ADVISORY)
        return not self.for_import

    def _advise(self, number: int, message: str, hint: str | None = None) -> None:
        self.report(number, message, hint, Severity.ADVISORY)

    def _report_error(self, number: int, message: str, hint: str | None = None) -> None:
        self.report(number, message, hint, Severity.ERROR)


def _is_quoted(value: str) -> bool:
    return len(value) >= 2 and value[0] == value[-1] and value[0] in "'\""


def _split_input(command: str) -> tuple[str, str | None]:
    """Split a command at its first ``%`` into the program and its standard input. Without a ``%``, the input is None.

    As in cron, each further ``%`` is a line break, and an input that is not empty ends with one.
    """
    program, *rest = (part.replace("\\%", "%") for part in _PERCENT.split(command))
    if not rest:
        return program, None
    text = "\n".join(rest)
    if text and not text.endswith("\n"):
        text += "\n"
    return program, text
