"""Intervals, lists and exclusions give the times that dateutil computes, across clock changes in several zones."""

import random
from bisect import bisect_left, bisect_right
from datetime import UTC, datetime, time, timedelta
from zoneinfo import ZoneInfo

import pytest
from dateutil import rrule, tz

from cronstable.api import Exclusion, NamedCalendar, parse_schedule
from cronstable.cron.counting import count_occurrences

CHANGES = [
    ("Europe/Berlin", "2027-03-28T02:00"),
    ("Europe/Berlin", "2027-10-31T02:00"),
    ("America/New_York", "2027-03-14T02:00"),
    ("America/New_York", "2027-11-07T01:00"),
    ("Australia/Lord_Howe", "2027-04-04T01:30"),  # by half an hour
    ("Australia/Lord_Howe", "2027-10-03T02:00"),
    ("America/Santiago", "2027-04-03T23:00"),  # at midnight
    ("America/Santiago", "2027-09-05T00:00"),
    ("Asia/Kathmandu", "2027-06-01T00:00"),  # none
    ("UTC", "2028-02-29T00:00"),
]
"""Each zone with the first local time that is skipped or repeated."""
FREQUENCIES = {"s": rrule.SECONDLY, "m": rrule.MINUTELY, "h": rrule.HOURLY, "d": rrule.DAILY, "w": rrule.WEEKLY}
COUNTS = {"s": (4001, 20_000), "m": (45, 400), "h": (1, 50), "d": (1, 4), "w": (1, 2)}
MINUTE = timedelta(minutes=1)


def place(wall, zone):
    """Return the instant of a local time: the first that exists from then on, in its first pass."""
    while not tz.datetime_exists(wall, zone):
        wall = wall.replace(second=0) + MINUTE
    return int(wall.replace(tzinfo=zone).timestamp())


def draw_wall(rng, change, days):
    """Draw a local time. Half of them have a time of day near that of the clock change."""
    minutes = rng.choice([rng.randint(-2, 5) * 15, rng.randint(0, 1439)])
    return change + timedelta(days=rng.randint(*days), minutes=minutes)


def draw_term(rng, change, zone):
    """Draw the keys of a schedule. Return them with its times."""
    start, last = draw_wall(rng, change, (-14, -1)), draw_wall(rng, change, (1, 16))
    keys = {"from": start.isoformat(), "until": last.isoformat()}
    end = place(last, zone)
    if rng.random() < 0.3:
        start, keys["from"] = datetime.combine(start, time()), str(start.date())
    if rng.random() < 0.3:
        end, keys["until"] = place(datetime.combine(last, time()) + timedelta(1), zone) - 1, str(last.date())
    first, unit = place(start, zone), rng.choice([*"smhddw", "cron", "at"])
    if unit == "at":
        wall = draw_wall(rng, change, (0, 0))
        return {"at": wall.isoformat()}, {place(wall, zone)}
    if unit == "cron":
        hours, minutes = sorted({change.hour, *rng.sample(range(24), 3)}), rng.sample(range(0, 60, 15), 2)
        keys["cron"] = f"{','.join(map(str, minutes))} {','.join(map(str, hours))} * * *"
        rule = rrule.rrule(rrule.DAILY, start - timedelta(1), byhour=hours, byminute=minutes, bysecond=0)
    else:
        count = rng.randint(*COUNTS[unit])
        keys["every"] = f"{count}{unit}"
        origin = start if unit in "dw" else datetime.fromtimestamp(first, UTC).replace(tzinfo=None)
        rule = rrule.rrule(FREQUENCIES[unit], origin, interval=count)
    walls = rule.between(datetime.min, last + timedelta(3))
    times = (place(wall, UTC if unit in ("s", "m", "h") else zone) for wall in walls)
    return keys, {t for t in times if first <= t <= end}


def draw_exclusion(rng, change, zone):
    """Draw an entry of a calendar. Return it with a test of whether it excludes an instant."""
    start = draw_wall(rng, change, rng.choice([(-1, 1), (-12, 12)]))
    end = start + rng.choice([15, 45, 200, 3000]) * MINUTE
    kind = rng.choice(["days", "local", "absolute"])
    if kind == "days":
        days = start.date(), end.date() + timedelta(1)
        return Exclusion(*days), lambda t: days[0] <= datetime.fromtimestamp(t, zone).date() < days[1]
    if kind == "absolute":
        start, end = (each.replace(tzinfo=ZoneInfo("Asia/Tokyo")) for each in (start, end))
    low, high = (place(each, zone) if kind == "local" else each.timestamp() for each in (start, end))
    return Exclusion(start, end), lambda t: low <= t < high


@pytest.mark.slow
@pytest.mark.parametrize(("name", "day"), CHANGES)
def test_times_and_counts_are_those_of_rrule(name, day):
    zone, change = ZoneInfo(name), datetime.fromisoformat(day)
    for seed in range(25):
        rng = random.Random(f"{name} {day} {seed}")
        terms = [draw_term(rng, change, zone) for _ in range(rng.choice([1, 1, 2, 3]))]
        entries = [[draw_exclusion(rng, change, zone) for _ in range(4)] for _ in range(rng.randint(0, 2))]
        calendars = [NamedCalendar(str(i), tuple(entry for entry, _ in drawn)) for i, drawn in enumerate(entries)]
        value = [keys for keys, _ in terms]
        schedule = parse_schedule(value, job_name="a", zone=zone).with_calendars(calendars)
        times = sorted(set().union(*(times for _, times in terms)))
        kept = [t for t in times if not any(excludes(t) for drawn in entries for _, excludes in drawn)]
        case = (seed, value, [calendar.exclusions for calendar in calendars])

        assert list(schedule.fires(0, 2**32, 10_000)) == kept, case
        assert [t for t in times if not schedule.find_exclusions(t)] == kept, case
        assert count_occurrences(schedule, 0, 2**32) == len(kept), case
        middle = place(change, zone)
        probes = [t + rng.randint(-1, 1) for t in rng.sample(times, min(8, len(times)))]
        for t in [*probes, *(middle + 900 * n for n in range(-3, 9))]:
            later, earlier = bisect_right(kept, t), bisect_left(kept, t)
            assert schedule.next_after(t) == (kept[later] if later < len(kept) else None), (t, case)
            assert schedule.prev_before(t) == (kept[earlier - 1] if earlier else None), (t, case)
            until = t + rng.choice([1, 3600, 90_000])
            assert count_occurrences(schedule, t, until) == bisect_right(kept, until) - later, (t, until, case)


@pytest.mark.parametrize("name", sorted({name for name, _ in CHANGES}))
@pytest.mark.parametrize(("count", "unit"), [(1001, "h"), (11, "d"), (2, "w")])
def test_without_from_an_interval_counts_from_the_epoch(name, count, unit):
    zone, since = ZoneInfo(name), 1_800_000_000
    rule = rrule.rrule(FREQUENCIES[unit], datetime(1970, 1, 1), interval=count)
    walls = rule.between(datetime(2027, 1, 1), datetime(2029, 1, 1))
    expected = [t for wall in walls if (t := place(wall, UTC if unit == "h" else zone)) > since]
    schedule = parse_schedule({"every": f"{count}{unit}"}, job_name="a", zone=zone)
    assert list(schedule.fires(since, expected[-1], 1000)) == expected
