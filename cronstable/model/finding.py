"""Errors and advisories about a configuration."""

from dataclasses import dataclass
from enum import Enum, StrEnum, auto

from msgspec import Struct

KeyPath = tuple[str | int, ...]
"""The path to a value in a document: ``("jobs", 1, "schedule")`` means ``jobs[1].schedule``."""


class Severity(StrEnum):
    """The severity of a problem. An error rejects the configuration; an advisory is only reported, once.

    A note is about something that may well be intended. Validation shows it, and the daemon does not log it.
    """

    ERROR = "error"
    ADVISORY = "advisory"
    NOTE = "note"


class ProblemKind(Enum):
    """What is wrong. The host decides by this, and never by a message. A kind exists only if a decision needs it."""

    OTHER = auto()
    UNKNOWN_KEY = auto()
    UNSET_VARIABLE = auto()
    """A value has a ``${VAR}`` without a default, and the variable is not set."""
    SECRET_WITHOUT_SOURCE = auto()
    EMPTY_SECRET = auto()
    UNSET_SECRET = auto()
    """The variable that ``fromEnvVar`` names is not set."""
    MALFORMED_ENV_FILE = auto()
    NO_ANSWER = auto()
    """A file is on a share that hangs."""
    SKIPPED_CHECK = auto()
    """Offline validation has left out a check, because it depends on the machine."""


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
    ``variable``: the variable of the daemon's environment that is unset or empty, if that is the problem.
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
    kind: ProblemKind = ProblemKind.OTHER
    variable: str | None = None


def format_key_path(path: KeyPath) -> str:
    """Format ``("jobs", 1, "name")`` as ``jobs[1].name``. The root is the empty string."""
    out = ""
    for part in path:
        if isinstance(part, int):
            out += f"[{part}]"
        else:
            out += f".{part}" if out else part
    return out
