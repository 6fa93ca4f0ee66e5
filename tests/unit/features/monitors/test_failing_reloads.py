"""The cause of a message about another node's failed reload."""

from types import SimpleNamespace

import pytest

from cronstable.api import ReloadHealth
from cronstable_daemon.features.cluster_view.rules.node_status import NodeStatus
from cronstable_daemon.features.monitors.failing_reloads import FailingReloads

TOPIC = FailingReloads.topic


@pytest.mark.parametrize(
    ("symptom", "causes", "expected"),
    [
        ("any words", {TOPIC: "partly-usable"}, "partly-usable"),
        ("a.yaml:3: unknown key", {}, ""),
    ],
    ids=["with a cause", "a failed reload"],
)
def test_the_message_has_the_cause_of_the_node_that_it_names(symptom, causes, expected):
    loaded = SimpleNamespace(node="a", config=SimpleNamespace(min_problem_duration=0.0))
    reloader = SimpleNamespace(health=ReloadHealth(ok=True, at=0, last_success=0), has_faults_of_start=False)
    watch = FailingReloads(loaded, reloader)
    other = NodeStatus("b", "token", "jobs", "", symptoms={TOPIC: symptom}, causes=causes)
    *_, verdict = (watch.check(now, [other], is_in_contact=True) for now in range(0, 900, 10))
    assert (verdict.problem.node, verdict.problem.cause) == ("b", expected)
