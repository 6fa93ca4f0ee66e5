"""The log of a real daemon, as text and as JSON."""

import json
import signal
import socket
from contextlib import suppress

import psutil
import pytest

from tests.integration.daemon import DEADLINE, wait_until

pytestmark = pytest.mark.integration

JSON = ("--log-format", "json")


def run_once(daemon, job, *options, **sections):
    daemon.start({"jobs": [{"name": "export", "schedule": "@reboot", **job}], **sections}, *options)
    daemon.wait_for_log("(run ")
    daemon.stop()


def read_entries(daemon):
    return [json.loads(line) for line in daemon.read_log().splitlines()]


def test_a_json_line_is_nested_after_masking_and_each_record_has_its_origin(daemon):
    job = {
        "command": r"""printf '%s\n' '{"job": "other", "login": "geh\u00e9im"}'""",
        "environment": {"LOGIN": {"value": "gehéim"}},
        "tags": ["billing"],
    }
    run_once(daemon, job, *JSON)
    entries = read_entries(daemon)
    assert [entry["data"] for entry in entries if "line" in entry] == [{"job": "other", "login": "[redacted]"}]
    assert {entry["node"] for entry in entries} == {socket.gethostname()}
    assert {(entry["job"], *entry["tags"]) for entry in entries if "job" in entry} == {("export", "billing")}


def test_output_that_is_not_captured_is_masked_json_and_fails_no_run(daemon):
    job = {
        "command": r"echo $PASSWORD; printf 'a\377'; echo warning >&2",
        "environment": [{"key": "PASSWORD", "value": "hunter22"}],
        "captureStderr": False,
        "failsWhen": {"producesStderr": True},
    }
    run_once(daemon, job, *JSON)
    *output, result = [entry for entry in read_entries(daemon) if "run_id" in entry]
    lines = sorted((entry["stream"], entry["number"], entry["line"]) for entry in output)
    assert lines == [("stderr", 1, "warning"), ("stdout", 1, "[redacted]"), ("stdout", 2, "a\ufffd")]
    assert {entry["run_id"] for entry in output} == {result["run_id"]}
    assert result.items() >= {"job": "export", "scheduled_at": None, "outcome": "success", "exit_code": 0}.items()
    assert result["duration"] > 0


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_a_background_program_is_relayed_after_its_run_and_survives_the_daemon(daemon, tmp_path, number):
    command = f"""
        cd {tmp_path}
        await() {{ for i in $(seq 600); do [ -e $1 ] && return; sleep 0.1; done; exit; }}
        (printf hunt; await ended; echo er22; echo last words; await stopped; seq 200000 && touch survived) &
    """
    job = {"command": command, "environment": [{"key": "PASSWORD", "value": "hunter22"}]}
    daemon.start({"jobs": [{"name": "export", "schedule": "@reboot", **job}]}, *JSON)
    daemon.wait_for_log("job export: success")
    (tmp_path / "ended").touch()
    daemon.wait_for_log("last words")
    daemon.send(number)
    assert daemon.exit_code(DEADLINE) == (0 if number == signal.SIGTERM else -number)
    (tmp_path / "stopped").touch()
    wait_until((tmp_path / "survived").exists, DEADLINE, "the end of the background program")
    assert [entry["line"] for entry in read_entries(daemon) if "line" in entry] == ["[redacted]", "last words"]


def find_drain_helpers(daemon):
    helpers = []
    for child in psutil.Process(daemon.process.pid).children():
        with suppress(psutil.NoSuchProcess):
            if "drain_helper.py" in " ".join(child.cmdline()):
                helpers.append(child)
    return helpers


def test_an_active_run_is_relayed_and_survives_a_kill_of_the_daemon(daemon, tmp_path):
    command = f"""
        cd {tmp_path}
        await() {{ for i in $(seq 600); do [ -e $1 ] && return; sleep 0.1; done; exit; }}
        await shared; seq 500; await killed; seq 200000 && touch survived
    """
    daemon.start({"jobs": [{"name": "backup", "schedule": "@reboot", "command": command}]}, *JSON)
    [helper] = wait_until(lambda: find_drain_helpers(daemon), DEADLINE, "the drain helper")
    wait_until(lambda: helper.num_fds() >= 7, DEADLINE, "the pipe and its hold")  # Five are the helper's own.
    (tmp_path / "shared").touch()
    daemon.wait_for_log('"500"')
    daemon.kill()
    (tmp_path / "killed").touch()
    wait_until((tmp_path / "survived").exists, DEADLINE, "the end of the run")
    assert [int(entry["line"]) for entry in read_entries(daemon) if "line" in entry] == list(range(1, 501))


def test_the_output_comes_before_the_result_in_text(daemon):
    run_once(daemon, {"command": "echo exported", "captureStdout": True})
    assert daemon.read_log().index("exported") < daemon.read_log().index("job export: success")


def test_a_handler_of_the_logging_section_writes_json_too(daemon):
    handlers = {"plain": {"class": "logging.StreamHandler"}}
    section = {"version": 1, "handlers": handlers, "loggers": {"cronstable": {"handlers": ["plain"]}}}
    run_once(daemon, {"command": "true"}, *JSON, logging=section)
    assert ("stderr", "stopped") in [(entry["logger"], entry["message"]) for entry in read_entries(daemon)]


def test_the_findings_of_a_refused_start_are_json_at_every_level(daemon):
    daemon.start("jobs: [{name: a, command: b, schedule: never}]", *JSON, "-l", "critical", wait=False)
    assert daemon.exit_code(DEADLINE) == 1
    [entry] = read_entries(daemon)
    assert (entry["level"], entry["finding"]["line"], entry["finding"]["path"]) == ("error", 4, "jobs[0].schedule")


def test_a_bad_option_is_json(daemon):
    assert daemon.start({}, *JSON, "--shutdown-grace", "soon", wait=False).exit_code(DEADLINE) == 2
    assert [entry["level"] for entry in read_entries(daemon)] == ["error"]


NOISY_CRASH = """
import threading, warnings
from cronstable_daemon.start import serve

def assemble(*arguments):
    print("a library prints")
    print('{"message": "its own JSON"}')
    warnings.warn("a library warns")
    thread = threading.Thread(target=lambda: 1 / 0)
    thread.start()
    thread.join()
    raise RuntimeError("a bug")

serve.assemble = assemble
"""


def test_prints_warnings_and_tracebacks_are_one_entry_each(daemon, tmp_path):
    (tmp_path / "sitecustomize.py").write_text(NOISY_CRASH)
    daemon.start({"jobs": []}, *JSON, wait=False, environ={"PYTHONPATH": str(tmp_path)})
    assert daemon.exit_code(DEADLINE) == 1
    *others, warning, thread, crash = read_entries(daemon)
    assert {"a library prints", "its own JSON"} <= {entry["message"] for entry in others}
    assert "UserWarning: a library warns" in warning["message"]
    assert "ZeroDivisionError" in thread["exception"]
    assert "RuntimeError: a bug" in crash["exception"]
