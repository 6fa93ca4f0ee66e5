"""A real daemon runs jobs on a real Docker, through a timeout, a restart and a retry."""

import json
import runpy
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

pytestmark = pytest.mark.integration

ENGINES = runpy.run_path(str(Path(__file__).parents[2] / "plugins/cronstable-docker/tests/engines.py"))
BACKUP = """
echo "try $CRONSTABLE_ATTEMPT with $API_TOKEN"
until [ -e /shared/go ]; do sleep 0.2; done
exit $((3 - 3 * CRONSTABLE_ATTEMPT))
"""


@pytest.fixture
def docker():
    with ENGINES["run_engine"]("Docker") as docker:
        docker.add_image()
        docker.add_container("app")
        yield docker


@contextmanager
def run_daemon(docker, folder):
    with (folder / "log").open("ab") as log:
        command = [sys.executable, "-m", "cronstable", "-c", str(folder / "jobs.yaml")]
        daemon = subprocess.Popen(command, env=docker.environ, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    try:
        yield
        daemon.send_signal(signal.SIGTERM)
        assert daemon.wait(120) == 0
    finally:
        daemon.kill()
        daemon.wait()


def test_a_restarted_daemon_records_the_runs_and_leaves_nothing_behind(docker, tmp_path, waiting):
    def wait_for_log(text):
        waiting(lambda: text in (tmp_path / "log").read_text(), 120, text)

    (shared := tmp_path / "shared").mkdir()
    container = {"image": docker.image, "network_mode": "none", "pull_policy": "never", "command": BACKUP}
    jobs = [
        {
            "name": "backup",
            "docker": container | {"volumes": [f"{shared}:/shared:ro", "/scratch"]},
            "environment": [{"key": "API_TOKEN", "value": "hunter2"}],
            "onFailure": {"retry": {"maximumRetries": 1, "initialDelay": 0.1}},
        },
        {
            "name": "slow",
            "docker": {"container": "app", "command": "sleep 700 & sleep 701"},
            "executionTimeout": 1,
            "killTimeout": 600,
        },
    ]
    config = {"jobs": [job | {"schedule": "@reboot"} for job in jobs], "state": {"path": str(tmp_path / "state")}}
    (tmp_path / "jobs.yaml").write_text(json.dumps(config))
    with run_daemon(docker, tmp_path):
        wait_for_log("try 0 with [redacted]")
        wait_for_log("timed out")
        assert docker.list_commands("app") == ["/bin/sleep 9999"]
        assert docker.api.get("/volumes").json()["Volumes"]
    (shared / "go").touch()
    with run_daemon(docker, tmp_path):
        wait_for_log("exit 3")
        wait_for_log("try 1 with [redacted]")
        waiting(lambda: docker.list_containers().keys() == {"app"}, 120, "the removal of the containers")
        waiting(lambda: not docker.api.get("/volumes").json()["Volumes"], 120, "the removal of the volumes")
    written = [tmp_path / "log", *(path for path in (tmp_path / "state").rglob("*") if path.is_file())]
    assert [path for path in written if b"hunter2" in path.read_bytes()] == []
