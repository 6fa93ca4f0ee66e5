"""The environment variables that identify a run's occurrence."""

from dataclasses import replace
from datetime import datetime
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cronstable.cron.expression import Schedule
from cronstable.model.run_date import RunDate, compute_date
from cronstable.model.runs import RunKey, Trigger
from cronstable_daemon.engine.occurrences.ids import (
    build_occurrence_env,
    format_scheduled_at,
    make_occurrence_id,
)

KEY = RunKey("r1", "backup", 1767225600)


def test_every_run_gets_the_promised_variables() -> None:
    env = build_occurrence_env(KEY, "node-a", "prod", catchup=False, fence=7)
    assert env == {
        "CRONSTABLE_JOB_NAME": "backup",
        "CRONSTABLE_SCHEDULED_AT": "2026-01-01T00:00:00Z",
        "CRONSTABLE_OCCURRENCE_ID": make_occurrence_id("prod", "backup", 1767225600),
        "CRONSTABLE_ATTEMPT": "0",
        "CRONSTABLE_RUN_ID": "r1",
        "CRONSTABLE_NODE": "node-a",
        "CRONSTABLE_CATCHUP": "0",
        "CRONSTABLE_FENCE": "7",
    }


def test_fence_variable_is_omitted_without_a_fence() -> None:
    assert "CRONSTABLE_FENCE" not in build_occurrence_env(KEY, "n", "d", catchup=True)


def test_late_start_sets_the_catchup_variable() -> None:
    assert build_occurrence_env(KEY, "n", "d", catchup=True)["CRONSTABLE_CATCHUP"] == "1"


def test_all_attempts_at_one_occurrence_share_its_id() -> None:
    retry = replace(KEY, run_id="r2", attempt=1, trigger=Trigger.RETRY)
    first, second = (build_occurrence_env(key, "n", "d", catchup=False) for key in (KEY, retry))
    assert first["CRONSTABLE_OCCURRENCE_ID"] == second["CRONSTABLE_OCCURRENCE_ID"]
    assert second["CRONSTABLE_ATTEMPT"] == "1"


def test_a_manual_run_has_no_time_and_an_occurrence_of_its_own() -> None:
    keys = [RunKey(run_id, "backup", None, trigger=Trigger.MANUAL) for run_id in ("m1", "m2")]
    one, two = (build_occurrence_env(key, "n", "d", catchup=False) for key in keys)
    assert one["CRONSTABLE_SCHEDULED_AT"] == ""
    assert one["CRONSTABLE_OCCURRENCE_ID"] != two["CRONSTABLE_OCCURRENCE_ID"]


def test_a_retry_of_a_manual_run_keeps_the_occurrence_of_its_first_attempt() -> None:
    first = build_occurrence_env(RunKey("m1", "backup", None), "n", "d", catchup=False)
    again = build_occurrence_env(RunKey("m2", "backup", None, 1), "n", "d", catchup=False, first_run_id="m1")
    assert again["CRONSTABLE_OCCURRENCE_ID"] == first["CRONSTABLE_OCCURRENCE_ID"]


@given(st.tuples(st.text(), st.text()), st.tuples(st.text(), st.text()))
def test_different_deployments_and_jobs_never_share_an_occurrence(one: tuple[str, str], two: tuple[str, str]) -> None:
    assert (make_occurrence_id(*one, 60) == make_occurrence_id(*two, 60)) == (one == two)


def test_the_time_is_written_with_whole_seconds_in_utc() -> None:
    assert format_scheduled_at(0) == "1970-01-01T00:00:00Z"


@pytest.mark.parametrize("line", ["0 0 * * *", "30 0 * * *", "30 1 * * *", "30 2 * * *", "0 23 * * *", "30 23 * * *"])
@pytest.mark.parametrize("zone", ["UTC", "Europe/Berlin", "America/Havana", "America/Nuuk", "Pacific/Auckland"])
def test_the_nights_of_a_year_get_each_date_once(zone, line):
    schedule = Schedule.parse(line, job_name="", zone=ZoneInfo(zone))
    start = int(datetime(2025, 1, 1, tzinfo=schedule.zone).timestamp())
    dates = [compute_date(schedule, at).day for at in schedule.fires(start - 1, 2**31, 365)]
    assert (dates[0], dates[-1], len(set(dates))) == ("2025-01-01", "2025-12-31", 365)


@pytest.mark.parametrize("line", ["30 23 * * *", "@manual"])
@pytest.mark.parametrize(("at", "date"), [(None, ""), (1767222000, "2026-01-01")])
def test_a_manual_run_has_the_date_of_its_time_or_none(line, at, date):
    found = compute_date(Schedule.parse(line, job_name="", zone=ZoneInfo("Europe/Berlin")), at)
    assert found == RunDate(date, "Europe/Berlin")
