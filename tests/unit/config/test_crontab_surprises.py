"""Crontabs written for other crons either keep their meaning or get a finding with the fix."""

import pytest
import yaml

from cronstable.config import format_findings
from cronstable_daemon.cli.main import run
from cronstable_daemon.engine.state.rules.versions import describe_jobs

JANUARY_10 = 1_799_539_200
ON, OFF = "CRONSTABLE_LIKE_CRON=1", "CRONSTABLE_LIKE_CRON=0"


@pytest.fixture
def read(load_files):
    def read(text, **environ):
        result = load_files({"crontab": f"{text}\n"}, path="crontab", environ={"TZ": "UTC", "PATH": "/bin"} | environ)
        assert result.config is not None, format_findings(result.findings)
        return result.config, format_findings(result.findings)

    return read


def list_minutes(config):
    return [(job.schedule.next_after(JANUARY_10) - JANUARY_10) // 60 for job in config.jobs]


@pytest.mark.parametrize(
    ("text", "zone", "hour", "says"),
    [
        ("0 7 * * * true", "Europe/Stockholm", 6, ""),
        ("0 7 * * * true", "CET-1CEST,M3.5.0,M10.5.0/3", 7, "not an IANA time zone"),
        ("TZ=Asia/Tokyo\n0 7 * * * true", "UTC", 7, "add CRON_TZ=Asia/Tokyo"),
        ("0 7 * * * true", "Etc/GMT", 7, ""),
        ("TZ=Asia/Tokyo\nCRON_TZ=UTC\n0 7 * * * true", "Europe/Stockholm", 7, ""),
        (f"0 7 * * * true\n{ON}", "Europe/Stockholm", 6, ""),
        (f"0 7 * * * true\n{OFF}", "Europe/Stockholm", 7, ""),
    ],
)
def test_times_follow_the_host(read, text, zone, hour, says):
    config, messages = read(text, TZ=zone)
    assert list_minutes(config) == [hour * 60]
    assert says in messages if says else not messages


@pytest.mark.parametrize(
    ("text", "zone", "stays"),
    [
        ("0 7 * * * true", "Etc/UTC", True),
        ("0 7 * * * true", "Atlantic/Reykjavik", True),
        ("0 7 * * * true", "Europe/London", False),
        ("CRON_TZ=UTC\n0 7 * * * true", "Europe/Stockholm", True),
        ("@reboot true\n@hourly true\n*/5 * * * * true", "Europe/Stockholm", True),
        ("@hourly true", "Asia/Kolkata", False),
    ],
)
def test_a_crontab_whose_times_stay_keeps_its_id_and_its_stored_versions(read, text, zone, stays):
    def identify(**environ):
        config = read(f"# cronstable: name=named\n{text}", TZ=zone, HOME="/usr", **environ)[0]
        return config.job_set_id, describe_jobs({job.name: job for job in config.jobs}, config.rules, {}, {})

    assert (identify() == identify(CRONSTABLE_LIKE_CRON="0")) is stays


@pytest.mark.parametrize(
    ("shared", "switch", "hour"),
    [("utc: true", "", 7), ("utc: false", OFF, 6), ("timezone: Etc/GMT-3", "", 4), ("utc: true", ON, 6)],
)
def test_a_shared_zone_wins_over_the_default(load_files, shared, switch, hour):
    files = {"d/crontab": f"0 7 * * * true\n{switch}\n", "d/a.yaml": f"sharedDefaults: {{{shared}}}\n"}
    assert list_minutes(load_files(files, path="d", environ={"TZ": "Europe/Stockholm"}).config) == [hour * 60]


@pytest.mark.parametrize(
    ("line", "environ", "directory", "in_home", "says"),
    [
        ("", {}, None, True, ""),
        ("HOME=/etc", {}, "/etc", False, ""),
        ("HOME=/nonexistent", {}, None, False, "not a usable directory"),
        (ON, {}, "/usr", False, ""),
        ("", {"CRONSTABLE_LIKE_CRON": "true"}, "/usr", False, ""),
        (OFF, {"CRONSTABLE_LIKE_CRON": "1"}, None, False, ""),
    ],
)
def test_the_working_directory(read, line, environ, directory, in_home, says):
    config, messages = read(f"{line}\n@daily nightly.sh", HOME="/usr", **environ)
    options = config.jobs[0].options
    assert (options.working_directory, options.starts_in_home) == (directory, in_home)
    assert says in messages if says else not messages


@pytest.mark.parametrize(
    ("line", "says", "import_code"),
    [
        ("0 0 3 * * * /srv/backup", "write 0 3 * * *", 1),
        ("*/10 * * * * * * /srv/poll", 'schedule: "*/10 * * * * * *"', 1),
        ("0 15 10 * * MON-FRI /srv/a", "write 15 10 * * MON-FRI", 1),
        ("0 3 * * * 2030 /srv/a", 'schedule: "0 3 * * * 2030"', 1),
        ("@daily tar cf /a-$(date +%F) /b", "before its $( is closed", 1),
        ('@daily echo "100% done"', 'before its " is closed', 1),
        ("@daily date +%F", "write \\%", 0),
        ("@daily /bin/curl http://a/b%20c", "write \\%", 0),
        ("CRON_TZ=Asia/Tehran 0 8 * * * /srv/a", "write CRON_TZ=Asia/Tehran on a line of its own", 1),
        ("TZ=UTC @daily /srv/a", "write CRON_TZ=UTC on", 1),
        ("LANG=C 0 8 * * mon /srv/a", "defines no job", 1),
        ("0 3 * * * who-left /srv/a", "may be a user name", 0),
        ("@daily who.left cd /srv && make", "--system", 0),
        ("PATH=$PATH:/opt/bin", "not expanded", 0),
        ("KEEP=7 # days", "part of the value", 0),
        ("RANDOM_DELAY=5m", "number of minutes", 0),
    ],
)
def test_a_misread_line_is_named_in_both_readers(read, tmp_path, capsys, line, says, import_code):
    messages = read(f"@daily true\n{line}")[1]
    assert run(["import", "crontab", str(tmp_path / "crontab")]) == import_code
    for text in (messages, capsys.readouterr().err):
        assert "crontab:2:" in text
        assert says in text


def test_sound_lines_get_no_finding(read):
    lines = ["cat%Hello,%it's me", "echo $(date +\\%F)", "cd /srv && ./a", "7z -t /a", "echo '\u201ca\u201d'"]
    assert read("WHEN=0 3 * * *\n" + "\n".join(f"0 3 * * * {line}" for line in lines))[1] == ""


def test_an_import_names_a_user_that_this_machine_lacks(tmp_path, capsys):
    (tmp_path / "tab").write_text("@daily who-left /srv/a\n")
    assert run(["import", "crontab", "--system", str(tmp_path / "tab")]) == 0
    assert "tab:1: this machine has no user `who-left`" in capsys.readouterr().err


def test_the_extensions_of_cronie(read):
    config, messages = read("-*/15 * * * * true\n-@hourly -n true\n10~20 3 * * * true")
    assert (messages, {job.command for job in config.jobs}) == ("", {"true"})
    assert list_minutes(config) == [15, 60, *list_minutes(read("\n\nH(10-20) 3 * * * true")[0])]


def test_random_delay_keeps_the_order(read, tmp_path, capsys):
    text = "RANDOM_DELAY=45\n50 3 * * * true\n0 4 * * * false\n58 23 * * * true\n10,55 * * * * true"
    config, messages = read(text)
    assert (list_minutes(read(f"{text}\n{OFF}")[0]), messages) == ([230, 240, 1438, 10], "")
    assert (list_minutes(config), messages) == ([275, 285, 1439, 14], "")
    assert run(["import", "crontab", str(tmp_path / "crontab")]) == 0
    imported = yaml.safe_load(capsys.readouterr().out)["jobs"]
    assert [job["schedule"] for job in imported] == [job.schedule.text for job in config.jobs]


def test_stderr_is_no_failure_and_the_released_id_stays(read):
    config = read(f"HOME=/etc\nRANDOM_DELAY=9\n0 3 * * * ./a\n@reboot cat%b\n{OFF}")[0]
    assert not any(job.options.fails_when.produces_stderr for job in config.jobs)
    assert config.job_set_id == "v1:0925ab6840ed929cf937ae6f305a4c158ca0c7a964a8caf8bd1ba18514349132"
