"""Follows and ends a run that is a whole container."""

import re
from contextlib import suppress
from dataclasses import replace
from typing import Final

from msgspec import Struct

from cronstable.api import Host, RunEnd, RunnerUnavailable, Seconds, WriteOutput
from cronstable_docker.client import Engine
from cronstable_docker.ends import (
    KILLED,
    NOT_STARTED,
    SAME_MOMENT,
    UNSTARTED_TIMEOUT,
    describe_absence,
    describe_container,
    describe_unknown,
)
from cronstable_docker.logs import ContainerLog
from cronstable_docker.objects import Container, Event
from cronstable_docker.outside_stops import add_outside_stop
from cronstable_docker.shared import Shared
from cronstable_docker.stops import Stop

POLL_INTERVAL: Final[Seconds] = 0.2
MAX_POLL_INTERVAL: Final[Seconds] = 5.0
LOG_GRACE: Final[Seconds] = 3.0
"""How long the log is read after the grace period of a stop. The host waits only a little longer for the result."""


class ContainerHandle(Struct, frozen=True):
    """Names one run of a container to any daemon. For a new container, the handle is only its name.

    A container of the user's runs many times. ``started_at`` tells this run from the others. ``since`` is a time of the
    engine after the previous run, and before this one.
    """

    container: str
    since: int = 0
    started_at: str = ""

    def __str__(self) -> str:
        return self.container if self.is_own else f"{self.container}@{self.since}@{self.started_at}"

    @classmethod
    def parse(cls, text: str) -> ContainerHandle:
        """Parse a handle that is not an exec's."""
        match = re.fullmatch(r"(\w+)@([0-9]+)@(.*)", text)
        return cls(match[1], int(match[2]), match[3]) if match else cls(text)

    @property
    def is_own(self) -> bool:
        """Whether the runner has created the container, and may remove it."""
        return not self.since


class ContainerRun:
    """Follows and ends one run of a container."""

    def __init__(self, handle: ContainerHandle, engine: Engine, shared: Shared, host: Host) -> None:
        self._handle, self._engine, self._shared, self._host = handle, engine, shared, host
        self._stop: Stop | None = None

    async def follow(self, write: WriteOutput) -> RunEnd:
        """Copy the container's log, and return its end."""
        clock, delay = self._host.clock, POLL_INTERVAL
        log = ContainerLog(self._engine, self._shared, write, self._handle.since, self._is_overdue)
        give_up_at = clock.now().boot + UNSTARTED_TIMEOUT
        while (found := await self._inspect()) is not None:
            if found.state.has_ended:
                await log.copy_rest(found)
                end = describe_container(found, await self._list_late_events(found), is_podman=self._engine.is_podman)
                duration = None if self._has_signalled else found.state.duration
                return await self._add_cause(replace(end, duration=duration, missing_output=log.gap), found)
            if not found.state.is_new:
                await log.copy_live(found, self._has_ended)
            elif clock.now().boot >= give_up_at and self._handle.is_own:
                await self._engine.remove(found.id)
                return await self._recall() or RunEnd(NOT_STARTED, "the container was created, but never started")
            await clock.sleep(delay)
            delay = min(delay * 2, MAX_POLL_INTERVAL)
        return await self._recall() or await self._describe_absence()

    @property
    def _has_signalled(self) -> bool:
        return self._stop is not None and self._stop.has_signalled

    async def _list_late_events(self, found: Container) -> list[Event]:
        """After an unexplained SIGKILL, wait and return the events. Docker may log a lack of memory after the end."""
        state = found.state
        if state.exit_code != KILLED or state.oom_killed or self._has_signalled or not found.host_config.memory:
            return []
        await self._host.clock.sleep(SAME_MOMENT)
        return await self._engine.list_events(self._handle.container, self._handle.since)

    async def _add_cause(self, end: RunEnd, found: Container | None) -> RunEnd:
        if self._has_signalled:
            return end
        return await add_outside_stop(end, self._engine, self._handle.container, self._handle.since, found)

    async def _inspect(self) -> Container | None:
        """Return the container, or None if it is gone or has begun another run."""
        found = await self._engine.inspect(self._handle.container)
        is_this_run = found is not None and (self._handle.is_own or found.state.started_at == self._handle.started_at)
        return found if is_this_run else None

    async def _recall(self) -> RunEnd | None:
        if (exit_code := await self._engine.recall_exit_code(self._handle.container, self._handle.since)) is None:
            return None
        fate = "removed" if self._handle.is_own else "removed or started again"
        gap = f"the container was {fate} before its log was read to the end"
        return await self._add_cause(RunEnd(exit_code, missing_output=gap), None)

    async def _describe_absence(self) -> RunEnd:
        if await self._engine.inspect(self._handle.container) is None:
            return describe_absence(self._handle.container)
        return describe_unknown("the container has been started again since")

    async def is_alive(self) -> bool:
        """Return True if the container has started this run, and has not ended."""
        found = await self._inspect()
        return found is not None and not (found.state.is_new or found.state.has_ended)

    async def _has_ended(self) -> bool:
        found = await self._inspect()
        return found is None or found.state.has_ended

    def _is_overdue(self) -> bool:
        return self._stop is not None and self._host.clock.now().boot >= self._stop.kill_at + LOG_GRACE

    async def end(self, stop: Stop) -> None:
        """Send the container's stop signal, and SIGKILL after the grace period. Return when it has ended."""
        self._stop = stop
        if (launch := self._shared.launches.get(self._handle.container)) is not None:
            launch.cancel()
            await launch.done.wait()
        was_asked = False
        while True:
            with suppress(RunnerUnavailable):
                found = await self._inspect()
                if found is None or found.state.has_ended:
                    return
                if found.state.is_new and self._handle.is_own:
                    await self._engine.remove(found.id)
                elif stop.is_due or not was_asked:
                    signal = "SIGKILL" if stop.is_due else found.config.stop_signal or "SIGTERM"
                    stop.has_signalled = True
                    await self._engine.call("POST", f"/containers/{found.id}/kill", signal=signal)
                    was_asked = True
            await stop.pause()
