"""Turns the imported lines of a crontab into comments and back, and identifies them. The rules are pure."""

import hashlib
from collections import Counter
from collections.abc import Container, Sequence
from typing import Final

from cronstable_daemon.system_cron.syntax import Kind, classify

MARK: Final = "#moved-to-cronstable "
"""The prefix that turns an imported line into a comment."""
SPACER: Final = "CRONSTABLE_SPACER=cronie-limits-the-comments-in-a-row"
"""A line that divides a long block of marked lines. It is no comment, and starts nothing."""
SHORT_CHECKSUM: Final = 16
"""The digits of a checksum in ``importedFrom``."""


def decode_lines(content: bytes) -> list[str]:
    """Split a crontab as cron does. The last item is what follows the last line break. No byte is lost."""
    return content.decode("utf-8", "surrogateescape").split("\n")


def encode_lines(lines: Sequence[str]) -> bytes:
    """Reverse ``decode_lines``."""
    return "\n".join(lines).encode("utf-8", "surrogateescape")


def hash_content(lines: Sequence[str]) -> str:
    """Return a checksum of a crontab's jobs and variables, whether or not they are marked.

    Comments do not count, because Debian's ``crontab`` writes the time of each installation into one.
    """
    unmarked = (line.removeprefix(MARK) for line in lines)
    content = [line for line in unmarked if line != SPACER and classify(line) is not Kind.COMMENT]
    return hashlib.sha256(encode_lines(content)).hexdigest()[:SHORT_CHECKSUM]


def hash_line(line: str) -> str:
    """Identify a line, with or without its mark. Blanks do not count, because tools write them in their own way."""
    words = line.removeprefix(MARK).split()
    return hashlib.sha256(encode_lines([" ".join(words)])).hexdigest()[:SHORT_CHECKSUM]


def add_marks(lines: Sequence[str], numbers: Container[int]) -> list[str]:
    """Mark the lines with these numbers."""
    return [MARK + line if number in numbers else line for number, line in enumerate(lines, start=1)]


def remove_marks(lines: Sequence[str], kept: Container[int]) -> list[str]:
    """Make the marked lines active again, except those with the ``kept`` numbers.

    Drop each one that a tool has already written back.
    """
    active = Counter(hash_line(line) for line in lines if not line.startswith(MARK))
    restored = []
    for number, line in enumerate(lines, start=1):
        if number in kept:
            restored.append(line)
        elif line.startswith(MARK) and active[hash_line(line)]:
            active[hash_line(line)] -= 1
        else:
            restored.append(line.removeprefix(MARK))
    return restored
