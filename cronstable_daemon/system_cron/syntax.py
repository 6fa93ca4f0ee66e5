"""Finds the lines that a cron may read in another way than ``CrontabReader``, which forgives more. The rules are pure.

Each pattern describes what is certain, and not all that a cron accepts. A test compares them with the real programs.
"""

import re
from collections.abc import Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

from cronstable.config.pasted import name_character
from cronstable.process.clean_environment import STANDARD_PATH
from cronstable.system.text_files import has_bad_bytes
from cronstable_daemon.system_cron.crons import Cron, Setup
from cronstable_daemon.system_cron.reasons import Doubt, Reason

_COMMENT: Final = re.compile(r"[ \t]*(?:#.*)?", re.DOTALL)
_ASSIGNMENT: Final = re.compile(r"""\s*+("[^"]*"|'[^']*'|[^\s=]*+)\s*+=""")
_VARIABLE: Final = re.compile(r"""[ \t]*[A-Za-z_][A-Za-z0-9_]*[ \t]*=[ \t]*+("[^"]*"|'[^']*'|[^"'].*|)""")
_DEBIAN_VARIABLE: Final = re.compile(r"""[ \t]*[^\s="']+[ \t]*=[ \t]*+(?:"[^"]*"\s*|'[^']*'\s*|[^\s"'].*)""", re.ASCII)
_BUSYBOX_VARIABLE: Final = re.compile(r"""[ \t]*\w+=(?:""|[^\s#"']*)""")
_JOB: Final = re.compile(r"[ \t]*(@[^ \t]+|(?:[^ \t]+[ \t]+){4}[^ \t]+)[ \t]+([^ \t].*)", re.DOTALL)
_USER_COLUMN: Final = re.compile(r"([^ \t]+)[ \t]+([^ \t].*)", re.DOTALL)
_BEFORE_INPUT: Final = re.compile(r"(?:\\.?|[^\\%])*+", re.DOTALL)
"""Matches a command up to the ``%`` that starts its input. A backslash protects any character, also a backslash."""
_ITEM: Final = re.compile(r"(?:\*|(?P<first>\w{1,9})-(?P<last>\w{1,9}))(?:/0*[1-9][0-9]{0,3})?|(?P<only>\w{1,9})")
_RANDOM_ITEM: Final = re.compile(r"[0-9]*~[0-9]*")
_NICKNAMES: Final = ("@reboot", "@yearly", "@annually", "@monthly", "@weekly", "@daily", "@midnight", "@hourly")
_MAX_LINE: Final = 30_000  # Linux passes at most 128 KiB in one argument or variable.
_DEBIAN_LINE_BYTES: Final = 990
_DEBIAN_LINES: Final = 10_000
_BUSYBOX_LINES: Final = 255
_CRONIE_COMMENT_BYTES: Final = 32_768


class _Column(NamedTuple):
    first: int
    last: int
    names: Sequence[str] = ()


