"""A cluster whose nodes restart, and the ``notify`` messages that it sends."""

import anyio
import pytest

from cronstable.api import template_variables
from cronstable.leadership import LeaseTiming
from tests.daemons import Fleet
from tests.scenarios.peers import Peer

SETUPS = pytest.mark.parametrize(
    ("election", "state"), [("claims", "shared"), ("scripted", None), ("claims", None), ("lease", "shared")], ids=str
)


class NotifyingSite(Fleet):
    node_class = Peer

    def __init__(self, election, state):
        super().__init__(election=election, state=state)
        self.up, self.timing = {}, LeaseTiming.for_ttl(15)

    async def restart(self, names, down_for=1):
        for name in names:
            if name in self.up:
                await self.up[name].stop()
        await anyio.sleep(down_for)
        self.up |= {name: await self.start(name) for name in names}
        await anyio.sleep(15)

    async def reload(self):
        for node in self.up.values():
            await node.reload()

    async def take(self, seconds):
        """Wait, and return the events since the last call, each with the node that it is about."""
        await anyio.sleep(seconds)
        self.taken, self.messages = [template_variables(message) for message in self.messages], []
        return [(each["event"], each["node"]) for each in self.taken]
