"""Jumps over idle time, in which the cluster only renews its lease and polls.

The jump covers a whole number of renewals and ends shortly before the next occurrence or fault. It does not change any
later event. README.md explains why.
"""

import math
from collections.abc import Collection
from dataclasses import replace
from typing import Final, assert_never

from msgspec import structs

from cronstable.election.rules import lease
from cronstable.election.rules.lease_state import (
    Acquire,
    InFlight,
    LeasePhase,
    LeaseState,
    Observe,
    Release,
    Renew,
    Request,
)
from cronstable.model.clock import Seconds
from cronstable.model.lease import Grant, LeaseRecord, Seen
from cronstable_daemon.simulator.daemon import SimDaemon
from cronstable_daemon.simulator.engine import Fiber, Timer, WakeTimer, round_up
from cronstable_daemon.simulator.network import Network
from cronstable_daemon.simulator.rng import GRID
from cronstable_daemon.simulator.runs import RETRY_IDLE_SLEEP
from cronstable_daemon.simulator.world import World

SHORTEST_SKIP: Final[Seconds] = 4.0
"""The shortest jump that saves more work than it costs."""
LONGEST_POLL: Final[Seconds] = 1.5
"""The longest round trip of a poll while no fault is active."""
SKIP_CANDIDATES: Final = 4
"""The number of jump lengths to try, starting with the longest."""


def shift_state(state: LeaseState, by: Seconds) -> LeaseState:
    """Return the lease state with all its times moved ``by`` seconds into the future."""
    in_flight = state.in_flight
    if in_flight is not None:
        in_flight = InFlight(_shift_request(in_flight.request, by), in_flight.sent + by)
    observed = state.observed
    if observed is not None:
        observed = structs.replace(observed, record=_shift_record(observed.record, by), since=observed.since + by)
    return structs.replace(
        state,
        grant=None if state.grant is None else _shift_grant(state.grant, by),
        released=None if state.released is None else _shift_grant(state.released, by),
        deadline=_shift(state.deadline, by),
        quorum_until=_shift(state.quorum_until, by),
        expiry=_shift(state.expiry, by),
        observed=observed,
        in_flight=in_flight,
        next_at=state.next_at + by,
        vacant_since=_shift(state.vacant_since, by),
        unreadable_at=_shift(state.unreadable_at, by),
        stop_by=state.stop_by + by,
        abstain_until=state.abstain_until + by,
    )


def _shift_request(request: Request, by: Seconds) -> Request:
    match request:
        case Observe(until, cut):
            return Observe(until + by, _shift(cut, by))
        case Acquire(over=over):
            return structs.replace(
                request, over=None if over is None else Seen(_shift_record(over.record, by)), by=request.by + by
            )
        case Renew(grant) | Release(grant):
            return structs.replace(request, grant=_shift_grant(grant, by), by=request.by + by)
        case _:
            assert_never(request)


def _shift(at: float | None, by: Seconds) -> float | None:
    return None if at is None else at + by


def _shift_record(record: LeaseRecord, by: Seconds) -> LeaseRecord:
    return replace(record, expires_at=_shift(record.expires_at, by))


def _shift_grant(grant: Grant, by: Seconds) -> Grant:
    return replace(grant, expires_at=_shift(grant.expires_at, by))


def skip_idle_time(network: Network, daemons: Collection[SimDaemon]) -> float:
    """Jump to shortly before the next event if the cluster is idle. Return the earliest time to try again."""
    world, at = network.world, network.world.engine.at
    are_all_idle = all(daemon.runs.is_idle and not daemon.process.stopping for daemon in daemons)
    if not are_all_idle or _has_faults(network):
        return at
    if any(daemon.runs.has_missed_step for daemon in daemons):
        return at
    leaders = [daemon for daemon in daemons if daemon.lease.state.grant is not None]
    if len(leaders) != 1 or not _is_idle_leader(world, leaders[0]):
        return at
    leader = leaders[0]
    followers = [daemon for daemon in daemons if daemon is not leader]
    period = _measure_renewal_period(leader, at)
    if not period or not all(_is_idle_follower(network, daemon, leader) for daemon in followers):
        return at
    next_event = min(world.engine.next_fixed, world.setup.seconds)
    for daemon in daemons:
        for due in (daemon.runs.next_due, daemon.claims.next_due):
            if due is not None:
                next_event = min(next_event, at + due - daemon.node.now().wall)
    seconds = _count_skippable(network, leader, followers, period, next_event) * period
    if seconds >= SHORTEST_SKIP:
        network.checker.record_idle_skip(leader.node.name, seconds)
        _jump(world, leader, daemons, seconds)
    return next_event


def _has_faults(network: Network) -> bool:
    if network.faults:
        return True
    return any(
        node.partitions or node.pauses or not node.clock.has_normal_rate or node.clock.measure_error(node.engine.at)
        for node in network.world.nodes
    )


