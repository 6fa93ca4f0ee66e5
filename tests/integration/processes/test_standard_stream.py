"""The checks of the daemon's stdout, on real pipes, sockets, terminals and files."""

import contextlib
import os
import pty
import select
import signal
import socket
import subprocess
import sys
import termios
from pathlib import Path
from types import SimpleNamespace

import anyio
import pytest
from msgspec.structs import replace

from cronstable.model.runs import RunKey
from cronstable.system.threads import ThreadLanes
from cronstable.testing.clock import until
from cronstable_daemon.engine.memory.request import RunRequest
from cronstable_daemon.system import blocked_writers, console, standard_stream
from cronstable_daemon.system.console import Console
from cronstable_daemon.system.standard_stream import CLOSED, STALLED, PosixStream
from tests.commands import run_command

pytestmark = [pytest.mark.integration, pytest.mark.anyio]


@pytest.fixture
def wchan():
    """Skip the test on a kernel that does not name the function in which a process sleeps."""
    if (
        subprocess.check_output(["sh", "-c", "for i in 1 2 3 4 5 6 7 8; do cat /proc/$$/wchan; done"]).strip(b"0")
        == b""
    ):
        pytest.skip("this kernel has no wchan")


class Link:
    """A stream and its reader's end."""

    def __init__(self, kind):
        self.kind = kind
        if kind == "socket":
            self.reading, self.writing = (end.detach() for end in socket.socketpair())
        else:
            self.reading, self.writing = os.pipe() if kind == "pipe" else pty.openpty()
        self.console = Console(self.writing)
        self.stream = PosixStream("stdout", self.console, ThreadLanes())

    def stall(self):
        if self.kind == "terminal":
            termios.tcflow(self.writing, termios.TCOOFF)  # like Ctrl-S
            return
        os.set_blocking(self.writing, False)
        with contextlib.suppress(BlockingIOError):
            while True:
                os.write(self.writing, b"x" * 4096)
        os.set_blocking(self.writing, True)

    def resume(self):
        if self.kind == "terminal":
            termios.tcflow(self.writing, termios.TCOON)
        poll = select.poll()
        poll.register(self.reading, select.POLLIN)
        while poll.poll(0):
            os.read(self.reading, 1 << 20)

    def close_reader(self):
        if self.reading is not None:
            os.close(self.reading)
            self.reading = None


@pytest.fixture(params=["pipe", "socket", "terminal"])
def link(request):
    yield (found := Link(request.param))
    found.close_reader()
    found.console.close(60)
    os.close(found.writing)


@pytest.fixture
def short_stalls(monkeypatch):
    monkeypatch.setattr(standard_stream, "STALL_TIMEOUT", 0.01)


def start(command, **streams):
    return subprocess.Popen(command, start_new_session=True, **streams)


async def check(stream):
    return await stream.check(has_runs=False), stream.may_inherit()


@pytest.mark.usefixtures("short_stalls")
async def test_a_stall_its_end_and_a_closed_reader_are_found_without_a_write(link):
    assert await check(link.stream) == (None, True)
    link.stall()
    assert await check(link.stream) == (STALLED, False)
    link.resume()
    assert await check(link.stream) == (None, True)
    link.close_reader()
    await anyio.lowlevel.checkpoint()
    assert not link.stream.may_inherit()
    assert await check(link.stream) == (CLOSED, False)


async def test_a_stream_that_is_full_for_a_moment_is_not_stalled(link, monkeypatch):
    async def resume():
        await anyio.wait_all_tasks_blocked()
        link.resume()

    monkeypatch.setattr(standard_stream, "STALL_TIMEOUT", 600)
    link.stall()
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(resume)
        assert await check(link.stream) == (None, True)


@pytest.mark.usefixtures("wchan")
async def test_a_process_that_hangs_is_told_from_one_that_is_quiet(link):
    link.stall()
    commands = (["sleep", "600"], ["head", "-c", "100000", "/dev/zero"], ["sh", "-c", "setsid seq 100000; :"])
    children = [start(command, stdout=link.writing) for command in commands]
    quiet, *writers = (child.pid for child in children)
    try:
        with anyio.fail_after(60):
            # A process that is still loading its program may wait for the disk, which looks like a hung file.
            while (await link.stream.find_blocked_sessions() or set()) & {quiet, *writers} != {*writers}:
                await anyio.lowlevel.checkpoint()
    finally:
        link.close_reader()
        for child in children:
            os.killpg(child.pid, signal.SIGKILL)
            child.wait()


