"""A skip or a gap that is recorded twice is shown and counted once."""

from dataclasses import replace
from itertools import permutations

from cronstable.api import Outcome, RunKey, RunRecord, merge_rows
from cronstable_daemon.builtin.web.documents.runs import describe_run
from tests.daemons import DUE


def gap(count, node="a", reason="outside-window", at=DUE - 30):
    first = DUE - 3600
    row = RunRecord(RunKey("", "job", first), Outcome.SKIPPED, None, None, at, None, skip_reason=reason, node=node)
    return replace(row, skipped_until=first + 60 * (count - 1), skipped_count=count) if count > 1 else row


def test_the_longest_row_of_a_gap_wins_in_any_order():
    for rows in permutations([gap(1), gap(5, "b", at=DUE - 20), gap(5, "c", at=DUE - 10)]):
        assert merge_rows(20, rows) == (gap(5, "b", at=DUE - 20),)


def test_another_reason_is_another_row():
    assert len(merge_rows(20, [gap(2), gap(2, reason="paused")])) == 2


def test_a_row_without_a_node_is_this_nodes():
    assert len(merge_rows(20, [gap(2, None)], [gap(2, "a"), gap(2, "b")], own_node="a")) == 2


def test_only_a_gap_has_the_gap_fields():
    assert describe_run(gap(3)).items() >= {"skipped_until": "2027-01-15T07:02:00+00:00", "skipped_count": 3}.items()
    assert not describe_run(gap(1)).keys() & {"skipped_until", "skipped_count"}
