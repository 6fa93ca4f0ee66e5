"""The text, description and counts of schedules that are more than one cron line."""

import pickle
from datetime import UTC, date, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from cronstable.api import Exclusion, NamedCalendar, describe, parse_schedule, parse_schedule_text
from cronstable.cron import expression
from cronstable.cron.counting import count_occurrences
from cronstable.cron.expression import ClockMark

BERLIN = ZoneInfo("Europe/Berlin")
NOW = 1_800_000_000


def parse(value):
    return parse_schedule(value, job_name="a", zone=BERLIN)


@pytest.mark.parametrize(
    ("value", "text", "words"),
    [
        ({"every": "90m"}, "every 90m", "every 90 minutes"),
        ({"every": "1h"}, "every 1h", "every hour"),
        ({"every": "1h 30m"}, "every 1h30m", "every 1 hour 30 minutes"),
        ({"every": "1d"}, "every 1d", "every day at 00:00"),
        (
            {"every": "2w", "from": "2027-01-08 9:00"},
            "every 2w from 2027-01-08T09:00",
            "every 2 weeks on Friday at 09:00, from 2027-01-08 09:00",
        ),
        (
            {"cron": "0 2 * * *", "from": "2027-02-01", "until": "2027-02-28"},
            "0 2 * * * from 2027-02-01 until 2027-02-28",
            "at 02:00 every day, from 2027-02-01 through 2027-02-28",
        ),
        (
            {"minute": "0", "until": "9999-12-31"},
            "0 * * * * until 9999-12-31",
            "every hour at minute 0, through 9999-12-31",
        ),
        ({"at": "2027-03-01T10:00:00Z"}, "at 2027-03-01T10:00:00Z", "once at 2027-03-01 10:00:00 UTC"),
        ({"at": "2027-03-01"}, "at 2027-03-01", "once at the start of 2027-03-01"),
        (["0 15 * * *", "@reboot"], "0 15 * * *; @reboot", "once when the daemon starts; and at 15:00 every day"),
        (["@daily", {"cron": "@daily"}], "@daily", "at 00:00 every day"),
        ("@manual", "@manual", "only when started by hand"),
    ],
)
def test_each_form_has_a_line_that_parses_back_and_a_description(value, text, words):
    schedule = parse(value)
    assert (schedule.text, describe(schedule)) == (text, words)
    assert parse_schedule_text(text, job_name="a", zone=BERLIN) == schedule
    assert not schedule.never_fires


@pytest.mark.parametrize(
    ("value", "flags"),
    [
        ("@reboot", (True, False, False, False)),
        ("@MANUAL", (False, False, True, False)),
        (["@reboot", "@daily"], (True, True, False, False)),
        ({"every": "90s"}, (False, True, False, True)),
        ({"every": "120s"}, (False, True, False, False)),
        (["@daily", {"at": "2027-03-01T10:00:30"}], (False, True, False, True)),
    ],
)
def test_flags(value, flags):
    schedule = parse(value)
    assert (schedule.reboot, schedule.timed, schedule.manual, schedule.uses_seconds) == flags


def test_only_a_single_line_has_columns():
    closed = [NamedCalendar("closed", ())]
    for value in ("0 2 * * *", {"cron": "0 2 * * *", "from": "2027-01-01"}):
        assert parse(value).with_calendars(closed).columns == ("0", "0", "2", "*", "*", "*", "*")
    for value in (["0 2 * * *", "@reboot"], {"every": "1h"}, "@manual"):
        assert parse(value).with_calendars(closed).columns == ()


@pytest.mark.parametrize(
    ("value", "mark"),
    [
        ({"every": "1d", "from": "2027-03-28T02:30"}, ClockMark.MOVED),
        ({"at": "2027-03-28T02:30"}, ClockMark.MOVED),
        ([{"at": "2027-03-28T02:30"}, {"at": "2027-03-28T03:00"}], ClockMark.NONE),
        ({"at": "2027-10-31T02:30"}, ClockMark.FIRST_PASS),
        ({"at": "2027-10-31T02:30+01:00"}, ClockMark.SECOND_PASS),
    ],
)
def test_a_clock_change_is_marked(value, mark):
    schedule = parse(value)
    assert schedule.mark_at(schedule.next_after(NOW)) is mark


def test_dense_lists_are_counted_over_a_year():
    schedule, days = parse([{"every": "7s"}, {"every": "11s"}, "*/30 * * * * * *"]), 385
    after = NOW - NOW % 2310
    per_period = sum(any(t % step == 0 for step in (7, 11, 30)) for t in range(2310))
    assert count_occurrences(schedule, after, after + days * 86_400) == per_period * days * 86_400 // 2310


def test_a_schedule_that_is_all_excluded_is_searched_once_and_by_range(monkeypatch):
    nights = (datetime(2027, 1, 1, 1) + timedelta(day) for day in range(1000))
    calendar = NamedCalendar("n", tuple(Exclusion(at, at + timedelta(hours=4)) for at in nights), date(2029, 1, 1))
    schedule, steps = parse("* * 4 * * * *").with_calendars([calendar]), []
    find_next = expression.find_next
    monkeypatch.setattr(expression, "find_next", lambda *arguments: steps.append(1) or find_next(*arguments))
    assert [schedule.next_after(NOW + n) for n in range(10)] == [None] * 10
    assert len(steps) < 1000
    assert schedule.findings(NOW)[0].startswith("never fires again: every occurrence is excluded")
    assert pickle.loads(pickle.dumps(schedule)) == schedule


def test_a_calendar_may_span_all_dates():
    calendar = NamedCalendar("all", (Exclusion(date.min, date.max),))
    schedule = parse_schedule({"every": "1s"}, job_name="a", zone=UTC).with_calendars([calendar])
    assert (schedule.next_after(NOW), schedule.prev_before(NOW), schedule.never_fires) == (None, None, True)
