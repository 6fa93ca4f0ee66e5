"""Daemons with downtime between their lives."""

from contextlib import asynccontextmanager

import anyio

from cronstable.model.runs import Trigger
from cronstable.testing.memory import Point
from cronstable_daemon.engine.missed.rules.missed import Checkpoint
from tests.daemons import DUE, Fleet, Node

TEN_MINUTES = "*/10 * * * *"
ELECTED = {"state": "shared", "election": "scripted"}


def job(schedule="* * * * *", **keys):
    return {"name": "job", "command": "true", "schedule": schedule, **keys}


class Machine(Node):
    """A node with a slow store. Its times are seconds after ``DUE``."""

    async def reach_state(self, operation, *arguments):
        await super().reach_state(operation, *arguments)
        if operation in self.fleet.slow:
            await anyio.sleep(self.fleet.slow[operation])

    async def reach_election(self, point, operation):
        await super().reach_election(point, operation)
        if point is Point.BEFORE_COMMIT:
            await self.fleet.before_election(operation)

    def list_starts(self, trigger):
        return [start.at - DUE for start in self.fleet.starts if start.machine is self and start.trigger is trigger]

    @property
    def caught_up(self):
        return self.list_starts(Trigger.CATCHUP)

    @property
    def on_time(self):
        return self.list_starts(Trigger.SCHEDULE)

    @property
    def last_reason(self):
        return self.host.decisions("job", 1)[0].decision.reason


class World(Fleet):
    """Daemons that live one after another. ``slow`` has the seconds that operations of the state store take."""

    node_class = Machine

    def __init__(self, *jobs, state="local", fail_closed=False, **keys):
        super().__init__(*jobs, state=state, lasts=1.0, **keys)
        self.slow, self.state_keys = {}, {"onStoreUnavailable": "fail-closed" if fail_closed else "degrade"}

    async def before_election(self, operation):
        """Delay or disturb an operation of the lease store."""

    @asynccontextmanager
    async def life(self, at, seconds, name="a"):
        """Step the clock to second ``at``, start a daemon, run the block, and kill the daemon after ``seconds``."""
        self.clock.step_wall(DUE + at - self.clock.now().wall)
        node = await self.start(name, wait=0)
        yield node
        await self.wait_until(at + seconds)
        node.kill()

    async def live(self, at, seconds, name="a"):
        async with self.life(at, seconds, name) as node:
            return node

    @asynccontextmanager
    async def after_first_life(self):
        """Begin with a daemon that runs the occurrence at second 0 and dies at second 20."""
        async with self.running():
            assert (await self.live(-30, 50)).caught_up == []
            yield self

    @property
    def checkpoint(self):
        return Checkpoint.decode(self.read_stream("catchup/job")[-1])

    @property
    def checkpoint_streams(self):
        return sorted(name for name in self.get_contents().streams if name.startswith("catchup/"))
