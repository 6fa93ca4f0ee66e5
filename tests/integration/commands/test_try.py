"""``cronstable try`` with real processes, compared with a real daemon."""

import getpass
import json
import os
import pty
import pwd
import re
import runpy
import signal
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import click
import pytest

from cronstable.model.end_cause import EndCause
from cronstable_daemon.cli.trial.environment import build_environment
from cronstable_daemon.cli.trial.inputs import check_user
from tests.daemons import make_job
from tests.integration.daemon import DEADLINE, Daemon, wait_until
from tests.integration.forks import run_forked
from tests.live.backends import create_postgres
from tests.packaging.pages import REPO

pytestmark = pytest.mark.integration

AT = "2025-03-30T23:30:00Z"
IDS = ("CRONSTABLE_RUN_ID", "CRONSTABLE_OCCURRENCE_ID")
NOTE = 'env -0 >"$OUT/$CRONSTABLE_JOB_NAME"; '
MINE = {"MINE": "from my shell"}
ME = pwd.getpwuid(os.geteuid()).pw_name
NEEDS_ROOT = pytest.mark.skipif(os.geteuid() != 0, reason="only root can switch users")
TRY_EACH = """
import sys
from cronstable_daemon.cli.subcommand import invoke

for name in sys.argv[2:]:
    given = ["-p", "SHOP=south"] if name == "params" else []
    code = invoke("try", [name, "-c", "cronstable.yaml", "-e", f"OUT={sys.argv[1]}", *given])
    print(name, "exits with", code, flush=True)
"""
"""One interpreter tries all jobs, because its start costs more than they do."""
TABLE = {
    "plain": ("true", {}, "success"),
    "exit": ("exit 3", {}, "failure"),
    "allowed-exit": ("exit 3", {"successExitCodes": [3]}, "success"),
    "signal": ("kill -9 $$", {}, "failure"),
    "stderr": ("echo no >&2", {}, "failure"),
    "allowed-stderr": ("echo no >&2", {"failsWhen": {"producesStderr": False}}, "success"),
    "uncaptured-stderr": ("echo no >&2", {"captureStderr": False}, "success"),
    "stdout": ("echo no", {"captureStdout": True, "failsWhen": {"producesStdout": True}}, "failure"),
    "uncaptured-stdout": ("echo no", {"failsWhen": {"producesStdout": True}}, "failure"),
    "text": ("echo an ERROR", {"failsWhen": {"outputContains": ["ERROR"]}}, "failure"),
    "unread-text": ("echo an ERROR", {"captureStdout": False, "failsWhen": {"outputContains": ["ERROR"]}}, "success"),
    "nothing-to-do": ("exit 99", {"skipExitCodes": [99]}, "skipped"),
    "timeout": ("sleep 600", {"executionTimeout": 2}, "failure"),
    "memory": ("x=$(seq 3000000); sleep 600", {"memoryLimit": "8MiB"}, "failure"),
    "no-terminal": ("! [ -t 0 -o -t 1 ] && ! read line", {}, "success"),
    "shell": ("[[ $BASH ]]", {"shell": "/bin/bash", "workingDirectory": "/usr"}, "success"),
    "no-directory": ("true", {"workingDirectory": "/nowhere"}, "failure"),
    "files": ("true", {"env_file": "vars", "environment": [{"key": "KEY", "fromFile": "key"}]}, "success"),
    "own-date": ("true", {"env_file": "dated"}, "success"),
    "params": ("true", {"params": {"SHOP": {"default": "north"}, "SIZE": {"default": "1"}}}, "success"),
    "child": ("true", {"after": "plain", "schedule": None}, "success"),
}


def write_jobs(folder, *jobs, **sections):
    named = [{"name": "job", "schedule": "30 1 * * *", "timezone": "Europe/Berlin"} | job for job in jobs]
    (folder / "cronstable.yaml").write_text(json.dumps({"jobs": named, **sections}))


