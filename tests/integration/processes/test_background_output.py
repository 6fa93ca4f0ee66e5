"""A program that a command leaves running can go on writing to the command's captured streams."""

import asyncio
import contextlib
import os
import resource
import signal
import socket
import subprocess
import sys

import anyio
import pytest

from cronstable.model.runs import Outcome
from cronstable.process import drain, spawn
from cronstable.process.plugin_processes import HostProcesses
from cronstable.system.clock import SystemClock
from cronstable.system.threads import ThreadLanes
from cronstable.testing.clock import until

pytestmark = [pytest.mark.integration, pytest.mark.anyio]

MORE_THAN_A_PIPE = 3_000_000


class Program:
    """A background program that waits for ``go``, writes to both streams, and then creates a file."""

    def __init__(self, directory):
        self._go, self._done = directory / "go", directory / "done"
        os.mkfifo(self._go)
        self._gate = os.open(self._go, os.O_RDWR)
        write = f"head -c {MORE_THAN_A_PIPE} /dev/zero"
        self.command = f"exec 3<{self._go}; (cat <&3; {write} && {write} >&2 && : >{self._done}) &"

    def go(self):
        if self._gate is not None:
            os.close(self._gate)
            self._gate = None

    async def finish(self):
        self.go()
        await until(self._done.exists, within=60, what="the end of the background program")


@pytest.fixture
def program(tmp_path):
    yield (found := Program(tmp_path))
    found.go()


async def wait_for_helpers(spawner):
    await until(lambda: not spawner.get_owned_pids(), within=60, what="the exit of the helpers")


async def leave_pipes(spawner, command):
    """Run a command without the second that a run waits for the output of background programs."""
    process = spawner.spawn(spawn.SpawnSpec(("/bin/sh", "-c", command), os.environ, None, True, True))
    await process.wait()
    return process.release()


async def test_it_survives_its_output_after_the_run_which_is_not_shown(run, spawner, sink, program, caplog):
    caplog.set_level("INFO")
    record = await run(f"{program.command} echo started", capture_stdout=True)
    assert (record.outcome, record.stdout) == (Outcome.SUCCESS, "started\n")
    assert "job job: a background program is still running" in caplog.text
    await program.finish()
    assert sink.count == 1
    await wait_for_helpers(spawner)


async def test_it_survives_the_program_of_a_plugin(spawner, program):
    processes = HostProcesses(spawner, SystemClock(), ThreadLanes(), os.environ)
    await processes.run(("/bin/sh", "-c", program.command), timeout=60)
    await program.finish()
    await wait_for_helpers(spawner)


async def test_a_command_that_leaves_no_writer_needs_no_helper(spawner):
    assert not await leave_pipes(spawner, "echo unread")
    assert not spawner.get_owned_pids()


async def test_only_a_few_pipes_are_read_after_their_run(spawner, program, monkeypatch):
    monkeypatch.setattr(drain, "MAX_SHARED", 1)
    process = spawner.spawn(spawn.SpawnSpec(("/bin/sh", "-c", program.command), os.environ, None, True, True))
    await process.wait()
    output = process.detach_output("stdout")
    assert process.detach_output("stderr") is None
    assert process.release()
    program.go()
    assert sum([len(data) async for data in output]) == MORE_THAN_A_PIPE
    await program.finish()
    await wait_for_helpers(spawner)


async def test_active_runs_take_turns_at_the_limit_and_leave_nothing_behind(spawner, monkeypatch):
    def count_descriptors():
        return len(os.listdir("/proc/self/fd"))

    def record_share(self, pipe):
        holds.append(share(self, pipe))
        return holds[-1]

    share, holds, runs = drain.PipeDrain.share, [], []
    monkeypatch.setattr(drain.PipeDrain, "share", record_share)
    monkeypatch.setattr(drain, "MAX_SHARED", 1)
    monkeypatch.setattr(spawn, "SHARE_DELAY", 0.01)
    before = count_descriptors()
    try:
        for _ in range(2):
            runs.append(spawner.spawn(spawn.SpawnSpec(("sleep", "600"), os.environ, None, True)))
            runs[-1].share_output("stdout")
        await until(lambda: None in holds, within=60, what="the limit")
        [first] = filter(None, holds)
        os.kill(runs[0].pid, signal.SIGKILL)
        await runs[0].wait()
        runs.pop(0).release()
        await until(lambda: holds[-1] not in (None, first), within=60, what="the turn of the second run")
    finally:
        for process in runs:
            os.kill(process.pid, signal.SIGKILL)
            await process.wait()
            process.release()
    await wait_for_helpers(spawner)
    await until(lambda: count_descriptors() <= before, within=60, what="the closing of all descriptors")


