"""Reads a log as stretches of lines and the gaps between them, so that no reader passes over a gap."""

from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from typing import Final

from msgspec import Struct

from cronstable.api import Line, RunLog

PAGE_CHARACTERS: Final = 1 << 20
"""The size at which a page of lines or of matches ends. It has at least one line."""


class LineGap(Struct, frozen=True):
    """The lines ``first`` to ``last``, which a log lacks, and the reason."""

    first: int
    last: int
    cause: str | None

    def describe(self) -> str:
        text = f"lines {self.first} to {self.last} are missing"
        return f"{text}: {self.cause}" if self.cause else text


def is_known(log: RunLog) -> bool:
    """Return True if a log has lines, or is empty only because the run has printed nothing so far."""
    return bool(log.total or log.is_complete or log.active)


async def read_parts(log: RunLog, after: int, containing: str = "") -> AsyncGenerator[Sequence[Line] | LineGap]:
    """Yield what follows line ``after`` in a log as it was opened. No stretch is empty.

    ``RunLog.read`` may skip lines that lack ``containing``. An entry without a ``stream`` marks them as no gap.
    """
    if after >= log.total:
        return
    async with aclosing(log.read(after, containing)) as batches:
        async for batch in batches:
            lines = batch
            if batch[-1].number > log.total:  # The run has printed more since the log was opened.
                lines = [line for line in batch if line.number <= log.total]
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
                newer = batch[len(lines) :]
                at_the_end = newer[0] if newer else batch[-1]
                if not at_the_end.stream:
                    after = log.total
                break
    if after < log.total:
        yield LineGap(after + 1, log.total, log.gap_hint)


def list_unfinished(log: RunLog) -> list[Line]:
    """Return the lines that are being redrawn, with the numbers that follow the last line."""
    return [Line(number, x.stream, x.text, x.at) for number, x in enumerate(log.unfinished, log.total + 1)]