def start_try(folder, *arguments, **options):
    command = [sys.executable, "-m", "cronstable", "try", *arguments, "-c", "cronstable.yaml"]
    streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT} | options
    return subprocess.Popen(command, cwd=folder, text=True, env=os.environ | MINE, **streams)


def run_try(folder, *arguments):
    command = ["try", *arguments, "-c", "cronstable.yaml"]
    return run_forked(command, cwd=folder, env=os.environ | MINE, timeout=DEADLINE)


def take_variables(path):
    if not path.exists():
        return {}
    variables = dict(entry.split("=", 1) for entry in path.read_text().split("\0")[:-1])
    path.unlink()
    return variables


def test_a_daemon_gives_each_job_the_same_verdict_and_variables(tmp_path, monkeypatch):
    (tmp_path / "vars").write_text("A=1\n")
    (tmp_path / "dated").write_text("CRONSTABLE_SCHEDULED_DATE=mine\n")
    (tmp_path / "key").write_text("hunter2-hunter2\n")
    (out := tmp_path / "out").mkdir()
    jobs = [
        {"name": name, "command": NOTE + command, "schedule": "30 1 31 3 * 2025"} | keys
        for name, (command, keys, _) in TABLE.items()
    ]
    jobs = [{key: value for key, value in job.items() if value is not None} for job in jobs]
    with Daemon(tmp_path) as daemon:
        with monkeypatch.context() as patch:
            patch.setattr(os, "environ", build_environment({"OUT": str(out)}))
            daemon.start({"jobs": jobs, "defaults": {"timezone": "Europe/Berlin"}})
        for name in TABLE:
            given = {"params": {"SHOP": "south"}} if name == "params" else {}
            assert daemon.request("POST", f"/jobs/{name}/start?force=true", {"scheduledAt": AT, **given})[0] < 300
        rows = {
            name: daemon.wait_until(lambda name=name: daemon.request("GET", f"/jobs/{name}/runs")[1]["runs"], name)[0]
            for name in TABLE
        }
    expected = {name: take_variables(out / name) for name in TABLE}

    command = [sys.executable, "-c", TRY_EACH, str(out), *TABLE]
    output = subprocess.check_output(command, cwd=tmp_path, stderr=subprocess.STDOUT, text=True, timeout=DEADLINE)
    for name, (_, _, outcome) in TABLE.items():
        reason = f": {EndCause.parse(rows[name]['fail_reason']).explain()}" if rows[name]["fail_reason"] else ""
        if outcome == "skipped":
            reason = ": it had nothing to do (exit 99)"
        assert rows[name]["outcome"] == outcome, name
        word = {"success": "ok", "failure": "failed", "skipped": "skipped"}[outcome]
        assert re.search(rf"^{name}: {word}( in [^:]+)?{re.escape(reason)}$", output, re.MULTILINE), output
        assert f"\n{name} exits with {int(outcome == 'failure')}\n" in output
        found = take_variables(out / name)
        if name != "no-directory":
            assert all(found.pop(key) != expected[name].pop(key) for key in IDS)
            assert found["CRONSTABLE_SCHEDULED_DATE"] == ("mine" if name == "own-date" else "2025-03-31")
        assert found == expected[name], name


@pytest.fixture
def receiver():
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            server.bodies.append(self.rfile.read(int(self.headers.get("Content-Length", 0))).decode())
            self.send_response(204)
            self.end_headers()

        do_GET = do_POST

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.bodies, server.url = [], f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


def test_it_masks_secrets_and_neither_records_nor_reports_nor_retries(tmp_path, receiver):
    (tmp_path / "key").write_text("hunter2-hunter2")
    report = {"shell": {"command": "touch reported"}, "webhook": {"url": {"fromFile": "missing"}}}
    job = {
        "command": 'echo "$KEY $PIN, $(env | grep ^MINE=)"; exit 1',
        "environment": [{"key": "KEY", "fromFile": "key"}],
        "params": {"PIN": {"secret": True}},
        "onFailure": {"report": report, "retry": {"maximumRetries": 1, "initialDelay": 0}},
        "monitor": {"url": {"value": receiver.url}},
    }
    write_jobs(tmp_path, job, state={"path": "state"})
    code, output = run_try(tmp_path, "job", "--scheduled-at", "2025-03-31", "--param-from", "PIN=env:MINE")
    assert (code, re.sub(r" in [^:]+:", ":", output).splitlines()[1:]) == (
        1,
        [
            f"This really runs job as {ME}, for 2025-03-31 01:30 CEST. The run is not recorded.",
            "[redacted] [redacted], ",
            "job: failed: exit 1",
        ],
    )
    assert (sorted(os.listdir(tmp_path)), receiver.bodies) == (["cronstable.yaml", "key"], [])


