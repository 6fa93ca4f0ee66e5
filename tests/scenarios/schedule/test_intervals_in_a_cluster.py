"""Three whole daemons on virtual time lose their leader while an interval and an ``at`` job are due."""

from datetime import UTC, datetime

import pytest

from tests.daemons import DUE, Fleet, virtual

EVERY, AT, END = 7, 30, 120


@pytest.mark.rotate("state")
@pytest.mark.slow
@pytest.mark.parametrize("state", [None, "shared"])
@pytest.mark.parametrize("killed_at", [AT - 12.5, AT - 1.5, AT + 0.5])
@virtual
async def test_each_occurrence_starts_once_through_a_failover_and_restarts(state, killed_at):
    once = {"at": datetime.fromtimestamp(DUE + AT, UTC).isoformat()}
    jobs = [{"name": "every", "schedule": {"every": f"{EVERY}s"}}, {"name": "once", "schedule": once}]
    keys = {"command": "true", "onMissed": "run-all"}
    async with Fleet(*({**job, **keys} for job in jobs), election="claims", state=state).running() as fleet:
        nodes = [await fleet.start(name) for name in "abc"]
        await fleet.wait_until(killed_at)
        (leader,) = (node for node in nodes if node.leads)
        leader.kill()
        await fleet.wait_until(60)
        await fleet.start(leader.name)
        await fleet.wait_until(80)
        for node in [node for node in fleet.nodes if node.is_running]:
            await node.stop()
        await fleet.wait_until(95)
        for name in "abc":
            await fleet.start(name)
        await fleet.wait_until(END + 0.5)
    times = {job["name"]: sorted(run.at for run in fleet.starts if run.job == job["name"]) for job in jobs}
    assert times["once"] == [DUE + AT]
    assert [t for t in times["every"] if t >= DUE] == [t for t in range(DUE, DUE + END + 1) if t % EVERY == 0]
    assert len({run.node for run in fleet.starts}) > 1
