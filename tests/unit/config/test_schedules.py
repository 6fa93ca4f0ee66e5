"""Loading the forms of ``schedule``, ``except`` and ``calendars``: errors, warnings, merging and the job-set ID."""

from datetime import date, timedelta

import pytest
from msgspec import structs

from cronstable.api import CalendarSource, Severity
from cronstable.config import format_findings, load
from cronstable.model.finding import format_key_path
from cronstable.model.fingerprint import identify_schedule
from cronstable.plugin import manager

NOW = 1_800_000_000  # 2027-01-15
CLOSED = "calendars:\n  closed: {ranges: [2027-01-16 2027-01-18]}\n"


def job(schedule="'@daily'", more="", name="a"):
    return f"jobs:\n  - name: {name}\n    command: x\n    schedule: {schedule}\n    {more}\n"


@pytest.fixture
def check(tmp_path, plugins):
    def check(text, using=plugins, **files):
        for name, content in {"a": text, **files}.items():
            (tmp_path / f"{name}.yaml").write_text(content)
        return load(str(tmp_path), plugins=using, environ={"EVERY": "2h"}, hostname="h", now=NOW)

    return check


def summarise(result):
    return [(f.severity, f.line, format_key_path(f.path), f"{f.message}; {f.hint}") for f in result.findings]


@pytest.mark.parametrize(
    ("schedule", "key", "message", "remedy"),
    [
        ("{every: 0}", ".every", "not a positive interval", "`every: 90m`"),
        ("{every: 0m}", ".every", "not a positive interval", "`every: 90m`"),
        ("{every: -5m}", ".every", "not a positive interval", "`every: 90m`"),
        ("{every: 90}", ".every", "has no unit", "`every: 90m`"),
        ("{every: 1mo}", ".every", "vary in length", '"0 0 1 * *"'),
        ("{every: 1y}", ".every", "vary in length", '"0 0 1 1 *"'),
        ("{every: 5M}", ".every", "vary in length", "`every: 5m`"),
        ("{every: 1.5h}", ".every", "not an interval", "`every: 90m`"),
        ("{every: 10 minutes}", ".every", "not an interval", "`every: 10m`"),
        ("{every: 500ms}", ".every", "unknown unit", "s, m, h, d and w"),
        ("{every: 1d12h}", ".every", "mixes days", "`every: 36h`"),
        ("{every: 1:30}", ".every", "not an interval", "`every: 90m`"),
        ("{every: }", ".every", "not an interval", "`every: 90m`"),
        ("{every: 99999999999w}", ".every", "not between", "`at`"),
        ("{every: 1h, from: 2027-02-02, until: 2027-02-01}", ".until", "is before `from", "swap them"),
        ("{every: 1h, from: 2027-02-30}", ".from", "exists", "2027-03-01"),
        ("{every: 1h, from: tomorrow}", ".from", "not a date", "2027-03-01"),
        ("{every: 1h, from: 0001-01-01}", ".from", "too far away", "1970"),
        ("{every: 1d, hour: 3}", ".hour", "cannot be combined", "with `from`"),
        ("{every: 1h, cron: '@daily'}", ".cron", "cannot be combined", "a list"),
        ("{at: 10:30}", ".at", "not a date", '"30 10 * * *"'),
        ("{at: 2027-03-01T25:00}", ".at", "exists", "2027-03-01T10:00"),
        ("{at: 2027-03-01, until: 2027-04-01}", ".until", "cannot be combined", "remove it"),
        ("{from: 2027-03-01}", ".from", "does not say when", "add `every` or `cron`"),
        ("{cron: '@reboot', from: 2027-03-01}", ".cron", "no times to limit", "remove `from`"),
        ("{cron: '* * *'}", ".cron", "found 3 columns", ""),
        ("{evry: 1h}", ".evry", "unknown key", "`every`"),
        ("{every: 1h, except: [a]}", ".except", "unknown key", "beside `schedule`"),
        ("'@every 90m'", "", "not a known nickname", "{every: 90m}"),
        ("every 2w", "", "not a cron expression", "{every: 2w}"),
        ("2027-03-01T10:00:00Z", "", "not a cron expression", "{at: 2027-03-01T10:00:00Z}"),
        ("90m", "", "not a cron expression", "{every: 90m}"),
        ("manual", "", "not a cron expression", '"@manual"'),
        ("{every: 1h, start: 2027-01-01}", ".start", "unknown key", "`from`"),
        ("{at: [2027-01-01]}", ".at", "not a list", "[{at: ...}, {at: ...}]"),
        ("[]", "", "empty", '"@manual"'),
        ("['@manual', '@daily']", "", "other items", "remove it"),
        ("['@daily', {every: 5}]", "[1].every", "has no unit", "`every: 5m`"),
        ("[0 6,15 * * *]", "[0]", "found 2 columns", "in quotes"),
        pytest.param(str(["@daily"] * 101), "", "the limit is 100", "several jobs", id="long list"),
        pytest.param("1," * 2_000_000 + "1 * * * *", "", "the limit is 10000", "ranges", id="long line"),
        pytest.param(f"{{every: {'1' * 100_000}s}}", ".every", "not an interval", "90m", id="long interval"),
    ],
)
def test_a_bad_schedule_gets_one_short_error_with_a_remedy(check, schedule, key, message, remedy):
    ((severity, line, path, text),) = summarise(check(job(schedule)))
    assert (severity, line, path) == (Severity.ERROR, 4, f"jobs[0].schedule{key}")
    assert message in text
    assert remedy in text
    assert len(text) < 300


