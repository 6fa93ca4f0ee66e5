"""``cronstable import systemd`` on unit files."""

import json
import os
import pwd
import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from click.testing import CliRunner
from cronstable_systemd.command import systemd_command

pytestmark = pytest.mark.slow

TIMER = """\
[Timer]
OnCalendar=Mon..Fri 03:00 Europe/Berlin
Persistent=true

[Install]
WantedBy=timers.target
"""
SERVICE = """\
[Unit]
Description=Büro backup
[Service]
Type=oneshot
User=root
Environment=A=1 "B=two words"
WorkingDirectory=/tmp
TimeoutStartSec=1h 30min
MemoryMax=2G
ExecStart=/bin/backup --to "/mnt/a b" 100%%
"""
JOB = {
    "name": "backup",
    "description": "Büro backup",
    "schedule": "0 3 * * mon-fri",
    "timezone": "Europe/Berlin",
    "onMissed": "run-once",
    "command": ["/bin/backup", "--to", "/mnt/a b", "100%"],
    "user": "root",
    "environment": [{"key": "A", "value": "1"}, {"key": "B", "value": "two words"}],
    "workingDirectory": "/tmp",
    "executionTimeout": 5400,
    "memoryLimit": "2GiB",
}


def run_import(*paths):
    result = CliRunner().invoke(systemd_command, [*map(str, paths)], standalone_mode=False, catch_exceptions=False)
    return result.return_value, result.stdout, result.stderr


@pytest.fixture
def convert(tmp_path):
    """Write the files, and return the jobs and the remarks."""

    def convert(timer=TIMER, service=SERVICE, *, encoding="utf-8", others=(), code=0):
        for name, text in {"backup.timer": timer, "backup.service": service, **dict(others)}.items():
            (tmp_path / name).parent.mkdir(exist_ok=True)
            (tmp_path / name).write_bytes(text.encode(encoding))
        found, text, remarks = run_import(tmp_path)
        assert found == code, remarks
        return yaml.safe_load(text)["jobs"], remarks.replace(f"{tmp_path}/", "").splitlines()

    return convert


def list_errors(text, folder):
    (folder / "jobs.yaml").write_text(text)
    command = [sys.executable, "-m", "cronstable", "-c", str(folder / "jobs.yaml"), "-v", "--json"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return [each["message"] for each in json.loads(done.stdout) if each["severity"] == "error"]


def test_a_timer_keeps_its_meaning_and_systemds_habits(convert, tmp_path):
    assert convert() == ([JOB], [])
    _, text, _ = run_import(tmp_path / "backup.timer")
    defaults = yaml.safe_load(text)["defaults"]
    assert (defaults["utc"], defaults["concurrencyPolicy"]) == (False, "Forbid")
    assert (defaults["captureStdout"], defaults["failsWhen"]) == (True, {"producesStderr": False})
    assert list_errors(text.replace("    user: root\n", ""), tmp_path) == []


SAVED = {
    "CRLF": lambda text: text.replace("\n", "\r\n"),
    "no last newline": str.rstrip,
    "spaces": lambda text: text.replace("\n", " \t\n  ").replace("Type=", "Type = "),
    "comments": lambda text: text.replace("\n", "\n# User=other\n  ; OnCalendar=hourly\n"),
    "continued": lambda text: text.replace(" --to ", " \\\n# where\n   --to \\\n").replace("Fri ", "Fri\\\n"),
    "continued with CRLF": lambda text: text.replace(" --to ", " \\\n --to ").replace("\n", "\r\n"),
    "reset": lambda text: text.replace("[Timer]\n", "[Timer]\nOnBootSec=1\nOnCalendar=hourly\nOnCalendar=\n").replace(
        "[Service]\n", "[Service]\nExecStart=/bin/old\nExecStart=\nEnvironment=C=3\nEnvironment=\n"
    ),
}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("save", SAVED.values(), ids=SAVED)
def test_files_as_people_save_them_give_the_same_job(convert, save, encoding):
    assert convert(save(TIMER), save(SERVICE), encoding=encoding) == ([JOB], [])


def test_drop_ins_apply_in_the_order_of_their_names(convert):
    others = {
        "backup.timer.d/20-late.conf": "[Timer]\nOnCalendar=\nOnCalendar=05:00\n",
        "backup.timer.d/10-early.conf": "[Timer]\nOnCalendar=04:00\nPersistent=no\n",
        "backup.timer.d/30.conf.bak": "[Timer]\nOnCalendar=06:00\n",
        "service.d/all.conf": "[Service]\nMemoryMax=512M\n",
    }
    (job,), _ = convert(others=others)
    assert (job["schedule"], job["memoryLimit"], job.keys() & {"onMissed", "timezone"}) == (
        "0 5 * * *",
        "512MiB",
        set(),
    )


def test_an_enabled_instance_of_a_template_gets_its_name(convert, tmp_path):
    (tmp_path / "timers.target.wants").mkdir()
    (tmp_path / "timers.target.wants/dump@15-main.timer").symlink_to(tmp_path / "dump@.timer")
    others = {"dump@.timer": TIMER, "dump@.service": "[Service]\nExecStart=/bin/dump %i %I\n"}
    (_, job), _ = convert(others=others)
    assert (job["name"], job["command"]) == ("dump@15-main", ["/bin/dump", "15-main", "15/main"])
    assert "enabled" not in job


def install(root, files):
    """Create files below ``root``. A value that is a ``Path`` becomes the target of a link."""
    for name, content in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).symlink_to(content) if isinstance(content, Path) else (root / name).write_text(content)


