"""Keeps a wrong clock from doing lasting harm to the claim log. See the rule ``clocks`` in claims/README.md."""

from collections.abc import Iterable, Mapping
from typing import Final

from msgspec import Struct, to_builtins
from msgspec.structs import replace

from cronstable.model.clock import EpochSeconds, Instant, Seconds
from cronstable.model.job import Json
from cronstable_daemon.engine.claims.rules.metadata import EARLY, IDLE, UNKNOWN, read_metadata, read_unknown
from cronstable_daemon.engine.claims.rules.types import ClaimState, EarlyRange, Ledger

CLOCK_TOLERANCE: Final = 5
"""Seconds by which the clocks of two nodes may differ when a new log is created."""
MAX_BEHIND_FLOOR: Final = 2 * CLOCK_TOLERANCE
"""Seconds that a leader's clock may trail the floor before it resigns. A new log's floor is ahead of every clock."""
MAX_CLOCK_LEAD: Final = 60
"""Seconds by which a leader's clock may be ahead of the store's. Beyond that, the leader uses the store's clock."""
FAR_AHEAD: Final = MAX_CLOCK_LEAD + MAX_BEHIND_FLOOR
IDLE_RANGES_KEPT: Final = 4
JOBS_PER_IDLE_RANGE: Final = 10
EARLY_RANGES_KEPT: Final = 64
NEW_LOG_TRUSTED_AFTER: Final[Seconds] = 86_400.0
"""The age from which a log is never rewound to a time before its creation."""


class IdleRange(Struct, frozen=True, array_like=True):
    """Times in (after, until] for which the log has started nothing, except for ``jobs`` from the given times on."""

    after: EpochSeconds
    until: EpochSeconds
    jobs: dict[str, EpochSeconds] = {}


class Rewind(Struct, frozen=True):
    """The content of the record that moves the floor and ``through`` back after a fast clock has advanced them."""

    floor: EpochSeconds
    through: EpochSeconds
    metadata: dict[str, Json]


class _DecidedTimes(Struct, frozen=True):
    """The times that count as decided after a rewind, and the idle ranges that are left."""

    floor: EpochSeconds
    through: EpochSeconds
    early: list[EarlyRange]
    idle: list[IdleRange]


def estimate_store_time(state: ClaimState, now: Instant) -> float | None:
    """Return what the store's clock shows now, or None if the store has not reported it."""
    return None if state.store_clock is None else state.store_clock.wall + now.boot - state.store_clock.boot


def record_store_time(state: ClaimState, at: float | None, now: Instant) -> ClaimState:
    """Record a reading of the store's clock. None and 0 come from a store without a clock."""
    return replace(state, store_clock=Instant(at, now.boot)) if at else state


def measure_lead(state: ClaimState, now: Instant) -> Seconds | None:
    """Return by how much this node's clock is ahead of the store's, or None if that is tolerated."""
    store = estimate_store_time(state, now)
    return now.wall - store if store is not None and now.wall > store + MAX_CLOCK_LEAD else None


def correct(state: ClaimState, now: Instant) -> Instant:
    """Return the time by which occurrences are decided: the store's, if this node's clock is far ahead of it."""
    lead = measure_lead(state, now)
    return now if lead is None else Instant(now.wall - lead, now.boot)


def measure_lag(ledger: Ledger, now: Instant) -> Seconds | None:
    """Return by how much the clock is behind the log, or None if that is too little to give up the lease."""
    is_behind = now.wall < ledger.floor - MAX_BEHIND_FLOOR or now.wall < ledger.through - FAR_AHEAD
    return ledger.decided - now.wall if is_behind else None


def is_far_ahead(ledger: Ledger, wall: float) -> bool:
    """Return True if the log has decided on times that no tolerated clock can have reached."""
    return ledger.reach > wall + FAR_AHEAD


def add_idle_range(before: Iterable[IdleRange], new: IdleRange) -> Json:
    """Return the stored form of the idle ranges, with ``new`` as the last."""
    if len(new.jobs) > JOBS_PER_IDLE_RANGE:
        new = IdleRange(new.after, min(new.jobs.values()) - 1)
    earlier = [old for old in before if old.until <= new.after]
    value: Json = to_builtins([*earlier, new][-IDLE_RANGES_KEPT:])
    return value


def read_idle_ranges(ledger: Ledger) -> list[IdleRange]:
    """Return the idle ranges of the log, oldest first."""
    return read_metadata(ledger, IDLE, list[IdleRange]) or []


