"""Names this site: a cluster or a single daemon. A runner uses the name to keep the runs of two sites apart."""

from typing import Final

import anyio

from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Seconds
from cronstable_daemon.engine.state.client import Absent, Conflict, StateClient, Stored, Unavailable
from cronstable_daemon.system.shared_read import SharedRead

DOCUMENT: Final = "site"
STORE_TIMEOUT: Final[Seconds] = 2.0


class SiteName:
    """Finds a name that the daemons of one site share, and that other sites do not have.

    The configuration cannot give it, because two sites can have equal files. In doubt, the name is this daemon's random
    ``token``: two sites with one name lose runs, while two names in one site only cost the engine's check for doubles.
    """

    def __init__(self, state: StateClient, cluster: ClusterManager, token: str) -> None:
        self._state = state
        self._cluster = cluster
        self._name = token
        self._stored = SharedRead(self._read_or_create)

    async def read(self) -> str:
        """Return the name. While the store is away, its last answer counts."""
        if self._cluster.elects and not self._state.shared:
            return self._join_node_names() or self._name
        if self._state.is_open:
            with anyio.move_on_after(STORE_TIMEOUT):
                self._name = await self._stored.get()
        return self._name

    async def _read_or_create(self) -> str:
        found: Stored | Absent | Conflict | Unavailable = await self._state.get(DOCUMENT)
        if isinstance(found, Absent):
            found = await self._state.put(DOCUMENT, {"name": self._name}, None)
        if isinstance(found, Conflict):
            found = await self._state.get(DOCUMENT)
        return str(found.data.get("name", self._name)) if isinstance(found, Stored) else self._name

    def _join_node_names(self) -> str | None:
        """Return None if the backend lists no peers."""
        view = self._cluster.view()
        if view is None or not view.peers:
            return None
        peers = {peer.node_name for peer in view.peers if peer.node_name}
        return " ".join(sorted({view.node_name, *peers}))
