"""A job's usual duration is the median of its latest successes."""

import pytest

from cronstable.api import Outcome, RunKey, RunRecord
from cronstable.model.runs import Trigger
from cronstable_daemon.features.cluster_view.rules.table import RunTable


@pytest.mark.parametrize(
    ("successes", "failures", "usual"),
    [([5, 5], 3, None), ([9, 1, 2], 1, 2), ([1, 2, 4, 900], 0, 3), ([9, 1, 2], 60, 2), ([1] * 30 + [7] * 11, 0, 7)],
)
def test_the_median_covers_the_successes_of_all_nodes(successes, failures, usual):
    table = RunTable()
    runs = [(Outcome.SUCCESS, seconds) for seconds in successes] + [(Outcome.FAILURE, 0.1)] * failures
    for at, (outcome, seconds) in enumerate(runs, 1000):
        key = RunKey(job="a", scheduled_at=at, attempt=0, trigger=Trigger.SCHEDULE, run_id=str(at))
        table.add("a", f"node-{at % 2}", [RunRecord(key, outcome, 0, at - seconds, at, seconds)], at, share=False)
    assert table.get("a").usual_duration == usual
