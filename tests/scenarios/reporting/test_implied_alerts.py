"""The messages that a job gets without a key for them are never about the time before an upgrade."""

import pytest

from cronstable.model.runs import Outcome
from tests.daemons import DUE, REPORT, virtual
from tests.scenarios.crontabs import PURGE, Crontabs
from tests.setups import Guide, OneMachine


@pytest.mark.parametrize("setup", [OneMachine, Guide])
@virtual
async def test_a_breach_that_nobody_was_told_of_stays_untold(setup):
    job = {"name": "a", "command": "true", "schedule": "0 0 1 1 *", "alert": REPORT}
    job["sla"] = {"maxTimeSinceSuccessSeconds": 30}
    async with setup(job | {"onLate": {}}).running() as site:
        await site.start_all()
        await site.wait_until(130)
        site.jobs = [job]
        for node in list(site.running_nodes):
            await site.restart(node)
        await site.wait_until(300)
        leader = await site.wait_for_leader()
        assert leader.snapshot().jobs["a"].options.raw.get("onLate") is None
        assert (list(leader.snapshot().late), site.messages) == (["a"], [])


@virtual
async def test_mailto_tells_only_of_a_new_failure():
    line = PURGE.replace("* * * * *", "*/3 * * * *")
    async with Crontabs(["#", line], at=DUE - 10, state="local").running() as fleet:
        node = await fleet.start()
        await fleet.wait_until(10)
        node = await fleet.edit(node, ["MAILTO=ann", line], "restart")
        await fleet.wait_until(170)
        assert ([row.outcome for row in node.get_rows("crontab:2")], fleet.messages) == ([Outcome.FAILURE], [])
        await fleet.wait_until(190)
        assert [message.alert.kind for message in fleet.messages] == ["failing"]
