"""Tests that an idle daemon wakes rarely and aligns its timers."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

import anyio
import pytest

from cronstable.daemon.daemon import Daemon
from cronstable.testing.clock import VirtualClock, VirtualLoop

NOON = 1_800_000_000 - 1_800_000_000 % 86_400 + 12 * 3600
BOOT = 1231.25
FILE_CHECK_SECOND = 58.0
"""The second of each minute at which an idle daemon wakes to check its files."""


class RecordingLoop(VirtualLoop):
    """An event loop that records when it was awake."""

    def __init__(self) -> None:
        self.instants: set[float] = set()
        super().__init__()

    def time(self) -> float:
        """Return the virtual time in seconds."""
        now = super().time()
        self.instants.add(now)
        return now


@pytest.fixture
def idle(lone_daemon: Callable[[VirtualClock], Daemon]) -> Callable[[float], list[float]]:
    """Return a function that runs a daemon and lists its wake times after the first two minutes."""

    def instants(seconds: float) -> list[float]:
        loop = RecordingLoop()

        async def main() -> None:
            clock = VirtualClock.of_loop(wall=NOON, boot=BOOT)
            daemon = lone_daemon(clock)
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(daemon.run)
                await clock.sleep(seconds)
                daemon.request_stop()

        with asyncio.Runner(loop_factory=lambda: loop) as runner:
            runner.run(main())
        return sorted(at for at in loop.instants if 120.0 < at < seconds)

    return instants


def test_an_idle_daemon_wakes_every_five_seconds_and_checks_files_every_minute(
    idle: Callable[[float], list[float]],
) -> None:
    instants = idle(3720.0)
    own = [at for at in instants if (BOOT + at) % 5.0]
    assert [at % 60.0 for at in own] == [FILE_CHECK_SECOND] * 60
    assert len(instants) - len(own) == 3600 / 5


def test_lateness_limits_are_checked_after_each_full_minute(config: Path, idle: Callable[[float], list[float]]) -> None:
    config.write_text(config.read_text().replace('1 *"', '1 *", sla: {maxRuntimeSeconds: 5}'))
    own = {at % 60.0 for at in idle(600.0) if (BOOT + at) % 5.0}
    assert own == {FILE_CHECK_SECOND, 0.5}
