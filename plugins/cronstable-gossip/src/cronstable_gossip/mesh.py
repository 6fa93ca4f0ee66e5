"""The observability mesh: gossip that only shares run summaries and node stats, while another backend elects."""

from types import MappingProxyType
from typing import Final

import anyio

from cronstable.api import ElectionContext, Host, Seconds, Started
from cronstable_gossip.backend import GossipElection
from cronstable_gossip.network import Timeouts, TlsNetwork
from cronstable_gossip.settings import MeshSettings, normalise
from cronstable_gossip.wire import Transport

NAME = "observability"
SECTION: Final = f"cluster.{NAME}"
RETRY_INTERVAL: Final[Seconds] = 60.0


def make(settings: MeshSettings, host: Host) -> Mesh:
    """Create the service for ``cluster.observability``."""
    return Mesh(settings)


class Mesh:
    """A ``Service`` that feeds ``GET /fleet``. It has no effect on where jobs run."""

    def __init__(self, settings: MeshSettings) -> None:
        self._settings = settings

    async def run(self, host: Host, *, task_status: Started) -> None:
        """Serve and poll until cancelled, without delaying jobs. Log a failed start once and retry it every minute."""
        task_status.started()
        logged_error: str | None = None
        while True:
            try:
                await self._create_election(host).run(host, task_status=anyio.TASK_STATUS_IGNORED)
            except OSError as error:
                if str(error) != logged_error:
                    logged_error = str(error)
                    host.log.error("%s: cannot start, retrying every minute; jobs are not affected: %s", NAME, error)
            await host.clock.sleep(RETRY_INTERVAL)

    def _create_election(self, host: Host) -> GossipElection:
        section, name = self._settings.exchange, self._settings.node_name or host.snapshot().node_name
        timeouts = Timeouts(self._settings.connect_timeout, section.interval * 2 + self._settings.connect_timeout)
        peers = normalise(section.listen, section.peers, name)

        def network(instance_id: str) -> Transport:
            return TlsNetwork(host, section.listen, peers, section.tls, instance_id, timeouts, section=SECTION)

        context = ElectionContext(
            backend=NAME,
            node_name=name,
            settings=None,
            cluster=MappingProxyType({}),
            job_set_id=lambda: host.snapshot().job_set_id,
            connect_timeout=self._settings.connect_timeout,
            elect_leader=False,
            beside=MappingProxyType({NAME: {"shareNodeStats": self._settings.share_node_stats}}),
        )
        return GossipElection(context, host, section, network, log_prefix=NAME)
