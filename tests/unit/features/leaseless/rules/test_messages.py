"""The messages about open work, as a peer reads them."""

import json

from cronstable_daemon.engine.occurrences.ranges import TimeRange
from cronstable_daemon.features.cluster_view.rules.messages import encode
from cronstable_daemon.features.leaseless.rules.messages import WorkAnswer


def test_an_answer_lets_a_node_of_the_previous_release_hand_over_its_runs():
    assert json.loads(encode(WorkAnswer("a", TimeRange(0, 1), {}, {})))["adopts"] is True
