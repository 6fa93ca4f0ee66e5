"""The public names of the simulator. Programs import them from ``cronstable.testing.sim``."""

from cronstable_builtin.simulator.faults import ALL_KINDS, Fault, FaultType, Kind, Moment
from cronstable_builtin.simulator.flavour import FLAVOURS
from cronstable_builtin.simulator.shrink import shrink
from cronstable_builtin.simulator.simulation import simulate
from cronstable_builtin.simulator.types import Counts, Result, Setup, Violation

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
