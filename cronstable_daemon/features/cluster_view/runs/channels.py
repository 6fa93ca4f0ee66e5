"""Chooses how updates reach the other nodes: through the state store, or over the peer exchange."""

from collections.abc import Callable

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.plugin.contract.cluster_runs import PeerExchange
from cronstable.plugin.contract.state_store import Topology
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.features.cluster_view.runs.peer_feed import PeerFeed
from cronstable_daemon.features.cluster_view.runs.replica import Replica


@define(kw_only=True, eq=False, repr=False, slots=False)
class ChannelSelector:
    """The ways to the other nodes that are in use now. Both are, while a shared store is down."""

    _loaded: LoadedConfig
    _state: StateClient
    _exchange: Callable[[], PeerExchange | None]
    _peer_feed: PeerFeed
    _replica: Replica

    @property
    def uses_exchange(self) -> bool:
        """True if updates go over the peer exchange, because no shared store is open."""
        return self._peer_feed.carries_rows and self._exchange() is not None

    @property
    def uses_store(self) -> bool:
        """True if updates go through the state store.

        A cluster without an exchange also tries a local store, because its nodes may share a machine.
        """
        is_local = self._state.info is not None and self._state.info.topology is Topology.SINGLE_NODE
        return self._state.shared or (is_local and self._loaded.config.cluster is not None and not self.uses_exchange)

    @property
    def takes_requests(self) -> bool:
        """True if another node could send a request through the store."""
        return self.uses_store and (self._loaded.config.cluster is not None or bool(self._replica.members))