ETC, LIB, LINK = "etc/systemd/system", "usr/lib/systemd/system", Path("../backup.timer")


@pytest.mark.parametrize("argument", ["", "backup.timer"])
@pytest.mark.parametrize(
    ("folder", "links", "is_enabled"),
    [
        ("copies", {}, True),
        ("copies", {"copies/multi-user.target.wants/ssh.service": Path("../ssh.service")}, False),
        (ETC, {}, False),
        (ETC, {f"{ETC}/timers.target.wants/backup.timer": LINK}, True),
        (ETC, {f"{ETC}/db.service.requires/backup.timer": LINK}, True),
        (ETC, {f"{ETC}/other.timer": Path("backup.timer"), f"{ETC}/a.wants/other.timer": Path("../other.timer")}, True),
        (LIB, {}, False),
        (LIB, {f"{LIB}/timers.target.wants/backup.timer": LINK}, True),
        (LIB, {f"{ETC}/timers.target.wants/backup.timer": Path("/elsewhere/backup.timer")}, True),
        (LIB, {f"{LIB}/a.wants/backup.timer": LINK, f"{ETC}/a.wants/backup.timer": Path("/dev/null")}, False),
    ],
)
def test_a_timer_that_is_not_enabled_stays_off(tmp_path, folder, links, is_enabled, argument):
    install(tmp_path, {f"{folder}/backup.timer": TIMER, f"{folder}/backup.service": SERVICE, **links})
    code, text, remarks = run_import(tmp_path / folder / argument)
    assert (code, yaml.safe_load(text)["jobs"]) == (0, [JOB if is_enabled else {**JOB, "enabled": False}])
    assert ("backup.timer is not enabled" not in remarks) == is_enabled


@pytest.mark.parametrize("kind", ["timer", "service"])
def test_a_mask_in_a_stronger_folder_leaves_the_timer_out(tmp_path, kind):
    files = {f"{LIB}/backup.timer": TIMER, f"{LIB}/backup.service": SERVICE, f"{LIB}/a.wants/backup.timer": LINK}
    install(tmp_path, {**files, f"{ETC}/backup.{kind}": Path("/dev/null")})
    code, text, remarks = run_import(tmp_path / LIB)
    assert (code, yaml.safe_load(text)["jobs"]) == (1, [])
    assert f"backup.{kind}: the unit is masked" in remarks


def test_the_first_unit_counts_and_an_alias_has_the_drop_ins_of_both_names(convert, tmp_path):
    install(tmp_path, {"alias.service": Path("backup.service"), "alias.service.d/a.conf": "[Service]\nNice=19\n"})
    others = {
        "backup.service.d/b.conf": "[Service]\nGroup=%N\n",
        "backup.timer.d/c.conf": "[Timer]\nUnit=\nUnit=x.service",
    }
    jobs, (remark,) = convert(f"[Timer]\nUnit=alias.service\n{TIMER}", others=others)
    assert jobs == [{**JOB, "priority": "idle", "group": "alias"}]
    assert remark.startswith("backup.timer.d/c.conf:3: this line is ignored")


