"""Each function adds jobs to a plan, and the settings that go with them."""

from dataclasses import replace
from functools import partial

from tests.seeded.edits import link
from tests.seeded.plan import SECOND_NIGHT, WHEN, Job, Pool

MISHAP = 20
"""The second around which the jobs of ``draw_once`` are due."""
ROLLOUT = 10
"""A second at which the jobs of ``draw_instant`` have begun."""

Watched = partial(Job, alert=True, alert_on_missed=True)


def draw_frequent(random, plan):
    """Draw endless jobs that do not wait for each other."""
    is_alone = plan.election is None

    def draw(name, periods, **fields):
        period = random.choice(periods)
        policy = "Leader" if is_alone else random.choice(("Leader",) * 5 + ("PreferLeader", "EveryNode"))
        return Job(name, period, random.randrange(period), **{"policy": policy, **fields})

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
        draw("long", (5, 10), lasts=random.choice((4.5, 12.5)), overlap=random.choice(("Allow", "Forbid"))),
        draw("gated", (5,), gated=True, policy="Leader"),
    ]
    # A frequent `Leader` job shows when the cluster starts nothing. Without one, the log is quiet for long.
    tick = draw("tick", (1, 2, 2, 2, 3, 20), policy="Leader")
    renames = plan.setup in ("single", "both") and random.random() < 0.25
    return replace(plan, jobs=(tick, *random.sample(others, random.randint(4, 6))), renames=renames)


def draw_graph(random, plan):
    """Draw endless jobs with pools and parents."""
    period, is_alone = random.choice((10, 15, 20, 30)), plan.election is None
    offset = random.randrange(period)
    policy = "Leader" if is_alone else random.choice(("Leader",) * 6 + ("PreferLeader", "EveryNode"))
    on_missed = random.choice(("skip", "skip", "run-once", "run-all"))
    pools = [Pool(name, random.choice((1, 2, 2, 3)), random.choice((None, None, 3, 8, 40))) for name in ("db", "net")]

    def draw(name, **fields):
        fails = random.choice(("never",) * 4 + ("first", "waves", "always"))
        drawn = {
            "period": period,
            "offset": offset,
            "policy": policy,
            "lasts": random.choice((0.0, 0.7, 1.5, 2.5, 4.0, 6.5)),
            "fails": fails,
            "retries": random.choice((0, 1, 2)) if fails != "never" else 0,
            "delay": random.choice((1.0, 2.0, 4.0)),
            "overlap": random.choices(("Allow", "Forbid", "Queue"), (73, 15, 12))[0],
            "rerun": not is_alone and random.random() < 0.25,
            "on_missed": on_missed if random.random() < 0.8 else "skip",
            "alert_on_missed": random.random() < 0.6,
            "pool": random.choice((pools[0], pools[0], pools[0], pools[1], None)),
        }
        job = Job(name, flow=True, alert=True, **drawn | fields)
        return replace(job, rerun=job.rerun and job.policy != "EveryNode")

    def draw_times(*periods):
        return {"period": (own := random.choice(periods)), "offset": random.randrange(own)}

    jobs = [draw(name) for name in ("orders", "users", "stock", "prices")[: random.randint(2, 4)]]
    for name in ("report", "cleanup", "digest", "archive")[: random.randint(2, 4)]:
        parents = random.sample(jobs[-4:], random.choice((1, 1, 2, 2, min(3, len(jobs)))))
        after = tuple((each.name, random.choice(("success", "success", "success", *WHEN))) for each in parents)
        times = draw_times(10, 15, 20, 30, 60) if random.random() < 0.3 else {"inherits": True}
        jobs.append(draw(name, after=after, policy=policy.removeprefix("Prefer"), **times))
    if random.random() < 0.6:
        jobs.append(draw("solo", pool=pools[0], lasts=random.choice((0.4, 1.2)), **draw_times(4, 5, 6)))
    if random.random() < 0.3:
        jobs.append(draw("local", pool=random.choice(pools), policy="EveryNode", **draw_times(6, 10)))
    return replace(plan, jobs=(*_limit_load(link(jobs)), Job("tick", random.choice((2, 3, 20)))))


def _limit_load(jobs):
    """Shorten the runs of a pool whose queue would grow without end."""

    def get_factor(pool):
        load = sum(job.lasts * (1 + job.retries) / job.period for job in jobs if job.pool == pool) / pool.limit
        return min(1, (1.1 if (pool.max_wait or 99) < 10 else 0.6) / (load or 1))

    return tuple(replace(job, lasts=round(job.lasts * get_factor(job.pool), 2)) if job.pool else job for job in jobs)


