"""Writes and reads the lines that the switch adds to a crontab. The rules are pure."""

from collections.abc import Iterator, Sequence
from typing import Final

from cronstable.model.printable import escape_line
from cronstable_daemon.system_cron.marks import MARK, SPACER, hash_content, hash_line
from cronstable_daemon.system_cron.syntax import Kind, classify, count_bytes, get_variable_name

NOTE: Final = "# [cronstable] "
"""Begins each line of the comment."""
_CHECKSUMS: Final = f"{NOTE}Checksums of their variables:"
_CHECKSUM_DIGITS: Final = 6
_SPACER_DISTANCE: Final = 24_000
"""The bytes of comments between two spacers. cronie allows 32,768, which leaves room for the owner's own comments."""


def add_note(lines: Sequence[str], place: str) -> list[str]:
    """Say above the first marked line that the jobs are now in ``place``, and record the variables of those lines.

    The note is not at the top, where Debian's ``crontab`` looks for its own header.
    """
    checksums = hash_marked_lines(lines)
    if not checksums:
        return list(lines)
    note = [
        f"{NOTE}The marked lines below now run as jobs of cronstable, from {escape_line(place)}",
        f"{NOTE}Editing them or their variables here has no effect. `cronstable status` shows the jobs.",
        " ".join([_CHECKSUMS, *checksums.values()]),
    ]
    first = min(checksums) - 1
    return [*lines[:first], *note, *lines[first:]]


def add_spacers(lines: Sequence[str]) -> Iterator[str]:
    """Divide long blocks of comments, which would make cronie refuse a user's whole crontab."""
    size = 0
    for line in lines:
        if classify(line) is not Kind.COMMENT:
            size = 0
        else:
            # What follows the last line break is empty, and is no line.
            if line and size and size + count_bytes(line) > _SPACER_DISTANCE:
                yield SPACER
                size = 0
            size += count_bytes(line)
        yield line


def remove_additions(lines: Sequence[str]) -> list[str]:
    """Return the lines without the note and the spacers."""
    return [line for line in lines if line != SPACER and not line.startswith(NOTE)]


def read_checksums(lines: Sequence[str]) -> set[str]:
    """Return what the note has recorded. The switch of 2.10 wrote no note."""
    return {word for line in lines if line.startswith(_CHECKSUMS) for word in line.removeprefix(_CHECKSUMS).split()}


def hash_marked_lines(lines: Sequence[str]) -> dict[int, str]:
    """Return by number a checksum of each marked line together with the variables that are set above it."""
    variables: dict[str, str] = {}
    of_variables = None
    checksums = {}
    for number, line in enumerate(lines, start=1):
        if line.startswith(MARK):
            of_variables = of_variables or hash_content(sorted(f"{name}={value}" for name, value in variables.items()))
            checksums[number] = hash_line(f"{line} {of_variables}")[:_CHECKSUM_DIGITS]
        elif line != SPACER and classify(line) is Kind.VARIABLE:
            variables[get_variable_name(line)] = read_value(line)
            of_variables = None
    return checksums


def read_value(line: str) -> str:
    """Return the value in a variable's line, without its quotes."""
    value = line.partition("=")[2].strip(" \t")
    is_quoted = len(value) > 1 and value[0] == value[-1] and value[0] in "\"'"
    return value[1:-1] if is_quoted else value