def test_specifiers_and_escapes_have_systemds_values(tmp_path):
    service = "[Service]\nUser=daemon\nExecStart=/bin/echo %h %u %p %j %I %f \\xc3\\xbc\\u00fc\n"
    install(tmp_path, {"a-b@.timer": "[Timer]\nOnCalendar=%i\n", "a-b@.service": service})
    (job,) = yaml.safe_load(run_import(tmp_path / "a-b@daily.timer")[1])["jobs"]
    assert job["command"] == ["/bin/echo", "/root", "root", "a-b", "b", "daily", "/daily", "üü"]
    assert job["schedule"] == "0 0 * * *"


@pytest.fixture
def import_for_alice(tmp_path, monkeypatch):
    """Import a user's unit from ``folder``. The account ``alice`` has the home ``home/alice``."""
    alice = pwd.struct_passwd(("alice", "x", 4711, 0, "", f"{tmp_path}/home/alice", "/bin/sh"))
    monkeypatch.setattr(pwd, "getpwall", lambda: [alice])
    monkeypatch.setattr(pwd, "getpwnam", {"alice": alice}.__getitem__)

    def run(folder, *options, lines=""):
        service = f"[Service]\nExecStart=%h/bin/sync %u %U\n{lines}"
        install(
            tmp_path / folder,
            {"sync.timer": TIMER, "sync.service": service, "a.wants/sync.timer": Path("../sync.timer")},
        )
        _, text, remarks = run_import(tmp_path / folder, *options)
        return yaml.safe_load(text.replace(str(tmp_path), ""))["jobs"], remarks

    return run


@pytest.mark.parametrize(
    "arguments",
    [
        ["home/alice/.config/systemd/user"],
        ["home/alice/.local/share/systemd/user"],
        ["copy/.config/systemd/user", "--user", "alice"],
        ["etc/systemd/user", "--user", "alice"],
        ["dotfiles", "--user", "alice"],
    ],
    ids=" ".join,
)
def test_a_users_unit_runs_as_that_user_whoever_imports_it(import_for_alice, arguments):
    (job,), remarks = import_for_alice(*arguments)
    assert (job["user"], job["workingDirectory"], remarks) == ("alice", "/home/alice", "")
    assert job["command"] == ["/home/alice/bin/sync", "alice", "4711"]


@pytest.mark.parametrize(
    ("home", "lines", "words"),
    [
        ("home/bob", "", "name the user with --user"),
        ("home/alice", "User=root", "cannot run as another user"),
        ("home/alice", "WorkingDirectory=%S", "%S has no fixed value"),
    ],
)
def test_a_users_unit_is_refused_if_a_value_is_in_doubt(import_for_alice, home, lines, words):
    jobs, remarks = import_for_alice(f"{home}/.config/systemd/user", lines=lines)
    assert jobs == []
    assert words in remarks


def test_a_unit_for_all_users_says_whom_it_is_imported_for(import_for_alice):
    (job,), remarks = import_for_alice("etc/systemd/user")
    assert f"is imported for {job['user']}; --user names another" in remarks


@pytest.mark.parametrize(
    ("name", "start", "piece", "end", "code"),
    [
        ("backup.service", "MemoryMax=", "1", "%", 1),
        ("backup.service", "MemoryMax=", "0", "%", 1),
        ("backup.service", "TimeoutStopSec=", "1", "x", 1),
        ("env", "", "\n", "", 0),
        ("env", "A=''", " ", "x", 1),
        ("env", "A=", "\\", "", 1),
    ],
)
def test_a_megabyte_of_one_character_is_read(convert, tmp_path, name, start, piece, end, code):
    """With a time that grows with the square of the size, each case would take hours."""
    files = {"backup.service": f"{SERVICE}EnvironmentFile={tmp_path}/env\n", "env": ""}
    files[name] += start + piece * 1_000_000 + end
    jobs, _ = convert(others=files, code=code)
    assert len(jobs) == 1 - code


