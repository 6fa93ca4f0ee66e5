"""The contract suite for a ``Runner``. Return a ``RunnerHarness`` from the fixture ``harness``."""

from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import wraps
from typing import Final, Protocol

import anyio
import pytest

from cronstable.api import (
    Occurrence,
    RunEnd,
    Runner,
    RunnerBackend,
    StartRefused,
    StartRequest,
    SupportsDiscard,
    SupportsLiveness,
)
from cronstable.testing.kit import AsyncContractKit

_Test = Callable[["RunnerContract", "RunnerHarness"], Awaitable[None]]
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
        """Make the engine unreachable inside the block. Only a durable runner needs this."""
        ...


async def _in_time[T](call: Awaitable[T]) -> T:
    with anyio.move_on_after(_TIMEOUT):
        return await call
    raise AssertionError(f"the call did not return within {_TIMEOUT:g} s")


async def _start(harness: RunnerHarness, occurrence: Occurrence = _FIRST) -> str:
    return await _in_time(harness.runner().start(StartRequest(occurrence)))


async def _follow(harness: RunnerHarness, handle: str, runner: Runner | None = None) -> tuple[RunEnd, bytes]:
    output = bytearray()

    async def write(stream: str, data: bytes) -> None:
        output.extend(data)

    return await _in_time((runner or harness.runner()).follow(handle, write)), bytes(output)


async def _run(harness: RunnerHarness, end: Callable[[Runner, str], Awaitable[None]]) -> tuple[RunEnd, bytes]:
    """Start and follow a run with one runner, and call ``end`` while it is being followed."""
    runner, results = harness.runner(), []
    handle = await _in_time(runner.start(StartRequest(_FIRST)))

    async def follow() -> None:
        results.append(await _follow(harness, handle, runner))

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(follow)
        with anyio.move_on_after(0.3):
            await anyio.sleep_forever()
        assert not results, "follow returned before the run ended"
        await _in_time(end(runner, handle))
    return results[0]


async def _wait_until_alive(runner: SupportsLiveness, handle: str) -> None:
    while not await runner.is_run_alive(handle):
        with anyio.move_on_after(0.3):
            await anyio.sleep_forever()


def _if_durable(test: _Test) -> _Test:
    @wraps(test)
    async def run(self: RunnerContract, harness: RunnerHarness) -> None:
        if harness.backend.durable:
            await test(self, harness)

    return run


