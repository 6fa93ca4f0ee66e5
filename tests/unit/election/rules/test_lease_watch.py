"""Tests when a follower cancels a watch on the lease."""

from dataclasses import replace

from cronstable.election.rules.lease import step
from cronstable.election.rules.lease_state import (
    Answered,
    DriverIdle,
    LeaseState,
    LeaseTiming,
    Observe,
    RequestFailed,
    WaitUntil,
)
from cronstable.model.clock import Instant
from cronstable.model.lease import Holder, LeaseRecord, Seen

TIMING = replace(LeaseTiming.for_ttl(15), watch=5.0)
READY = DriverIdle("nonce", "token")


def run_to_observe(state: LeaseState, boot: float) -> tuple[LeaseState, Observe]:
    """Run the state machine through any waits and return its next ``Observe``."""
    while True:
        state, commands = step(state, READY, Instant(boot, boot))
        command = commands[-1]
        if isinstance(command, Observe):
            return state, command
        assert isinstance(command, WaitUntil)
        boot = command.until


def make_follower() -> LeaseState:
    state, _ = run_to_observe(LeaseState(Holder("b", "bb"), TIMING), 0.0)
    record = LeaseRecord(Holder("a", "aa"), 1, "n1", 15.0, mark="m1")
    return step(state, Answered(Seen(record)), Instant(0.1, 0.1))[0]


def test_a_watch_is_cancelled_at_the_takeover_time() -> None:
    _, observe = run_to_observe(make_follower(), 14.0)
    assert observe.cut == 15.1


def test_a_watch_after_a_failure_is_not_cancelled() -> None:
    state, _ = run_to_observe(make_follower(), 14.0)
    state, _ = step(state, RequestFailed("refused"), Instant(14.5, 14.5))
    for boot in (15.0, 16.0, 20.0):
        asked, observe = run_to_observe(state, boot)
        assert observe.cut is None, "every watch would be cancelled before the store could answer"
        state, _ = step(asked, RequestFailed("refused"), Instant(boot + 0.2, boot + 0.2))