@pytest.mark.parametrize(
    ("schedule", "severity", "expected"),
    [
        (
            "'*/90 * * * *'",
            "advisory",
            'write `schedule: {every: 90m}`; to keep its present times, write `schedule: "0 *',
        ),
        ("'0-59/90 * * * *'", "advisory", "{every: 90m}"),
        ("'30 */36 * * *'", "advisory", "{every: 36h, from: 2026-01-01T00:30}"),
        ("'0 3 */45 * *'", "advisory", "{every: 45d, from: 2026-01-01T03:00}"),
        ("'*/90 * * * * * *'", "advisory", "{every: 90s}"),
        ("'*/90 9-17 * * *'", "advisory", "{every: 90m}`, which drops the other columns"),
        ("['@daily', {cron: '*/90 * * * *', from: 2027-01-01}]", "advisory", "{every: 90m}"),
        ("'H/90 * * * *'", "advisory", "{every: 90m"),
        ("'0 0 * * */9'", "advisory", '"0 0 * * 0"'),
        ("'0 0 1 * */9'", "advisory", "write a smaller step"),
        ("'*/45 * * * *'", "note", "{every: 45m}"),
        (
            "'0 0 1 1 * 2020'",
            "advisory",
            'in the past; correct the year; for every year, write `schedule: "0 0 1 1 *"`',
        ),
        ("'0 0 31 2 *'", "advisory", '`schedule: "@manual"`'),
        ("{cron: '0 0 1 * *', from: 2027-02-02, until: 2027-02-28}", "advisory", "no occurrence lies in the range"),
        ("{at: 2027-01-01T10:00}", "note", "`at: 2027-01-01T10:00` is in the past"),
        ("{every: 1h, until: 2027-01-14}", "note", "`until: 2027-01-14` is in the past"),
    ],
)
def test_a_doubtful_schedule_is_valid_and_gets_the_line_to_write(check, schedule, severity, expected):
    result = check(job(schedule))
    assert result.config is not None
    ((found, line, _, text),) = summarise(result)
    assert (found, line) == (severity, 4)
    assert expected in text
    assert f"  {severity}: " in format_findings(result.findings)


@pytest.mark.parametrize(
    "schedule", ["'@manual'", "'*/15 * * * *'", "'0 0 1 1 * 2028'", "{every: '${EVERY}', until: 2027-01-15}", "{}"]
)
def test_a_sound_schedule_gets_no_finding(check, schedule):
    assert check(job(schedule)).findings == ()


def test_a_crontab_gets_the_warnings_too(tmp_path, plugins):
    (tmp_path / "crontab").write_text("*/90 * * * * x\n")
    (finding,) = load(str(tmp_path), plugins=plugins, environ={"TZ": "UTC"}, hostname="h", now=NOW).findings
    assert finding.hint.endswith("{every: 90m}` in a YAML job; to keep its present times, write `0 * * * *`")


@pytest.mark.parametrize(
    ("text", "line", "path", "expected"),
    [
        (job(more="except: [closed, closd]") + CLOSED, 5, "jobs[0].except[1]", "did you mean `closed`?"),
        (job(more="except: [bank]"), 5, "jobs[0].except[0]", "define it under"),
        (job(more="except: [closed]") + CLOSED + "defaults: {except: [x]}", 8, "defaults.except[0]", "calendar `x`"),
        (job(more="except: [c]") + "calendars: {c: {}}", 6, "calendars.c", "empty; add one of `ranges`"),
        (job(more="except: [c]") + "calendars: {c: {ranges: no.txt}}", 6, "calendars.c.ranges", "cannot be read"),
        (job(more="except: [c]") + "calendars: {c: {ranges: [x]}}", 6, "calendars.c.ranges", "authors of acme-ranges"),
        (
            job(more="except: [c]") + "calendars: {c: {ical: x}}",
            6,
            "calendars.c.ical",
            "cronstable-calendars provides it",
        ),
        (job(more="except: [c]") + "calendars: {c: [2027-01-01]}", 6, "calendars.c", "must be a mapping"),
        pytest.param(job(more=f"except: {list(range(9999))}"), 5, "jobs[0].except", "at most 100", id="long"),
        (job(more="except: closed") + CLOSED, 5, "jobs[0].except", "must be a list"),
    ],
)
def test_a_bad_calendar_gets_one_error(check, text, line, path, expected):
    ((severity, *place, found),) = summarise(check(text))
    assert (severity, *place) == (Severity.ERROR, line, path)
    assert expected in found


