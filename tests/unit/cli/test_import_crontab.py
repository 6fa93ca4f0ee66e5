"""``cronstable import crontab`` prints a configuration that behaves like the crontab."""

import getpass
import io
import os
import subprocess
from pathlib import Path

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from cronstable.config import LoadResult, load
from cronstable.config.crontabs.reader import CronLine, CrontabReader
from cronstable.model.finding import Severity
from cronstable.plugin.manager import load_plugins
from cronstable_daemon.cli.main import run
from tests.unit.cli.crontab_yaml import format_lines

USER = """\
CRON_TZ=Europe/Warsaw
0 7 * * * echo w # not a comment of the crontab
CRON_TZ=America/Chicago
MAILTO=ops@example.org
PRICE=5$ ${HOME}
0 7 * * * cat%Hello,%"world"%
@midnight /usr/local/bin/backup --all
@reboot /usr/local/bin/backup --check
"""


def loaded(text: str, directory: Path) -> LoadResult:
    file = directory / "made.yaml"
    file.write_text(text)
    return load(str(file), plugins=load_plugins(os.environ), environ={}, hostname="host", now=0)


def imported(capsys: pytest.CaptureFixture[str], directory: Path, text: str, *flags: str) -> tuple[int, str, str]:
    file = directory / "tab"
    file.write_text(text)
    code = run(["import", "crontab", *flags, str(file)])
    shown = capsys.readouterr()
    return code, shown.out, shown.err


