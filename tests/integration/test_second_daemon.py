"""A second real daemon beside the first one."""

import json
import signal
from contextlib import ExitStack

import pytest

from tests.integration.daemon import DEADLINE, Daemon, wait_until

pytestmark = pytest.mark.integration

JOB = {"name": "charge", "command": "sleep 600", "schedule": "@yearly"}
OTHER = JOB | {"name": "other"}


@pytest.fixture
def second(tmp_path):
    (tmp_path / "second").mkdir()
    with Daemon(tmp_path / "second", may_fork=True) as second:
        yield second


@pytest.fixture
def config(tmp_path):
    return {"jobs": [JOB], "state": {"path": str(tmp_path / "state")}}


def assert_refused(second, first):
    assert second.exit_code(DEADLINE) == 1
    assert f"already running as process {first.process.pid} " in second.read_log()
    assert "job set" not in second.read_log()


def test_a_frozen_daemon_keeps_a_second_one_out_and_a_dead_one_does_not(daemon, second, config):
    daemon.start(config).send(signal.SIGSTOP)
    assert_refused(second.start(config | {"jobs": [OTHER, JOB]}, wait=False), daemon)
    assert "a daemon with the job charge " in second.read_log()
    daemon.kill()
    second.start()


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_an_active_run_does_not_keep_the_next_daemon_out(daemon, second, config, number):
    daemon.start(config).request("POST", "/jobs/charge/start")
    daemon.wait_until(lambda: daemon.fetch_job("charge")["running"], "the run")
    if number == signal.SIGKILL:
        daemon.kill()
    else:
        daemon.send(number)
        daemon.wait_for_log("stopping: no new runs, 1 to finish")
    second.start(config)
    assert second.fetch_job("charge")["name"] == "charge"
    assert "already running as process" not in second.read_log()


def test_a_reload_to_a_job_of_another_daemon_is_applied_and_logs_the_conflict(daemon, second, config):
    daemon.start(config)
    second.start(config | {"jobs": [OTHER]})
    second.reload(config | {"jobs": [OTHER, JOB]})
    second.wait_for_log(f"already running as process {daemon.process.pid} ")
    assert "jobs can run twice until you stop one of the two" in second.read_log()
    assert second.request("GET", "/jobs/charge")[0] == 200
    assert daemon.request("GET", "/jobs/charge")[0] == 200


def test_without_a_store_a_variable_of_a_command_tells_daemons_apart(daemon, tmp_path):
    def start_another(name, **environ):
        (tmp_path / name).mkdir()
        other = stack.enter_context(Daemon(tmp_path / name))
        other.config = daemon.config
        return other.start(wait=False, environ=environ)

    job = JOB | {"command": "echo ${TENANT} $HOME"}
    daemon.config.write_text(json.dumps({"jobs": [job]}))
    daemon.start(wait=False, environ={"TENANT": "hunter-a", "HOME": "/"}).wait_for_log("job set")
    with ExitStack() as stack:
        second = start_another("second", TENANT="hunter-b")
        wait_until(lambda: "job set" in second.read_log() or second.process.poll(), DEADLINE, "the second start")
        assert "already running" not in second.read_log()
        twin = start_another("twin", TENANT="hunter-b")
        assert_refused(twin, second)
        assert "${TENANT}" in twin.read_log()
        assert "hunter" not in twin.read_log()
        assert_refused(start_another("person", HOME=str(tmp_path)), daemon)
