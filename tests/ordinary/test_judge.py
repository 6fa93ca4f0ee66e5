"""The judge finds each kind of wrong result. The tests falsify the story of a correct run."""

from dataclasses import replace
from functools import cache

import pytest

from tests.daemons import DUE
from tests.fates.flow.plan import Pool
from tests.ordinary.judge import judge
from tests.ordinary.plan import Event, Job, Plan
from tests.ordinary.run import run_pair

POOL = Pool("db", 1)
JOBS = (
    Job("first", 60, 10, lasts=12.3, pool=POOL, rerun=True),
    Job("waiter", 60, 11, pool=POOL),
    Job("child", after=(("first", "success"),)),
    Job("long", 10, 3, lasts=12.3, overlap="Forbid"),
    Job("each", 10, 0, on_missed="run-all"),
    Job("once", 10, 0, on_missed="run-once"),
    Job("plain", 10, 0),
)
"""The daemon is told to stop at second 12.5, and is back at second 46.5."""


@cache
def run_correctly():
    return run_pair(Plan("single", 0, JOBS, Event("restart", 12.5, 24)))


def find(**changes):
    calm, eventful, _ = run_correctly()
    return {(each.kind, each.job, each.at - DUE) for each in judge(calm, replace(eventful, **changes))}


def edit_run(name, second, *edits):
    """Return the runs, with one copy of an occurrence's run for each mapping of changed fields."""
    runs = run_correctly()[1].runs
    (old,) = (run for run in runs if (run.job.name, run.at) == (name, DUE + second))
    return sorted([run for run in runs if run is not old] + [replace(old, **e) for e in edits], key=lambda r: r.start)


def test_a_correct_run_has_no_findings():
    assert not find()


def test_each_miss_needs_a_message():
    messages = [each for each in run_correctly()[1].messages if each.record.key.job != "plain"]
    assert find(messages=messages) == {("loss-untold", "plain", second) for second in (20, 30, 40)}


def test_a_forbid_job_must_really_have_been_running():
    calm = run_correctly()[0]
    shorter = [replace(run, end=run.start + 1) if run.job.name == "long" else run for run in calm.runs]
    assert {each.kind for each in judge(calm, replace(calm, runs=shorter))} == {"loss-untold"}


@pytest.mark.parametrize(
    ("kind", "name", "second", "edits"),
    [
        ("waiting-work-lost", "waiter", 11, []),
        ("run-all-has-a-hole", "each", 30, []),
        ("not-rerun", "first", 10, [{"code": None}]),
        ("interrupted-untold", "plain", 10, [{"code": None}]),
        ("failure-untold", "plain", 10, [{"code": 1}]),
        ("started-twice", "plain", 10, [{}, {}]),
        ("repeated", "plain", 10, [{}, {"attempt": 1}]),
        ("overlap", "long", 53, [{"start": DUE + 4}]),
        ("pool-overfilled", "waiter", 11, [{"start": DUE + 11}]),
        ("parent-ignored", "child", 10, [{"start": DUE + 11}]),
        ("run-all-goes-backwards", "each", 20, [{"start": DUE + 49}]),
        ("run-once-goes-backwards", "once", 40, [{"start": DUE + 51}]),
    ],
)
def test_a_wrong_result_is_found(kind, name, second, edits):
    assert (kind, name, second) in find(runs=edit_run(name, second, *edits))
