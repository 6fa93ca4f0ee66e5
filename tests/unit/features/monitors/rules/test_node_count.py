"""When too few nodes are told, and in which words."""

import pytest

from cronstable.model.cluster_runs import Member
from cronstable_daemon.features.monitors.rules.node_count import RecentNodes


def play(story, step=5, gone=()):
    """Return the last verdict. The story has the nodes that are up, or None without contact, and for how long."""
    recent, now = RecentNodes(), 0
    for up in (up for up, seconds in story for _ in range(seconds // step)):
        now += step
        if up is not None:
            verdict = recent.check(now, [*(Member(name, "up") for name in up), *gone], 3)
    return verdict


@pytest.mark.parametrize("step", [1, 5])
@pytest.mark.parametrize(
    ("story", "expected"),
    [
        ([("a", 595)], None),
        ([("abc", 900), ("ab", 595)], None),
        ([("abc", 900), ("ab", 605)], "low"),
        ([("abc", 5), ("ab", 500), ("ac", 500)], None),
        ([("abc", 5), *[("ab", 100), ("a", 100)] * 4], "low"),
        ([("abc", 900), (None, 900), ("a", 60)], None),
        ([("ab", 400), (None, 60), ("ab", 210)], "low"),
        ([("ab", 900), ("abc", 25)], None),
        ([("ab", 900), ("abd", 35)], "enough"),
    ],
    ids=str,
)
def test_what_has_lasted(story, expected, step):
    verdict = play(story, step)
    assert (verdict.problem is not None, verdict.is_over) == (expected == "low", expected == "enough")


def test_a_node_that_was_replaced_is_not_named():
    gone = [Member("c", "silent", last_contact=60), Member("d", "stopped", last_contact=3600)]
    problem = play([("ab", 605)], gone=gone).problem
    assert (problem.node, problem.detail) == ("d", "2 of 3 nodes up: a, b; d stopped since 1970-01-01 01:00 UTC")
