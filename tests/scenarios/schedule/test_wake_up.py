"""What is due just after a suspend or a step of the clock runs."""

import anyio
import pytest

from tests.daemons import DUE, Fleet, virtual

NIGHT = 9 * 3600
REPORT = {"name": "report", "command": "true", "schedule": "0 8 * * *"}


@pytest.mark.rotate("setup")
@pytest.mark.parametrize("jump", ["advance", "step_wall"])
@pytest.mark.parametrize("awake_for", [21, 44])
@pytest.mark.parametrize("setup", [{}, {"election": "claims", "state": "shared"}], ids=["alone", "claims"])
@virtual
async def test_a_job_that_is_due_a_second_after_the_wake_up_runs(setup, awake_for, jump):
    async with Fleet(REPORT, at=DUE - NIGHT, **setup).running() as fleet:
        await fleet.start(wait=awake_for)
        getattr(fleet.clock, jump)(DUE - 1 - fleet.clock.now().wall)
        await anyio.sleep(70)
        assert [start.at for start in fleet.starts] == [DUE]


@virtual
async def test_a_retry_that_came_due_during_a_suspend_starts_soon_after_it():
    retry = {"maximumRetries": 1, "initialDelay": 3600, "maximumDelay": 3600, "backoffMultiplier": 1}
    job = REPORT | {"failsWhen": {"always": True}, "onFailure": {"retry": retry}}
    async with Fleet(job, at=DUE - 5).running() as fleet:
        await fleet.start(wait=25)
        assert len(fleet.starts) == 1
        fleet.clock.advance(NIGHT)
        await anyio.sleep(6)
        assert len(fleet.starts) == 2
