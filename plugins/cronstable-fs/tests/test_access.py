"""Error messages and counters for busy locks."""

import contextlib
from pathlib import Path
from typing import Any

import anyio
import pytest
from cronstable_fs.access import Access
from cronstable_fs.layout import LockedPaths
from cronstable_fs.locked_file import BUSY

from cronstable.api import StoreUnavailable
from cronstable.system.files import SystemFiles
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import FakeHost


class Lane:
    """A thread pool that reports a busy lock a set number of times and then times out."""

    def __init__(self, refusals: int) -> None:
        self.refusals = refusals

    async def run(self, call: object, *, timeout: float, lane: str) -> Any:
        if self.refusals == 0:
            raise TimeoutError
        self.refusals -= 1
        return BUSY


class LateLane(Lane):
    """A thread pool that reports a busy lock a set number of times and then begins a call at its deadline."""

    async def run(self, call: Any, *, timeout: float, lane: str) -> Any:
        if self.refusals:
            return await super().run(call, timeout=timeout, lane=lane)
        await anyio.sleep(timeout + 0.001)
        return call()


@pytest.mark.parametrize("lane", [Lane, LateLane])
@pytest.mark.parametrize(
    ("refusals", "message"),
    [(0, "no answer from the mount"), (1, "the lock was not free"), (3, "the lock was not free")],
)
def test_timeout_after_a_busy_lock_is_not_reported_as_a_hung_mount(tmp_path, lane, refusals, message):
    async def scenario() -> None:
        host: Any = FakeHost(VirtualClock.of_loop(), "a", fs=SystemFiles())
        host.threads = lane(refusals)
        access = Access(host, str(tmp_path), (), op_timeout=1.0, lane="fs", platform="linux", created=True)
        place = LockedPaths(str(tmp_path), str(tmp_path / "e"), str(tmp_path / "e.lock"), str(tmp_path), 100)
        with pytest.raises(StoreUnavailable, match=message):
            await access.run_locked("write", place, lambda section: None)

    run_virtual(scenario)


@pytest.mark.parametrize(("refusals", "acquired"), [(0, 1), (3, 1), (1000, 0)])
def test_locks_and_the_waiting_for_them_are_counted(tmp_path: Path, refusals: int, acquired: int) -> None:
    class Refusing(Lane):
        async def run(self, call: Any, *, timeout: float, lane: str) -> Any:
            return await super().run(call, timeout=timeout, lane=lane) if self.refusals else "done"

    async def scenario() -> None:
        clock = VirtualClock.of_loop()
        host: Any = FakeHost(clock, "a", fs=SystemFiles())
        host.threads = Refusing(refusals)
        access = Access(host, str(tmp_path), (), op_timeout=1.0, lane="fs", platform="linux", created=True)
        place = LockedPaths(str(tmp_path), str(tmp_path / "e"), str(tmp_path / "e.lock"), str(tmp_path), 100)
        before = clock.now().boot
        with contextlib.suppress(StoreUnavailable):
            await access.run_locked("write", place, lambda section: None)
        assert access.acquisitions == acquired
        assert access.waited == pytest.approx(clock.now().boot - before)
        assert (access.waited > 0) == (refusals > 0)

    run_virtual(scenario)
