"""A real daemon runs jobs on a real Docker, through a timeout, a restart and a retry."""

import runpy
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


def test_a_restarted_daemon_records_the_runs_and_leaves_nothing_behind(docker, daemon, tmp_path):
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
    daemon.start(config, environ=docker.environ)
    daemon.wait_for_log("try 0 with [redacted]")
    daemon.wait_for_log("timed out")
    assert docker.list_commands("app") == ["/bin/sleep 9999"]
    assert docker.api.get("/volumes").json()["Volumes"]
    daemon.stop()
    (shared / "go").touch()
    daemon.start(environ=docker.environ)
    daemon.wait_for_log("exit 3")
    daemon.wait_for_log("try 1 with [redacted]")
    daemon.wait_until(lambda: docker.list_containers().keys() == {"app"}, "the removal of the containers")
    daemon.wait_until(lambda: not docker.api.get("/volumes").json()["Volumes"], "the removal of the volumes")
    daemon.stop()
    written = [tmp_path / "log", *(path for path in (tmp_path / "state").rglob("*") if path.is_file())]
    assert [path for path in written if b"hunter2" in path.read_bytes()] == []


def test_a_new_and_a_running_container_get_the_date(docker, daemon):
    command = 'echo "$CRONSTABLE_JOB_NAME: $CRONSTABLE_SCHEDULED_DATE $CRONSTABLE_TIMEZONE" >&2'
    sections = {
        "new": {"image": docker.image, "network_mode": "none", "pull_policy": "never"},
        "running": {"container": "app"},
    }
    common = {"schedule": "@yearly", "timezone": "Europe/Berlin"}
    jobs = [common | {"name": name, "docker": keys | {"command": command}} for name, keys in sections.items()]
    daemon.start({"jobs": jobs}, environ=docker.environ)
    for name in sections:
        daemon.request("POST", f"/jobs/{name}/start", {"scheduledAt": "2025-12-31T23:00:00Z"})
        daemon.wait_for_log(f"{name}: 2026-01-01 Europe/Berlin")