@pytest.mark.parametrize(
    ("lines", "printed", "code"),
    [
        (r"""ExecStart=SHOW "a b" 'c "d"' e\x20f \; * > $$A""", '<a b><c "d"><e f><;><*><>><$A>', 0),
        (
            "ExecStart=SHOW $B ${B} x${A}y $NONE ${NONE} '$(id)' * $STAR",
            "<two><words><two words><x1y><><$(id)><*><*>",
            0,
        ),
        ("ExecStart=:SHOW $B", "<$B>", 0),
        ("ExecStart=SHOW 1 ; SHOW 2\nExecStartPost=SHOW 3\nExecStartPre=SHOW 0", "<0><1><2><3>", 0),
        ("ExecStartPre=-/bin/false\nExecStart=SHOW 1\nExecStart=/bin/false\nExecStart=SHOW 2", "<1>", 1),
        ("ExecCondition=/bin/false\nExecStart=SHOW 1", "", 0),
        ('ExecCondition=/bin/sh -c "exit 255"\nExecStart=SHOW 1', "", 1),
        ("UMask=0027\nExecStart=/bin/sh -c umask", "0027\n", 0),
    ],
)
def test_a_command_gets_the_arguments_that_systemd_gives_it(convert, lines, printed, code):
    service = f'[Service]\nEnvironment=A=1 "B=two words" STAR=*\n{lines}\n'.replace("SHOW", "printf <%%s>")
    (job,), _ = convert(service=service)
    command = ["/bin/sh", "-c", job["command"]] if isinstance(job["command"], str) else job["command"]
    environment = {"PATH": os.defpath} | {each["key"]: each["value"] for each in job["environment"]}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert (done.stdout, done.returncode) == (printed, code)


def test_a_variable_in_the_output_is_not_replaced_when_the_file_loads(convert, tmp_path):
    convert(service="[Unit]\nDescription=${GONE}\n[Service]\nEnvironment=A=${GONE}\nExecStart=/bin/echo ${GONE}\n")
    assert list_errors(run_import(tmp_path)[1], tmp_path) == []


def test_the_environment_file_wins_as_in_systemd(convert, tmp_path):
    files = f"EnvironmentFile=-{tmp_path}/none\nEnvironmentFile={tmp_path}/env\n"
    (job,), remarks = convert(service=SERVICE + files, others={"env": "A=9\n"})
    assert (job["env_file"], job["environment"]) == (f"{tmp_path}/env", JOB["environment"][1:])
    assert remarks == ["backup.service:11: this optional file is left out, because it does not exist here"]


def test_an_environment_file_is_found_as_systemd_finds_it(convert, tmp_path):
    files = f"EnvironmentFile={tmp_path}/*.env\nEnvironmentFile=relative\n"
    (job,), remarks = convert(service=SERVICE + files, others={"2.env": ""})
    assert job["env_file"] == f"{tmp_path}/2.env"
    assert [remark.partition(",")[0] for remark in remarks] == [
        "backup.service:11: the wildcard is expanded only now",
        "backup.service:12: this file is left out",
    ]


def test_a_timer_stays_if_its_job_would_get_other_variables(convert, tmp_path):
    others = {"1.env": "", "2.env": 'WORD="se\\$ame"\n'}
    jobs, remarks = convert(service=f"{SERVICE}EnvironmentFile={tmp_path}/*.env\n", others=others, code=1)
    assert jobs == []
    assert [remark.partition(",")[0].partition(";")[0] for remark in remarks] == [
        "backup.service:11: the job would not read 1.env",
        "2.env:1: WORD keeps backslashes that systemd removes",
    ]


