"""The source ``ical``. The samples were written for these tests, in the shape that each program saves."""

import random
from datetime import UTC, date, datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
from dateutil.rrule import rrulestr

SAMPLES = Path(__file__).with_name("samples")
BERLIN = "TZID=Europe/Berlin"
EXPECTED = {
    "google": [
        "2027-01-04..2027-01-05 Inventur im Lager Mitte, danach Umzug der Datenbank ins Zentrum Süd",
        "2027-02-10T17:00Z 2:00:00 Release",
        "2027-03-05T21:00Z 4:00:00 Patching",
        "2027-03-20T07:00Z 2:00:00 Patching (moved)",
        "2027-03-26T21:00Z 4:00:00 Patching",
        "2027-04-09T20:00Z 4:00:00 Patching",
    ],
    "outlook": [
        "2027-01-29 Month end",
        "2027-03-08T14:00Z 1:00:00 Market open",
        "2027-03-15T13:00Z 1:00:00 Market open",
        "2027-03-30 Month end",
        "2027-04-30 Month end",
        "2027-06-15T08:00Z 2:00:00 Failover test",
        "2027-07-01 Works outing",
    ],
    "apple": sorted(
        [
            "2027-08-01T12:00 1:00:00 Lunch",
            "2027-11-07T00:00Z 1:00:00 Move",
            "2027-11-09T01:00Z 1:00:00 Move",
            *(f"{year}-12-24..{year}-12-26 Winter break 🎄" for year in range(2026, 2100)),
        ]
    ),
}


def wrap(*events, head=""):
    """Return a file. The lines of an event are separated by spaces, and the first event's first line is line 3."""
    body = "".join("BEGIN:VEVENT\n" + event.replace(" ", "\n") + "\nEND:VEVENT\n" for event in events)
    return f"BEGIN:VCALENDAR\n{head}{body}END:VCALENDAR\n"


def get_calendar(result):
    assert result.config, result.findings
    return result.config.jobs[0].schedule.calendars[0]


def show(result):
    def show_one(one):
        if not isinstance(one.start, datetime):
            return f"{one} {one.label}"
        start, end = (each.astimezone(UTC) if each.tzinfo else each for each in (one.start, one.end))
        return f"{start:%Y-%m-%dT%H:%M}{'Z' if start.tzinfo else ''} {end - start} {one.label}"

    return sorted(show_one(one).strip() for one in get_calendar(result).exclusions)


@pytest.fixture
def load_ics(load_calendar, tmp_path):
    def run(data, **keys):
        (tmp_path / "a.ics").write_bytes(data if isinstance(data, bytes) else data.encode())
        return load_calendar("{ical: a.ics}", **keys)

    return run


@pytest.mark.parametrize("line_end", [b"\r\n", b"\n", b"\r\r\n"])
@pytest.mark.parametrize("name", EXPECTED)
def test_the_export_of_each_program_gives_its_days_and_times(load_ics, name, line_end):
    result = load_ics((SAMPLES / f"{name}.ics").read_bytes().replace(b"\r\n", line_end))
    assert show(result) == EXPECTED[name]
    assert not result.findings


def test_bad_bytes_in_a_name_are_replaced_and_a_folded_character_is_joined(load_ics):
    event = b"BEGIN:VEVENT\nUID:a\nDTSTART;VALUE=DATE:20301224\nSUMMARY:B\xfcro Gr\xc3\n \xbcn\nEND:VEVENT\n"
    (line,) = show(load_ics(b"BEGIN:VCALENDAR\n" + event + b"END:VCALENDAR\n"))
    assert line.endswith("B\ufffdro Grün")


def test_joined_files_give_the_events_of_all(load_ics):
    joined = b"".join((SAMPLES / f"{name}.ics").read_bytes() for name in EXPECTED)
    assert show(load_ics(joined)) == sorted(line for lines in EXPECTED.values() for line in lines)


