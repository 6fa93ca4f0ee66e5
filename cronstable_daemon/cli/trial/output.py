"""Shows the output of the run, and the messages of the engine."""

import asyncio
import logging
import os
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from typing import Final

from cronstable_daemon.engine.memory.capture import LineBatch

_NEEDLESS: Final = ("launch failed", "only this log gets the output")
"""The verdict repeats the first message. The second is about the secrets that a copy of the site lacks."""


class TerminalSink:
    """A ``LineSink`` that writes stdout as it is, and stderr with its prefix.

    One thread writes both, which keeps their order. A slow reader thus delays neither the timeout nor Ctrl-C.
    """

    def __init__(self) -> None:
        self._writer = ThreadPoolExecutor(1)
        self._last: Future[None] | None = None

    def write(self, batch: LineBatch) -> None:
        fd, text = (2, batch.format_text()) if batch.stream == "stderr" else (1, "\n".join([*batch.texts, ""]))
        self._last = self._writer.submit(_write_all, fd, text.encode("utf-8", "backslashreplace"))

    def draw(self, run_id: str, stream: str, text: str | None, at: float) -> None:
        """Do nothing. A line that is being redrawn is shown when it ends."""

    async def ready(self, run_id: str) -> None:
        if self._last is not None:
            await asyncio.shield(asyncio.wrap_future(self._last))

    def close(self) -> None:
        """Wait until all output is written."""
        self._writer.shutdown()


def _write_all(fd: int, data: bytes) -> None:
    # The work goes on if the reader has left, as `head` does.
    with suppress(OSError):
        while data:
            data = data[os.write(fd, data) :]


def open_log() -> logging.Logger:
    """Return the engine's log, which writes to stderr. Libraries stay silent, because they may log secret URLs."""
    log = logging.getLogger("cronstable")
    handler = logging.StreamHandler()
    handler.setFormatter(logging.Formatter("cronstable: %(message)s"))
    handler.addFilter(lambda record: not any(text in str(record.msg) for text in _NEEDLESS))
    log.addHandler(handler)
    log.setLevel(logging.INFO)
    return log
