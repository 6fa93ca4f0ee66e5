"""Checks that a plugin's exception has its type and place at each kind of call, and a traceback with ``--debug``."""

import json
import os
import signal
import subprocess
import sys
import threading

import pytest

from cronstable.plugin.bugs import describe_bug

PLUGIN = """
import json
from cronstable.api import *

def fail(*args):
    json.loads("sesame")

def fail_in_group(*args):
    try:
        fail()
    except ValueError as error:
        raise ExceptionGroup("tasks", [error]) from None

def refuse(*args):
    raise ConnectionError("the server is down")

SCHEMA = {"$id": "urn:acme", "type": "object", "additionalProperties": False, "examples": [{}]}
"""
PLACE = "(acme_bugs.py, line 6)"
TEXT = "JSONDecodeError: Expecting value: line 1 column 1 (char 0)"
JOB = "jobs: [{name: a, command: 'false', schedule: '@reboot', %s}]\n"
CLUSTER = "cluster: {backend: acme, acme: {}}\n" + JOB % ""
NOTIFIED = JOB % "onFailure: {report: {acme: {}}}"


def hook(name, value):
    return f"@hookimpl\ndef cronstable_{name}():\n    yield {value}\n"


def election(factory):
    return hook("election_backends", f"ElectionBackend(name='acme', schema=SCHEMA, factory='acme_bugs:{factory}')")


def notifier(more=""):
    return hook("notifiers", f"NotifierBackend(name='acme', schema=SCHEMA, factory='acme_bugs:fail', {more})")


def run_until(folder, code, config, arguments, expected):
    """Install the plugin, and return the output of a command up to the line with ``expected``."""
    info = folder / "acme_bugs-1.0.dist-info"
    info.mkdir()
    (info / "METADATA").write_text("Name: acme-bugs\nVersion: 1.0\n")
    (info / "entry_points.txt").write_text("[cronstable.plugins]\nacme = acme_bugs\n")
    (folder / "acme_bugs.py").write_text(PLUGIN + code)
    (folder / "c.yaml").write_text(config)
    environ = os.environ | dict.fromkeys(("PYTHONPATH", "HOME", "STATE_DIRECTORY"), str(folder)) | {"COLUMNS": "400"}
    command = [sys.executable, "-m", "cronstable", *arguments]
    output = ""
    with subprocess.Popen(
        command, env=environ, cwd=folder, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) as process:
        timeout = threading.Timer(30, process.kill)
        timeout.start()
        for line in process.stdout:
            output += line
            if expected in line:
                break
        timeout.cancel()
        process.send_signal(signal.SIGKILL)
    assert expected in output
    return output


CHECK = ["--validate-config", "-c", "c.yaml"]
DAEMON = ["-c", "c.yaml"]
CALLS = {
    "import": ("fail()", "", ["plugins"], TEXT),
    "hook": (hook("notifiers", "fail()"), "", ["plugins"], TEXT),
    "validator": ("@hookimpl\ndef cronstable_check_jobs(jobs):\n    fail()", JOB % "", CHECK, TEXT),
    "parse": (notifier("parse=fail"), NOTIFIED, CHECK, "this section: JSONDecodeError"),
    "election": (election("fail_in_group"), CLUSTER, DAEMON, f"did not start: {TEXT}"),
    "notifier": (notifier(), NOTIFIED, DAEMON, "JSONDecodeError in the notifier"),
    "runner": (
        hook("runners", "RunnerBackend(name='acme', schema=SCHEMA, factory='acme_bugs:fail')"),
        "jobs: [{name: a, schedule: '@reboot', acme: {}}]",
        DAEMON,
        "the runner acme: JSONDecodeError",
    ),
}


@pytest.mark.parametrize(("code", "config", "arguments", "summary"), CALLS.values(), ids=CALLS)
def test_each_kind_of_call_names_the_plugins_line(tmp_path, code, config, arguments, summary):
    output = run_until(tmp_path, code, config, ["--debug", *arguments], f"{summary} {PLACE}")
    assert f'File "{tmp_path}/acme_bugs.py", line 6, in fail' in output
    if TEXT not in summary:
        assert "sesame" not in output
        assert "Expecting value" not in output


def test_there_is_no_traceback_without_debug(tmp_path):
    assert "Traceback" not in run_until(tmp_path, election("fail"), CLUSTER, DAEMON, PLACE)


def test_a_json_log_has_the_traceback_as_json(tmp_path):
    output = run_until(tmp_path, election("fail"), CLUSTER, ["--debug", "--log-format=json", *DAEMON], PLACE)
    assert any("Traceback" in json.loads(line)["message"] for line in output.splitlines())


def test_an_outage_keeps_its_plain_words(tmp_path):
    output = run_until(tmp_path, election("refuse"), CLUSTER, ["--debug", *DAEMON], "start: the server is down\n")
    assert "Traceback" not in output


def test_a_syntax_error_has_its_own_place():
    with pytest.raises(SyntaxError) as caught:
        compile("\na b", "/nowhere/acme.py", "exec")
    assert str(describe_bug(caught.value)) == "SyntaxError: invalid syntax (acme.py, line 2)"
