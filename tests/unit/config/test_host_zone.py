"""What validation says about the host's time zone, and what a mounted /etc/localtime changes."""

import zoneinfo
from datetime import datetime
from importlib.resources import files

import pytest

from cronstable.config import format_findings, zones
from cronstable.model.fingerprint import identify_schedule
from cronstable_daemon.cli.main import run

BERLIN = {"TZ": "Europe/Berlin"}


def write_jobs(schedule='"0 8 * * *"', defaults=""):
    jobs = "".join(f"  - {{name: {name}, command: work, schedule: {schedule}}}\n" for name in "abc")
    return f"defaults: {{{defaults}}}\njobs:\n{jobs}"


@pytest.mark.parametrize(
    ("schedule", "zone"),
    [
        ('"0 8 * * *"', "Europe/Berlin"),
        ('"0 8 * * *"', ":Europe/London"),
        ('"*/1 * * * mon"', "Europe/Berlin"),
        ('"0 * * * *"', "Asia/Kolkata"),
        ("{every: 1d}", "Europe/Berlin"),
        ('["@reboot", "@daily"]', "Europe/Berlin"),
    ],
)
def test_jobs_in_utc_on_a_host_with_another_zone_get_one_advisory(load_files, schedule, zone):
    other = "jobs: [{name: d, command: work, schedule: '@daily'}]"
    (finding,) = load_files({"a.yaml": write_jobs(schedule), "b.yaml": other}, path=".", environ={"TZ": zone}).findings
    assert (finding.severity, finding.line) == ("advisory", 3)
    assert f"`timezone: {zone.lstrip(':')}`" in finding.hint


@pytest.mark.parametrize(
    ("text", "environ"),
    [
        *((write_jobs(), {"TZ": name}) for name in ("UTC", "Etc/UTC", "Atlantic/Reykjavik")),
        *((write_jobs(defaults=key), BERLIN) for key in ("utc: true", "utc: false", "timezone: UTC", "enabled: false")),
        *((write_jobs(times), BERLIN) for times in ('"@reboot"', '"@manual"', '"@hourly"', "{every: 90m}")),
        (write_jobs('"*/5 * * * *"'), {"TZ": "Asia/Kolkata"}),
        (write_jobs(defaults="timezone: Asia/Tokyo"), {"TZ": "CST-8"}),
    ],
)
def test_no_advisory_if_the_zone_is_chosen_or_changes_nothing(load_files, text, environ):
    assert format_findings(load_files(text, environ=environ).findings) == ""


@pytest.mark.parametrize("name", ["CST-8", "UTC+2", "Europe/Berln", "CEST", "/no/such/file"])
@pytest.mark.parametrize(
    "files",
    [{"c.yaml": write_jobs(defaults="utc: false")}, {"c.yaml": write_jobs()}, {"crontab": "@daily true\n@daily true"}],
)
def test_a_tz_that_is_not_understood_is_named(load_files, files, name):
    (finding,) = load_files(files, path=".", environ={"TZ": name}).findings
    assert finding.message.startswith(f"TZ={name} is not an IANA time zone")


@pytest.mark.parametrize("name", ["UTC0", "GMT0", ":/etc/localtime", "/usr/share/zoneinfo/Etc/UTC", ""])
def test_other_spellings_of_the_hosts_zone_are_understood(name, monkeypatch):
    monkeypatch.setattr(zones, "find_local_zone", lambda _: zones.find_zone("Etc/UTC"))
    assert zones.find_unknown_tz({"TZ": name}) is None


@pytest.fixture
def mounted(tmp_path, monkeypatch):
    """Cover the file of UTC with New York's, as a mount of /etc/localtime does. Return that link."""
    path = tmp_path / "zoneinfo" / "Etc" / "UTC"
    path.parent.mkdir(parents=True)
    path.write_bytes(files("tzdata").joinpath("zoneinfo", "America", "New_York").read_bytes())
    for link in ("localtime", "zoneinfo/UTC", "zoneinfo/Zulu"):
        (tmp_path / link).symlink_to(path)
    monkeypatch.setattr(zones, "_known", {})
    original, names = zoneinfo.TZPATH, ["UTC", "Etc/UTC", "Zulu"]
    zoneinfo.reset_tzpath([str(tmp_path / "zoneinfo")])
    zoneinfo.ZoneInfo.clear_cache(only_keys=names)
    yield str(tmp_path / "localtime")
    zoneinfo.reset_tzpath(original)
    zoneinfo.ZoneInfo.clear_cache(only_keys=names)


@pytest.mark.parametrize("name", ["UTC", "Etc/UTC", "Zulu"])
def test_utc_is_utc_under_a_mount(load_files, mounted, name, capsys):
    texts = {"c.yaml": write_jobs(defaults=f"timezone: {name}"), "crontab": f"CRON_TZ={name}\n0 8 * * * true"}
    jobs = load_files(texts, path=".").config.jobs
    assert {(job.schedule.next_after(0), identify_schedule(job)) for job in jobs} == {
        (8 * 3600, f"0 8 * * *|any|{name}")
    }
    assert run(["next", "-n", "1", "--from", "2027-01-05T00:00:00Z", "--tz", name, "0 8 * * *"]) == 0
    assert "2027-01-05T08:00:00Z" in capsys.readouterr().out


def test_the_hosts_zone_is_the_mounted_one(mounted):
    zone = zones.find_local_zone({}, mounted)
    assert (str(zone), datetime(2030, 1, 1, tzinfo=zone).utcoffset().total_seconds()) == ("localtime", -5 * 3600)
    assert zones.list_offsets(zones.find_local_zone({"TZ": "UTC"}, mounted)) == {0}
