"""Retry records: their stored form, and the decisions at startup and during a scan."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from cronstable.retry.rules.policy import RetryPolicy
from cronstable.retry.rules.records import (
    TAKEOVER_GRACE,
    Handoff,
    JobFacts,
    Leave,
    Pending,
    PlannedAttempt,
    Rearm,
    RetryRecord,
    Settle,
    Settled,
    SettleReason,
    TakeOver,
    decide_at_startup,
    decide_in_scan,
    decode,
    encode,
    is_still_owned,
    round_to_microseconds,
)

NOW = 1_800_000_000.0
PLACE = PlannedAttempt(2, "run0", int(NOW) - 100, "digest", NOW + 5, NOW - 5)
MINE = Pending(PLACE, "node-a", "token", NOW - 5)
FACTS = JobFacts("digest", enabled=True, reboot=False, policy=RetryPolicy(3))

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
)
RECORDS: st.SearchStrategy[RetryRecord] = st.one_of(
    st.builds(Pending, PLACES, TEXTS, TEXTS, INSTANTS, st.none() | TEXTS, st.none() | TEXTS, VOIDS),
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


# -- at boot


@pytest.mark.parametrize(("ahead", "delay"), [(5.0, 5.0), (0.0, 0.0), (-3600.0, 0.0), (3600.0, FACTS.policy.longest)])
def test_own_attempt_resumes_at_its_time_capped_by_the_policy(ahead: float, delay: float) -> None:
    mine = replace(MINE, place=replace(PLACE, not_before=NOW + ahead))
    assert decide_at_startup(mine, FACTS, host="node-a", boot_id=None, now=NOW) == Rearm(mine, delay)


SETTLED_BY = [
    (replace(FACTS, digest=None), SettleReason.JOB_REMOVED),
    (replace(FACTS, enabled=False), SettleReason.DISABLED),
    (replace(FACTS, digest="other"), SettleReason.CONFIG_CHANGED),
    (replace(FACTS, policy=RetryPolicy(1)), SettleReason.EXHAUSTED),
    (replace(FACTS, last_start=NOW - 4), SettleReason.SUPERSEDED_BY_RUN),
    (replace(FACTS, last_scheduled=int(NOW) - 99), SettleReason.SUPERSEDED_BY_RUN),
]


def test_manual_run_does_not_supersede_a_resumed_sequence() -> None:
    assert isinstance(
        decide_at_startup(MINE, replace(FACTS, last_start=NOW - 4), host="node-a", boot_id=None, now=NOW), Rearm
    )


@pytest.mark.parametrize(("facts", "reason"), [one for one in SETTLED_BY if one[0].last_start is None])
def test_obsolete_own_attempt_is_settled_at_boot(facts: JobFacts, reason: SettleReason) -> None:
    assert decide_at_startup(MINE, facts, host="node-a", boot_id=None, now=NOW) == Settle(reason)


def test_an_own_attempt_older_than_the_starting_deadline_is_settled() -> None:
    facts = replace(FACTS, deadline=60.0)
    late = replace(MINE, place=replace(PLACE, not_before=NOW - 61))
    assert decide_at_startup(late, facts, host="node-a", boot_id=None, now=NOW) == Settle(
        SettleReason.STARTING_DEADLINE
    )
    assert isinstance(decide_at_startup(MINE, facts, host="node-a", boot_id=None, now=NOW + 64), Rearm)


@pytest.mark.parametrize(
    ("then", "now", "settled"), [("b1", "b2", True), ("b1", "b1", False), (None, "b1", False), ("b1", None, False)]
)
def test_an_attempt_of_a_reboot_job_is_settled_only_after_a_real_reboot(
    then: str | None, now: str | None, settled: bool
) -> None:
    mine = replace(MINE, boot_id=then)
    found = decide_at_startup(mine, replace(FACTS, reboot=True), host="node-a", boot_id=now, now=NOW)
    assert found == (Settle(SettleReason.REBOOTED) if settled else Rearm(mine, 5.0))
    assert isinstance(decide_at_startup(mine, FACTS, host="node-a", boot_id=now, now=NOW), Rearm)


@pytest.mark.parametrize(
    "newest",
    [
        None,
        replace(MINE, host="node-b"),
        Handoff(PLACE, "node-a", "t", NOW),
        Settled(SettleReason.LAUNCHED, "node-a", "t", NOW),
    ],
)
def test_other_records_are_left_alone_at_boot(newest: RetryRecord | None) -> None:
    assert decide_at_startup(newest, FACTS, host="node-a", boot_id=None, now=NOW) == Leave()


# -- in a scan


def scan(
    newest: RetryRecord | None, facts: JobFacts = FACTS, now: float = NOW, grace: float = TAKEOVER_GRACE
) -> object:
    return decide_in_scan(newest, facts, unsure=None, grace=grace, now=now)


def test_a_handoff_is_claimed_at_once() -> None:
    assert scan(Handoff(PLACE, "node-b", "t", NOW)) == TakeOver(PLACE, "node-b")


def test_an_attempt_of_another_node_is_claimed_only_when_it_is_overdue() -> None:
    due = PLACE.not_before + TAKEOVER_GRACE
    assert scan(MINE, now=due - 0.001) == Leave(due)
    assert scan(MINE, now=due) == TakeOver(PLACE, "node-a")


def test_takeover_without_grace_happens_at_the_due_time() -> None:
    assert scan(MINE, now=NOW + 4.9, grace=0.0) == Leave(NOW + 5)
    assert scan(MINE, now=NOW + 5.0, grace=0.0) == TakeOver(PLACE, "node-a")


def test_own_unconfirmed_record_is_claimed_at_once() -> None:
    assert decide_in_scan(MINE, FACTS, unsure=MINE, grace=TAKEOVER_GRACE, now=NOW) == TakeOver(PLACE, "node-a")
    assert isinstance(
        decide_in_scan(MINE, FACTS, unsure=replace(MINE, token="x"), grace=TAKEOVER_GRACE, now=NOW), Leave
    )


@pytest.mark.parametrize(("facts", "reason"), SETTLED_BY)
def test_a_claim_is_validated_and_a_different_configuration_is_no_reason_to_settle(
    facts: JobFacts, reason: SettleReason
) -> None:
    elsewhere = {SettleReason.JOB_REMOVED, SettleReason.CONFIG_CHANGED, SettleReason.DISABLED}
    expected = Leave() if reason in elsewhere else Settle(reason)
    assert scan(MINE, facts, now=NOW + 100) == expected


@pytest.mark.parametrize("newest", [None, Settled(SettleReason.CANCELLED, "node-b", "t", NOW)])
def test_nothing_is_claimed_without_a_pending_attempt(newest: RetryRecord | None) -> None:
    assert scan(newest, now=NOW + 1000) == Leave()


def test_superseding_uses_the_original_arming_time() -> None:
    handed = Handoff(PLACE, "node-b", "t", NOW + 50)
    assert scan(handed, replace(FACTS, last_start=NOW - 4), now=NOW + 60) == Settle(SettleReason.SUPERSEDED_BY_RUN)
    assert scan(handed, replace(FACTS, last_start=NOW - 6), now=NOW + 60) == TakeOver(PLACE, "node-b")


# -- ownership


def test_newest_record_determines_the_owner() -> None:
    launched = Settled(SettleReason.LAUNCHED, "node-a", "t", NOW, 2)
    theirs = replace(MINE, host="node-b", token="other")
    assert is_still_owned([theirs, MINE], MINE, [])
    assert is_still_owned([MINE, launched], MINE, [launched])
    assert not is_still_owned([MINE, launched], MINE, [])
    assert not is_still_owned([MINE, theirs], MINE, [launched])
    assert not is_still_owned([MINE, theirs, launched], MINE, [launched])
    assert not is_still_owned([], MINE, [])
