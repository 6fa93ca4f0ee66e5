"""Draws the jobs and the faults of one seed. Times are seconds since the first daemon started."""

from dataclasses import dataclass, replace
from random import Random

from tests.daemons import REPORT


@dataclass(frozen=True)
class Setup:
    """``election`` and ``state`` are those of ``Fleet``. ``renames``: most restarts bring a new host name."""

    election: str | None
    state: str | None
    renames: bool = False


SETUPS = {
    "both": Setup("claims", "shared"),
    "log": Setup("claims", None),
    "single": Setup(None, "local"),
    "both-renamed": Setup("claims", "shared", renames=True),
    "single-renamed": Setup(None, "local", renames=True),
    "no-claims": Setup("lease", "shared"),
    "local-stores": Setup("claims", "local"),
}
WINDOW = 20
TTL = 5
RECOVERY = 25
"""The seconds after the last fault from which every job must run on time."""
LONGEST_STOP = 60
"""The seconds after which a supervisor kills a daemon that does not exit."""
BURST = 24
HOUR, YEAR = 3600, 365 * 86400

EDITS = ("add", "remove", "rename", "reschedule", "disable", "command")
_DEPLOYMENTS = ("reload", "rolling", "redeploy")
_ANYWHERE = ("kill", "stop", "freeze", "all-down", "receiver", "clock", "boot-clock", "pause", *_DEPLOYMENTS)
_STATE = ("state-outage", "state-lossy", "state-slow")
_ELECTION = ("log-outage", "log-lossy", "log-slow")
_LOG = (*_ELECTION, "rollback", "new-store", "full", "no-room", "log-mute", "large")
_COMMANDS = ("drain", "cancel")
"""What only ``_draw_commands`` draws."""
KINDS = {
    "both": (*_ANYWHERE, *_STATE, *_LOG, "cut-off", *_COMMANDS),
    "log": (*_ANYWHERE, *_LOG, *_COMMANDS),
    "single": (*_ANYWHERE, *_STATE),
    "no-claims": (*_ANYWHERE, *_STATE, *_ELECTION, "cut-off", "cancel"),
    "local-stores": (*_ANYWHERE, *_STATE, *_LOG, *_COMMANDS),
}
KINDS |= {"both-renamed": KINDS["both"], "single-renamed": KINDS["single"]}
ON_REQUEST = {name: ("store-clock",) if setup.election == "claims" else () for name, setup in SETUPS.items()}
"""Faults that are drawn only if they are named. ``store-clock``: the store and all nodes share one wrong clock."""

PAIRS = (
    ("receiver", "kill"),
    ("receiver", "stop"),
    ("state-outage", "kill"),
    ("state-outage", "stop"),
    ("cut-off", "kill"),
    ("boot-clock", "stop"),
    ("clock", "kill"),
)
"""Faults that do most harm if the second strikes the leader during the first."""


@dataclass(frozen=True)
class JobSpec:
    """A job that is due whenever the Unix time modulo ``period`` is ``offset``.

    ``fails``: "never", "always", "first" (attempt 0 only), or "waves" (15 of every 40 seconds).
    ``gated``: it has ``onlyIfLastSucceeded``. ``revision``: a change of its command.
    """

    name: str
    period: int
    offset: int = 0
    policy: str = "Leader"
    lasts: float = 0.0
    fails: str = "never"
    retries: int = 0
    delay: float = 2.0
    forbid: bool = False
    on_missed: str = "skip"
    gated: bool = False
    alert: bool = False
    alert_on_missed: bool = False
    enabled: bool = True
    revision: int = 0

    own_reasons = frozenset()
    """The reasons of skips that ``flow`` judges. It also judges when a job that has any starts."""

    def is_due(self, at):
        return self.enabled and at % self.period == self.offset

    def to_mapping(self):
        """Return the job as a job file has it."""
        if self.period <= 60:
            schedule = f"{','.join(map(str, range(self.offset, 60, self.period)))} * * * * * *"
        else:
            schedule = f"{self.offset % 60} {self.offset // 60}-59/{self.period // 60} * * * * *"
        job = {"name": self.name, "command": f"true {self.revision}", "schedule": schedule, "enabled": self.enabled}
        job |= {"clusterPolicy": self.policy, "onMissed": self.on_missed, "onlyIfLastSucceeded": self.gated}
        job |= {"onFailure": dict(REPORT), "onPermanentFailure": REPORT}
        if self.retries:
            delays = {"initialDelay": self.delay, "maximumDelay": self.delay, "backoffMultiplier": 1}
            job["onFailure"]["retry"] = {"maximumRetries": self.retries, **delays}
        if self.forbid:
            job["concurrencyPolicy"] = "Forbid"
        if self.alert:
            job["alert"] = REPORT | ({"onMissed": True} if self.alert_on_missed else {})
        return job


