"""Counting occurrences must agree with listing them."""

from datetime import UTC
from zoneinfo import ZoneInfo

from hypothesis import given
from hypothesis import strategies as st

from cronstable.cron.clock_changes import find_changes
from cronstable.cron.counting import count_occurrences
from cronstable.cron.expression import Schedule

YEAR_2027 = 1_798_761_600
YEAR = 365 * 86_400
ZONES = ["Europe/Paris", "America/Havana", "Australia/Lord_Howe", "Africa/Casablanca"]
LINES = ["30 2 * * *", "0,30 0-3 * * *", "*/20 * * * *", "7,50 */30 1,2 * * * *", "0 0 * * 0", "0 3 L * *"]


def parse(text, zone):
    return Schedule.parse(text, job_name="job", zone=zone)


@given(st.sampled_from(LINES), st.sampled_from(ZONES), st.data())
def test_the_count_around_a_clock_change_equals_the_length_of_the_list(text, name, data):
    schedule = parse(text, ZoneInfo(name))
    # The changes are those of 2025, because a new tzdata can remove future ones.
    change = data.draw(st.sampled_from(find_changes(schedule.zone, YEAR_2027 - 2 * YEAR, YEAR_2027 - YEAR)))
    near = st.builds(
        lambda halves, seconds: change.at + 1800 * halves + seconds, st.integers(-6, 6), st.integers(-1, 1)
    )
    after, until = data.draw(near), data.draw(near)
    assert count_occurrences(schedule, after, until) == len(schedule.fires(after, until, 10_000))


@given(
    st.sampled_from(["30 2 * * *", "0 3 L * *", "0 0 29 2 *", "5 4 13 * 5", "0 */12 * 3,10 * 2028", "0 0 31 2 *"]),
    st.sampled_from([UTC, *map(ZoneInfo, ZONES)]),
    st.integers(YEAR_2027, YEAR_2027 + YEAR),
    st.integers(0, 2 * YEAR),
)
def test_the_count_over_months_equals_the_length_of_the_list(text, zone, after, length):
    schedule = parse(text, zone)
    assert count_occurrences(schedule, after, after + length) == len(schedule.fires(after, after + length, 10_000))


def test_every_second_of_a_year_is_counted():
    for zone in (UTC, ZoneInfo("Europe/Paris")):
        assert count_occurrences(parse("* * * * * * *", zone), YEAR_2027 + 17, YEAR_2027 + 17 + YEAR) == YEAR
