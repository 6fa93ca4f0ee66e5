"""Makes configured text reach a process as UTF-8, whatever the daemon's locale is."""

import os
import sys
from collections.abc import Iterable, Iterator


def to_os_text(text: str) -> str:
    """Return the string that Python's system calls encode to the UTF-8 bytes of ``text``."""
    return text if sys.getfilesystemencoding() == "utf-8" else os.fsdecode(text.encode("utf-8", "surrogateescape"))


def from_os_text(text: str) -> str:
    """Undo ``to_os_text``."""
    return text if sys.getfilesystemencoding() == "utf-8" else os.fsencode(text).decode("utf-8", "surrogateescape")


def to_os_variables(variables: Iterable[tuple[str, str]]) -> Iterator[tuple[str, str]]:
    """Apply ``to_os_text`` to the names and values of variables."""
    if sys.getfilesystemencoding() == "utf-8":
        return iter(variables)
    return ((to_os_text(name), to_os_text(value)) for name, value in variables)
