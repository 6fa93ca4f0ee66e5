"""concurrencyPolicy, by table."""

import pytest

from cronstable.model.policies import ConcurrencyPolicy
from cronstable.model.runs import LiveRun, RunKey
from cronstable_daemon.engine.runs.rules.overlap import (
    Enqueue,
    QueueFull,
    Replace,
    SkipOverlap,
    StartAlongside,
    decide_overlap,
)

OLD = LiveRun(RunKey("old", "j", 60), 10, 60.0)
NEW = LiveRun(RunKey("new", "j", 120), 11, 120.0)


@pytest.mark.parametrize("policy", list(ConcurrencyPolicy))
def test_a_job_with_no_living_run_starts_under_every_policy(policy: ConcurrencyPolicy) -> None:
    assert decide_overlap(policy, []) == StartAlongside()


def test_allow_starts_beside_others() -> None:
    assert decide_overlap(ConcurrencyPolicy.ALLOW, [OLD, NEW]) == StartAlongside()


def test_forbid_skips_and_names_the_run_in_the_way() -> None:
    assert decide_overlap(ConcurrencyPolicy.FORBID, [OLD]) == SkipOverlap(
        "concurrencyPolicy=Forbid and run old is still running"
    )


def test_replace_cancels_the_active_runs() -> None:
    assert decide_overlap(ConcurrencyPolicy.REPLACE, [OLD, NEW]) == Replace()


def test_queue_waits_behind_the_newest_and_only_one_waits() -> None:
    assert decide_overlap(ConcurrencyPolicy.QUEUE, [OLD]) == Enqueue(OLD)
    assert decide_overlap(ConcurrencyPolicy.QUEUE, [OLD, NEW], waiting=NEW) == QueueFull(NEW)
