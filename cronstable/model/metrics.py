"""Counters and histograms of this node, as served by GET /metrics."""

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from types import MappingProxyType

from cronstable.model.clock import Seconds

DURATION_BOUNDS: tuple[Seconds, ...] = (0.1, 0.5, 1.0, 5.0, 15.0, 60.0, 300.0, 900.0, 3600.0)
"""Default upper bounds of the run duration buckets."""
DELAY_BOUNDS: tuple[Seconds, ...] = (0.01, 0.05, 0.1, 0.5, 1.0, 5.0, 30.0, 60.0, 300.0)
"""Upper bounds of the buckets for decision delays and claim log write times."""


@dataclass(frozen=True, slots=True)
class Histogram:
    """Observations per bucket and their sum. ``counts`` has an extra last entry for values above all ``bounds``."""

    bounds: tuple[Seconds, ...]
    counts: tuple[int, ...]
    total: Seconds = 0.0

    @staticmethod
    def empty(bounds: Sequence[Seconds]) -> Histogram:
        """Return a histogram without observations."""
        return Histogram(tuple(bounds), (0,) * (len(bounds) + 1))


class HistogramBuilder:
    """A mutable histogram."""

    __slots__ = ("bounds", "counts", "total")

    def __init__(self, bounds: tuple[Seconds, ...]) -> None:
        self.bounds = bounds
        self.counts = [0] * (len(bounds) + 1)
        self.total = 0.0

    def add(self, value: Seconds) -> None:
        """Record one observation. Upper bounds are inclusive."""
        self.counts[bisect_left(self.bounds, value)] += 1
        self.total += value

    def merge(self, other: Histogram) -> None:
        """Add the observations of ``other``, unless its buckets differ."""
        if other.bounds == self.bounds:
            self.counts = [own + added for own, added in zip(self.counts, other.counts, strict=True)]
            self.total += other.total

    def freeze(self) -> Histogram:
        """Return an immutable copy."""
        return Histogram(self.bounds, tuple(self.counts), self.total)


@dataclass(frozen=True, slots=True)
class JobMetrics:
    """The metrics of one job. Times are wall seconds, None if the event never happened.

    ``retries``: retries started. ``start_failures``: commands that could not be started. ``breaches``: count per
    ``sla`` check. ``duration`` covers runs that ended by themselves; the CPU and memory fields cover sampled runs.
    ``missed``: occurrences that should have run and never will.
    """

    success: int = 0
    failure: int = 0
    cancelled: int = 0
    skipped: int = 0
    unknown: int = 0
    retries: int = 0
    permanent_failures: int = 0
    start_failures: int = 0
    duration: Histogram | None = None
    last_success: float | None = None
    last_failure: float | None = None
    breaches: Mapping[str, int] = field(default_factory=lambda: MappingProxyType({}))
    cpu_user: Seconds = 0.0
    cpu_system: Seconds = 0.0
    peak_rss: int = 0
    missed: int = 0


@dataclass(frozen=True, slots=True)
class NotifierMetrics:
    """Message counts of one notifier: delivered, failed after all tries, and dropped from a full queue."""

    sent: int = 0
    failed: int = 0
    dropped: int = 0


@dataclass(frozen=True, slots=True)
class Metrics:
    """The metrics of one node. ``jobs`` omits jobs for which nothing was counted.

    ``bounds``: the run duration buckets. ``decisions``: count per (verdict, reason, is final).
    ``decision_delay``: time from the scheduled time to the decision to run.
    ``claim_delay``, ``claims``: duration of claim log writes, and their count per result.
    ``catch_ups``: late starts after a handover or an outage.
    ``loop_lag``: event loop lag, as (latest sample, maximum of the last minute).
    """

    bounds: tuple[Seconds, ...] = DURATION_BOUNDS
    jobs: Mapping[str, JobMetrics] = field(default_factory=lambda: MappingProxyType({}))
    decisions: Mapping[tuple[str, str, bool], int] = field(default_factory=lambda: MappingProxyType({}))
    decision_delay: Histogram = field(default_factory=lambda: Histogram.empty(DELAY_BOUNDS))
    claim_delay: Histogram = field(default_factory=lambda: Histogram.empty(DELAY_BOUNDS))
    claims: Mapping[str, int] = field(default_factory=lambda: MappingProxyType({}))
    catch_ups: int = 0
    loop_lag: tuple[Seconds, Seconds] = (0.0, 0.0)
    leader_transitions: int = 0
    quorum_transitions: int = 0
    notifiers: Mapping[str, NotifierMetrics] = field(default_factory=lambda: MappingProxyType({}))
