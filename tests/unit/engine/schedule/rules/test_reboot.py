"""An @reboot job runs once per operating system boot and host."""

from __future__ import annotations

from typing import Any

import pytest

from cronstable.engine.schedule.rules.reboot import (
    Marker,
    RebootDecision,
    decide_after_marking,
    decide_start,
    parse_boot_id,
)

MARK = Marker("node-a", "b1", "digest", 5.0)


def decide(records: Any = (), **changes: Any) -> RebootDecision:
    facts: dict[str, Any] = {
        "host": "node-a",
        "boot": "b1",
        "survives": False,
        "fail_closed": False,
    }
    return decide_start(records, **{**facts, **changes})


def test_a_job_that_ran_in_this_boot_does_not_run_again() -> None:
    assert decide([MARK.encode()]) is RebootDecision.RAN


@pytest.mark.parametrize(
    "other",
    [Marker("node-b", "b1", "digest", 5.0), Marker("node-a", "b0", "digest", 5.0)],
)
def test_a_marker_counts_for_its_host_and_its_boot_alone(other: Marker) -> None:
    assert decide([other.encode()]) is RebootDecision.RUN
    assert decide([MARK.encode(), other.encode()]) is RebootDecision.RAN


@pytest.mark.parametrize(
    ("fail_closed", "expected"), [(False, RebootDecision.RUN_UNMARKED), (True, RebootDecision.UNKNOWN)]
)
def test_unverifiable_marker_follows_the_failure_policy(fail_closed: bool, expected: RebootDecision) -> None:
    assert decide(None, fail_closed=fail_closed) is expected
    assert decide([MARK.encode()], boot=None, fail_closed=fail_closed) is expected
    assert decide_after_marking(False, fail_closed=fail_closed) is expected
    assert decide_after_marking(True, fail_closed=fail_closed) is RebootDecision.RUN


def test_surviving_process_counts_as_this_boots_run() -> None:
    for records in (None, [], [MARK.encode()]):
        assert decide(records, survives=True, fail_closed=True) is RebootDecision.SURVIVES


def test_survivor_marker_is_flagged_and_counts() -> None:
    survivor = Marker("node-a", "b1", "digest", 5.0, survived=True).encode()
    assert survivor["survived"] is True
    assert "survived" not in MARK.encode()
    assert decide([survivor]) is RebootDecision.RAN


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("6F1C7B0E-0d6e-4a55-9b6f-0a1b2c3d4e5f\n", "6f1c7b0e-0d6e-4a55-9b6f-0a1b2c3d4e5f"),
        ("", None),
        (None, None),
        ("  \n", None),
        ("not a boot id", None),
        ("a" * 65, None),
        ("abc", None),
    ],
)
def test_boot_id_validation(text: str | None, expected: str | None) -> None:
    assert parse_boot_id(text) == expected


def test_foreign_record_is_ignored() -> None:
    assert decide([{}, {"host": "node-a"}, {"host": 1, "bootId": [], "jobDigest": {}}]) is RebootDecision.RUN
