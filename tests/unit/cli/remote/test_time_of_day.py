"""The meaning of ``pause --until 23:00``."""

from datetime import datetime
from zoneinfo import ZoneInfo

import click
import pytest

from cronstable_daemon.cli.remote.time_of_day import find_next, parse_moment, parse_time_of_day
from cronstable_daemon.cli.terminal import format_time


@pytest.mark.parametrize(
    ("text", "now", "expected"),
    [
        ("23:00", "2026-01-05T22:59+01:00", "2026-01-05T23:00:00+01:00"),
        ("23:00", "2026-01-05T23:00+01:00", "2026-01-06T23:00:00+01:00"),
        ("6:00:30", "2026-03-28T12:00+01:00", "2026-03-29T06:00:30+02:00"),
        ("02:30", "2026-03-29T01:00+01:00", "2026-03-29T03:30:00+02:00"),
        ("02:30", "2026-10-25T02:00+02:00", "2026-10-25T02:30:00+02:00"),
        ("02:30", "2026-10-25T02:45+02:00", "2026-10-25T02:30:00+01:00"),
    ],
)
def test_the_next_such_time_is_chosen(text, now, expected):
    found = find_next(parse_time_of_day(text), datetime.fromisoformat(now).timestamp(), ZoneInfo("Europe/Berlin"))
    assert found.isoformat() == expected


@pytest.mark.parametrize("text", ["", "23", "25:00", "23:60", "2026-01-01T06:00:00Z"])
def test_other_text_is_no_time_of_day(text):
    assert parse_time_of_day(text) is None


@pytest.mark.parametrize("zone", ["UTC", "Europe/Berlin", "America/Sao_Paulo"])
@pytest.mark.parametrize("at", [1_824_942_600, 1_824_946_200, 1_824_946_207])  # Berlin has 02:30 twice in that night.
def test_a_printed_time_is_read_back(at, zone):
    ((start, _),) = parse_moment(format_time(at, ZoneInfo(zone))).get_spans(0, ZoneInfo(zone))
    assert start == at


def test_a_time_in_another_zone_than_the_jobs_needs_an_offset():
    with pytest.raises(click.UsageError, match="is not in the job's time zone"):
        parse_moment("2027-01-04 06:09 CET").get_spans(0, ZoneInfo("Asia/Tokyo"))
