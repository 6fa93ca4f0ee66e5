"""Formats the lines of a stream that a job does not capture, for a log that takes no plain text."""

from collections.abc import Callable

from attrs import define

from cronstable.model.clock import Clock
from cronstable_daemon.engine.memory.capture import LineBatch, StreamCapture
from cronstable_daemon.engine.memory.request import RunRequest
from cronstable_daemon.engine.runs.masking import RunMask


@define(eq=False, repr=False, slots=False)
class LineRelay:
    """Masks and formats one stream. Its lines are not kept, and ``failsWhen`` does not see them."""

    _request: RunRequest
    _stream: str
    _mask: RunMask
    _render: Callable[[LineBatch], str]
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        longest = self._request.job.options.max_line_length
        self._lines = StreamCapture(save_limit=0, max_line_length=longest, mask=self._mask.apply)

    async def feed(self, data: bytes) -> bytes:
        """Add bytes, and return the lines that they complete."""
        await self._mask.refresh()
        return self._format(self._lines.feed(data))

    def finish(self) -> bytes:
        """Return the last line, if it had no line ending."""
        return self._format(self._lines.finish())

    def _format(self, texts: list[str]) -> bytes:
        if not texts:
            return b""
        first = self._lines.produced - len(texts) + 1
        batch = LineBatch(self._request.key, self._stream, "", first, texts, self._clock.now().wall)
        return self._render(batch).encode()
