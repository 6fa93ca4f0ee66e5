"""A manual start that is queued on a node when that node stops."""

import anyio
import pytest

from cronstable.api import StartRun
from tests.daemons import virtual
from tests.setups import Etcd, Guide, Split

JOB = {"name": "job", "command": "true", "schedule": "@manual", "concurrencyPolicy": "Queue"}
everywhere = pytest.mark.parametrize(
    "setup", [Etcd, *(pytest.param(each, marks=pytest.mark.release) for each in (Guide, Split))]
)


async def deliver_around_a_stop(fleet, command):
    """Queue the command on the leader, stop that node, and repeat the command on the next. Return both answers."""
    await fleet.start_all()
    node = await fleet.wait_for_leader()
    await node.do(StartRun("job"))
    first = await node.do(command)
    await anyio.sleep(1)
    await node.stop()
    return first, await (await fleet.wait_for_leader()).do(command)


@everywhere
@virtual
async def test_the_start_of_a_balancer_takes_its_turn(setup):
    async with setup(JOB, lasts=20).running() as fleet:
        first, again = await deliver_around_a_stop(fleet, StartRun("job", "key", outlasts_stop=True))
        rows = [row for node in fleet.nodes if not node.is_running for row in node.get_rows()]
        assert [row.outcome for row in rows] == ["success", "success"]
        assert rows[1].started_at >= rows[0].finished_at
        assert (again.duplicate, again.detail, rows[1].key.run_id) == (True, first.detail, first.detail)


@everywhere
@pytest.mark.parametrize(("outlasts_stop", "grace"), [(False, None), (True, 5)])
@virtual
async def test_a_dropped_start_is_named_in_its_row(setup, outlasts_stop, grace):
    async with setup(JOB, lasts=20).running() as fleet:
        fleet.shutdown_grace = grace
        first, _ = await deliver_around_a_stop(fleet, StartRun("job", "key", outlasts_stop=outlasts_stop))
        (detail,) = {row.skip_detail for node in fleet.nodes for row in node.get_rows() if row.skip_reason}
        assert f"run {first.detail} by " in detail
        assert len(fleet.starts) == 1
