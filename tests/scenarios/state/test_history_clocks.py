"""History rows that a wrong clock has dated do no lasting harm."""

import anyio
import pytest

from cronstable.api import Outcome, StartRun
from cronstable.testing.clock import VirtualClock
from tests.daemons import DUE, REPORT, Fleet, virtual

HOUR, YEAR = 3600, 365 * 86_400
JOB = {"name": "job", "command": "true", "schedule": "0 0 31 2 *"}
ERRORS = pytest.mark.parametrize("error", [30, HOUR, YEAR, -HOUR, -YEAR])


async def run_job(node, *, fails):
    node.fleet.failing = {"job"} if fails else set()
    await node.do(StartRun("job"))
    await anyio.sleep(6)
    return node.fleet.starts[-1].run_id


async def list_last_runs(node):
    """Return the ID of the last run in each place that shows one."""
    snapshot = node.snapshot()
    shared = snapshot.cluster_runs.get_job(snapshot.jobs["job"], None)
    rows = (snapshot.last_runs["job"].run, node.get_rows()[-1], (await node.read_rows())[0], shared.last.run)
    return {row.key.run_id for row in rows}


@ERRORS
@virtual
async def test_the_run_after_a_step_of_the_clock_is_the_last_one(error):
    async with Fleet(JOB, state="shared").running() as fleet:
        clock = VirtualClock.of_loop(wall=fleet.at)
        node = await fleet.start(clock=clock)
        await run_job(node, fails=False)
        clock.step_wall(error)
        wrong = await run_job(node, fails=True)
        assert await list_last_runs(node) == {wrong}
        clock.step_wall(-error)
        await node.stop()
        node = await fleet.start(wait=1)
        assert await list_last_runs(node) == {wrong}
        assert node.snapshot().last_runs["job"].failing

        right = await run_job(node, fails=False)
        assert await list_last_runs(node) == {right}
        await node.stop()
        for wait in (0, 2 * HOUR):
            await anyio.sleep(wait)
            other = await fleet.start("b", wait=1)
            assert await list_last_runs(other) == {right}
            assert [row.outcome.value for row in other.get_rows()] == ["success", "failure", "success"]
            assert other.snapshot().cluster_runs.get_job(other.snapshot().jobs["job"], None).streak == 0
            await other.stop()


@pytest.mark.parametrize("error", [HOUR, YEAR])
@virtual
async def test_only_if_last_succeeded_follows_a_success_on_another_node(error):
    job = {**JOB, "schedule": "*/2 * * * *", "onlyIfLastSucceeded": True}
    async with Fleet(job, state="shared", at=DUE + 5).running() as fleet:
        fast = await fleet.start("a", clock=VirtualClock.of_loop(wall=fleet.at + error))
        await run_job(fast, fails=True)
        await fast.stop()
        node = await fleet.start("b")
        await fleet.wait_until(130)
        assert node.get_rows()[-1].skip_reason == "last-not-succeeded"
        await run_job(node, fails=False)
        await node.stop()
        await fleet.start("c")
        await fleet.wait_until(250)
        assert fleet.starts[-1].at == DUE + 240


@virtual
async def test_twenty_rows_from_the_future_do_not_hide_a_new_run():
    async with Fleet(JOB, state="shared").running() as fleet:
        clock = VirtualClock.of_loop(wall=fleet.at + YEAR)
        node = await fleet.start(clock=clock)
        for _ in range(22):
            await run_job(node, fails=True)
        clock.step_wall(-YEAR)
        right = await run_job(node, fails=False)
        assert await list_last_runs(node) == {right}
        assert await list_last_runs(await fleet.start("b", wait=1)) == {right}


@virtual
async def test_a_row_that_is_stored_late_does_not_become_the_last_run():
    async with Fleet(JOB, state="shared").running() as fleet:
        for run_id, outcome, age in (("new", "success", 10), ("old", "failure", HOUR)):
            fleet.add_record("runs/job", {"runId": run_id, "outcome": outcome, "finishedAt": fleet.at - age})
        assert await list_last_runs(await fleet.start(wait=1)) == {"new"}


@pytest.mark.parametrize("restart", [False, True])
@virtual
async def test_a_success_from_the_future_does_not_silence_the_sla(restart):
    job = {**JOB, "onlyIfLastSucceeded": True, "sla": {"maxTimeSinceSuccessSeconds": 100}, "onLate": REPORT}
    async with Fleet(job, state="shared").running() as fleet:
        clock = VirtualClock.of_loop(wall=fleet.at + YEAR)
        node = await fleet.start(clock=clock)
        await run_job(node, fails=False)
        clock.step_wall(-YEAR)
        if restart:
            await node.stop()
            node = await fleet.start()
        await anyio.sleep(250)
        assert node.get_rows()[-1].outcome is Outcome.SUCCESS
        assert [message.facts.check for message in fleet.messages] == ["maxTimeSinceSuccess"]
