"""The limits of ``sla`` one by one."""

import pytest

from cronstable_daemon.features.monitors.rules.lateness import Breach, Check, SlaFacts, find_breaches, read_limits

ALL = {Check.LATE_START: 60.0, Check.LONG_RUN: 100.0, Check.NO_SUCCESS: 1000.0, Check.SHORT_RUN: 10.0}
NOW = 10_000.0


@pytest.mark.parametrize(
    ("facts", "check", "observed"),
    [
        (SlaFacts(NOW, due=9_900), Check.LATE_START, 100.0),
        (SlaFacts(NOW, oldest_start=9_899.0), Check.LONG_RUN, 101.0),
        (SlaFacts(NOW, success_since=8_999.0), Check.NO_SUCCESS, 1_001.0),
        (SlaFacts(NOW, last_duration=9.5), Check.SHORT_RUN, 9.5),
        (SlaFacts(NOW, late_start=61.0), Check.LATE_START, 61.0),
        (SlaFacts(NOW, long_run=100.5), Check.LONG_RUN, 100.5),
        (SlaFacts(NOW, oldest_start=9_899.0, long_run=500.0), Check.LONG_RUN, 101.0),
    ],
)
def test_each_limit_is_a_check_of_its_own(facts: SlaFacts, check: Check, observed: float) -> None:
    assert [(b.check, b.threshold, b.observed) for b in find_breaches(ALL, facts)] == [(check, ALL[check], observed)]
    assert find_breaches({c: s for c, s in ALL.items() if c is not check}, facts) == ()


@pytest.mark.parametrize(
    "facts",
    [
        SlaFacts(NOW),
        SlaFacts(NOW, due=9_940),
        SlaFacts(NOW, oldest_start=9_900.0),
        SlaFacts(NOW, success_since=9_000.0),
        SlaFacts(NOW, last_duration=10.0),
        SlaFacts(NOW, late_start=60.0, long_run=100.0),
        SlaFacts(NOW, due=10_060, oldest_start=10_060.0, success_since=10_060.0),
    ],
)
def test_reaching_a_limit_exactly_is_no_breach(facts: SlaFacts) -> None:
    assert find_breaches(ALL, facts) == ()


def test_description_names_the_key_and_observed_value() -> None:
    found = find_breaches(ALL, SlaFacts(NOW, due=9_900, oldest_start=9_800.0, success_since=1.0, last_duration=1.0))
    assert [b.check for b in found] == list(Check)
    for breach in found:
        assert breach.description.endswith(f" (sla.{breach.check.key})")
    assert Breach(Check.NO_SUCCESS, 93_600, 183_600.454).description.startswith(
        "no run has succeeded for 2 d 3 h; the limit is 1 d 2 h "
    )
    assert "took only 0.03 s; the limit is 5 s " in Breach(Check.SHORT_RUN, 5, 0.0299446).description


def test_limits_are_read_from_the_job() -> None:
    assert read_limits({}) == {}
    assert read_limits({"sla": {"lateAfterSeconds": 5}}) == {Check.LATE_START: 5.0}


def test_description_distinguishes_past_and_ongoing_breaches() -> None:
    over = [b.description for b in find_breaches(ALL, SlaFacts(NOW, late_start=61.0, long_run=101.0))]
    assert over == [
        "a run has started 1 min 1 s after its scheduled time; the limit is 1 min (sla.lateAfterSeconds)",
        "a run took 1 min 41 s; the limit is 1 min 40 s (sla.maxRuntimeSeconds)",
    ]