@dataclass(frozen=True)
class Fault:
    """A fault that begins at ``at``, or at the next ``cue`` after that.

    ``target``: "leader", "follower" or "all". ``cue``: None, "failing" (a doomed run starts), "failed" (it has ended),
    or "append" (the log has taken a record, and the answer is on its way). ``amount``: the error of a clock.
    ``variant``: selects one of the two forms that some faults have. ``job`` and ``edit``: what is acted on.
    """

    kind: str
    at: float
    length: float
    target: str = "leader"
    cue: str | None = None
    amount: int = 0
    variant: bool = False
    job: str = ""
    edit: str = ""


@dataclass(frozen=True)
class Plan:
    setup: str
    seed: int
    machines: str
    jobs: tuple[JobSpec, ...]
    faults: tuple[Fault, ...]


def draw_plan(setup, seed, kinds=None):
    """Return the plan of a seed. ``kinds`` limits the kinds of faults."""
    random = Random(f"{setup}/{seed}")
    is_alone = SETUPS[setup].election is None
    machines = "a" if is_alone else random.choice(("ab", "ab", "abc"))
    jobs = _draw_jobs(random, is_alone)
    allowed = [kind for kind in KINDS[setup] if kinds is None or kind in kinds]
    allowed += [kind for kind in ON_REQUEST[setup] if kind in (kinds or ())]
    others = [kind for kind in allowed if kind not in _COMMANDS]
    faults = _draw_faults(random, others, jobs) if others else ()
    plots = [plot for plot in _draw_plots(random) if all(fault.kind in allowed for fault in plot[1:])]
    if plots and seed % 3 == 2:
        job, *opening = plots[seed // 3 % len(plots)]
        since = max(fault.at + fault.length for fault in opening) - random.choice((0, 0, 10))
        jobs, faults = (*jobs, job), (*opening, *(fault for fault in faults if fault.at > since))
    restarts = [kind for kind in allowed if kind in ("kill", "stop")]
    if SETUPS[setup].renames and restarts and seed % 3 != 2:
        job, restart = _draw_restart_during_retry(random, restarts)
        jobs, faults = (*jobs, job), (restart, *faults)
    commands = [kind for kind in allowed if kind in ("pause", *_COMMANDS)]
    if not is_alone and commands and seed % 2:
        faults = (*_draw_commands(random, commands, jobs, faults), *faults)
    if seed % 10 == 7:
        # Enough jobs at one time that a daemon postpones their ends and stores their rows in batches.
        offset = int(faults[0].at if faults else 0) % 60
        jobs += tuple(JobSpec(f"burst{n}", 60, offset, fails="never" if n % 8 else "always") for n in range(BURST))
    return Plan(setup, seed, machines, jobs, faults)


def _draw_commands(random, kinds, jobs, faults):
    """Yield commands that an operator gives through any node, shortly before or during other faults."""
    for near in random.choices([fault.at for fault in faults] or [20], k=3):
        fault = _draw_fault(random, random.choice(kinds), max(8, near + random.uniform(-8, 4)), jobs)
        job = random.choice((jobs[0].name, fault.job)) if fault.job else ""
        if fault.kind == "cancel":
            job = max(jobs, key=lambda each: each.lasts / each.period).name
        yield replace(fault, target=random.choice(("leader", "follower")), job=job)


def _draw_restart_during_retry(random, kinds):
    """Return a job, and a restart while its retry waits. The job is rare, so no newer occurrence ends the sequence."""
    at = random.randrange(12, 40)
    job = JobSpec("plot", 300, at, fails=random.choice(("always", "first")), lasts=0.5, retries=1, delay=8.0)
    return job, Fault(random.choice(kinds), round(at + random.uniform(1, 7), 2), random.choice((1, 3, 14)))


def _draw_plots(random):
    """Return openings that chance alone draws too rarely. Each is a job and the faults that aim at it."""
    at, short, long = (round(random.uniform(*limits), 2) for limits in ((12, 22), (4, 9), (26, 40)))
    failing = JobSpec("plot", 10, random.randrange(10), fails="always", lasts=0.5, retries=1, delay=8.0, alert=True)
    nightly = JobSpec("plot", 120, int(at) + 2, on_missed="run-once")
    frequent = JobSpec("plot", 3, on_missed="run-all")
    kill = Fault("kill", at + 1, short, cue="failed", variant=True)
    return (
        (failing, Fault("cut-off", at, short + 11, cue="failing")),
        (
            frequent,
            Fault("boot-clock", at, short, "follower", amount=HOUR, variant=True),
            Fault("stop", at + short, short),
        ),
        (failing, Fault("receiver", at, short + 8), kill),
        (nightly, Fault("log-outage", at, long, "all")),
        (frequent, Fault("rolling", at, short, job="plot", edit="rename")),
        (failing, Fault("state-outage", at, short + 8), kill),
        (frequent, Fault("redeploy", at, short, job="plot", edit="disable")),
        (frequent, Fault("rollback", at, short, variant=random.random() < 0.5)),
    )


def _draw_jobs(random, is_alone):
    def draw(name, periods, **fields):
        period = random.choice(periods)
        policy = "Leader" if is_alone else random.choice(("Leader",) * 5 + ("PreferLeader", "EveryNode"))
        return JobSpec(name, period, random.randrange(period), **{"policy": policy, **fields})

    def toss():
        return random.random() < 0.5

    others = [
        draw("prefer", (3, 4), policy="Leader" if is_alone else "PreferLeader"),
        draw("local", (6, 10), policy="EveryNode", fails=random.choice(("never", "waves"))),
        draw("rare", (30, 60), alert=True, alert_on_missed=toss()),
        draw("once", (10, 60, 60, 120), on_missed="run-once", alert=toss(), alert_on_missed=toss()),
        draw("each", (5, 15), on_missed="run-all", lasts=random.choice((0.0, 0.4))),
        draw("broken", (6, 10), fails=random.choice(("always", "waves")), lasts=random.choice((0.0, 3.0)), alert=True),
        draw("flaky", (12, 20, 30), fails="first", retries=2, delay=random.choice((2.0, 7.0)), lasts=1.5),
        draw("doomed", (15, 30), fails="always", retries=2, delay=random.choice((1.0, 4.0)), lasts=1.0, alert=toss()),
        draw("outlast", (6, 10), fails="always", retries=3, delay=4.0),
        draw("long", (5, 10), lasts=random.choice((4.5, 12.5)), forbid=toss()),
        draw("gated", (5,), gated=True, policy="Leader"),
    ]
    # A frequent `Leader` job shows when the cluster starts nothing. Without one, the log is quiet for long.
    tick = draw("tick", (1, 2, 2, 2, 3, 20), policy="Leader")
    return (tick, *random.sample(others, random.randint(4, 6)))


def _draw_faults(random, allowed, jobs):
    # Few kinds per seed meet each other more often, and hide less of each other.
    kinds = random.sample(allowed, min(len(allowed), random.randint(1, 4)))
    faults, at = [], random.uniform(10, 25)
    while at < 75 and len(faults) < 6:
        fault = _draw_fault(random, random.choice(kinds), at, jobs)
        faults.append(fault)
        seconds = [second for first, second in PAIRS if first == fault.kind and second in allowed]
        if seconds and random.random() < 0.5:
            second = _draw_fault(random, random.choice(seconds), at + random.uniform(0.3, 1.2) * fault.length, jobs)
            faults.append(replace(second, target="leader"))
        overlaps = random.random() < 0.35
        at += random.uniform(0, fault.length) if overlaps else fault.length + random.uniform(3, 20)
    return tuple(faults)


def _draw_fault(random, kind, at, jobs):
    length = random.choice((1, 3, 3, 8, 8, 14, 14, 32, 50)) * random.uniform(0.8, 1.2)
    targets = ("leader", "leader", "leader", "follower")
    if kind.startswith(("log-", "state-")) or kind == "cut-off":
        targets = ("leader", "leader", "all", "all", "follower")
    elif kind == "boot-clock":
        targets = ("leader", "follower", "follower")
    fault = Fault(kind, round(at, 2), round(length, 2), random.choice(targets), variant=random.random() < 0.5)
    if kind in ("kill", "stop", "freeze", "cut-off", "log-outage", "state-outage", "all-down"):
        fault = replace(fault, cue=random.choice((None, "failing", "failed", "append")))
    if kind in ("clock", "boot-clock", "store-clock"):
        fault = replace(fault, amount=random.choice((2, 7, 25, HOUR, HOUR, YEAR)) * random.choice((1, 1, -1)))
    if kind in ("pause", "boot-clock", *_DEPLOYMENTS):
        catching_up = [job for job in jobs if job.on_missed != "skip" or job.retries]
        fault = replace(fault, job=random.choice([*jobs, *catching_up]).name, edit=random.choice(EDITS))
    return fault


def apply_edit(jobs, edit, name):
    """Return the jobs after an edit of the job ``name``."""
    job = next((job for job in jobs if job.name == name), None)
    if job is None or edit == "add":
        return (*jobs, JobSpec(f"new{len(jobs)}-{name}", 4, 1, on_missed="run-all"))
    period = job.period if job.period > 1 else 2
    changed = {
        "remove": (),
        "rename": (replace(job, name=f"{name}-renamed"),),
        "reschedule": (replace(job, period=period, offset=(job.offset + period // 2) % period),),
        "disable": (replace(job, enabled=False),),
        "command": (replace(job, revision=job.revision + 1),),
    }[edit]
    return tuple(new for old in jobs for new in (changed if old is job else (old,)))
