"""The public names of the simulator. Programs import them from ``cronstable.testing.sim``."""

from cronstable_daemon.simulator.faults import ALL_KINDS, Fault, FaultType, Kind, Moment
from cronstable_daemon.simulator.flavour import FLAVOURS
from cronstable_daemon.simulator.shrink import shrink
from cronstable_daemon.simulator.simulation import simulate
from cronstable_daemon.simulator.types import Counts, Result, Setup, Violation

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
