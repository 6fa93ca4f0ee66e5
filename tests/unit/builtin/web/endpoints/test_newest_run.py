"""Which run the log stream shows by default after the loss of a node, and how far trends reach."""

from types import SimpleNamespace

import pytest

from cronstable.api import JobRuns, LastRun, LiveRun, Member, Outcome, RunKey, RunRecord
from cronstable_daemon.builtin.web.documents.trends import describe_trends
from cronstable_daemon.builtin.web.endpoints.run_lookup import _find_newest_row

MEMBERS = [Member("dead", "silent"), Member("b", "up")]
SNAPSHOT = SimpleNamespace(node_name="b", state=None, cluster_runs=SimpleNamespace(list_members=lambda: MEMBERS))
NEWER = RunRecord(RunKey("newer", "a", 20), Outcome.SUCCESS, 0, 20, 21, 1)
LOST = RunRecord(RunKey("older", "a", 10), Outcome.UNKNOWN, None, 10, 30, None, "interrupted")
OLDER = LiveRun(LOST.key, 1, 10)


@pytest.mark.parametrize(
    ("runs", "shown"),
    [
        (JobRuns((NEWER, LOST), LastRun(LOST, NEWER)), "newer"),
        (JobRuns((LOST,), LastRun(LOST, None)), "older"),
        (JobRuns((NEWER,), LastRun(NEWER, NEWER), (("dead", OLDER),)), "newer"),
        (JobRuns((NEWER,), LastRun(NEWER, NEWER), (("b", OLDER),)), "older"),
        (JobRuns(running=(("dead", OLDER),)), "older"),
    ],
)
def test_the_run_of_a_lost_node_does_not_hide_a_newer_one(runs, shown):
    assert _find_newest_row(runs, SNAPSHOT) == shown


def test_trends_name_the_windows_that_their_rows_do_not_fill():
    trends = describe_trends("a", SNAPSHOT, [LOST, NEWER], 90_000)
    assert (trends["since"], trends["partial"]) == ("1970-01-01T00:00:21+00:00", ["7d", "30d"])
