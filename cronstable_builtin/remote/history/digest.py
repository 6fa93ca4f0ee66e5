"""Shortens the text of ``audit --to-repair`` to one message for a chat."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import click

from cronstable.plugin.report_text import CHAT_LINES
from cronstable_builtin.remote.history.audit_text import Reach, format_command

REPAIR_ALL: Final = "cronstable rerun --to-repair"


def format_digest(count: int, lines: Iterable[str], reach: Reach) -> str:
    """Return the total as a title, the last whole entries that fit, and the command for all of them.

    The further lines of an entry are indented.
    """
    total = f"{count:,} to repair"
    kept = [line for line in map(click.unstyle, lines) if line != total]
    heading = "to repair all that needs no --force:" if any(" --force" in line for line in kept) else "to repair all:"
    kept += [heading, format_command(REPAIR_ALL, None, reach)] if count else []
    if len(kept) > CHAT_LINES:
        start = next(index for index in range(1 - CHAT_LINES, 0) if not kept[index].startswith(" "))
        kept = ["[... `cronstable audit --to-repair` has the whole list ...]", *kept[start:]]
    return "\n".join([total if count else "The list of what to repair is incomplete", *kept])
