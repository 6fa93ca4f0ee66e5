"""The lease behaviour of each simulated backend."""

from dataclasses import dataclass, replace
from types import MappingProxyType
from typing import Final

from cronstable.election.rules.lease import CHALLENGER_MARGIN
from cronstable.election.rules.lease_state import LeaseTiming
from cronstable.model.clock import Seconds


@dataclass(frozen=True, slots=True)
class Flavour:
    """The timing and the store features of one lease backend."""

    name: str
    timing: LeaseTiming
    takeover: Seconds  # the longest time from the last fault until a node leads
    expires_itself: bool = False  # the store removes a dead holder's record
    wall_expiry: bool = False  # records carry an expiry from the holder's wall clock
    polls: bool = True  # followers poll instead of watching
    holds_all: bool = False  # the claim log is stored in the lease and is deleted with it

    @property
    def worst_handover(self) -> Seconds:
        """The longest change of leader, computed as ``FencedClaimLog`` does."""
        return 2 * self.timing.ttl + self.timing.renew_every + CHALLENGER_MARGIN


def _filesystem(ttl: Seconds, connect_timeout: Seconds, deadline: Seconds | None, retry: Seconds | None) -> Flavour:
    timing = LeaseTiming.for_ttl(ttl, connect_timeout)
    return Flavour("filesystem", timing, ttl + 1 + max(1.0, ttl / 3), wall_expiry=True)


def _etcd(ttl: Seconds, connect_timeout: Seconds, deadline: Seconds | None, retry: Seconds | None) -> Flavour:
    base = LeaseTiming.for_ttl(ttl, connect_timeout)
    timing = replace(base, op_timeout=base.round_deadline, watch=base.renew_every)
    return Flavour("etcd", timing, ttl + 2, expires_itself=True, polls=False)


def _kubernetes(ttl: Seconds, connect_timeout: Seconds, deadline: Seconds | None, retry: Seconds | None) -> Flavour:
    # Keep the proportions of the defaults: leaseDurationSeconds 15, renewDeadlineSeconds 10, retryPeriodSeconds 2.
    deadline = ttl * 2 / 3 if deadline is None else deadline
    retry = ttl * 2 / 15 if retry is None else retry
    timing = LeaseTiming(
        ttl=ttl,
        renew_every=retry,
        round_deadline=deadline,
        op_timeout=deadline,
        poll=min(0.3, retry),
        watch=min(2 * retry + 1, deadline),
    )
    return Flavour("kubernetes", timing, ttl + 1.2 * retry, polls=False, holds_all=True)


FLAVOURS: Final = MappingProxyType({"filesystem": _filesystem, "etcd": _etcd, "kubernetes": _kubernetes})
"""A ``Flavour`` factory for each backend. Its arguments: ttl, connect timeout, renew deadline, retry period."""
