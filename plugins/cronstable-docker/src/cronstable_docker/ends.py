"""Puts the ends of runs into words."""

from collections.abc import Sequence
from typing import Final

from cronstable.api import RunEnd, Seconds
from cronstable_docker.objects import Container, Event, parse_time

NOT_STARTED: Final = 127
KILLED: Final = 137
UNSTARTED_TIMEOUT: Final[Seconds] = 60.0
"""How long a follower waits for a container or exec that exists and has not started."""
SAME_MOMENT: Final[Seconds] = 2.0
"""How far apart the engine's events of a kill and of its cause can be."""


def describe_absence(container: str) -> RunEnd:
    """Return the end of a run whose container was removed, or is in another engine."""
    return describe_unknown(f"the engine has no container {container}")


def describe_unknown(cause: str) -> RunEnd:
    """Return the end of a run without a result."""
    return RunEnd(1, f"the result is unknown: {cause}", lost=True)


def describe_container(container: Container, events: Sequence[Event], *, is_podman: bool) -> RunEnd:
    """Return the end of a container. A kill for memory fails the run even if a shell has hidden it."""
    state, has_limit = container.state, container.host_config.memory > 0
    ended_at = parse_time(state.finished_at) or 0
    if state.oom_killed or "oom" in _find_actions_near(ended_at, events):
        remedy = "; raise `mem_limit`" if has_limit else ""
        return RunEnd(state.exit_code, f"the container ran out of memory, and a process was killed{remedy}")
    if state.exit_code == KILLED and has_limit:
        doubt = "; Podman does not always say why, so check `mem_limit` too" if is_podman else ""
        return RunEnd(KILLED, f"the container was killed with SIGKILL{doubt}")
    return RunEnd(state.exit_code)


def describe_kill(death: Event | None, events: Sequence[Event], container: Container | None) -> RunEnd:
    """Return the end of an exec that got SIGKILL. A cause is named only if the engine shows it."""
    nearby = set() if death is None else _find_actions_near(death.time, events)
    if container is None or container.state.has_ended or "die" in nearby:
        return RunEnd(KILLED, "the container stopped during the run")
    if "oom" in nearby:
        return RunEnd(KILLED, "the container ran out of memory, and the command was killed")
    return RunEnd(KILLED, "the command was killed with SIGKILL")


def _find_actions_near(moment: float, events: Sequence[Event]) -> set[str]:
    return {event.action for event in events if abs(event.time - moment) <= SAME_MOMENT}
