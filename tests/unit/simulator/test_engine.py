"""The event heap, its fibers and the clocks of its nodes."""

from collections.abc import Callable

import pytest

from cronstable.model.clock import Instant
from cronstable.system.seeded_rng import SimRng
from cronstable_daemon.simulator.clocks import NodeClock
from cronstable_daemon.simulator.engine import (
    Engine,
    Fiber,
    FiberClock,
    FiberLock,
    FiberWakeup,
    Livelock,
    Signal,
    Sleep,
    Steps,
    StoreCall,
    follow,
    limit_time,
    pause,
)


class Machine:
    """A machine with accurate clocks."""

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self.stopped = False
        self.waiting: list[Callable[[], None]] = []

    def now(self) -> Instant:
        return Instant(self.engine.at, self.engine.at)

    def seconds_until(self, boot: float) -> float:
        return boot - self.engine.at

    def postpone(self, action: Callable[[], None]) -> None:
        self.waiting.append(action)


class Harness:
    def __init__(self) -> None:
        self.engine = Engine(SimRng("stage"))
        self.machine = Machine(self.engine)
        self.events: list[tuple[float, str]] = []

    def record(self, text: str) -> None:
        self.events.append((round(self.engine.at, 2), text))

    def start(self, steps: Steps[None]) -> Fiber:
        return Fiber(self.engine, self.machine, steps, self._send)

    @staticmethod
    def _send(fiber: Fiber, ticket: int, ask: StoreCall) -> None:
        raise AssertionError("unexpected store call")


def test_a_sleep_ends_in_time_or_by_its_signal() -> None:
    harness, signal = Harness(), Signal()

    def sleeper(name: str, on: Signal | None) -> Steps[None]:
        woken = yield from pause(harness.machine, 5.0, on)
        harness.record(f"{name} {woken}")

    harness.start(sleeper("slept", None))
    harness.start(sleeper("woken", signal))
    harness.engine.call_later(2.0, signal.set)
    harness.engine.run(10.0)
    assert harness.events == [(2.0, "woken True"), (5.0, "slept False")]


def test_lock_is_fifo_even_if_a_waiter_is_cancelled() -> None:
    harness, lock = Harness(), FiberLock()

    def holder(name: str, seconds: float) -> Steps[None]:
        yield from pause(harness.machine, seconds)
        yield from lock.acquire()
        try:
            harness.record(name)
            yield from pause(harness.machine, 3.0)
        finally:
            lock.release()

    for seconds, name in enumerate(("first", "second", "third")):
        fiber = harness.start(holder(name, float(seconds)))
        if name == "second":
            harness.engine.call_later(2.5, fiber.cancel)
    harness.engine.run(20.0)
    assert harness.events == [(0.0, "first"), (3.0, "third")]


def test_killed_fiber_never_runs_and_paused_fiber_resumes() -> None:
    harness = Harness()

    def tick(name: str) -> Steps[None]:
        for _ in range(3):
            yield from pause(harness.machine, 1.0)
            harness.record(name)

    killed = harness.start(tick("killed"))
    harness.engine.call_later(1.5, killed.end)
    harness.engine.run(1.9)
    harness.start(tick("stopped"))
    harness.machine.stopped = True
    harness.engine.run(10.0)
    assert harness.events == [(1.0, "killed")]
    harness.machine.stopped = False
    for action in harness.machine.waiting:
        action()
    harness.engine.run(20.0)
    assert [text for _, text in harness.events[1:]] == ["stopped"] * 3
    assert harness.events[1][0] >= 10.0


@pytest.mark.parametrize(("limit", "events"), [(3.0, [(3.0, "cleanup")]), (9.0, [(5.0, "done"), (5.0, "cleanup")])])
def test_a_coroutine_is_cancelled_at_its_time_limit(limit: float, events: list[tuple[float, str]]) -> None:
    harness = Harness()

    async def work() -> None:
        try:
            await FiberClock(harness.machine).sleep(5.0)
            harness.record("done")
        finally:
            harness.record("cleanup")

    harness.start(limit_time(harness.machine, limit, follow(work())))
    harness.engine.run(20.0)
    assert harness.events == events


def test_a_wakeup_stays_set_until_it_is_cleared() -> None:
    harness = Harness()
    wakeup = FiberWakeup(harness.machine)

    async def work() -> None:
        for name in ("woken", "still set", "timed out"):
            await wakeup.wait(5.0)
            harness.record(name)
            if name == "still set":
                wakeup.clear()

    harness.start(follow(work()))
    harness.engine.call_later(2.0, wakeup.set)
    harness.engine.run(20.0)
    assert harness.events == [(2.0, "woken"), (2.0, "still set"), (7.0, "timed out")]


def test_livelock_is_an_error() -> None:
    engine = Engine(SimRng("spin"))

    def again() -> None:
        engine.call_soon(again)

    again()
    with pytest.raises(Livelock, match="no time passes"):
        engine.run(1.0)


def test_a_timer_waits_for_a_clock_that_was_slowed() -> None:
    harness = Harness()
    clock = NodeClock(0.0, 0.0)
    harness.machine.now = lambda: clock.read(harness.engine.at)
    harness.machine.seconds_until = lambda boot: clock.seconds_until(boot, harness.engine.at)

    def sleeper() -> Steps[None]:
        yield Sleep(10.0)
        harness.record("awake")

    harness.start(sleeper())
    harness.engine.call_later(5.0, lambda: clock.set_rate(0.5, harness.engine.at))
    harness.engine.run(30.0)
    assert harness.events == [(15.0, "awake")]


def test_clock_steps_drifts_and_freezes() -> None:
    clock = NodeClock(1000.0, 50.0)
    assert clock.read(10.0) == Instant(1010.0, 60.0)
    clock.step(-30.0)
    assert clock.read(10.0) == Instant(980.0, 60.0)
    clock.set_rate(2.0, 10.0)
    assert clock.read(15.0) == Instant(990.0, 70.0)
    assert clock.seconds_until(80.0, 15.0) == 5.0
    clock.freeze(True, 15.0)
    assert clock.read(100.0) == Instant(990.0, 70.0)
    clock.freeze(False, 100.0)
    clock.set_rate(1.0, 100.0)
    assert clock.read(101.0) == Instant(991.0, 71.0)
    assert clock.measure_error(101.0) == pytest.approx(-110.0)


def test_rng_is_repeatable_and_in_range() -> None:
    assert [SimRng("a").randrange(1000), SimRng("b").randrange(1000)] == [
        SimRng("a").randrange(1000),
        SimRng("b").randrange(1000),
    ]
    rng = SimRng("a")
    assert sorted(rng.shuffled(range(10))) == list(range(10))
    assert all(2.0 <= rng.uniform(2.0, 3.0) < 3.0 for _ in range(100))
    assert len(rng.token(9)) == 18
