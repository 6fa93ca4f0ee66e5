"""The input and the output of a simulation."""

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from cronstable.model.clock import Seconds
from cronstable.model.job import Job
from cronstable.model.job_rules import NO_RULES, JobRules
from cronstable.testing.memory import MemoryLeaseStore
from cronstable_daemon.engine.claims.rules.sweep import CatchUpMode
from cronstable_daemon.simulator.faults import Fault, Kind


@dataclass(frozen=True, slots=True)
class Setup:
    """The cluster, the jobs and the faults to simulate."""

    jobs: Sequence[Job]
    backend: str = "filesystem"  # a key of FLAVOURS, or "none" for no election
    nodes: int = 3
    seconds: Seconds = 600.0  # simulated duration
    seed: str = "0"
    kinds: Sequence[Kind] = ()  # kinds of faults to inject
    ttl: Seconds = 15.0
    ttls: Mapping[int, Seconds] = field(default_factory=dict)  # overrides of ttl, by node index
    connect_timeout: Seconds = 10.0
    renew_deadline: Seconds | None = None  # Kubernetes only; None scales with the ttl
    retry_period: Seconds | None = None  # Kubernetes only; None scales with the ttl
    window: Seconds | None = None  # cluster.catchUp.window; None means auto
    mode: CatchUpMode = CatchUpMode.ALL  # cluster.catchUp.mode
    limit: int = 100  # cluster.catchUp.limit
    every: Seconds = 45.0  # mean time between bursts of faults
    spell: int = 1  # maximum number of faults in a burst
    span: Seconds = 3600.0  # length of one cycle: a period with faults, then one without
    run_seconds: Seconds = 2.0  # mean duration of a run
    failing: float = 0.1  # fraction of runs that fail
    coarse: bool = True  # for speed, followers watch the lease and idle nodes poll less often than the daemon
    skip_idle: bool = True  # jump over idle time; needs coarse
    first_only: bool = False  # stop at the first violation
    start: float = 1_767_225_600.0  # Unix time at which the simulation begins
    store: type[MemoryLeaseStore] = MemoryLeaseStore
    plan: tuple[Fault, ...] | None = None  # exact faults, instead of random ones
    rules: JobRules = NO_RULES  # the admission rules of the jobs


@dataclass(frozen=True, slots=True)
class Violation:
    """An invariant that did not hold. README.md lists the codes, such as S1."""

    invariant: str
    at: Seconds
    text: str

    def __str__(self) -> str:
        return f"{self.invariant} at t={self.at:.3f}: {self.text}"


@dataclass(slots=True)
class Counts:
    """The statistics of a simulation. docs/reference/operations.md#simulate explains them."""

    due: int = 0
    starts: int = 0
    claimed: int = 0
    retries: int = 0
    late: int = 0
    duplicates: int = 0
    misses: int = 0
    terms: int = 0
    worst_takeover: Seconds = 0.0
    worst_lateness: Seconds = 0.0
    skipped_seconds: Seconds = 0.0
    skips: dict[str, int] = field(default_factory=dict)
    alarms: dict[str, int] = field(default_factory=dict)
    moments: dict[str, int] = field(default_factory=dict)
    waited: int = 0


@dataclass(frozen=True, slots=True)
class Result:
    """The outcome of a simulation. ``log`` holds the lines of its event log."""

    setup: Setup
    plan: tuple[Fault, ...]
    violations: tuple[Violation, ...]
    counts: Counts
    log: tuple[str, ...]
    events: int

    @property
    def digest(self) -> str:
        """The SHA-256 of the log, in hex."""
        return hashlib.sha256("\n".join(self.log).encode()).hexdigest()
