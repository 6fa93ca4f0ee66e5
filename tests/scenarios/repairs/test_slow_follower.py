"""Tests that the leader answers a follower in time, whenever it reads the request."""

import anyio

from cronstable.api import Done, RerunOccurrence
from cronstable.leadership import LeaseTiming
from cronstable_daemon.features.repairs.rerun_commands import RerunCommands
from tests.daemons import DUE, virtual
from tests.scenarios.flows import CLUSTER, Site, job


@virtual
async def test_a_rerun_is_confirmed_after_any_pause_since_its_plan(monkeypatch):
    add, pauses = RerunCommands._add, [step / 4 for step in range(1, 21)]

    async def add_later(*arguments):
        await anyio.sleep(pauses.pop())
        return await add(*arguments)

    monkeypatch.setattr(RerunCommands, "_add", add_later)
    async with Site(job("invoice", "0 8 * * *"), **CLUSTER).running() as site:
        site.timing = LeaseTiming.for_ttl(15)
        _, follower = await site.start_all()
        await site.wait_until(30)
        while pauses:
            outcome = await follower.do(RerunOccurrence("invoice", DUE, force=True))
            assert isinstance(outcome, Done), (len(pauses), outcome)
            await anyio.sleep(15)
