"""Ending a run ends the steps that have left its process group, and nothing else."""

import os
import uuid
from contextlib import asynccontextmanager, suppress

import anyio
import psutil
import pytest

from cronstable.model.end_cause import CANCELLED
from cronstable.model.runs import Outcome, RunKey
from cronstable.process.plugin_processes import HostProcesses
from cronstable.process.process_scan import ProcSource, PsutilSource
from cronstable.process.process_tree import kill, wait_until_gone
from cronstable.process.spawn import SpawnSpec
from cronstable.testing.clock import until
from cronstable_daemon.engine.memory.request import RunRequest, build_variables
from cronstable_daemon.system.process_table import ProcTable
from tests.commands import run_command

pytestmark = [pytest.mark.anyio, pytest.mark.integration]

STAY = "; sleep 600"


class Step:
    """A script that notes its pid and sleeps."""

    def __init__(self, path, prelude=""):
        self._note = path.with_suffix(".pid")
        path.write_text(f"{prelude}\necho $$ >{path}.new; mv {path}.new {self._note}; exec sleep 600\n")
        self.command, self.process = f"/bin/sh {path}", None

    async def wait_started(self):
        await until(self._note.exists, within=60)
        self.process = psutil.Process(int(self._note.read_text()))

    @property
    def is_running(self):
        with suppress(psutil.NoSuchProcess):
            return self.process.is_running() and self.process.status() != psutil.STATUS_ZOMBIE
        return False


@pytest.fixture
def make_step(tmp_path):
    steps = []

    def make(prelude=""):
        steps.append(Step(tmp_path / f"step{len(steps)}", prelude))
        return steps[-1]

    yield make
    for step in steps:
        if step.process is not None and step.is_running:
            step.process.kill()


def make_request(job):
    key = RunKey(uuid.uuid4().hex, job.name, 60)
    return RunRequest(key, job, variables=build_variables(job, key, "node", None, None))


@asynccontextmanager
async def cancelled_afterwards(request, tools, grace=None):
    async def run():
        assert (await run_command(request, tools)).outcome is Outcome.CANCELLED

    with anyio.fail_after(90):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(run)
            yield
            request.cancellation.request(CANCELLED, grace=grace)


@pytest.mark.parametrize(("prelude", "grace"), [("", None), ("trap '' TERM", 0.1), ("trap '' TERM", 0.0)])
@pytest.mark.parametrize(
    "command",
    [
        "timeout 600 STEP; :",
        "setsid -w STEP; :",
        "bash -c 'set -m; STEP & wait'",
        "env -i setsid STEP >/dev/null 2>&1 & wait",
        "(env -i timeout 600 STEP >/dev/null 2>&1 &)" + STAY,
        "setsid -f STEP >/dev/null 2>&1" + STAY,
        "env -i setsid -f STEP" + STAY,
    ],
)
async def test_a_step_is_gone_when_its_run_has_ended(tools, job_of, make_step, command, prelude, grace):
    step = make_step(prelude)
    job = job_of(command.replace("STEP", step.command), capture_stderr=True, kill_timeout=600)
    async with cancelled_afterwards(make_request(job), tools, grace):
        await step.wait_started()
    assert not step.is_running


async def test_a_step_that_starts_after_sigterm_is_waited_for_and_killed(tools, job_of, make_step):
    first, late = make_step(), make_step()
    job = job_of(f"trap 'setsid -f {late.command}; exit' TERM; {first.command} & wait", kill_timeout=600)
    request = make_request(job)
    async with cancelled_afterwards(request, tools, 0.0):
        await first.wait_started()
        request.cancellation.request(CANCELLED)
        await late.wait_started()
    assert not late.is_running


async def test_other_runs_their_leftovers_and_reporters_are_left_alone(tools, job_of, make_step):
    left, other, own, reporter = (make_step() for _ in range(4))
    requests = [make_request(job_of(f"setsid -f {step.command}{STAY}")) for step in (other, own)]
    await run_command(make_request(job_of(f"setsid -f {left.command}")), tools)
    async with cancelled_afterwards(requests[0], tools):
        async with cancelled_afterwards(requests[1], tools):
            await own.wait_started()
            processes = HostProcesses(tools.spawner, tools.clock, tools.threads, os.environ)
            env = {"CRONSTABLE_RUN_ID": requests[1].key.run_id}
            await processes.run(["setsid", "-f", *reporter.command.split()], env=env, timeout=60)
            for step in (left, other, reporter):
                await step.wait_started()
        assert [step.is_running for step in (left, other, own, reporter)] == [True, True, False, True]


@pytest.mark.parametrize(
    ("source", "command"), [(PsutilSource(), "setsid -f STEP" + STAY), (ProcSource("/nowhere"), "exec STEP")]
)
async def test_a_run_ends_without_proc(tools, scanner, job_of, make_step, source, command):
    scanner.source, step = source, make_step()
    async with cancelled_afterwards(make_request(job_of(command.replace("STEP", step.command))), tools):
        await step.wait_started()
    assert not step.is_running


async def test_a_run_that_ends_by_itself_causes_no_scan(run, scanner):
    scanner.scan = lambda: pytest.fail("a scan")
    assert (await run("true", execution_timeout=600)).outcome is Outcome.SUCCESS


async def test_the_steps_of_an_adopted_run_are_ended(tools, scanner, job_of, make_step):
    detached, nested, table = make_step(), make_step(), ProcTable(scanner)
    request = make_request(job_of("true"))
    argv = ("sh", "-c", f"setsid -f {detached.command}; timeout 600 {nested.command}; :")
    first = tools.spawner.spawn(SpawnSpec(argv, os.environ | request.variables))
    try:
        await detached.wait_started()
        await nested.wait_started()
        tree = table.open_tree((first.pid, table.identify(first.pid)), request.key.run_id)
        with anyio.fail_after(60):
            await kill(tree)
            await wait_until_gone(tree, tools.clock, is_killed=True)
    finally:
        await kill(first.open_tree(None))
        first.release()
    assert (detached.is_running, nested.is_running) == (False, False)