_COLUMNS: Final = (
    _Column(0, 59),
    _Column(0, 23),
    _Column(1, 31),
    _Column(1, 12, ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")),
    _Column(0, 7, ("sun", "mon", "tue", "wed", "thu", "fri", "sat")),
)


class Kind(Enum):
    """What a line is meant to be. A blank line is a comment."""

    COMMENT = auto()
    VARIABLE = auto()
    JOB = auto()


class JobLine(NamedTuple):
    """The parts of a job's line, as they are written."""

    columns: list[str]
    user: str | None
    command: str


def classify(line: str) -> Kind:
    """Return the kind of a line, also of a broken one."""
    if _COMMENT.fullmatch(line):
        return Kind.COMMENT
    return Kind.VARIABLE if _ASSIGNMENT.match(line) else Kind.JOB


def get_variable_name(line: str) -> str:
    """Return the name in a line of the kind ``VARIABLE``."""
    return line.partition("=")[0].strip(" \t")


def split_job(line: str, *, is_system: bool) -> JobLine | None:
    """Return the parts of a line, or None if it lacks one."""
    if (job := _JOB.fullmatch(line)) is None:
        return None
    columns = re.split("[ \t]+", job[1])
    if not is_system:
        return JobLine(columns, None, job[2])
    rest = _USER_COLUMN.fullmatch(job[2])
    return None if rest is None else JobLine(columns, rest[1], rest[2])


def translate(cron: Cron, line: str) -> str:
    """Return a job's line as ``CrontabReader`` must get it to find the command that this cron runs."""
    if cron is Cron.DEBIAN:
        program = _get_program(line)
        return program.replace("\\\\", "\\") + line[len(program) :]
    if cron is Cron.BUSYBOX:
        if not line.lstrip().startswith("@"):
            line = line.partition("#")[0]  # It ends a command even within quotes, but not after a nickname.
        return line.replace("%", "\\%")  # BusyBox has no standard input after a percent sign.
    return line


def _get_program(command: str) -> str:
    found = _BEFORE_INPUT.match(command)
    return found[0] if found else ""


def check_file(cron: Cron, lines: Sequence[str], *, is_system: bool) -> tuple[int, Doubt] | None:
    """Return the number of a line that puts the whole file in doubt, and the doubt. The last line has no line break."""
    for number, line in enumerate(lines, start=1):
        if "\0" in line:
            return number, Doubt(Reason.BROKEN_LINES, "a NUL character")
        if len(line) > _MAX_LINE and classify(line) is not Kind.COMMENT:
            return number, Doubt(Reason.OVER_LIMIT, f"{_MAX_LINE:,} characters in this line", "shorten it")
        if cron is Cron.BUSYBOX and line.endswith("\\"):
            return number, Doubt(Reason.BROKEN_LINES, "the final backslash")
        if cron is Cron.DEBIAN and not _is_accepted_by_debian(line, is_system):
            return number, Doubt(Reason.BAD_LINE)
    if cron is Cron.BUSYBOX and sum(classify(line) is not Kind.COMMENT for line in lines) > _BUSYBOX_LINES:
        return 0, Doubt(Reason.OVER_LIMIT, f"the {_BUSYBOX_LINES} lines that BusyBox reads for a user", "shorten it")
    if cron is Cron.CRONIE and not is_system and _measure_comments(lines) > _CRONIE_COMMENT_BYTES:
        limit = f"the {_CRONIE_COMMENT_BYTES:,} bytes of comments in a row that cronie reads"
        return 0, Doubt(Reason.OVER_LIMIT, limit, "shorten them")
    if cron is Cron.DEBIAN and len(lines) > _DEBIAN_LINES:
        return 0, Doubt(Reason.OVER_LIMIT, f"the {_DEBIAN_LINES:,} lines that Debian's cron reads")
    if cron is Cron.DEBIAN and classify(lines[-1]) is not Kind.COMMENT:
        return len(lines), Doubt(Reason.SKIPPED_FILE, "its last line has no line break")
    return None


def count_bytes(line: str) -> int:
    """Return the size of a line with its line break."""
    return len(line.encode("utf-8", "surrogateescape")) + 1


def _measure_comments(lines: Sequence[str]) -> int:
    """Return the bytes of the longest block of comments. cronie also counts up to the first character after it."""
    longest = size = 0
    for line in lines:
        if classify(line) is Kind.COMMENT:
            size += count_bytes(line)
            longest = max(longest, size)
        else:
            indent = len(line) - len(line.lstrip(" \t"))
            longest = max(longest, size + indent + 1)
            size = 0
    return longest


def _is_accepted_by_debian(line: str, is_system: bool) -> bool:
    kind = classify(line)
    if kind is Kind.COMMENT:
        return True
    if len(line.encode("utf-8", "surrogateescape")) >= _DEBIAN_LINE_BYTES:
        return False
    if kind is Kind.VARIABLE:
        return _DEBIAN_VARIABLE.fullmatch(line) is not None
    job = split_job(line, is_system=is_system)
    if job is None or job.command.startswith("*"):
        return False
    return _list_ranges(job.columns) is not None


def check_variable(cron: Cron, line: str, number: int) -> Doubt | None:
    """Return the doubt that a variable's line casts on the jobs below it, or None."""
    line = line.rstrip(" \t")
    plain = _VARIABLE.fullmatch(line)
    if plain is None or _find_odd_character(line):
        return Doubt(Reason.ODD_VARIABLE, number)
    value = plain[1]
    # Within quotes, Debian's cron also removes blanks at the end, and a second pair of quotes.
    if cron is Cron.DEBIAN and re.fullmatch(r"""["'](?:["'].+|.*[ \t].)""", value):
        return Doubt(Reason.ODD_VARIABLE, number, "remove the blanks at the end of the value, or its inner quotes")
    if cron is not Cron.BUSYBOX:
        return None
    name = get_variable_name(line)
    if name == "PATH" and value != STANDARD_PATH:
        return Doubt(Reason.BUSYBOX_PATH, number)
    if name in ("MAILTO", "SHELL") and not _BUSYBOX_VARIABLE.fullmatch(line):
        return Doubt(Reason.ODD_VARIABLE, number, "write it without blanks and quotes")
    return None


def check_job(setup: Setup, line: str, owner: str | None) -> Doubt | None:
    """Return the doubt about a job's line, or None. ``owner`` is None in a system crontab."""
    if odd := _find_odd_character(line):
        return Doubt(Reason.ODD_CHARACTER, odd)
    if setup.cron is Cron.CRONIE and owner in (None, "root"):
        line = line.lstrip().removeprefix("-")  # Only root may turn off the log of a line.
    job = split_job(line, is_system=owner is None)
    if job is None:
        return Doubt(Reason.NOT_CONVERTIBLE, "this is not a schedule with a command")
    return _check_schedule(setup, job.columns) or _check_command(setup.cron, job.command)


def _find_odd_character(line: str) -> str | None:
    """Describe the first character that the reader may drop, or take for a blank or a line end."""
    if has_bad_bytes(line):
        return "bytes that are not UTF-8"
    return next((name_character(each) for each in line if each != "\t" and not each.isprintable()), None)


def _check_schedule(setup: Setup, columns: Sequence[str]) -> Doubt | None:
    if setup.has_random_times:
        columns = ["*" if _RANDOM_ITEM.fullmatch(column) else column for column in columns]
    ranges = _list_ranges(columns)
    if ranges is None or any(first > last for first, last in ranges):
        return Doubt(Reason.ODD_SCHEDULE)
    if setup.cron is Cron.BUSYBOX and len(columns) == len(_COLUMNS):
        _, _, day, _, weekday = columns
        counts_from_zero = "*/" in day
        has_both_columns = "*" not in (day, weekday)
        if counts_from_zero or has_both_columns or "7" in weekday:
            return Doubt(Reason.BUSYBOX_DAYS)
    return None


def _list_ranges(columns: Sequence[str]) -> list[tuple[int, int]] | None:
    """Return the ends of each value and range in a schedule, or None if not every cron knows its form."""
    if len(columns) == 1:
        return [] if columns[0] in _NICKNAMES else None
    ranges = []
    for text, column in zip(columns, _COLUMNS, strict=True):
        for item in text.split(","):
            if (found := _ITEM.fullmatch(item)) is None:
                return None
            if item.startswith("*"):
                continue
            first = _read_value(found["only"] or found["first"], column)
            last = _read_value(found["only"] or found["last"], column)
            if first is None or last is None:
                return None
            ranges.append((first, last))
    return ranges


def _read_value(word: str, column: _Column) -> int | None:
    if not word.isascii():
        return None
    if word.lower() in column.names:
        return column.first + column.names.index(word.lower())
    if word.isdecimal() and column.first <= int(word) <= column.last:
        return int(word)
    return None


def _check_command(cron: Cron, command: str) -> Doubt | None:
    if cron is Cron.CRONIE:
        command = re.sub(r"^-n[ \t]+", "", command)
    if command.startswith(("-", "*", "#")):
        return Doubt(Reason.ODD_COMMAND, f"the `{command[0]}` before the command")
    if cron is Cron.BUSYBOX and re.search(r"\\[ \t]+#", command):
        return Doubt(Reason.ODD_COMMAND, "the backslash before `#`")
    if re.search(r"\\[ \t]+$", command):
        return Doubt(Reason.ODD_COMMAND, "the backslash at its end")
    program = _get_program(command)
    if cron is Cron.BUSYBOX or program == command:
        return None
    # The input becomes a here-document after the program, which must be whole. The reader drops blanks at the end.
    is_whole = re.search(r"^$|<<|(?:\\|\||&&)[ \t]*$", program) is None
    if not is_whole or command.endswith(("\\", " ", "\t")):
        return Doubt(Reason.ODD_COMMAND, "the text around `%`")
    return None
