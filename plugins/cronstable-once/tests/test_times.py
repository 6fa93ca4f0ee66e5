"""Which scheduled time a call stands for, and which arguments are refused."""

import random
from datetime import UTC, datetime, timedelta

import pytest
from cronstable_once import CallRefused
from cronstable_once.lines import is_repetition
from cronstable_once.request import build_request
from cronstable_once.times import format_time

from cronstable.api import find_zone

NIGHTLY = "0 2 * * *"


def build(schedule=NIGHTLY, name="job", at=None, timezone="UTC", tolerance=600):
    options = {"timezone": timezone, "tolerance": tolerance, "no_overlap": False, "run_anyway": False}
    return build_request(name, schedule=schedule, scheduled_at=at and datetime.fromisoformat(at), **options)


def find(now, *arguments, known_zone=None, **options):
    return build(*arguments, **options).find_occurrence(datetime.fromisoformat(now).timestamp(), known_zone)


@pytest.mark.parametrize(
    ("schedule", "now", "expected"),
    [
        (NIGHTLY, "02:00:00", "02:00:00"),
        (NIGHTLY, "01:59:59.9", "02:00:00"),
        (NIGHTLY, "01:59:00", "02:00:00"),
        (NIGHTLY, "01:50:00", "02:00:00"),
        ("0 * * * *", "01:55:00", "02:00:00"),
        (NIGHTLY, "02:10:00", "02:00:00"),
        ("* * * * *", "02:00:29.9", "02:00:00"),
        ("* * * * *", "02:00:30", "02:00:00"),
        ("* * * * *", "02:00:53", "02:00:00"),
        ("* * * * *", "02:00:55", "02:01:00"),
        ("*/5 * * * *", "02:04:00", "02:00:00"),
        ("0,1 2 * * *", "02:05:00", "02:01:00"),
        ("*/2 * * * * * *", "02:00:00.9", "02:00:00"),
        ("every 90m", "01:31:00", "01:30:00"),
    ],
)
def test_a_call_stands_for_the_latest_time_that_is_due(schedule, now, expected):
    assert format_time(find(f"2027-01-05T{now}Z", schedule).at) == f"2027-01-05T{expected}Z"


@pytest.mark.parametrize("now", ["01:49:59", "02:10:01", "02:15:00", "03:00:00", "14:00:00"])
def test_a_call_far_from_any_time_is_refused(now):
    with pytest.raises(CallRefused, match=r"not within 600 s after a time of '0 2 \* \* \*' in UTC.*2027-01-05T02:00"):
        find(f"2027-01-05T{now}Z")


@pytest.mark.parametrize("tolerance", [4 * 3600, 14400.0, "14400", "4h", "3h60m", timedelta(hours=4)])
def test_a_larger_tolerance_admits_a_later_call(tolerance):
    assert format_time(find("2027-01-05T06:00Z", tolerance=tolerance).at) == "2027-01-05T02:00:00Z"
    with pytest.raises(CallRefused):
        find("2027-01-05T06:00:01Z", tolerance=tolerance)


@pytest.mark.parametrize("schedule", [NIGHTLY, "0 * * * *", "*/5 * * * *", "0 2 1 * *", "0 2 * * 1-5", "every 90m"])
def test_no_tolerance_lets_a_call_take_a_future_time(schedule):
    draw, request = random.Random(schedule), build(schedule, timezone="Europe/Berlin", tolerance="52w")
    for _ in range(200):
        now = datetime(2027, 1, 1, tzinfo=UTC).timestamp() + draw.uniform(0, 365 * 86_400)
        occurrence = request.find_occurrence(now)
        assert occurrence.at - 60 <= now < occurrence.after


@pytest.mark.parametrize(
    ("schedule", "now", "cause"),
    [
        ("0 0 2 * * *", "05T02:00", r"Spring .* write '0 0 2 \* \* \* \*'"),
        ("every 1h", "05T02:30", "; an interval trigger counts from the start of its process"),
        ("0 * * * *", "05T02:23", "an interval trigger counts from the start of its process"),
        ("*/15 * * * *", "05T02:12", "an interval trigger counts from the start of its process"),
        (NIGHTLY, "05T07:00:01", "probably uses another time zone"),
        (NIGHTLY, "05T02:23", "check the schedule and its time zone; for a late call, raise the tolerance"),
        ("0 2 * * 1", "05T02:00", "APScheduler and Quartz number the weekdays differently"),
        ("0 2 * * mon", "05T02:00", "check the schedule"),
        ("0 2 * * * 2027", "05T02:23", "check the schedule"),
    ],
)
def test_a_refusal_names_the_likely_cause(schedule, now, cause):
    with pytest.raises(CallRefused, match=cause):
        find(f"2027-01-{now}Z", schedule)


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


