"""Starts a container that exists and is stopped, as ``docker start`` does."""

from contextlib import suppress
from typing import Final

import anyio

from cronstable.api import Clock, RunnerUnavailable, Seconds, StartRefused
from cronstable_docker.client import Engine, Refusal
from cronstable_docker.connection import NotSent
from cronstable_docker.containers import POLL_INTERVAL, ContainerHandle
from cronstable_docker.objects import Container, parse_time

PAUSE: Final[Seconds] = 2.0
"""The least time after the previous run. The engine tells its time in whole seconds, and one must separate the logs."""
_ALREADY_RUNNING: Final = 304


async def prepare_start(engine: Engine, container: Container, clock: Clock) -> ContainerHandle:
    """Return the handle of the container's next run, with the start time of its last one. This starts nothing."""
    state = container.state
    if state.status == "restarting" or not (state.is_new or state.has_ended):
        raise _refuse_running(container.name.lstrip("/"))
    since = await engine.ping()
    if since < (parse_time(state.finished_at) or 0) + PAUSE - 1:
        await clock.sleep(PAUSE)
        since = await engine.ping()
    return ContainerHandle(container.id[:12], since, state.started_at)


async def start_stopped(engine: Engine, prepared: ContainerHandle, clock: Clock, timeout: Seconds) -> ContainerHandle:
    """Send the start exactly once, because the engine would run an ended container again. Return the run's handle."""
    name, is_confirmed = prepared.container, False
    with anyio.move_on_after(timeout):
        try:
            async with engine.open("POST", f"/containers/{name}/start") as response:
                is_confirmed = True
            if response.status == _ALREADY_RUNNING:
                raise _refuse_running(name)
        except (NotSent, Refusal) as error:
            raise StartRefused(str(error)) from None
        except RunnerUnavailable:
            is_confirmed = False
        while True:
            with suppress(RunnerUnavailable):
                found = await engine.inspect(name)
                if found is None and is_confirmed:
                    return ContainerHandle(name, prepared.since)
                if found is not None and found.state.started_at != prepared.started_at:
                    return ContainerHandle(name, prepared.since, found.state.started_at)
            await clock.sleep(POLL_INTERVAL)
    raise RunnerUnavailable(f"the engine does not show a start of the container {name}")


def _refuse_running(name: str) -> StartRefused:
    return StartRefused(f"the container {name} is already running; to run a program in it, set `command`")