async def test_a_helper_that_has_exited_is_replaced(spawner, tmp_path):
    for name in "ab":
        (tmp_path / name).mkdir()
        program = Program(tmp_path / name)
        assert await leave_pipes(spawner, program.command)
        await program.finish()
        await wait_for_helpers(spawner)


async def test_the_pipes_wait_while_no_helper_can_start(spawner, program, monkeypatch):
    def refuse():
        raise OSError(24, "Too many open files")

    with monkeypatch.context() as patch:
        patch.setattr(socket, "socketpair", refuse)
        assert await leave_pipes(spawner, program.command)
    program.go()
    await program.finish()
    await wait_for_helpers(spawner)


async def test_only_a_few_pipes_wait_while_no_helper_can_start(monkeypatch):
    def refuse(channel):
        raise OSError(11, "Resource temporarily unavailable")

    monkeypatch.setattr(drain, "MAX_WAITING", 2)
    pipe_drain, pipes = drain.PipeDrain(refuse), [os.pipe() for _ in range(3)]
    for reading, _ in pipes:
        pipe_drain.take(reading)
    assert [os.write(writing, b"x") for _, writing in pipes[:2]] == [1, 1]
    with pytest.raises(BrokenPipeError):
        os.write(pipes[2][1], b"x")
    before = len(os.listdir("/proc/self/fd"))
    for _, writing in pipes:
        os.close(writing)
    await until(lambda: len(os.listdir("/proc/self/fd")) <= before - 5, within=60, what="the closing of the pipes")


async def test_more_programs_than_the_limit_of_open_files_cost_no_descriptors(spawner, tmp_path):
    os.mkfifo(go := tmp_path / "go")
    gate, (soft, hard) = os.open(go, os.O_RDWR), resource.getrlimit(resource.RLIMIT_NOFILE)
    before = [int(name) for name in os.listdir("/proc/self/fd")]
    count = (limit := max(before) + 40) // 2 + 10
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
    try:
        for number in range(count):
            taken, done = tmp_path / f"taken{number}", tmp_path / f"done{number}"
            steps = f"head -c {MORE_THAN_A_PIPE} /dev/zero; : >{taken}; read x <&3; echo && echo >&2 && : >{done}"
            assert await leave_pipes(spawner, f"exec 3<{go}; ({steps}) &")
            # The limit also applies to the descriptors that are on their way to a helper.
            await until(taken.exists, within=60)
        helpers = len(spawner.get_owned_pids())
        assert 2 <= helpers <= 3
        assert len(os.listdir("/proc/self/fd")) <= len(before) + 1 + helpers
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
        os.close(gate)
    await until(lambda: len(list(tmp_path.glob("done*"))) == count, within=60, what="the end of all programs")
    await wait_for_helpers(spawner)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
async def test_it_survives_the_daemon_and_does_not_hold_the_daemons_streams(tmp_path, program, number):
    config = tmp_path / "jobs.yaml"
    config.write_text(f"jobs: [{{name: a, schedule: '@reboot', captureStdout: true, command: '{program.command}'}}]")
    daemon = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "cronstable", "-c", config, stdout=subprocess.PIPE, stderr=subprocess.PIPE
    )
    try:
        with anyio.fail_after(120):
            await daemon.stderr.readuntil(b"job a: success")
            daemon.send_signal(number)
            await daemon.communicate()
    finally:
        with contextlib.suppress(ProcessLookupError):
            daemon.kill()
    assert daemon.returncode == (0 if number == signal.SIGTERM else -number)
    await program.finish()


async def test_by_default_the_daemon_prints_stdout_masked_also_after_the_run(tmp_path):
    os.mkfifo(go := tmp_path / "go")
    command = f"echo now $API_TOKEN; (cat {go}; echo later $API_TOKEN) 2>&- &"
    config = tmp_path / "jobs.yaml"
    config.write_text(f"jobs: [{{name: a, schedule: '@reboot', command: '{command}'}}]")
    argv, env = (sys.executable, "-m", "cronstable", "-c", config), {**os.environ, "API_TOKEN": "k9x2q7f3a1"}
    daemon = await asyncio.create_subprocess_exec(*argv, env=env, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    try:
        with anyio.fail_after(120):
            await daemon.stderr.readuntil(b"job a: success")
            go.write_text("")
            assert [await daemon.stdout.readline() for _ in range(2)] == [b"now [redacted]\n", b"later [redacted]\n"]
    finally:
        daemon.terminate()
        await daemon.communicate()