def test_a_dry_run_shows_the_masked_work_and_starts_nothing(tmp_path):
    (tmp_path / "key").write_text("abc")
    variables = [{"key": "K", "fromFile": "key"}, {"key": "DB_PASSWORD", "value": "${MINE}"}]
    job = {"command": "touch ran", "environment": variables, "user": "nobody", "workingDirectory": "/only/there"}
    write_jobs(tmp_path, job)
    code, output = run_try(tmp_path, "job", "--dry-run", "-e", "MINE")
    lines = {" ".join(line.split()) for line in output.splitlines()}
    assert {"command: touch ran", "user: nobody", "directory: /only/there", "USER=nobody"} <= lines
    assert {"K=[redacted]", "DB_PASSWORD=[redacted]", "MINE=[redacted]"} <= lines
    assert (code, (tmp_path / "ran").exists()) == (0, False)


def test_a_passed_variable_wins_over_the_jobs_own(tmp_path):
    (tmp_path / "vars").write_text("PORT=5432\n")
    variables = [{"key": "HOST", "value": "production"}, {"key": "LOGIN", "fromFile": "absent"}]
    write_jobs(tmp_path, {"command": "echo $HOST $PORT $LOGIN", "environment": variables, "env_file": "vars"})
    code, output = run_try(tmp_path, "job", "-eHOST=test", "-ePORT=1", "-eLOGIN=me")
    assert (code, "test 1 me" in output.splitlines()) == (0, True)
    assert "-e replaces the job's own HOST, LOGIN" in output


@pytest.mark.parametrize(
    ("keys", "arguments", "message"),
    [
        ({"environment": [{"key": "A", "value": "${MINE}"}]}, [], "MINE is not passed on; add -e MINE"),
        ({"workingDirectory": "${MINE:-.}"}, [], "MINE is not passed on; add -e MINE"),
        ({"successExitCodes": ["${NOT_SET}"]}, [], "NOT_SET is not set; pass it on with -e NAME"),
        ({"command": "touch ran $MINE"}, [], "add -e MINE"),
        ({"params": {"A": {"default": "1"}}}, ["-e", "A=2"], "write -p A=VALUE"),
        ({}, ["-e", "CRONSTABLE_SCHEDULED_AT=2"], "use --scheduled-at"),
        ({"environment": [{"key": "A", "fromFile": "key"}]}, [], "of the variable A cannot be read"),
        ({"workingDirectory": "/${CRONSTABLE_SCHEDULED_DATE}"}, [], "use it in `command`"),
        ({"user": "no-such-user"}, [], "add --as-me"),
        ({"enabled": False, "usr": "nobody"}, [], "unknown key `usr`"),
        ({}, ["-p", "A=1"], "the job has no parameters"),
        ({"name": "jobs"}, [], "did you mean 'jobs'?"),
    ],
)
def test_it_refuses_and_says_why(tmp_path, keys, arguments, message):
    write_jobs(tmp_path, {"command": "touch ran"} | keys)
    code, output = run_try(tmp_path, "job", *arguments)
    assert (code, message in output, (tmp_path / "ran").exists()) == (1, True, False), output


def test_only_root_may_try_the_job_of_another_user(monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 4711)
    with pytest.raises(click.ClickException, match="with sudo, or add --as-me"):
        check_user(make_job(user="root"), must_switch=True)
    assert check_user(make_job(user="root"), must_switch=False)["USER"] == "root"


