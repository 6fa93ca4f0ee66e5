"""Seeded actions of people between rare nights. The audit must agree with what the jobs really did.

The truth is kept here, from the processes that ran and the commands that were typed. A step keeps its number when it
is renamed. These people type what the audit has just printed, so no plan can list their actions beforehand.
"""

import json
import random
import re
import shlex
from collections import Counter
from dataclasses import dataclass
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import anyio
import pytest

from cronstable.leadership import LeaseTiming
from tests.audits import to_seconds
from tests.daemons import DUE, Fleet, virtual
from tests.gossip import Gossip
from tests.seeded.excused import choose_seeds
from tests.seeded.ledger import Ledger, draw_tasks
from tests.terminal import fetch, type_in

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
            policies = {"onMissed": "run-all", "onPaused": "skip"}
            jobs.append({"name": step.name, "command": step.command} | policies | timing | place)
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
@pytest.mark.rotate("seed")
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


class Mornings:
    """Drawn chains go through bad nights. A rename or a new zone moves no night, so a ledger knows the exact list."""

    DAY, NIGHTS = 600, 4

    def __init__(self, seed):
        self.rng, self.log, self.failure_rate = random.Random(seed), [], 0.0
        self.is_gossip = seed % 6 == 2
        # A chain needs a claim log, which gossip lacks.
        self.tasks, self.checked_runs = draw_tasks(self.rng, children=0 if self.is_gossip else 3), 0
        self.names, self.zone = {task: task.name for task in self.tasks}, "UTC"
        if self.is_gossip:
            self.fleet, self.hosts = Gossip(at=DUE - 60, state="local"), "abc"
        elif seed % 6 == 1:
            self.fleet, self.hosts = Fleet(at=DUE - 60, election="claims", state="shared"), "ab"
        else:
            self.fleet, self.hosts = Fleet(at=DUE - 60, state="local"), "a"
        self.renamed_at = dict.fromkeys(self.tasks, 0)
        self.dates = {}
        self.write_jobs()
        self.fleet.timing, self.fleet.script = LeaseTiming.for_ttl(15), self.script
        self.ledger = Ledger(self.tasks, [])

    def write_jobs(self):
        self.fleet.jobs = [each.to_job("*/10 * * * *", self.names, self.zone) for each in self.tasks]

    def script(self, process):
        (task,) = (each for each in self.tasks if self.names[each] == process.job)
        process.job = task.name  # The ledger knows a job by its first name.
        assert self.ledger.judge(task, process.at) not in ("done", "unknown", "dismissed"), f"{task.name} is repeated"
        assert not task.parent or self.ledger.judge(task.parent, process.at) == "done"
        assert process.env["CRONSTABLE_SCHEDULED_DATE"] == self.dates[process.at], f"{task.name} has another date"
        process.lasts, process.exit_code = RUN_TIME, int(self.rng.random() < self.failure_rate * task.after_failures)
        self.ledger.processes.append(process)

    @property
    def nodes(self):
        return [each for each in self.fleet.nodes if each.is_running]

    async def start_nodes(self):
        for name in self.hosts:
            if all(each.name != name for each in self.nodes):
                await self.fleet.start(name, wait=1)

    async def type(self, line):
        result = await type_in(node := self.rng.choice(self.nodes), line)
        self.log.append(f"$ {node.name}: {line}\n{result.text}")
        return result.text

    async def pass_night(self, second):
        # Without a claim log, the fate of a night after an outage or a crash is open.
        faults = ["none"] if self.is_gossip else ["outage", "crash"]
        event, self.failure_rate = self.rng.choice(["none", "pause", "pause", *faults]), 0.35
        self.log.append(f"-- night {second}: {event}")
        assert self.fleet.clock.now().wall < DUE + second - 20
        await self.fleet.wait_until(second - 20)
        self.ledger.nights.append(night := DUE + second)
        self.dates[night] = str(datetime.fromtimestamp(night, ZoneInfo(self.zone)).date())
        if event == "pause":
            task = self.rng.choice([each for each in self.tasks if not each.parent])
            await self.type(f"pause {self.names[task]} --for 40s")
            self.ledger.paused.add((task, night))
        elif event == "outage":
            self.ledger.outages.add(night)
            for node in self.nodes:
                await node.stop()
            await self.fleet.wait_until(second + 150)
        elif event == "crash":
            await self.fleet.wait_until(second + 1)
            next(each for each in self.nodes if each.leads or not self.fleet.election).kill(with_jobs=True)
        await self.start_nodes()
        await anyio.sleep(80)

    async def edit(self):
        """Rename a job, or move all jobs to another zone. The nights have an earlier date in the Pacific."""
        if self.rng.random() < 0.6:
            task = self.rng.choice(self.tasks)
            self.names[task] += "x"
            self.renamed_at[task] = self.fleet.clock.now().wall
        else:
            self.zone = self.rng.choice(["Pacific/Honolulu", "Asia/Tokyo", "Pacific/Pago_Pago"])
        self.log.append(f"-- deploy {[*self.names.values()]} in {self.zone}")
        self.write_jobs()
        for node in self.nodes:
            await node.reload()
        await anyio.sleep(35)

    async def rerun_old_night(self):
        """Rerun the oldest of a job's failures in a row. The newer ones still count."""
        for task in self.tasks:
            older = self.ledger.list_streak(task)[1:]
            if older and not task.needs_each and self.ledger.judge(task, older[-1]) == "failed":
                self.ledger.rerun_late.add((task, older[-1]))
                rate, self.failure_rate = self.failure_rate, 0.0
                at = datetime.fromtimestamp(older[-1], UTC).isoformat()
                await self.type(f"rerun {self.names[task]} --scheduled-at {at} --wait")
                self.failure_rate = rate

    async def act(self):
        """Repair or give up one entry of the list. A repair can fail again."""
        if not (listed := self.ledger.list_all()):
            return
        task, night = self.rng.choice(listed)
        target = f"{self.names[task]} --scheduled-at {datetime.fromtimestamp(night, UTC).isoformat()}"
        lines = [f"rerun {target}", f"rerun --to-repair {self.names[task]}"]
        line = self.rng.choice(lines if task.holds else [*lines, f"dismiss {target} --reason waived"])
        await self.type(line)
        if line.startswith("dismiss"):
            self.ledger.dismissed.add((task, night))

    async def check(self):
        """Compare each reader of the list with the ledger."""
        await anyio.sleep(40)
        self.fleet.messages.clear()
        await anyio.sleep(61)
        listed = self.ledger.list_all()
        counts = Counter(self.names[task] for task, _ in listed)
        for node in self.nodes:
            jobs = json.loads(await fetch(node, "/jobs"))
            assert {each["name"]: each["to_repair"] for each in jobs if "to_repair" in each} == counts, "dashboard"
            samples = re.findall(r'job_to_repair\{job_name="(\w+)"\} ([1-9]\d*)', await fetch(node, "/metrics"))
            assert {name: int(value) for name, value in samples} == counts, "metrics"
        for line in "status", "audit --to-repair", "rerun --to-repair --dry-run":
            totals = re.findall(r"(\d+) to repair", await self.type(line)) or [0]
            assert max(map(int, totals)) == len(listed), line
        self.check_reminders(listed)
        self.check_check_ins(Counter(task.name for task, _ in listed))

    def check_reminders(self, listed):
        """A blocked job has no alert of its own, but can keep that of an ancestor open."""
        reminded = {each.job.name for each in self.fleet.messages if each.alert.kind == "reminder"}
        own = {self.names[task] for task, night in listed if self.has_alerted(task, night)}
        assert own <= reminded <= {self.names[each] for task, _ in listed for each in task.chain}, "reminders"
        for message in self.fleet.messages:
            name = message.job.name
            owed = [task for task, _ in listed if task.needs_each and self.names[task] == name]
            told = [each.series.count for each in message.alert.to_repair if each.job.name == name]
            assert message.alert.kind != "reminder" or sum(told) == len(owed), f"the reminder of {name}"

    def has_alerted(self, task, night):
        """A rename ends the alert, so only the failures after it count."""
        first = night if task.after_failures == 1 else self.ledger.list_streak(task)[task.after_failures - 1]
        return first > self.renamed_at[task] and self.ledger.judge(task, night) in ("failed", "unknown", "missed")

    def check_check_ins(self, counts):
        latest = {each.job: each for each in self.ledger.processes[self.checked_runs :]}
        self.checked_runs = len(self.ledger.processes)
        for name, run in latest.items():
            url = [each for each in self.fleet.requests if f"//{name}." in each][-1]
            assert ("/fail" in url) == bool(run.exit_code or run.killed_by or counts[name]), f"check-in of {name}"


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", choose_seeds([*range(3), *(pytest.param(n, marks=pytest.mark.release) for n in range(3, 5))])
)
@virtual
async def test_all_readers_agree_with_the_ledger_and_one_command_repairs_the_list(seed):
    story = Mornings(seed)
    ledger = story.ledger
    async with story.fleet.running():
        await story.start_nodes()
        try:
            for night in range(story.NIGHTS):
                await story.pass_night(night * story.DAY)
                await story.check()
                if night < story.NIGHTS - 1:
                    await story.edit()
                    await story.rerun_old_night()
                    await story.act()
                    await story.check()
            story.failure_rate, paused = 0.0, story.rng.choice([None, story.tasks[0]])
            if paused:
                await story.type(f"pause {story.names[paused]} --for 1h")
            await story.type("rerun --to-repair")
            for task, night in ledger.list_all():
                assert paused in task.chain or ledger.waits_for_a_check(task, night), f"{task.name} is left"
            started = len(ledger.processes)
            await story.type("rerun --to-repair")
            if paused:
                await story.type(f"resume {story.names[paused]}")
            await story.check()
            assert len(ledger.processes) == started
        except BaseException:
            fates = (f"{[ledger.judge(task, night) for night in ledger.nights]} {task}" for task in story.tasks)
            print("\n".join([*story.log, *fates]))
            raise
