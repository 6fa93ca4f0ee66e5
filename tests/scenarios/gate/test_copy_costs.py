"""Each change of a pause rewrites the node's copy, and repeats no work for each of the other jobs."""

from unittest.mock import patch

import anyio

from cronstable_daemon.engine.gate.rules import pause_copy
from tests.daemons import Fleet, virtual
from tests.terminal import type_in


@virtual
async def test_a_change_beside_a_pattern_costs_the_same_however_many_jobs_it_matches():
    jobs = [{"name": f"j{n}", "command": f"run {n}", "schedule": "0 3 * * *"} for n in range(150)]
    async with Fleet(*jobs, state="shared").running() as fleet:
        node = await fleet.start(wait=5)
        await type_in(node, "pause j*")
        await anyio.sleep(1)
        with (
            patch.object(pause_copy, "describe_work", wraps=pause_copy.describe_work) as hashed,
            patch.object(pause_copy, "_drop_names", wraps=pause_copy._drop_names) as copied,
        ):
            await type_in(node, "resume j7")
            await anyio.sleep(1)
        assert (hashed.call_count, 0 < copied.call_count < 10) == (0, True)
        await node.stop()
        successor = await fleet.start(wait=0)
        successor.state_down = True
        await anyio.sleep(30)
        assert {each["name"] for each in jobs} - set(successor.snapshot().paused) == {"j7"}
