"""Answers the questions of the web API, of plugins and of other features about the runs of all nodes."""

from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from typing import Final

import anyio
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.config.validation.peers import has_peers
from cronstable.model.cluster_runs import Coverage, JobRuns, Member
from cronstable.model.daily_counts import Day
from cronstable.model.job import Job
from cronstable.plugin.contract.cluster_runs import OutputPage
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.longest_successes import LongestSuccesses
from cronstable_daemon.features.cluster_view.output.messages import AskOutput
from cronstable_daemon.features.cluster_view.output.run_output import RunOutput
from cronstable_daemon.features.cluster_view.own_work import OwnWork
from cronstable_daemon.features.cluster_view.requests.handlers import RequestHandlers
from cronstable_daemon.features.cluster_view.runs.channels import ChannelSelector
from cronstable_daemon.features.cluster_view.runs.peer_feed import PeerFeed
from cronstable_daemon.features.cluster_view.runs.replica import Replica
from cronstable_daemon.features.cluster_view.runs.store_feed import StoreFeed
from cronstable_daemon.features.cluster_view.statuses.status_exchange import StatusExchange
from cronstable_daemon.lifecycle.host import DaemonHost
from cronstable_daemon.system.shared_call import MAX_WAIT

NOT_CONNECTED: Final = (
    "only this node's runs are shown, because nothing connects the nodes; "
    "add a shared `state` store or `cluster.observability`"
)
NO_PEERS: Final = "only this node's runs are shown, because it is not in contact with its peers"


@define(kw_only=True, eq=False, repr=False, slots=False)
class SharedRuns:
    """Implements ``cronstable.api.ClusterRuns``, which documents the methods."""

    _loaded: LoadedConfig
    _host: DaemonHost
    _own: OwnWork
    _state: StateClient
    _scopes: JobScopes
    _longest: LongestSuccesses
    _statuses: StatusExchange
    _replica: Replica
    _channels: ChannelSelector
    _store: StoreFeed
    _peer_feed: PeerFeed
    _output: RunOutput
    _handlers: RequestHandlers

    @property
    def version(self) -> int:
        self._replica.copy_own_running()
        return self._replica.table.version

    async def refresh(self, job: str | None = None) -> None:
        if self._channels.uses_exchange:
            await self._peer_feed.refresh()
        elif self._channels.uses_store:
            await self._store.reader.refresh()
            if job is not None and self._list_unknown_nodes():
                with anyio.move_on_after(MAX_WAIT):
                    await self._store.load(job)
        for observer in self._replica.observers:
            await observer.wait_until_current()

    def get_job(self, job: Job, node: str | None = None) -> JobRuns:
        runs = self._get_runs(job, node)
        if not runs.running:
            return runs
        _, oldest = runs.running[0]
        longest = self._longest.find(job.name, self._replica.table.list_rows(job.name), oldest.started_at)
        nodes = {name: replace(part, longest_success=longest) for name, part in runs.nodes.items()}
        return replace(runs, nodes=nodes, longest_success=longest)

    def _get_runs(self, job: Job, node: str | None) -> JobRuns:
        self._replica.copy_own_running()
        table, cluster = self._replica.table, self._loaded.config.cluster
        if node is not None:
            return table.get_on_node(job.name, node)
        if self._scopes.is_elected(job):
            return table.get(job.name)
        others = {name for name, member in self._replica.members.items() if member.status == "up"}
        if cluster is None and not others:
            return table.get(job.name)
        recent = table.list_recent_nodes(job.name, self._host.clock.now().wall)
        return table.get(job.name, set(filter(job.options.runs_on, (self._replica.node, *others, *recent))))

    def get_day(self, job: str, own: Day | None, node: str | None = None) -> Day | None:
        return self._replica.get_day(job, own, node)

    def get_coverage(self) -> Coverage:
        if self._channels.uses_exchange:
            missing = [f"{name} has not shared its runs" for name in self._list_unknown_nodes()]
            return Coverage("peers", "; ".join(self._peer_feed.list_problems() or missing) or None)
        if self._loaded.config.cluster is None and not self._state.shared:
            return Coverage("local")
        if self._state.configured and not (self._state.is_open and self._store.readable):
            return Coverage("store", "the state store does not answer, so the runs of other nodes may be missing")
        if not (self._state.shared or (self._channels.uses_store and self._replica.members)):
            return Coverage("none", self._explain_isolation())
        if unknown := ", ".join(self._list_unknown_nodes()):
            return Coverage("store", f"{unknown} sent no update, so runs may appear late")
        lacking = ", ".join(sorted(self._replica.find_lacking()))
        return Coverage("store", f"the waiting attempts of {lacking} have not arrived yet" if lacking else None)

    def _explain_isolation(self) -> str:
        return NO_PEERS if has_peers(self._loaded.config.cluster) else NOT_CONNECTED

    def _list_unknown_nodes(self) -> list[str]:
        """Return the leader and peers that have sent no update."""
        # Each alert asks for this, and a whole snapshot would cost more than the rest of its message.
        fleet = next(iter(self._host.fleet.values()), None)
        view = self._own.get_view()
        names = [] if fleet is None else [node.get("node_name") for node in fleet.nodes]
        names.append(None if view is None else view.leader)
        return sorted({name for name in names if isinstance(name, str)} - {self._loaded.node, *self._replica.members})

    def _list_former_leaders(self) -> list[str]:
        """Return the nodes whose last update is from a term that has ended. A live node would have sent a new one."""
        view = self._own.get_view()
        if view is None or view.lease is None or view.lease.fence is None or not view.quorate:
            return []
        former = []
        for update in filter(None, map(self._replica.get_update, self._replica.members)):
            sender = update.sender
            has_old_term = sender.term is not None and sender.term < view.lease.fence
            if has_old_term and sender.name != view.leader:
                former.append(sender.name)
        return former

    def list_members(self) -> Sequence[Member]:
        me = self._replica.sender()
        members = {name: Member(name, "unknown") for name in self._list_unknown_nodes()} | self._replica.members
        members |= {name: replace(members[name], status="silent") for name in self._list_former_leaders()}
        if self._store.may_have_missed_updates and not self._channels.uses_exchange:
            silent = [each for each in members.values() if each.status == "silent"]
            members |= {each.name: replace(each, is_unheard=True) for each in silent}
        members[me.name] = me.to_member(self._host.clock.now().wall)
        members = {name: self._replica.add_waits(member) for name, member in members.items()}
        for each in self._statuses.list_statuses():
            if each.retries and (known := members.get(each.node, Member(each.node, "unknown"))).status == "unknown":
                members[each.node] = replace(known, status="up", retries=each.retries)
        return [members[name] for name in sorted(members) if not self._replica.has_left(name)]

    def list_removed(self) -> Sequence[str]:
        self._replica.copy_own_running()
        table, jobs = self._replica.table, self._loaded.jobs
        return sorted(job for job in table.list_running_jobs() if job not in jobs and table.list_running_nodes(job))

    def list_changed(self, version: int) -> Sequence[tuple[str, str]]:
        return self._replica.table.list_changed(version)

    def read_output(self, job: str, run_id: str, node: str, after: int, *, saved: bool) -> AsyncIterator[OutputPage]:
        return self._output.read(node, AskOutput(job, run_id, after, saved))

    async def read_own_output(self, job: str, run_id: str, after: int, *, saved: bool) -> OutputPage:
        return await self._output.read_own(AskOutput(job, run_id, after, saved))

    async def answer(self, request: bytes) -> bytes:
        return await self._handlers.answer_peer(request)
