"""The time that ``sla`` does not count, for a job with both a calendar and a pause."""

from datetime import UTC, date, datetime

import pytest

from cronstable.cron.exclusions import Exclusion, NamedCalendar
from cronstable.cron.expression import Schedule
from cronstable_daemon.engine.gate.rules.pauses import PauseInterval
from cronstable_daemon.features.monitors.rules.sla_times import count_idle

HOUR = 3600
HOLIDAY = datetime(2027, 5, 1, tzinfo=UTC).timestamp()
CALENDAR = NamedCalendar("holidays", (Exclusion(date(2027, 5, 1), date(2027, 5, 2)),))
SCHEDULE = Schedule.parse("0 * * * *", job_name="job", zone=UTC).with_calendars((CALENDAR,))


@pytest.mark.parametrize(
    ("first_hour", "last_hour", "idle_hours"),
    [(-10, -7, 27), (-2, 3, 26), (5, 9, 24), (-2, 27, 29)],
    ids=["before it", "into it", "within it", "around it"],
)
def test_a_paused_holiday_is_subtracted_once(first_hour, last_hour, idle_hours):
    pause = PauseInterval(HOLIDAY + first_hour * HOUR, HOLIDAY + last_hour * HOUR)
    assert count_idle(SCHEDULE, [pause], since=HOLIDAY - 24 * HOUR, until=HOLIDAY + 48 * HOUR) == idle_hours * HOUR
