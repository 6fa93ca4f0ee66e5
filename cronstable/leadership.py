"""Public API for lease backends: the lease driver, its timing settings and the base for compare-and-swap stores."""

from cronstable.election.cas.backend import CasBackend
from cronstable.election.cas.store import CasStore
from cronstable.election.lease_backend import LeaseBackend
from cronstable.election.rules.lease_state import LeaseTiming

__all__ = ["CasBackend", "CasStore", "LeaseBackend", "LeaseTiming"]
