"""Which skips a run hides."""

import pytest

from cronstable.api import LiveRun, Outcome, RunKey, RunRecord, drop_outranked


def run(at, attempt=0):
    return RunRecord(RunKey(f"run-{at}", "job", at, attempt), Outcome.FAILURE, 1, 0.0, 1.0, 1.0, node="a")


def skip(reason, at, *, until=None, attempt=0, node="b"):
    gap = {} if until is None else {"skipped_until": until, "skipped_count": (until - at) // 10 + 1}
    key = RunKey("", "job", at, attempt)
    return RunRecord(key, Outcome.SKIPPED, None, None, 99.0, None, skip_reason=reason, node=node, **gap)


@pytest.mark.parametrize(
    ("others", "row", "is_shown"),
    [
        ([run(None)], skip("reboot-already-ran", None), False),
        ([run(None)], skip("reboot-already-ran", None, node="a"), False),
        ([], skip("reboot-already-ran", None), True),
        ([run(None)], skip("concurrency-forbid", None), True),
        ([run(10)], skip("fate-unknown", 10), False),
        ([run(10)], skip("fate-unknown", 20), True),
        ([run(10)], skip("dismissed", 10), True),
        ([run(10)], skip("wait-abandoned", 10, attempt=1), True),
        ([run(10), run(20)], skip("fate-unknown", 10, until=20), False),
        ([run(10), run(10, 1)], skip("fate-unknown", 10, until=20), True),
        ([run(20)], skip("no-quorum", 10, until=30), False),
        ([skip("downtime", 10, until=30, node="a")], skip("no-quorum", 20), False),
        ([skip("no-quorum", 20, node="a")], skip("no-quorum", 20), True),
    ],
)
def test_a_skip_is_shown_unless_it_is_outranked(others, row, is_shown):
    assert list(drop_outranked([*others, row])) == [*others, *[row] * is_shown]


@pytest.mark.parametrize("row", [skip("reboot-already-ran", None), skip("no-quorum", 10)])
def test_an_active_run_outranks_the_skips_that_left_it_to_its_node(row):
    assert not drop_outranked([row], [("a", LiveRun(run(row.key.scheduled_at).key, 1, 0.0))])


def test_a_node_that_runs_the_job_for_itself_keeps_its_miss():
    rows = [run(10), skip("downtime", 10)]
    assert drop_outranked(rows, per_node=True) == rows
