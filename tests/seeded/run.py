"""Runs one plan from the first start to the verdict."""

import math
from contextlib import contextmanager
from dataclasses import replace
from functools import cache
from unittest.mock import patch

import anyio
from anyio._backends._asyncio import CancelScope

from cronstable.api import StartRun
from cronstable.testing.clock import run_virtual
from cronstable_daemon.features.audit.histories import SETTLING_TIME
from tests.audits import take_account
from tests.daemons import DUE
from tests.seeded.actor import Actor
from tests.seeded.judges import OTHERS, PATIENT, PROMISES, judge
from tests.seeded.plan import RECOVERY
from tests.seeded.world import make_world

WATCHED = 15
"""The seconds after the recovery in which every occurrence of an endless job must start on time."""
SETTLE = 22
"""The seconds that the last judged occurrence has for its retries and reports."""
QUIET, LONGEST = 8, 400
"""A plan whose series end also runs until nothing has happened for ``QUIET`` seconds, but not beyond ``LONGEST``."""
PATIENCE = (60, 300, 600)
"""The further waits while a message is owed. An undelivered one is sent again after minutes."""
ALERTS = frozenset({"alert-unreported", "missed-unalerted"})
MAY_STILL_COME = ALERTS | {"failure-unreported", "interruption-unreported", "retry-unreported", "still-waiting"}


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


def run_plan(plan):
    """Return the evidence and the findings of a plan, including the excused ones. Each run has the same timeline."""
    with patch.object(CancelScope, "__init__", _init_scope), patch("anyio.open_signal_receiver", _receive_no_signals):
        evidence, findings = run_virtual(lambda: _run(plan))
    evidence.run_calmly = cache(lambda: run_plan(replace(plan, events=()))[0] if plan.events else evidence)
    return evidence, findings + judge(evidence, OTHERS)


async def _run(plan):
    async with make_world(plan).running() as world, anyio.create_task_group() as tasks:
        for name in plan.machines:
            await world.boot(name)
        if PROMISES.holds(plan):
            tasks.start_soon(world.take_samples)
        if plan.last is None and plan.events and plan.events[-1].variant:
            begins = world.now + plan.events[-1].at
            world.gate_fails.append((begins, begins + 6))
        actor = Actor(world)
        async with anyio.create_task_group() as ending:
            for event in plan.events:
                (ending if event.length < math.inf else tasks).start_soon(actor.carry_out, event)
        healed = world.now
        last = await (_watch_recovery if plan.last is None else _let_work_end)(world, healed)
        evidence, findings = await _await_messages(world, healed, last)
        *_, node = (each for each in world.current.values() if each.is_running and not each.is_frozen)
        evidence.account = await take_account(node, DUE)
        if plan.last is not None and _has_unsettled_time(evidence):
            await anyio.sleep(SETTLING_TIME)
            evidence.account = await take_account(node, DUE)
        tasks.cancel_scope.cancel()
    return evidence, findings


def _has_unsettled_time(evidence):
    """Return True if the audit still says of a time without a row that it may start."""
    histories = (history for _, history in evidence.account.values())
    return any(each.cause == "due" for history in histories for each in history.judge(DUE, evidence.last))


async def _watch_recovery(world, healed):
    """Start the jobs with ``onlyIfLastSucceeded`` by hand, and let them fail once more. Return the last judged time."""
    world.gate_fails = [(start, min(end, healed)) for start, end in world.gate_fails]
    world.gate_fails.append((healed + RECOVERY + 5, math.inf))
    await anyio.sleep(RECOVERY - 5)
    for node in world.current.values():
        if node.is_running and (node.leads or world.election is None):
            for job in node.specs.values():
                if job.gated:
                    await node.do(StartRun(job.name))
    last = int(healed + RECOVERY + WATCHED)
    await anyio.sleep(last + SETTLE - world.now)
    return last


async def _let_work_end(world, healed):
    """Wait until no process runs, no attempt waits and no row is new. Return the last judged time."""
    last = max(DUE + world.plan.last, int(healed) + 3)
    await anyio.sleep(last + SETTLE - QUIET - world.now)
    busy_at = world.now
    while world.now < min(busy_at + QUIET, DUE + LONGEST):
        await anyio.sleep(QUIET / 2)
        awake = (node for node in world.current.values() if node.is_running and not node.is_frozen)
        if world.processes or any(any(node.snapshot().waiting.values()) for node in awake):
            busy_at = world.now
        busy_at = max([busy_at, *(row.made for row in world.rows[-1:])])
    return last


async def _await_messages(world, healed, last):
    """Return the evidence and the findings of the patient judges, once no message that they miss can still come."""
    happened = {each.kind for each in world.episodes}
    # An alert that was stored but died undelivered with its node is sent again as late as a refused one.
    slow = MAY_STILL_COME if "receiver" in happened else ALERTS if "kill" in happened else frozenset()
    for wait in (*PATIENCE, None):
        evidence = world.collect(healed, last)
        findings = judge(evidence, PATIENT)
        awaited = MAY_STILL_COME if wait == PATIENCE[0] else slow
        if wait is None or not any(each.kind in awaited and not each.excuse for each in findings):
            break
        await anyio.sleep(wait)
    return evidence, findings
