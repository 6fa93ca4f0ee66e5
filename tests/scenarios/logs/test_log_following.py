"""A client that follows a log outlasts the restart of the node that serves it."""

import math

import anyio

from tests.daemons import virtual
from tests.scenarios.logs.cluster import Cluster


@virtual
async def test_a_node_that_has_just_started_does_not_end_the_log_of_another_nodes_run():
    async with Cluster("store", place=None).running() as fleet:
        fleet.print(["begun"], lasts=math.inf)
        a = await fleet.start("a", wait=1)
        run_id = await a.start()
        a.kill()
        b = await fleet.start("b", wait=1)
        assert "end" not in (await b.stream(run=run_id, unfinished="true"))[1]
        await anyio.sleep(20)
        assert (await b.stream(run=run_id, unfinished="true"))[1]["end"]["detail"]
