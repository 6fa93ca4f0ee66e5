"""Draws jobs with pools and parents, and edits of them."""

from dataclasses import dataclass, field, replace
from random import Random

from tests.fates import plan as basic

SETUPS = ("both", "log", "single")
"""The set-ups that the judges of pools and parents support."""
EDITS = ("limit", "pool", "link", "unlink", "when", "split")
COMMANDS = ("start", "rerun")
WHEN = ("success", "failure", "always")
_ROOTS = ("orders", "users", "stock", "prices")
_CHILDREN = ("report", "cleanup", "digest", "archive")


@dataclass(frozen=True)
class Pool:
    """A pool. A change of its settings is no edit of its jobs, so only the name is compared."""

    name: str
    limit: int = field(compare=False)
    max_wait: int | None = field(default=None, compare=False)


@dataclass(frozen=True)
class FlowJob(basic.JobSpec):
    """``after``: pairs of a parent and its ``when``. ``inherits``: the file has no schedule for the job."""

    pool: Pool | None = None
    after: tuple[tuple[str, str], ...] = ()
    inherits: bool = False
    queue: bool = False
    rerun: bool = False

    @property
    def own_reasons(self):
        of_rules = {"not-admitted", "missed-by-rule", "wait-expired", "wait-abandoned", "cancelled"}
        return of_rules | ({"queue-full", "coalesced"} if self.queue else set())

    def find_newest(self, at):
        """Return the newest scheduled time at or before ``at``."""
        return at - (at - self.offset) % self.period

    def find_awaited(self, parent, at):
        """Return the time of a parent that the occurrence at ``at`` waits for."""
        return at if self.inherits else parent.find_newest(at)

    def to_mapping(self):
        job = super().to_mapping()
        if self.inherits:
            del job["schedule"]
        if self.after:
            job["after"] = [name if when == "success" else {"job": name, "when": when} for name, when in self.after]
        if self.pool:
            job["pool"] = self.pool.name
        if self.queue:
            job["concurrencyPolicy"] = "Queue"
        if self.rerun:
            job["onUnfinishedClaim"] = "rerun"
        return job


def get_pool(job):
    return getattr(job, "pool", None)


def get_parents(job):
    return getattr(job, "after", ())


def describe_pools(jobs):
    """Return the section ``pools`` of a job file."""
    pools = filter(None, map(get_pool, jobs))
    return {p.name: {"limit": p.limit} | ({"maxWaitSeconds": p.max_wait} if p.max_wait else {}) for p in pools}


def draw_plan(setup, seed, kinds=None):
    """Return the plan of a seed. ``kinds`` limits the kinds of faults. ``COMMANDS`` count as such."""
    random = Random(f"flow/{setup}/{seed}")
    machines = "a" if setup == "single" else random.choice(("ab", "ab", "abc"))
    jobs = _draw_jobs(random, setup)
    allowed = [kind for kind in basic.KINDS[setup] if kinds is None or kind in kinds]
    allowed += [kind for kind in basic.ON_REQUEST[setup] if kind in (kinds or ())]
    others = [kind for kind in allowed if kind not in basic._COMMANDS]
    faults = basic._draw_faults(random, others, jobs) if others else ()
    if others and seed % 3 == 2:
        faults = _add_handover(random, others, jobs[0], faults)
    faults = [replace(each, edit=random.choice((each.edit, random.choice(EDITS)))) for each in faults]
    commands = [kind for kind in allowed if kind in ("pause", *basic._COMMANDS)]
    if setup != "single" and commands and seed % 2:
        faults = [*basic._draw_commands(random, commands, jobs, faults), *faults]
    if (kinds is None or "start" in kinds) and seed % 4 < 2:
        faults = [*(_draw_start(random, jobs) for _ in range(5)), *faults]
    tick = basic.JobSpec("tick", random.choice((2, 3, 20)))
    if (kinds is None or "rerun" in kinds) and seed % 4 == 3:
        faults = [*(_draw_rerun(random, jobs, faults) for _ in range(3)), *faults]
    return basic.Plan(setup, seed, machines, (*jobs, tick), tuple(faults))


def _add_handover(random, kinds, root, faults):
    """Let the first fault end the leader in the middle of a graph."""
    kinds = [kind for kind in kinds if kind in ("kill", "stop", "all-down")]
    if not kinds:
        return faults
    at = round(root.find_newest(10 + root.period) + random.uniform(0, 4), 2)
    first = basic.Fault(random.choice(kinds), at, random.choice((1, 8, 32)), variant=random.random() < 0.5)
    return (first, *(each for each in faults if each.at > at + 3))


def _draw_start(random, jobs):
    job = random.choice([job for job in jobs if job.pool] or jobs)
    at = round(jobs[0].find_newest(random.randint(40, 80)) + random.uniform(0, 4), 2)
    target = random.choice(("leader", "follower"))
    return basic.Fault("start", at, 0, target, variant=random.random() < 0.25, job=job.name)


def _draw_rerun(random, jobs, faults):
    at = max(30, random.choice([each.at for each in faults] or [60]) - random.uniform(0, 5))
    target = random.choice(("leader", "leader", "follower"))
    return basic.Fault(
        "rerun", round(at, 2), 0, target, variant=random.random() < 0.5, job=random.choice(jobs[:5]).name
    )


