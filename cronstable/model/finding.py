"""Errors and advisories about a configuration."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from typing import TypeAlias

from msgspec import Struct

KeyPath: TypeAlias = tuple[str | int, ...]
"""The path to a value in a document: ``("jobs", 1, "schedule")`` means ``jobs[1].schedule``."""


class Severity(StrEnum):
    """The severity of a problem. An error rejects the configuration; an advisory is only reported, once.

    A note is about something that may well be intended. Validation shows it, and the daemon does not log it.
    """

    ERROR = "error"
    ADVISORY = "advisory"
    NOTE = "note"


@dataclass(frozen=True, slots=True)
class Problem:
    """A configuration problem at ``path``. The loader adds the file, line and column.

    ``message`` describes the problem, ``allowed`` lists valid values, and ``hint`` suggests a fix.
    """

    path: KeyPath
    message: str
    severity: Severity = Severity.ERROR
    allowed: tuple[str, ...] = ()
    hint: str | None = None


class Finding(Struct, frozen=True):
    """A configuration problem with its location. ``line`` and ``column`` count from 1 and are 0 if unknown.

    ``owner``: the distribution whose schema or check found the problem, such as ``cronstable-fs``.
    """

    file: str
    line: int
    column: int
    path: KeyPath
    message: str
    severity: Severity = Severity.ERROR
    allowed: tuple[str, ...] = ()
    hint: str | None = None
    owner: str = "cronstable"


def format_key_path(path: KeyPath) -> str:
    """Format ``("jobs", 1, "name")`` as ``jobs[1].name``. The root is the empty string."""
    out = ""
    for part in path:
        if isinstance(part, int):
            out += f"[{part}]"
        else:
            out += f".{part}" if out else part
    return out
