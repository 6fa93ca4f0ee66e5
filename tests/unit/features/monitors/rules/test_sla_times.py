"""Since when the limits of ``sla`` count."""

from datetime import UTC

import pytest

from cronstable.cron.expression import Schedule
from cronstable_daemon.engine.gate.rules.pauses import PauseInterval
from cronstable_daemon.engine.state.rules.versions import JobVersion, find_return
from cronstable_daemon.features.monitors.rules.sla_times import count_idle, find_due, find_schedule_start

MINUTELY = Schedule.parse("* * * * *", job_name="job", zone=UTC)


@pytest.mark.parametrize(
    ("pauses", "due", "idle"),
    [
        ([], 60, 0),
        ([(70, 76)], 60, 6),
        ([(0, 120)], 120, 110),
        ([(50, 120.5), (170, 190)], 240, 90.5),
        ([(50, 900)], None, 250),
    ],
)
def test_a_pause_excuses_only_the_time_that_it_covers(pauses, due, idle):
    intervals = [PauseInterval(*each) for each in pauses]
    assert find_due(MINUTELY, intervals, after=10, now=300) == due
    assert count_idle(MINUTELY, intervals, since=10, until=300) == idle


@pytest.mark.parametrize(
    ("former", "returned", "scheduled"),
    [
        (JobVersion("job", 10, "daily", until=50, former_name="old"), 0, 10),
        (JobVersion("job", 10, "hourly", until=50), 0, 50),
        (JobVersion("job", 10, "daily", until=50, is_disabled=True), 50, 10),
        (JobVersion("job", 10, "daily", until=20), 50, 10),
    ],
    ids=["renamed", "rescheduled", "enabled again", "added again"],
)
def test_only_some_edits_begin_a_count_anew(former, returned, scheduled):
    versions = [former, JobVersion("job", 50, "daily")]
    assert (find_return(versions), find_schedule_start(versions)) == (returned, scheduled)
