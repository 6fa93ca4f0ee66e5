"""The sources ``dates`` and ``holidays``."""

import subprocess
import sys
from datetime import UTC, date, datetime
from zoneinfo import ZoneInfo

import pytest


def get_calendar(result):
    (calendar,) = result.config.jobs[0].schedule.calendars
    return calendar


@pytest.mark.parametrize("zone", ["Pacific/Kiritimati", "America/Los_Angeles"])
def test_days_and_ranges_are_whole_days_in_the_zone_of_the_job(load_calendar, zone):
    result = load_calendar("{dates: [2027-03-12, 2027-03-14 .. 2027-03-15]}", schedule="0 0,23 * * *", zone=zone)
    start = int(datetime(2027, 3, 11, tzinfo=ZoneInfo(zone)).timestamp())
    times = result.config.jobs[0].schedule.fires(start - 1, 2**32, 6)
    assert [datetime.fromtimestamp(t, ZoneInfo(zone)).day for t in times] == [11, 11, 13, 13, 16, 16]
    assert not result.findings


@pytest.mark.parametrize(
    ("calendar", "path", "message", "hint"),
    [
        ("{dates: [2027-01-04, 2027-02-29]}", ("dates", 1), "no day 2027-02-29", "01 to 28"),
        ("{dates: [2027-24-12]}", ("dates", 0), "no day 2027-24-12", "YEAR-MONTH-DAY"),
        ("{dates: [9999-12-31]}", ("dates", 0), "year 9999", "1970 to 2099"),
        ("{dates: [2027-01-06..2027-01-04]}", ("dates", 0), "ends before it starts", "2027-01-04..2027-01-06"),
        ("{dates: [2027-01-04 - 2027-01-06]}", ("dates", 0), "not a day", "write 2027-01-04..2027-01-06"),
        ("{dates: [04.01.2027]}", ("dates", 0), "not a day", "YEAR-MONTH-DAY"),
        ("{dates: ['2027-01-04T09:00']}", ("dates", 0), "not a day", "whole days"),
        pytest.param("{dates: [%s]}" % ("a," * 20_001), ("dates",), "limit is 20,000", "ranges", id="too many"),
        ("{holidays: {country: Germny}}", ("holidays", "country"), "unknown country", "DE (Germany)"),
        ("{holidays: {country: XX}}", ("holidays", "country"), "unknown country", "ISO 3166-1"),
        ("{holidays: {country: DE-BY}}", ("holidays", "country"), "unknown country", "subdivision: BY"),
        ("{holidays: {country: false}}", ("holidays", "country"), "unknown country", '"NO"'),
        ("{holidays: {country: DE, subdivision: Bayren}}", ("holidays", "subdivision"), "of DE", "BY"),
        ("{holidays: {country: DK, subdivision: X}}", ("holidays", "subdivision"), "of DK", "remove the key"),
        ("{ical: gone.ics}", ("ical",), "gone.ics cannot be read", "correct the path"),
        ("{ical: 'https://example.org/private-key/a.ics'}", ("ical",), "not a URL", "download"),
    ],
)
def test_a_mistake_gets_its_place_and_a_remedy(load_calendar, calendar, path, message, hint):
    result = load_calendar(calendar)
    (finding,) = result.findings
    assert (result.config, finding.line, finding.path) == (None, 2, ("calendars", "c", *path))
    assert message in finding.message
    assert hint in finding.hint


@pytest.mark.parametrize(
    ("dates", "warning"),
    [
        ("2026-01-01, 2027-01-31", None),
        ("2027-01-01..2027-01-30", "is about to run out: its last date is 2027-01-30"),
        ("2026-11-30", "has run out: its last date is 2026-11-30"),
        ("", "has no dates"),
    ],
)
def test_dates_that_run_out_are_a_warning(load_calendar, dates, warning):
    result = load_calendar(f"{{dates: [{dates}]}}")
    assert [finding.message for finding in result.findings] == ([f"calendar 'c' {warning}"] if warning else [])
    assert get_calendar(result).horizon is None


@pytest.mark.parametrize(
    ("keys", "day", "label"),
    [
        ("country: DE, subdivision: BY", "2027-01-06", "Epiphany (Heilige Drei Könige)"),
        ("country: germany, subdivision: Bayern", "2027-01-06", "Epiphany (Heilige Drei Könige)"),
        ("country: de, subdivision: de-by", "2099-01-06", "Epiphany (Heilige Drei Könige)"),
        ("country: DE, subdivision: none", "2027-01-06", None),
        ("country: NO", "2027-05-17", "Constitution Day"),
        ("country: CA, subdivision: ON", "2027-02-15", "Family Day"),
        ("country: AT, subdivision: 9", "2027-10-26", "National Day (Nationalfeiertag)"),
        ("country: US", "2027-12-31", "New Year's Day (observed)"),
        ("country: UK, subdivision: England", "2027-03-29", "Easter Monday"),
    ],
)
def test_holidays_have_the_same_names_in_any_locale(load_calendar, monkeypatch, keys, day, label):
    monkeypatch.setenv("LANGUAGE", "th")
    result = load_calendar(f"{{holidays: {{{keys}}}}}")
    labels = {str(one): one.label for one in get_calendar(result).exclusions}
    assert labels[day].startswith(label) if label else day not in labels
    assert not result.findings


def test_holidays_end_where_the_library_stops_knowing_them(load_calendar):
    horizon = get_calendar(load_calendar("{holidays: {country: IN}}")).horizon
    assert date(2036, 1, 1) <= horizon < date(2100, 1, 1)
    now = datetime(horizon.year - 1, 12, 1, tzinfo=UTC).timestamp()
    assert "upgrade the package" in load_calendar("{holidays: {country: IN}}", now=now).findings[0].hint


def test_a_library_is_imported_only_for_its_kind_of_calendar(tmp_path):
    (tmp_path / "a.yaml").write_text("calendars: {c: {dates: [2099-01-01]}}\njobs: []\n")
    command = [sys.executable, "-X", "importtime", "-m", "cronstable", "-v", "-c", tmp_path / "a.yaml"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)
    imported = {line.rpartition("|")[2].strip() for line in done.stderr.splitlines()}
    assert "cronstable_calendars.expiry" in imported
    assert not imported & {"holidays", "icalendar", "recurring_ical_events"}


@pytest.mark.parametrize(("country", "is_warned"), [("GB", True), ("CH", True), ("FR", False), ("NO", False)])
def test_a_country_whose_parts_all_have_more_holidays_gets_a_warning(load_calendar, country, is_warned):
    result = load_calendar(f"{{holidays: {{country: '{country}'}}}}")
    assert result.config is not None
    assert ["subdivision" in finding.hint for finding in result.findings] == [True] * is_warned
    for finding in result.findings:
        for code in (*finding.allowed[:2], "none"):
            assert not load_calendar(f"{{holidays: {{country: '{country}', subdivision: {code}}}}}").findings