def plan_rewind(state: ClaimState, now: Instant) -> Rewind | None:
    """Return how to repair a log that is far ahead of both clocks, or None if that is not needed or not safe.

    The floor may go back only into an idle range. The times that were really decided become early ranges.
    """
    ledger = state.ledger
    store = estimate_store_time(state, now) or now.wall
    if not is_far_ahead(ledger, max(now.wall, store)) or store > now.wall + MAX_CLOCK_LEAD:
        return None
    times = _keep_floor(ledger, now) if measure_lag(ledger, now) is None else _move_floor_back(state, now)
    if times is None:
        return None
    listed = _group([at for at in sorted(ledger.decisions) if at > now.wall + MAX_CLOCK_LEAD], state.window)
    return Rewind(times.floor, times.through, _plan_metadata(ledger, replace(times, early=times.early + listed)))


def _keep_floor(ledger: Ledger, now: Instant) -> _DecidedTimes:
    """Return the times for a log in which only single decisions are far ahead."""
    early = [each for each in ledger.early if each.until > now.wall]
    return _DecidedTimes(ledger.floor, ledger.through, early, read_idle_ranges(ledger))


def _move_floor_back(state: ClaimState, now: Instant) -> _DecidedTimes | None:
    """Return the times with the floor in the idle range that holds the present, or None if that is not safe."""
    ledger = state.ledger
    idle = read_idle_ranges(state.ledger)
    ahead = [each for each in idle if each.until > now.wall]
    if not ahead or ahead[0].after > now.wall:
        return None
    present = ahead[0]
    if present.after:
        floor = max(present.after, int(now.wall - state.window))
    elif ledger.decided < present.until + NEW_LOG_TRUSTED_AFTER:
        # This range holds the times before the log was created.
        floor = int(now.wall) + CLOCK_TOLERANCE
    else:
        return None
    early = [each for each in ledger.early if each.until > floor] + _list_decided(ahead, ledger.decided)
    return _DecidedTimes(floor, floor, early, [*idle[: -len(ahead)], replace(present, until=floor)])


def _plan_metadata(ledger: Ledger, times: _DecidedTimes) -> dict[str, Json]:
    """Return the metadata changes of a rewind. The range of lost records is cut off at the new floor."""
    early = _limit_ranges(times.early)
    floor = times.floor
    metadata: dict[str, Json] = {EARLY: to_builtins(early) or None, IDLE: to_builtins(times.idle) or None}
    if (unknown := read_unknown(ledger)) is not None:
        after, until = unknown
        if until > floor:
            metadata[UNKNOWN] = [after, floor] if after < floor else None
    return metadata


def _limit_ranges(early: list[EarlyRange]) -> list[EarlyRange]:
    """Return at most ``EARLY_RANGES_KEPT`` ranges. The latest ones are merged into one that covers all jobs."""
    if len(early) <= EARLY_RANGES_KEPT:
        return early
    ordered = sorted(early, key=lambda each: each.after)
    kept = ordered[: EARLY_RANGES_KEPT - 1]
    rest = ordered[EARLY_RANGES_KEPT - 1 :]
    return [*kept, EarlyRange(rest[0].after, max(each.until for each in rest))]


def find_blocking_lag(state: ClaimState, now: Instant) -> Seconds | None:
    """Return by how much the clock is behind a log that cannot be rewound, or None if this node can lead."""
    return None if plan_rewind(state, now) else measure_lag(state.ledger, now)


def has_jumped(before: Instant, now: Instant) -> bool:
    """Return True if the wall clock was set between two readings."""
    return abs((now.wall - before.wall) - (now.boot - before.boot)) > CLOCK_TOLERANCE


def _list_decided(idle: list[IdleRange], until: EpochSeconds) -> list[EarlyRange]:
    """Return what lies between and after the ``idle`` ranges, and the exceptions inside them."""
    ends = [*(each.after for each in idle[1:]), until]
    between = [EarlyRange(each.until, end) for each, end in zip(idle, ends, strict=True) if end > each.until]
    return between + [EarlyRange(at - 1, each.until, job) for each in idle for job, at in each.jobs.items()]


def _group(times: list[EpochSeconds], spacing: Seconds) -> list[EarlyRange]:
    """Return ranges that cover the sorted ``times``. Times that are at most ``spacing`` apart share a range."""
    ranges: list[EarlyRange] = []
    for at in times:
        if ranges and at - ranges[-1].until <= spacing:
            ranges[-1] = EarlyRange(ranges[-1].after, at)
        else:
            ranges.append(EarlyRange(at - 1, at))
    return ranges


def drop_passed_ranges(ledger: Ledger) -> Mapping[str, Json]:
    """Return the change that removes the early ranges, once the floor covers them all."""
    if ledger.early and all(each.until <= ledger.floor for each in ledger.early):
        return {EARLY: None}
    return {}
