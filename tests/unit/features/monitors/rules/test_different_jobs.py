"""When different jobs are told, and in which words."""

import pytest

from cronstable.api import JobDifference
from cronstable_daemon.features.monitors.rules.different_jobs import describe
from cronstable_daemon.features.monitors.rules.problems import DeploymentFault

SEEN = {"differs": ("b", "", True), "agrees": ("", "b", True), "away": ("", "", True), "cut off": ("", "", False)}


@pytest.mark.parametrize(
    ("story", "expected"),
    [
        ([("differs", 295)], None),
        ([("differs", 305)], "difference"),
        ([("differs", 200), ("agrees", 5), ("differs", 200)], None),
        ([("differs", 200), ("away", 200)], None),
        ([("differs", 400), ("agrees", 25)], None),
        ([("differs", 400), ("agrees", 5), ("away", 30)], "agreement"),
        ([("differs", 400), ("away", 320)], None),
        ([("differs", 400), ("away", 335)], "agreement"),
        ([("differs", 400), ("cut off", 900), ("away", 100)], None),
        ([("cut off", 900)], None),
    ],
    ids=str,
)
def test_what_has_lasted(story, expected):
    fault, now = DeploymentFault(), 0
    for different, same, is_in_contact in (SEEN[seen] for seen, seconds in story for _ in range(seconds // 5)):
        now += 5
        fault.record(now, different, same, is_in_contact=is_in_contact)
    assert fault.is_lasting(now) == (expected == "difference")
    assert fault.is_over(now) == (expected == "agreement")


def test_the_message_names_every_node_and_each_difference_once():
    jobs = {"b": "w", "c": "x", "d": "w", "e": "w", "f": "y", "g": "z"}
    differences = [JobDifference(node, only_there=(job,), is_complete=True) for node, job in jobs.items()]
    assert describe("a", differences).split(". ") == [
        "Nodes a and b have different jobs: only b has w",
        "What holds for b also holds for d, e",
        "Nodes a and c have different jobs: only c has x",
        "Nodes a and f have different jobs: only f has y",
        "The jobs also differ on g",
    ]
