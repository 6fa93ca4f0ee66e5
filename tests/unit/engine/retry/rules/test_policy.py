"""Retry delays, and the retry sequence under every order of events."""

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from cronstable.model.cluster_view import SPREAD, ClusterView
from cronstable.model.policies import RetryPolicy, read_retry_policy
from cronstable.model.runs import RunKey, Trigger
from cronstable_daemon.engine.gate.rules.cluster import has_job_moved
from cronstable_daemon.engine.retry.rules.sequence import (
    Abandon,
    Action,
    Admitted,
    AlreadyClaimed,
    Arm,
    Defer,
    Failed,
    GateAnswer,
    GiveUp,
    Nothing,
    Relaunch,
    Resumed,
    RetryDue,
    RetryEvent,
    RetryRefused,
    RetrySequence,
    RetryWait,
    RunDropped,
    SequenceEnded,
    Succeeded,
    step,
)
from tests.case_files import CASES

THREE = RetryPolicy(maximum=3, initial=2.0, longest=300.0, multiplier=2.0)
FIRST = RunKey("r0", "job", 60)


def retry(n: int) -> RunKey:
    return RunKey(f"r{n}", "job", 60, n, Trigger.RETRY)


def manual(run_id: str = "m") -> RunKey:
    return RunKey(run_id, "job", None, 0, Trigger.MANUAL)


def walk(
    *events: RetryEvent, sequence: RetrySequence | None = None, now: float = 100.0
) -> tuple[RetrySequence | None, Action]:
    action: Action = Nothing()
    for event in events:
        sequence, action = step(sequence, event, now)
    return sequence, action


@pytest.mark.parametrize("name", ["exec-retry-backoff", "extra/exec-retry-shrinking", "extra/exec-retry-constant"])
def test_delays_match_the_case(name: str) -> None:
    case = yaml.safe_load((CASES / f"{name}.yaml").read_text())
    policy = read_retry_policy({"onFailure": case["input"]["job"]["onFailure"]})
    wanted = case["expected"]["delays_s"]
    assert [policy.compute_delay(n) for n in range(1, len(wanted) + 1)] == wanted
    assert policy.allows(len(wanted))
    assert not policy.allows(len(wanted) + 1)


def test_a_job_without_the_key_is_not_tried_again() -> None:
    assert not read_retry_policy({}).allows(1)
    assert not read_retry_policy({"onFailure": {"report": {}}}).allows(1)


def test_minus_one_is_for_ever_and_no_delay_overflows() -> None:
    policy = RetryPolicy(-1, 1.0, 300.0, 10.0)
    assert policy.allows(10**9)
    assert policy.attempts is None
    assert policy.compute_delay(100_000) == 300.0


@given(st.floats(0, 1e6), st.floats(0.001, 1e6), st.floats(0.001, 100, exclude_min=True), st.integers(1, 10_000))
def test_delay_is_between_zero_and_the_cap(initial: float, cap: float, factor: float, attempt: int) -> None:
    assert 0 <= RetryPolicy(-1, initial, cap, factor).compute_delay(attempt) <= cap


def test_jitter_is_bounded_and_spreads_delays() -> None:
    policy = read_retry_policy({"onFailure": {"retry": {"maximumRetries": 3, "initialDelay": 10, "jitter": 0.4}}})
    delays = [policy.compute_delay(1, f"run{i}") for i in range(500)]
    assert 6.0 < min(delays) < 6.2
    assert 9.8 < max(delays) <= 10.0
    assert len(set(delays)) == 500
    assert policy.compute_delay(1, "run7") == delays[7]
    assert RetryPolicy(3, 10.0).compute_delay(1, "run7") == 10.0


def test_first_run_id_seeds_the_jitter() -> None:
    policy = RetryPolicy(5, 10.0, 10.0, 1.0, 1.0)
    found = []
    for run_id in ("a", "b"):
        key = RunKey(run_id, "job", 60)
        sequence, _ = step(None, Admitted(key, policy), 0.0)
        _, action = step(sequence, Failed(key), 0.0)
        assert isinstance(action, Arm)
        found.append(action.wait.delay)
    assert found == [policy.compute_delay(1, "a"), policy.compute_delay(1, "b")]
    assert found[0] != found[1]


def test_a_failure_arms_the_next_attempt_after_its_delay() -> None:
    sequence, action = walk(Admitted(FIRST, THREE), Failed(FIRST))
    assert isinstance(action, Arm)
    assert (action.wait.attempt, action.wait.due, action.wait.delay) == (1, 102.0, 2.0)
    assert sequence is not None
    assert sequence.waiting == action.wait


