"""The faults of a simulation, and the random plan of them that is drawn before it starts."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable.system.seeded_rng import SimRng


class Kind(StrEnum):
    """A group of faults, as named in ``cronstable simulate --faults``."""

    KILL = "kill"
    PAUSE = "pause"
    PARTITION = "partition"
    CLOCK = "clock"
    STORE = "store"


ALL_KINDS: Final = tuple(Kind)


class FaultType(StrEnum):
    """The effect of a fault. The values appear in the event log."""

    KILLED = "killed"
    STOPPED = "told to stop"
    PAUSED = "paused"
    CUT_SILENT = "cut off, silently"
    CUT_REFUSED = "cut off, with errors"
    CUT_ANSWERS = "hears no answers"
    STEPPED = "wall clock stepped"
    DRIFTS = "clocks drift"
    FROZEN = "machine frozen, clocks and all"
    REFUSES = "store refuses"
    HANGS = "store hangs"
    SLOW = "store is slow"
    LOSES_ANSWERS = "store loses answers"
    LATE = "requests arrive late"
    REPEATED = "requests arrive twice"
    DELETED = "lease deleted by hand"
    EXPIRED_EARLY = "lease expires early"
    KEPT = "lease kept too long"
    LAGS = "fresh records are not seen"
    FULL = "the claim log has no room"


TYPES_BY_KIND: Final[dict[Kind, tuple[FaultType, ...]]] = {
    Kind.KILL: (FaultType.KILLED, FaultType.KILLED, FaultType.STOPPED),
    Kind.PAUSE: (FaultType.PAUSED,),
    Kind.PARTITION: (FaultType.CUT_SILENT, FaultType.CUT_REFUSED, FaultType.CUT_ANSWERS),
    Kind.CLOCK: (FaultType.STEPPED, FaultType.DRIFTS, FaultType.FROZEN),
    Kind.STORE: (
        FaultType.REFUSES,
        FaultType.HANGS,
        FaultType.SLOW,
        FaultType.LOSES_ANSWERS,
        FaultType.LATE,
        FaultType.REPEATED,
        FaultType.DELETED,
        FaultType.EXPIRED_EARLY,
        FaultType.KEPT,
        FaultType.LAGS,
        FaultType.FULL,
    ),
}


class Moment(StrEnum):
    """A critical point in the protocol. A fault can wait for one, and then hits the first node that reaches it."""

    RENEWING = "as a renewal leaves"
    OPENING = "as the open record leaves"
    CLAIMING = "as a claim leaves"
    LANDED = "as an append has landed and was not answered"
    CLAIMED = "between claim and spawn"
    SPAWNING = "right before a spawn"
    STARTED = "right after a spawn"
    RELEASING = "as the lease is released"


MOMENTS: Final = tuple(Moment)


@dataclass(frozen=True, slots=True)
class Fault:
    """One planned fault."""

    at: Seconds  # simulation time
    how: FaultType
    node: int  # index of the affected node
    seconds: Seconds  # duration of the fault, or downtime of the node
    moment: Moment | None = None  # if set, the fault waits from ``at`` until a node reaches this moment
    value: float = 0.0  # seconds of a clock step, or rate of a drift

    def __str__(self) -> str:
        where = "" if self.how in TYPES_BY_KIND[Kind.STORE] else f" node {self.node + 1}"
        when = f" {self.moment}" if self.moment is not None else ""
        value = f" ({self.value:+g})" if self.value else ""
        who = " any node" if self.moment is not None and where else where
        return f"t={self.at:.3f}{who}: {self.how}{value} for {self.seconds:.3f} s{when}"


class FaultProfile(Struct, frozen=True):
    """The fields of ``Setup`` that shape a plan. ``due`` returns the time of the next occurrence after a given time."""

    kinds: Sequence[Kind]
    every: Seconds
    spell: int
    nodes: int
    ttl: Seconds
    due: Callable[[Seconds], Seconds | None]


TARGETED_FRACTION: Final = 0.5
"""The probability that a fault targets a ``Moment``, or else an occurrence. Faults at random times find few bugs."""
MAX_DRIFT: Final = 0.02
"""The largest rate error of a clock. With more, a fast and a slow clock can exceed the 1 s margin of a 15 s lease."""


def draw_plan(rng: SimRng, profile: FaultProfile, periods: Sequence[tuple[Seconds, Seconds]]) -> tuple[Fault, ...]:
    """Draw random faults for the (start, end) ``periods``. Each fault ends within its period."""
    faults: list[Fault] = []
    if not profile.kinds:
        return ()
    for start, end in periods:
        at = start + profile.every * rng.uniform(0.2, 1.8)
        while at < end:
            for _ in range(1 + rng.randrange(profile.spell) if profile.spell > 1 else 1):
                faults.append(_draw_fault(rng, profile, at, end))
                at = min(at + profile.ttl * rng.uniform(0.1, 2.0) if profile.spell > 1 else at, end - 1.0)
            at += profile.every * rng.uniform(0.2, 1.8)
    return tuple(faults)


def _draw_fault(rng: SimRng, profile: FaultProfile, at: Seconds, end: Seconds) -> Fault:
    how = rng.choice(TYPES_BY_KIND[rng.choice(profile.kinds)])
    moment = (
        rng.choice(MOMENTS)
        if rng.chance(TARGETED_FRACTION) and how not in (FaultType.STEPPED, FaultType.DRIFTS)
        else None
    )
    if moment is None and rng.chance(TARGETED_FRACTION):
        near = profile.due(at)
        if near is not None and near < end:
            at = max(0.0, near + rng.uniform(-0.02, 0.02))
    value = 0.0
    if how is FaultType.STEPPED:
        value = rng.choice((-3600.0, -30.0, -5.0, -1.0, 1.0, 5.0, 30.0, 3600.0))
    elif how is FaultType.DRIFTS:
        value = rng.choice((1 - MAX_DRIFT, 1 + MAX_DRIFT))
    return Fault(at, how, rng.randrange(profile.nodes), min(_draw_duration(rng, profile, how), end - at), moment, value)


def _draw_duration(rng: SimRng, profile: FaultProfile, how: FaultType) -> Seconds:
    ttl = profile.ttl
    near_ttl = (0.1, 1.0, ttl - 1 - 0.05, ttl - 1 + 0.05, ttl, ttl + 1, 1.5 * ttl, 3 * ttl)
    match how:
        case FaultType.KILLED | FaultType.STOPPED:
            return rng.choice((0.5, 2.0, ttl, 2 * ttl))
        case FaultType.DRIFTS | FaultType.STEPPED:
            return rng.uniform(ttl, 8 * ttl)
        case FaultType.REFUSES | FaultType.HANGS:
            return rng.choice((0.3, 2.0, ttl / 2, ttl, 1.5 * ttl))
        case _:
            return rng.choice(near_ttl)
