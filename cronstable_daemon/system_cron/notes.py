"""Writes and reads the lines that the switch adds to a crontab. The rules are pure."""

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from cronstable.model.printable import escape_line
from cronstable_daemon.system_cron.marks import MARK, SPACER, encode_lines
from cronstable_daemon.system_cron.syntax import Kind, classify, count_bytes, get_variable_name

NOTE: Final = "# [cronstable] "
"""Begins each line of the comment."""
_CHECKSUMS: Final = f"{NOTE}Checksum of their variables:"
_CHECKSUM_DIGITS: Final = 8
_SPACER_DISTANCE: Final = 24_000
"""The bytes of comments between two spacers. cronie allows 32,768, which leaves room for the owner's own comments."""


def add_note(lines: Sequence[str], place: str) -> list[str]:
    """Say above the first marked line that the jobs are now in ``place``, and record the variables of those lines.

    The note is not at the top, where Debian's ``crontab`` looks for its own header.
    """
    in_force = list_variables(lines)
    if not in_force:
        return list(lines)
    checksums = dict.fromkeys(map(hash_variables, in_force.values()))
    note = [
        f"{NOTE}The marked lines below now run as jobs of cronstable, from {escape_line(place)}",
        f"{NOTE}Editing them or their variables here has no effect. `cronstable status` shows the jobs.",
        " ".join([_CHECKSUMS, *checksums]),
    ]
    first = min(in_force) - 1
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


def list_variables(lines: Sequence[str]) -> dict[int, Mapping[str, str]]:
    """Return the variables that are set above each marked line, by the number of that line."""
    variables: Mapping[str, str] = {}
    in_force = {}
    for number, line in enumerate(lines, start=1):
        if line.startswith(MARK):
            in_force[number] = variables
        elif line != SPACER and classify(line) is Kind.VARIABLE:
            variables = {**variables, get_variable_name(line): read_value(line)}
    return in_force


def read_value(line: str) -> str:
    """Return the value in a variable's line, without its quotes."""
    value = line.partition("=")[2].strip(" \t")
    is_quoted = len(value) > 1 and value[0] == value[-1] and value[0] in "\"'"
    return value[1:-1] if is_quoted else value


def hash_variables(variables: Mapping[str, str]) -> str:
    """Return a checksum that does not depend on the order of the variables."""
    pairs = sorted(f"{name}={value}" for name, value in variables.items())
    return hashlib.sha256(encode_lines(pairs)).hexdigest()[:_CHECKSUM_DIGITS]