@pytest.mark.parametrize(
    ("lines", "line", "words"),
    [
        ("[Unit]\nConditionACPower=false", 12, "without the condition ConditionACPower; test it with ExecCondition"),
        ("[Unit]\nAssertPathExists=/mnt\nConditionHost=", 12, "AssertPathExists"),
        ("[Unit]\nRequires=db.service\nRequires=\nRequires=network.target", 12, "Requires"),
        ("[Unit]\nAfter=network.target dump.service", 12, "After"),
        ("[Unit]\nRequiresMountsFor=/mnt", 12, "RequiresMountsFor"),
        ("[Unit]\nOnFailure=mail@%n.service", 12, "OnFailure"),
        ("ExecStopPost=/bin/start-shop", 11, "would not clean up with ExecStopPost"),
        ("ProtectSystem=strict\nPrivateTmp=yes\nProtectHome=no", 11, "setting ProtectSystem, PrivateTmp;"),
        ("CapabilityBoundingSet=", 11, "CapabilityBoundingSet"),
        ("LoadCredential=key:/etc/key", 11, "LoadCredential"),
        ("StateDirectory=backup", 11, "StateDirectory"),
        ("StandardOutput=append:/var/log/backup", 11, "StandardOutput"),
        ("MemoryMax=20%", 11, "MemoryMax"),
        ("Restart=on-failure\nRestartSec=5", 11, "by Restart;"),
        ("RemainAfterExit=yes", 11, "RemainAfterExit"),
        ("CPUQuota=20%", 11, "CPUQuota"),
        ("KeyOfTomorrow=no", 11, "KeyOfTomorrow"),
        ("Type=forking", 11, "Type=forking"),
        ("User=daemon\nExecStartPre=+/bin/mount /mnt", 12, "rights of root"),
        ("ExecStartPre=@/bin/busybox sync", 11, "after @"),
        ("ExecStartPre=|sync", 11, "shell"),
        ("Environment=\"C='a b'\"\nExecStartPre=/bin/echo $C", 12, "$C"),
    ],
)
def test_a_timer_whose_job_would_differ_stays_with_systemd(convert, lines, line, words):
    jobs, (found,) = convert(service=f"{SERVICE}{lines}\n", code=1)
    assert jobs == []
    assert found.startswith(f"backup.service:{line}: ")
    assert words in found
    assert found.endswith("; backup.timer is left out, and stays with systemd")


def test_each_obstacle_of_the_timer_a_drop_in_and_a_link_is_named(convert):
    others = {"service.d/all.conf": "[Service]\nPrivateTmp=yes\n", "backup.service.requires/mnt.mount": ""}
    jobs, remarks = convert(f"[Unit]\nConditionHost=db1\n{TIMER}", others=others, code=1)
    places = ["backup.timer:2", "service.d/all.conf:2", "backup.service.requires/mnt.mount"]
    assert (jobs, [remark.partition(": ")[0] for remark in remarks]) == ([], places)


@pytest.mark.parametrize(
    "lines",
    [
        "[Unit]\nWants=network-online.target backup.timer\nAfter=network-online.target\nDocumentation=man:backup",
        "[Unit]\nConditionHost=db1\nConditionPathExists=",
        "PrivateTmp=yes\nPrivateTmp=no\nExecStopPost=/bin/true\nExecStopPost=",
        "StandardOutput=journal\nSyslogIdentifier=backup\nRestart=no\nMemoryAccounting=yes",
        "[X-Tool]\nOwner=shop\n[Install]\nWantedBy=multi-user.target",
    ],
)
def test_a_harmless_setting_changes_nothing(convert, lines):
    assert convert(service=f"{SERVICE}{lines}\n") == ([JOB], [])


@pytest.mark.parametrize(
    ("line", "remark"), [("IOSchedulingClass=idle", "IOSchedulingClass is lost"), ("just words", "the line is ignored")]
)
def test_a_small_difference_gets_one_warning(convert, line, remark):
    jobs, (found,) = convert(service=f"{SERVICE}{line}\n")
    assert found.startswith(f"backup.service:11: {remark}")
    assert jobs == [JOB]


def test_the_output_says_to_disable_only_the_imported_timers(convert, tmp_path):
    others = {"copy.timer": TIMER, "copy.service": f"{SERVICE}PrivateTmp=yes\n", "lone\n.timer": TIMER}
    convert(others=others, code=1)
    _, command, staying, *_ = run_import(tmp_path)[1].splitlines()
    assert command == "#   sudo systemctl disable --now backup.timer"
    assert "do not disable them: copy.timer, lone\\n.timer" in staying


