"""Runs the two nights of a plan on whole daemons."""

from dataclasses import replace

import anyio

from cronstable.leadership import LeaseTiming
from tests.audits import take_account
from tests.daemons import DUE
from tests.fates.faults import Saboteur
from tests.fates.nights.judge import SECOND, judge, judge_audit
from tests.fates.nights.plan import apply_edit
from tests.fates.run import run_repeatably
from tests.fates.world import World

CALM = 40
"""The seconds before the second night in which no fault may last."""
PATIENCE = 50
"""The seconds that the work of the second night may take. A slot that nobody has watched costs 30."""


class NightWorld(World):
    """A world with the default lease and catch-up window."""

    def __init__(self, plan):
        super().__init__(plan)
        self.expiry, self.timing = plan.expiry, replace(LeaseTiming.for_ttl(15), poll=2.0)
        self.expects_tracebacks = False
        self.sections = {"pools": {"single": {"limit": 1}}} if any("pool" in job.keys for job in plan.jobs) else {}


class NightSaboteur(Saboteur):
    apply_edit = staticmethod(apply_edit)


async def _run(plan):
    async with NightWorld(plan).running() as world:
        for name in plan.machines:
            await world.boot(name)
        saboteur = NightSaboteur(world)
        async with anyio.create_task_group() as faults:
            for fault in plan.faults:
                faults.start_soon(saboteur.inflict, fault)
        healed = world.now
        assert healed < SECOND - CALM, "the faults of the plan last too long"
        await world.wait_until(SECOND + PATIENCE - DUE)
        evidence = world.collect(healed, SECOND)
        account = await take_account(world.current[plan.machines[-1]], DUE)
    return evidence, [*judge(plan, evidence), *judge_audit(plan, evidence, account)]


def run_plan(plan):
    """Return the evidence and the findings of a plan."""
    return run_repeatably(lambda: _run(plan))