def test_a_sequence_ends_with_exactly_one_final_failure() -> None:
    events: list[RetryEvent] = [Admitted(FIRST, THREE), Failed(FIRST)]
    for n in (1, 2, 3):
        events += [RetryDue(GateAnswer.GO), Admitted(retry(n), THREE), Failed(retry(n))]
    sequence: RetrySequence | None = None
    actions = []
    for event in events:
        sequence, action = step(sequence, event, 0.0)
        actions.append(action)
    assert [a.attempt for a in actions if isinstance(a, Relaunch)] == [1, 2, 3]
    assert [a.wait.delay for a in actions if isinstance(a, Arm)] == [2.0, 4.0, 8.0]
    assert [a for a in actions if isinstance(a, GiveUp)] == [GiveUp()]
    assert sequence is None


def test_success_ends_the_sequence() -> None:
    sequence, _ = walk(Admitted(FIRST, THREE), Failed(FIRST), RetryDue(GateAnswer.GO), Admitted(retry(1), THREE))
    assert walk(Succeeded(retry(1)), sequence=sequence) == (None, Nothing())


def test_a_scheduled_fire_resets_the_sequence_and_the_older_run_counts_no_more() -> None:
    sequence, _ = walk(Admitted(FIRST, THREE))
    newer = RunKey("n", "job", 120)
    sequence, _ = walk(Admitted(newer, THREE), sequence=sequence)
    assert walk(Failed(FIRST), sequence=sequence) == (sequence, GiveUp())
    after, action = walk(Failed(newer), sequence=sequence)
    assert isinstance(action, Arm)
    assert after is not None
    assert after.first == newer


def test_a_scheduled_fire_drops_an_attempt_that_was_waited_for() -> None:
    sequence, _ = walk(Admitted(FIRST, THREE), Failed(FIRST), Admitted(RunKey("n", "job", 120), THREE))
    assert walk(RetryDue(GateAnswer.GO), sequence=sequence) == (sequence, Nothing())


def test_a_manual_start_shares_the_state_and_does_not_reset_it() -> None:
    sequence, _ = walk(Admitted(FIRST, THREE), Failed(FIRST), RetryDue(GateAnswer.GO), Admitted(retry(1), THREE))
    sequence, action = walk(Admitted(manual(), THREE), Failed(manual()), sequence=sequence)
    assert isinstance(action, Arm)
    assert action.wait.attempt == 2
    after, action = walk(Failed(retry(1)), sequence=sequence)
    assert action == Nothing(), "one attempt is waited for already"
    assert after is not None
    assert sequence is not None
    assert after.waiting == sequence.waiting


def test_manual_success_cancels_the_waiting_attempt() -> None:
    sequence, _ = walk(Admitted(FIRST, THREE), Failed(FIRST), Admitted(manual(), THREE), Succeeded(manual()))
    assert sequence is None


@pytest.mark.parametrize("attempt", [0, 1])
def test_a_run_that_was_cancelled_or_replaced_is_never_tried_again(attempt: int) -> None:
    events: list[RetryEvent] = [Admitted(FIRST, THREE)]
    key = FIRST
    if attempt:
        key = retry(1)
        events += [Failed(FIRST), RetryDue(GateAnswer.GO), Admitted(key, THREE)]
    assert walk(*events, RunDropped(key)) == (None, Nothing())


def test_denied_attempt_is_deferred_at_least_a_second_and_reported_once() -> None:
    quick = RetryPolicy(3, 0.0, 300.0, 2.0)
    sequence, action = walk(Admitted(FIRST, quick), Failed(FIRST), RetryDue(GateAnswer.NOT_NOW))
    assert isinstance(action, Defer)
    assert (action.wait.due, action.again) == (101.0, False)
    sequence, action = walk(RetryDue(GateAnswer.NOT_NOW), sequence=sequence, now=101.0)
    assert isinstance(action, Defer)
    assert (action.wait.due, action.wait.attempt, action.again) == (102.0, 1, True)


def test_an_attempt_that_overlap_refuses_is_waited_for_again() -> None:
    sequence, _ = walk(Admitted(FIRST, THREE), Failed(FIRST), RetryDue(GateAnswer.GO))
    sequence, action = walk(RetryRefused(None, GateAnswer.NOT_NOW), sequence=sequence)
    assert isinstance(action, Defer)
    assert (action.wait.attempt, action.wait.due) == (1, 102.0)
    assert walk(RetryDue(GateAnswer.GO), sequence=sequence)[1] == Relaunch(1)


def test_an_attempt_stopped_before_its_spawn_is_waited_for_again_or_abandoned() -> None:
    sequence, _ = walk(Admitted(FIRST, THREE), Failed(FIRST), RetryDue(GateAnswer.GO), Admitted(retry(1), THREE))
    assert isinstance(walk(RetryRefused(retry(1), GateAnswer.NOT_NOW), sequence=sequence)[1], Defer)
    assert walk(RetryRefused(retry(1), GateAnswer.MOVED), sequence=sequence) == (None, Abandon(1))


def test_ownership_that_moved_ends_the_sequence_without_a_final_failure() -> None:
    assert walk(Admitted(FIRST, THREE), Failed(FIRST), RetryDue(GateAnswer.MOVED)) == (None, Abandon(1))