@pytest.mark.parametrize(
    ("timer", "service", "place"),
    [
        ("[Timer]\n\nOnCalendar=often\n", SERVICE, "bad.timer:3"),
        ("[Timer]\nOnCalendar=01:00 UTC\nOnCalendar=02:00 Asia/Tokyo\n", SERVICE, "bad.timer:3"),
        ("[Timer]\nOnUnitActiveSec=soon\n", SERVICE, "bad.timer:2"),
        ("[Timer]\nOnCalendar=daily\nUnit=gone.service\n", SERVICE, "bad.timer:3"),
        ("[Timer]\nOnCalendar=daily\nUnit=../backup.service\n", SERVICE, "bad.timer:3"),
        ("[Timer]\nOnClockChange=yes\n", SERVICE, "bad.timer"),
        (TIMER, '[Service]\nExecStart=/bin/echo "a\n', "bad.service:2"),
        (TIMER, "[Service]\nExecStart=/bin/date +%Y\n", "bad.service:2"),
        (TIMER, "[Service]\nUser=root\n", "bad.service"),
        (TIMER, "[Service]\nUser=a\0\n", "bad.service:2"),
        (TIMER, "", "bad.service"),
    ],
)
def test_a_timer_that_cannot_be_converted_is_named_and_the_others_are_printed(convert, timer, service, place):
    jobs, (remark,) = convert(others={"bad.timer": timer, "bad.service": service}, code=1)
    assert jobs == [JOB]
    assert remark.startswith(f"{place}: ")
    assert remark.endswith("; bad.timer is left out")


@pytest.mark.integration
@pytest.mark.parametrize("folder", [Path("/usr/lib/systemd/system"), Path("/usr/lib/systemd/user")], ids=str)
def test_every_installed_timer_is_imported_or_explained(folder, tmp_path):
    if not (timers := {path.stem for path in folder.glob("*.timer")}):
        pytest.skip("no timer is installed: apt-get install systemd")
    _, text, remarks = run_import(folder)
    imported = {job["name"] for job in yaml.safe_load(text)["jobs"]}
    assert imported or "stays with systemd" in remarks
    assert [name for name in timers - imported if f"{name}.timer is left out" not in remarks] == []
    # Only root may run a job as another user.
    assert [error for error in list_errors(text, tmp_path) if "root" not in error] == []


def test_success_codes_are_merged_and_a_signal_is_named(convert):
    lines = "".join(f"SuccessExitStatus={value}\n" for value in ("9", "", "24 TEMPFAIL 0", "24 SIGKILL"))
    jobs, (remark,) = convert(service=SERVICE + lines)
    assert jobs == [{**JOB, "successExitCodes": [24, 75]}]
    assert "SuccessExitStatus=SIGKILL is lost" in remark


@pytest.mark.parametrize(
    ("key", "code", "result"),
    [
        ("ExecStart", 24, (0, "last\n")),
        ("ExecStart", 23, (23, "")),
        ("ExecCondition", 24, (0, "last\n")),
        ("ExecCondition", 23, (0, "")),
        ("ExecCondition", 255, (255, "")),
    ],
)
def test_a_success_code_does_not_skip_the_later_commands(convert, key, code, result):
    service = f"[Service]\nType=oneshot\nSuccessExitStatus=1 24\n{key}=sh -c 'exit {code}'\nExecStart=echo last\n"
    (job,), _ = convert(service=service)
    done = subprocess.run(job["command"], shell=True, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == result


@pytest.mark.parametrize(
    ("calendar", "delay", "schedule"),
    [
        ("daily", "1h", "H 0 * * *"),
        ("03:10", "30m", "H(10-39) 3 * * *"),
        ("00,12:00", "12h", "H H/12 * * *"),
        ("6,18:00", "12h", "H H(6-11),H(18-23) * * *"),
        ("Mon 23:45", "1w", "H(45-59) 23 * * mon"),
        ("*:0/15", "1h", "H/15 * * * *"),
        ("03:10", "60", "H 10 3 * * * *"),
        ("23:59:59", "1h", "59 59 23 * * * *"),
    ],
)
def test_a_random_delay_becomes_h_within_the_delay_and_the_day(convert, calendar, delay, schedule):
    (job,), (remark,) = convert(f"[Timer]\nOnCalendar={calendar}\nRandomizedDelaySec={delay}\n")
    assert job["schedule"] == schedule
    assert ("becomes H" if "H" in schedule else "is lost") in remark
