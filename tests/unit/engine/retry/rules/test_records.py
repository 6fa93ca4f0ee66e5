"""Retry records: their stored form, and the decisions at startup and during a scan."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from cronstable.model.policies import RetryPolicy
from cronstable.model.runs import Outcome, RunKey, RunRecord, Trigger
from cronstable_daemon.engine.retry.rules.decisions import (
    RECHECK_DELAY,
    TAKEOVER_GRACE,
    JobFacts,
    Leave,
    Rearm,
    Settle,
    TakeOver,
    decide_at_startup,
    decide_in_scan,
)
from cronstable_daemon.engine.retry.rules.entry_format import decode_entry, encode_entry
from cronstable_daemon.engine.retry.rules.records import (
    FailedRun,
    Handoff,
    Pending,
    PlannedAttempt,
    RetryRecord,
    Settled,
    SettleReason,
    decode,
    encode,
    find_latest,
    list_open,
    round_to_microseconds,
)
from cronstable_daemon.engine.retry.rules.trimming import plan_trim

NOW = 1_800_000_000.0
PLACE = PlannedAttempt(2, "run0", int(NOW) - 100, "digest", NOW + 5, NOW - 5)
MINE = Pending(PLACE, "node-a", "token", NOW - 5)
FACTS = JobFacts(exists=True, enabled=True, reboot=False, policy=RetryPolicy(3))
FAILED = FailedRun("run1", PLACE.scheduled_at, 1, Trigger.RETRY, "node-a", 3, NOW - 5, 1.5, "exit 3")

INSTANTS = st.floats(1e9, 4e9, allow_nan=False).map(round_to_microseconds)
TEXTS = st.text(max_size=20)
VOIDS = st.lists(TEXTS, max_size=3).map(tuple)
PLACES = st.builds(
    PlannedAttempt,
    st.integers(1, 10**6),
    TEXTS,
    st.none() | st.integers(10**9, 4 * 10**9),
    TEXTS,
    INSTANTS,
    INSTANTS,
    failed=st.sampled_from([None, FAILED]),
)
RECORDS: st.SearchStrategy[RetryRecord] = st.one_of(
    st.builds(
        Pending, PLACES, TEXTS, TEXTS, INSTANTS, st.none() | TEXTS, st.none() | TEXTS, VOIDS, st.none() | st.just(7)
    ),
    st.builds(Handoff, PLACES, TEXTS, TEXTS, INSTANTS, VOIDS),
    st.builds(Settled, st.sampled_from(SettleReason), TEXTS, TEXTS, INSTANTS, st.none() | st.integers(0, 10**6)),
)


@given(RECORDS)
def test_record_round_trips(record: RetryRecord) -> None:
    assert decode(encode(record)) == record


def test_a_pending_record_has_the_documented_fields() -> None:
    assert encode(replace(MINE, claimed_from="node-b", boot_id="b")) == {
        "kind": "pending",
        "attempt": 2,
        "firstRunId": "run0",
        "scheduledAt": "2027-01-15T07:58:20.000000Z",
        "jobDigest": "digest",
        "notBefore": "2027-01-15T08:00:05.000000Z",
        "armedAt": "2027-01-15T07:59:55.000000Z",
        "host": "node-a",
        "token": "token",
        "at": "2027-01-15T07:59:55.000000Z",
        "claimedFrom": "node-b",
        "bootId": "b",
    }


@pytest.mark.parametrize(
    "change",
    [
        {"kind": "other"},
        {"kind": None},
        {"attempt": 0},
        {"attempt": True},
        {"attempt": "2"},
        {"notBefore": "soon"},
        {"notBefore": "2027-01-15T08:00:05"},
        {"notBefore": 5},
        {"host": None},
        {"firstRunId": 4},
        {"claimedFrom": 4},
        {"scheduledAt": "x"},
    ],
)
def test_damaged_record_is_rejected(change: dict[str, Any]) -> None:
    data = encode(MINE)
    assert decode(data) == MINE
    assert decode({**data, **change}) is None
    assert decode({key: value for key, value in data.items() if key not in change} | change) is None


def test_unknown_settle_reason_is_rejected() -> None:
    settled = encode(Settled(SettleReason.LAUNCHED, "node-a", "t", NOW))
    assert decode({**settled, "reason": "whatever"}) is None


def test_a_damaged_summary_of_the_failed_run_is_left_out() -> None:
    assert decode({**encode(MINE), "failed": ["x"], "loggedIn": "y"}) == MINE


# -- at boot


def ran(at: float | None, attempt: int = 0, *, started: float = NOW - 4, **keys: Any) -> JobFacts:
    """Return the facts of a job with one run."""
    trigger = keys.get("trigger", Trigger.MANUAL if at is None else Trigger.SCHEDULE)
    key = RunKey("r", "job", None if at is None else int(at), attempt, trigger, keys.get("requested_for"))
    return replace(FACTS, runs=[RunRecord(key, keys.get("outcome", Outcome.FAILURE), 1, started, started, 0.0)])


def boot(record: Pending = MINE, facts: JobFacts = FACTS, now: float = NOW, boot_id: str | None = None) -> object:
    return decide_at_startup(record, facts, boot_id=boot_id, now=now)


@pytest.mark.parametrize(("ahead", "delay"), [(5.0, 5.0), (0.0, 0.0), (-3600.0, 0.0), (3600.0, FACTS.policy.longest)])
def test_own_attempt_resumes_at_its_time_capped_by_the_policy(ahead: float, delay: float) -> None:
    assert boot(replace(MINE, planned=replace(PLACE, not_before=NOW + ahead))) == Rearm(delay)


@pytest.mark.parametrize("fields", [{"round_start": 5}, {"line_key": "a.b.c.0.1"}, {"is_pinned": True}])
def test_a_record_and_an_entry_keep_what_an_edit_needs(fields: dict[str, Any]) -> None:
    record = replace(MINE, planned=replace(PLACE, **fields))
    assert decode(encode(record)) == record
    assert decode_entry(encode_entry("job", record))[1].planned == record.planned


SETTLED_BY = [
    (replace(FACTS, exists=False), SettleReason.JOB_REMOVED),
    (replace(FACTS, enabled=False), SettleReason.DISABLED),
    (replace(FACTS, can_repeat=False), SettleReason.CONFIG_CHANGED),
    (replace(FACTS, policy=RetryPolicy(1)), SettleReason.EXHAUSTED),
    (ran(NOW - 99), SettleReason.SUPERSEDED_BY_RUN),
    (replace(FACTS, current=RunKey("n", "job", int(NOW))), SettleReason.SUPERSEDED_BY_RUN),
    (ran(NOW - 100, 2), SettleReason.LAUNCHED),
    (ran(None, outcome=Outcome.SUCCESS, requested_for=PLACE.scheduled_at), SettleReason.SUCCEEDED),
]


@pytest.mark.parametrize(("facts", "reason"), SETTLED_BY)
def test_an_obsolete_attempt_is_settled(facts: JobFacts, reason: SettleReason) -> None:
    assert boot(facts=facts) == Settle(reason)
    assert scan(MINE, facts, now=NOW + 100) == Settle(reason)


@pytest.mark.parametrize(
    "facts",
    [
        ran(None),
        ran(None, outcome=Outcome.SUCCESS),
        ran(None, outcome=Outcome.SUCCESS, started=NOW - 6),
        ran(NOW - 200),
        ran(NOW - 100, 1),
        ran(NOW + 3600, started=NOW + 3600),
        ran(None, outcome=Outcome.SUCCESS, started=NOW + 3600),
        replace(FACTS, current=RunKey("o", "job", int(NOW) - 200)),
    ],
)
def test_a_failed_manual_run_an_older_run_and_a_run_from_the_future_end_no_attempt(facts: JobFacts) -> None:
    assert boot(facts=facts) == Rearm(5.0)
    assert scan(MINE, facts, now=NOW + 100) == TakeOver(PLACE, "node-a")


def test_an_own_attempt_older_than_the_starting_deadline_is_settled() -> None:
    facts = replace(FACTS, deadline=60.0)
    assert boot(replace(MINE, planned=replace(PLACE, not_before=NOW - 61)), facts) == Settle(
        SettleReason.STARTING_DEADLINE
    )
    assert isinstance(boot(MINE, facts, NOW + 64), Rearm)


@pytest.mark.parametrize(
    ("then", "now", "settled"), [("b1", "b2", True), ("b1", "b1", False), (None, "b1", False), ("b1", None, False)]
)
def test_an_attempt_of_a_reboot_job_is_settled_only_after_a_real_reboot(
    then: str | None, now: str | None, settled: bool
) -> None:
    mine = replace(MINE, boot_id=then)
    found = boot(mine, replace(FACTS, reboot=True), boot_id=now)
    assert found == (Settle(SettleReason.REBOOTED) if settled else Rearm(5.0))
    assert isinstance(boot(mine, boot_id=now), Rearm)


# -- in a scan


def scan(record: Any, facts: JobFacts = FACTS, now: float = NOW, grace: float | None = TAKEOVER_GRACE) -> object:
    return decide_in_scan(record, facts, grace=grace, now=now)


def test_an_attempt_that_no_process_holds_is_claimed_at_once() -> None:
    assert scan(Handoff(PLACE, "node-b", "t", NOW)) == TakeOver(PLACE, "node-b")
    assert scan(MINE, grace=None) == TakeOver(PLACE, "node-a")


def test_an_attempt_of_another_node_is_claimed_only_when_it_is_overdue() -> None:
    due = PLACE.not_before + TAKEOVER_GRACE
    assert scan(MINE, now=due - 0.001) == Leave(due)
    assert scan(MINE, now=due) == TakeOver(PLACE, "node-a")


def test_takeover_without_grace_happens_at_the_due_time() -> None:
    assert scan(MINE, now=NOW + 4.9, grace=0.0) == Leave(NOW + 5)
    assert scan(MINE, now=NOW + 5.0, grace=0.0) == TakeOver(PLACE, "node-a")


def test_an_attempt_from_the_future_keeps_only_its_delay() -> None:
    ahead = replace(MINE, planned=replace(PLACE, not_before=NOW + 3610, armed_at=NOW + 3600))
    assert scan(ahead) == TakeOver(replace(PLACE, not_before=NOW + 10, armed_at=NOW), "node-a")


@pytest.mark.parametrize("at", [None, PLACE.scheduled_at])
def test_an_attempt_waits_for_a_manual_sequence_and_for_one_of_its_own_occurrence(at: int | None) -> None:
    assert scan(MINE, replace(FACTS, current=RunKey("x", "job", at)), grace=None) == Leave(NOW + RECHECK_DELAY)


# -- the state of a sequence

LAUNCHED = Settled(SettleReason.LAUNCHED, "node-a", "t", NOW, 2, "run0")
ENDED = replace(LAUNCHED, reason=SettleReason.SUPERSEDED, token="e")
THEIRS = replace(MINE, host="node-b", token="other", claimed_from="node-a")
AGAIN = replace(MINE, token="again", revoked_tokens=("t",))
NEXT = replace(MINE, planned=replace(PLACE, attempt=3))
OTHER = Pending(replace(PLACE, first_run_id="older", scheduled_at=0, failed=FAILED), "node-c", "o", NOW)


@pytest.mark.parametrize(
    ("tail", "latest"),
    [
        ([], None),
        ([MINE, THEIRS], THEIRS),
        ([THEIRS, MINE], THEIRS),
        ([MINE, OTHER, replace(ENDED, first_run_id="older")], MINE),
        ([MINE, LAUNCHED], LAUNCHED),
        ([LAUNCHED, MINE], LAUNCHED),
        ([ENDED, MINE], ENDED),
        ([MINE, LAUNCHED, AGAIN], AGAIN),
        ([MINE, AGAIN, LAUNCHED], AGAIN),
        ([MINE, ENDED, LAUNCHED, AGAIN], ENDED),
        ([MINE, NEXT, LAUNCHED, THEIRS], NEXT),
    ],
)
def test_late_writes_and_other_sequences_do_not_change_a_sequence(tail: list[RetryRecord], latest: object) -> None:
    assert find_latest(tail, "run0") == latest


def test_own_unconfirmed_launches_do_not_count() -> None:
    assert find_latest([MINE, LAUNCHED], "run0", [LAUNCHED]) == MINE


def test_an_attempt_of_version_2_1_is_open_only_at_the_end_of_the_stream() -> None:
    assert list_open([OTHER, MINE]) == [MINE, OTHER]
    assert list_open([MINE, OTHER]) == [OTHER]
    assert list_open([OTHER, MINE, LAUNCHED]) == [OTHER]


WAITS = replace(MINE, planned=replace(PLACE, failed=FAILED))
TAKEN = replace(WAITS, host="node-b", token="taken", claimed_from="node-a")


@pytest.mark.parametrize(
    ("old", "copies"),
    [([WAITS], [WAITS]), ([WAITS, ENDED], []), ([WAITS, ENDED, WAITS], [ENDED]), ([WAITS, TAKEN, WAITS], [TAKEN])],
    ids=["waiting", "ended", "late-write", "taken-over"],
)
def test_no_trim_ends_or_reopens_an_attempt(old, copies):
    others = [Settled(SettleReason.LAUNCHED, "node-c", f"{n}", NOW, 1, f"other{n}") for n in range(4)]
    assert plan_trim([*old, *others], 8).copies == copies
    stream = [*old, *others, *copies]
    assert plan_trim(stream, 8).copies == []
    assert all(list_open(stream[cut:]) == list_open(old) for cut in range(len(old) + 1))