@pytest.mark.parametrize(
    ("events", "expected"),
    [
        (["DTSTART:20270104"], ["2027-01-04"]),
        (["DTSTART;VALUE=DATE:20270104 DTEND;VALUE=DATE:20270104"], ["2027-01-04"]),
        (["DTSTART;VALUE=DATE:20270104 DURATION:P1W"], ["2027-01-04..2027-01-10"]),
        (["DTSTART:20270104T090000Z"], ["2027-01-04T09:00Z 0:00:01"]),
        ([f"DTSTART;{BERLIN}:20270327T120000 DURATION:P1D"], ["2027-03-27T11:00Z 23:00:00"]),
        ([f"DTSTART;{BERLIN}:20270327T120000 DURATION:PT24H"], ["2027-03-27T11:00Z 1 day, 0:00:00"]),
        ([f"DTSTART;{BERLIN}:20271031T023000 DTEND:20271031T011500Z"], ["2027-10-31T00:30Z 0:45:00"]),
        (["DTSTART;TZID=/example.org/1/Asia/Tokyo:20270104T090000 DURATION:PT1H"], ["2027-01-04T00:00Z 1:00:00"]),
        (["DTSTART:20270104 RDATE;VALUE=DATE:20270106,20270108 EXDATE:20270108"], ["2027-01-04", "2027-01-06"]),
        (["DTSTART:20270104 RRULE:FREQ=DAILY;UNTIL=20270105T225959Z"], ["2027-01-04", "2027-01-05"]),
        (["DTSTART:20270104 RRULE:FREQ=DAILY;UNTIL=20270106T045959Z"], ["2027-01-04", "2027-01-05"]),
        (
            ["DTSTART:20270104T090000Z DURATION:PT1H RDATE;VALUE=PERIOD:20270105T090000Z/20270105T120000Z"],
            ["2027-01-04T09:00Z 1:00:00", "2027-01-05T09:00Z 3:00:00"],
        ),
        (
            [f"DTSTART;{BERLIN}:20270104T090000 DURATION:PT1H RRULE:FREQ=DAILY;UNTIL=20270106 EXDATE:20270105"],
            ["2027-01-04T08:00Z 1:00:00", "2027-01-06T08:00Z 1:00:00"],
        ),
        (
            [f"DTSTART;{BERLIN}:20270104T090000 DURATION:PT5M RRULE:FREQ=HOURLY;COUNT=2 EXDATE:20270104T090000Z"],
            ["2027-01-04T08:00Z 0:05:00"],
        ),
        (["UID:1 DTSTART:20270104", "UID:1 DTSTART:20270105"], ["2027-01-04", "2027-01-05"]),
        (["UID:1 SEQUENCE:2 DTSTART:20270104", "UID:1 SEQUENCE:1 DTSTART:20270105"], ["2027-01-04"]),
        (["UID:1 DTSTART:20270104", "UID:1 SEQUENCE:1 STATUS:CANCELLED"], []),
        (["UID:1 RECURRENCE-ID:20270104 DTSTART:20270105"], ["2027-01-05"]),
        (
            [
                "UID:1 DTSTART:20270104 RRULE:FREQ=DAILY STATUS:CANCELLED",
                "UID:1 RECURRENCE-ID:20270105 DTSTART:20270106",
            ],
            [],
        ),
        (
            ["UID:1 DTSTART:20270104 RRULE:FREQ=DAILY;COUNT=2", "UID:1 RECURRENCE-ID:20270104 STATUS:CANCELLED"],
            ["2027-01-05"],
        ),
        (
            [
                "UID:1 DTSTART:20270104 RRULE:FREQ=DAILY;COUNT=2",
                f"UID:1 RECURRENCE-ID:20270104 DTSTART;{BERLIN}:20270104T090000 DURATION:PT1H",
            ],
            ["2027-01-04T08:00Z 1:00:00", "2027-01-05"],
        ),
        (
            [
                "UID:1 DTSTART:20270104 RRULE:FREQ=WEEKLY;COUNT=3",
                "UID:1 RECURRENCE-ID;RANGE=THISANDFUTURE:20270111 DTSTART:20270112",
            ],
            ["2027-01-04", "2027-01-12", "2027-01-19"],
        ),
        (["DTSTART:20270104 SUMMARY:a\\nb\x1b[2J\\,<i>"], ["2027-01-04 a b[2J,<i>"]),
    ],
)
def test_events_exclude_what_a_calendar_program_shows(load_ics, events, expected):
    assert show(load_ics(wrap(*events))) == expected


