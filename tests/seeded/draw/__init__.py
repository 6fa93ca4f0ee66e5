"""Draws the plan of a seed: a set-up, then jobs for it, then events for both."""

from dataclasses import replace
from random import Random
from typing import NamedTuple

from tests.expiry import EXPIRIES
from tests.seeded.draw import actions, faults, jobs
from tests.seeded.plan import SECOND_NIGHT, SETUPS, Plan

JOBS = {
    "frequent": jobs.draw_frequent,
    "graph": jobs.draw_graph,
    "minute": jobs.draw_minute,
    "rare": jobs.draw_rare,
    "once": jobs.draw_once,
    "instant": jobs.draw_instant,
    "billing": jobs.draw_billing,
}
EVENTS = {
    "faults": faults.draw_faults,
    "night-faults": faults.draw_night_faults,
    "mishap": faults.draw_mishap,
    "orderly": actions.draw_orderly,
    "rollout": actions.draw_rollout,
    "repairs": actions.draw_repairs,
}


class Mix(NamedTuple):
    """Keys of ``JOBS`` and ``EVENTS``, and the set-ups that take turns."""

    jobs: str
    events: str
    setups: str


_GOSSIP = "gossip gossip-shared gossip-local"
MIXES = (
    Mix("graph", "faults", "single"),
    Mix("minute", "orderly", "both"),
    Mix("frequent", "faults", "log"),
    Mix("billing", "repairs", "both log both"),
    Mix("once", "mishap", _GOSSIP),
    Mix("rare", "night-faults", "both"),
    Mix("frequent", "faults", "single"),
    Mix("frequent", "faults", "both"),
    Mix("minute", "orderly", "single"),
    Mix("graph", "faults", "log"),
    Mix("frequent", "faults", "single"),
    Mix("frequent", "faults", "no-claims"),
    Mix("instant", "rollout", _GOSSIP),
    Mix("minute", "orderly", "log"),
    Mix("frequent", "faults", "single"),
    Mix("rare", "orderly", "both single log both"),
    Mix("graph", "faults", "both"),
    Mix("frequent", "faults", "local-stores"),
    Mix("billing", "repairs", "no-claims single both"),
    Mix("frequent", "faults", "single"),
    Mix("frequent", "faults", "both"),
    Mix("once", "mishap", "gossip-local gossip gossip-shared"),
    Mix("rare", "night-faults", "no-claims log single local-stores both"),
    Mix("minute", "orderly", "single both log"),
    Mix("frequent", "faults", "log"),
)
"""Seeds take these in turn. The number shares no factor with the moduli by which a seed decides other things."""


def get_mix(seed):
    return MIXES[seed % len(MIXES)]


def draw_plan(seed, kinds=None, mix=None):
    """Return the plan of a seed. ``kinds`` limits the events of "faults", and ``mix`` replaces the seed's own."""
    random, mix = Random(seed), mix or get_mix(seed)
    setups = mix.setups.split()
    plan = _draw_setup(random, setups[seed // len(MIXES) % len(setups)], seed)
    plan = JOBS[mix.jobs](random, plan)
    plan = faults.draw_faults(random, plan, kinds) if mix.events == "faults" else EVENTS[mix.events](random, plan)
    if plan.last is None:
        return plan
    return replace(plan, expiry=random.choice((*EXPIRIES, "undated")))


def draw_window(plan):
    """Return a seed's plan with a maintenance window, or None if it can have none. The rest of the plan is the same."""
    if plan.setup not in ("single", "both", "no-claims") or plan.has_event("repair"):
        return None
    random = Random(f"window/{plan.seed}")
    if plan.last is None:
        start = random.randrange(5, 30)
        return replace(plan, maintenance=[start, start + random.randrange(5, 30)])
    if plan.jobs[0].extra != SECOND_NIGHT:
        return None
    # It begins before the first night, or among its retries, children and pooled runs.
    start = random.choice((2, 2, plan.jobs[0].offset + random.randrange(1, 9)))
    return replace(plan, maintenance=[start, random.randrange(140, 170)])


def _draw_setup(random, setup, seed):
    if SETUPS[setup].election == "gossip":
        return Plan(setup, seed, "abc", (), (), spread=random.random() < 0.5)
    return Plan(setup, seed, random.choice(("ab", "ab", "abc")) if SETUPS[setup].election else "a", (), ())
