"""What the claim log keeps for admission rules."""

from itertools import permutations

from cronstable.api import Outcome
from cronstable.model.admission import WAIT_BYTES
from cronstable_daemon.engine.claims.rules import records
from cronstable_daemon.engine.claims.rules.metadata import is_set_aside
from cronstable_daemon.engine.claims.rules.results import OccurrenceResult, ResultTracker
from cronstable_daemon.engine.claims.rules.types import Head, KnownSince, Ledger, Record, RunChanges, Start
from cronstable_daemon.engine.claims.rules.waits import WaitTracker


def append(ledger, *, starts=(), metadata=(), floor=0):
    """Return the ledger of a reader of one more record."""
    head = Head(f"n{ledger.last}", "term", 1, "a", "token", 500, floor, 1, KnownSince())
    data = records.encode(Record(head, tuple(starts), changes=RunChanges(metadata=dict(metadata))))
    return records.apply(ledger, ledger.last + 1, records.decode(data))


def test_waits_rule_a_successor_finds_a_wait_below_the_floor_until_it_is_claimed():
    ledger, waits = append(Ledger()), WaitTracker(WAIT_BYTES)
    waits.follow(ledger)
    waits.add(Start("job", 100))
    assert waits.find_oldest_unlogged({}) == 100
    assert waits.keep("job", 100, 700, (), "pool db")
    metadata, _ = waits.plan_changes(ledger)
    assert waits.find_oldest_unlogged(metadata) is None

    ledger, successor = append(ledger, metadata=metadata, floor=400), WaitTracker(WAIT_BYTES)
    successor.follow(ledger)
    assert [(wait.start, wait.deadline) for wait in successor.take_new()] == [(Start("job", 100), 700)]
    assert is_set_aside(ledger, "job", 100)

    ledger, third = append(ledger, starts=[Start("job", 100)], floor=400), WaitTracker(WAIT_BYTES)
    third.follow(ledger)
    assert not is_set_aside(ledger, "job", 100)
    assert third.is_idle


def make_results():
    results = ResultTracker()
    results.load({"job"}, {"job"})
    return results


def test_results_rule_the_last_attempt_and_its_real_outcome_win_in_any_order():
    known = [
        OccurrenceResult(Outcome.FAILURE, 0),
        OccurrenceResult(Outcome.UNKNOWN, 1),
        OccurrenceResult(Outcome.SUCCESS, 1),
    ]
    for order in permutations(known):
        results = make_results()
        for result in order:
            results.add("job", 100, result)
        assert results.get("job", 100) == known[-1]


def test_results_rule_a_successor_finds_what_is_read_and_what_may_still_be_asked_for():
    ledger, results, successor = append(Ledger()), make_results(), make_results()
    results.follow(ledger, {})
    for at in (10, 20, 30, 40):
        results.add("job", at, OccurrenceResult(Outcome.SUCCESS))
    results.prune("job", 35, lambda job, at: at == 10)
    ledger = append(ledger, metadata=results.plan_changes(ledger))
    assert successor.follow(ledger, {}) == [("job", 10), ("job", 30), ("job", 40)]
    assert not results.plan_changes(ledger)
