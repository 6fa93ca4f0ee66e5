"""What a seed decides: the set-up, the jobs and the events. Times in a plan are seconds after ``DUE``."""

import math
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cached_property
from itertools import groupby

from tests.daemons import DUE, REPORT

TTL, WINDOW = 5, 20
"""The short lease and its catch-up window."""
RECOVERY = 25
"""The seconds after the last event from which every job must run on time."""
LONGEST_STOP = 60
"""The seconds after which a supervisor kills a daemon that does not exit."""
HOUR, YEAR = 3600, 365 * 86400
SECOND_NIGHT = 260
"""The second at which a rare job is due again."""
WHOLE_HISTORY = 10_000
CALENDARS = {"holiday": range(86_400, 2 * 86_400), "closed": range(38, 47)}
"""The seconds that each calendar excludes."""
WHEN = ("success", "failure", "always")
DEPLOYMENTS = ("reload", "rolling", "redeploy")
ORDERLY = (*DEPLOYMENTS, "pause-jobs", "drain")
"""The events that must cost no work."""
RENAMED = "-renamed"
"""What a rename adds to the name of a job."""


@dataclass(frozen=True)
class Setup:
    """``election`` is "gossip", or as in ``Fleet``. So is ``state``."""

    election: str | None
    state: str | None


SETUPS = {
    "single": Setup(None, "local"),
    "both": Setup("claims", "shared"),
    "log": Setup("claims", None),
    "local-stores": Setup("claims", "local"),
    "no-claims": Setup("lease", "shared"),
    "gossip": Setup("gossip", None),
    "gossip-shared": Setup("gossip", "shared"),
    "gossip-local": Setup("gossip", "local"),
}


def format_time(second):
    return datetime.fromtimestamp(DUE + second, UTC).isoformat()


@dataclass(frozen=True)
class Pool:
    """A pool. A change of its settings is no edit of its jobs, so only the name is compared."""

    name: str
    limit: int = field(compare=False)
    max_wait: int | None = field(default=None, compare=False)


@dataclass(frozen=True)
class Job:
    """A job that is due every ``period`` seconds from ``offset``, and what its processes will do."""

    name: str
    period: int
    offset: int = 0
    until: int | None = None  # the end of the series, if it has one
    extra: int | None = None  # one more second, after such a series
    interval: bool = False  # the file has `every` or `at` in place of cron fields
    calendars: tuple[str, ...] = ()
    inherited_calendars: tuple[str, ...] = ()
    inherits: bool = False  # the file has no schedule, and the times are copies of the parents'

    policy: str = "Leader"
    overlap: str = "Allow"
    has_slot: bool = False  # `concurrencyScope: cluster`
    on_missed: str = "skip"
    gated: bool = False  # `onlyIfLastSucceeded`
    rerun: bool = False  # `onUnfinishedClaim: rerun`
    retries: int = 0
    delay: float = 2.0
    alert: bool = False
    alert_on_missed: bool = False
    alert_repeats: bool = False  # each further miss alerts again
    has_customer: bool = False  # it has the parameter CUSTOMER
    enabled: bool = True
    revision: int = 0  # a change of the command

    flow: bool = False  # it may wait for a pool, a parent or another run, now or after an edit
    pool: Pool | None = None
    after: tuple[tuple[str, str], ...] = ()  # each parent with its `when`

    lasts: float = 0.0
    lengths: tuple[float, ...] = ()  # those of its first runs, in place of `lasts`
    fails: str = "never"  # or "always", "first" (attempt 0), or "waves" (15 of every 40 seconds)
    mended: float = math.inf  # the second from which `fails` no longer applies
    failing: tuple[int, ...] = ()  # the first and the last second of occurrences that fail too

    @property
    def forbid(self):
        return self.overlap == "Forbid"

    @property
    def queue(self):
        return self.overlap == "Queue"

    @property
    def family(self):
        """The name before any rename."""
        return self.name.partition(RENAMED)[0]

    @property
    def own_reasons(self):
        """The reasons of skips that the promises leave to other judges. Those also judge when such a job starts."""
        if not self.flow:
            return set()
        by_overlap = {"Queue": {"queue-full", "coalesced"}, "Replace": {"coalesced"}}.get(self.overlap, set())
        return {"not-admitted", "missed-by-rule", "wait-expired", "wait-abandoned", "cancelled", *by_overlap}

    @cached_property
    def timing(self):
        """The fields that decide when it is due."""
        calendars = tuple(sorted({*self.calendars, *self.inherited_calendars}))
        return self.period, self.offset, self.until, self.extra, calendars

    @cached_property
    def times(self):
        """The Unix times of a job whose series ends."""
        seconds = {*range(self.offset, self.until + 1, self.period), self.extra} - {None}
        return {DUE + each for each in seconds if not any(each in CALENDARS[name] for name in self.timing[-1])}

    def is_due(self, at):
        return self.enabled and (at % self.period == self.offset if self.until is None else at in self.times)

    def find_newest(self, at):
        """Return the newest time of an endless series at or before ``at``."""
        return at - (at - self.offset) % self.period

    def find_awaited(self, parent, at):
        """Return the time of a parent that the occurrence at ``at`` waits for."""
        return at if self.inherits else parent.find_newest(at)

    def to_mapping(self):
        """Return the job as a job file has it."""
        job = {"name": self.name, "command": f"true {self.family} {self.revision}", "enabled": self.enabled}
        job |= {"clusterPolicy": self.policy, "concurrencyPolicy": self.overlap, "onMissed": self.on_missed}
        job |= {"onlyIfLastSucceeded": self.gated, "onFailure": dict(REPORT), "onPermanentFailure": REPORT}
        if self.retries:
            delays = {"initialDelay": self.delay, "maximumDelay": self.delay, "backoffMultiplier": 1}
            job["onFailure"]["retry"] = {"maximumRetries": self.retries, **delays}
        alert = dict(REPORT)
        if not self.alert_on_missed:
            alert["onMissed"] = False
        if self.alert_repeats:
            alert["repeatAfter"] = 0.001
        optional = {
            "schedule": not self.inherits and self._describe_schedule(),
            "except": list(self.calendars),
            "after": [name if when == "success" else {"job": name, "when": when} for name, when in self.after],
            "pool": self.pool and self.pool.name,
            "onUnfinishedClaim": self.rerun and "rerun",
            "concurrencyScope": self.has_slot and "cluster",
            "executionTimeout": self.has_slot and "2h",
            "params": self.has_customer and {"CUSTOMER": {"default": ""}},
            "alert": self.alert and alert,
        }
        return job | {key: value for key, value in optional.items() if value}

    def _describe_schedule(self):
        if self.until is None and self.period <= 60:
            return f"{','.join(map(str, range(self.offset, 60, self.period)))} * * * * * *"
        if self.until is None:
            return f"{self.offset % 60} {self.offset // 60}-59/{self.period // 60} * * * * *"
        first, last = format_time(self.offset), format_time(self.until)
        if self.interval:
            parts = [{"at": first} if first == last else {"every": f"{self.period}s", "from": first, "until": last}]
        else:
            parts = _describe_seconds(range(self.offset, self.until + 1, self.period))
        parts += _describe_seconds([] if self.extra is None else [self.extra])
        return parts if len(parts) > 1 else parts[0]