@NEEDS_ROOT
@pytest.mark.parametrize(("arguments", "user"), [([], "nobody"), (["--as-me"], "root")])
def test_it_becomes_the_user_of_a_job_even_if_that_is_disabled(tmp_path, arguments, user):
    write_jobs(tmp_path, {"command": "id -un", "user": "nobody", "workingDirectory": "/", "enabled": False})
    question, printed, _ = run_try(tmp_path, "job", *arguments)[1].splitlines()[-3:]
    assert printed == user
    assert re.match(f"This really runs job as {user}, .* The job is disabled", question)


def test_it_keeps_the_zone_takes_a_services_umask_and_names_what_differs(tmp_path, monkeypatch):
    monkeypatch.setenv("TZ", "Pacific/Kiritimati")
    monkeypatch.setenv("IN_FILE", "mine")
    (tmp_path / "vars").write_text("IN_FILE=its\n")
    job = {"command": "echo $(umask) $TZ $IN_FILE", "timezone": None, "utc": False, "env_file": "vars"}
    write_jobs(tmp_path, job | {"clusterPolicy": "EveryNode", "onNodes": ["tape-*"]})
    with start_try(tmp_path, "job", umask=0o077) as process:
        output = process.communicate(timeout=DEADLINE)[0]
    assert "0022 Pacific/Kiritimati its" in output
    assert "01:30 +1400. The job is for another node (tape-*)" in output
    assert re.search("not passed on without -e: .*MINE", output)


@pytest.mark.parametrize(("typed", "arguments", "code"), [("n\n", [], 1), ("y\n", [], 0), ("n\n", ["--yes"], 0)])
def test_a_terminal_asks_first(tmp_path, typed, arguments, code):
    write_jobs(tmp_path, {"command": "touch ran"})
    ours, theirs = pty.openpty()
    with open(ours, "wb", buffering=0) as keyboard, open(theirs, "rb") as terminal:
        keyboard.write(typed.encode())
        with start_try(tmp_path, "job", *arguments, stdin=terminal) as process:
            process.communicate(timeout=DEADLINE)
    assert process.returncode == code
    assert (tmp_path / "ran").exists() == (code == 0)


def read_until(process, text):
    assert any(text in line for line in iter(process.stdout.readline, "")), text


def test_a_second_interrupt_kills_a_run_that_ignores_the_first(tmp_path):
    command = "trap 'echo ignored' TERM; echo begun; while :; do sleep 1; done"
    write_jobs(tmp_path, {"command": command, "killTimeout": "1h"})
    with start_try(tmp_path, "job") as process:
        for text in ("begun", "ignored"):
            read_until(process, text)
            process.send_signal(signal.SIGINT)
        read_until(process, "job: cancelled")
    assert process.returncode == -signal.SIGINT


def test_a_request_has_the_date_and_an_identity_of_its_own(tmp_path, receiver):
    body = "{{ environment.CRONSTABLE_SCHEDULED_DATE }} {{ secrets.a }} {{ occurrence_id }}"
    http = {"url": receiver.url, "body": body, "contentType": "text/plain", "secrets": {"a": {"fromEnvVar": "MINE"}}}
    write_jobs(tmp_path, {"http": http | {"method": "POST"}})
    assert [run_try(tmp_path, "job", "--scheduled-at", AT, "-e", "MINE=x")[0] for _ in range(2)] == [0, 0]
    assert {body[:13] for body in receiver.bodies} == {"2025-03-31 x "}
    assert len(set(receiver.bodies)) == 2
    shown = run_try(tmp_path, "job", "--dry-run", "--scheduled-at", AT, "-e", "MINE=x")[1]
    assert "2025-03-31 [redacted] " in shown
    assert "not sent along: MINE" in shown


