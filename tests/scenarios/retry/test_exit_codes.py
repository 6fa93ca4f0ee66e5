"""``successExitCodes`` and ``onFailure.retry.exceptExitCodes``, for a nightly job."""

import pytest

from cronstable.engine.retry.rules.decisions import plan_retry
from cronstable.model.policies import read_retry_policy
from tests.daemons import virtual
from tests.scenarios.retry.world import ALONE, ELECTED, FENCED, World, reported_job


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("setup", [ALONE, ELECTED, FENCED], ids=["alone", "elected", "fenced"])
@pytest.mark.parametrize(
    ("codes", "outcome"),
    [([24], "success"), ([23, 24], "success"), ([1, 0], "success"), ([2], "failure"), ([1, 2], "failure")],
)
@virtual
async def test_the_exit_code_decides_on_the_result_and_the_retry(setup, codes, outcome):
    class Exiting(World):
        def script(self, process):
            process.exit_code = codes[process.attempt]

    job = reported_job(retries=3, successExitCodes=[24])
    job["onFailure"]["retry"]["exceptExitCodes"] = [2]
    async with Exiting(job, **setup).running() as world:
        (node,) = await world.start_until(90)
        rows = node.get_rows()
        node.kill()
        await world.start_until(400)
    assert [row.exit_code for row in rows] == codes
    assert (len(world.starts), rows[-1].outcome.value) == (len(codes), outcome)
    assert world.given_up == ([len(codes) - 1] if outcome == "failure" else [])
    # A leader that finds only a row decides in the same way.
    offers = [plan_retry(row, "", read_retry_policy(job), "b") for row in rows]
    assert [offer is not None for offer in offers] == [code in (1, 23) for code in codes]
