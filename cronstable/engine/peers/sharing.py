"""Shares runs with the other nodes, through the state store or the peer exchange."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

import anyio
from anyio.abc import TaskGroup
from attrs import define

from cronstable.config.current import Current
from cronstable.election.manager import ClusterManager
from cronstable.engine.gate.rollout import Rollout
from cronstable.engine.journal.active import ActiveRuns
from cronstable.engine.journal.log_stores import LogStores
from cronstable.engine.journal.observer import RunObserver
from cronstable.engine.journal.recent_output import RecentOutput
from cronstable.engine.peers.cancelling import Cancelling
from cronstable.engine.peers.leader_calls import LeaderCalls
from cronstable.engine.peers.listening import AFTER_RUN, Listening
from cronstable.engine.peers.log_copies import NearCopies
from cronstable.engine.peers.messenger import Messenger
from cronstable.engine.peers.open_work import OpenWorkList
from cronstable.engine.peers.output import RunOutput
from cronstable.engine.peers.own_history import OwnHistory
from cronstable.engine.peers.own_work import OwnWork
from cronstable.engine.peers.peer_feed import PeerFeed
from cronstable.engine.peers.replica import Replica
from cronstable.engine.peers.rules.merging import ROWS_KEPT
from cronstable.engine.peers.rules.messages import (
    AskCancel,
    AskFates,
    AskHistory,
    AskOutput,
    AskRuns,
    AskWork,
    Changed,
    Request,
    Stopping,
    decode,
    encode,
)
from cronstable.engine.peers.self_description import SelfDescription
from cronstable.engine.peers.status_exchange import StatusExchange
from cronstable.engine.peers.stop_notices import StopNotices
from cronstable.engine.peers.store_feed import BUSY_INTERVAL, StoreFeed
from cronstable.engine.peers.store_requests import StoreRequests
from cronstable.engine.reporting.undone import UndoneList
from cronstable.engine.scope import JobScopes
from cronstable.engine.state.client import StateClient
from cronstable.model.clock import Seconds
from cronstable.model.cluster_runs import Coverage, JobRuns, Member
from cronstable.model.daily_counts import Day
from cronstable.model.decision import SILENT_SKIPS, DecisionRecord, Verdict
from cronstable.model.events import LeaderChanged
from cronstable.model.job import Job
from cronstable.model.runs import LiveRun, RunKey, RunRecord
from cronstable.plugin.contract.cluster_runs import OutputPage, PeerExchange
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.state_store import Topology
from cronstable.plugin.descriptors import Capability
from cronstable.system.shared_call import MAX_WAIT, SharedCall

PRUNE_INTERVAL: Final[Seconds] = 3600.0
NOT_CONNECTED: Final = (
    "only this node's runs are shown, because nothing connects the nodes; "
    "add a shared `state` store or `cluster.observability`"
)
NO_PEERS: Final = "only this node's runs are shown, because it is not in contact with its peers"


@define(kw_only=True, eq=False, repr=False, slots=False)
class RunSharing(RunObserver):
    """The runs of the whole cluster, as the web API and plugins see them.

    It announces this node's runs, and passes the requests of other nodes to their handlers. It implements
    ``cronstable.api.ClusterRuns``, which documents the queries.
    """

    _tasks: TaskGroup
    _current: Current
    _host: Host
    _state: StateClient
    _scopes: JobScopes
    _active: ActiveRuns
    _cluster: ClusterManager
    _own: OwnWork
    _leader: LeaderCalls
    _exchange: Callable[[], PeerExchange | None]
    _statuses: StatusExchange
    _rollout: Rollout
    _description: SelfDescription
    _replica: Replica
    _peer_feed: PeerFeed
    _notices: StopNotices
    _open_work: OpenWorkList
    _undone: UndoneList
    _own_history: OwnHistory
    _log_stores: LogStores
    _recent_output: RecentOutput

    def __attrs_post_init__(self) -> None:
        current, host, state, own, replica = self._current, self._host, self._state, self._own, self._replica
        clock, share_call = host.clock, partial(SharedCall, tasks=self._tasks, clock=host.clock, log=host.log)
        listening = self._listening = Listening(clock, own.is_busy)
        self._store = StoreFeed(
            state=state,
            replica=replica,
            clock=clock,
            current=current,
            listening=listening,
            deferred_ends=self._active.ends,
            share_call=share_call,
        )
        self._waits_checker = share_call(self._check_waits)
        self._requests = StoreRequests(
            tasks=self._tasks,
            host=host,
            state=state,
            replica=replica,
            feed=self._store,
            listening=listening,
            is_used=self._takes_requests,
        )
        messenger = Messenger(self._exchange, self._requests)
        self.output = RunOutput(
            host=host,
            state=state,
            stores=self._log_stores,
            near=NearCopies(stores=self._log_stores, recent=self._recent_output, host=host),
            replica=replica,
            messenger=messenger,
            own=own,
        )
        self.cancelling = Cancelling(
            own=own,
            cluster_runs=self,
            replica=replica,
            messenger=messenger,
            leader=self._leader,
            clock=clock,
            log=host.log,
        )

    @property
    def _uses_exchange(self) -> bool:
        """True if updates go over the peer exchange, because no shared store is open."""
        return self._peer_feed.carries_rows and self._exchange() is not None

    @property
    def _uses_store(self) -> bool:
        """True if updates go through the state store.

        A cluster without peers also tries a local store, because its nodes may share a machine.
        """
        is_local = self._state.info is not None and self._state.info.topology is Topology.SINGLE_NODE
        return self._state.shared or (is_local and self._current.config.cluster is not None and not self._uses_exchange)

    def _takes_requests(self) -> bool:
        """Return True if another node could send a request through the store."""
        return self._uses_store and (self._current.config.cluster is not None or bool(self._replica.members))

    # -- this node's runs ---------------------------------------------------------------------------------------------

    def on_admitted(self, job: Job, key: RunKey) -> None:
        self._listening.wake()

    def on_retry_changed(self, job: str) -> None:
        self._listening.wake()
        self._waits_checker.request()

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        self._listening.extend(AFTER_RUN)

    def on_started(self, job: Job, run: LiveRun) -> None:
        self._announce(job.name)

    def on_confirmed(self, job: Job, run: LiveRun) -> None:
        self._announce(job.name)

    def on_adopted(self, job: Job, run: LiveRun) -> None:
        self._listening.wake()
        self._announce(job.name)

    def on_left(self, job: Job, key: RunKey) -> None:
        self._announce(job.name)

    def on_recorded(self, record: RunRecord) -> None:
        self._replica.add_rows(record.key.job, [record], share=True)
        if record.node not in (None, self._current.node) and self._cluster.has_peers:
            self._replica.recorded_for_others.add((record.key.job, record.node or ""))
        self._announce(record.key.job)

    def on_decided(self, record: DecisionRecord) -> None:
        if self._state.shared and record.decision.reason in SILENT_SKIPS and record.scheduled_at is not None:
            self._store.expect(record.job, record.scheduled_at)
        elif record.decision.verdict is Verdict.DEFER or record.job in self._current.config.rules.by_job:
            self._waits_checker.request()

    async def _check_waits(self) -> None:
        """Notify the other nodes if the waiting attempts or the pools have changed since the last update."""
        self._statuses.share_retries({} if self._uses_exchange or self._state.shared else self._own.retries)
        if self._uses_store and self._replica.own_waits.refresh():
            self._store.announce_waits()
        elif self._uses_exchange and self._replica.own_waits.refresh():
            self._peer_feed.announce()

    def on_restored(self, job: str, rows: Sequence[RunRecord]) -> None:
        """Add rows that were read from the store."""
        self._replica.add_rows(job, rows, share=not self._state.shared)
        if len(rows) >= ROWS_KEPT:
            self._store.search_streak(job)

    def _announce(self, job: str) -> None:
        if self._uses_store or (self._state.configured and self._state.info is None):
            self._store.announce(job)
        if self._uses_exchange:
            self._peer_feed.announce()
        self._notices.wake()

    async def follow_term(self) -> None:
        """Notify the other nodes whenever this one gains or loses the lease, until cancelled."""
        self._share_term()
        async for _ in self._host.events(LeaderChanged):
            self._share_term()

    def _share_term(self) -> None:
        view = self._host.snapshot().cluster
        term = view.lease.fence if view is not None and view.is_leader and view.lease is not None else None
        if term != self._description.term:
            self._description.term = term
            if self._uses_store:
                self._store.announce_term()
            if self._uses_exchange:
                self._peer_feed.announce()

    async def run(self) -> None:
        """Exchange updates, expire silent members and prune the run table, until cancelled."""
        clock = self._host.clock
        await self._state.wait_first_open(BUSY_INTERVAL)
        pruned_at, jobs = clock.now().boot, self._current.jobs
        while True:
            if self._uses_store:
                self._store.tick(has_retries=bool(self._own.retries))
                self._listening.wake()  # The store may have opened, or a member joined, during a run.
            if self._uses_exchange:
                self._peer_feed.tick()
            await self._check_waits()  # Not every change comes with a decision.
            if not (self._uses_store and self._store.readable):
                self._replica.expire_members()
            now = clock.now()
            if jobs is not self._current.jobs or now.boot > pruned_at + PRUNE_INTERVAL:
                pruned_at, jobs = now.boot, self._current.jobs
                others = (name for each in self._host.snapshot().different_jobs for name in each.only_there)
                self._replica.prune({*jobs, *others})
            # Align with the daemon's other timers, so that an idle daemon wakes up less often.
            await clock.sleep(max(0.001, BUSY_INTERVAL - now.boot % BUSY_INTERVAL))

    async def serve(self) -> None:
        """Answer the requests that arrive through the store, until cancelled."""
        await self._requests.run(partial(self._answer, long_poll=True))

    async def announce_stop(self) -> None:
        """Tell the peers that this node starts nothing more, and which runs it has.

        Call this before its election ends.
        """
        self._description.stopped_at = int(self._host.clock.now().wall)
        if (self._cluster.has_peers or self._uses_exchange) and (exchange := self._exchange()) is not None:
            await self._notices.begin(exchange)

    async def finish(self) -> None:
        """Complete the last answers, and notify the other nodes that this one has stopped."""
        await self._requests.finish()
        await self._notices.finish()
        if self._uses_store and self._state.is_open:
            self._store.write_last()

    # -- queries ------------------------------------------------------------------------------------------------------

    @property
    def version(self) -> int:
        self._replica.copy_own_running()
        return self._replica.table.version

    async def refresh(self, job: str | None = None) -> None:
        if self._uses_exchange:
            await self._peer_feed.refresh()
        elif self._uses_store:
            await self._store.reader.refresh()
            if job is not None and self._list_unknown_nodes():
                with anyio.move_on_after(MAX_WAIT):
                    await self._store.load(job)
        await self._undone.refresh()

    def get_job(self, job: Job, node: str | None = None) -> JobRuns:
        self._replica.copy_own_running()
        table, cluster = self._replica.table, self._current.config.cluster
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
        if self._uses_exchange:
            missing = [f"{name} has not shared its runs" for name in self._list_unknown_nodes()]
            return Coverage("peers", "; ".join(self._peer_feed.list_problems() or missing) or None)
        if self._current.config.cluster is None and not self._state.shared:
            return Coverage("local")
        if self._state.configured and not (self._state.is_open and self._store.readable):
            return Coverage("store", "the state store does not answer, so the runs of other nodes may be missing")
        if not (self._state.shared or (self._uses_store and self._replica.members)):
            return Coverage("none", self._explain_isolation())
        if unknown := ", ".join(self._list_unknown_nodes()):
            return Coverage("store", f"{unknown} sent no update, so runs may appear late")
        lacking = ", ".join(sorted(self._replica.find_lacking()))
        return Coverage("store", f"the waiting attempts of {lacking} have not arrived yet" if lacking else None)

    def _explain_isolation(self) -> str:
        cluster = self._current.config.cluster
        has_peers = cluster is not None and Capability.LEASE not in cluster.backend.capabilities
        return NO_PEERS if has_peers else NOT_CONNECTED

    def _list_unknown_nodes(self) -> list[str]:
        """Return the leader and peers that have sent no update."""
        snapshot = self._host.snapshot()
        names = [] if snapshot.fleet is None else [node.get("node_name") for node in snapshot.fleet.nodes]
        names.append(None if snapshot.cluster is None else snapshot.cluster.leader)
        return sorted({name for name in names if isinstance(name, str)} - {snapshot.node_name, *self._replica.members})

    def _list_former_leaders(self) -> list[str]:
        """Return the nodes whose last update is from a term that has ended. A live node would have sent a new one."""
        view = self._host.snapshot().cluster
        if view is None or view.lease is None or view.lease.fence is None or not view.quorate:
            return []
        updates = filter(None, map(self._replica.get_update, self._replica.members))
        senders = (update.sender for update in updates if update.sender.name != view.leader)
        return [sender.name for sender in senders if sender.term is not None and sender.term < view.lease.fence]

    def list_members(self) -> Sequence[Member]:
        me = self._replica.sender()
        members = {name: Member(name, "unknown") for name in self._list_unknown_nodes()} | self._replica.members
        members |= {name: replace(members[name], status="silent") for name in self._list_former_leaders()}
        members[me.name] = Member(
            me.name, "up", me.address, me.version, self._host.clock.now().wall, drained=me.drained
        )
        members = {name: self._replica.add_waits(member) for name, member in members.items()}
        for each in self._statuses.list_statuses():
            if each.retries and (known := members.get(each.node, Member(each.node, "unknown"))).status == "unknown":
                members[each.node] = replace(known, status="up", retries=each.retries)
        return [members[name] for name in sorted(members)]

    def list_removed(self) -> Sequence[str]:
        self._replica.copy_own_running()
        table, jobs = self._replica.table, self._current.jobs
        return sorted(job for job in table.list_running_jobs() if job not in jobs and table.list_running_nodes(job))

    def list_changed(self, version: int) -> Sequence[tuple[str, str]]:
        return self._replica.table.list_changed(version)

    def read_output(self, job: str, run_id: str, node: str, after: int, *, saved: bool) -> AsyncIterator[OutputPage]:
        return self.output.read(node, AskOutput(job, run_id, after, saved))

    async def read_own_output(self, job: str, run_id: str, after: int, *, saved: bool) -> OutputPage:
        return await self.output.read_own(AskOutput(job, run_id, after, saved))

    async def answer(self, request: bytes) -> bytes:
        if (found := self._statuses.answer(request) or self._rollout.answer(request)) is not None:
            return found
        return await self._answer(decode(request, Request), long_poll=False)

    async def _answer(self, request: Request, *, long_poll: bool) -> bytes:
        """Answer another node. With ``long_poll``, a request for output waits a while for new lines."""
        match request:
            case AskOutput():
                return encode(await (self.output.wait_own if long_poll else self.output.read_own)(request))
            case AskWork() | AskCancel():
                return encode(await self.cancelling.answer(request))
            case AskRuns():
                self._notices.follow(request)
                self._peer_feed.note_caller(request)
                return encode(self._peer_feed.answer(request))
            case Stopping():
                return encode(self._peer_feed.receive(request.update))
            case AskFates():
                return encode(await self._open_work.answer(request))
            case AskHistory():
                return encode(await self._own_history.answer(request))
            case Changed():
                self._peer_feed.fetch(request.node)
        return encode(None)
