"""The causes of a ``reload_failure``, and the texts about a configuration with errors."""

import re
from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Final

from cronstable.model.printable import format_count, format_names

RELOAD_EVENTS: Final = ("reload_failure", "reload_recovery")
_MAX_LINES: Final = 10
_MAX_LINE_LENGTH: Final = 300
_MAX_FURTHER_FILES: Final = 20


class ReloadCause(StrEnum):
    """What the errors have cost, if that is not just a failed reload. It is the ``cause`` of a ``HealthChange``."""

    NOT_STARTED = "not-started"
    STANDING_BY = "standing-by"
    PARTLY_USABLE = "partly-usable"
    ALSO_IN_CRON = "also-in-cron"
    CRONTAB_CHANGED = "crontab-changed"


BEGINNINGS: Final[Mapping[str, str]] = {
    ReloadCause.NOT_STARTED: "the daemon does not start: ",
    ReloadCause.STANDING_BY: "the daemon still stands by after 15 minutes: ",
    ReloadCause.PARTLY_USABLE: "only a part of the configuration can be used: ",
    ReloadCause.ALSO_IN_CRON: "cron runs imported jobs too: ",
    ReloadCause.CRONTAB_CHANGED: "a moved crontab has changed: ",
}
"""The words before the errors, for a reader who sees only the text."""


def shorten_errors(errors: str) -> str:
    """Return as much of a list of errors as fits into a chat's message."""
    lines = errors.splitlines()
    shown = [line[:_MAX_LINE_LENGTH] for line in lines[:_MAX_LINES]]
    if more := len(lines) - len(shown):
        shown.append(f"and {format_count(more, 'more error')}")
    return "\n".join(shown)


def add_missing_files(text: str, files: Iterable[str]) -> str:
    """Add the names of the files whose errors a shortened list has lost."""
    missing = [file for file in dict.fromkeys(files) if file not in text]
    if not missing:
        return text
    return f"{text}\nthere are also errors in {format_names(missing, _MAX_FURTHER_FILES)}"


def drop_positions(errors: str) -> str:
    """Return what stays the same if an edit moves an error to another line, or to another position in a list."""
    return re.sub(r":\d+|\[\d+\]", "", errors)