def _draw_jobs(random, setup):
    period = random.choice((10, 15, 20, 30))
    offset = random.randrange(period)
    policy = "Leader" if setup == "single" else random.choice(("Leader",) * 6 + ("PreferLeader", "EveryNode"))
    on_missed = random.choice(("skip", "skip", "run-once", "run-all"))
    pools = [Pool(name, random.choice((1, 2, 2, 3)), random.choice((None, None, 3, 8, 40))) for name in ("db", "net")]

    def draw(name, **fields):
        fails, overlap = random.choice(("never",) * 4 + ("first", "waves", "always")), random.random()
        drawn = {
            "period": period,
            "offset": offset,
            "policy": policy,
            "lasts": random.choice((0.0, 0.7, 1.5, 2.5, 4.0, 6.5)),
            "fails": fails,
            "retries": random.choice((0, 1, 2)) if fails != "never" else 0,
            "delay": random.choice((1.0, 2.0, 4.0)),
            "forbid": overlap < 0.15,
            "queue": overlap > 0.88,
            "rerun": setup != "single" and random.random() < 0.25,
            "on_missed": on_missed if random.random() < 0.8 else "skip",
            "alert": True,
            "alert_on_missed": random.random() < 0.6,
            "pool": random.choice((pools[0], pools[0], pools[0], pools[1], None)),
        }
        job = FlowJob(name, **drawn | fields)
        return replace(job, rerun=job.rerun and job.policy != "EveryNode")

    def draw_times(*periods):
        return {"period": (own := random.choice(periods)), "offset": random.randrange(own)}

    jobs = [draw(name) for name in _ROOTS[: random.randint(2, 4)]]
    for name in _CHILDREN[: random.randint(2, 4)]:
        parents = random.sample(jobs[-4:], random.choice((1, 1, 2, 2, min(3, len(jobs)))))
        after = tuple((each.name, random.choice(("success", "success", "success", *WHEN))) for each in parents)
        times = draw_times(10, 15, 20, 30, 60) if random.random() < 0.3 else {"inherits": True}
        jobs.append(draw(name, after=after, policy=policy.removeprefix("Prefer"), **times))
    if random.random() < 0.6:
        jobs.append(draw("solo", pool=pools[0], lasts=random.choice((0.4, 1.2)), **draw_times(4, 5, 6)))
    if random.random() < 0.3:
        jobs.append(draw("local", pool=random.choice(pools), policy="EveryNode", **draw_times(6, 10)))
    return _limit_load(_repair(jobs))


def _limit_load(jobs):
    """Shorten the runs of a pool whose queue would grow without end."""

    def get_factor(pool):
        load = sum(job.lasts * (1 + job.retries) / job.period for job in jobs if job.pool == pool) / pool.limit
        return min(1, (1.1 if (pool.max_wait or 99) < 10 else 0.6) / (load or 1))

    return tuple(replace(job, lasts=round(job.lasts * get_factor(job.pool), 2)) if job.pool else job for job in jobs)


def _repair(jobs):
    """Make a graph valid: drop unknown parents, and give a schedule to each job whose parents do not agree on one."""
    done = {}
    for job in jobs:
        changes = {}
        if isinstance(job, FlowJob):
            changes["after"] = after = tuple(each for each in job.after if each[0] in done)
            times = {(done[name].period, done[name].offset) for name, _ in after}
            changes["inherits"] = job.inherits and len(times) == 1
            if changes["inherits"]:
                changes["period"], changes["offset"] = times.pop()
        done[job.name] = replace(job, **changes)
    return tuple(done.values())


def apply_edit(jobs, edit, name):
    """Return the jobs after an edit of the job ``name``. Its relatives follow."""
    job = next((job for job in jobs if job.name == name), None)
    if not isinstance(job, FlowJob):
        return basic.apply_edit(jobs, "add" if edit in EDITS else edit, name)
    edited = [_edit(each, edit, job, jobs) if isinstance(each, FlowJob) else each for each in jobs]
    return _repair(edited if edit in (*EDITS, "reschedule") else basic.apply_edit(edited, edit, name))


def _edit(job, edit, target, jobs):
    """Return ``job`` after an edit of ``target``."""
    moved = replace(job, offset=(job.offset + job.period // 2) % job.period, inherits=False)
    match edit:
        case "rename":
            after = ((f"{name}-renamed" if name == target.name else name, when) for name, when in job.after)
            return replace(job, after=tuple(after))
        case "reschedule" if not job.inherits and (job.period, job.offset) == (target.period, target.offset):
            return moved
        case "limit" if job.pool and job.pool == target.pool:
            # A smaller pool gets a deadline, so that its queue stays short.
            pool = job.pool
            return replace(job, pool=Pool(pool.name, pool.limit - 1, 5) if pool.limit > 1 else replace(pool, limit=2))
        case _ if job is not target:
            return job
        case "split":
            return moved
        case "pool":
            return replace(job, pool=None if job.pool else next(filter(None, map(get_pool, jobs)), None))
        case "link" if job.after and jobs[0].name not in dict(job.after):
            return replace(job, after=(*job.after, (jobs[0].name, "success")))
        case "unlink":
            return replace(job, after=job.after[1:])
        case "when":
            return replace(job, after=tuple((name, WHEN[WHEN.index(when) - 1]) for name, when in job.after))
    return job
