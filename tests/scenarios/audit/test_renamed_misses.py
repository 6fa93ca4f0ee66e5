"""A missed occurrence stays to repair when its job is renamed."""

import anyio
import pytest

from tests.daemons import DUE, virtual
from tests.scenarios.audit.cluster import Cluster, deploy, expect, job, running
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


@pytest.mark.rotate("state")
@pytest.mark.parametrize("state", ["shared", "local"])
@pytest.mark.parametrize("on_missed", ["run-all", "skip"])
@pytest.mark.parametrize("names", [("bill", "charge"), ("invoice", "collect"), ("bill", "collect")], ids="-".join)
@pytest.mark.parametrize("is_given_up", [False, True])
@virtual
async def test_the_first_night_of_a_new_cluster(state, on_missed, names, is_given_up):
    async with Cluster(*make_chain(onMissed=on_missed), at=DUE - 1, election="claims", state=state).running() as fleet:
        await expect(await fleet.start("a", wait=30), 2)
        for how in ("reload", "restart"):
            node = await deploy(fleet, make_chain(*names, onMissed=on_missed), how)
            confirm, rerun = (await expect(node, 2)).commands
        await type_in(node, confirm.replace("--succeeded", "--reason needless") if is_given_up else rerun)
        await anyio.sleep(10)
        assert (await type_in(node, "audit --to-repair")).text.splitlines()[-1] == "0 to repair"
        assert tuple(start.job for start in fleet.starts) == (() if is_given_up else names)


@pytest.mark.parametrize("on_missed", ["run-all", "skip"])
@virtual
async def test_a_rename_does_not_bring_back_what_a_success_has_closed(on_missed):
    keys = {"schedule": "*/2 * * * *", "onMissed": on_missed}
    async with Cluster(*make_chain(**keys), at=DUE - 1, election="claims", state="shared").running() as fleet:
        await expect(await fleet.start("a", wait=30), 2)
        await fleet.wait_until(130)
        node = await deploy(fleet, make_chain("bill", "collect", **keys))
        await expect(node, 0)
        assert (await type_in(node, "audit")).code == 0
