"""Skipping idle time changes no later event."""

from collections.abc import Callable
from dataclasses import replace
from datetime import UTC
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cronstable.cron.expression import Schedule
from cronstable.election.rules import lease
from cronstable.election.rules.lease_state import (
    Acquire,
    Answered,
    DriverIdle,
    Event,
    LeaseState,
    LeaseTiming,
    Observe,
    Release,
    Renew,
    RequestFailed,
    Resign,
    Stop,
    WatchCancelled,
)
from cronstable.model.clock import Instant
from cronstable.model.job import Job, JobOptions, Json
from cronstable.model.lease import Grant, Held, Holder, LeaseRecord, Seen, Vacant
from cronstable.model.policies import ClusterPolicy, ConcurrencyPolicy
from cronstable.system.seeded_rng import SimRng
from cronstable.testing.sim import ALL_KINDS, FLAVOURS, Moment, Result, Setup, simulate
from cronstable_daemon.simulator.engine import Engine, Fiber, Sleep, Steps, StoreCall
from cronstable_daemon.simulator.node import Node
from cronstable_daemon.simulator.rng import GRID
from cronstable_daemon.simulator.simulation import Simulation
from cronstable_daemon.simulator.skip import shift_state

SKIP_LINE = "nothing happens for"
RETRY: dict[str, Json] = {"onFailure": {"retry": {"maximumRetries": 2, "initialDelay": 30}}}


def _job(name: str, schedule: str, options: JobOptions) -> Job:
    return Job(name, "true", Schedule.parse(schedule, job_name=name, zone=UTC), options)


@pytest.fixture(scope="module")
def quiet() -> Callable[..., Setup]:
    """A cluster with little to do, and a fault every few minutes."""
    jobs = (
        _job("quarter", "*/15 * * * *", JobOptions(concurrency_policy=ConcurrencyPolicy.FORBID)),
        _job("hour", "7 * * * *", JobOptions(raw=RETRY)),
        _job("prefer", "*/20 * * * *", JobOptions(cluster_policy=ClusterPolicy.PREFER_LEADER)),
        _job("every", "11 * * * *", JobOptions(cluster_policy=ClusterPolicy.EVERY_NODE)),
    )

    def make(seed: int, **more: object) -> Setup:
        given = {"backend": "filesystem", "seconds": 2400.0, "kinds": ALL_KINDS, "every": 400.0, **more}
        return Setup(jobs, seed=str(seed), **given)

    return make


def strip_skip_lines(result: Result) -> list[str]:
    """Return the log without the lines that report skipped time."""
    return [line for line in result.log if SKIP_LINE not in line]


