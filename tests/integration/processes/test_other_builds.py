"""Real daemons on a Python, C library or kernel that lacks something."""

import json
import shutil
import subprocess
import sys
from contextlib import contextmanager

import anyio
import pytest

from cronstable.testing.clock import until

pytestmark = [pytest.mark.integration, pytest.mark.anyio]

PRELUDE = """
import errno, os, runpy, subprocess, sys, threading, time
from cronstable.process.libc import Libc
def refuse(error):
    def call(*args, **keys):
        raise error
    return call
"""
LACKS = {
    "system calls": "Libc.spawn = Libc.open_pidfd = refuse(OSError(errno.ENOSYS, '')); time.CLOCK_BOOTTIME = 99",
    "functions": "del os.posix_spawn, os.waitid, time.CLOCK_BOOTTIME; subprocess._USE_POSIX_SPAWN = False",
    "optional modules": "sys.modules |= dict.fromkeys('_ctypes _bz2 _lzma _sqlite3 _uuid readline yaml._yaml'.split())",
}
NO_PROCESSES = "Libc.spawn = subprocess.Popen._execute_child = refuse({})"


@pytest.fixture
def log(tmp_path):
    return tmp_path / "log"


@pytest.fixture
def daemon(tmp_path, log):
    """A function that runs a daemon with one job after the statements ``change``."""

    @contextmanager
    def run(change, job, *, wrapper=(), **sections):
        config = {"jobs": [{"name": "job", "schedule": "* * * * * * *", **job}], **sections}
        (tmp_path / "c.yaml").write_text(json.dumps(config))
        script = f"{PRELUDE}\n{change}\nrunpy.run_module('cronstable', run_name='__main__')"
        command = [*wrapper, sys.executable, "-c", script, "-c", "c.yaml"]
        with log.open("w") as out, subprocess.Popen(command, cwd=tmp_path, stdout=out, stderr=out) as process:
            try:
                yield process
            finally:
                process.kill()
                print(log.read_text())

    return run


async def wait_for(log, text):
    await until(lambda: text in log.read_text(), within=60, what=text)


@pytest.mark.parametrize("missing", LACKS)
async def test_a_command_runs_in_its_own_session(missing, daemon, log, tmp_path):
    with daemon(LACKS[missing], {"command": "cat /proc/$$/stat >> stat; exit 7"}) as process:
        await wait_for(log, "failed: exit 7")
        process.terminate()
        assert process.wait(60) == 0
    pid, _, _, _, group, session, *_ = (tmp_path / "stat").read_text().split()
    assert pid == group == session
    assert "ERROR" not in log.read_text()


async def test_a_command_gets_no_lock_of_the_daemon_although_popen_closes_none(daemon, log, tmp_path):
    """Closing the locks one by one would slow down each start on a Python without ``close_range``."""
    watch = """
class Popen(subprocess.Popen):
    def __init__(self, argv, close_fds=True, **keys):
        print(f"{argv[0]}: close_fds is {close_fds}", flush=True)
        super().__init__(argv, close_fds=close_fds, **keys)
subprocess.Popen = Popen
"""
    job = {"command": ["ls", "-m", "/proc/self/fd"]}
    with daemon(LACKS["system calls"] + watch, job, state={"path": str(tmp_path / "state")}):
        await wait_for(log, "job job: success")
    assert "0, 1, 2, 3" in log.read_text().splitlines()  # 3 is the directory that ls reads.
    assert "\nls: close_fds is False\n" in log.read_text()


async def test_pid_1_without_proc_runs_commands_and_reaps_orphans(daemon, log):
    hide_proc = 'mount -t tmpfs none /proc && exec "$@"'
    wrapper = ["unshare", "--mount", "--pid", "--kill-child", "sh", "-c", hide_proc, "sh"]
    if not shutil.which("unshare") or (await anyio.run_process([*wrapper, "true"], check=False)).returncode:
        pytest.skip("needs root to create a PID namespace")
    # A zombie accepts signal 0 until it is reaped.
    command = "orphan=$(sleep 0.1 & echo $!); while kill -0 $orphan 2>/dev/null; do sleep 0.1; done"
    with daemon("", {"command": command, "concurrencyPolicy": "Forbid"}, wrapper=wrapper):
        await wait_for(log, "job job: success")
    assert "ERROR" not in log.read_text()


async def test_a_single_daemon_that_cannot_start_processes_says_so_and_fails_each_run(daemon, log):
    with daemon(NO_PROCESSES.format("NotImplementedError('no fork')"), {"command": "true"}):
        await wait_for(log, "job job: failed")
    first, *_ = lines = log.read_text().splitlines()
    assert "ERROR (cronstable) this daemon cannot start any process (NotImplementedError: no fork)" in first
    assert "no fork (NotImplementedError)" in next(line for line in lines if "job job: failed" in line)


def test_a_node_at_its_process_limit_exits_before_the_election(daemon, log, tmp_path):
    limit = NO_PROCESSES.format("OSError(errno.EAGAIN, 'limit')") + "; threading.Thread.start = refuse(RuntimeError())"
    cluster = {"backend": "filesystem", "filesystem": {"path": str(tmp_path / "shared")}}
    with daemon(limit, {"command": "true"}, cluster=cluster) as process:
        assert process.wait(60) == 1
    assert "limit), so it exits and leaves the jobs to the other nodes" in log.read_text()
    assert "Traceback" not in log.read_text()
    assert not (tmp_path / "shared").exists()


@pytest.mark.parametrize(
    ("code", "job", "warnings"),
    [("ENOENT", {"command": ["backup"]}, 0), ("EPERM", {"http": {"url": "http://127.0.0.1/"}}, 1)],
    ids=["no shell", "no commands"],
)
async def test_a_node_that_can_do_its_work_joins_the_election(code, job, warnings, daemon, log, tmp_path):
    cluster = {"backend": "filesystem", "filesystem": {"path": str(tmp_path / "shared")}}
    with daemon(NO_PROCESSES.format(f"OSError(errno.{code}, '')"), job | {"enabled": False}, cluster=cluster):
        await wait_for(log, "is the leader")
    assert log.read_text().count("cannot start any process") == warnings
