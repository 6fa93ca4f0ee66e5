"""Public API for lease backends: re-exports the lease driver and its timing settings."""

from cronstable.election.lease_backend import LeaseBackend
from cronstable.election.rules.lease_state import LeaseTiming

__all__ = ["LeaseBackend", "LeaseTiming"]
