"""Reads the stream in which the engine sends stdout and stderr."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from itertools import groupby
from typing import Final, Literal, TypeAlias

import anyio
import httpx

from cronstable.api import RunnerUnavailable, Seconds, WriteOutput

Stream: TypeAlias = Literal["stdout", "stderr"]
Source: TypeAlias = Callable[[WriteOutput], Awaitable[None]]

IDLE_CHECK: Final[Seconds] = 2.0
"""How often the state of a silent run is read. A stream can be dead without an error."""
MAX_FRAMES: Final = 256
"""How many frames wait for the follower at most."""
_HEADER_SIZE: Final = 8
_STREAMS: Final[dict[int, Stream]] = {0: "stdout", 1: "stdout", 2: "stderr"}


class DamagedOutput(RunnerUnavailable):
    """The engine has sent an error in place of output, as for a log that a full disk has cut."""


async def copy_frames(response: httpx.Response, write: WriteOutput) -> None:
    """Pass on the content of each frame. A frame's header has the stream in byte 0, and the size in bytes 4 to 7."""
    buffer = bytearray()
    async for piece in response.aiter_raw():
        buffer += piece
        while len(buffer) >= _HEADER_SIZE:
            if (stream := _STREAMS.get(buffer[0])) is None:
                raise DamagedOutput("the engine reports an error in it")
            end = _HEADER_SIZE + int.from_bytes(buffer[4:_HEADER_SIZE], "big")
            if len(buffer) < end:
                break
            await write(stream, bytes(buffer[_HEADER_SIZE:end]))
            del buffer[:end]
    if buffer:
        raise RunnerUnavailable("the output broke off")


class Output:
    """Carries output from a background task to a follower. ``error`` is set if the source has failed."""

    def __init__(self) -> None:
        self._sender, self._receiver = anyio.create_memory_object_stream[tuple[Stream, bytes]](MAX_FRAMES)
        self._scope = anyio.CancelScope()
        self.error: RunnerUnavailable | None = None

    async def fill(self, source: Source) -> None:
        """Read the source until it ends or ``close`` is called."""
        with self._scope, self._sender:
            try:
                await source(lambda stream, data: self._sender.send((stream, data)))
            except RunnerUnavailable as error:
                self.error = error
            except anyio.BrokenResourceError:
                return

    async def drain(self, write: WriteOutput, has_ended: Callable[[], Awaitable[bool]], *, is_lossy: bool) -> None:
        """Pass the output on until the source ends, or stays silent after the run's end. Then close it.

        A source that ``is_lossy`` may skip frames after the run's end. Only what has arrived before is passed on.
        """
        was_over = False
        try:
            while True:
                if frames := await self._receive():
                    if is_lossy and await has_ended():
                        return
                    for stream, neighbours in groupby(frames, key=lambda frame: frame[0]):
                        await write(stream, b"".join(data for _, data in neighbours))
                elif was_over:
                    return
                else:
                    was_over = await has_ended()
        except anyio.EndOfStream:
            return
        finally:
            self.close()

    async def _receive(self) -> list[tuple[Stream, bytes]]:
        """Return all frames that wait, or none after a silence."""
        with anyio.move_on_after(IDLE_CHECK):
            first = await self._receiver.receive()
            waiting = self._receiver.statistics().current_buffer_used
            return [first, *(self._receiver.receive_nowait() for _ in range(waiting))]
        return []

    def close(self) -> None:
        """Stop reading the source."""
        self._scope.cancel()
        self._receiver.close()
