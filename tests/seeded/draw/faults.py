"""Each ``draw_`` function adds faults to a plan, with the deployments and commands that happen between them."""

import math
from dataclasses import replace

from tests.seeded.draw.jobs import MISHAP
from tests.seeded.edits import FLOW_EDITS, PLAIN_EDITS
from tests.seeded.plan import DEPLOYMENTS, HOUR, YEAR, Event, Job

_ANYWHERE = ("kill", "stop", "freeze", "all-down", "receiver", "clock", "boot-clock", "pause", *DEPLOYMENTS)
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
MANUAL = ("start", "rerun")
"""What only a graph of jobs gets."""
ON_REQUEST = "store-clock"
"""The store and all nodes share one wrong clock. It is drawn only if it is named."""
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
BURST = 24


def draw_faults(random, plan, kinds=None):
    """Draw up to six faults that may overlap, for endless jobs. ``kinds`` limits them."""
    possible = (*KINDS[plan.setup], *MANUAL, *[ON_REQUEST] * (bool(kinds) and plan.election == "claims"))
    allowed = [kind for kind in possible if kinds is None or kind in kinds]
    others = [kind for kind in allowed if kind not in (*_COMMANDS, *MANUAL)]
    plan = replace(plan, events=_draw_series(random, others, plan.jobs) if others else ())
    plan = (_aim_at_graph if plan.jobs[0].flow else _add_plots)(random, plan, allowed)
    commands = [kind for kind in allowed if kind in ("pause", *_COMMANDS)]
    more = _draw_commands(random, commands, plan) if plan.election and commands and plan.seed % 2 else ()
    return replace(plan, events=tuple(map(_pace, (*more, *plan.events))))


def _draw_series(random, allowed, jobs):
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


def _draw_fault(random, kind, at, jobs, lengths=(1, 3, 3, 8, 8, 14, 14, 32, 50)):
    length = random.choice(lengths) * random.uniform(0.8, 1.2)
    targets = ("leader", "leader", "leader", "follower")
    if kind.startswith(("log-", "state-")) or kind == "cut-off":
        targets = ("leader", "leader", "all", "all", "follower")
    elif kind in ("boot-clock", "rolling", "reload"):
        targets = ("leader", "follower", "follower")
    fault = Event(kind, round(at, 2), round(length, 2), random.choice(targets), variant=random.random() < 0.5)
    if kind in ("kill", "stop", "freeze", "cut-off", "log-outage", "state-outage", "all-down"):
        fault = replace(fault, cue=random.choice((None, "failing", "failed", "append")))
    if kind in ("clock", "boot-clock", "store-clock"):
        fault = replace(fault, amount=random.choice((2, 7, 25, HOUR, HOUR, YEAR)) * random.choice((1, 1, -1)))
    if kind in ("pause", "cancel", *DEPLOYMENTS):
        catching_up = [job for job in jobs if job.on_missed != "skip" or job.retries]
        fault = replace(fault, job=random.choice([*jobs, *catching_up]).name)
    if kind in DEPLOYMENTS:
        fault = replace(fault, edit=random.choice(PLAIN_EDITS + FLOW_EDITS * jobs[0].flow))
    return fault


def _pace(event):
    """Divide the length of a deployment among its steps. An edit that takes a job away, and some others, are undone."""
    length = event.length
    steps = {"reload": (0, length / 10), "rolling": (min(length / 4, 3), 4), "redeploy": (length * 0.7, 0)}
    if event.kind not in steps:
        return event
    down, gap = steps[event.kind]
    undo = 8 + length / 2 if event.edit in ("disable", "remove") or event.variant else 0
    return replace(event, length=round(down, 4), gap=round(gap, 4), undo=round(undo, 4))


def _draw_commands(random, kinds, plan):
    """Yield commands that an operator gives through any node, shortly before or during other faults."""
    jobs = plan.jobs
    for near in random.choices([each.at for each in plan.events] or [20], k=3):
        event = _draw_fault(random, random.choice(kinds), max(8, near + random.uniform(-8, 4)), jobs)
        job = random.choice((jobs[0].name, event.job)) if event.job else ""
        if event.kind == "cancel":
            job = max(jobs, key=lambda each: each.lasts / each.period).name
        yield replace(event, target=random.choice(("leader", "follower")), job=job)


