"""Runs a job in a new container. The handle is the container's name."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from functools import partial
from typing import Final

import anyio

from cronstable.api import Host, RunEnd, RunnerUnavailable, Seconds, WriteOutput
from cronstable_docker.client import Engine, Refusal
from cronstable_docker.ends import NOT_STARTED, UNSTARTED_TIMEOUT, describe_absence, describe_container
from cronstable_docker.objects import Container
from cronstable_docker.output import DamagedOutput, Output, Stream, copy_frames
from cronstable_docker.shared import Shared
from cronstable_docker.stops import Stop

POLL_INTERVAL: Final[Seconds] = 0.2
MAX_POLL_INTERVAL: Final[Seconds] = 5.0
LOG_TIMEOUT: Final[Seconds] = 60.0
"""How long the log of an ended container may be silent."""


class _Position:
    """Drops the output that an earlier read of the log has passed on."""

    def __init__(self, write: WriteOutput) -> None:
        self._write = write
        self._written, self._read = Counter[str](), Counter[str]()

    def rewind(self) -> None:
        self._read.clear()

    async def write(self, stream: Stream, data: bytes) -> None:
        new = data[self._written[stream] - self._read[stream] :]
        self._read[stream] += len(data)
        self._written[stream] += len(new)
        if new:
            await self._write(stream, new)


class ContainerRun:
    """Follows and ends the container ``name``."""

    def __init__(self, name: str, engine: Engine, shared: Shared, host: Host) -> None:
        self._name, self._engine, self._shared, self._host = name, engine, shared, host

    async def follow(self, write: WriteOutput, *, has_limit: bool) -> RunEnd:
        """Copy the container's log, and return its end."""
        clock, position, delay = self._host.clock, _Position(write), POLL_INTERVAL
        give_up_at = clock.now().boot + UNSTARTED_TIMEOUT
        while (found := await self._engine.inspect(self._name)) is not None:
            if found.state.has_ended:
                await self._copy_rest(found, position)
                return describe_container(found.state, has_limit=has_limit)
            if not found.state.is_new:
                await self._copy_live(found, position)
            elif clock.now().boot >= give_up_at:
                await self._engine.remove(found.id)
                return await self._recall() or RunEnd(NOT_STARTED, "the container was created, but never started")
            await clock.sleep(delay)
            delay = min(delay * 2, MAX_POLL_INTERVAL)
        return await self._recall() or describe_absence(self._name)

    async def _recall(self) -> RunEnd | None:
        if (exit_code := await self._engine.recall_exit_code(self._name)) is None:
            return None
        self._host.log.warning("docker: the container %s was removed, so only its exit code is known", self._name)
        return RunEnd(exit_code)

    async def _read_log(self, container: str, write: WriteOutput, *, follow: bool) -> None:
        path = f"/containers/{container}/logs"
        async with self._engine.open("GET", path, stdout=1, stderr=1, follow=int(follow)) as response:
            await copy_frames(response, write)

    async def _copy_live(self, container: Container, position: _Position) -> None:
        """Copy the log until its stream ends. That says nothing about the run, and neither does an error."""
        output = Output()
        position.rewind()
        self._shared.spawn(partial(output.fill, partial(self._read_log, container.id, follow=True)))
        # Podman skips lines of a followed log once the container has ended.
        await output.drain(position.write, self._has_ended, is_lossy=self._engine.is_podman)

    async def _copy_rest(self, container: Container, position: _Position) -> None:
        """Read the log once more, because a stream can end before the last lines."""

        async def write(stream: Stream, data: bytes) -> None:
            silence.deadline = float("inf")
            await position.write(stream, data)
            silence.deadline = anyio.current_time() + LOG_TIMEOUT

        position.rewind()
        try:
            with anyio.fail_after(LOG_TIMEOUT) as silence:
                await self._read_log(container.id, write, follow=False)
        except (Refusal, DamagedOutput) as error:
            self._host.log.warning("docker: the log of the container %s cannot be read: %s", self._name, error)

    async def _has_ended(self) -> bool:
        found = await self._engine.inspect(self._name)
        return found is None or found.state.has_ended

    async def end(self, stop: Stop) -> None:
        """Send the container's stop signal, and SIGKILL after the grace period. Return when it has ended."""
        if (launch := self._shared.launches.get(self._name)) is not None:
            launch.cancel()
            await launch.done.wait()
        was_asked = False
        while True:
            with suppress(RunnerUnavailable):
                found = await self._engine.inspect(self._name)
                if found is None or found.state.has_ended:
                    return
                if found.state.is_new:
                    await self._engine.remove(found.id)
                elif stop.is_due or not was_asked:
                    signal = "SIGKILL" if stop.is_due else found.config.stop_signal or "SIGTERM"
                    await self._engine.call("POST", f"/containers/{found.id}/kill", signal=signal)
                    was_asked = True
            await stop.pause()
