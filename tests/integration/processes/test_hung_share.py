"""Real processes and threads whose files hang."""

import os
import signal
from functools import partial

import anyio
import psutil
import pytest

from cronstable.model.end_cause import CANCELLED
from cronstable.model.runs import Outcome, RunKey
from cronstable.process.plugin_processes import HostProcesses
from cronstable.process.spawn import SpawnSpec
from cronstable.testing.clock import until
from cronstable_daemon.builtin.resources.memory_use import ProcessTracker, exceeds
from cronstable_daemon.builtin.resources.observer import sample_tree
from cronstable_daemon.engine.memory.request import RunRequest
from tests.commands import run_command
from tests.shares import Share

pytestmark = pytest.mark.anyio


@pytest.fixture
def share(tmp_path, monkeypatch):
    return Share(tmp_path, monkeypatch)


@pytest.mark.parametrize("way", ["program", "PATH", "link", "interpreter"])
async def test_a_hung_start_names_its_path_holds_nothing_and_goes_on_later(share, spawner, tmp_path, way):
    program = share.write("tool", "#!/bin/sh\nexit 7\n")
    (tmp_path / "link").symlink_to(program)
    (tmp_path / "interpreter").write_text(f"#!{tmp_path}/link\n")
    (tmp_path / "interpreter").chmod(0o755)
    name = {"program": program, "PATH": "tool"}.get(way, str(tmp_path / way))
    with share.hanging():
        process = spawner.spawn(SpawnSpec((name,), {"PATH": f"/bin:{share.path}"}))
        await until(share.count_awaited, within=30)
        assert repr(program) in process.describe_wait()
        assert psutil.Process(process.pid).num_fds() == 5, "the standard streams, the plan and the status"
    await process.wait_started()
    assert (await process.wait(), process.describe_wait()) == (7, None)
    process.release()


async def test_hung_runs_delay_no_other_and_leave_nothing_when_cancelled(share, tools, job_of, run, tmp_path):
    jobs = [job_of("true", env_file=share.write(f"env{n}", "A=1")) for n in range(20)]
    jobs.append(job_of("true", secret_files=(("A", share.write("secret", "word")),)))
    jobs.append(job_of("true", shell=share.write("sh", "#!/bin/sh\n")))
    requests, outcomes = [RunRequest(RunKey(f"run{n}", "job", 60), job) for n, job in enumerate(jobs)], []
    (tmp_path / "env").write_text("CODE=3")

    async def follow(request):
        outcomes.append((await run_command(request, tools)).outcome)

    with share.hanging():
        async with anyio.create_task_group() as tasks:
            for request in requests:
                tasks.start_soon(follow, request)
            await until(lambda: share.count_awaited() == len(jobs), within=30)
            assert (await run("exit $CODE", env_file=str(tmp_path / "env"), working_directory="/")).exit_code == 3
            for request in requests:
                request.cancellation.request(CANCELLED)
        await until(lambda: not tools.spawner.get_owned_pids(), within=30)
    assert outcomes == [Outcome.CANCELLED] * len(jobs)


async def test_a_command_on_a_share_starts_like_any_other(share, run):
    options = {"working_directory": str(share.path), "capture_stdout": True}
    assert (await run("pwd; ls /proc/$$/fd", **options)).stdout == f"{share.path}\n0\n1\n2\n"
    missing = await run(("./missing",), **options)
    assert missing.exit_code == 127
    assert "'./missing': No such file" in missing.fail_reason


async def test_a_reporters_program_that_hangs_or_is_missing_is_an_error(share, tools):
    run = partial(HostProcesses(tools.spawner, tools.clock, tools.threads, {}).run, [str(share.path / "tool")])
    with pytest.raises(OSError, match="No such file"):
        await run(timeout=30)
    share.write("tool", "#!/bin/sh\n")
    with share.hanging():
        with pytest.raises(OSError, match=r"no answer within 0\.1 s from"):
            await run(timeout=0.1)
        await until(lambda: not tools.spawner.get_owned_pids(), within=30)


async def test_measuring_a_run_does_not_read_the_stat_of_another(spawner, monkeypatch):
    own, other = (spawner.spawn(SpawnSpec(("/bin/sh", "-c", "sleep 600; true"), os.environ)) for _ in range(2))
    try:
        await until(lambda: all(psutil.Process(each.pid).children() for each in (own, other)), within=30)
        (child,), opened, real_open = psutil.Process(other.pid).children(), [], open
        with monkeypatch.context() as patch:
            patch.setattr("builtins.open", lambda path, *a, **k: opened.append(path) or real_open(path, *a, **k))
            assert sample_tree(own.pid).rss
            assert exceeds(ProcessTracker().find({own.pid: "run"})["run"], 1)
        assert f"/proc/{own.pid}/stat" in opened
        assert f"/proc/{child.pid}/stat" not in opened
    finally:
        for process in (own, other):
            process.open_tree(None).send(signal.SIGKILL)
            await process.wait()
            process.release()


async def test_secret_files_that_hang_do_not_keep_another_run_from_being_masked(share, tools, job_of, run, tmp_path):
    jobs = [job_of("true", env_file=share.write(f"env{n}", "A=1")) for n in range(3)]
    (tmp_path / "env").write_text("A=shown")
    async with anyio.create_task_group() as tasks:
        with share.hanging():
            for job in jobs:
                tasks.start_soon(tools.secrets.open(RunRequest(RunKey("run", "job", 60), job)).refresh)
            await until(lambda: share.count_awaited() == len(jobs), within=30)
            assert (await run("echo $A", env_file=str(tmp_path / "env"), capture_stdout=True)).stdout == "shown\n"
