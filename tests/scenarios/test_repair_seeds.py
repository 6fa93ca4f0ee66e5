"""Each kind of repair, sent to a random node at a random moment around a retry and a handover."""

import os
import random
import re

import anyio
import pytest

from cronstable.api import CancelRun, Done, Drain, OccurrenceStatus, RerunOccurrence, StartRun
from cronstable.testing.clock import until
from tests.daemons import DUE, Fleet, virtual
from tests.scenarios.flows import child, job

RARE = (66, 92, 150, 258)
"""Each has a rare case, such as a repair at the moment of a retry, a stop or a handover."""
SEEDS = sorted({*range(*map(int, os.environ.get("CRONSTABLE_REPAIR_SEEDS", "0-30").split("-"))), *RARE})
QUICK = range(4)
SETUPS = [("claims", "shared"), ("claims", "shared"), ("claims", None), ("lease", "shared"), (None, "local")]
REPAIRS = {
    "run": lambda _: StartRun("pay"),
    "run for the time": lambda key: StartRun("pay", key, DUE),
    "run once": lambda key: StartRun("pay", key, DUE, once=True),
    "run for a customer": lambda key: StartRun("pay", key, DUE, (("CUSTOMER", "7"),)),
    "rerun": lambda _: RerunOccurrence("pay"),
    "rerun of the child": lambda _: RerunOccurrence("receipt"),
    "cancel": lambda _: CancelRun("pay"),
}
EVENTS = ["none", "stop the leader", "stop the leader", "drain", "kill the leader", "stop the repairing node"]
WARNS_OF_REPEAT = re.compile("already succeeded|is running|not checked")


class Billing(Fleet):
    """``pay`` fails until ``mended_at``. ``answers`` has each command with its start, its end and its outcome."""

    def __init__(self, seed):
        draw = self.draw = random.Random(seed)
        election, state = draw.choice(SETUPS)
        self.delay = draw.choice([2, 8, 20])
        retry = {"maximumRetries": 20, "initialDelay": self.delay, "maximumDelay": 60, "backoffMultiplier": 1}
        pay = job("pay", onFailure={"retry": retry}, params={"CUSTOMER": {"default": ""}})
        pay["concurrencyPolicy"] = draw.choice(["Allow", "Allow", "Forbid", "Queue"])
        self.has_chain = election != "lease"
        children = [child("receipt", "pay"), child("undo", {"job": "pay", "when": "failure"})]
        super().__init__(pay, *children * self.has_chain, election=election, state=state, at=DUE - 30)
        self.mended_at, self.answers, self.asked = DUE + draw.uniform(0.5, 2 * self.delay), [], []
        self.event = draw.choice(EVENTS) if election else draw.choice(["none", "stop the leader"])

    def script(self, process):
        process.lasts = self.draw.choice([0.2, 3, 12]) if process.job == "pay" else 1
        process.exit_code = int(process.job == "pay" and process.when < self.mended_at)

    async def repair(self, node, kind, at):
        await self.wait_until(at)
        if node.is_running and (self.has_chain or "child" not in kind):
            command, began = REPAIRS[kind](f"key-{at}"), self.clock.now().wall
            self.asked.append(node)
            outcome = await node.do(command)
            self.asked.remove(node)
            self.answers.append((command, began, self.clock.now().wall, outcome))

    async def disturb(self, repairing, at):
        await self.wait_until(at)
        leader = next((node for node in self.nodes if node.leads), self.nodes[0])
        if self.event == "drain":
            await leader.do(Drain())
        elif self.event == "kill the leader":
            # The kill would also freeze the test's task that waits for the leader's answer.
            await until(lambda: leader not in self.asked, within=30, what="an answer")
            leader.kill()
        elif self.event != "none":
            await (node := leader if "leader" in self.event else repairing).stop()
            await self.start(node.name)

    def list_successes(self, name, at=DUE):
        ended = (each for each in self.starts if each.ended_at and not (each.exit_code or each.killed_by))
        return [each for each in ended if (each.job, each.at) == (name, at) and not each.env.get("CUSTOMER")]

    def has_warned(self, name):
        for _, _, _, outcome in self.answers:
            if isinstance(outcome, Done) and name == "pay" and WARNS_OF_REPEAT.search(outcome.message or ""):
                return True
            listed = outcome.reruns[1:] if isinstance(outcome, Done) else ()
            if any(each.job == name and each.status is OccurrenceStatus.SUCCESS for each in listed):
                return True
        return False

    def has_ignored_a_retry(self):
        """Return True if a run without a time has succeeded while a retry was pending, and then that retry."""
        attempts = [each for each in self.starts if each.job == "pay" and each.at == DUE]
        for _, began, ended, outcome in self.answers:
            run = self.by_run_id.get(outcome.detail) if isinstance(outcome, Done) else None
            is_idle = not any(each.when - 1 <= ended and began <= each.ended_at + 1 for each in attempts)
            if run in self.list_successes("pay", None) and is_idle and not outcome.message:
                return any(each.when > ended and each.trigger == "retry" for each in self.list_successes("pay"))
        return False


@pytest.mark.parametrize("seed", [pytest.param(n, marks=() if n in QUICK else pytest.mark.slow) for n in SEEDS])
@virtual
async def test_no_occurrence_succeeds_twice_unasked_and_no_child_runs_without_its_parent(seed):
    fleet = Billing(seed)
    draw = fleet.draw
    async with fleet.running():
        nodes = [await fleet.start(name) for name in ("abc" if fleet.election else "a")]
        first = max(0.1, fleet.mended_at - DUE + draw.uniform(-2, fleet.delay))
        repairs = [(draw.choice(nodes), draw.choice([*REPAIRS]), first + later) for later in (0, draw.uniform(0, 25))]
        async with anyio.create_task_group() as tasks:
            for repair in repairs[: draw.choice([1, 2])]:
                tasks.start_soon(fleet.repair, *repair)
            tasks.start_soon(fleet.disturb, repairs[0][0], max(0.1, first + draw.uniform(-6, 8)))
            await fleet.wait_until(150)
        story = "\n".join(
            [
                f"{fleet.election} {fleet.state} {fleet.event} {fleet.jobs[0]['concurrencyPolicy']}",
                *(
                    f"{p.job}#{p.attempt} {p.at} {p.node} {p.when - DUE:.2f}+{p.lasts} {p.exit_code}"
                    for p in fleet.starts
                ),
                *(f"{a - DUE:.2f} {b - DUE:.2f} {c} {o} {getattr(o, 'message', '')}" for c, a, b, o in fleet.answers),
            ]
        )
        paid = fleet.list_successes("pay")
        for name in ("pay", "receipt", "undo"):
            assert len(fleet.list_successes(name)) <= 1 or fleet.has_warned(name), story
        assert not fleet.has_ignored_a_retry(), story
        for start in (each for each in fleet.starts if each.job != "pay"):
            assert any(each.ended_at <= start.when for each in paid) == (start.job == "receipt"), story
        is_cancelled = any(isinstance(command, CancelRun) for command, *_ in fleet.answers)
        if fleet.state is not None and "kill" not in fleet.event and not is_cancelled:
            assert paid, story
            assert fleet.list_successes("receipt") or not fleet.has_chain, story
