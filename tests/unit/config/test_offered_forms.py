"""Validation names the commonest mistakes, and each form that a hint offers is valid."""

import json
import re
from datetime import UTC, datetime
from itertools import product
from zoneinfo import ZoneInfo

import pytest

from cronstable.config import load
from cronstable.config.validation.zone_names import check_known_zone, explain_unknown_zone
from cronstable.cron.expression import ScheduleError
from cronstable.cron.forms import parse_schedule

NOW = 1_800_000_000  # 2027-01-15


@pytest.fixture
def check(tmp_path, plugins):
    def check(keys):
        (tmp_path / "a.yaml").write_text(f"jobs:\n  - name: a\n    command: x\n    {keys}\n")
        return load(str(tmp_path), plugins=plugins, environ={"TZ": "UTC"}, hostname="h", now=NOW).findings

    return check


def list_forms(hint):
    return re.findall(r"`schedule: ([^`]+)`", hint or "")


@pytest.mark.parametrize(
    ("line", "meant"),
    [
        ("* */6 * * *", '"0 */6 * * *"'),
        ("* 13 * * *", '"0 13 * * *"'),
        ("* 6,18 * * mon-fri", '"0 6,18 * * mon-fri"'),
        ("* 8-18/2 * * *", '"0 8-18/2 * * *"'),
        ("* H * * *", '"0 H * * *"'),
        ("* * 1 * *", '"0 0 1 * *"'),
        ("* * L * *", '"0 0 L * *"'),
        ("* * * * sun", '"0 0 * * sun"'),
        ("* */5 * * * * *", '"*/5 * * * *"'),
        ("* * 3 * * * *", '"0 3 * * *"'),
        ("30 5 1-7 * 1", '"30 5 * * mon#1"'),
        ("30 5 8-14,22-28 * tue", '"30 5 * * tue#2,tue#4"'),
        ("30 5 25-31 3,10 7", '"30 5 * 3,10 Lsun"'),
        ("30 5 1-3 * 1-5", '{cron: "30 5 1-3 * 1-5", dayMatch: all}'),
        ("0 0 13 * fri", '{cron: "0 0 13 * fri", dayMatch: all}'),
        ("0 12 * * * *", '"12 * * * *"'),
        ("*/5 * * * * *", '"*/5 * * * * * *"'),
    ],
)
def test_a_common_mistake_gets_one_line_with_forms_that_get_none(check, line, meant):
    (finding,) = check(f'schedule: "{line}"')
    forms = list_forms(finding.hint)
    assert (finding.severity, forms[0]) == ("advisory", meant)
    assert [check(f"schedule: {form}") for form in forms] == [()] * len(forms)


RIGHT = """
* 9-17 * * * | * 22-23,0-5 * * * | * 0,23 * * * | * * * * * | * */1 * * * | * * * * mon-fri | * * * * sat,sun
* * 1-7 * * | * * * 12 * | */5 13 * * * | 0-59 13 * * * | 0 * 1 * * | 0 */6 * * * | 0 7 1 * mon | 30 4 1,15 * 5
0 0 1-7 * * | 0 0 1-7 * ? | * * * * * * * | * * 9-17 * * * * | 0 12 * * ? * | 0 9 ? * MON-FRI * | 0 18 L * ? *
0 9 * * MON * | 0 8 1W * * *
"""


@pytest.mark.parametrize("line", re.split(r" \| |\n", RIGHT.strip()))
def test_a_common_right_schedule_gets_no_finding(check, line):
    assert check(f'schedule: "{line}"') == ()


@pytest.mark.parametrize(
    ("zone", "meant"),
    [
        ("Etc/GMT+3", "Europe/Istanbul"),
        ("Etc/GMT-5", "America/Panama"),
        ("EST", "America/New_York"),
        ("MST", "America/Denver"),
        ("PST", "America/Los_Angeles"),
        ("UTC+3", "Europe/Istanbul"),
        ("'+09:00'", "Asia/Tokyo"),
        *((zone, None) for zone in ("UTC", "Etc/GMT", "Etc/GMT+0", "GMT", "CET", "HST", "EST5EDT", "Etc/GMT-14")),
    ],
)
def test_a_misleading_zone_gets_the_place_that_was_meant(check, zone, meant):
    findings = check(f"schedule: '0 9 * * *'\n    timezone: {zone}")
    assert [re.search(r"\w+/\w+", each.hint)[0] for each in findings] == ([meant] if meant else [])


def list_offsets(name):
    return {ZoneInfo(name).utcoffset(datetime(2027, month, 15)).total_seconds() / 3600 for month in (1, 7)}


def test_each_offered_zone_has_the_offset_that_its_hint_says():
    for hours in (*range(-11, 0), *range(1, 13)):
        (problem,) = check_known_zone(f"Etc/GMT{hours:+}")
        places = re.findall(r"`(.+?)`", problem.hint)
        assert [list_offsets(place) for place in places] == [{hours}, {-hours}][: len(places)]
    for name in ("EST", "MST"):
        meant, present = re.findall(r"`(.+?)`", check_known_zone(name)[0].hint)
        assert list_offsets(meant) > list_offsets(present) == list_offsets(name)
    for name in ["EDT", "ET", "CST", "CDT", "CT", "MDT", "MT", "PST", "PDT", "PT", "BST", "CEST", "IST", "JST"]:
        assert list_offsets(re.search(r"\w+/\w+", explain_unknown_zone(name).hint)[0])


def parse(value):
    return parse_schedule(value, job_name="a", zone=UTC)


