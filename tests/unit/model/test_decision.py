"""The decision buffer: capacity, one final record per occurrence, and lookup by job."""

import copy
import json
from collections.abc import Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cronstable.model import decision
from cronstable.model.decision import (
    Decision,
    DecisionRecord,
    DecisionRing,
    Reason,
    Verdict,
    because,
    finalise_old_skip,
)

RUN = Decision(Verdict.RUN, Reason.LEADER)
SKIP = Decision(Verdict.SKIP, Reason.NOT_LEADER)


def record(
    job: str, scheduled_at: int | None, *, at: float = 0.0, provisional: bool = False, decision: Decision = RUN
) -> DecisionRecord:
    return DecisionRecord("node-a", job, scheduled_at, at, decision, provisional=provisional)


def times(records: Sequence[DecisionRecord]) -> list[int | None]:
    return [r.scheduled_at for r in records]


def test_the_decisions_of_a_job_come_newest_first_and_without_those_of_others() -> None:
    ring = DecisionRing()
    for t in (10, 20, 30):
        ring.add(record("a", t))
        ring.add(record("b", t + 1))
    assert times([*ring.iter_job("a")]) == [30, 20, 10]
    assert times([*ring]) == [31, 30, 21, 20, 11, 10]
    assert [*ring.iter_job("nobody")] == []


def test_only_provisional_decisions_are_replaced() -> None:
    ring = DecisionRing()
    assert ring.add(record("a", 10, decision=SKIP, provisional=True))
    assert ring.add(record("a", 20))
    assert ring.add(record("a", 10))
    assert not ring.add(record("a", 10, decision=SKIP))
    assert [(r.scheduled_at, r.decision.verdict) for r in ring.iter_job("a")] == [(20, Verdict.RUN), (10, Verdict.RUN)]
    assert len(ring) == 2


def test_every_manual_run_has_a_decision_of_its_own() -> None:
    ring = DecisionRing()
    assert ring.add(record("a", None, at=1.0))
    assert ring.add(record("a", None, at=2.0))
    assert [r.decided_at for r in ring.iter_job("a")] == [2.0, 1.0]


def test_oldest_record_is_dropped_when_full() -> None:
    ring = DecisionRing(3)
    for job, t in (("a", 1), ("b", 2), ("a", 3), ("a", 4)):
        ring.add(record(job, t))
    assert times([*ring.iter_job("a")]) == [4, 3]
    assert times([*ring.iter_job("b")]) == [2]
    ring.add(record("a", 5))
    assert [*ring.iter_job("b")] == []
    assert len(ring) == 3


def test_lookup_by_job_does_not_scan_all_records() -> None:
    ring = DecisionRing(10_000)
    ring.add(record("rare", 0))
    for t in range(9_999):
        ring.add(record("often", t))
    looked = 0

    class Counted(str):
        __slots__ = ()

        def __eq__(self, other: object) -> bool:
            nonlocal looked
            looked += 1
            return str.__eq__(self, other)

        __hash__ = str.__hash__

    assert times([*ring.iter_job(Counted("rare"))]) == [0]
    assert looked < 10


ADDITIONS = st.lists(
    st.tuples(st.sampled_from("abc"), st.one_of(st.none(), st.integers(0, 8)), st.booleans()), max_size=60
)


@given(st.integers(1, 12), ADDITIONS)
def test_job_index_matches_a_full_scan(capacity: int, additions: list[tuple[str, int | None, bool]]) -> None:
    ring = DecisionRing(capacity)
    for number, (job, t, provisional) in enumerate(additions):
        ring.add(record(job, t, at=float(number), provisional=provisional))
        assert len(ring) <= capacity
        for name in "abc":
            assert [*ring.iter_job(name)] == [r for r in ring if r.job == name]


def test_skip_becomes_final_after_the_catch_up_window() -> None:
    skip = record("a", 100, decision=SKIP, provisional=True)
    assert [finalise_old_skip(skip, wall, 60.0).provisional for wall in (100.0, 160.0, 160.5)] == [True, True, False]
    assert finalise_old_skip(skip, 100.25, 0.0) == record("a", 100, decision=SKIP), "there is no catch-up window"
    waits = record("a", 100, decision=Decision(Verdict.DEFER, Reason.QUEUED), provisional=True)
    boot = record("a", None, decision=SKIP, provisional=True)
    final = record("a", 100, decision=SKIP)
    assert [finalise_old_skip(one, 1e9, 60.0) for one in (waits, boot, final)] == [waits, boot, final]


def test_every_reason_has_a_clause_of_its_own() -> None:
    clauses = [because(reason.value) for reason in Reason]
    assert all(clauses)
    assert len({*clauses, because("unknown")}) == len(Reason) + 1


def test_a_reason_behaves_as_its_code() -> None:
    assert Reason("not-leader") is Reason.NOT_LEADER
    assert (Reason.NOT_LEADER.value, str(Reason.NOT_LEADER)) == ("not-leader", "not-leader")
    assert json.dumps(Reason.NOT_LEADER) == '"not-leader"'
    assert copy.deepcopy(Reason.NOT_LEADER) is Reason.NOT_LEADER


def test_every_reason_has_one_fate():
    listed = [code for codes in decision._CODES.values() for code in codes.split()]
    assert sorted(listed) == sorted(Reason)


@pytest.mark.parametrize(
    ("reason", "expected"),
    [("downtime", True), ("stopping", True), ("paused", False), ("no-quorum", False), ("new", False), (None, False)],
)
def test_only_a_skip_that_nobody_asked_for_is_missed(reason, expected):
    assert decision.is_missed(reason) is expected