def _is_idle_leader(world: World, daemon: SimDaemon) -> bool:
    state, record = daemon.lease.state, world.lease.record
    return (
        state.leading
        and state.in_flight is None
        and not (state.failures or state.retry_due or state.needs_new_token or state.short_ttl or state.resigning)
        and daemon.lease.is_leader()
        and not world.lease.released
        and record is not None
        and record.holder == state.me
        and state.grant is not None
        and state.grant.nonce == record.nonce
        and daemon.claims.is_idle()
    )


def _is_idle_follower(network: Network, daemon: SimDaemon, leader: SimDaemon) -> bool:
    state = daemon.lease.state
    return (
        state.phase is LeasePhase.RUNNING
        and lease.is_quorate(state, daemon.node.now().boot)
        and not (state.failures or state.retry_due or state.needs_new_token or state.vacant or state.unreadable_at)
        and state.observed is not None
        and state.observed.record.holder == leader.lease.state.me
        and state.in_flight is not None
        and isinstance(state.in_flight.request, Observe)
        and network.is_watching(daemon.node)
        and daemon.claims.is_idle()
    )


def _measure_renewal_period(leader: SimDaemon, at: float) -> Seconds:
    """Return the time between the leader's renewals, or 0 if it is not constant."""
    if len(leader.lease.renewals) < 3:
        return 0.0
    first, second, third = leader.lease.renewals
    period = third - second
    # Check the next renewal too: the period changes when a clock stops drifting.
    until_next = leader.lease.state.next_at - leader.node.now().boot
    return period if period == second - first and abs(third + period - at - until_next) < 2 / GRID else 0.0


def _count_skippable(
    network: Network, leader: SimDaemon, followers: list[SimDaemon], period: Seconds, next_event: float
) -> int:
    """Return how many renewals can be skipped without changing the cluster's state at ``next_event``."""
    at = network.world.engine.at
    boot = leader.node.now().boot
    others = [daemon.node for daemon in followers]
    first = at + leader.lease.state.next_at - boot
    most = math.floor((next_event - first) / period)
    for count in range(most, max(0, most - SKIP_CANDIDATES), -1):
        sent = first + count * period
        to = boot + count * period
        poll = leader.claims.find_last_poll(to)
        if (
            # All nodes see the last skipped renewal before the first real one is sent.
            network.predict_seen_at(sent - period, leader.node, others) < sent
            # They see the real one before the next event, so it alone determines their state.
            and network.predict_seen_at(sent, leader.node, others) < min(next_event, sent + period)
            # The last skipped poll also finishes before the next event.
            and (poll <= boot or poll + LONGEST_POLL < to + next_event - at - count * period)
        ):
            return count
    return 0


def _jump(world: World, leader: SimDaemon, daemons: Collection[SimDaemon], by: Seconds) -> None:
    """Advance the simulation ``by`` seconds, and move the lease states, the stored record and the timers with it."""
    to = world.engine.at + by
    leader.lease.renewals = tuple(at + by for at in leader.lease.renewals)
    leader.claims.skip_polls(leader.node.now().boot + by)
    owners: dict[Fiber | None, SimDaemon] = {}
    for daemon in daemons:
        state = daemon.lease.state
        # The end of an abstention does not depend on renewals, so it is not moved.
        daemon.lease.state = structs.replace(shift_state(state, by), abstain_until=state.abstain_until)
        for fiber in (daemon.lease_fiber, daemon.claims_fiber, daemon.schedule_fiber, daemon.retries_fiber):
            owners[fiber] = daemon
    assert world.lease.record is not None
    world.lease.record = _shift_record(world.lease.record, by)
    world.log("world", f"nothing happens for {by:.3f} s")

    def move(at: float, timer: Timer) -> tuple[float, Timer]:
        if not isinstance(timer, WakeTimer):
            return at + by, timer
        daemon = owners.get(timer.fiber)
        if daemon is None:
            moved = max(at, to)
        elif timer.fiber is daemon.lease_fiber:
            moved = at + by
        elif timer.fiber is daemon.claims_fiber:
            now = daemon.node.now()
            due = daemon.claims.next_due
            poll = to + daemon.claims.find_next_poll(now.boot + by) - (now.boot + by)
            moved = round_up(poll if due is None else min(poll, world.engine.at + due - now.wall))
        elif timer.fiber is daemon.schedule_fiber:
            moved = daemon.runs.predict_wakeup(at, to)
        else:
            moved = at + (math.ceil((to - at) / RETRY_IDLE_SLEEP) * RETRY_IDLE_SLEEP if at < to else 0.0)
        return moved, WakeTimer(timer.fiber, timer.ticket, timer.until + moved - at, timer.value)

    world.engine.jump(to, move)
