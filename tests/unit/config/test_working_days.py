"""Loading ``workingDay`` and ``onlyOn``, and the warning about a month that a calendar leaves without a run."""

import re
from datetime import UTC, datetime

import pytest

from cronstable.config import load
from cronstable.model.finding import format_key_path
from cronstable.model.fingerprint import identify_schedule, read_schedule

NOW = 1_800_000_000  # Friday, 2027-01-15
BANK = "bank: {ranges: [2027-02-01 2027-02-03, 2027-03-25 2027-03-26, 2027-03-01T10:00 2027-03-01T18:00]}"
FIRST = "first: {workingDay: 1, except: [bank]}"


@pytest.fixture
def check(tmp_path, plugins):
    def check(keys, *calendars, schedule="0 9 * * *", more=""):
        (tmp_path / "a.yaml").write_text(f"jobs: [{{name: a, command: x, schedule: '{schedule}', {keys}}}]\n{more}")
        (tmp_path / "b.yaml").write_text(f"calendars: {{{', '.join(calendars)}}}")
        (tmp_path / "c.yaml").write_text(f"calendars: {{{BANK}}}")
        return load(str(tmp_path), plugins=plugins, environ={"TZ": "UTC"}, hostname="h", now=NOW)

    return check


def list_days(result, count=3):
    (job,) = result.config.jobs
    return " ".join(f"{datetime.fromtimestamp(at, UTC):%m-%d}" for at in job.schedule.fires(NOW, 2 * NOW, count))


@pytest.mark.parametrize(
    ("keys", "days"),
    [
        ("workingDay: 1", "02-01 03-01 04-01"),
        ("workingDay: 1, except: [bank]", "02-03 03-01 04-01"),  # An event of some hours leaves its day.
        ("workingDay: -2", "01-28 02-25 03-30"),
        ("workingDay: -1, within: 1..25, except: [bank]", "01-25 02-25 03-24"),
        ("workingDay: 1, within: 20..31", "01-20 02-22 03-22"),
        ("workingDay: 5, weekdays: [sun-thu]", "02-07 03-07 04-07"),
        ("workingDay: -1, weekdays: [Sat, 0]", "01-31 02-28 03-28"),
        ("workingDay: -1, weekdays: mon..sat", "01-30 02-27 03-31"),
    ],
)
def test_a_working_day_counts_the_weekdays_that_no_holiday_covers(check, keys, days):
    result = check("onlyOn: [c]", f"c: {{{keys}}}")
    assert (result.findings, list_days(result)) == ((), days)


@pytest.mark.parametrize(
    ("keys", "more", "days"),
    [
        ("onlyOn: [first, last]", "", "01-29 02-03 02-26"),
        ("except: [last], onlyOn: [first, last]", "", "02-03 03-01 04-01"),
        ("", "defaults: {onlyOn: [last]}", "01-29 02-26 03-31"),
        ("onlyOn: [first]", "defaults: {onlyOn: [last]}", "02-03 03-01 04-01"),
        ("onlyOn: [first]", "sharedDefaults: {onlyOn: [last]}", "02-03 03-01 04-01"),
        ("onlyOn: []", "defaults: {onlyOn: [last]}", "01-15 01-16 01-17"),
        ("onlyOn: [bank]", "", "02-01 02-02 03-25"),
    ],
)
def test_the_calendars_of_one_list_add_up_and_a_job_replaces_the_list_of_defaults(check, keys, more, days):
    assert list_days(check(keys, FIRST, "last: {workingDay: -1}", more=more)) == days


