"""Daemons that ask each other directly, as those of a gossip cluster do."""

import anyio

from cronstable.api import FleetReport
from tests.daemons import Node


class Peer(Node):
    """A daemon that is its own ``PeerExchange``. A question takes ``latency`` seconds."""

    latency = 0.01

    @property
    def has_peers(self):
        return self.fleet.election == "scripted"

    async def run(self):
        if self.has_peers:
            self.host.publish(FleetReport("test", ({"node_name": self.name},), exchange=self))
        await super().run()

    def find_peers(self):
        return {node.name: node for node in self.fleet.nodes if node.is_running and node is not self}

    def list_peers(self):
        return list(self.find_peers())

    async def ask(self, name, request):
        await anyio.sleep(self.latency)
        peer = self.find_peers().get(name)
        if peer is None or peer.refuses(request):
            raise OSError("refused")
        answer = await peer.snapshot().cluster_runs.answer(request)
        assert len(answer) <= 256 * 1024
        return answer

    def refuses(self, request):
        return self.cut_off