def _add_plots(random, plan, allowed):
    """Add what chance alone draws too rarely."""
    seed, jobs, faults = plan.seed, plan.jobs, plan.events
    plots = [plot for plot in _draw_plots(random) if all(fault.kind in allowed for fault in plot[1:])]
    restarts = [kind for kind in allowed if kind in ("kill", "stop")]
    if plots and seed % 3 == 2:
        job, *opening = plots[seed // 3 % len(plots)]
        since = max(fault.at + fault.length for fault in opening) - random.choice((0, 0, 10))
        jobs, faults = (*jobs, job), (*opening, *(fault for fault in faults if fault.at > since))
    elif plan.renames and restarts:
        # A restart while a retry waits. The job is rare, so no newer occurrence ends the sequence.
        at = random.randrange(12, 40)
        job = Job("plot", 300, at, fails=random.choice(("always", "first")), lasts=0.5, retries=1, delay=8.0)
        restart = Event(random.choice(restarts), round(at + random.uniform(1, 7), 2), random.choice((1, 3, 14)))
        jobs, faults = (*jobs, job), (restart, *faults)
    if seed % 11 == 8:
        # Enough jobs at one time that a daemon postpones their ends and stores their rows in batches.
        offset = int(faults[0].at if faults else 0) % 60
        jobs += tuple(Job(f"burst{n}", 60, offset, fails="never" if n % 8 else "always") for n in range(BURST))
    return replace(plan, jobs=jobs, events=faults)


def _draw_plots(random):
    """Return openings. Each is a job and the faults that aim at it."""
    at, short, long = (round(random.uniform(*limits), 2) for limits in ((12, 22), (4, 9), (26, 40)))
    failing = Job("plot", 10, random.randrange(10), fails="always", lasts=0.5, retries=1, delay=8.0, alert=True)
    nightly = Job("plot", 120, int(at) + 2, on_missed="run-once")
    frequent = Job("plot", 3, on_missed="run-all")
    kill = Event("kill", at + 1, short, cue="failed", variant=True)
    fast_boot = Event("boot-clock", at, short, "follower", amount=HOUR, variant=True)
    return (
        (failing, Event("cut-off", at, short + 11, cue="failing")),
        (frequent, fast_boot, Event("stop", at + short, short)),
        (failing, Event("receiver", at, short + 8), kill),
        (nightly, Event("log-outage", at, long, "all")),
        (frequent, Event("rolling", at, short, "follower", job="plot", edit="rename")),
        (failing, Event("state-outage", at, short + 8), kill),
        (frequent, Event("redeploy", at, short, job="plot", edit="disable")),
        (frequent, Event("rollback", at, short, variant=random.random() < 0.5)),
    )


def _aim_at_graph(random, plan, allowed):
    """Add a handover in the middle of a graph, starts by hand, or reruns."""
    seed, root, events = plan.seed, plan.jobs[0], plan.events

    def command(kind, at, jobs, targets, chance):
        target, variant = random.choice(targets), random.random() < chance
        return Event(kind, round(at, 2), 0, target, variant=variant, job=random.choice(jobs).name)

    if seed % 3 == 2 and (ends := [kind for kind in allowed if kind in ("kill", "stop", "all-down")]):
        at = round(root.find_newest(10 + root.period) + random.uniform(0, 4), 2)
        first = Event(random.choice(ends), at, random.choice((1, 8, 32)), variant=random.random() < 0.5)
        events = (first, *(each for each in events if each.at > at + 3))
    if "start" in allowed and seed % 4 < 2:
        pooled = [job for job in plan.jobs if job.pool] or [root]
        times = [root.find_newest(random.randint(40, 80)) + random.uniform(0, 4) for _ in range(5)]
        events = (*(command("start", at, pooled, ("leader", "follower"), 0.25) for at in times), *events)
    if "rerun" in allowed and seed % 4 == 3:
        times = [max(30, at - random.uniform(0, 5)) for at in random.choices([e.at for e in events] or [60], k=3)]
        jobs = [job for job in plan.jobs[:5] if job.flow]
        events = (*(command("rerun", at, jobs, ("leader", "leader", "follower"), 0.5) for at in times), *events)
    return replace(plan, events=events)


def draw_night_faults(random, plan):
    """Draw one fault before, during or after the first runs of rare jobs. One seed in three has one or two more."""
    kinds = [kind for kind in KINDS[plan.setup] if kind != "large"]
    lasting = [kind for kind in ("kill", "kill", "freeze", "state-outage", "cut-off", "all-down") if kind in kinds]

    def draw(kind, at):
        fault = replace(_draw_fault(random, kind, at, plan.jobs, (3, 10, 25, 40, 65)), cue=None)
        if "clock" in kind:
            return replace(fault, amount=random.choice((7, 25, HOUR)) * random.choice((1, -1)), variant=False)
        return _pace(replace(fault, edit=fault.edit and "command"))

    at = plan.jobs[0].offset + random.uniform(*random.choice(((-3, -0.2), (0.2, 9.5), (0.2, 9.5), (10.5, 13))))
    events = [draw(random.choice(random.choice((kinds, lasting, lasting))), at)]
    for _ in range(random.randint(1, 2) * (plan.seed % 3 == 2)):
        events.append(draw(random.choice(kinds), at + random.uniform(0, 25)))
    return replace(plan, events=tuple(events), renames=plan.setup == "both" and random.random() < 0.2)


def draw_mishap(random, plan):
    """Draw one kill, freeze, restart or edit in a gossip cluster."""
    at, target = round(MISHAP + random.choice((0.002, 0.5, 0.9, 0.99)) - 0.3, 3), random.choice("aaabc")
    away, down = random.choice((0.5, 3, 14, 30, 90)), random.choice((0.3, 2, 12))
    rollout = {"target": "".join(random.sample(plan.machines, 3)), "edit": "add", "gap": random.choice((0.5, 2, 20))}
    events = (
        *(Event(kind, at, length, target) for length in (math.inf, away) for kind in ("kill", "freeze")),
        Event("stop", at, down, target),
        Event("rolling", at, down, **rollout),
        Event("reload", at, 0, **rollout),
    )
    return replace(plan, events=(events[plan.seed % len(events)],))
