"""What a lease backend is built from: the driver and its timing. Re-exports only."""

from cronstable.election.lease_backend import LeaseBackend
from cronstable.election.rules.lease_state import LeaseTiming

__all__ = ["LeaseBackend", "LeaseTiming"]
