"""Each judge can fail. The tests falsify the evidence of a correct run."""

from dataclasses import replace
from functools import cache, partial

import pytest

from tests.daemons import DUE
from tests.seeded.edits import link
from tests.seeded.judges import JUDGES
from tests.seeded.plan import SECOND_NIGHT, Event, Job, Plan, Pool
from tests.seeded.run import run_plan

POOL = Pool("db", 1)
Minute = partial(Job, until=59, flow=True, alert=True, alert_on_missed=True, alert_repeats=True)
MINUTE = link(
    (
        Minute("first", 60, 10, lasts=12.3, pool=POOL, rerun=True),
        Minute("waiter", 60, 11, pool=POOL),
        Minute("child", 60, inherits=True, after=(("first", "success"),)),
        Minute("long", 10, 3, lasts=12.3, overlap="Forbid"),
        Minute("each", 10, on_missed="run-all"),
        Minute("once", 10, on_missed="run-once"),
        Minute("plain", 10),
    )
)
GRAPH = tuple(replace(job, until=None, alert_repeats=False) for job in MINUTE[:3])
PAY = Job("pay", 60, 0, 0, retries=1, delay=20.0, fails="first")
RESTART = Plan("single", 0, "a", MINUTE, (Event("redeploy", 12.2, 24),), last=59)
"""The daemon is told to stop at second 12.5, and is back at second 46.5."""
CHECKED = (Minute("locked", 60, has_slot=True, overlap="Forbid"), Minute("held", 60, gated=True))
PLANS = {
    "promises": Plan("single", 0, "a", (Minute("plain", 10),), (Event("freeze", 5, 30),), last=59),
    "outages": Plan("both", 0, "a", CHECKED, (Event("state-outage", 2, 30),), last=59),
    "orderly": RESTART,
    "audit": RESTART,
    "flow": Plan("single", 0, "a", GRAPH, ()),
    "nights": Plan("single", 0, "a", (Minute("export", 60, 30, extra=SECOND_NIGHT),), (), last=SECOND_NIGHT),
    "gossip": Plan("gossip", 0, "abc", (Job("single", 60, 10, 10), Job("often", 5, 10, 20)), (), last=20),
    "repairs": Plan("single", 0, "a", (PAY,), (Event("repair", 5, 0, job="pay", edit="rerun"),), last=10),
}


@cache
def run_correctly(plan):
    evidence, findings = run_plan(plan)
    assert findings == []
    return evidence


def find(judge, **changes):
    """Return the kinds of one judge's findings in changed evidence."""
    (judge,) = (each for each in JUDGES if each.name == judge)
    return {each.kind for each in judge.find(replace(run_correctly(PLANS[judge.name]), **changes))}


def test_each_miss_needs_a_message():
    rows = run_correctly(RESTART).shown
    unexcused = [
        replace(row, record=replace(row.record, skip_cause=None)) if row.job == "once" else row for row in rows
    ]
    assert find("orderly", shown=unexcused) == {"loss-unreported"}


@pytest.mark.parametrize(
    ("judge", "kind", "name", "second", "copies"),
    [
        ("orderly", "waiting-work-lost", "waiter", 11, []),
        ("orderly", "run-all-has-a-hole", "each", 30, []),
        ("orderly", "restart-not-caught-up", "plain", 40, []),
        ("orderly", "restart-not-caught-up", "long", 43, []),
        ("orderly", "not-rerun", "first", 10, [{"code": None}]),
        ("orderly", "failure-unreported", "plain", 10, [{"code": 1}]),
        ("orderly", "started-twice", "plain", 10, [{}, {}]),
        ("orderly", "repeated", "plain", 10, [{}, {"attempt": 1}]),
        ("orderly", "overlap", "long", 43, [{"start": DUE + 4}]),
        ("orderly", "pool-overfilled", "waiter", 11, [{"start": DUE + 11}]),
        ("orderly", "parent-ignored", "child", 10, [{"start": DUE + 11}]),
        ("orderly", "run-all-goes-backwards", "each", 20, [{"start": DUE + 49}]),
        ("orderly", "audit-says-done", "plain", 10, []),
        ("audit", "audit-says-done", "plain", 10, [{"code": 1}]),
        ("flow", "pool-exceeded", "waiter", 11, [{"start": DUE + 11}]),
        ("flow", "child-too-early", "child", 10, [{"start": DUE + 11}]),
        ("flow", "idle-wait", "first", 10, [{"end": DUE + 12}]),
        ("nights", "second-night", "export", SECOND_NIGHT, []),
        ("outages", "started-without-lock", "locked", 0, [{"start": DUE + 3}]),
        ("outages", "hold-unchecked", "held", 0, [{"start": DUE + 25}]),
        ("promises", "freeze-not-caught-up", "plain", 30, []),
        ("promises", "started-too-late", "plain", 0, [{}, {"at": DUE + 10, "start": DUE + 35, "catch_up": True}]),
        ("gossip", "loss-unreported", "single", 10, []),
        ("gossip", "lost-in-rollout", "often", 15, []),
        ("gossip", "started-twice", "often", 15, [{}, {}]),
        ("repairs", "succeeded-twice", "pay", 0, [{}, {}]),
        ("repairs", "never-done", "pay", 0, []),
    ],
)
def test_a_wrong_run_is_found(judge, kind, name, second, copies):
    """The last run of an occurrence is replaced by one copy for each mapping of changed fields."""
    runs = run_correctly(PLANS[judge]).runs
    *_, old = (run for run in runs if (run.job.name, run.at) == (name, DUE + second))
    runs = [run for run in runs if run is not old] + [replace(old, **each) for each in copies]
    assert kind in find(judge, runs=sorted(runs, key=lambda run: run.start))
