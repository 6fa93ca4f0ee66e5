"""Runs the unit file's commands under a stand-in for systemd that follows sd_notify(3)."""

import contextlib
import os
import shlex
import shutil
import signal
import socket
import struct
import subprocess
import sys
import time
from pathlib import Path

import pytest

pytestmark = pytest.mark.integration

UNIT = Path(__file__).parents[2] / "packaging" / "systemd" / "cronstable.service"
JOB = "  - {{name: {}, command: 'true', schedule: '@yearly'}}\n"
CREDENTIALS = struct.Struct("3i")


class Manager:
    """Starts the service and receives its notifications. Like systemd, it checks who sent them."""

    def __init__(self, directory):
        self.directory = directory
        self.config, self.log = directory / "jobs.yaml", directory / "log"
        self.config.write_text("jobs:\n" + JOB.format("one"))
        self.unit = UNIT.read_text().replace("/opt/cronstable", sys.prefix)
        self.unit = self.unit.replace("/etc/cronstable.d", str(self.config))
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        self.address = f"@cronstable-test-{os.getpid()}"
        self.messages = []
        self.process = None

    def get_values(self, key):
        return [line.partition("=")[2] for line in self.unit.splitlines() if line.startswith(f"{key}=")]

    def listen(self):
        self.socket.bind(self.address.replace("@", "\0"))

    def start(self, watched="$$"):
        (command,) = self.get_values("ExecStart")
        env = {**os.environ, "NOTIFY_SOCKET": self.address, "WATCHDOG_USEC": "300000"}
        env |= dict(value.split("=") for value in self.get_values("Environment"))
        script = f"ulimit -c 0; export WATCHDOG_PID={watched}; exec {command}"
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(["sh", "-c", script], cwd=self.directory, env=env, stdout=log, stderr=log)

    def reload(self):
        for command in self.get_values("ExecReload"):
            words = shlex.split(command.replace("${MAINPID}", str(self.process.pid)))
            subprocess.run(words, capture_output=True, text=True, check=True, timeout=60)

    def receive(self, timeout):
        self.socket.settimeout(timeout)
        data, ((_, _, sender),), _, _ = self.socket.recvmsg(4096, socket.CMSG_SPACE(CREDENTIALS.size))
        assert CREDENTIALS.unpack(sender)[0] == self.process.pid
        self.messages.append(dict(line.split("=", 1) for line in data.decode().splitlines()))
        return self.messages[-1]

    def expect(self, **fields):
        deadline = time.monotonic() + 60
        while not fields.items() <= self.receive(60).items():
            assert time.monotonic() < deadline, self.messages[-1]
        return self.messages[-1]

    def expect_silence(self, seconds):
        deadline = time.monotonic() + 60
        with contextlib.suppress(TimeoutError):
            while self.receive(seconds):
                assert time.monotonic() < deadline, "the messages do not stop"

    def list_phases(self):
        return [key for message in self.messages for key in message if key in ("READY", "RELOADING", "STOPPING")]


@pytest.fixture
def manager(tmp_path_factory):
    manager = Manager(tmp_path_factory.mktemp("unit"))
    yield manager
    manager.socket.close()
    (manager.directory / "finish").touch()
    if manager.process is not None:
        manager.process.kill()
        manager.process.wait(10)
        print(manager.log.read_text())


def check_health(*arguments):
    command = [sys.executable, "-m", "cronstable", "health", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=90)
    return done.returncode, (done.stdout + done.stderr).strip()


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="systemd is not installed: apt-get install systemd")
def test_systemd_accepts_the_unit(manager):
    unit = manager.directory / UNIT.name
    unit.write_text(manager.unit)
    done = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, check=False)
    assert (done.returncode, [line for line in done.stderr.splitlines() if UNIT.name in line]) == (0, [])


