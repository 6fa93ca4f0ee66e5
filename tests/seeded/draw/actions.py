"""Each function adds to a plan what people do on a healthy system."""

import math
from dataclasses import replace

from tests.seeded.actor import REPAIRS
from tests.seeded.draw.jobs import ROLLOUT
from tests.seeded.edits import CALENDAR_EDITS, link
from tests.seeded.plan import Event

EDITS = (*CALENDAR_EDITS, "move", "move", "rename", "remove", "command", "pool")


def draw_orderly(random, plan):
    """Draw one orderly event, or in some seeds none. Only the jobs that its judge understands stay in the plan."""
    # Without a store, `onlyIfLastSucceeded` is about the runs of one daemon.
    jobs = (job for job in plan.jobs if not (job.retries or job.policy != "Leader" or (job.gated and not plan.state)))
    jobs = link(replace(job, alert_repeats=True) for job in jobs)
    plan = replace(plan, jobs=jobs, machines=plan.machines[:2], grace=random.choice((None, 1, 3, 8)))
    kinds = ("restart", "restart", "rolling", "rolling", "rolling", "reload", "pause-jobs", "new-name", "none")
    kind = random.choice(kinds + ("drain",) * bool(plan.election))
    at = round(random.randrange(10, 32) + random.choice((0.15, 0.5, 0.9)) - 0.3, 2)
    length = random.choice((1, 4, 12, 24) if kind in ("restart", "new-name") else (1, 4, 9))
    event = Event(kind, at, length, random.choice(("leader", "follower")))
    match kind:
        case "none":
            return plan
        case "restart":
            event = replace(event, kind="redeploy")
        case "new-name":
            plan = replace(plan, renames=True)
            event = replace(event, kind="rolling" if length < 10 else "redeploy", gap=2)
        case "rolling":
            event = replace(event, gap=2, **_draw_edit(random, jobs))
        case "reload":
            event = replace(event, gap=length / 4, **_draw_edit(random, jobs))
        case "pause-jobs":
            event = replace(event, job=random.choice(("", random.choice(jobs).name)))
        case "drain":
            event = replace(event, target="leader")
    return replace(plan, events=(event,))


def _draw_edit(random, jobs):
    # An extension would replace the second night of a rare job.
    edit = random.choice([each for each in EDITS if each != "extend" or jobs[0].extra is None])
    parents = {name for job in jobs for name, _ in job.after}
    fits = [job for job in jobs if (job.name not in parents if edit == "remove" else not job.inherits)]
    return {"edit": edit, "job": random.choice(fits + [job for job in fits if job.name in parents]).name}


def draw_rollout(random, plan):
    """Add a job to a gossip cluster by reloads or restarts, in any order and at any pace."""
    is_restart, order = plan.seed % 2, "".join(random.sample(plan.machines, 3))
    at = round(ROLLOUT + random.choice((0, 0.002, 0.02, 0.5, 0.99)) - 0.3, 3)
    down, gap = random.choice((0, 0.3, 2, 6)), random.choice((0, 0.01, 1, 3, 4.99, 5, 8)) + is_restart
    return replace(plan, events=(Event("rolling" if is_restart else "reload", at, down, order, edit="add", gap=gap),))


def draw_repairs(random, plan):
    """Send repairs to any node at any moment around a retry and a handover. Some seeds give the work up first."""
    pay, machines = plan.jobs[0], plan.machines
    kinds = [kind for kind in REPAIRS if "child" not in kind or len(plan.jobs) > 1]
    first = max(0, pay.mended + random.uniform(-2, pay.delay))
    steps = [(random.choice(kinds), first + later) for later in (0, random.uniform(0, 25))[: random.randint(1, 2)]]
    if plan.seed % 4 == 0:
        steps = [("cancel", pay.mended - 0.4), ("dismiss", pay.mended + 4), *((kind, at + 10) for kind, at in steps)]
    events = [Event("repair", round(at, 2), 0, random.choice(machines), job=pay.name, edit=kind) for kind, at in steps]
    at = round(max(0, first + random.uniform(-6, 8)), 2)
    handovers = [None, Event("stop", at, 0)]
    if plan.election:
        handovers += [Event("stop", at, 0, target) for target in ("leader", events[0].target)]
        handovers += [Event(kind, at, math.inf) for kind in ("drain", "kill")]
    return replace(plan, events=tuple(filter(None, (*events, random.choice(handovers)))))
