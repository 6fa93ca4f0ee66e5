"""Pauses or resumes the jobs of a tag, whose names may not fit into one command."""

import json
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import Final

from cronstable.api import Done, PauseJobs, ResumeJobs
from cronstable_daemon.builtin.web.server.context import get_count
from cronstable_daemon.builtin.web.server.responses import fail

PART_BYTES: Final = 4_000
"""A command takes about 7 KiB. The rest is for its note."""
MAX_PARTS: Final = 16


async def run_in_parts(
    command: PauseJobs | ResumeJobs, run: Callable[[PauseJobs | ResumeJobs], Awaitable[Done]]
) -> Done:
    """Return the sum of the outcomes. If ``run`` would refuse one part, no job is changed."""
    parts = [replace(command, jobs=tuple(names)) for names in _split(command.jobs)]
    if len(parts) > MAX_PARTS:
        fail(409, f"the tags select {len(command.jobs):,} jobs, which is too many for one request; use a pattern")
    for part in parts[1:]:  # A refusal of the first part comes before any change anyway.
        await run(replace(part, dry_run=True))
    outcomes = [await run(part) for part in parts]
    least_certain = next((each for each in reversed(outcomes) if each.confirmed is False), outcomes[0])
    selected = set(command.jobs)
    all_blocked = dict.fromkeys(name for each in outcomes for name in each.blocked)
    blocked = tuple(name for name in all_blocked if name not in selected)  # One part may block a job of another.
    replaced = tuple(pause for each in outcomes for pause in each.replaced)
    count = sum(map(get_count, outcomes))
    return replace(least_certain, detail=count, blocked=blocked, replaced=replaced)


def _split(names: Sequence[str]) -> list[list[str]]:
    parts: list[list[str]] = []
    room = 0
    for name in names:
        size = len(json.dumps(json.dumps(name)))  # The claim log holds a change as JSON within JSON.
        if size > room:
            parts.append([])
            room = PART_BYTES
        parts[-1].append(name)
        room -= size
    return parts
