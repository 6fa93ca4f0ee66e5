"""The texts about a configuration with errors. Their first words say what the errors have cost."""

from __future__ import annotations

from typing import Final

from cronstable.model.printable import format_count

RELOAD_EVENTS: Final = ("reload_failure", "reload_recovery")
NOT_STARTED: Final = "the daemon does not start: "
PARTLY_USABLE: Final = "only a part of the configuration can be used: "
ALSO_IN_CRON: Final = "cron runs imported jobs too: "
_MAX_LINES: Final = 10
_MAX_LINE_LENGTH: Final = 300


def shorten_errors(errors: str) -> str:
    """Return as much of a list of errors as fits into a chat's message."""
    lines = errors.splitlines()
    shown = [line[:_MAX_LINE_LENGTH] for line in lines[:_MAX_LINES]]
    if more := len(lines) - len(shown):
        shown.append(f"and {format_count(more, 'more error')}")
    return "\n".join(shown)
