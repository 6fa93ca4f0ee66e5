"""Seeded actions of people between rare nights. The audit must agree with what the jobs really did.

The truth is kept here, from the processes that ran and the commands that were typed. A step keeps its number when it
is renamed. These people type what the audit has just printed, so no plan can list their actions beforehand.
"""

import random
import shlex
from dataclasses import dataclass
from datetime import UTC, datetime

import anyio
import pytest

from cronstable.leadership import LeaseTiming
from tests.audits import to_seconds
from tests.daemons import DUE, Fleet, virtual
from tests.seeded.excused import choose_seeds
from tests.terminal import type_in

DAY, NIGHTS, RUN_TIME = 300, 3, 2
"""A night is due in the first 20 seconds of a day. People act from second 85 on, when it has settled."""
ACTIONS = ("rename", "remove", "reschedule", "pause", "run_by_hand", "dismiss", "confirm", "retire", "repair")


@dataclass
class Step:
    name: str
    parent: int | None = None
    node: str | None = None

    def __post_init__(self):
        self.command = f"do {self.name}"


class Story:
    """``due`` has the parent that each (step, time) had. ``waived`` has those that were dismissed or paused.

    ``skipped`` has the paused ones. A rerun of their parent makes them owed again.
    """

    def __init__(self, seed, is_alone):
        self.rng, self.log = random.Random(seed), []
        self.steps = {0: Step("invoice"), 1: Step("charge", 0), 2: Step("receipts", 1), 3: Step("report", 0)}
        self.steps[4] = Step("backup", node=None if is_alone else "c")
        self.numbers = {step.name: number for number, step in self.steps.items()}
        self.second, self.paused, self.is_night = 0, None, True
        self.due, self.waived, self.skipped, self.starts = {}, set(), set(), []
        stores = {"state": "local"} if is_alone else {"election": "claims", "state": "shared"}
        self.fleet = Fleet(*self.list_jobs(), at=DUE - 30, **stores)
        self.fleet.timing, self.fleet.script = LeaseTiming.for_ttl(15), self.script

    def list_jobs(self):
        jobs = []
        for step in self.steps.values():
            timing = {"schedule": f"{self.second} */5 * * * * *"}
            timing = timing if step.parent is None else {"after": self.steps[step.parent].name}
            place = {"clusterPolicy": "EveryNode", "onNodes": [step.node]} if step.node else {}
            jobs.append({"name": step.name, "command": step.command, "onMissed": "run-all"} | timing | place)
        return jobs

    def script(self, process):
        key = self.numbers[process.job], process.at
        assert key not in self.list_done(), f"{process.job} is repeated"
        assert key not in self.waived, f"{process.job} was given up"
        process.lasts, process.exit_code = RUN_TIME, int(self.is_night and self.rng.random() < 0.3)
        self.starts.append((key, process))

    # -- the truth

    def list_done(self):
        return {key for key, each in self.starts if each.ended_at and (each.exit_code, each.killed_by) == (0, None)}

    def list_owed(self):
        return self.due.keys() - self.list_done() - self.waived

    def waive(self, number, at, *, with_children):
        """A child that has not had a run of its own is given up with its parent."""
        self.waived.add((number, at))
        started = {key for key, _ in self.starts}
        for key, parent in self.due.items() if with_children else ():
            if (parent, key[1]) == (number, at) and key not in started:
                self.waive(*key, with_children=True)

    def ask_again(self, number, at):
        """A rerun must also run the descendants that a pause has skipped."""
        for key in (key for key, parent in self.due.items() if (parent, key[1]) == (number, at)):
            if key in self.skipped:
                self.skipped.remove(key)
                self.waived.remove(key)
            if key not in self.waived:
                self.ask_again(*key)

    def pick_node(self):
        return self.rng.choice([each for each in self.fleet.nodes if each.is_running and each.name != "c"])

    async def type(self, line):
        node = self.pick_node()
        owed, result = self.list_owed(), await type_in(node, line)
        self.log.append(f"$ {node.name}: {line}\n{result.text}")
        words = shlex.split(line)
        if words[0] == "rerun" and result.code == 0:
            self.ask_again(self.numbers[words[1]], to_seconds(words[words.index("--scheduled-at") + 1]))
        if words[0] == "dismiss" and "--succeeded" not in words and result.code == 0:
            times = [
                to_seconds(words[i + 1]) for i, word in enumerate(words) if word in ("--scheduled-at", "--from", "--to")
            ]
            number = self.numbers[words[1]]
            is_removed = number not in self.steps or self.steps[number].name != words[1]
            for key in (key for key in owed if key[0] == number and times[0] <= key[1] <= times[-1]):
                self.waive(*key, with_children=not is_removed)
        await anyio.sleep(0 if words[0] == "audit" else 3 * RUN_TIME + 3)
        return result

    async def check(self):
        """Return the exit code of the audit of a short period, which must tell whether anything is owed at all."""
        audit = await self.type("audit --since 30s")
        assert audit.code or not self.list_owed(), f"owed: {sorted(self.list_owed())}"
        return audit.code

    # -- a night

    async def pass_night(self, night):
        at, self.is_night = DUE + night * DAY + self.second, True
        self.due |= {(number, at): step.parent for number, step in self.steps.items()}
        if self.paused in self.steps:
            await self.fleet.wait_until(at - DUE - 10)
            await type_in(self.pick_node(), f"pause {self.steps[self.paused].name} --for 20s")
            self.waived.add((self.paused, at))
        elif self.rng.random() < 0.4:
            await self.fleet.wait_until(at - DUE + 1)
            await self.crash()
        await self.fleet.wait_until(night * DAY + 85)
        if self.paused in self.steps:
            self.waive(self.paused, at, with_children=True)
            self.skipped |= {key for key in self.waived if key[1] == at}
        self.is_night, self.paused = False, None

    async def crash(self):
        """Kill the daemon that runs the chain. Its processes may live on and succeed."""
        for node in [each for each in self.fleet.nodes if each.is_running and (each.leads or not self.fleet.election)]:
            node.kill(with_jobs=self.rng.random() < 0.5)
            await anyio.sleep(2 * RUN_TIME)
            await self.fleet.start(node.name)

    # -- what people do

    async def deploy(self):
        self.log.append(f"deploy {self.steps}, second {self.second}")
        self.fleet.jobs, how = self.list_jobs(), self.rng.choice(["reload", "restart"])
        for node in [each for each in self.fleet.nodes if each.is_running]:
            if how == "reload":
                await node.reload()
            else:
                await node.stop()
                await self.fleet.start(node.name, wait=10)
        await anyio.sleep(10)

    async def rename(self):
        number = self.rng.choice(list(self.steps))
        self.steps[number].name += "x"
        self.numbers[self.steps[number].name] = number
        if any(step.parent == number for step in self.steps.values()) and self.rng.random() < 0.5:
            self.steps[number].command += " anew"  # The audit then sees a removed job and a new one.
        await self.deploy()

    async def remove(self):
        if len(self.steps) < 3:
            return
        gone = self.steps.pop(number := self.rng.choice(list(self.steps)))
        for step in self.steps.values():
            step.parent = gone.parent if step.parent == number else step.parent
        await self.deploy()

    async def reschedule(self):
        self.second = (self.second + self.rng.choice([10, 20])) % 30
        await self.deploy()

    async def pause(self):
        self.paused = self.rng.choice([number for number, step in self.steps.items() if not step.node])

    async def retire(self):
        for node in [each for each in self.fleet.nodes if each.name == "c" and each.is_running]:
            await node.stop()
            return
        if 4 in self.steps and self.steps[4].node:
            self.steps[4].node = "b"
            await self.deploy()

    async def run_by_hand(self):
        await self.pick_owed("run {} --scheduled-at {}")

    async def dismiss(self):
        await self.pick_owed("dismiss {} --scheduled-at {} --reason 'done by hand'")

    async def pick_owed(self, line):
        owed = [key for key in sorted(self.list_owed()) if key[0] in self.steps and not self.steps[key[0]].node]
        if owed:
            number, at = self.rng.choice(owed)
            await self.type(line.format(self.steps[number].name, datetime.fromtimestamp(at, UTC).isoformat()))

    async def confirm(self):
        """Check each run whose result is unknown, and confirm those that have done their work."""
        for command in (await self.type("audit")).commands:
            if "--succeeded" in command and self.is_done(command):
                await self.type(command)

    def is_done(self, command):
        _, name, _, at, *_ = shlex.split(command)
        return (self.numbers[name], to_seconds(at)) in self.list_done()

    async def repair(self, rounds=1):
        """Paste what the audit prints. Of the two commands for a run that may have succeeded, paste the true one."""
        for _ in range(rounds):
            if (audit := await self.type("audit")).code == 0:
                return
            for command in audit.commands:
                is_choice = "--succeeded" in command or "--force" in command
                if not is_choice or self.is_done(command) == ("--succeeded" in command):
                    await self.type(command)


@pytest.mark.slow
@pytest.mark.parametrize("seed", choose_seeds(range(9)))
@virtual
async def test_the_audit_passes_only_if_nothing_is_owed_and_its_repairs_repeat_nothing(seed):
    story = Story(seed, is_alone=seed % 3 == 0)
    async with story.fleet.running():
        for name in "abc" if story.fleet.election else "a":
            await story.fleet.start(name, wait=1)
        try:
            for night in range(NIGHTS):
                await story.pass_night(night)
                for action in story.rng.choices(ACTIONS, k=3):
                    story.log.append(f"-- {action}")
                    await getattr(story, action)()
                    await story.check()
                assert story.fleet.clock.now().wall < DUE + (night + 1) * DAY - 15
            await story.repair(rounds=NIGHTS + 1)
            assert await story.check() == 0
        except BaseException:
            print("\n".join(story.log))
            raise