def test_resumed_sequence_continues_with_the_next_attempt() -> None:
    sequence, action = walk(Resumed(FIRST, THREE, 2, 30.0))
    assert action == Nothing()
    assert sequence is not None
    assert (sequence.first, sequence.waiting) == (FIRST, RetryWait(2, 130.0, 4.0))
    sequence, action = walk(RetryDue(GateAnswer.GO), sequence=sequence, now=130.0)
    assert action == Relaunch(2)
    sequence, action = walk(Admitted(retry(2), THREE), Failed(retry(2)), sequence=sequence, now=140.0)
    assert action == Arm(RetryWait(3, 148.0, 8.0))


def test_active_sequence_wins_over_a_resumed_one() -> None:
    sequence, _ = walk(Admitted(FIRST, THREE))
    assert walk(Resumed(retry(1), THREE, 2, 0.0), sequence=sequence) == (sequence, Nothing())


def test_already_claimed_attempt_number_is_skipped() -> None:
    sequence, _ = walk(Resumed(FIRST, THREE, 2, 0.0), RetryDue(GateAnswer.GO))
    sequence, action = walk(AlreadyClaimed(), sequence=sequence)
    assert action == Arm(RetryWait(3, 108.0, 8.0))
    assert walk(RetryDue(GateAnswer.GO), AlreadyClaimed(), sequence=sequence) == (None, GiveUp())
    assert walk(AlreadyClaimed()) == (None, Nothing())


@pytest.mark.parametrize(("at", "attempt", "retried"), [(120, 0, True), (60, 1, True), (60, 0, False), (0, 2, False)])
def test_only_the_newest_late_start_is_retried(at: int, attempt: int, retried: bool) -> None:
    key = RunKey("c", "job", at, attempt, Trigger.CATCHUP)
    sequence, action = walk(Admitted(FIRST, THREE), Admitted(key, THREE), Failed(key))
    assert sequence is not None
    assert sequence.first == (key if retried else FIRST)
    assert action == (Arm(sequence.waiting) if retried else GiveUp())
    assert not retried or sequence.waiting.attempt == attempt + 1


KEYS = [FIRST, RunKey("s2", "job", 120), manual("m1"), manual("m2"), *(retry(n) for n in range(1, 6))]
EVENTS = st.one_of(
    st.sampled_from(KEYS).map(lambda key: Admitted(key, THREE)),
    st.sampled_from(KEYS).map(Failed),
    st.sampled_from(KEYS).map(Succeeded),
    st.sampled_from(KEYS).map(RunDropped),
    st.sampled_from(list(GateAnswer)).map(RetryDue),
    st.sampled_from([None, *KEYS]).flatmap(
        lambda key: st.sampled_from(list(GateAnswer)).map(lambda a: RetryRefused(key, a))
    ),
    st.just(SequenceEnded()),
)


@given(st.lists(EVENTS, max_size=40))
def test_in_any_order_of_events_no_budget_is_exceeded_and_one_attempt_at_most_is_under_way(
    events: list[RetryEvent],
) -> None:
    sequence: RetrySequence | None = None
    for i, event in enumerate(events):
        before, (sequence, action) = sequence, step(sequence, event, float(i))
        # The attempts 4 and 5 are reruns, and 5 begins a round with three retries of its own.
        first = 0 if sequence is None else sequence.first.attempt
        limit = {4: 4, 5: 5 + THREE.maximum}.get(first, THREE.maximum)
        if isinstance(action, Relaunch):
            assert before is not None
            assert before.waiting is not None
            assert sequence is not None
            assert sequence.waiting is None, "what is launched is not waited for as well"
            assert action.attempt == before.waiting.attempt <= limit
        if isinstance(action, Arm):
            assert before is None or before.waiting is None
            assert first < action.wait.attempt <= limit
        if isinstance(action, Arm | Defer):
            assert sequence is not None
            assert sequence.waiting == action.wait
        if isinstance(action, GiveUp | Abandon) and isinstance(event, RetryDue | SequenceEnded):
            assert sequence is None


def view(**facts: object) -> ClusterView:
    base: dict[str, object] = {"quorate": True, "settled": True, "available": False}
    return ClusterView(backend="x", node_name="a", job_set_id="v1:0", **{**base, **facts})


@pytest.mark.parametrize(
    ("facts", "wanted"),
    [
        ({}, True),
        ({"available": True}, False),
        ({"quorate": False}, False),
        ({"settled": False}, False),
        ({"conflict_names": ("x",)}, False),
        ({"distribution": SPREAD, "available_owners": ("b",)}, True),
        ({"distribution": SPREAD, "available_owners": ("a",)}, False),
        ({"distribution": SPREAD, "available_owners": ()}, False),
    ],
)
def test_a_job_has_moved_only_when_that_is_certain(facts: dict[str, object], wanted: bool) -> None:
    assert has_job_moved("job", view(**facts)) is wanted


def test_without_a_view_nothing_has_moved() -> None:
    assert not has_job_moved("job", None)