def test_a_reload_is_announced_and_an_invalid_file_is_refused(manager):
    manager.listen()
    manager.start()
    manager.expect(READY="1", STATUS="1 job, 0 running")
    cluster = f"cluster: {{backend: filesystem, filesystem: {{path: {manager.directory}/shared}}}}\n"
    manager.config.write_text(cluster + "jobs:\n" + JOB.format("one") + JOB.format("two"))
    manager.expect(WATCHDOG="1")
    manager.reload()
    manager.expect(STATUS="2 jobs, 0 running, leader")

    manager.config.write_text("jobz: []\n")
    with pytest.raises(subprocess.CalledProcessError) as refusal:
        manager.reload()
    assert f"{manager.config}:1:" in refusal.value.stderr
    assert manager.log.read_text().count("SIGHUP") == 1

    manager.expect_silence(0.01)
    before = time.monotonic()
    manager.process.send_signal(signal.SIGHUP)
    assert before <= int(manager.expect(RELOADING="1")["MONOTONIC_USEC"]) / 1e6 <= time.monotonic()
    manager.expect(READY="1", STATUS="2 jobs, 0 running, leader, the last reload failed")


def test_the_unit_starts_beside_a_job_without_its_user_and_does_not_retry_at_once(manager):
    manager.config.write_text("jobs: [{name: one, command: 'true', schedule: '@yearly', user: no-such-user}]\n")
    manager.listen()
    manager.start()
    manager.expect(READY="1", STATUS="1 job, 0 running, the configuration has errors")
    assert int(*manager.get_values("RestartSec")) >= 10


def test_a_stopping_daemon_feeds_the_watchdog_until_its_runs_end(manager):
    assert (manager.get_values("Type"), manager.get_values("KillMode")) == (["notify"], ["mixed"])
    api = f"unix://{manager.directory}/api"
    manager.config.write_text(
        f"web: {{listen: ['{api}'], authToken: {{value: sesame}}}}\n"
        "jobs: [{name: long, schedule: '@reboot', command: 'until [ -e finish ]; do sleep 0.1; done; env > env'}]\n"
    )
    manager.listen()
    manager.start()
    manager.expect(STATUS="1 job, 1 running")
    manager.process.terminate()
    manager.expect(STOPPING="1", STATUS="stopping, 1 running")
    manager.process.send_signal(signal.SIGHUP)
    for _ in range(3):
        manager.expect(WATCHDOG="1")
    assert manager.list_phases() == ["READY", "STOPPING"]
    assert check_health("--url", api) == (1, f"Error: {manager.directory}/api: shutting down")
    assert check_health("--url", api, "--live", "--json") == (0, '{"status": "ok"}')

    (manager.directory / "finish").touch()
    assert manager.process.wait(60) == 0
    inherited = {line.partition("=")[0] for line in (manager.directory / "env").read_text().splitlines()}
    assert not inherited & {"NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"}
    assert check_health("--url", api, "--live")[0] == 1


def test_a_hung_loop_stops_the_pings_and_the_abort_shows_where(manager):
    manager.listen()
    manager.start()
    manager.expect(READY="1", WATCHDOG="1")
    # Opening a pipe that has no reader blocks the loop, like a log file on a dead mount.
    os.mkfifo(manager.directory / "pipe")
    manager.config.write_text("logging: {version: 1, handlers: {h: {class: logging.FileHandler, filename: pipe}}}\n")
    manager.process.send_signal(signal.SIGHUP)
    manager.expect_silence(2)
    manager.process.send_signal(signal.SIGABRT)
    assert manager.process.wait(30) == -signal.SIGABRT
    assert "in dictConfig" in manager.log.read_text()


def test_a_missing_socket_is_logged_once_and_readiness_is_sent_later(manager):
    manager.address = str(manager.directory / "notify")
    manager.config.write_text(f"web: {{listen: ['unix://{manager.directory}/api']}}\n")
    manager.start()
    assert check_health("--socket", manager.directory / "api", "--wait", "60") == (0, "ready")
    manager.listen()
    manager.expect(READY="1")
    assert manager.log.read_text().count("systemd cannot be notified") == 1


def test_the_watchdog_of_another_process_is_not_fed(manager):
    manager.listen()
    manager.start(watched=os.getpid())
    assert "WATCHDOG" not in manager.expect(READY="1")
