"""Runs a plan on whole daemons, in the world of the fault checker."""

from dataclasses import replace

import anyio

from cronstable.api import Done, Drain, PauseJobs, ResumeJobs, Undrain
from cronstable.leadership import LeaseTiming
from cronstable.testing.clock import until
from tests.audits import take_account
from tests.calendars import add_ranges
from tests.daemons import DUE
from tests.fates.flow.plan import describe_pools
from tests.fates.run import run_repeatably
from tests.fates.world import World
from tests.ordinary.judge import judge
from tests.ordinary.plan import CALENDARS, WINDOW, apply_edit, format_time
from tests.ordinary.story import POLL, Story

QUIET = 8
"""A run of a plan ends after so many seconds without a process, a row or a waiting attempt."""
AFTERMATH = 25
"""The seconds after the event in which a daemon may still find an interrupted run."""
LONGEST = 400


class OrdinaryWorld(World):
    """A world without faults. It has one method for each kind of event."""

    def __init__(self, plan):
        super().__init__(plan)
        self.at, self.plugins, self.expects_tracebacks = DUE - 9.7, add_ranges(self.plugins), False
        self.timing, self.state_keys = replace(LeaseTiming.for_ttl(15), poll=POLL), {"maxRunsPerJob": plan.history}
        self.shutdown_grace, self.expiry = plan.event and plan.event.grace, plan.expiry
        self.sections["pools"] = describe_pools(plan.jobs)
        self.sections["calendars"] = {
            name: {"ranges": [f"{format_time(span.start)} {format_time(span.stop)}"]}
            for name, span in CALENDARS.items()
        }
        if self.election:
            self.sections["cluster"] = {"catchUp": {"window": WINDOW}}

    def choose_hostname(self, machine):
        return f"{machine}1" if machine in self.current and self.plan.event.kind == "new-name" else machine

    def script(self, process):
        super().script(process)
        process.exit_code = int(process.at - DUE in self.runs[-1][0].job.failing)

    async def carry_out(self, event):
        await self.wait_until(event.at)
        names = sorted(self.plan.machines, key=lambda name: (name == self.get_leader()) != event.leader_first)
        episode = self.begin(event.kind, self.plan.machines, job=event.job, note=event.edit)
        self.specs = apply_edit(self.specs, event)
        await getattr(self, event.kind.replace("-", "_"))(event, [self.current[name] for name in names])
        self.finish(episode)

    async def restart(self, event, nodes):
        for node in nodes:
            node.request_stop()
        await until(lambda: all(node.has_exited for node in nodes), within=LONGEST, every=0.25, what="the exit")
        await anyio.sleep(event.length)
        for node in nodes:
            await self.boot(node.name)

    async def rolling(self, event, nodes):
        for node in nodes:
            await self.restart(event, [node])
            await anyio.sleep(2)

    async def new_name(self, event, nodes):
        await (self.rolling if event.length < WINDOW else self.restart)(event, nodes)

    async def reload(self, event, nodes):
        for node in nodes:
            await node.reload()
            await anyio.sleep(event.length / 4)

    async def pause(self, event, nodes):
        which = ((event.job,), ()) if event.job else ((), ("*",))
        await nodes[0].do(PauseJobs(*which, until=self.now + 3600))
        await anyio.sleep(event.length)
        await nodes[-1].do(ResumeJobs(*which))

    async def drain(self, event, _):
        node = self.current[self.get_leader()]
        assert isinstance(await node.do(Drain()), Done)
        await anyio.sleep(event.length)
        await node.do(Undrain())

    async def settle(self):
        """Wait until all work has ended."""
        await self.wait_until(max(self.plan.last + 1, self.now - DUE + AFTERMATH - QUIET))
        busy_at = self.now
        while self.now < min(busy_at + QUIET, DUE + LONGEST):
            await anyio.sleep(4)
            if self.processes or any(any(node.snapshot().waiting.values()) for node in self.current.values()):
                busy_at = self.now
            busy_at = max([busy_at, *(row.made for row in self.rows[-1:])])


async def _run(plan):
    async with OrdinaryWorld(plan).running() as world:
        for name in plan.machines:
            await world.boot(name)
        if plan.event:
            await world.carry_out(plan.event)
        await world.settle()
        lives, runs = [node.life for node in world.nodes], [run for run, _ in world.runs]
        story = Story(plan, lives, world.episodes, runs, list(world.rows), list(world.delivered), world.now)
        story.account = await take_account(world.current[plan.machines[-1]], DUE)
        return story


def run_once(plan):
    return run_repeatably(lambda: _run(plan))


def run_pair(plan):
    """Return the stories without and with the event, and the findings."""
    calm, eventful = run_once(replace(plan, event=None)), run_once(plan)
    return calm, eventful, judge(calm, eventful)
