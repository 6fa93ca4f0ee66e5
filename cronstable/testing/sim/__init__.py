"""A deterministic simulator that runs a cluster under faults and checks its invariants.

    from cronstable.testing.sim import Kind, Setup, simulate

    result = simulate(Setup(jobs=jobs, backend="etcd", nodes=5, seconds=86_400, seed="7", kinds=(Kind.KILL,)))
    assert not result.violations, result.violations

The nodes use the daemon's own rules. Time, the network and the store are simulated. The same version, setup and seed
give the same log, byte for byte. Only the names exported here are public. See docs/design/simulator.md.
"""

from __future__ import annotations

from cronstable.testing.sim.faults import ALL_KINDS, Fault, FaultType, Kind, Moment
from cronstable.testing.sim.flavour import FLAVOURS
from cronstable.testing.sim.shrink import shrink
from cronstable.testing.sim.simulation import simulate
from cronstable.testing.sim.types import Counts, Result, Setup, Violation

How = FaultType  # earlier public name

__all__ = [
    "ALL_KINDS",
    "FLAVOURS",
    "Counts",
    "Fault",
    "FaultType",
    "How",
    "Kind",
    "Moment",
    "Result",
    "Setup",
    "Violation",
    "shrink",
    "simulate",
]