def _describe_seconds(seconds):
    """Return a cron expression for each minute. ``DUE`` is 8 o'clock."""
    minutes = groupby(seconds, lambda each: each // 60)
    return [f"{','.join(str(each % 60) for each in group)} {minute} 8 * * * *" for minute, group in minutes]


def get_pool(job):
    """Return the pool of a job, which may be None."""
    return job and job.pool


def get_parents(job):
    return job.after if job else ()


@dataclass(frozen=True)
class Event:
    """A fault, or what a person does. ``Actor`` has a method for each ``kind``."""

    kind: str
    at: float  # counted from 0.3 s after `DUE`
    length: float  # of the fault, or of each downtime; infinite if it never ends
    target: str = "leader"  # or "follower", "all" or a machine; a deployment begins there, or takes machines in order
    cue: str | None = None  # it waits until a doomed run starts ("failing") or ends ("failed"), or for an "append"
    amount: int = 0  # the error of a clock
    variant: bool = False  # selects one of the two forms that some kinds have
    job: str = ""
    edit: str = ""  # or the kind of a repair
    gap: float = 0.0  # between the nodes of a deployment
    undo: float = 0.0  # the seconds after which an edit is taken back, if it is


@dataclass(frozen=True)
class Plan:
    """``seed`` also decides which store calls are lost or slow, and whether rows are stored in batches."""

    setup: str
    seed: int
    machines: str
    jobs: tuple[Job, ...]
    events: tuple[Event, ...]
    last: int | None = None  # the second up to which work can fall due, if all series end
    renames: bool = False  # most restarts bring a new host name, as a replaced container has
    ttl: int = TTL
    window: int | None = WINDOW
    expiry: str = "dated"  # the kind of lease records, one of `EXPIRIES`
    history: int = WHOLE_HISTORY  # `maxRunsPerJob`
    grace: float | None = None  # the grace period of a stop
    prepare: float = 0.0  # between the admission of a run and its last check
    spread: bool = False  # gossip's `distribution`
    interval: int = 30  # gossip's `interval`
    maintenance: list[int] | None = None  # the first second and the end of a window for all jobs

    @property
    def election(self):
        return SETUPS[self.setup].election

    @property
    def state(self):
        return SETUPS[self.setup].state

    @property
    def begins(self):
        """When the first daemon starts. A plan with few occurrences lets the cluster form before them."""
        return 0.3 if self.last is None else -9.7

    def has_event(self, *kinds):
        return any(each.kind in kinds for each in self.events)
