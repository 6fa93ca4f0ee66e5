"""Reads the stream in which the engine sends stdout and stderr."""

import struct
from collections.abc import Awaitable, Callable
from itertools import groupby
from operator import itemgetter
from typing import Final, Literal

import anyio

from cronstable.api import RunnerUnavailable, Seconds, TransferLimit, WriteOutput
from cronstable_docker.connection import Response

type Stream = Literal["stdout", "stderr"]
type Source = Callable[[WriteOutput], Awaitable[None]]

IDLE_CHECK: Final[Seconds] = 2.0
"""How often the state of a silent run is read. A stream can be dead without an error."""
MAX_PIECES: Final = 64
"""How many pieces wait for the follower at most."""
_HEADER: Final = struct.Struct(">B3xI")
"""The number of a frame's stream, and the size of its content."""
_STREAMS: Final[dict[int, Stream]] = {0: "stdout", 1: "stdout", 2: "stderr"}


class DamagedOutput(RunnerUnavailable):
    """The rest of the output cannot be had. The text says why."""


async def copy_frames(
    response: Response,
    write: WriteOutput,
    *,
    is_terminal: bool = False,
    batch: int = 1,
    limit: TransferLimit | None = None,
) -> None:
    """Pass on the content of the frames, with neighbours of one stream joined. A terminal's output has no frames.

    Output is buffered until there are ``batch`` bytes of it, or the response ends.
    """
    rest = b""
    while data := await _gather(response, batch, limit or TransferLimit()):
        frames, rest = ([(1, data)], b"") if is_terminal else _split_frames(rest + data)
        for number, neighbours in groupby(frames, key=itemgetter(0)):
            if number not in _STREAMS:
                raise DamagedOutput("the engine has sent an error in its place, as for a log that a full disk has cut")
            await write(_STREAMS[number], b"".join(map(itemgetter(1), neighbours)))
    if rest:
        raise RunnerUnavailable("the output broke off")


async def _gather(response: Response, size: int, limit: TransferLimit) -> bytes:
    data, asked_at = bytearray(), anyio.current_time()
    while len(data) < size and (piece := await response.receive()):
        if limit.is_exceeded:
            raise DamagedOutput("the connection to the engine was too slow")
        data += piece
        limit.count(len(piece), anyio.current_time() - asked_at)
        asked_at = anyio.current_time()
    return bytes(data)


def _split_frames(data: bytes) -> tuple[list[tuple[int, bytes]], bytes]:
    """Return the stream and content of each whole frame, and the rest."""
    frames, at = [], 0
    while (start := at + _HEADER.size) <= len(data):
        number, size = _HEADER.unpack_from(data, at)
        if start + size > len(data) and number in _STREAMS:
            break
        at = start + size
        frames.append((number, data[start:at]))
    return frames, data[at:]


class Output:
    """Carries output from a background task to a follower. ``error`` is set if the source has failed."""

    def __init__(self) -> None:
        self._sender, self._receiver = anyio.create_memory_object_stream[tuple[Stream, bytes]](MAX_PIECES)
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

    async def drain(
        self,
        write: WriteOutput,
        has_ended: Callable[[], Awaitable[bool]],
        should_leave: Callable[[], Awaitable[bool]] | None = None,
        check_every: Seconds = 0,
    ) -> bool:
        """Pass the output on until the source ends, or stays silent after the run's end. Then close it.

        Return True if the source has ended without an error.
        It also stops if ``should_leave`` says so. With a ``check_every`` of 0, it asks that before each piece.
        """
        was_over, check_at = False, anyio.current_time() + check_every
        try:
            while True:
                if frames := await self._receive():
                    if should_leave is not None and anyio.current_time() >= check_at:
                        if await should_leave():
                            return False
                        check_at = anyio.current_time() + check_every
                    for stream, neighbours in groupby(frames, key=lambda frame: frame[0]):
                        await write(stream, b"".join(data for _, data in neighbours))
                elif was_over:
                    return False
                else:
                    was_over = await has_ended()
        except anyio.EndOfStream:
            return self.error is None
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
