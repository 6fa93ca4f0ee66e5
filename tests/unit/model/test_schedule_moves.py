"""The second run or the lost run that a moved schedule causes."""

from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest

from cronstable.api import Job, JobOptions, Schedule
from cronstable_daemon.model.schedule_moves import Move, PastOccurrence

FRIDAY_NOON = int(datetime(2027, 1, 15, 12, 10, tzinfo=UTC).timestamp())
AT_TWO = int(datetime(2027, 1, 15, 2, tzinfo=UTC).timestamp())
TWICE, NEVER = "runs a second time on 2027-01-15", "gets no run on 2027-01-15"


def make_move(old, new, zone="UTC", *, needs_each=False):
    job = Job("a", "true", Schedule.parse(new, job_name="a", zone=ZoneInfo(zone)), JobOptions())
    return Move(job, Schedule.parse(old, job_name="a", zone=ZoneInfo("UTC")), FRIDAY_NOON, needs_each, FRIDAY_NOON)


@pytest.mark.parametrize(
    ("old", "new", "zone", "effect", "command"),
    [
        ("0 2 * * *", "0 23 * * *", "UTC", TWICE, "pause a --until 2027-01-15T23:01:00+00:00"),
        ("0 23 * * *", "0 2 * * *", "UTC", NEVER, "run a --scheduled-at 2027-01-15T02:00:00+00:00 --repair"),
        ("0 2 * * *", "0 3 * * *", "UTC", None, None),
        ("0 22 * * *", "0 23 * * *", "UTC", None, None),
        ("0 2 * * *", "0 2,14 * * *", "UTC", None, None),
        ("0 2 * * *", "0 2 * * 6", "UTC", None, None),
        ("0 2 * * *", "@manual", "UTC", None, None),
        ("0 * * * *", "30 * * * *", "UTC", None, None),
        ("0 14 * * *", "0 14 * * *", "Asia/Tokyo", NEVER, "run a --scheduled-at 2027-01-15T14:00:00+09:00 --repair"),
        ("0 23 * * *", "0 23 * * *", "Pacific/Auckland", NEVER, "run a --scheduled-at 2027-01-15T23:00:00+13:00"),
        ("0 2 * * *", "0 2 * * *", "Pacific/Auckland", None, None),
        ("0 9 * * *", "0 9 * * *", "America/New_York", TWICE, "pause a --until 2027-01-15T09:01:00-05:00"),
        (
            "0 2 * * 1",
            "0 2 * * 6",
            "UTC",
            "runs a second time in the week from 2027-01-11",
            "pause a --until 2027-01-16",
        ),
        ("0 2 28 * *", "0 2 1 * *", "UTC", "gets no run in the month 2027-01", "run a --scheduled-at 2027-01-01T02"),
    ],
)
def test_a_move_on_a_friday_at_ten_past_noon(old, new, zone, effect, command):
    move = make_move(old, new, zone)
    period = move.find_uneven()
    assert (period and period.effect) == effect
    if period:
        assert move.find_remedy(period, []).command.startswith(f"cronstable {command}")


def test_a_frequent_job_is_checked_if_it_needs_each_occurrence():
    period = make_move("0 * * * *", "30 * * * *", needs_each=True).find_uneven()
    assert period.effect == "gets 25 runs instead of 24 on 2027-01-15"


@pytest.mark.parametrize(
    ("old", "new", "past", "needs_each", "effect"),
    [
        ("0 2 * * *", "0 23 * * *", ("done", "success"), False, TWICE),
        ("0 2 * * *", "0 23 * * *", ("not_done", "failure"), False, TWICE),
        ("0 2 * * *", "0 23 * * *", None, False, None),  # The job was added after 02:00.
        ("0 2 * * *", "0 23 * * *", ("left_out", "paused"), True, None),
        ("0 2 * * *", "0 23 * * *", ("not_done", "daemon-down"), False, None),
        ("0 2 * * *", "0 23 * * *", ("not_done", "daemon-down"), True, TWICE),
        ("0 23 * * *", "0 2 * * *", ("done", "success"), False, None),  # A move is undone.
        ("0 22 * * *", "0 23 * * *", ("done", "success"), False, TWICE),  # A second move.
        ("0 2 * * *", "0 3 * * *", None, False, None),
    ],
)
def test_what_has_really_run_today_counts(old, new, past, needs_each, effect):
    found = [PastOccurrence(AT_TWO, *past, may_have_run=False)] if past else []
    period = make_move(old, new, needs_each=needs_each).with_past(found, known_after=0).find_uneven()
    assert (period and period.effect) == effect