def test_a_dry_run_shows_a_request_without_its_secrets(tmp_path, receiver):
    http = {
        "url": receiver.url + "/v2/close-day/Zq7xT0k3nZq7xT0k3n?shop=north&token=Zq1",
        "headers": {"X-Shop": "north", "Authorization": "Bearer Zq2", "X-Own": {"value": "Zq3"}},
        "body": '{"job": "{{ name }}", "a": "{{ secrets.a | upper }}", "b": "{{ params.P }}", "password": "Zq4"}',
        "secrets": {"a": {"value": 'Zq5"'}},
    }
    write_jobs(tmp_path, {"http": http, "params": {"P": {"secret": True}}})
    code, output = run_try(tmp_path, "job", "--dry-run", "--param-from", "P=env:MINE")
    assert (code, receiver.bodies, re.findall("(?i)zq|my shell", output)) == (0, [], [])
    assert f"POST {receiver.url}/v2/close-day/[redacted]?shop=north&token=[redacted]" in output
    assert "x-shop: north" in output
    assert '{"job": "job", "a": "[redacted]", "b": "[redacted]", "password": "[redacted]"}' in output


def test_a_run_over_ssh_is_new_each_time_and_ends_with_an_interrupt(tmp_path):
    with runpy.run_path(str(REPO / "plugins/cronstable-ssh/tests/targets.py"))["open_targets"]() as targets:
        host = targets.add("db1")
        command = 'echo "$CRONSTABLE_SCHEDULED_DATE $CRONSTABLE_TIMEZONE" | tee -a starts; [ -e go ] || sleep 4711'
        write_jobs(tmp_path, {"ssh": targets.section(command)})
        with start_try(tmp_path, "job", "--scheduled-at", AT, start_new_session=True) as process:
            read_until(process, "2025-03-31 Europe/Berlin")
            wait_until(lambda: host.find("sleep 4711"), DEADLINE, "the work")
            os.killpg(process.pid, signal.SIGINT)
            read_until(process, "job: cancelled")
        assert (process.returncode, host.find("sleep 4711")) == (-signal.SIGINT, [])
        (host.home / "go").touch()
        assert run_try(tmp_path, "job", "--scheduled-at", AT)[0] == 0
        assert len((host.home / "starts").read_text().splitlines()) == 2


def test_the_export_recipe_loads_each_hour_once_across_both_clock_changes(tmp_path, free_ports):
    page = (REPO / "docs/recipes/daily-export.md").read_text(encoding="utf-8")
    recipe = re.search(r"```yaml\n(.*?)```", page, re.DOTALL)[1]
    common = (REPO / "example/production/cronstable.d/common.yaml").read_text()
    (tmp_path / "cronstable.yaml").write_text(common + recipe)
    with create_postgres(free_ports) as server:
        server.start()
        variables = {"PGHOST": "127.0.0.1", "PGPORT": str(server.port), "PGUSER": "postgres", "EXPORTS": str(tmp_path)}
        variables["PATH"] = f"{os.path.dirname(server.find('psql'))}:/usr/bin:/bin"

        def ask(database, statement):
            return subprocess.check_output(["psql", "-At", database, "-c", statement], env=variables, text=True).split()

        for name in ("shop", "warehouse"):
            server.query(f"CREATE DATABASE {name}")
            ask(name, "CREATE TABLE orders (placed_at timestamptz)")
        ask("shop", "INSERT INTO orders SELECT generate_series(timestamptz '2025-03-01Z', '2025-11-01Z', '1 hour')")
        ask("warehouse", "CREATE TABLE " + re.search(r"`(loaded_days \(.*?)`", page)[1])
        for night in ("2025-03-31", "2025-10-27", "2025-03-31"):
            for step in ("extract-orders", "load-orders"):
                passed = (f"-e{name}={value}" for name, value in variables.items())
                code, output = run_try(tmp_path, step, "--scheduled-at", night, *passed)
                assert code == 0, output
        days = "SELECT (placed_at AT TIME ZONE 'Europe/Berlin')::date, count(*) FROM orders GROUP BY 1 ORDER BY 1"
        assert ask("warehouse", days) == ["2025-03-30|23", "2025-10-26|25"]
        assert ask("warehouse", "SELECT day FROM loaded_days ORDER BY 1") == ["2025-03-30", "2025-10-26"]


