"""The successes of a long repair are judged together, and no view shows an old number."""

import anyio

from cronstable_builtin.audit import undone
from tests.daemons import virtual
from tests.scenarios.audit.cluster import job, running, with_stores
from tests.terminal import type_in


def count_listed(node):
    return sum(each.count for each in node.snapshot().undone["charge"][None])


@with_stores
@virtual
async def test_successes_are_judged_for_a_reader_or_after_a_while(setup, monkeypatch):
    monkeypatch.setattr(undone, "LONG_LIST", 2)
    charge = job("charge", "0-4 0 8 * * * *", onMissed="run-all")
    async with running(setup, charge, failures={("charge", 0)}) as (fleet, node):
        await fleet.wait_until(20)
        assert (await type_in(node, "rerun charge --wait --scheduled-at 2027-01-15T08:00:00Z")).code == 0
        await anyio.sleep(1)
        assert count_listed(fleet.nodes[0]) == 5
        assert "\n4 to repair" in (await type_in(node, "status")).text
        await type_in(node, "rerun charge --scheduled-at 2027-01-15T08:00:02Z")
        await anyio.sleep(undone.MAX_POSTPONEMENT + 3)
        assert count_listed(fleet.nodes[0]) == 3