class RunnerContract(AsyncContractKit, suite=True):
    """The tests that every runner must pass. Durable runners get a new instance per call, as on other daemons."""

    async def test_a_follower_waits_for_the_end_and_gets_the_output(self, harness: RunnerHarness) -> None:
        """The history and the log tail depend on it."""
        assert await _run(harness, lambda _, handle: harness.finish(handle, 0, b"one\n")) == (RunEnd(), b"one\n")

    async def test_a_failed_run_has_a_nonzero_exit_code(self, harness: RunnerHarness) -> None:
        """Reports and retries depend on it."""
        end, _ = await _run(harness, lambda _, handle: harness.finish(handle, 3, b""))
        assert end.exit_code != 0

    async def test_cancel_makes_a_waiting_follower_return(self, harness: RunnerHarness) -> None:
        """A second request may shorten the grace period."""

        async def cancel(runner: Runner, handle: str) -> None:
            await runner.cancel(handle, 10 * _TIMEOUT)
            await runner.cancel(handle, 0)

        if harness.backend.cancellable:
            assert (await _run(harness, cancel))[0] != RunEnd()

    @_if_durable
    async def test_every_follower_gets_the_end_and_all_output(self, harness: RunnerHarness) -> None:
        """A daemon may die after it saw the end and before it recorded it."""
        handle = await _start(harness)
        await harness.finish(handle, 0, b"one\ntwo\n")
        for _ in range(2):
            assert await _follow(harness, handle) == (RunEnd(), b"one\ntwo\n")

    @_if_durable
    async def test_a_run_outlives_its_follower(self, harness: RunnerHarness) -> None:
        """``follow`` waits for the end, and cancelling it leaves the run alone."""
        handle = await _start(harness)
        with anyio.move_on_after(0.3):
            await _follow(harness, handle)
            pytest.fail("follow returned before the run ended")
        assert await harness.count_running() == 1

    @_if_durable
    async def test_a_run_is_found_from_its_start_until_after_its_end(self, harness: RunnerHarness) -> None:
        """The next leader may know only the occurrence, and may come late."""
        assert await _in_time(harness.runner().find(_FIRST)) is None
        handle = await _start(harness)
        assert await _in_time(harness.runner().find(_FIRST)) == handle
        await harness.finish(handle, 0, b"")
        assert await _in_time(harness.runner().find(_FIRST)) == handle

    @_if_durable
    async def test_each_attempt_and_occurrence_is_its_own_run(self, harness: RunnerHarness) -> None:
        """Manual runs differ only in their id."""
        manual = [replace(_FIRST, id=digit * 32, scheduled_at=None) for digit in "ab"]
        handles = {await _start(harness, one) for one in (_FIRST, replace(_FIRST, attempt=1), *manual)}
        assert len(handles) == await harness.count_running() == 4

    @_if_durable
    async def test_a_second_start_for_one_time_gets_its_own_result(self, harness: RunnerHarness) -> None:
        """An operator repeats a failed occurrence. That run has the same job and scheduled time, and another id."""
        await harness.finish(await _start(harness), 3, b"first\n")
        again = replace(_FIRST, id="c" * 32)
        assert await _in_time(harness.runner().find(again)) is None
        handle = await _start(harness, again)
        assert await harness.count_running() == 1
        await harness.finish(handle, 0, b"second\n")
        assert await _follow(harness, handle) == (RunEnd(), b"second\n")

    async def test_a_start_is_idempotent_if_declared(self, harness: RunnerHarness) -> None:
        """A repeated start returns the same run, also after its end."""
        if harness.backend.idempotent:
            handle = await _start(harness)
            assert (await _start(harness), await harness.count_running()) == (handle, 1)
            await harness.finish(handle, 0, b"")
            assert (await _start(harness), await harness.count_running()) == (handle, 0)

    @_if_durable
    async def test_cancel_ends_only_its_run_and_may_be_repeated(self, harness: RunnerHarness) -> None:
        """This applies to a runner that is declared cancellable."""
        if harness.backend.cancellable:
            handle = await _start(harness)
            await _start(harness, replace(_FIRST, attempt=1))
            for _ in range(2):
                await _in_time(harness.runner().cancel(handle, 0))
                assert (await _follow(harness, handle))[0] != RunEnd()
            assert await harness.count_running() == 1

    @_if_durable
    async def test_an_outage_is_not_an_answer(self, harness: RunnerHarness) -> None:
        """A run that wrongly counts as missing or failed may be started again while it is still going."""
        handle = await _start(harness)
        with harness.outage():
            with pytest.raises(OSError):
                await _in_time(harness.runner().find(_FIRST))
            with pytest.raises(OSError):
                await _follow(harness, handle)
            with pytest.raises((OSError, StartRefused)):
                await _start(harness, replace(_FIRST, attempt=1))

    @_if_durable
    async def test_a_run_is_alive_until_its_end(self, harness: RunnerHarness) -> None:
        """This applies with ``SupportsLiveness``. A run that wrongly counts as alive can block its job."""
        if isinstance(runner := harness.runner(), SupportsLiveness):
            handle = await _start(harness)
            assert await harness.count_running() == 1
            await _in_time(_wait_until_alive(runner, handle))
            await harness.finish(handle, 0, b"")
            await _follow(harness, handle)
            assert not await _in_time(runner.is_run_alive(handle))

    @_if_durable
    async def test_a_result_outlasts_its_discarded_output(self, harness: RunnerHarness) -> None:
        """This applies with ``SupportsDiscard``. The next leader could repeat a run that has no result."""
        if isinstance(runner := harness.runner(), SupportsDiscard):
            await harness.finish(handle := await _start(harness), 3, b"one\n")
            first, _ = await _follow(harness, handle, runner)
            await _in_time(runner.discard_output(handle))
            assert await _in_time(harness.runner().find(_FIRST)) == handle
            assert (await _follow(harness, handle))[0].exit_code == first.exit_code
