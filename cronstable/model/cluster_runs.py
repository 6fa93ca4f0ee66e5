"""Values that describe the runs and members of a whole cluster. They are for display only."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

from cronstable.model.admission import PoolUse, WaitingAttempt
from cronstable.model.results import LastRun
from cronstable.model.runs import LiveRun, PendingRetry, RunRecord


@dataclass(frozen=True, slots=True)
class JobRuns:
    """The runs of one job. Each record names its node and has no output.

    ``history``: the latest 20 runs and skips, oldest first. ``running``: (node, run) pairs, oldest first.
    ``streak``: the failures since the last success, up to 1,000. ``failing_since``: the end of the first of them.
    ``nodes``: the runs by node, for a job that runs on every node. A failing node supplies ``last`` and the streak.
    ``usual_duration``: the median seconds of the latest successful runs, or None if there are too few.
    """

    history: tuple[RunRecord, ...] = ()
    last: LastRun | None = None
    running: tuple[tuple[str, LiveRun], ...] = ()
    streak: int = 0
    failing_since: float | None = None
    last_success: float | None = None
    nodes: Mapping[str, JobRuns] = field(default_factory=dict)
    usual_duration: float | None = None


@dataclass(frozen=True, slots=True)
class Member:
    """A node of the cluster. ``address`` is the URL of its web API, and ``last_contact`` is a Unix time.

    ``waiting``: the attempts that admission rules hold back there, by job, oldest first. ``pools``: the pools that it
    sees in use, without their counters. ``retries``: its pending retries, by job. All three are empty for this node,
    and for a node that is not up.
    """

    name: str
    status: Literal["up", "silent", "stopped", "unknown"]
    address: str | None = None
    version: str | None = None
    last_contact: float | None = None
    waiting: Mapping[str, tuple[WaitingAttempt, ...]] = field(default_factory=dict, hash=False)
    pools: Mapping[str, PoolUse] = field(default_factory=dict, hash=False)
    retries: Mapping[str, PendingRetry] = field(default_factory=dict, hash=False, repr=False)


@dataclass(frozen=True, slots=True)
class Cancelled:
    """A node's confirmation that it has signalled ``runs`` runs. ``retry``: it has dropped a waiting retry.

    ``waiting`` counts the dropped attempts that admission rules held back.
    """

    node: str
    runs: int
    retry: bool
    waiting: int = field(default=0, repr=False)


@dataclass(frozen=True, slots=True)
class CancelReport:
    """The ``nodes`` that have confirmed a cancellation.

    ``unconfirmed``: the nodes that had a run of the job and have not confirmed. ``note``: what is known of those and of
    other nodes that were not reached, or None.
    """

    nodes: tuple[Cancelled, ...]
    unconfirmed: tuple[str, ...] = ()
    note: str | None = None


@dataclass(frozen=True, slots=True)
class Coverage:
    """How a node learns of other nodes' runs. ``note`` explains why some may be missing, or is None.

    ``source`` is ``local`` for a single daemon, and ``none`` if nothing connects the nodes of a cluster.
    """

    source: Literal["local", "store", "peers", "none"]
    note: str | None = None
