"""Puts the ends of runs into words."""

from __future__ import annotations

from typing import Final

from cronstable.api import RunEnd, Seconds
from cronstable_docker.objects import State

NOT_STARTED: Final = 127
KILLED: Final = 137
UNSTARTED_TIMEOUT: Final[Seconds] = 60.0
"""How long a follower waits for a container or exec that exists and has not started."""


def describe_absence(container: str) -> RunEnd:
    """Return the end of a run whose container was removed, or is in another engine."""
    return describe_unknown(f"the engine has no container {container}")


def describe_unknown(cause: str) -> RunEnd:
    """Return the end of a run without a result."""
    return RunEnd(1, f"the result is unknown: {cause}", lost=True)


def describe_container(state: State, *, has_limit: bool) -> RunEnd:
    """Return the end of a container. A kill for memory fails the run even if a shell has hidden it."""
    if state.oom_killed:
        remedy = "; raise `mem_limit`" if has_limit else ""
        return RunEnd(state.exit_code, f"the container ran out of memory, and a process was killed{remedy}")
    if state.exit_code == KILLED and has_limit:
        # Podman does not always report the cause.
        return RunEnd(KILLED, "the container was killed with SIGKILL, as happens when its memory exceeds `mem_limit`")
    return RunEnd(state.exit_code)
