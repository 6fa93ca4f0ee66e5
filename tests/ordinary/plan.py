"""Draws the jobs and the one event of a seed.

Jobs are due only in the minute after ``DUE``, so all work can end. Rare jobs are due once then, and once more later.
"""

from dataclasses import dataclass, fields, replace
from datetime import UTC, datetime
from random import Random

from tests.daemons import DUE, REPORT
from tests.expiry import EXPIRIES
from tests.fates.flow.plan import WHEN, Pool

SETUPS = ("single", "both", "log")
EVENTS = ("restart", "restart", "rolling", "rolling", "rolling", "reload", "pause", "drain", "new-name")
EDITS = ("holiday", "closed", "move", "move", "extend", "rename", "remove", "command", "pool")
CALENDARS = {"holiday": range(86_400, 2 * 86_400), "closed": range(38, 47)}
"""The seconds after ``DUE`` that each calendar excludes."""
WINDOW = 10
SECOND_NIGHT = 200
"""The second at which a rare job is due again."""


def format_time(second):
    return datetime.fromtimestamp(DUE + second, UTC).isoformat()


@dataclass(frozen=True, repr=False)
class Job:
    """A job that is due every ``period`` seconds from ``offset``. Without a period, it takes its parent's times.

    ``interval``: its schedule uses ``every``. ``extra``: a further second. ``failing``: the seconds whose runs fail.
    ``after``: pairs of a parent and its ``when``. ``gated``: it has ``onlyIfLastSucceeded``.
    ``has_slot``: its ``concurrencyScope`` is ``cluster``.
    """

    name: str
    period: int | None = None
    offset: int = 0
    interval: bool = False
    extra: int | None = None
    calendars: tuple[str, ...] = ()
    lasts: float = 0.3
    failing: range = range(0)
    overlap: str = "Allow"
    on_missed: str = "skip"
    rerun: bool = False
    gated: bool = False
    has_slot: bool = False
    pool: Pool | None = None
    after: tuple[tuple[str, str], ...] = ()
    command: str = "true"

    fails = "never"
    """Turns off the failures of the fault checker's world."""

    def __repr__(self):
        changed = (
            f"{each.name}={value}" for each in fields(self) if (value := getattr(self, each.name)) != each.default
        )
        return f"Job({', '.join(changed)})"

    def to_mapping(self):
        """Return the job as a job file has it. Its alert is repeated for each further miss."""
        job = {"name": self.name, "command": self.command, "concurrencyPolicy": self.overlap}
        job |= {"onMissed": self.on_missed, "onlyIfLastSucceeded": self.gated}
        job |= {"onUnfinishedClaim": "rerun" if self.rerun else "skip"}
        job |= {"onFailure": REPORT, "alert": REPORT | {"onMissed": True, "repeatAfter": 0.001}}
        optional = {"schedule": self._describe_schedule(), "except": list(self.calendars)}
        optional |= {"pool": self.pool and self.pool.name, "after": [{"job": p, "when": w} for p, w in self.after]}
        optional |= {"concurrencyScope": "cluster", "executionTimeout": "2h"} if self.has_slot else {}
        return job | {key: value for key, value in optional.items() if value}

    def _describe_schedule(self):
        if self.period is None:
            return None
        schedule = f"{self.offset}-59/{self.period} 0 * * * * *"
        if self.interval:
            schedule = {"every": f"{self.period}s", "from": format_time(self.offset), "until": format_time(59)}
        return schedule if self.extra is None else [schedule, f"{self.extra % 60} {self.extra // 60} * * * * *"]


def list_times(jobs, name):
    """Return the Unix times at which a job is due. ``jobs`` maps names to jobs."""
    job = jobs[name]
    if job.period is None:
        times = list_times(jobs, job.after[0][0])
    else:
        times = {DUE + second for second in (*range(job.offset, 60, job.period), job.extra) if second is not None}
    return {at for at in times if not any(at - DUE in CALENDARS[each] for each in job.calendars)}


@dataclass(frozen=True)
class Event:
    """What an operator does at ``at`` seconds after ``DUE``.

    ``length``: how long a node is down or drained, or a job is paused. ``grace``: the daemons' grace period.
    ``job``: the edited or paused job. A pause without one covers all jobs. ``leader_first``: the order of the nodes.
    """

    kind: str
    at: float
    length: float
    grace: float | None = None
    edit: str = ""
    job: str = ""
    leader_first: bool = True


@dataclass(frozen=True)
class Plan:
    """``setup`` is a key of the fault checker's set-ups. ``history`` is ``maxRunsPerJob``.

    ``expiry`` is the kind of lease records. ``last`` is the last second at which a job can be due.
    """

    setup: str
    seed: int
    jobs: tuple[Job, ...]
    event: Event | None
    history: int = 1000
    expiry: str = "dated"
    last: int = 59

    @property
    def machines(self):
        return "a" if self.setup == "single" else "ab"


def draw_plan(seed):
    random = Random(f"ordinary/{seed}")
    setup, jobs = SETUPS[seed % len(SETUPS)], _draw_jobs(random)
    if setup == "log":
        # Without a store, `onlyIfLastSucceeded` is about the runs of one daemon.
        jobs = tuple(job for job in jobs if not job.gated)
    return Plan(setup, seed, jobs, _draw_event(random, setup, jobs), random.choice((2, 3, 1000)))


