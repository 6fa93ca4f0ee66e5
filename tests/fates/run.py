"""Runs one seed from the first start to the verdict."""

import math
from contextlib import contextmanager
from unittest.mock import patch

import anyio
from anyio._backends._asyncio import CancelScope

from cronstable.api import StartRun
from cronstable.testing.clock import run_virtual
from tests.fates.excused import check_findings
from tests.fates.faults import Saboteur
from tests.fates.judge import judge
from tests.fates.plan import RECOVERY, draw_plan
from tests.fates.world import World

WATCHED = 15
"""The seconds after the recovery in which every occurrence must start on time."""
SETTLE = 22
"""The seconds that the last judged occurrence has for its retries and reports."""
PATIENCE = (60, 300, 600)
"""The further waits while a message is owed. An undelivered one is sent again after minutes."""
ALERTS = frozenset({"alert-untold", "missed-unalerted"})
MAY_STILL_COME = ALERTS | {"failure-untold", "interruption-untold", "retry-untold", "still-waiting"}


class _OrderedSet(dict):
    add, remove = dict.setdefault, dict.__delitem__

    def discard(self, member):
        self.pop(member, None)


def _init_scope(scope, *args, init=CancelScope.__init__, **keys):
    """Cancel tasks in the order of their start. anyio's order depends on their addresses, which differ in a replay."""
    init(scope, *args, **keys)
    scope._tasks, scope._child_scopes = _OrderedSet(), _OrderedSet()


@contextmanager
def _receive_no_signals(*_):
    """Leave Ctrl-C and SIGTERM to the checker. Otherwise a daemon takes them for its own."""
    send, receive = anyio.create_memory_object_stream()
    with send, receive:
        yield receive


def run_repeatably(scenario):
    """Run an async function on virtual time, so that each run has the same timeline. Return its result."""
    with patch.object(CancelScope, "__init__", _init_scope), patch("anyio.open_signal_receiver", _receive_no_signals):
        return run_virtual(scenario)


def run_plan(plan, parts=(World, Saboteur, judge)):
    """Return the evidence and the findings of a plan. Excused findings are included."""
    return run_repeatably(lambda: _run(plan, *parts))


def check_seed(setup, seed):
    check_findings(setup, seed, run_plan(draw_plan(setup, seed))[1], flow=False)


async def _run(plan, make_world, make_saboteur, judge):
    async with make_world(plan).running() as world, anyio.create_task_group() as tasks:
        for name in plan.machines:
            await world.boot(name)
        tasks.start_soon(world.take_samples)
        if plan.faults and plan.faults[-1].variant:
            begins = world.now + plan.faults[-1].at
            world.gate_fails.append((begins, begins + 6))
        saboteur = make_saboteur(world)
        async with anyio.create_task_group() as faults:
            for fault in plan.faults:
                faults.start_soon(saboteur.inflict, fault)
        healed = world.now
        last = int(healed + RECOVERY + WATCHED)
        await _repair_gated_jobs(world, healed)
        await anyio.sleep(last + SETTLE - world.now)
        happened = {each.kind for each in world.episodes}
        # An alert that was stored but died undelivered with its node is sent again as late as a refused one.
        slow = MAY_STILL_COME if "receiver" in happened else ALERTS if "kill" in happened else frozenset()
        for wait in (*PATIENCE, None):
            evidence = world.collect(healed, last)
            findings = judge(evidence)
            awaited = MAY_STILL_COME if wait == PATIENCE[0] else slow
            if wait is None or not any(each.kind in awaited and not each.excuse for each in findings):
                break
            await anyio.sleep(wait)
        tasks.cancel_scope.cancel()
    return evidence, findings


async def _repair_gated_jobs(world, healed):
    """Start the jobs with ``onlyIfLastSucceeded`` by hand, so that they run again. Then let them fail once more."""
    world.gate_fails = [(start, min(end, healed)) for start, end in world.gate_fails]
    world.gate_fails.append((healed + RECOVERY + 5, math.inf))
    await anyio.sleep(RECOVERY - 5)
    for node in world.current.values():
        if node.is_running and (node.leads or world.election is None):
            for job in node.specs.values():
                if job.gated:
                    await node.do(StartRun(job.name))
