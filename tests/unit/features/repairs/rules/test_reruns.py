"""Which occurrences a rerun covers, and the retries of its attempts."""

import pytest

from cronstable.model.account import JobHistory
from cronstable.model.admission import AppliedRule, RuleScope
from cronstable.model.job_rules import JobRules
from cronstable.model.policies import ConcurrencyPolicy, RetryPolicy
from cronstable_daemon.features.repairs.rules.reruns import MAX_RERUNS, list_descendants, list_occurrences
from tests.daemons import DUE, make_job

HOURLY = "0 * * * *"


def cover(now, *children):
    """Return what a rerun of the hourly job ``a`` covers. Each child is a job and the names of its parents."""
    jobs = {job.name: job for job in (make_job("a", HOURLY), *(job for job, _ in children))}
    rules = JobRules({job.name: [AppliedRule("", None, RuleScope(tuple(parents)))] for job, parents in children})
    histories = {name: JobHistory(job, ()) for name, job in jobs.items()}
    found = list_occurrences(histories, list_descendants(jobs, rules, "a"), ("a", DUE), DUE + now)
    return [(name, at - DUE) for name, at in found]


def test_each_occurrence_comes_once_and_after_all_its_parents():
    children = [(make_job(name, HOURLY), parents) for name, parents in (("d", "ac"), ("c", "b"), ("b", "a"))]
    assert cover(9000, *children) == [("a", 0), ("b", 0), ("c", 0), ("d", 0)]


@pytest.mark.parametrize(
    ("schedule", "keys", "now", "times"),
    [
        ("*/20 * * * *", {}, 9000, [0, 1200, 2400]),
        ("*/20 * * * *", {}, 1200, [0, 1200]),
        ("*/20 * * * *", {"concurrency_policy": ConcurrencyPolicy.FORBID}, 9000, [2400]),
        ("*/20 * * * *", {"enabled": False}, 9000, []),
        ("30 * * * *", {"concurrency_policy": ConcurrencyPolicy.FORBID}, 60, []),
    ],
)
def test_a_child_with_its_own_schedule_is_covered_until_the_parent_is_due_again(schedule, keys, now, times):
    assert cover(now, (make_job("b", schedule, **keys), "a"))[1:] == [("b", at) for at in times]


def test_the_search_ends_soon_after_the_limit():
    children = [(make_job(name, "* * * * * * *"), "a") for name in "bcd"]
    assert MAX_RERUNS < len(cover(9000, *children)) <= 2 * MAX_RERUNS


@pytest.mark.parametrize("maximum", [0, 1, 3])
@pytest.mark.parametrize("last", range(7))
def test_a_rerun_has_a_new_number_and_all_retries_with_their_delays(maximum, last):
    policy = RetryPolicy(maximum)
    first = policy.begin_round(last)
    assert last < first <= last + maximum + 2
    assert [policy.allows(first + n) for n in range(1, maximum + 2)] == [True] * maximum + [False]
    assert [policy.compute_delay(first + n) for n in range(1, maximum + 1)] == [1, 2, 4][:maximum]