def list_hints(value):
    try:
        return [each.hint or "" for each in parse(value).review(NOW, thorough=False)]
    except ScheduleError as error:
        return [error.hint or ""]


def read_form(text):
    """Read a quoted line, or a mapping such as ``{every: 90m}``. YAML would take a hundred times longer."""
    return json.loads(text) if text[0] == '"' else dict(re.findall(r'(\w+): "?((?<=")[^"]+|[^,}]+)', text))


def test_each_schedule_that_a_hint_offers_is_valid():
    """A form that is said to keep the present times must do that too."""
    columns = "* 0 */90 H/45", "* 12 */6 */36", "* ? 1-7 13 L */45", "* ? 2 */5", "* ? 5 MON 6L */9", "- * ? 2020"
    lines = [" ".join(words).removesuffix(" -") for words in product(*map(str.split, columns))][::7]
    lines += [f"{second} {line} *" for second in ("*", "*/90") for line in lines[::9] if line.count(" ") == 4]
    texts = "@every 90m|every 2w|90m|2027-03-01 10:00|daily|mon..fri 03:00|rate(5 minutes)|rate(1 day)|-@daily"
    intervals = ["0", "90", "1mo", "3months", "2y", "5M", "1.5h", "1d12h", "500ms"]
    values = [*lines, *texts.split("|"), *({"every": each} for each in (*intervals, "10 minutes")), {"at": "10:30"}]
    offered = 0
    for value in values:
        for hint in list_hints(value):
            forms = [
                *map(read_form, list_forms(hint)),
                *({"every": each} for each in re.findall(r"`every: (.+?)`", hint)),
            ]
            forms += re.findall(r'write "(.+?)"', hint) + re.findall(r"seven columns: (.+)", hint)
            schedules = [parse(form) for form in forms]
            offered += len(schedules)
            if "to keep its present times" in hint:
                assert schedules[-1].fires(NOW, 2 * NOW, 20) == parse(value).fires(NOW, 2 * NOW, 20), (value, hint)
    assert offered > 500


@pytest.mark.parametrize(
    ("line", "wrong"),
    [
        ("0 22-2 * * *", "22-2"),
        ("0 0 * * 7-3", "7-3"),
        ("0 0 * * sat-tue", "sat-tue"),
        ("0 0 * nov-feb *", "nov-feb"),
        ("0 0 * * 7/2", "7/2"),
        ("H(30-10) * * * *", "H(30-10)"),
        ("30~10 * * * *", "30~10"),
        ("R(0-30) * * * *", "R(0-30)"),
        ("0 0 W15 * *", "W15"),
        ("0 0 * * 6L", "6L"),
        ("0 0 * * friL", "friL"),
        ("0 0 ? * 2-6", "2-6"),
        ("0 ? * * *", "?"),
        ("/5 * * * *", "/5"),
        ("*5 * * * *", "*5"),
    ],
)
def test_each_column_that_a_hint_offers_is_valid(line, wrong):
    (hint,) = list_hints(line)
    offered = re.findall(r"(?:^write|, or|otherwise) (\S+?),?(?: |$)", hint)
    assert offered
    assert [list_hints(line.replace(wrong, column)) for column in offered] == [[]] * len(offered)


@pytest.mark.parametrize(
    ("command", "missing"),
    [
        ("./manage.sh", "./manage.sh"),
        ("bin/report --all >> log 2>&1", "bin/report"),
        ("A=1 nice flock -n /tmp/lock ./manage.sh", "./manage.sh"),
        ("python3 manage.py clearsessions", "manage.py"),
        ("/usr/bin/php artisan schedule:run", "artisan"),
        ("sh -c 'echo a && ./manage.sh'", "./manage.sh"),
        ("./present", None),
        ("cd /app && ./manage.sh", None),
        ("(cd /app; python manage.py)", None),
        ("env -C /app ./manage.sh", None),
        ("python -m app.tasks", None),
        ("sh -c report", None),
        ("docker exec app ./manage.sh", None),
        ("docker run --rm acme/report", None),
        ("ssh host ./manage.sh", None),
        ("test -x ./manage.sh && ./manage.sh", None),
        ("$HOME/manage.sh; ~/manage.sh", None),
        ("cp /x ./new && ./new", None),
    ],
)
def test_a_relative_program_of_a_crontab_must_be_where_the_job_starts(tmp_path, plugins, monkeypatch, command, missing):
    for folder, program in (("home", "present"), ("app", "manage.sh"), ("conf", "crontab")):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / program).write_text(f"0 3 * * * {command}\n")
    monkeypatch.chdir(tmp_path / "app")

    def validate():
        environ = {"HOME": str(tmp_path / "home"), "TZ": "UTC"}
        return load(str(tmp_path / "conf"), plugins=plugins, environ=environ, hostname="h", now=NOW).findings

    findings = validate()
    expected = [f"there is no {missing} in {tmp_path}/home, where this job starts"] if missing else []
    assert [each.message for each in findings] == expected
    if command == "./manage.sh":
        before, key = re.findall(r"`(.+?)`", findings[0].hint)[:2]
        (tmp_path / "conf/crontab").write_text(f"0 3 * * * {before} {command}\n")
        assert (before, validate()) == (f"cd {tmp_path}/app &&", ())
        (tmp_path / "conf/crontab").write_text(f"0 3 * * * {command}\n")
        (tmp_path / "conf/shared.yaml").write_text(f"sharedDefaults:\n  {key}\n")
        assert validate() == ()