@pytest.mark.parametrize(("end", "expected"), [("2100-01-01", "before 2100-01-01 is"), ("9999-12-31", "never fires")])
def test_a_schedule_that_is_all_excluded_gets_a_warning(check, end, expected):
    text = job("'* * * * * * *'", "except: [c]") + f"calendars: {{c: {{ranges: [2020-01-01 {end}]}}}}"
    ((severity, line, _, found),) = summarise(check(text))
    assert (severity, line) == (Severity.ADVISORY, 4)
    assert expected in found


def test_a_job_inside_a_daily_window_gets_a_warning_beside_one_outside_it(check):
    nights = [f"{day}T01:00 {day}T03:00" for day in (date(2027, 1, 1) + timedelta(n) for n in range(800))]
    jobs = job("0 12 * * *", "except: [c]") + job("0 2 * * *", "except: [c]", "b").removeprefix("jobs:\n")
    ((_, _, path, found),) = summarise(check(jobs + f"calendars: {{c: {{ranges: {nights}}}}}"))
    assert (path, "before 2029-03-11 is excluded" in found) == ("jobs[1].schedule", True)


def test_any_file_may_define_a_calendar_but_only_once(check):
    bank = job(name="b") + "calendars: {bank: {ranges: []}}"
    result = check(job(more="except: [closed, bank, closed]"), b=bank, c=CLOSED)
    assert result.config.jobs[0].schedule.text == "@daily except bank, closed"
    ((_, _, path, text),) = summarise(check(job(), d=CLOSED))
    assert (path, "c.yaml:2" in text) == ("calendars.closed", True)


@pytest.mark.parametrize(
    ("own", "names"), [("", ["closed"]), ("except: [b]", ["b", "closed"]), ("except: []", []), ("except:", ["closed"])]
)
def test_a_job_adds_to_the_calendars_of_defaults_or_drops_them(check, own, names):
    (found,) = check(job(more=own) + CLOSED + "  b: {ranges: []}\ndefaults: {except: [closed]}").config.jobs
    assert [calendar.name for calendar in found.schedule.calendars] == names


def test_a_calendar_file_is_relative_to_its_own_configuration_file_and_watched(check, tmp_path):
    (tmp_path / "sub").mkdir()
    (tmp_path / "sub/c.yaml").write_text("calendars: {c: {ranges: days.txt}}")
    text, days = job(more="except: [c]") + "include: [sub/c.yaml]", tmp_path / "sub/days.txt"
    assert str(days) in check(text).watched
    days.write_text("2027-01-16 2027-01-18")
    assert check(text).config.jobs[0].schedule.next_after(NOW) == 1_800_230_400


def test_the_id_has_the_names_of_calendars_but_not_their_dates(check):
    def identify(names, calendars):
        config = check(job(more=f"except: {names}") + calendars + "  b: {ranges: []}").config
        return config.job_set_id, identify_schedule(config.jobs[0])

    first = identify("[closed, b]", CLOSED)
    assert identify("[b, closed]", CLOSED.replace("18", "25")) == first
    assert set(identify("[b]", CLOSED)).isdisjoint(first)
    assert identify("[]", CLOSED)[0] == check(job()).config.job_set_id


def test_a_source_that_returns_something_else_is_an_error(check, plugins):
    source = CalendarSource(name="ranges", factory="builtins:slice", schema={})
    provided = manager.Provided(source, plugins.calendar_sources["ranges"].plugin)
    result = check(job() + CLOSED, structs.replace(plugins, calendar_sources={"ranges": provided}))
    assert "it returned a slice, not CalendarDates" in format_findings(result.findings)


@pytest.mark.parametrize(
    ("schedule", "says"),
    [
        ("0 9 ? * 6L", "write L5 for the last Friday, as in Quartz, or L6 for the last Saturday"),
        ("0 9 ? * 1L", "write L0 for the last Sunday, as in Quartz"),
        ("0 9 ? * 2,4", "write mon,wed for the days of Quartz"),
        ("0 15 10 ? * MON-FRI", "seconds need seven columns: 0 15 10 ? * MON-FRI *"),
        ("0 0 12 * * ?", "Quartz begins with the seconds"),
        ("0 30 2 * * MON", "seconds need seven columns"),
        ("0 9 ? * MON-FRI", None),
        ("0 9 ? * 0-4", None),
        ("0 9 ? * H", None),
        ("0 9 * * 2-6", None),
    ],
)
def test_a_schedule_of_quartz_is_not_misread_in_silence(load_files, schedule, says):
    findings = load_files(f"jobs: [{{name: a, command: a, schedule: '{schedule}'}}]").findings
    assert [says in finding.hint for finding in findings] == ([True] if says else [])
