"""``memoryLimit`` counts every process of a run, and each page once."""

import os
import subprocess
import sys
import uuid
from contextlib import contextmanager

import psutil
import pytest

from cronstable_daemon.builtin.resources import memory_use
from cronstable_daemon.builtin.resources.memory_use import ProcessTracker, exceeds
from cronstable_daemon.builtin.resources.process_facts import Sizes

pytestmark = pytest.mark.integration

MIB = 2**20
# Each program holds 60 MiB. It prints a line when its processes are ready, and they end when stdin is closed.
FORK = """
data = b"x" * (60 << 20)
for _ in range(3):
    if os.fork() == 0:
        break
else:
    print(flush=True)
os.read(0, 1)
"""
MAPPING = """
data, (ready, done) = mmap.mmap(-1, 60 << 20), os.pipe()
child = os.fork()
for at in range(0, len(data), 4096):
    data[at] = 1
print(os.read(ready, 1), flush=True) if child else os.write(done, b"x")
os.read(0, 1)
"""
# The child opens one FIFO to say that it exists, and waits at the other before it executes its program.
VFORK = """
data = b"x" * (60 << 20)
print(flush=True)
opens = [(os.POSIX_SPAWN_OPEN, 9, name, os.O_RDONLY, 0) for name in ("exists", "go")]
os.posix_spawn("/bin/true", ["true"], {}, file_actions=opens)
"""
SEPARATE = """
data = b"x" * (30 << 20)
subprocess.run([sys.executable, "-c", "import os; data = b'x' * (30 << 20); print(flush=True); os.read(0, 1)"])
"""


@contextmanager
def start(argv, cwd=None):
    run_id = uuid.uuid4().hex
    env = os.environ | {"CRONSTABLE_RUN_ID": run_id, "CRONSTABLE_OCCURRENCE_ID": "o"}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(argv, env=env, cwd=cwd, start_new_session=True, **pipes) as process:
        yield process, run_id, process.stdout.readline()


def python(program):
    return [sys.executable, "-c", f"import mmap, os, subprocess, sys\n{program}"]


@pytest.mark.parametrize(
    ("program", "is_readable"), [(FORK, True), (MAPPING, True), (SEPARATE, True), (FORK, False), (SEPARATE, False)]
)
def test_shared_memory_counts_once(monkeypatch, program, is_readable):
    if not is_readable:
        monkeypatch.setattr(memory_use, "_read_proportional_size", lambda pid: None)
    with start(python(program)) as (process, run_id, _):
        pids = ProcessTracker().find({process.pid: run_id})[run_id]
        assert len(pids) > 1
        assert (exceeds(pids, 55 * MIB), exceeds(pids, 100 * MIB)) == (True, False)


def test_a_child_of_vfork_does_not_count_its_parents_memory(tmp_path):
    for name in ("exists", "go"):
        os.mkfifo(tmp_path / name)
    with start(python(VFORK), tmp_path) as (process, run_id, _):
        (tmp_path / "exists").write_text("")
        try:
            pids = ProcessTracker().find({process.pid: run_id})[run_id]
            assert len(pids) == 2
            assert (exceeds(pids, 55 * MIB), exceeds(pids, 100 * MIB)) == (True, False)
        finally:
            (tmp_path / "go").write_text("")


def test_the_share_of_a_process_that_exits_is_not_counted_twice(monkeypatch):
    # The first pass reads the child before its exit, and the parent after it.
    shares = iter([30, 60, 0, 60])
    monkeypatch.setattr(memory_use, "read_sizes", lambda pid: Sizes(60, 60, 60))
    monkeypatch.setattr(memory_use, "_read_share", lambda pid, pids: next(shares))
    assert not exceeds([2, 1], 80)


@pytest.mark.parametrize("step", ["timeout 600 STEP", "env -i setsid -w STEP", "setsid -f STEP"])
def test_a_step_in_another_group_or_session_belongs_to_its_run_only(step):
    # With `setsid -f`, the line is printed only when the step has started and has lost its parent.
    step = step.replace("STEP", "/bin/sh -c 'echo $$; read x'")
    argv = ["sh", "-c", f'echo "$({step} | head -1)"; read x' if "-f" in step else f"{step}; :"]
    with start(argv) as (process, run_id, line), start(argv) as (_, _, other):
        pids = ProcessTracker().find({process.pid: run_id})[run_id]
        assert psutil.pid_exists(int(other))
        assert (int(line) in pids, int(other) in pids) == (True, False)
