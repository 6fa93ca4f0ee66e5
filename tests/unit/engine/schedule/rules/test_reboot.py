"""An @reboot job runs once per host and boot of the machine or container."""

from typing import Any

import pytest

from cronstable.model.clock import Instant
from cronstable_daemon.engine.schedule.rules.reboot import (
    Boot,
    Marker,
    RebootDecision,
    decide_after_marking,
    decide_start,
    parse_boot_id,
    parse_init_start,
)

BOOT = Boot("b1", 700)
MARK = Marker("node-a", BOOT, "digest", 5.0)


def decide(records: Any = (), **changes: Any) -> RebootDecision:
    facts: dict[str, Any] = {
        "host": "node-a",
        "boot": BOOT,
        "now": Instant(wall=9000.0, boot=10.0),
        "survives": False,
        "fail_closed": False,
    }
    return decide_start(records, **{**facts, **changes})


def test_a_job_that_ran_in_this_boot_does_not_run_again() -> None:
    assert decide([MARK.encode()]) is RebootDecision.RAN


@pytest.mark.parametrize(
    "other",
    [
        Marker("node-b", BOOT, "digest", 5.0),
        Marker("node-a", Boot("b0", 700), "digest", 5.0),
        Marker("node-a", Boot("b1", 600), "digest", 9999.0),
    ],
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


@pytest.mark.parametrize(
    ("written_at", "uptime", "expected"),
    [
        pytest.param(8998.0, 10.0, RebootDecision.RAN, id="in this container"),
        pytest.param(8996.0, 10.0, RebootDecision.RUN, id="in an earlier container"),
        pytest.param(5.0, 3600.0, RebootDecision.RAN, id="before the machine's clock was set"),
    ],
)
def test_a_marker_of_an_older_release_is_judged_by_its_time(
    written_at: float, uptime: float, expected: RebootDecision
) -> None:
    marker = {"host": "node-a", "bootId": "b1", "jobDigest": "digest", "at": written_at}
    assert decide([marker], now=Instant(wall=9000.0, boot=uptime)) is expected


@pytest.mark.parametrize("text", ["", "1 (init) S 0 1 1", f"1 (init) S{' x' * 30}"])
def test_an_odd_description_of_process_1_has_no_start(text: str) -> None:
    assert parse_init_start(text) is None


def test_surviving_process_counts_as_this_boots_run() -> None:
    for records in (None, [], [MARK.encode()]):
        assert decide(records, survives=True, fail_closed=True) is RebootDecision.SURVIVES


def test_survivor_marker_is_flagged_and_counts() -> None:
    survivor = Marker("node-a", BOOT, "digest", 5.0, survived=True).encode()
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