@pytest.mark.usefixtures("wchan", "short_stalls")
@pytest.mark.parametrize("link", ["pipe"], indirect=True)
@pytest.mark.parametrize(("is_read", "fault"), [(True, None), (False, STALLED)])
async def test_a_slow_reader_is_no_stall_although_a_writer_keeps_the_pipe_full(link, monkeypatch, is_read, fault):
    async def wait_until_blocked():
        wait = Path(f"/proc/{child.pid}/wchan")
        await until(lambda: "pipe_w" in wait.read_text() and blocked_writers.count_wakeups(link.writing), within=60)

    async def lose_the_race(timeout):
        if is_read:
            os.read(link.reading, 4096)
        await wait_until_blocked()
        return False

    link.stall()
    monkeypatch.setattr(link.stream, "_wait_writable", lose_the_race)
    monkeypatch.setattr(standard_stream, "SEARCH_TIMEOUT", 60)
    child = start(["yes"], stdout=link.writing)
    try:
        await wait_until_blocked()
        assert await link.stream.check(has_runs=True) == fault
    finally:
        child.kill()
        child.wait()


@pytest.mark.parametrize("fault", ["stall", "close_reader"])
async def test_a_command_that_starts_after_the_fault_finishes(link, fault, tools, job_of, monkeypatch):
    monkeypatch.setattr(standard_stream, "STALL_TIMEOUT", 0.01)
    getattr(link, fault)()
    await link.stream.check(has_runs=False)
    request = RunRequest(RunKey("run", "job", 60), job_of("seq 100000 && printf end"))
    with anyio.fail_after(60):
        record = await run_command(request, replace(tools, streams=[link.stream]))
    assert (record.outcome, record.stdout) == ("success", None)
    if fault == "stall" and link.kind != "terminal":
        got = b""
        while not got.endswith(b"end"):
            got += os.read(link.reading, 1 << 20)
        assert got.lstrip(b"x").split() == [b"%d" % number for number in range(1, 100_001)] + [b"end"]


async def test_a_file_is_asked_for_its_space_only_while_it_is_used(tmp_path, monkeypatch):
    with (tmp_path / "log").open("wb") as file:
        stream = PosixStream("stdout", Console(file.fileno()), ThreadLanes())
        monkeypatch.setattr(os, "fstatvfs", lambda fd: SimpleNamespace(f_blocks=9, f_bfree=0, f_bavail=0))
        assert await check(stream) == (None, True)
        for _ in range(3):
            assert await check(stream) == ("cannot be written: No space left on device", False)
        monkeypatch.setattr(os, "fstatvfs", lambda fd: SimpleNamespace(f_blocks=9, f_bfree=1, f_bavail=1))
        assert await check(stream) == (None, True)


async def test_a_failed_write_is_a_fault_until_a_retry_succeeds(tmp_path, monkeypatch):
    monkeypatch.setattr(console, "RETRY_INTERVAL", 0.01)
    with os.fdopen(os.open("/dev/full", os.O_WRONLY), "wb") as full, (tmp_path / "log").open("wb") as file:
        stream = PosixStream("stdout", writer := Console(full.fileno()), ThreadLanes())
        writer.write(b"lost\n")
        await until(lambda: writer.error, within=60)
        assert await check(stream) == ("cannot be written: No space left on device", False)
        os.dup2(file.fileno(), full.fileno(), inheritable=False)
        await until(lambda: not writer.error, within=60)
        assert await check(stream) == (None, True)
        writer.close(60)
    assert (tmp_path / "log").read_text() == "cronstable: output was lost: No space left on device\n"


@pytest.mark.parametrize("redirection", ["", ">&-"])
async def test_a_job_of_a_daemon_without_a_reader_can_print(tmp_path, redirection):
    (config := tmp_path / "jobs.yaml").write_text("jobs: [{name: a, schedule: '@reboot', command: 'seq 100000'}]")
    reading, writing = os.pipe()
    os.close(reading)
    with (log := tmp_path / "log").open("wb") as errors:
        command = ["sh", "-c", f'exec "$0" -m cronstable -c "$1" {redirection}', sys.executable, config]
        daemon = start(command, stdout=writing, stderr=errors)
    os.close(writing)
    try:
        await until(lambda: "(run " in log.read_text(), within=120, what="the end of the run")
        assert "job a: success" in log.read_text()
        if not redirection:
            await until(lambda: "the daemon's stdout is closed" in log.read_text(), within=120, what="the warning")
    finally:
        daemon.kill()
        daemon.wait()
