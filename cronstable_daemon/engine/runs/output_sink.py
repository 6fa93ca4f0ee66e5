"""Passes the output of runs to the daemon's stdout, the live log and the log store."""

from collections.abc import Callable

from msgspec.structs import replace

from cronstable.model.clock import Clock, Seconds
from cronstable.model.output import WITHHELD
from cronstable_daemon.engine.memory.capture import LineBatch
from cronstable_daemon.engine.memory.log_stores import LogStores
from cronstable_daemon.engine.memory.recent_output import RecentOutput
from cronstable_daemon.system.console import Console

STDOUT_POLL_INTERVAL: Seconds = 0.02


class OutputSink:
    """A ``LineSink`` that writes job output to the daemon's stdout, the live log and the log store."""

    def __init__(
        self,
        console: Console,
        output: RecentOutput,
        stores: LogStores,
        clock: Clock,
        render: Callable[[LineBatch], str],
    ) -> None:
        self._console = console
        self._render = render
        self._output = output
        self._stores = stores
        self._clock = clock

    def write(self, batch: LineBatch) -> None:
        if batch.is_printed:
            self._console.write(self._render(batch).encode("utf-8", "backslashreplace"), batch.key)
        if not batch.is_private:
            self._stores.write(batch)
            self._output.extend(batch.key.run_id, batch)
        elif batch.first == 1:
            self._output.extend(batch.key.run_id, replace(batch, texts=[WITHHELD.strip()]))

    def draw(self, run_id: str, stream: str, text: str | None, at: float) -> None:
        self._output.draw(run_id, stream, text, at)

    async def ready(self, run_id: str) -> None:
        """Wait while the reader of stdout is far behind this run, and briefly for the log store."""
        while self._console.must_wait(run_id):
            await self._clock.sleep(STDOUT_POLL_INTERVAL)
        if self._stores.section is not None:
            await self._stores.ready(run_id)
