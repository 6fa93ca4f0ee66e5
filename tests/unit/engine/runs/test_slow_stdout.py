"""Tests how long a job waits for a slow reader of the daemon's stdout."""

from typing import Any
from unittest.mock import Mock

from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable_daemon.engine.journal.capture import LineBatch
from cronstable_daemon.engine.journal.recent_output import RecentOutput
from cronstable_daemon.engine.runs.output_sink import STDOUT_TIMEOUT, OutputSink


class Reader:
    """A console whose reader the test controls."""

    congested = True


def test_a_stalled_reader_delays_a_job_once_per_stall() -> None:
    waited: list[float] = []

    async def play() -> None:
        console: Any = Reader()
        clock = VirtualClock.of_loop()
        lines = OutputSink(console, RecentOutput(), Mock(section=None), clock, LineBatch.format_text)

        async def ready() -> None:
            before = clock.now().boot
            await lines.ready("run")
            waited.append(clock.now().boot - before)

        for congested in (False, True, True, True, False, True):
            console.congested = congested
            await ready()

    run_virtual(play)
    assert [round(w / STDOUT_TIMEOUT, 1) for w in waited] == [0, 1, 0, 0, 0, 1]
