"""Reads a log as stretches of lines and the gaps between them, so that no reader passes over a gap."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing

from msgspec import Struct

from cronstable.api import Line, RunLog


class LineGap(Struct, frozen=True):
    """The lines ``first`` to ``last``, which a log lacks, and the reason."""

    first: int
    last: int
    cause: str | None

    def describe(self) -> str:
        return f"lines {self.first} to {self.last} are missing{f': {self.cause}' if self.cause else ''}"


async def read_parts(log: RunLog, after: int, containing: str = "") -> AsyncGenerator[Sequence[Line] | LineGap, None]:
    """Yield what follows line ``after`` in a log as it was opened. No stretch is empty. See ``RunLog.read``."""
    if after >= log.total:
        return
    async with aclosing(log.read(after, containing)) as batches:
        async for batch in batches:
            lines = batch if batch[-1].number <= log.total else [line for line in batch if line.number <= log.total]
            start = 0
            for index, line in enumerate(lines):
                if line.number > after + 1 and line.stream:
                    if index > start:
                        yield lines[start:index]
                    yield LineGap(after + 1, line.number - 1, log.gap_hint)
                    start = index
                after = line.number
            if lines:
                yield lines[start:]
            if batch[-1].number >= log.total:
                # A skipped stretch may reach into lines that are newer than the log.
                after = after if batch[min(len(lines), len(batch) - 1)].stream else log.total
                break
    if after < log.total:
        yield LineGap(after + 1, log.total, log.gap_hint)


def list_unfinished(log: RunLog) -> list[Line]:
    """Return the lines that are being redrawn, with the numbers that follow the last line."""
    return [Line(number, x.stream, x.text, x.at) for number, x in enumerate(log.unfinished, log.total + 1)]
