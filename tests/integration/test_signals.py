"""The signals that container images and scripts send to a real daemon."""

import os
import signal
import subprocess

import psutil
import pytest

from tests.integration.daemon import DEADLINE, Daemon

pytestmark = pytest.mark.integration

AS_PROCESS_1 = ("unshare", "--pid", "--fork", "--kill-child")
HANGING_IMPORT = """
import sys, threading

def hang(event, arguments):
    if event == "import" and arguments[0] == "cronstable_daemon.start.serve":
        print("importing", flush=True)
        while True:
            threading.Event().wait(0.05)

sys.addaudithook(hang)
"""


def test_sigusr2_reloads_and_sigquit_waits_for_the_runs(daemon, tmp_path):
    os.mkfifo(tmp_path / "gate")
    daemon.start({"jobs": []})
    daemon.write({"jobs": [{"name": "backup", "command": "cat gate", "schedule": "@manual"}]})
    daemon.send(signal.SIGUSR2)
    daemon.wait_for_log("SIGUSR2: reading the configuration again")
    daemon.wait_for_log("reloaded: job set")
    assert daemon.request("POST", "/jobs/backup/start")[0] == 200
    with (tmp_path / "gate").open("w"):
        daemon.send(signal.SIGQUIT)
        daemon.wait_for_log("stopping: no new runs, 1 to finish")
    assert daemon.exit_code(DEADLINE) == 0
    assert "job backup: success" in daemon.read_log()


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGQUIT])
@pytest.mark.parametrize("prefix", [(), AS_PROCESS_1], ids=["child", "process-1"])
def test_only_a_stop_signal_ends_the_start(tmp_path, prefix, number):
    if subprocess.run([*prefix, "true"], check=False).returncode:
        pytest.skip("a pid namespace needs root")
    (tmp_path / "sitecustomize.py").write_text(HANGING_IMPORT)
    with Daemon(tmp_path, prefix=prefix) as daemon:
        daemon.start({"jobs": []}, wait=False, environ={"PYTHONPATH": str(tmp_path)})
        daemon.wait_for_log("importing")
        process = psutil.Process(daemon.process.pid)
        if prefix:
            [process] = process.children()
        process.send_signal(signal.SIGUSR2)
        process.send_signal(number)
        assert daemon.exit_code(DEADLINE) == 0
