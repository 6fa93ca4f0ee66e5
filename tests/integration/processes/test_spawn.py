"""The spawner with real processes: output after exit, release, and signal state."""

import os
import signal
import subprocess
from unittest.mock import Mock

import anyio
import pytest

from cronstable.process.spawn import MAX_DRAIN_BYTES, READ_BYTES, PosixProcess, PosixSpawner, SpawnFailed, SpawnSpec
from cronstable.process.user import ProcessUser
from cronstable.testing.clock import until

pytestmark = pytest.mark.anyio

ENV = {"PATH": os.environ["PATH"]}


@pytest.mark.parametrize(
    "options",
    [
        pytest.param({}, id="direct"),
        pytest.param(
            {"identity": ProcessUser(65534, 65534, (65534,))},
            id="exec helper",
            marks=pytest.mark.skipif(os.geteuid() != 0, reason="needs root to switch users"),
        ),
    ],
)
async def test_child_starts_with_default_signals_and_an_empty_mask(spawner, options, both_ways):
    # No shell, because a shell may reset the mask itself.
    argv = ("/bin/grep", "-E", "^Sig(Blk|Ign)", "/proc/self/status")
    handlers = {
        signum: signal.signal(signum, signal.SIG_IGN) for signum in (signal.SIGQUIT, signal.SIGHUP, signal.SIGRTMIN + 1)
    }
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR1})
    try:
        process = spawner.spawn(SpawnSpec(argv, ENV, capture_stdout=True, **options))
        assert all(signal.getsignal(signum) is signal.SIG_IGN for signum in handlers)
        assert signal.SIGUSR1 in signal.pthread_sigmask(signal.SIG_BLOCK, ())
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        for signum, handler in handlers.items():
            signal.signal(signum, handler)
    with anyio.fail_after(10):
        await process.wait()
        _, blocked, _, ignored = (await process.read("stdout")).split()
    process.release()
    assert int(blocked, 16) == 0
    assert [signum for signum in signal.valid_signals() if int(ignored, 16) >> (signum - 1) & 1] == []


async def read_output(spawner, argv, env, cwd):
    process = spawner.spawn(SpawnSpec(argv, env, str(cwd), capture_stdout=True))
    with anyio.fail_after(10):
        assert await process.wait() == 0
        output = await process.read("stdout")
    process.release()
    return output


@pytest.fixture
def folder(tmp_path):
    """A folder with the program ``bin/show``, and with files that cannot be executed."""
    script = '#!/bin/sh\nsleep 0.05; echo "$PWD|$1|$2|$WORD"\n'
    for name, text, mode in [("bin/show", script, 0o700), ("text/show", script, 0o600), ("bare", "true", 0o700)]:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(mode)
    return tmp_path


@pytest.mark.parametrize("program", ["show", "bin/show"])
async def test_a_job_with_a_directory_and_a_path_of_its_own_needs_no_fallback(spawner, folder, monkeypatch, program):
    monkeypatch.setattr(subprocess, "Popen", Mock(side_effect=AssertionError("Popen")))
    monkeypatch.setattr(PosixProcess, "_poll", poll := Mock())
    env = {"PATH": f"/nowhere:bin:{ENV['PATH']}", "WORD": "a=\udcff"}
    output = await read_output(spawner, (program, "", "é"), env, folder)
    assert output == f"{folder}||é|a=".encode() + b"\xff\n"
    poll.assert_not_called()


async def test_the_search_passes_a_file_that_is_no_program(spawner, folder, both_ways):
    output = await read_output(spawner, ("show",), {"PATH": f"text:bin:{ENV['PATH']}"}, folder)
    assert output == f"{folder}|||\n".encode()


@pytest.mark.parametrize(
    ("argv", "env", "cwd", "message"),
    [
        (("/bin/true",), {}, "gone", "cannot enter the working directory '.*/gone': No such file"),
        (("./gone",), {}, "", "cannot start './gone': No such file"),
        (("show",), {"PATH": "text:/nowhere"}, "", "cannot start 'show': Permission denied"),
        (("./bare",), {}, "", "cannot start './bare': Exec format error"),
        (("/bin/echo", "a\0b"), {}, "", "embedded null byte"),
        (("/bin/true",), {"A": "a\0B=b"}, "", "embedded null byte"),
        (("/bin/true",), {"A=B": "c"}, "", "illegal environment variable name"),
    ],
)
async def test_a_failed_start_names_its_cause(spawner, folder, both_ways, argv, env, cwd, message):
    with pytest.raises(SpawnFailed, match=message):
        spawner.spawn(SpawnSpec(argv, env, str(folder / cwd)))


async def test_the_exec_helper_gets_the_library_path_of_the_daemon_and_not_of_the_job(spawner, monkeypatch, tmp_path):
    python = tmp_path / "python"
    python.write_text('#!/bin/sh\necho "$LD_LIBRARY_PATH"\n')
    python.chmod(0o700)
    monkeypatch.setattr("sys.executable", str(python))
    monkeypatch.setenv("LD_LIBRARY_PATH", "/daemon")
    user = ProcessUser(65534, 65534, (65534,))
    process = spawner.spawn(SpawnSpec(("true",), {"LD_LIBRARY_PATH": "/job"}, capture_stdout=True, identity=user))
    with anyio.fail_after(10):
        await process.wait()
        assert await process.read("stdout") == b"/daemon\n"
    process.release()


async def test_buffered_output_is_read_after_end_output(spawner: PosixSpawner) -> None:
    process = spawner.spawn(SpawnSpec(("sh", "-c", "sleep 600 & echo there"), ENV, capture_stdout=True))
    with anyio.fail_after(10):
        await process.wait()
        process.end_output()
        assert await process.read("stdout") == b"there\n"
        assert await process.read("stdout") == b""
    process.open_tree(None).send(signal.SIGKILL)
    process.release()


async def test_endless_writer_is_cut_off_after_end_output(
    spawner: PosixSpawner, monkeypatch: pytest.MonkeyPatch
) -> None:
    process = spawner.spawn(SpawnSpec(("true",), ENV, capture_stdout=True))
    with anyio.fail_after(10):
        await process.wait()
        process.end_output()
        monkeypatch.setattr(os, "read", lambda fd, size: b"x" * size)
        chunks = 0
        while chunks < 100 and await process.read("stdout"):
            chunks += 1
    process.release()
    assert chunks * READ_BYTES == MAX_DRAIN_BYTES


async def test_process_released_while_running_is_reaped_later(spawner: PosixSpawner) -> None:
    process = spawner.spawn(SpawnSpec(("sleep", "600"), ENV, capture_stdout=True))
    process.release()
    process.release()
    assert process.pid in spawner.get_owned_pids()
    with pytest.raises(RuntimeError, match="may have been reused"):
        process.open_tree(None)
    os.kill(process.pid, signal.SIGKILL)
    await until(lambda: not spawner.get_owned_pids(), within=10)


async def test_a_reader_is_woken_when_the_output_is_ended(spawner: PosixSpawner) -> None:
    process = spawner.spawn(SpawnSpec(("sleep", "600"), ENV, capture_stdout=True))
    chunks: list[bytes] = []

    async def read() -> None:
        chunks.append(await process.read("stdout"))

    with anyio.fail_after(10):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(read)
            await anyio.wait_all_tasks_blocked()
            process.end_output()
    assert chunks == [b""]
    process.open_tree(None).send(signal.SIGKILL)
    with anyio.fail_after(10):
        assert await process.wait() == -signal.SIGKILL
    process.release()
