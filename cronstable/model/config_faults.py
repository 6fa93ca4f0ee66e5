"""The causes of a ``reload_failure``, and the texts about a configuration with errors."""

from collections.abc import Mapping
from enum import StrEnum
from typing import Final

from cronstable.model.printable import format_count

RELOAD_EVENTS: Final = ("reload_failure", "reload_recovery")
_MAX_LINES: Final = 10
_MAX_LINE_LENGTH: Final = 300


class ReloadCause(StrEnum):
    """What the errors have cost, if that is not just a failed reload. It is the ``cause`` of a ``HealthChange``."""

    NOT_STARTED = "not-started"
    PARTLY_USABLE = "partly-usable"
    ALSO_IN_CRON = "also-in-cron"
    CRONTAB_CHANGED = "crontab-changed"


BEGINNINGS: Final[Mapping[str, str]] = {
    ReloadCause.NOT_STARTED: "the daemon does not start: ",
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
