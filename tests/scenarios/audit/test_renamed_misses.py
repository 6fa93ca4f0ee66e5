"""A missed occurrence stays to repair when its job is renamed."""

import anyio
import pytest

from tests.daemons import virtual
from tests.scenarios.audit.cluster import deploy, expect, job, running
from tests.terminal import type_in

NIGHTLY = "0 8 * * *"


def make_chain(parent="invoice", child="charge", schedule=NIGHTLY, **keys):
    return job(parent, schedule, command="make-invoices", **keys), job(child, after=[parent], command="charge-cards")


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", ["alone", "shared store"])
@pytest.mark.parametrize("how", ["reload", "restart"])
@pytest.mark.parametrize("ending", ["the repair", "dismiss bill --reason needless", "run bill"])
@virtual
async def test_a_night_that_an_outage_has_cost(setup, how, ending):
    async with running(setup, job("invoice", NIGHTLY)) as (fleet, _):
        await fleet.wait_until(-10)
        for node in fleet.nodes:
            await node.stop()
        await fleet.wait_until(3600)
        await expect(await fleet.start("a", wait=30), 1)
        node = await deploy(fleet, [job("bill", NIGHTLY)], how)
        (repair,) = (await expect(node, 1)).commands
        assert "missed" in (await type_in(node, "status")).text
        assert (await type_in(node, repair if ending == "the repair" else ending)).code == 0
        await anyio.sleep(10)
        await expect(node, 0)
        assert [start.job for start in fleet.starts] == ([] if "dismiss" in ending else ["bill"])