def draw_rare_plan(seed):
    """Return a plan whose jobs are due only twice. The event falls around the first time."""
    random = Random(f"ordinary/rare/{seed}")
    setup = random.choice((*SETUPS, "both", "both"))
    jobs = tuple(job for job in _list_rare_jobs(random) if setup != "log" or not (job.gated or job.has_slot))
    event = _draw_event(random, setup, jobs)
    while event.edit == "extend":  # It would replace the second night.
        event = _draw_event(random, setup, jobs)
    return Plan(setup, seed, jobs, event, expiry=random.choice(EXPIRIES), last=SECOND_NIGHT)


def _list_rare_jobs(random):
    """Return the job of the production guide, and one for each other key that can hold a run back."""
    night, pool = {"period": 60, "offset": random.randrange(12, 26), "extra": SECOND_NIGHT}, Pool("db", 1)
    return (
        Job("export", **night, lasts=10.3, overlap="Forbid", on_missed="run-once", has_slot=True),
        Job("mirror", **night, lasts=10.3, overlap=random.choice(("Forbid", "Replace")), rerun=True, has_slot=True),
        Job("orders", **night, lasts=4.3, on_missed="run-all", pool=pool),
        Job("report", lasts=2.3, on_missed="run-all", after=(("orders", "success"),)),
        Job("backup", **night, lasts=7.3, overlap="Queue", pool=pool),
        Job("gated", **night, lasts=7.3, gated=True),
    )


def _draw_jobs(random):
    pool = Pool("db", random.choice((1, 1, 2)), random.choice((None, None, None, 15)))

    def draw(name, periods, lengths, **more):
        period, first_failure = random.choice(periods), random.randrange(50)
        return Job(
            name,
            period,
            offset=random.randrange(min(period, 30)) if period else 0,
            interval=bool(period) and random.random() < 0.3,
            calendars=("closed",) if random.random() < 0.15 else (),
            lasts=random.choice(lengths),
            failing=range(first_failure, first_failure + 10) if random.random() < 0.25 else range(0),
            overlap=random.choice(("Allow", "Allow", "Forbid", "Forbid", "Queue", "Queue", "Replace")),
            on_missed=random.choice(("skip", "run-once", "run-all")),
            rerun=random.random() < 0.4,
            pool=pool if random.random() < 0.45 else None,
            **more,
        )

    def follow(*parents):
        return tuple((name, random.choice(("success", *WHEN))) for name in parents)

    jobs = [draw("orders", (10, 15, 20, 60), (0.3, 3.3, 7.3, 12.3)), draw("users", (6, 10, 15), (0.3, 2.3, 7.3))]
    others = [
        draw("report", (None,), (0.3, 2.3), after=follow("orders")),
        draw(
            "digest", (12, 20, 30), (0.3, 2.3), after=follow(*random.sample(("orders", "users"), random.randint(1, 2)))
        ),
        draw("backup", (20, 60), (9.3, 16.3)),
        draw("sync", (5, 7), (0.3, 1.3)),
        Job("gated", 5, random.randrange(5), failing=range(random.randrange(30), 60), gated=True),
    ]
    jobs += random.sample(others, random.randint(2, 3))
    if any(job.name == "report" for job in jobs) and random.random() < 0.4:
        jobs.append(draw("cleanup", (None, None, 20), (0.3,), after=follow("report")))
    return tuple(jobs)


def _draw_event(random, setup, jobs):
    kind = random.choice([kind for kind in EVENTS if kind != "drain" or setup != "single"])
    length = random.choice((1, 4, 12, 24) if kind in ("restart", "new-name") else (1, 4, 9))
    at = random.randrange(10, 32) + random.choice((0.15, 0.5, 0.9))
    event = Event(kind, at, length, random.choice((None, 1, 3, 8)), leader_first=random.random() < 0.5)
    if kind == "pause":
        return replace(event, job=random.choice(("", random.choice(jobs).name)))
    if kind in ("rolling", "reload"):
        edit, parents = random.choice(EDITS), {name for job in jobs for name, _ in job.after}
        fits = [job for job in jobs if (job.name not in parents if edit == "remove" else job.period)]
        return replace(event, edit=edit, job=random.choice(fits + [job for job in fits if job.name in parents]).name)
    return event


def apply_edit(jobs, event):
    """Return the jobs after the event."""
    if event is None or not event.edit:
        return jobs
    job = next(job for job in jobs if job.name == event.job)
    if event.edit == "remove":
        return tuple(each for each in jobs if each is not job)
    changes = {
        "holiday": {"calendars": (*job.calendars, "holiday")},
        "closed": {"calendars": () if job.calendars else ("closed",)},
        "move": {"offset": (job.offset + job.period // 2) % job.period},
        "extend": {"extra": 41},
        "rename": {"name": f"{job.name}-2"},
        "command": {"command": "true 2"},
        "pool": {"pool": None if job.pool else next((each.pool for each in jobs if each.pool), None)},
    }
    new = replace(job, **changes[event.edit])

    def follow(child):
        return replace(child, after=tuple((new.name if p == job.name else p, when) for p, when in child.after))

    return tuple(new if each is job else follow(each) for each in jobs)