def test_a_variable_that_nobody_sets_is_named_and_stops_no_script_under_sudo(tmp_path, monkeypatch):
    write_jobs(tmp_path, {"command": "echo $NOBODYS/cache"})
    monkeypatch.delenv("SUDO_USER", raising=False)
    results = [run_try(tmp_path, "job")]
    monkeypatch.setenv("SUDO_USER", "ann")
    results += [run_try(tmp_path, "job", option) for option in ("--yes", "--dry-run", "-eNOBODYS=")]
    told = [(code, "NOBODYS, which nobody sets" in output) for code, output in results]
    assert told == [(0, True), (0, True), (0, True), (0, False)]


@pytest.mark.parametrize(("arguments", "code"), [([], 1), (["--yes"], 0)])
def test_a_terminal_under_sudo_refuses_a_variable_that_nobody_sets(tmp_path, monkeypatch, arguments, code):
    write_jobs(tmp_path, {"command": "touch ran $NOBODYS"})
    monkeypatch.setenv("SUDO_USER", "ann")
    ours, theirs = pty.openpty()
    with open(ours, "wb", buffering=0) as keyboard, open(theirs, "rb") as terminal:
        keyboard.write(b"y\n")
        with start_try(tmp_path, "job", *arguments, stdin=terminal) as process:
            process.communicate(timeout=DEADLINE)
    assert process.returncode == code
    assert (tmp_path / "ran").exists() == (code == 0)


@pytest.mark.parametrize(("file", "code"), [("default", 0), (".", 1)], ids=["readable", "unreadable"])
def test_a_job_of_the_service_gets_its_variables_or_is_refused(tmp_path, file, code):
    (tmp_path / "default").write_text("DB=staging\n")
    write_jobs(
        tmp_path,
        {"name": "shell", "command": "echo got ${DB:-prod}"},
        {"name": "key", "command": "echo got $A", "environment": [{"key": "A", "value": "${DB:-prod}"}]},
        {"name": "plain", "command": "true", "user": getpass.getuser()},
    )
    (tmp_path / "cronstable.service").write_text("[Service]\nUser=another\n")
    set_up = f"from cronstable_daemon.cli.trial import service as s; s.DEFAULT_CONFIG, s._FILES = '.', [{file!r}]\n"
    set_up += "from cronstable_daemon.cli import service_user; service_user._UNIT_FOLDERS = ['.']"
    command = [sys.executable, "-c", set_up + TRY_EACH, "out", "key", "shell", "plain"]
    streams = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True}
    done = subprocess.run(command, cwd=tmp_path, timeout=DEADLINE, check=True, **streams)
    assert re.findall(r"exits with (\d)", done.stdout) == [str(code), str(code), "0"]
    assert "got prod" not in done.stdout
    assert done.stderr.count(f"the systemd service runs as another, so it cannot run a job as {getpass.getuser()}") == 1


@pytest.mark.parametrize("options", [[], ["--dry-run"]])
def test_a_job_that_does_not_inherit_lacks_the_services_variables(tmp_path, options):
    (file := tmp_path / "default").write_text("OF_SERVICE=1\nPATH=/of/service\nLC_TIME=C\n")
    write_jobs(tmp_path, {"command": 'env; : "$OF_SERVICE"', "inheritEnvironment": False})
    set_up = (
        f"from cronstable_daemon.cli.trial import service as s; s.DEFAULT_CONFIG, s._FILES = '.', [{str(file)!r}]\n"
    )
    script = f"{set_up}from cronstable_daemon.cli.subcommand import invoke; import sys; invoke('try', sys.argv[1:])"
    command = [sys.executable, "-c", script, "job", "-c", ".", "-e", "GIVEN=1", *options]
    done = subprocess.run(command, cwd=tmp_path, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=True)
    assert {"LC_TIME=C", "GIVEN=1", f"USER={ME}"} <= set(done.stdout.split())
    assert ("OF_SERVICE=" in done.stdout, "/of/service" in done.stdout) == (False, False)
    assert "the command uses OF_SERVICE, which nobody sets" in done.stderr
