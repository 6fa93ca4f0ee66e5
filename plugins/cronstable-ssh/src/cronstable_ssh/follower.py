"""Watches a run and fetches its output in pieces. The result thus waits for one piece at most."""

import math
from dataclasses import replace
from typing import Final

import anyio

from cronstable.api import Clock, RunEnd, Seconds, TransferLimit, WriteOutput
from cronstable_ssh.connection import MAX_BYTES, Connection
from cronstable_ssh.output import Stream
from cronstable_ssh.protocol import STREAMS, Status, parse_status

MIN_PIECE: Final = 1 << 13
MAX_PIECE: Final = 1 << 20
PIECE_TIME: Final[Seconds] = 1.0
"""The size of the pieces adapts so that each takes about this long."""


class Follower:
    """One call of ``follow``, which can go on over a new connection. ``status`` arrived at ``heard_at``."""

    def __init__(self, target: str, write: WriteOutput, clock: Clock, heartbeat: int) -> None:
        self.status = Status()
        self.heard_at = -math.inf
        self._target = target
        self._write = write
        self._clock = clock
        self._heartbeat = heartbeat
        self._streams = [Stream(name, target) for name in STREAMS]
        self._piece = MIN_PIECE
        self._limit = TransferLimit()
        self._polls = 0

    @property
    def has_written(self) -> bool:
        """Whether the daemon has any output of the run."""
        return any(stream.has_written for stream in self._streams)

    async def read(self, connection: Connection) -> RunEnd:
        """Return the run's end, or raise ``RunnerUnavailable`` if the connection fails."""
        self._piece, is_busy = MIN_PIECE, True
        while True:
            await self._watch(connection, is_busy=is_busy)
            is_last = self._limit.is_exceeded
            for stream in self._streams:
                if is_last:
                    stream.skip(self._piece, f"the connection to {self._target} was too slow")
                await self._fetch(connection, stream)
                while is_last and await self._fetch(connection, stream):
                    pass
            is_busy = any(stream.is_behind for stream in self._streams)
            if self.status.end is not None and (is_last or not is_busy):
                return await self.finish(self.status.end)

    async def finish(self, end: RunEnd) -> RunEnd:
        """Give up the output that has not arrived, and return ``end`` with the cause."""
        for stream in self._streams if self.status.word != "unknown" else ():
            stream.skip(0, f"the rest could not be read from {self._target}")
            if notice := stream.finish(self.status.stored.get(stream.name, "")):
                await self._write(stream.name, notice)
            end = replace(end, missing_output=end.missing_output or stream.missing)
        return end

    async def _watch(self, connection: Connection, *, is_busy: bool) -> None:
        """Wait until the status changes, or a heartbeat is due."""
        pause, times = (0, 1) if is_busy else self._choose_polls()
        with connection.limit_silence(self._heartbeat):
            await connection.send(f"watch {pause} {times} {self.status.line}\n".encode())
            line = await connection.read_answer("status")
        self.status, self.heard_at = parse_status(self._target, line), self._clock.now().boot
        for stream in self._streams:
            stream.update(self.status.parts[stream.name])

    def _choose_polls(self) -> tuple[Seconds, int]:
        """Return the pause before each of the target's polls, and their number. Most runs end soon."""
        self._polls += 1
        if self._polls < 20:
            return 0.05 if self._polls < 5 else 0.25, 1
        return 1, 1 if self.status.word == "ending" else self._heartbeat

    async def _fetch(self, connection: Connection, stream: Stream) -> bool:
        """Fetch and write the next piece of a stream. Return False if there was none."""
        if (read := stream.choose_read(self._piece)) is None:
            return False
        began, (file, offset, length) = anyio.current_time(), read
        with connection.limit_silence(self._heartbeat):
            await connection.send(f"read {file} {offset} {length}\n".encode())
            # The target may have removed the part since it has listed it.
            data = await connection.receive(length) if await connection.read_answer("data") == "follows" else b""
        took = anyio.current_time() - began
        if self.status.end is not None:
            self._limit.start()
        self._limit.count(len(data), took)
        if took > PIECE_TIME:
            self._piece = max(MIN_PIECE, self._piece // 2)
        elif length == self._piece:
            self._piece = min(MAX_PIECE, self._piece * 2)
        text = stream.add(data)
        for start in range(0, len(text), MAX_BYTES):
            await self._write(stream.name, text[start : start + MAX_BYTES])
        return bool(data)
