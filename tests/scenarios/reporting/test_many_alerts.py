"""With many open alerts, one change costs only the work for its own job."""

from unittest.mock import patch

import anyio

from cronstable.api import StartRun
from cronstable.model.health import HealthJudge
from tests.daemons import virtual
from tests.scenarios.audit.cluster import job, running

ALERT = {"report": {"shell": {"command": "true"}}}


@virtual
async def test_a_run_has_only_its_own_alert_judged_again():
    jobs = [job(f"j{n}", "0 8 * * *", alert=ALERT) for n in range(5)]
    async with running("shared store", *jobs, failures=[(each["name"], 0) for each in jobs]) as (fleet, _):
        leader = fleet.nodes[0]
        await fleet.wait_until(30)
        alerts = leader.snapshot().alerts
        assert (len(alerts), leader.snapshot().alerts is alerts) == (5, True)
        fleet.script = lambda process: setattr(process, "exit_code", 3)
        with patch.object(HealthJudge, "judge", autospec=True, side_effect=HealthJudge.judge) as judge:
            await leader.do(StartRun("j2"))
            await anyio.sleep(20)
        assert {call.args[1].name for call in judge.call_args_list} == {"j2"}