@pytest.mark.parametrize(
    ("calendar", "path", "says"),
    [
        ("first: {workingDay: 0}", "calendars.first.workingDay", "`workingDay: -1`"),
        ("first: {workingDay: 32}", "calendars.first.workingDay", "31"),
        ("first: {workingDay: last}", "calendars.first.workingDay", "whole number"),
        ("first: {businessDay: 1}", "calendars.first.businessDay", "`workingDay`"),
        ("first: {weekdays: [mon]}", "calendars.first.weekdays", "needs `workingDay`"),
        ("first: {workingDay: 1, ranges: []}", "calendars.first.ranges", "a calendar of its own"),
        ("first: {workingDay: 1, within: 25..1}", "calendars.first.within", "`within: 1..25`"),
        ("first: {workingDay: 1, within: 25}", "calendars.first.within", "`within: 1..25`"),
        ("first: {workingDay: 1, weekdays: []}", "calendars.first.weekdays", "[sun-thu]"),
        ("first: {workingDay: 1, weekdays: [mon#1]}", "calendars.first.weekdays", "[sun-thu]"),
        ("first: {workingDay: 1, except: [bnak]}", "calendars.first.except[0]", "did you mean `bank`?"),
        ("first: {workingDay: 1, except: [first]}", "calendars.first.except[0]", "has `workingDay` itself"),
        ("frist: {workingDay: 1}", "jobs[0].onlyOn[0]", "did you mean `frist`?"),
        (f"{FIRST}, outside first: {{ranges: []}}", "jobs[0].onlyOn[0]", "rename that calendar"),
    ],
)
def test_a_mistake_gets_one_error(check, calendar, path, says):
    (finding,) = check("onlyOn: [first]", calendar).findings
    assert (finding.severity, format_key_path(finding.path)) == ("error", path)
    assert says in f"{finding.message}; {finding.hint}"


@pytest.mark.parametrize(
    ("schedule", "keys", "says"),
    [
        ("0 9,15 1W * *", "except: [bank]", "`except` drops the run of 2027-02-01,"),
        ("0 9 * * mon#1", "except: [bank]", "`except` drops the run of 2027-02-01,"),
        ("0 9 1 2 *", "except: [bank]", "`except` drops the run of 2027-02-01,"),
        ("0 9 * * *", "onlyOn: [plain], except: [bank]", "move `except` from the job into the calendar"),
        ("0 9 1 * *", "onlyOn: [first]", '`schedule: "0 9 * * *"`'),
        ("0 9 * * *", "onlyOn: [late]", "has no day in 2027-01"),
        ("0 9 * * *", "onlyOn: [first], onLate: {}, sla: {maxTimeSinceSuccessSeconds: 2764800}", "takes 32 of"),
        ("0 9 15W * *", "except: [bank]", None),
        ("0 9 1,15 * *", "except: [bank]", None),
        ("0 9 * * mon", "except: [bank]", None),
        ("0 9 * * mon-fri", "onlyOn: [first], except: [bank]", None),
        ("0 9 * * *", "onlyOn: [first], onFailure: {retry: {maximumRetries: 2, initialDelay: 86400}}", None),
    ],
)
def test_a_lost_month_gets_a_warning(check, schedule, keys, says):
    late = ["late: {workingDay: 22}"] if "[late]" in keys else []
    findings = check(keys, FIRST, "plain: {workingDay: 1}", *late, schedule=schedule).findings
    assert [says in f"{each.message}; {each.hint}" for each in findings] == ([True] if says else [])


@pytest.mark.parametrize(
    ("schedule", "days"),
    [("0 9 1W * *", "02-03 03-01 04-01"), ("0 9 2 * *", "02-03 03-02 04-02"), ("0 9 25 * *", "01-25 02-25 03-24")],
)
def test_the_form_that_the_warning_names_gives_each_month_a_run(check, schedule, days):
    (finding,) = check("except: [bank]", schedule=schedule).findings
    calendar, line, keys, _ = re.findall("`(.+?)`", finding.hint)
    result = check(keys, calendar, schedule=line.split('"')[1])
    assert (result.findings, list_days(result)) == ((), days)


def test_the_stored_schedule_has_the_form_that_3_0_reads(check):
    (job,) = check("onlyOn: [first, bank], except: [bank]", FIRST).config.jobs
    assert identify_schedule(job) == "0 9 * * * except bank, outside bank or first|any|UTC"
    assert read_schedule(identify_schedule(job), job, lambda _: None)[1] == [
        each.name for each in job.schedule.calendars
    ]


def test_the_id_has_the_names_in_only_on_but_not_the_days(check):
    first, second = (check("onlyOn: [c]", f"c: {{workingDay: {n}}}").config.job_set_id for n in (1, 2))
    assert first == second != check("except: [c]", "c: {workingDay: 1}").config.job_set_id