def test_the_tolerance_narrows_but_never_widens_how_early_a_call_may_be():
    for at in (None, "2027-01-05T02:00"):
        assert format_time(find("2027-01-05T01:51Z", at=at, tolerance="12h").at) == "2027-01-05T02:00:00Z"
        for now, tolerance in (("01:49", "12h"), ("01:55", "2m")):
            with pytest.raises(CallRefused):
                find(f"2027-01-05T{now}Z", at=at, tolerance=tolerance)


def test_a_named_time_is_in_the_zone_unless_it_has_an_offset():
    for at in ("2027-01-01T02:00", "2027-01-01T01:00Z"):
        assert format_time(find("2027-01-05T14:00Z", at=at, timezone="Europe/Berlin").at) == "2027-01-01T01:00:00Z"


@pytest.mark.parametrize(("at", "message"), [("2027-01-06T02:00", "in the future"), ("2027-01-05", "is not a time of")])
def test_a_named_time_must_be_due_and_scheduled(at, message):
    with pytest.raises(CallRefused, match=message):
        find("2027-01-05T14:00Z", at=at, tolerance="1d")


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
        *(({"tolerance": each}, "positive number .* 1h") for each in (float("nan"), "inf", "0s", "-1", "1 hour", "")),
        ({"schedule": "0 30 2 * * *"}, r"Spring .* write '0 30 2 \* \* \* \*'"),
        ({"schedule": "0 0 2 ? * MON-FRI"}, r"Quartz .* write '0 0 2 \? \* MON-FRI \*'"),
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


@pytest.fixture
def three_zones(monkeypatch):
    """Put 02:00 at 17:00Z for ``CRON_TZ``, at 07:00Z for ``TZ`` and at 01:00Z for the host."""
    monkeypatch.setenv("CRON_TZ", "Asia/Tokyo")
    monkeypatch.setenv("TZ", "America/New_York")
    monkeypatch.setattr(
        "cronstable_once.request.find_local_zone", lambda environ: find_zone(environ.get("TZ", "Europe/Berlin"))
    )


@pytest.mark.usefixtures("three_zones")
@pytest.mark.parametrize(
    ("now", "tolerance", "known_zone", "expected"),
    [
        ("17:00:01", 600, None, ("17:00", "Asia/Tokyo")),
        ("07:05:00", 600, None, ("07:00", "America/New_York")),
        ("01:00:01", 600, "Asia/Tokyo", ("01:00", "Europe/Berlin")),
        ("07:00:01", "1d", "Europe/Berlin", ("07:00", "America/New_York")),
        ("20:00:00", "1d", None, ("17:00", "Asia/Tokyo")),
        ("20:00:00", "1d", "Europe/Berlin", ("01:00", "Europe/Berlin")),
    ],
)
def test_the_zone_is_the_one_in_which_cron_has_fired(now, tolerance, known_zone, expected):
    occurrence = find(f"2027-01-05T{now}Z", timezone=None, tolerance=tolerance, known_zone=known_zone)
    assert (format_time(occurrence.at), occurrence.zone) == (f"2027-01-05T{expected[0]}:00Z", expected[1])


@pytest.mark.usefixtures("three_zones")
@pytest.mark.parametrize("options", [{"timezone": "UTC"}, {"timezone": None, "at": "2027-01-05T01:00Z"}])
def test_no_zone_is_guessed_for_a_named_zone_or_time(options):
    with pytest.raises(CallRefused):
        find("2027-01-05T01:00Z", **options)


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
        (("08T02:00", "0 2 * * 1-5", "UTC"), ("09T06:00", "0 6 * * 6,0", "Etc/UTC"), False),
        (("09T06:00", "0 6 * * sat", "UTC"), ("11T02:00", "0 2 * * 1-5", "UTC"), False),
        (("08T23:45", "*/15 * * * 1-5", "UTC"), ("09T00:00", "0 * * * 6,0", "UTC"), False),
        (("08T23:00", "0 23 * * 1-5", "UTC"), ("09T01:00", "0 1 * * 2-6", "UTC"), True),
        (("08T23:00", "0 23 * * 1,3,5", "UTC"), ("09T00:00", "0 1 * * 2,4,6", "Europe/Berlin"), True),
        (("05T03:00", "0 2,3 * * *", "UTC"), ("05T04:00", "0 4,5 * * *", "UTC"), True),
    ],
)
def test_a_disagreement_is_told_from_an_edit(latest, new, expected):
    both = (find(f"2027-01-{now}Z", schedule, timezone=zone) for now, schedule, zone in (latest, new))
    assert is_repetition(*both) is expected
