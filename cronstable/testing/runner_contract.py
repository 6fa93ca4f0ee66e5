"""The contract suite for a durable ``Runner``. Return a ``RunnerHarness`` from the fixture ``door``."""

from __future__ import annotations

from collections.abc import Awaitable
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Final, Protocol, TypeVar

import anyio
import pytest

from cronstable.api import Occurrence, RunEnd, Runner, RunnerBackend, StartRefused, StartRequest
from cronstable.testing.kit import AsyncContractKit

_T = TypeVar("_T")
_FIRST: Final = Occurrence("Nightly report/ü", "0123456789abcdef" * 2, 0, 1_800_000_000)
_TIMEOUT: Final = 30.0


class RunnerHarness(Protocol):
    """An engine that starts empty, and whose runs last until ``finish`` is called."""

    @property
    def backend(self) -> RunnerBackend:
        """The descriptor that the plugin yields."""
        ...

    def runner(self) -> Runner:
        """Return a new runner, as another daemon would create it."""
        ...

    async def finish(self, handle: str, exit_code: int, output: bytes) -> None:
        """Let a run write ``output`` and end."""
        ...

    async def count_running(self) -> int:
        """Return the number of runs that the engine has accepted and that have not ended."""
        ...

    def outage(self) -> AbstractContextManager[object]:
        """Make the engine unreachable inside the block."""
        ...


async def _in_time(call: Awaitable[_T]) -> _T:
    with anyio.move_on_after(_TIMEOUT):
        return await call
    raise AssertionError(f"the call did not return within {_TIMEOUT:g} s")


async def _start(door: RunnerHarness, occurrence: Occurrence = _FIRST) -> str:
    return await _in_time(door.runner().start(StartRequest(occurrence)))


async def _follow(door: RunnerHarness, handle: str) -> tuple[RunEnd, bytes]:
    output = bytearray()

    async def write(stream: str, data: bytes) -> None:
        output.extend(data)

    return await _in_time(door.runner().follow(handle, write)), bytes(output)


class RunnerContract(AsyncContractKit, suite=True):
    """What the host relies on. Every call goes to a new runner, because a handle must outlive its daemon."""

    async def test_every_follower_gets_the_end_and_all_output(self, door: RunnerHarness) -> None:
        """A daemon may die after it saw the end and before it recorded it."""
        handle = await _start(door)
        await door.finish(handle, 0, b"one\ntwo\n")
        for _ in range(2):
            assert await _follow(door, handle) == (RunEnd(), b"one\ntwo\n")

    async def test_a_failed_run_has_a_nonzero_exit_code(self, door: RunnerHarness) -> None:
        """Reports and retries depend on it."""
        handle = await _start(door)
        await door.finish(handle, 3, b"")
        assert (await _follow(door, handle))[0].exit_code != 0

    async def test_a_run_outlives_its_follower(self, door: RunnerHarness) -> None:
        """``follow`` waits for the end, and cancelling it leaves the run alone."""
        handle = await _start(door)
        with anyio.move_on_after(0.3):
            await _follow(door, handle)
            pytest.fail("follow returned before the run ended")
        assert await door.count_running() == 1

    async def test_a_run_is_found_from_its_start_until_after_its_end(self, door: RunnerHarness) -> None:
        """The next leader may know only the occurrence, and may come late."""
        assert await _in_time(door.runner().find(_FIRST)) is None
        handle = await _start(door)
        assert await _in_time(door.runner().find(_FIRST)) == handle
        await door.finish(handle, 0, b"")
        assert await _in_time(door.runner().find(_FIRST)) == handle

    async def test_each_attempt_and_occurrence_is_its_own_run(self, door: RunnerHarness) -> None:
        """Manual runs differ only in their id."""
        manual = [replace(_FIRST, id=digit * 32, scheduled_at=None) for digit in "ab"]
        handles = {await _start(door, one) for one in (_FIRST, replace(_FIRST, attempt=1), *manual)}
        assert len(handles) == await door.count_running() == 4

    async def test_a_start_is_idempotent_if_declared(self, door: RunnerHarness) -> None:
        """A repeated start returns the same run, also after its end."""
        if door.backend.idempotent:
            handle = await _start(door)
            assert (await _start(door), await door.count_running()) == (handle, 1)
            await door.finish(handle, 0, b"")
            assert (await _start(door), await door.count_running()) == (handle, 0)

    async def test_cancel_ends_only_its_run_and_may_be_repeated(self, door: RunnerHarness) -> None:
        """This applies to a runner that is declared cancellable."""
        if door.backend.cancellable:
            handle = await _start(door)
            await _start(door, replace(_FIRST, attempt=1))
            for _ in range(2):
                await _in_time(door.runner().cancel(handle, 0))
                assert (await _follow(door, handle))[0] != RunEnd()
            assert await door.count_running() == 1

    async def test_an_outage_is_not_an_answer(self, door: RunnerHarness) -> None:
        """A run that wrongly counts as missing or failed may be started again while it is still going."""
        handle = await _start(door)
        with door.outage():
            with pytest.raises(OSError):
                await _in_time(door.runner().find(_FIRST))
            with pytest.raises(OSError):
                await _follow(door, handle)
            with pytest.raises((OSError, StartRefused)):
                await _start(door, replace(_FIRST, attempt=1))
