"""Which scheduled time a call stands for, and which arguments are refused."""

from datetime import datetime

import pytest
from cronstable_once import CallRefused
from cronstable_once.request import build_request
from cronstable_once.times import format_time, is_repetition

NIGHTLY = "0 2 * * *"


def build(schedule=NIGHTLY, name="job", at=None, timezone="UTC", tolerance=600):
    options = {"timezone": timezone, "tolerance": tolerance, "no_overlap": False, "run_anyway": False}
    return build_request(name, schedule=schedule, scheduled_at=at and datetime.fromisoformat(at), **options)


def find(now, *arguments, **options):
    return build(*arguments, **options).find_occurrence(datetime.fromisoformat(now).timestamp())


@pytest.mark.parametrize(
    ("schedule", "now", "expected"),
    [
        (NIGHTLY, "02:00:00", "02:00:00"),
        (NIGHTLY, "01:59:59.9", "02:00:00"),
        (NIGHTLY, "01:50:00", "02:00:00"),
        (NIGHTLY, "02:10:00", "02:00:00"),
        ("* * * * *", "02:00:29.9", "02:00:00"),
        ("* * * * *", "02:00:30", "02:00:00"),
        ("* * * * *", "02:00:30.1", "02:01:00"),
        ("0,1 2 * * *", "02:05:00", "02:01:00"),
        ("*/2 * * * * * *", "02:00:00.9", "02:00:00"),
        ("every 90m", "01:31:00", "01:30:00"),
    ],
)
def test_a_call_stands_for_the_nearest_time(schedule, now, expected):
    assert format_time(find(f"2027-01-05T{now}Z", schedule).at) == f"2027-01-05T{expected}Z"


@pytest.mark.parametrize("now", ["01:49:59", "02:10:01", "02:15:00", "03:00:00", "14:00:00"])
def test_a_call_far_from_any_time_is_refused(now):
    with pytest.raises(CallRefused, match=r"more than 600 s from any time of '0 2 \* \* \*' in UTC.*2027-01-05T02:00"):
        find(f"2027-01-05T{now}Z")


def test_a_larger_tolerance_admits_a_later_call():
    assert format_time(find("2027-01-05T05:00Z", tolerance=4 * 3600).at) == "2027-01-05T02:00:00Z"


@pytest.mark.parametrize(
    ("schedule", "now", "expected"),
    [
        # Cron starts a skipped time at the end of the gap. Other schedulers start it an hour after its usual time.
        ("30 2 * * *", "2027-03-28T03:00:01+02:00", "2027-03-28T01:00:00Z"),
        ("30 2 * * *", "2027-03-28T03:30:01+02:00", "2027-03-28T01:00:00Z"),
        ("30 2 * * *", "2027-10-31T02:30:01+02:00", "2027-10-31T00:30:00Z"),
        ("30 2 * * *", "2027-10-31T02:30:01+01:00", "2027-10-31T00:30:00Z"),
        ("30 * * * *", "2027-10-31T02:30:01+02:00", "2027-10-31T00:30:00Z"),
        ("30 * * * *", "2027-10-31T02:30:01+01:00", "2027-10-31T01:30:00Z"),
    ],
)
def test_clock_changes_neither_drop_nor_repeat_a_fixed_time(schedule, now, expected):
    assert format_time(find(now, schedule, timezone="Europe/Berlin").at) == expected


def test_a_call_an_hour_late_is_refused_on_the_day_after_a_clock_change():
    with pytest.raises(CallRefused):
        find("2027-03-29T03:30+02:00", "30 2 * * *", timezone="Europe/Berlin")


def test_a_named_time_is_in_the_zone_unless_it_has_an_offset():
    for at in ("2027-01-01T02:00", "2027-01-01T01:00Z"):
        assert format_time(find("2027-01-05T14:00Z", at=at, timezone="Europe/Berlin").at) == "2027-01-01T01:00:00Z"


@pytest.mark.parametrize(("at", "message"), [("2027-01-06T02:00", "in the future"), ("2027-01-05", "is not a time of")])
def test_a_named_time_must_be_due_and_scheduled(at, message):
    with pytest.raises(CallRefused, match=message):
        find("2027-01-05T14:00Z", at=at)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"schedule": "H 2 * * *"}, r"write fixed values such as '\d+ 2 \* \* \*'"),
        ({"schedule": "@reboot"}, "write a cron expression"),
        ({"schedule": "0 0 30 2 *"}, "write a cron expression"),
        ({"schedule": "61 * * * *"}, "minute"),
        ({"schedule": None}, "give the schedule"),
        ({"timezone": "Mars/Olympus"}, "'Mars/Olympus' is unknown"),
        ({"timezone": ""}, "'' is unknown"),
        ({"tolerance": float("nan")}, "positive number"),
        ({"at": "2027-01-05T02:00:00.5"}, "whole second"),
        ({"at": "0001-01-01"}, "1970"),
        *(({"name": name}, "printable characters") for name in ("", " a", "a\n", "a\0b", "\udcff", "x" * 129)),
    ],
)
def test_a_wrong_argument_is_explained(options, message):
    with pytest.raises(ValueError, match=message):
        build(**options)


def test_names_that_look_alike_are_one_job():
    assert (
        build(name="cafe\N{COMBINING ACUTE ACCENT}").name == build(name="caf\N{LATIN SMALL LETTER E WITH ACUTE}").name
    )


def test_the_default_zone_is_the_hosts(monkeypatch):
    monkeypatch.setenv("TZ", "Asia/Kolkata")
    assert format_time(find("2027-01-05T20:30Z", timezone=None).at) == "2027-01-05T20:30:00Z"


@pytest.mark.parametrize(
    ("latest", "new", "expected"),
    [
        (("05T01:00", NIGHTLY, "Europe/Berlin"), ("05T02:00", NIGHTLY, "UTC"), True),
        (("05T02:00", NIGHTLY, "UTC"), ("05T07:00", NIGHTLY, "America/New_York"), True),
        (("05T02:00", "0 * * * *", "UTC"), ("05T02:30", "0 * * * *", "Asia/Kolkata"), True),
        (("05T03:00", "0 2,3 * * *", "UTC"), ("05T08:00", "0 2,3 * * *", "America/New_York"), True),
        (("05T02:00", NIGHTLY, "UTC"), ("05T03:00", "0 3 * * *", "UTC"), True),
        (("05T02:00", "0 2,3 * * *", "UTC"), ("05T03:00", "0 2,3 * * *", "Etc/UTC"), False),
        (("05T02:00", NIGHTLY, "UTC"), ("06T01:00", "0 1 * * *", "UTC"), False),
        (("05T02:00", NIGHTLY, "UTC"), ("06T01:00", NIGHTLY, "Europe/Berlin"), False),
        (("05T02:00", NIGHTLY, "UTC"), ("05T03:00", "0 * * * *", "UTC"), False),
    ],
)
def test_a_disagreement_is_told_from_an_edit(latest, new, expected):
    both = (find(f"2027-01-{now}Z", schedule, timezone=zone) for now, schedule, zone in (latest, new))
    assert is_repetition(*both) is expected