def draw_minute(random, plan):
    """Draw jobs with pools, parents and calendars that are due for one minute, so that all work can end."""
    pool = Pool("db", random.choice((1, 1, 2)), random.choice((None, None, None, 15)))

    def draw(name, periods, lengths, **more):
        period, first_failure = random.choice(periods), random.randrange(50)
        return Watched(
            name,
            period or 60,
            offset=random.randrange(min(period, 30)) if period else 0,
            until=59,
            inherits=not period,
            interval=bool(period) and random.random() < 0.3,
            calendars=("closed",) if random.random() < 0.15 else (),
            lasts=random.choice(lengths),
            failing=(first_failure, first_failure + 9) if random.random() < 0.25 else (),
            overlap=random.choice(("Allow", "Allow", "Forbid", "Forbid", "Queue", "Queue", "Replace")),
            on_missed=random.choice(("skip", "run-once", "run-all")),
            rerun=random.random() < 0.4,
            flow=True,
            pool=pool if random.random() < 0.45 else None,
            **more,
        )

    def follow(*parents):
        return tuple((name, random.choice(("success", *WHEN))) for name in parents)

    jobs = [draw("orders", (10, 15, 20, 60), (0.3, 3.3, 7.3, 12.3)), draw("users", (6, 10, 15), (0.3, 2.3, 7.3))]
    parents = random.sample(("orders", "users"), random.randint(1, 2))
    others = [
        draw("report", (None,), (0.3, 2.3), after=follow("orders")),
        draw("digest", (12, 20, 30), (0.3, 2.3), after=follow(*parents)),
        draw("backup", (20, 60), (9.3, 16.3)),
        draw("sync", (5, 7), (0.3, 1.3)),
        Watched(
            "gated", 5, random.randrange(5), 59, lasts=0.3, failing=(random.randrange(30), 59), gated=True, flow=True
        ),
    ]
    jobs += random.sample(others, random.randint(2, 3))
    if any(job.name == "report" for job in jobs) and random.random() < 0.4:
        jobs.append(draw("cleanup", (None, None, 20), (0.3,), after=follow("report")))
    plan = replace(plan, jobs=link(jobs), last=59)
    return plan if random.random() < 0.5 else replace(plan, ttl=15, window=10, history=random.choice((2, 3, 10_000)))


def draw_rare(random, plan):
    return add_rare_jobs(plan, random.randrange(12, 26))


def add_rare_jobs(plan, first):
    """Add the jobs of the production guide, with its lease. They are due at ``first`` and on the second night."""
    night = partial(Watched, period=60, offset=first, until=59, extra=SECOND_NIGHT, flow=True)
    with_slots = (
        night("export", lasts=10, has_slot=True, overlap="Forbid", on_missed="run-once"),
        night("replacing", lasts=10, has_slot=True, overlap="Replace"),
        night("restartable", lasts=8, has_slot=True, overlap="Forbid", rerun=True),
    )
    waiting = (
        night("chain-1", lasts=3, on_missed="run-all"),
        night("chain-2", lasts=3, on_missed="run-all", inherits=True, after=(("chain-1", "success"),)),
        night("chain-3", lasts=3, inherits=True, after=(("chain-2", "success"),)),
        night("pool-1", lasts=5, pool=Pool("single", 1)),
        night("pool-2", lasts=5, pool=Pool("single", 1)),
    )
    others = (
        night("plain", lasts=8),
        night("flaky", lasts=2, fails="first", retries=2, delay=6.0),
        night("alone", lasts=12, overlap="Forbid"),
        night("in-line", lasts=8, overlap="Queue"),
        night("guarded", lasts=8, gated=True),
        night("repeatable", lasts=8, rerun=True),
        night("everywhere", lasts=8, policy="EveryNode"),
    )
    jobs = with_slots * (plan.state is not None) + waiting * (plan.election != "lease") + others
    return replace(plan, jobs=jobs, last=SECOND_NIGHT + 28, ttl=15, window=None)


def draw_once(random, plan):
    """Draw one frequent job, and others that are each due once."""
    jobs = [Watched("often", 3, MISHAP - 12, MISHAP + 138, lasts=0.03)]
    for second in (MISHAP + each for each in (-12, -4, -2, -1, 0, 1, 2, 3, 5, 8, 13, 21, 34, 55)):
        drawn = {"fails": "first", "retries": 1, "delay": 15.0} if random.random() < 0.3 else {}
        drawn |= {"on_missed": random.choice(("skip", "run-once", "run-all"))}
        drawn |= {"overlap": random.choice(("Allow", "Forbid")), "lasts": random.choice((0.03, 0.03, 3, 25))}
        jobs.append(Watched(f"at{second}", 60, second, second, interval=True, **drawn))
    return replace(plan, jobs=tuple(jobs), last=MISHAP + 148, interval=random.choice((30, 30, 5)))


def draw_instant(random, plan):
    """Draw jobs of both elected policies that are due each second and take no time."""
    first, last = ROLLOUT - 3, ROLLOUT + 35
    jobs = (
        Watched(f"{policy}{n}", 1, first, last, policy=policy, on_missed=random.choice(("skip", "run-once")))
        for policy in ("Leader", "PreferLeader")
        for n in range(3)
    )
    return replace(plan, jobs=tuple(jobs), last=last, prepare=random.choice((0, 0.05)))


def draw_billing(random, plan):
    """Draw a job that is due once and is retried until it is mended, with a child for each end."""
    delay, overlap = random.choice((2, 8, 20)), random.choice(("Allow", "Allow", "Forbid", "Queue"))
    *lengths, lasts = random.choices((0.2, 3, 12), k=6)
    pay = Job("pay", 60, 0, 0, overlap=overlap, retries=20, delay=delay, has_customer=True, fails="always")
    pay = replace(pay, lasts=lasts, lengths=tuple(lengths), mended=round(random.uniform(0.5, 2 * delay), 2))
    children = (
        Job(name, 60, 0, 0, inherits=True, after=(("pay", when),), lasts=1)
        for name, when in (("receipt", "success"), ("undo", "failure"))
    )
    return replace(plan, jobs=(pay, *(() if plan.election == "lease" else children)), last=128)
