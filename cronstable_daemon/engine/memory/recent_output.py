"""Buffers the recent output of runs for the live log."""

from collections import OrderedDict, deque
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from itertools import islice

import anyio

from cronstable.model.runs import Line
from cronstable_daemon.engine.memory.capture import LineBatch

LINES_PER_RUN = 2_000
CHARACTERS_PER_RUN = 1 << 20
"""The most characters buffered per run. The last line is always kept."""
LONGEST_LINE = 1 << 16
"""The most characters of a line in the live log. A longer line is truncated with a note."""
FINISHED_RUNS = 256
BYTES_OF_FINISHED = 16 << 20
LINE_OVERHEAD = 100
"""The bytes of memory that a line takes beside its text."""
READ_AT_ONCE = 128
"""The most lines that a reader copies at once, so that a slow reader does not keep evicted lines in memory."""


class LiveLog:
    """The last lines of one run. ``is_whole``: no line was dropped or truncated.

    ``unfinished`` has the line of each stream that is being redrawn. It has no number yet.
    ``job`` is known from the first line on.
    """

    __slots__ = ("done", "is_whole", "job", "lines", "size", "unfinished", "waiting")

    def __init__(self) -> None:
        self.lines: deque[Line] = deque()
        self.unfinished: dict[str, Line] = {}
        self.job: str | None = None
        self.size = 0
        self.done = False
        self.is_whole = True
        self.waiting: list[anyio.Event] = []

    def add(self, batch: LineBatch) -> None:
        self.job = batch.key.job
        for line in batch.lines(LINES_PER_RUN):
            kept = line
            if len(line.text) > LONGEST_LINE:
                kept = truncate_line(line, LONGEST_LINE)
                self.is_whole = False
            self.lines.append(kept)
            self.size += len(kept.text)
        while len(self.lines) > LINES_PER_RUN or (self.size > CHARACTERS_PER_RUN and len(self.lines) > 1):
            self.size -= len(self.lines.popleft().text)
        last_number = batch.first + len(batch.texts) - 1
        if len(self.lines) != last_number:
            self.is_whole = False
        self.notify()

    def measure_memory(self) -> int:
        return sum(line.text.__sizeof__() + LINE_OVERHEAD for line in self.lines) if self.lines else 0

    def notify(self) -> None:
        waiting, self.waiting = self.waiting, []
        for event in waiting:
            event.set()

    def after(self, number: int) -> list[Line]:
        """Return the next buffered lines after line ``number``."""
        unseen = self.lines[-1].number - number if self.lines else 0
        if unseen <= 0:
            return []
        tail = islice(self.lines, max(0, len(self.lines) - unseen), None)
        return list(islice((line for line in tail if line.number > number), READ_AT_ONCE))


class RecentOutput:
    """Keeps the last lines of active and recently finished runs."""

    def __init__(self) -> None:
        self._active: dict[str, LiveLog] = {}
        self._finished: OrderedDict[str, LiveLog] = OrderedDict()
        self._finished_size = 0

    def open(self, run_id: str) -> None:
        """Create the buffer of a new run, or of one that this daemon follows for the second time."""
        if (earlier := self._finished.pop(run_id, None)) is not None:
            self._finished_size -= earlier.measure_memory()
        self._active[run_id] = LiveLog()

    def extend(self, run_id: str, batch: LineBatch) -> None:
        """Append lines to the buffer of an open run."""
        self._active[run_id].add(batch)

    def draw(self, run_id: str, stream: str, text: str | None, at: float) -> None:
        """Set or remove the unfinished line of a stream of an open run."""
        unfinished = self._active[run_id].unfinished
        if text is None:
            unfinished.pop(stream, None)
        else:
            unfinished[stream] = Line(0, stream, text, at)

    def close(self, run_id: str) -> None:
        """End a run's output, and evict the oldest finished runs."""
        buffer = self._finished[run_id] = self._active.pop(run_id)
        buffer.done = True
        buffer.unfinished.clear()
        buffer.notify()
        self._finished_size += buffer.measure_memory()
        while self._is_over_budget():
            _, oldest = self._finished.popitem(last=False)
            self._finished_size -= oldest.measure_memory()

    def _is_over_budget(self) -> bool:
        """Return True if a finished run must be evicted. The newest one stays, however large it is."""
        if len(self._finished) > FINISHED_RUNS:
            return True
        return len(self._finished) > 1 and self._finished_size > BYTES_OF_FINISHED

    def find(self, run_id: str) -> LiveLog | None:
        """Return the live log of an active or recent run."""
        return self._active.get(run_id) or self._finished.get(run_id)

    def get_live_lines(self, run_id: str) -> Sequence[Line]:
        """Return the buffered lines of an active run. The sequence changes as the run continues."""
        return self._active[run_id].lines if run_id in self._active else ()

    async def read(self, run_id: str, after: int = 0) -> AsyncIterator[Line]:
        """Yield the lines after line ``after`` until the run ends. An unknown run yields nothing."""
        buffer = self.find(run_id)
        last = after
        while buffer is not None:
            lines = buffer.after(last)
            for line in lines:
                last = line.number
                yield line
            if lines:
                continue
            if buffer.done:
                return
            event = anyio.Event()
            buffer.waiting.append(event)
            await event.wait()


def truncate_line(line: Line, length: int) -> Line:
    """Keep ``length`` characters of a longer line, from its start and its end, and note how many are missing."""
    text = line.text
    head = length // 2
    return replace(line, text=f"{text[:head]} [.... {len(text) - length} characters more] {text[head - length :]}")
