"""Tests a real daemon in unusual conditions: a renamed node, closed or blocked outputs and too many connections."""

import contextlib
import http.client
import os
import re
import resource
import signal
import socket
import subprocess
import sys
from datetime import datetime
from pathlib import Path

import pytest

from tests.integration.daemon import wait_until

pytestmark = pytest.mark.integration


def test_a_node_that_is_renamed_by_a_reload_runs_its_jobs_under_the_new_name(daemon, tmp_path):
    jobs = [{"name": "tell", "command": "echo as $CRONSTABLE_NODE", "captureStdout": True, "schedule": "* * * * * * *"}]
    cluster = {"backend": "filesystem", "filesystem": {"path": str(tmp_path / "shared"), "ttl": 5}}
    daemon.start({"jobs": jobs, "cluster": cluster | {"nodeName": "node-a"}})
    daemon.wait_for_log("[tell stdout] as node-a")
    daemon.reload({"jobs": jobs, "cluster": cluster | {"nodeName": "another"}})
    daemon.wait_until(lambda: daemon.request("GET", "/cluster")[1].get("leader") == "another", "the election")
    daemon.wait_for_log("[tell stdout] as another")


@pytest.mark.parametrize("closed", ["1>&-", "2>&-", "0<&- 1>&- 2>&-"])
def test_closed_standard_streams_are_redirected_to_dev_null(tmp_path, closed):
    out, config = tmp_path / "out", tmp_path / "c.yaml"
    config.write_text(
        f"web:\n  listen: ['unix://{tmp_path}/c.sock']\n"
        f"jobs:\n- name: tell\n  command: 'echo line; echo run >> {out}'\n  captureStdout: true\n"
        '  schedule: "* * * * * * *"\n'
    )
    shell = f'exec "{sys.executable}" -m cronstable -c "{config}" {closed}'
    daemon = subprocess.Popen(["/bin/sh", "-c", shell], start_new_session=True, stdin=subprocess.DEVNULL)
    try:
        wait_until(lambda: out.exists() and out.read_text().count("run") >= 2, 60, "two runs")
        for fd in re.findall(r"(\d)[<>]", closed):
            assert os.readlink(f"/proc/{daemon.pid}/fd/{fd}") == os.devnull
        daemon.terminate()
        assert daemon.wait(20) == 0
    finally:
        if daemon.poll() is None:
            daemon.kill()
            daemon.wait(10)


def test_a_job_that_floods_an_unread_pipe_still_ends(tmp_path):
    done, config = tmp_path / "done", tmp_path / "c.yaml"
    config.write_text(
        f"jobs:\n- name: flood\n  command: 'seq 6000000; touch {done}'\n  captureStdout: true\n  schedule: '@reboot'\n"
    )
    reading, writing = os.pipe()
    command = [sys.executable, "-m", "cronstable", "-c", str(config)]
    daemon = subprocess.Popen(command, start_new_session=True, stdin=subprocess.DEVNULL, stdout=writing, stderr=writing)
    try:
        wait_until(done.exists, 60, "the end of the flood")
        daemon.terminate()
        assert daemon.wait(30) == 0
    finally:
        if daemon.poll() is None:
            daemon.kill()
            daemon.wait(10)
        os.close(reading)
        os.close(writing)


def test_sighup_during_startup_does_not_stop_the_daemon(daemon):
    daemon.may_fork = False  # The signals must arrive during the imports.
    daemon.start("jobs: []", wait=False)

    def handles_sighup():
        status = Path(f"/proc/{daemon.process.pid}/status").read_text()
        masks = dict(re.findall(r"^(SigIgn|SigCgt):\s*(\w+)", status, re.MULTILINE))
        return any(int(mask, 16) & 1 for mask in masks.values())

    wait_until(handles_sighup, 30, "SIGHUP to be caught or ignored")

    def is_ready():
        daemon.send(signal.SIGHUP)
        return daemon.request("GET", "/readyz")[0] == 200

    wait_until(is_ready, 30, "an answer")
    daemon.stop()


def test_half_open_connections_do_not_affect_runs_or_existing_clients(tmp_path, free_ports):
    descriptors, client_count = 256, 2000
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY and hard < 2 * client_count:
        pytest.skip(f"this process may open {hard} files, and the test needs {2 * client_count}")
    out, log, config = tmp_path / "out", tmp_path / "log", tmp_path / "c.yaml"
    (port,) = free_ports(1)
    config.write_text(
        f"web:\n  listen: ['http://127.0.0.1:{port}']\n"
        f"jobs:\n- name: tick\n  command: 'echo $CRONSTABLE_SCHEDULED_AT >> {out}; echo said'\n"
        '  captureStdout: true\n  captureStderr: true\n  schedule: "* * * * * * *"\n'
    )
    shell = f'ulimit -S -n {descriptors}; exec "{sys.executable}" -m cronstable -c "{config}"'
    with log.open("wb") as file:
        daemon = subprocess.Popen(
            ["/bin/sh", "-c", shell], start_new_session=True, stdin=subprocess.DEVNULL, stdout=file, stderr=file
        )

    def read_runs():
        return out.read_text().split() if out.exists() else []

    def is_serving():
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=5)) as fresh:
            try:
                fresh.request("GET", "/healthz")
                return fresh.getresponse().status == 200
            except OSError, http.client.HTTPException:
                return False

    clients: list[socket.socket] = []
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (2 * client_count, hard))
        wait_until(lambda: len(read_runs()) >= 2 and is_serving(), 60, "two runs")
        old = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
        old.request("GET", "/healthz")
        assert old.getresponse().read() == b'{"status":"ok"}'
        for _ in range(client_count):
            clients.append(socket.create_connection(("127.0.0.1", port), 10))
            with contextlib.suppress(ConnectionError):  # the daemon closed the connection at once
                clients[-1].sendall(b"GET /healthz HTTP/1.1\r\nHost: x\r\n")
        so_far = len(read_runs())
        wait_until(lambda: len(read_runs()) >= so_far + 3, 60, "three more runs")
        old.request("GET", "/healthz")
        assert old.getresponse().read() == b'{"status":"ok"}', "on the connection that was there before"
        old.close()
        wait_until(is_serving, 40, "a new connection after the request head timeout")
        assert log.read_text().count("refused a connection, the limit of 128 is reached") == 1
        daemon.terminate()
        assert daemon.wait(30) == 0
        # After a stall, several runs start together and write in any order.
        seconds = sorted(datetime.fromisoformat(text).timestamp() for text in read_runs())
        assert seconds == [seconds[0] + n for n in range(len(seconds))], "every second, once"
        assert "failed" not in log.read_text()
    finally:
        for client in clients:
            client.close()
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
        if daemon.poll() is None:
            daemon.kill()
            daemon.wait(10)
        print(log.read_text()[-3000:])