@pytest.mark.slow
@pytest.mark.parametrize("backend", sorted(FLAVOURS))
def test_log_is_the_same_with_and_without_skipping(backend: str, seeds: int, quiet: Callable[..., Setup]) -> None:
    skipped = 0.0
    for seed in range(max(2, seeds // 8)):
        setup = quiet(seed, backend=backend, nodes=(3, 2)[seed % 2], ttl=(15.0, 6.0, 10.0)[seed % 3])
        short, whole = simulate(setup), simulate(replace(setup, skip_idle=False))
        assert strip_skip_lines(short) == list(whole.log), f"seed {seed}"
        assert short.violations == whole.violations == ()
        assert replace(short.counts, skipped_seconds=0.0) == whole.counts
        assert short.events < whole.events
        skipped += short.counts.skipped_seconds / setup.seconds
    assert skipped > 0.3


def test_skipping_is_deterministic(quiet: Callable[..., Setup]) -> None:
    first, other = simulate(quiet(1)), simulate(quiet(1))
    assert first.digest == other.digest
    assert any(SKIP_LINE in line for line in first.log)


def test_no_event_lies_in_skipped_time(quiet: Callable[..., Setup]) -> None:
    result = simulate(quiet(3, every=60.0, seconds=2400.0))
    moments = [float(line.split()[0]) for line in result.log if SKIP_LINE not in line]
    stretches = [(float(line.split()[0]), float(line.split()[-2])) for line in result.log if SKIP_LINE in line]
    assert len(stretches) > 5
    assert [seconds for _, seconds in stretches if seconds < 4.0] == []
    assert [at for at in moments for since, seconds in stretches if since < at <= since + seconds] == []


@pytest.mark.parametrize("backend", sorted(FLAVOURS))
def test_renewal_latency_is_predicted_exactly(backend: str, quiet: Callable[..., Setup]) -> None:
    simulation = Simulation(quiet(1, backend=backend, nodes=4, seconds=400.0, kinds=(), skip_idle=False))
    world, network, engine, tick = simulation.world, simulation.network, simulation.engine, 1 / GRID
    predictions: list[float] = []

    def expect(leader: Node, others: list[Node], is_done: bool) -> None:
        lease = simulation.daemons[leader].lease
        done = lease.state.in_flight is None and all(network.is_watching(other) for other in others)
        assert done is is_done, f"t={engine.at:.6f}"

    def note(node: Node, moment: Moment) -> None:
        others = [other for other in world.nodes if other is not node]
        if moment is Moment.RENEWING and all(network.is_watching(other) for other in others):
            seen = network.predict_seen_at(engine.at, node, others)
            if seen >= engine.at + world.flavour.timing.renew_every:
                # The prediction does not cover renewals that overlap.
                return
            predictions.append(seen)
            engine.call_fixed(seen - engine.at - tick, partial(expect, node, others, False))
            engine.call_fixed(seen - engine.at + tick, partial(expect, node, others, True))

    world.on_moment = note
    assert simulation.run().violations == ()
    assert len(predictions) > 50


def test_order_of_simultaneous_timers_ignores_earlier_events() -> None:

    def order(before: int) -> list[int]:
        woken: list[int] = []
        engine = Engine(SimRng("order"))
        machine = Waiter(engine)
        fibers = [Fiber(engine, machine, machine.sleep(number, woken), machine.send) for number in range(20)]
        for _ in range(before):
            engine.call_later(1.0, machine.nothing)
        engine.run(100.0)
        assert all(fiber.over for fiber in fibers)
        return woken

    assert order(0) == order(7)
    assert sorted(order(0)) == list(range(20)) != order(0)


class Waiter:
    """A machine with accurate clocks. Its fibers begin to sleep at different times and wake at the same time."""

    stopped = False

    def __init__(self, engine: Engine) -> None:
        self.engine = engine

    def now(self) -> Instant:
        return Instant(self.engine.at, self.engine.at)

    def seconds_until(self, boot: float) -> float:
        return boot - self.engine.at

    def postpone(self, action: Callable[[], None]) -> None:
        raise AssertionError("this machine never pauses")

    def send(self, fiber: Fiber, ticket: int, ask: StoreCall) -> None:
        raise AssertionError("unexpected store call")

    def nothing(self) -> None:
        """Act as an unrelated event."""

    def sleep(self, number: int, woken: list[int]) -> Steps[None]:
        yield Sleep(float(number % 3))
        yield Sleep(50.0)
        woken.append(number)


# The lease rules depend only on differences between times.

ME, OTHER = Holder("a", "ta"), Holder("b", "tb")
START = Instant(1_767_225_600.0, 1000.0)


def _move(event: Event, by: float) -> Event:
    if not isinstance(event, Answered):
        return event
    match event.observation:
        case Held(grant):
            at = None if grant.expires_at is None else grant.expires_at + by
            return Answered(Held(replace(grant, expires_at=at)))
        case Seen(record):
            at = None if record.expires_at is None else record.expires_at + by
            return Answered(Seen(replace(record, expires_at=at)))
        case _:
            return event


def _answer(draw: Callable[[st.SearchStrategy[str]], str], state: LeaseState, wall: float) -> Event:
    assert state.in_flight is not None
    request = state.in_flight.request
    expires = {"none": None, "ahead": wall + 15.0, "past": wall - 1.0}[draw(st.sampled_from(["none", "ahead", "past"]))]
    kind = draw(st.sampled_from(["held", "seen", "seen", "vacant", "failed", "cut"]))
    if kind == "failed":
        return RequestFailed("lost")
    if isinstance(request, Release):
        return Answered(None)
    if kind == "held" and isinstance(request, Acquire | Renew):
        fence = request.grant.fence if isinstance(request, Renew) else (state.fence or 0) + 1
        return Answered(Held(Grant(state.me, fence, request.nonce, 15.0, expires)))
    if kind == "cut" and isinstance(request, Observe):
        return WatchCancelled()
    if kind == "vacant":
        return Answered(Vacant(7 if draw(st.sampled_from(["7", "none"])) == "7" else None))
    mark = draw(st.sampled_from(["", "m1", "m2"]))
    return Answered(Seen(LeaseRecord(OTHER, int(draw(st.sampled_from("129"))), "n", 15.0, expires, mark)))


@given(st.data(), st.booleans(), st.integers(1, 2**30))
def test_shifted_lease_state_behaves_the_same(data: st.DataObject, expires_itself: bool, whole: int) -> None:
    by = whole / 1024
    state = LeaseState(ME, LeaseTiming.for_ttl(15.0), expires_itself=expires_itself)
    moved, passed = shift_state(state, by), 0.0
    for number in range(data.draw(st.integers(1, 12))):
        passed += data.draw(st.integers(0, 40)) / 4
        now = Instant(START.wall + passed, START.boot + passed)
        event: Event
        if state.in_flight is not None:
            event = _answer(data.draw, state, now.wall)
        else:
            kind = data.draw(st.sampled_from(["ready", "ready", "ready", "ready", "stop", "resign"]))
            ready = DriverIdle(f"n{number}", "t", data.draw(st.sampled_from([0.0, 0.5])))
            event = Stop() if kind == "stop" else Resign(60.0) if kind == "resign" else ready
        state, commands = lease.step(state, event, now)
        moved, others = lease.step(moved, _move(event, by), Instant(now.wall + by, now.boot + by))
        assert moved == shift_state(state, by)
        assert [type(command) for command in others] == [type(command) for command in commands]
