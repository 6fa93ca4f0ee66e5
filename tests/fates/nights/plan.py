"""Draws the set-up, the jobs and the faults of one seed. Times are seconds after ``DUE``."""

from dataclasses import dataclass, field, replace
from random import Random

from tests.daemons import REPORT
from tests.expiry import EXPIRIES
from tests.fates.plan import HOUR, KINDS, SETUPS, Fault

NIGHTS = (30, 260)
DRAWN_SETUPS = ("both", "both", "both", "both", "both-renamed", "no-claims", "log", "local-stores", "single")
LIKELY = ("kill", "kill", "freeze", "state-outage", "cut-off", "all-down")
"""The faults that leave most behind. Two of three seeds begin with one."""
MOMENTS = ((-3, -0.2), (0.2, 9.5), (0.2, 9.5), (10.5, 13))
"""The periods before, during and after the runs of a night."""


@dataclass(frozen=True)
class NightJob:
    """A job that is due on both nights. ``keys`` are further keys of the job file. ``fails`` is as in ``JobSpec``."""

    name: str
    lasts: float
    keys: dict = field(default_factory=dict)
    fails: str = "never"

    @property
    def gated(self):
        return self.keys.get("onlyIfLastSucceeded", False)

    @property
    def parent(self):
        return self.keys.get("after")

    @property
    def is_local(self):
        return self.keys.get("clusterPolicy") == "EveryNode"

    def to_mapping(self):
        """Return the job as a job file has it."""
        job = {"name": self.name, "command": "true", "alert": REPORT | {"onMissed": True}}
        times = [f"{night % 60} {night // 60} 8 * * * *" for night in NIGHTS]
        return job | ({} if self.parent else {"schedule": times}) | self.keys


_SLOT = {"concurrencyScope": "cluster", "executionTimeout": "2h"}
SLOT_JOBS = (
    NightJob("export", 10, _SLOT | {"concurrencyPolicy": "Forbid", "onMissed": "run-once"}),
    NightJob("replacing", 10, _SLOT | {"concurrencyPolicy": "Replace"}),
    NightJob("restartable", 8, _SLOT | {"concurrencyPolicy": "Forbid", "onUnfinishedClaim": "rerun"}),
)
FLOW_JOBS = (
    NightJob("chain-1", 3, {"onMissed": "run-all"}),
    NightJob("chain-2", 3, {"onMissed": "run-all", "after": "chain-1"}),
    NightJob("chain-3", 3, {"after": "chain-2"}),
    NightJob("pool-1", 5, {"pool": "single"}),
    NightJob("pool-2", 5, {"pool": "single"}),
)
OTHER_JOBS = (
    NightJob("plain", 8),
    NightJob("flaky", 2, {"onFailure": {"retry": {"maximumRetries": 2, "initialDelay": 6}}}, fails="first"),
    NightJob("alone", 12, {"concurrencyPolicy": "Forbid"}),
    NightJob("in-line", 8, {"concurrencyPolicy": "Queue"}),
    NightJob("guarded", 8, {"onlyIfLastSucceeded": True}),
    NightJob("repeatable", 8, {"onUnfinishedClaim": "rerun"}),
    NightJob("everywhere", 8, {"clusterPolicy": "EveryNode"}),
)


@dataclass(frozen=True)
class Plan:
    setup: str
    seed: int
    expiry: str
    machines: str
    jobs: tuple[NightJob, ...]
    faults: tuple[Fault, ...]


def list_jobs(setup):
    """Return the jobs that are valid in a set-up."""
    has_store, has_flow = SETUPS[setup].state is not None, SETUPS[setup].election != "lease"
    return (*(SLOT_JOBS if has_store else ()), *(FLOW_JOBS if has_flow else ()), *OTHER_JOBS)


def draw_plan(seed):
    """Return the plan of a seed. Two of three seeds have one fault, and the others two or three."""
    random = Random(f"nights/{seed}")
    setup = random.choice(DRAWN_SETUPS)
    machines = "a" if SETUPS[setup].election is None else random.choice(("ab", "abc"))
    jobs, kinds = list_jobs(setup), [kind for kind in KINDS[setup] if kind != "large"]
    likely = [kind for kind in LIKELY if kind in kinds]
    at = NIGHTS[0] + random.uniform(*random.choice(MOMENTS))
    faults = [_draw_fault(random, random.choice(random.choice((kinds, likely, likely))), at, jobs)]
    for _ in range(0 if seed % 3 < 2 else random.randint(1, 2)):
        faults.append(_draw_fault(random, random.choice(kinds), at + random.uniform(0, 25), jobs))
    return Plan(setup, seed, random.choice((*EXPIRIES, "undated")), machines, jobs, tuple(faults))


def _draw_fault(random, kind, at, jobs):
    targets = ("leader", "leader", "leader", "follower")
    if kind.startswith(("log-", "state-")) or kind == "cut-off":
        targets = ("leader", "all", "all")
    length = round(random.choice((3, 10, 25, 40, 70)) * random.uniform(0.9, 1.1), 2)
    fault = Fault(kind, round(at, 2), length, random.choice(targets), variant=random.random() < 0.5)
    if kind in ("clock", "boot-clock"):
        # Nothing is added with a wrong clock, because the world knows only jobs of the nights.
        return replace(fault, amount=random.choice((7, 25, HOUR)) * random.choice((1, -1)), variant=False)
    return replace(fault, job=random.choice(jobs).name, edit="command")


def apply_edit(jobs, edit, name):
    """Return the jobs with another command for the job ``name``."""
    return tuple(replace(job, keys=job.keys | {"command": f"true {edit}"}) if job.name == name else job for job in jobs)
