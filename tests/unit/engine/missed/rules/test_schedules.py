"""The record of schedules gives back the times that were due, for every form of a schedule."""

import json
from dataclasses import replace
from datetime import UTC, date
from zoneinfo import ZoneInfo

import pytest
from msgspec import convert, to_builtins

from cronstable.config.zones import find_zone
from cronstable.cron.exclusions import Exclusion, NamedCalendar
from cronstable.cron.forms import parse_schedule
from cronstable_daemon.engine.missed.rules.schedules import ScheduleRecord
from cronstable_daemon.engine.occurrences.ranges import TimeRange
from tests.daemons import DUE, make_job

DAY = 86_400
CLOSED = NamedCalendar("closed", (Exclusion(date(2027, 1, 17), date(2027, 1, 19)),))
FORMS = [
    "H */3 * * *",
    "@daily",
    {"every": "90m"},
    {"every": "1d", "from": "2027-01-16T09:00"},
    {"at": "2027-01-16 12:00"},
    {"cron": "0 */6 16-20 * mon", "dayMatch": "all", "until": "2027-01-19"},
    ["@reboot", "0 9 * * *", {"cron": "0 12 16-20 * mon", "dayMatch": "all"}, {"every": "12h"}],
]


def make(form, zone=UTC, calendars=()):
    return replace(make_job(), schedule=parse_schedule(form, job_name="job", zone=zone).with_calendars(calendars))


def store(jobs, capacity=10_000):
    text = json.dumps(to_builtins(ScheduleRecord.record(jobs, DUE, capacity)))
    assert len(text) <= capacity + 30
    return convert(json.loads(text), ScheduleRecord)


@pytest.mark.parametrize("form", FORMS, ids=str)
@pytest.mark.parametrize("zone", [UTC, ZoneInfo("Asia/Kolkata")], ids=str)
@pytest.mark.parametrize("calendars", [(), (CLOSED,)], ids=["plain", "except"])
def test_only_the_common_times_before_an_edit_were_due(form, zone, calendars):
    old, edited_at, until = make(form, zone, calendars), DUE + 5 * DAY, DUE + 6 * DAY
    for new in (make(each) for each in [*FORMS, "* * * * *"] if each != form):
        gaps = store([old]).find_former(new, find_zone).keep_due(new, [TimeRange(DUE, until)], edited_at)
        had = set(old.schedule.fires(DUE, until, 10_000))
        expected = [at for at in new.schedule.fires(DUE, until, 10_000) if at in had or at > edited_at]
        assert [at for gap in gaps for at in new.schedule.fires(gap.after, gap.until, 10_000)] == expected


def test_an_unchanged_or_unknown_job_has_no_former_schedule():
    found = store([make_job()])
    assert [found.find_former(job, find_zone) for job in (make_job(), make_job("other"))] == [None, None]


def test_jobs_with_on_missed_are_recorded_first():
    jobs = [make_job(f"job-{number}") for number in range(100)] + [make_job("last", raw={"onMissed": "run-all"})]
    found = store(jobs, 200)
    assert [bool(found.find_former(make_job(name, "@daily"), find_zone)) for name in ("job-99", "last")] == [
        False,
        True,
    ]


@pytest.mark.parametrize(
    "definition", ["", "nonsense|any|UTC", "* * * * *|any|Nowhere", "* * * * * except lost|any|UTC"]
)
def test_a_schedule_that_cannot_be_read_is_unknown(definition):
    (names,) = store([make_job()]).jobs.values()
    assert ScheduleRecord({definition: names}).find_former(make_job(schedule="@daily"), find_zone) is None