def test_a_crontab_becomes_a_configuration_without_findings(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    code, out, err = imported(capsys, tmp_path, USER, "--user", getpass.getuser())
    assert code == 0
    assert err.count("not carried over") == 1
    result = loaded(out, tmp_path)
    assert result.findings == ()
    assert result.config is not None
    jobs = result.config.jobs
    assert [job.name for job in jobs] == ["echo", "cat", "backup-all", "backup-check"]
    assert [job.schedule.text for job in jobs] == ["0 7 * * *", "0 7 * * *", "@daily", "@reboot"]
    assert [str(job.schedule.zone) for job in jobs] == ["Europe/Warsaw", *["America/Chicago"] * 3]
    assert jobs[0].command == "echo w # not a comment of the crontab"
    first, second = (dict(job.options.environment) for job in jobs[:2])
    assert {"PATH", "SHELL"} <= first.keys()
    assert second == first | {"PRICE": "5$ ${HOME}", "MAILTO": "ops@example.org"}
    assert not jobs[1].options.fails_when.produces_stderr


def test_standard_input_survives_the_import(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    result = loaded(imported(capsys, tmp_path, USER)[1], tmp_path)
    assert result.config is not None
    command = result.config.jobs[1].command
    assert isinstance(command, str)
    done = subprocess.run(["/bin/sh", "-c", command], capture_output=True, text=True, check=True, timeout=20)
    assert done.stdout == 'Hello,\n"world"\n'


def test_commands_start_where_cron_starts_them(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    out = imported(capsys, tmp_path, "@daily bin/backup\nHOME=/srv/a$b\n@daily bin/backup\n")[1]
    file = tmp_path / "made.yaml"
    file.write_text(out)
    result = load(str(file), plugins=load_plugins(os.environ), environ={"HOME": "/home/ann"}, hostname="host", now=0)
    assert result.findings == ()
    assert result.config is not None
    assert [job.options.working_directory for job in result.config.jobs] == ["/home/ann", "/srv/a$b"]


def test_the_columns_of_a_schedule_have_one_space_between_them(
    capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    out = imported(capsys, tmp_path, "17 *\t* *   * true\n")[1]
    assert [job["schedule"] for job in yaml.safe_load(out)["jobs"]] == ["17 * * * *"]


def test_without_cron_tz_times_stay_those_of_the_host(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    result = loaded(imported(capsys, tmp_path, "0 7 * * * true\n")[1], tmp_path)
    assert result.config is not None
    assert not result.config.jobs[0].options.utc
    assert all(job.options.capture_stdout and job.options.capture_stderr for job in result.config.jobs)


def test_the_user_column_of_a_system_crontab_becomes_user(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    text = "SHELL=/bin/bash\n17 * * * *\troot    cd / && run-parts /etc/cron.hourly\n@daily root true\n"
    code, out, _ = imported(capsys, tmp_path, text, "--system")
    assert code == 0
    result = loaded(out, tmp_path)
    assert result.config is not None
    assert [job.options.user for job in result.config.jobs] == ["root", "root"]
    assert result.config.jobs[0].command == "cd / && run-parts /etc/cron.hourly"
    assert result.config.jobs[0].options.shell == "/bin/bash"


def test_a_user_column_without_system_is_reported(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    code, out, err = imported(capsys, tmp_path, "17 * * * * root run-parts /etc/cron.hourly\n")
    assert code == 1
    assert out == "jobs: []\n"
    assert "tab:1: the sixth column `root` looks like a user name" in err


def test_a_program_that_is_named_like_a_user_needs_its_path(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    code, _, err = imported(capsys, tmp_path, "30 2 * * * root --all\n")
    assert code == 1
    assert "if it is a program, write its full path" in err
    code, out, _ = imported(capsys, tmp_path, "30 2 * * * /opt/shop/root --all\n")
    assert code == 0
    assert "/opt/shop/root --all" in out


def test_a_bad_line_is_reported_and_the_rest_is_converted(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    code, out, err = imported(capsys, tmp_path, "61 * * * * true\n@daily true\n@daily root\n", "--system")
    assert code == 1
    assert "tab:1:" in err
    assert "tab:3: there is no command after the user" in err
    assert out.count("- name:") == 0
    code, out, err = imported(capsys, tmp_path, "61 * * * * true\n@daily true\n")
    assert code == 1
    assert out.count("- name:") == 1


def test_standard_input_can_be_imported(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"@daily on\n")))
    assert run(["import", "crontab", "-"]) == 0
    assert '  - name: "on"\n' in capsys.readouterr().out


TEXT = st.text(st.characters(blacklist_categories=("Cs", "Cc")), max_size=40)


@given(
    command=TEXT | st.text("\u2028\u2029\u00a0\ufeff\U0001f600\U000e0001 a'\"\\\\#:{}", max_size=8),
    value=TEXT,
    zone=st.sampled_from([None, "Europe/Warsaw"]),
    user=st.sampled_from([None, "root"]),
)
def test_any_entry_round_trips_through_yaml(command: str, value: str, zone: str | None, user: str | None) -> None:
    command = command.strip() or "true"
    line = CronLine(1, "*/5 * * * *", command, {"A": value}, zone, "/bin/sh", None, user)
    config = yaml.safe_load(format_lines([line]))
    (job,) = config["jobs"]
    assert job["command"] == command
    assert config["defaults"]["environment"][0] == {"key": "A", "value": value.replace("$", "$$")}
    assert (job.get("timezone"), job.get("user")) == (zone, user)
    assert job["schedule"] == "*/5 * * * *"


@given(st.lists(TEXT | st.text("\u2028 \ta\\\\", max_size=5), min_size=1, max_size=5))
def test_any_standard_input_round_trips_through_yaml(texts: list[str]) -> None:
    fed = "%".join(text.replace("%", "\\%") for text in texts)
    lines = list(CrontabReader(refuse).parse(f"@daily cat%{fed}\n"))
    (job,) = yaml.safe_load(format_lines(lines))["jobs"]
    assert job["command"] == lines[0].command


def refuse(number: int, message: str, hint: str | None, severity: Severity) -> None:
    assert severity is Severity.ADVISORY, message


@pytest.mark.parametrize(
    "arguments",
    [
        *(["/nowhere/tab"], [], ["--all", "-"], ["--all", "--user=a"], ["--system", "--user=a", "-"], ["--user=", "-"]),
        *(["--into=a", "-"], ["--all", "--into="], ["--all", "--into=/etc/passwd"]),
    ],
)
def test_wrong_usage_is_2(arguments: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["import", "crontab", *arguments]) == 2
    assert "Traceback" not in capsys.readouterr().err


def test_every_becomes_an_interval(capsys, tmp_path):
    text = "RANDOM_DELAY=30\n@every 1h30m root sync --all\n@every 90 root sync\n@hourly root tick\n"
    code, out, err = imported(capsys, tmp_path, text, "--system")
    sync, tick = yaml.safe_load(out)["jobs"]
    assert (sync["schedule"], sync["user"], sync["command"]) == ({"every": "1h30m"}, "root", "sync --all")
    assert (code, tick["command"], "tab:3: " in err, "90m" in err) == (1, "tick", True, True)


@pytest.mark.parametrize(
    ("file", "flags", "user"),
    [("tab", ["--user", "daemon"], "daemon"), ("crontabs/daemon", [], "daemon"), ("daemon", [], None)],
)
def test_the_owner_is_named_or_said_to_be_unknown(capsys, tmp_path, file, flags, user):
    (tmp_path / "crontabs").mkdir()
    (tmp_path / file).write_text("@daily /srv/a\n")
    assert run(["import", "crontab", *flags, str(tmp_path / file)]) == 0
    out, err = capsys.readouterr()
    [job] = loaded(out, tmp_path).config.jobs
    assert (job.options.user, job.options.working_directory) == (user, f"~{user or ''}")
    assert ("will run as the daemon's user" in err) is (user is None)


def test_cron_s_mail_goes_to_its_address_and_the_shared_alert_stays(capsys, tmp_path):
    text = '@daily /a\nMAILTO=ops@x.org\nMAILFROM=me@x.org\n@daily /b\n@daily -n /c\nMAILTO=""\n@daily /d\n'
    site = {"from": "site@x.org", "to": "site@x.org"}
    shared = f"sharedDefaults: {{alert: {{report: {{mail: {site}}}}}}}\n"
    jobs = loaded(shared + imported(capsys, tmp_path, text, "--user", "daemon")[1], tmp_path).config.jobs
    reports = [[job.options.raw[hook]["report"] for hook in ("onSuccess", "alert")] for job in jobs]
    addresses = [[report["mailto"]["to"] for report in pair] for pair in reports]
    assert addresses == [["daemon", "daemon"], ["ops@x.org", "ops@x.org"], ["", "ops@x.org"], ["", ""]]
    assert [alert["mailto"].get("from") for _, alert in reports] == [None, "me@x.org", "me@x.org", None]
    assert [job.options.raw["onFailure"]["report"]["mailto"] for job in jobs] == [a["mailto"] for _, a in reports]
    assert [alert["mail"] for _, alert in reports] == [site] * 4


GUARDED, LOCKED, DETACHED = {"failsWhen"}, {"concurrencyPolicy"}, {"atEachStart"}


@pytest.mark.parametrize(
    ("line", "keys"),
    [
        (r"@daily test -x /usr/bin/certbot -a \! -d /run/systemd/system && perl -e 'sleep 9' && certbot", GUARDED),
        (r'@daily [ "$(date +\%u)" = 1 ] && /a', GUARDED),
        ("@daily command -v debian-sa1 > /dev/null && debian-sa1 1 1", GUARDED),
        ("@daily cd /srv && . ./env; A=1; ! pgrep -f worker && /a", GUARDED),
        ("@daily (mountpoint -q /mnt || exit 1; /a)", GUARDED),
        ("@daily hostname | grep -q db1 && /a", GUARDED),
        ("@daily /usr/bin/test -e /a && cat%text", GUARDED),
        ("@daily test -e /run/systemd/system || /a", set()),
        ("@daily [ -x /a ] || exit 0; /a", set()),
        ("@daily if [ -x /a ] && [ -d /b ]; then /a; fi", set()),
        ("@daily cd /srv && sleep 5 && /a", set()),
        ("@daily /a && test -s /out && /b", set()),
        ('@daily /a 2>&1 | grep -v "Ran jobs" >> /log', GUARDED),
        ("@daily flock /a.lock sh -c '/a | /bin/egrep -v noise'", GUARDED),
        ("@daily /a | grep -v noise%text", GUARDED),
        ("@daily /a | grep -v noise || true", set()),
        ("@daily /a | grep b | sort", set()),
        ("@daily grep -q ok /status", set()),
        ("@daily test -s /backup", set()),
        ("@daily /opt/shop/test --all && /a", set()),
        ("@daily /usr/bin/flock -xn /run/a.lock /a", LOCKED),
        ("@daily flock /run/a.lock /a -n", set()),
        ("@reboot nohup /a >/dev/null 2>&1 &", DETACHED),
        ("@reboot sleep 9 && (cd /srv; /a &)", DETACHED),
        ("@reboot su - app -c '/a &'", DETACHED),
        ("@reboot /usr/bin/screen -dmS a /a", DETACHED),
        ("@reboot tmux new-session -d -s a /a", DETACHED),
        ("@reboot /a 'x & y' &>/dev/null && /b 2>&1 |& cat", set()),
        ("@reboot /a & /b & wait", set()),
        ("@daily /a &", set()),
    ],
)
def test_a_line_that_relies_on_cron_gets_a_key_and_a_warning(capsys, tmp_path, line, keys):
    _, out, err = imported(capsys, tmp_path, f"{line}\n")
    [job] = yaml.safe_load(out)["jobs"]
    assert job.keys() & (GUARDED | LOCKED | DETACHED) == keys
    assert ("tab:1: " in err) is bool(keys)
    assert ("systemd service" in err.replace("the systemd service", "")) is line.startswith("@reboot")
    assert "%" in line or line.endswith(f" {job['command']}")


def test_no_value_of_an_ordinary_user_is_a_default(capsys, tmp_path):
    text = "PATH=/home/ann/bin\nMAILTO=ann@x.org\n@daily /a\n"
    out = imported(capsys, tmp_path, text, "--user", "daemon")[1]
    own, added = loaded(out + "  - {name: added, command: tar, schedule: '@daily'}\n", tmp_path).config.jobs
    assert "ann" in str(own.options)
    assert "ann" not in str(added.options)


def test_a_job_is_left_out_with_a_variable_that_is_not_utf_8(capsys, tmp_path):
    (tmp_path / "tab").write_bytes(b"@daily /a\nDIR=/b\xfcro\n@daily rm -r $DIR/cache\nDIR=/buero\n@daily /c\n")
    assert run(["import", "crontab", str(tmp_path / "tab")]) == 1
    out, err = capsys.readouterr()
    assert [job["command"] for job in yaml.safe_load(out)["jobs"]] == ["/a", "/c"]
    assert "tab:3: the variable in line 2 cannot be carried over, so the line is left out" in err


def test_a_managed_line_of_a_named_file_is_converted_with_a_warning(capsys, tmp_path):
    code, out, err = imported(capsys, tmp_path, "#Ansible: a\n@daily /a\n")
    assert (code, out.count("- name:")) == (0, 1)
    assert "tab:2: Ansible manages this line" in err