def test_a_time_without_a_zone_is_in_the_zone_of_the_job(load_ics):
    text = wrap("DTSTART:20270104T090000 DTEND:20270104T110000", head="X-WR-TIMEZONE:America/Denver\n")
    schedule = load_ics(text, schedule="0 8-11 4 1 *", zone="Asia/Tokyo").config.jobs[0].schedule
    times = schedule.fires(1_798_000_000, 1_800_000_000, 9)
    assert [datetime.fromtimestamp(t, ZoneInfo("Asia/Tokyo")).hour for t in times] == [8, 11]


def test_an_edited_time_zone_applies_after_a_reload(load_ics):
    for offset, hour in (("+0100", "08"), ("+0300", "06")):
        rule = f"BEGIN:STANDARD\nDTSTART:19700101T000000\nTZOFFSETFROM:{offset}\nTZOFFSETTO:{offset}\nEND:STANDARD\n"
        head = f"BEGIN:VTIMEZONE\nTZID:Custom\n{rule}END:VTIMEZONE\n"
        result = load_ics(wrap("DTSTART;TZID=Custom:20270104T090000 DURATION:PT1H", head=head))
        assert show(result) == [f"2027-01-04T{hour}:00Z 1:00:00"]


@pytest.mark.parametrize("name", ["Europe/Berlin", "America/Santiago", "Australia/Lord_Howe"])
def test_repetitions_keep_their_local_time_like_dateutil(load_ics, name):
    rng, zone = random.Random(name), ZoneInfo(name)
    rules = ["DAILY", "WEEKLY;BYDAY=MO,SA", "MONTHLY;BYDAY=-1SU", "MONTHLY;BYMONTHDAY=31", "YEARLY;BYMONTH=4;BYDAY=1SU"]
    events, expected = [], []
    for _ in range(15):
        rule = f"FREQ={rng.choice(rules)};INTERVAL={rng.randint(1, 3)}"
        seed = datetime(2027, 1, 1, rng.randint(4, 20), tzinfo=zone) + timedelta(days=rng.randrange(365))
        times = list(rrulestr(f"{rule};COUNT={rng.randint(2, 5 if 'YEARLY' in rule else 30)}", dtstart=seed))
        head = f"DTSTART;TZID={name}:{times[0]:%Y%m%dT%H%M%S} DURATION:PT1H"
        until, removed = times[-1].astimezone(UTC), times.pop(rng.randrange(len(times))).astimezone(UTC)
        events.append(f"{head} RRULE:{rule};UNTIL={until:%Y%m%dT%H%M%SZ} EXDATE:{removed:%Y%m%dT%H%M%SZ}")
        expected += (f"{time.astimezone(UTC):%Y-%m-%dT%H:%MZ} 1:00:00" for time in times)
    assert show(load_ics(wrap(*events))) == sorted(expected)


@pytest.mark.parametrize(
    ("rule", "year", "horizon"),
    [
        ("FREQ=WEEKLY", 2026, date(2040, 1, 1)),
        ("FREQ=WEEKLY", 2029, date(2040, 1, 1)),
        ("FREQ=WEEKLY", 2030, date(2045, 1, 1)),
        ("FREQ=WEEKLY;UNTIL=99991231", 2026, date(2040, 1, 1)),
        ("FREQ=YEARLY", 2026, date(2100, 1, 1)),
        ("FREQ=WEEKLY;COUNT=50", 2026, None),
    ],
)
def test_an_endless_event_has_a_horizon_at_least_ten_years_away(load_ics, rule, year, horizon):
    result = load_ics(wrap(f"DTSTART:20270104 RRULE:{rule}"), now=datetime(year, 12, 31, tzinfo=UTC).timestamp())
    assert (get_calendar(result).horizon, list(result.findings)) == (horizon, [])


