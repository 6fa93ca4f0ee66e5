"""Finds out whether something other than the daemon has stopped a container. Its exit code 0 then proves nothing."""

from contextlib import suppress
from dataclasses import replace
from typing import Final

from cronstable.api import RunEnd
from cronstable_docker.client import Engine, Refusal
from cronstable_docker.objects import Container, Info, Network, parse_time

_HARMLESS: Final = {"1": "HUP", "10": "USR1", "12": "USR2", "18": "CONT", "19": "STOP", "28": "WINCH"}
"""The signals that ask no program to end, unless one is the stop signal of its image."""


async def add_outside_stop(end: RunEnd, engine: Engine, name: str, since: int, found: Container | None) -> RunEnd:
    """Return ``end`` with the cause of a stop from outside, if there was one. ``found`` is None after a removal."""
    if end.failure or (cause := await _find_cause(engine, name, since, found)) is None:
        return end
    if end.exit_code:
        return replace(end, failure=f"{cause}, and it exited with code {end.exit_code}")
    return replace(end, failure=f"{cause}, so its exit code 0 does not prove a success", interrupted=True)


async def _find_cause(engine: Engine, name: str, since: int, found: Container | None) -> str | None:
    events = await engine.list_events(name, since)
    stop_signal = "" if found is None else (found.config.stop_signal or "").removeprefix("SIG")
    harmless = {number for number, signal in _HARMLESS.items() if stop_signal not in (number, signal)}
    # A container of the user's may have been started again.
    starts = [i for i, event in enumerate(events) if event.action == "start"]
    of_run = events[: starts[1]] if starts[1:] else events
    if any(event.action in ("kill", "stop") and event.get("signal") not in harmless for event in of_run):
        return "the container was stopped from outside"
    if not events and found is not None and not found.state.exit_code and await _has_restarted_since(engine, found):
        return "a restart of the engine may have stopped the container"
    return None


async def _has_restarted_since(engine: Engine, container: Container) -> bool:
    """A restart empties Docker's event log. Only the age of its default network shows when that was."""
    with suppress(Refusal):
        started_at = None if engine.is_podman else parse_time((await engine.fetch("/networks/bridge", Network)).created)
        if started_at and started_at > (parse_time(container.state.finished_at) or started_at):
            return not (await engine.fetch("/info", Info)).live_restore_enabled
    return False
