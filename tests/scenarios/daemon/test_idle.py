"""Tests that an idle daemon wakes rarely and aligns its timers."""

import asyncio

from cronstable.testing.clock import VirtualClock, VirtualLoop
from tests.daemons import DUE, Fleet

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


def list_wake_times(seconds, **keys):
    """Run a daemon with one yearly job, and return its wake times after the first two minutes."""
    loop = RecordingLoop()

    async def main():
        async with Fleet({"name": "job", "command": "true", "schedule": "@yearly", **keys}).running() as fleet:
            await fleet.start(clock=VirtualClock.of_loop(wall=DUE, boot=BOOT), wait=seconds)

    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        runner.run(main())
    return sorted(at for at in loop.instants if 120.0 < at < seconds)


def test_an_idle_daemon_wakes_every_five_seconds_and_checks_files_every_minute():
    instants = list_wake_times(3720.0)
    own = [at for at in instants if (BOOT + at) % 5.0]
    assert [at % 60.0 for at in own] == [FILE_CHECK_SECOND] * 60
    assert len(instants) - len(own) == 3600 / 5


def test_lateness_limits_are_checked_after_each_full_minute():
    own = {at % 60.0 for at in list_wake_times(600.0, sla={"maxRuntimeSeconds": 5}) if (BOOT + at) % 5.0}
    assert own == {FILE_CHECK_SECOND, 0.5}