def test_events_that_run_out_are_a_warning(load_ics):
    (finding,) = load_ics(wrap("DTSTART:20261201T220000 DURATION:PT2H RRULE:FREQ=DAILY;COUNT=5")).findings
    assert finding.message == "calendar 'c' is about to run out: its last date is 2026-12-05"


@pytest.mark.parametrize(
    ("text", "line", "message"),
    [
        ("", 1, "the file is empty"),
        ("<!DOCTYPE html>", 1, "expected BEGIN:VCALENDAR"),
        (wrap("DTSTART:20270104")[:-25], 2, "ends before END:VEVENT"),
        (wrap("DTSTART:20270104").replace("END:VEVENT\n", ""), 4, "expected END:VEVENT"),
        (wrap("DTSTART:20270104 BEGIN:VEVENT"), 4, "cannot be inside"),
        (wrap("DTSTART:20270104 rubbish"), 4, "NAME:VALUE"),
        (wrap("SUMMARY:x"), 2, "no DTSTART"),
        (wrap("DTSTART:20270230"), 3, "invalid date '20270230'"),
        (wrap("DTSTART:20270104 DTSTART:20270105"), 4, "already set in line 3"),
        (wrap("DTSTART:20270104 DTEND:20270103"), 4, "ends before it starts"),
        (wrap("DTSTART:20270104 DURATION:1h"), 4, "invalid duration"),
        (wrap("DTSTART;TZID=Mars:20270104T090000"), 3, "unknown time zone 'Mars'"),
        (wrap("DTSTART:20270104 RRULE:FREQ=SOMETIMES"), 4, "invalid part"),
        (wrap("DTSTART:20270104 RRULE:FREQ=DAILY;INTERVAL=0"), 4, "invalid part"),
        (wrap("DTSTART:20270104 RRULE:FREQ=DAILY;BYMONTH=2;BYMONTHDAY=30"), 4, "matches no date"),
        (wrap("DTSTART:20270104 RRULE:FREQ=MONTHLY;BYDAY=53MO"), 4, "matches no date"),
        (wrap("DTSTART:20270104T000000 RRULE:FREQ=SECONDLY"), 4, "more than 10,000 times in a year"),
        (wrap("DTSTART:20270104T000000 RRULE:FREQ=SECONDLY;BYSETPOS=2"), 4, "cannot have BY parts"),
        (wrap("DTSTART:19700104T000000 RRULE:FREQ=HOURLY"), 4, "more than 200,000 times"),
        (wrap("DTSTART:20270104 EXDATE:" + "," * 100_000), 4, "more than 100,000 values"),
        ("\n" * 500_001, 500_001, "more than 500,000 lines"),
        (wrap("DTSTART:20270104" + " RRULE:FREQ=DAILY" * 5_001), 5_004, "more than 5,000 RRULE lines"),
        (wrap(*["A:"] * 20_001), 60_002, "more than 20,000 events"),
    ],
    ids=lambda value: str(value)[-40:],
)
def test_a_damaged_or_excessive_file_is_refused_with_its_line(load_ics, text, line, message):
    result = load_ics(text)
    (finding,) = result.findings
    assert (result.config, finding.line, bool(finding.hint)) == (None, 2, True)
    assert f"a.ics:{line}: " in finding.message
    assert message in finding.message


def test_a_file_that_is_too_large_is_refused(load_ics):
    assert "more than 16777216 bytes" in load_ics(b" " * ((16 << 20) + 1)).findings[0].message


def test_no_damage_makes_the_plugin_crash(load_ics):
    rng, samples = random.Random(28), [(SAMPLES / f"{name}.ics").read_bytes() for name in EXPECTED]
    for _ in range(100):
        data = bytearray(rng.choice(samples))
        at = rng.randrange(len(data))
        data[at : at + rng.choice([0, 1, 1, 30])] = rng.choice(
            [b"", b"9", b"0", b"-", b";", b'"', b",", b"\n", b"\xff"]
        )
        result = load_ics(bytes(data))
        assert result.config or "a.ics:" in result.findings[0].message, bytes(data)
