"""Tests the callbacks that are deferred while a burst of runs starts."""

from functools import partial

import anyio
import pytest

from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable_daemon.engine.memory.deferred_ends import LONG_DELAY, MAX_DELAY, MAX_JOBS, DeferredEnds


def test_a_flush_runs_callbacks_in_order_and_stops_deferring() -> None:
    deferred, done = DeferredEnds(VirtualClock()), list[str]()
    deferred.defer("timer")
    for job, what in (("a", "a1"), ("b", "b1"), ("a", "a2")):
        deferred.submit(job, partial(done.append, what))
    assert done == []
    deferred.flush("a")
    assert done == ["a1", "a2"]
    deferred.release("timer")
    deferred.submit("a", lambda: done.append("a3"))
    assert done == ["a1", "a2", "b1", "a3"]


def test_a_failing_callback_does_not_affect_the_others() -> None:
    deferred, done = DeferredEnds(VirtualClock()), list[str]()

    def breaks() -> None:
        raise RuntimeError("broken")

    deferred.defer("timer")
    for work in (breaks, lambda: done.append("second")):
        deferred.submit("a", work)
    with pytest.raises(RuntimeError, match="broken"):
        deferred.flush("a")
    deferred.release("timer")
    assert done == ["second"]


def test_a_hold_lasts_until_its_last_holder_releases_it():
    deferred, done = DeferredEnds(VirtualClock()), []
    deferred.defer("timer")
    deferred.defer("claims")
    deferred.submit("a", partial(done.append, "a"))
    deferred.release("timer")
    assert (done, deferred.count("a")) == ([], 1)
    deferred.release("claims")
    assert (done, deferred.count("a")) == (["a"], 0)


def test_a_hold_that_never_ends_delays_nothing_past_the_limit():
    async def main():
        clock, delays = VirtualClock.of_loop(), []
        deferred = DeferredEnds(clock)
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(deferred.run)
            await clock.sleep(1)
            deferred.defer("a hanging store")
            for number in range(40):
                now = clock.now().boot
                deferred.submit(f"job-{number % 30}", lambda at=now: delays.append(clock.now().boot - at))
                await clock.sleep(1 if number == 35 else 0.013)
            began = clock.now().boot
            await deferred.wait_for_release()
            assert clock.now().boot - began == pytest.approx(MAX_DELAY)
            tasks.cancel_scope.cancel()
        return delays

    delays = run_virtual(main)
    assert len(delays) == 40
    assert MAX_DELAY / 2 < max(delays) <= MAX_DELAY


def test_only_so_many_ends_wait_long_and_none_holds_back_an_urgent_one():
    async def main():
        clock, done = VirtualClock.of_loop(), {}
        deferred = DeferredEnds(clock)
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(deferred.run)
            await clock.sleep(1)
            began = clock.now().boot
            deferred.defer("a long burst")
            for job in [*range(MAX_JOBS), "urgent"]:
                note = lambda job=job: done.update({job: clock.now().boot - began})  # noqa: E731
                deferred.submit(str(job), note, may_wait_long=job != "urgent")
            await clock.sleep(2 * LONG_DELAY)
            tasks.cancel_scope.cancel()
        return done

    done = run_virtual(main)
    assert done[0] < MAX_DELAY / 2 < done["urgent"] <= MAX_DELAY
    assert done[1] == done[MAX_JOBS - 1] == pytest.approx(LONG_DELAY, abs=0.06)
