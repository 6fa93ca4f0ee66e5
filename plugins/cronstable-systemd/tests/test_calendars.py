"""Imported ``OnCalendar`` expressions are due at the times that systemd computes."""

import os
import random
import re
import shutil
import subprocess
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest
from cronstable_systemd.schedules import convert_calendar
from cronstable_systemd.units import NotConvertible, Setting

from cronstable.api import parse_schedule

needs_systemd = pytest.mark.skipif(
    not shutil.which("systemd-analyze"), reason="systemd is not installed: apt-get install systemd"
)
DAYS = ("Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun")
NAMED = ("minutely", "hourly", "daily", "weekly", "monthly", "quarterly", "semiannually", "yearly", "annually")
FIXED_ZONES = ("", "", " UTC", " Asia/Kolkata", " Asia/Tokyo")


def convert(text):
    return convert_calendar(Setting("Timer", "OnCalendar", text, "a.timer:2"))


def list_ours(text, after, count=20):
    value, zone = convert(text)
    schedule, found = parse_schedule(value, job_name="a", zone=ZoneInfo(zone or "UTC")), []
    while len(found) < count and (after := schedule.next_after(after)) is not None:
        found.append(f"{datetime.fromtimestamp(after, UTC):%Y-%m-%d %H:%M:%S}")
    return found


def list_systemd(text, after, count=20):
    command = ["systemd-analyze", "calendar", f"--iterations={count}", f"--base-time=@{after}", text]
    done = subprocess.run(command, env=os.environ | {"TZ": "UTC"}, capture_output=True, text=True, check=False)
    return None if done.returncode else re.findall(r"(?:Next elapse|#\d+): \w+ (\S+ \S+) UTC", done.stdout)


def close_day_steps(text):
    """Write the days ``5/15`` as ``5..31/15``. With the open form, systemd can jump over days after a new year."""
    return re.sub(r"(?<=-)[0-9.,/]+(?= |$)", lambda days: re.sub(r"(?<![0-9.])(\d+)/", r"\1..31/", days[0]), text)


def draw_column(rng, first, last, star=0.4):
    def draw_item():
        low, high = sorted(rng.sample(range(first, last + 1), 2))
        step = rng.randint(1, high - low)
        return rng.choice([f"{low}", f"{high:02}", f"{low}..{high}", f"{low}/{step}", f"{low}..{high}/{step}"])

    return "*" if rng.random() < star else ",".join(draw_item() for _ in range(rng.choice([1, 1, 2, 3])))


def draw_expression(rng):
    if rng.random() < 0.08:
        return rng.choice(NAMED) + rng.choice(FIXED_ZONES)
    low, high = sorted(rng.sample(range(7), 2))
    weekdays = rng.choice(["", "", DAYS[low], f"{DAYS[low]}..{DAYS[high]}", f"{DAYS[high]},{DAYS[low]}"])
    month = draw_column(rng, 1, 12, 0.6)
    day = f"~{draw_column(rng, 1, 9, 0)}" if rng.random() < 0.15 else f"-{draw_column(rng, 1, 31)}"
    date = rng.choice(["", f"{month}{day}", f"*-{month}{day}", f"{draw_column(rng, 2027, 2035, 0)}-{month}{day}"])
    clock = f"{draw_column(rng, 0, 23, 0.2)}:{draw_column(rng, 0, 59, 0.1)}"
    time = rng.choice(["", clock, clock, f"{clock}:{draw_column(rng, 0, 59, 0.1)}"])
    return (" ".join(filter(None, (weekdays, date, time))) or "daily") + rng.choice(FIXED_ZONES)


@needs_systemd
@pytest.mark.integration
@pytest.mark.parametrize("seed", range(int(os.environ.get("CRONSTABLE_CALENDAR_SEEDS", "4"))))
def test_the_next_20_times_are_those_of_systemd(seed):
    rng, compared = random.Random(seed), 0
    for _ in range(100):
        text, after = draw_expression(rng), rng.randrange(1_800_000_000, 1_900_000_000)
        if (wanted := list_systemd(close_day_steps(text), after)) is not None:
            assert list_ours(text, after) == wanted, (text, after)
            compared += 1
    assert compared > 80


@needs_systemd
@pytest.mark.integration
@pytest.mark.parametrize(
    ("text", "after", "theirs", "ours"),
    [
        # Berlin skips from 02:00 to 03:00 on 28 March 2027, and repeats 02:00 to 03:00 on 31 October.
        ("02:30", "2027-03-27T12:00", ["03-29 00:30", "03-30 00:30"], ["03-28 01:00", "03-29 00:30"]),
        ("02:30", "2027-10-30T12:00", ["10-31 00:30", "11-01 01:30"], ["10-31 00:30", "11-01 01:30"]),
        ("*:30", "2027-10-31T00:00", ["10-31 00:30", "10-31 02:30"], ["10-31 00:30", "10-31 01:30"]),
        ("04:00", "2027-03-27T00:00", ["03-27 03:00", "03-28 02:00"], ["03-27 03:00", "03-28 02:00"]),
    ],
)
def test_the_differences_at_a_clock_change_are_those_of_the_guide(text, after, theirs, ours):
    arguments = f"{text} Europe/Berlin", int(datetime.fromisoformat(f"{after}Z").timestamp()), 2
    assert [at[5:16] for at in list_systemd(*arguments)] == theirs
    assert [at[5:16] for at in list_ours(*arguments)] == ours


@needs_systemd
@pytest.mark.integration
def test_no_day_is_left_out_after_a_new_year():
    text, after = "*-5/15,1..29/14", int(datetime(2029, 12, 30, tzinfo=UTC).timestamp())
    assert list_ours(text, after, 1) == list_systemd(close_day_steps(text), after, 1) == ["2030-01-01 00:00:00"]


@pytest.mark.parametrize(
    ("text", "schedule", "zone"),
    [
        ("daily", "0 0 * * *", None),
        ("Mon..Fri 03:15 Europe/Berlin", "15 3 * * mon-fri", "Europe/Berlin"),
        ("*:0/15", "*/15 * * * *", None),
        ("*-*~1 23:00 utc", "0 23 L * *", "UTC"),
        ("Sat *-*-1..7 18:00", {"cron": "0 18 1-7 * sat", "dayMatch": "all"}, None),
        ("*:*:0/20", "*/20 * * * * * *", None),
        ("@1800000000", {"at": "2027-01-15T08:00:00Z"}, None),
    ],
)
def test_a_schedule_reads_as_a_person_would_write_it(text, schedule, zone):
    assert convert(text) == (schedule, zone)


@pytest.mark.parametrize("text", ["25:00", "sometimes", "03:00:00.5", "2150-01-01", "03:00 Mars/Base", "1/0:00"])
def test_an_expression_that_cannot_be_kept_is_named_with_its_line(text):
    with pytest.raises(NotConvertible, match=r"^a\.timer:2: "):
        convert(text)
