"""Copies a container's log to its run."""

import zlib
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, suppress
from functools import partial
from typing import Final

import anyio
from msgspec import Struct

from cronstable.api import RunnerUnavailable, Seconds, TransferLimit, WriteOutput
from cronstable_docker.client import Engine, Refusal
from cronstable_docker.connection import Response
from cronstable_docker.objects import Container
from cronstable_docker.output import DamagedOutput, Output, Stream, copy_frames
from cronstable_docker.shared import Shared

LOG_TIMEOUT: Final[Seconds] = 60.0
"""How long the log of an ended container may be silent."""
END_CHECK: Final[Seconds] = 0.25
BATCH: Final = 262_144
"""The bytes of an ended log that are passed on at once. The host has a fixed cost for each piece."""
LAST_LINES: Final = 100
LAST_LINES_TIMEOUT: Final[Seconds] = 5.0
_CUT: Final = b"[... lines were cut ...]\n"
_ROTATED: Final = "the engine has rotated the log during the run"


class _Extent(Struct, frozen=True):
    """The beginning of a stream."""

    size: int = 0
    checksum: int = 0

    def add(self, data: bytes) -> _Extent:
        return _Extent(self.size + len(data), zlib.crc32(data, self.checksum))


class ContainerLog:
    """The log of one run, which begins at the engine's time ``since``.

    Each read starts at the beginning, and drops what an earlier one has passed on. ``is_overdue`` returns True when the
    host is about to give the run up. ``gap`` says why the run may lack output.
    """

    def __init__(
        self, engine: Engine, shared: Shared, write: WriteOutput, since: int, is_overdue: Callable[[], bool]
    ) -> None:
        self._engine, self._shared, self._write = engine, shared, write
        self._since, self._is_overdue = since, is_overdue
        self._written, self._read = defaultdict[str, _Extent](_Extent), defaultdict[str, _Extent](_Extent)
        self._limit = TransferLimit()
        self.gap: str | None = None

    async def copy_live(self, container: Container, has_ended: Callable[[], Awaitable[bool]]) -> None:
        """Copy the log until its stream ends. That says nothing about the run, and neither does an error."""

        async def should_leave() -> bool:
            if not await has_ended():
                return False
            self._limit.start()
            # The log of a user's container may be rotated or removed, so its stream may be the only whole copy.
            return self._engine.is_podman or not self._since

        if self.gap is not None:
            return
        output = Output()
        self._read.clear()
        self._shared.spawn(partial(output.fill, partial(self._fetch, container, follow=True)))
        try:
            # Podman skips lines of a followed log once the container has ended.
            await output.drain(self._pass_on, has_ended, should_leave, 0 if self._engine.is_podman else END_CHECK)
        except DamagedOutput as error:
            self.gap = str(error)

    async def copy_rest(self, container: Container) -> None:
        """Read the log of an ended container, because a followed one can end before the last lines."""

        async def write(stream: Stream, data: bytes) -> None:
            silence.deadline = float("inf")
            await self._pass_on(stream, data)
            silence.deadline = anyio.current_time() + LOG_TIMEOUT

        self._read.clear()
        self._limit.start()
        try:
            with anyio.fail_after(LOG_TIMEOUT) as silence:
                await self._fetch(container, write, follow=False)
            self.gap = None if self._read == self._written else _ROTATED
        except Refusal as refusal:
            self.gap = f"the container's log cannot be read, because {refusal}"
        except DamagedOutput as error:
            self.gap = str(error)
            if self._limit.is_exceeded:
                await self._copy_last_lines(container)
            if container.state.exit_code == 0 and (self._limit.is_exceeded or self._is_overdue()):
                for stream in ("stdout", "stderr"):
                    await self._mark_if_lost(container, stream)

    async def _copy_last_lines(self, container: Container) -> None:
        async def write(stream: Stream, data: bytes) -> None:
            await self._write(stream, data if stream in marked else _CUT + data)
            self._written[stream] = self._written[stream].add(data)
            marked.add(stream)

        marked: set[Stream] = set()
        with anyio.move_on_after(LAST_LINES_TIMEOUT), suppress(RunnerUnavailable):
            async with self._open(container, stdout=1, stderr=1, tail=LAST_LINES) as response:
                await copy_frames(response, write, is_terminal=container.config.tty)

    async def _mark_if_lost(self, container: Container, stream: Stream) -> None:
        """Write a notice to a stream whose lines were all cut, because ``failsWhen`` judges whether it has any."""

        async def look(found: Stream, data: bytes) -> None:
            if found == stream:
                search.cancel()

        if not self._written[stream].size:
            with anyio.fail_after(LOG_TIMEOUT), anyio.CancelScope() as search, suppress(DamagedOutput):
                async with self._open(container, **{stream: 1}) as response:
                    await copy_frames(response, look, is_terminal=container.config.tty)
            if search.cancel_called:
                await self._write(stream, _CUT)

    async def _fetch(self, container: Container, write: WriteOutput, *, follow: bool) -> None:
        async with self._open(container, stdout=1, stderr=1, follow=int(follow)) as response:
            batch = 1 if follow else BATCH
            await copy_frames(response, write, is_terminal=container.config.tty, batch=batch, limit=self._limit)

    def _open(self, container: Container, **query: int) -> AbstractAsyncContextManager[Response]:
        query |= {"since": self._since} if self._since else {}
        return self._engine.open("GET", f"/containers/{container.id}/logs", None, None, **query)

    async def _pass_on(self, stream: Stream, data: bytes) -> None:
        if self._is_overdue():
            raise DamagedOutput("the log could not be read within `killTimeout`")
        written, read = self._written[stream], self._read[stream]
        known = written.size - read.size
        self._read[stream] = read = read.add(data[:known])
        if new := data[known:]:
            if read != written:
                raise DamagedOutput(_ROTATED)
            self._read[stream] = self._written[stream] = written.add(new)
            await self._write(stream, new)
