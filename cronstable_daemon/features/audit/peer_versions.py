"""Gives a node with a new store the versions of the jobs from before that store.

Without them, the node would not list the undone work of a job that was removed or disabled before it came.
"""

from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import EpochSeconds
from cronstable.plugin.contract.cluster_runs import PeerExchange
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.engine.state.rules.versions import MAX_BYTES, JobVersion
from cronstable_daemon.features.audit.rules.messages import AskVersions, VersionsPage
from cronstable_daemon.features.audit.undone import UndoneList
from cronstable_daemon.features.cluster_view.rules.messages import PAGE_BYTES, decode, encode, take_page

MAX_PAGES: Final = 2 * MAX_BYTES // PAGE_BYTES
"""More pages than a full record needs. It ends the questions to a peer whose answers never end."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class PeerVersions:
    """Asks a peer for its versions, and answers that question."""

    _loaded: LoadedConfig
    _versions: JobVersions
    _undone: UndoneList

    async def learn_from(self, exchange: PeerExchange, node: str, created_at: EpochSeconds) -> None:
        """Add a peer's versions from before ``created_at``, the creation of this node's store.

        Raise ``OSError`` or ``ValueError`` if the peer or the store fails. The caller then tries again later.
        """
        cluster = self._loaded.config.cluster
        if cluster is None or not cluster.elect_leader:
            return  # Without an election, the peer's jobs need not be this node's.
        found = await _fetch(exchange, node)
        if await self._versions.add_earlier(found, created_at):
            self._undone.request_all()

    async def answer(self, request: AskVersions) -> VersionsPage:
        """Return as many of this node's versions as fit into a message."""
        if (record := await self._versions.read_record()) is None:
            raise ValueError("the state store does not answer")
        versions, more = take_page(record.versions[request.skip :])
        return VersionsPage(versions, record.at, more)


async def _fetch(exchange: PeerExchange, node: str) -> list[JobVersion]:
    """Return a peer's versions, from as many pages as it takes."""
    versions: list[JobVersion] = []
    stored_at = None
    for _ in range(MAX_PAGES):
        answer = await exchange.ask(node, encode(AskVersions(skip=len(versions))))
        page: VersionsPage = decode(answer, VersionsPage)
        if stored_at not in (None, page.stored_at):
            raise ValueError("its jobs were edited between two pages")
        stored_at = page.stored_at
        versions += page.versions
        if not page.more:
            return versions
    raise ValueError("its answer does not end")
