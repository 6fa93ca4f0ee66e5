"""The calendar that stands for ``onlyOn`` excludes exactly the times that its sources do not have."""

from datetime import UTC, date, datetime, timedelta
from random import Random
from zoneinfo import ZoneInfo

import pytest

from cronstable.cron.counting import count_occurrences
from cronstable.cron.exclusions import Exclusion, NamedCalendar, Outside
from cronstable.cron.expression import Schedule


def draw_entry(random, middle):
    start = middle + timedelta(minutes=30 * random.randrange(-150, 150))
    end = start + timedelta(minutes=30 * random.randrange(1, 40))
    days = Exclusion(start.date(), start.date() + timedelta(1))
    return random.choice([days, Exclusion(start, end), Exclusion(start.replace(tzinfo=UTC), end.replace(tzinfo=UTC))])


@pytest.mark.parametrize("zone", ["Europe/Berlin", "America/Havana"])
@pytest.mark.parametrize("seed", range(6))
def test_only_on_keeps_the_times_that_except_drops(zone, seed):
    changes = {"Europe/Berlin": ("2027-03-28", "2027-10-31"), "America/Havana": ("2027-03-14", "2027-11-07")}
    random, middle = Random(seed), datetime.fromisoformat(changes[zone][seed % 2])
    sources = [NamedCalendar(name, tuple(draw_entry(random, middle) for _ in range(3))) for name in "ab"]
    plain = Schedule.parse("*/30 * * * *", job_name="", zone=ZoneInfo(zone))
    after, until = (int(middle.replace(tzinfo=UTC).timestamp()) + days * 86_400 for days in (-5, 6))
    kept = set(plain.with_calendars(sources).fires(after, until, 1000))
    expected = [at for at in plain.fires(after, until, 1000) if at not in kept]

    limited = plain.with_calendars([Outside.of(sources)])
    assert [*limited.fires(0, 2**40, 1000)] == expected
    assert [limited.prev_before(at) for at in (*expected, 2**36)] == [None, *expected]
    assert count_occurrences(limited, 0, 2**36) == len(expected)
    assert {at for at in (*kept, *expected) if limited.find_exclusions(at)} == kept


def test_no_time_is_due_from_the_horizon_of_a_source_on():
    year = NamedCalendar("a", (Exclusion(date(2027, 1, 1), date(2028, 1, 1)),))
    outside = Outside.of([year, NamedCalendar("b", (), date(2027, 1, 4))])
    schedule = Schedule.parse("0 9 * * *", job_name="", zone=UTC).with_calendars([outside])
    assert len(schedule.fires(0, 2**40, 9)) == count_occurrences(schedule, 0, 2**36) == 3
