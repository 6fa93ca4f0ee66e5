"""Shares runs with the other nodes, through the state store or the peer exchange."""

from collections.abc import Callable, Sequence
from typing import Final

from anyio.abc import TaskGroup
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.decision import SILENT_SKIPS, DecisionRecord, Verdict
from cronstable.model.events import LeaderChanged
from cronstable.model.job import Job
from cronstable.model.runs import LiveRun, RunKey, RunRecord
from cronstable.plugin.contract.cluster_runs import PeerExchange
from cronstable.plugin.contract.host import Host
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.rules.records import make_stream_name
from cronstable_daemon.features.cluster_view.own_work import OwnWork
from cronstable_daemon.features.cluster_view.rules.merging import ROWS_KEPT
from cronstable_daemon.features.cluster_view.rules.messages import AskRuns, Update
from cronstable_daemon.features.cluster_view.runs.channels import ChannelSelector
from cronstable_daemon.features.cluster_view.runs.listening import AFTER_RUN, ListeningWindow
from cronstable_daemon.features.cluster_view.runs.peer_feed import PeerFeed
from cronstable_daemon.features.cluster_view.runs.replica import Replica
from cronstable_daemon.features.cluster_view.runs.self_description import SelfDescription
from cronstable_daemon.features.cluster_view.runs.stop_notices import StopNotices
from cronstable_daemon.features.cluster_view.runs.store_feed import BUSY_INTERVAL, StoreFeed
from cronstable_daemon.features.cluster_view.statuses.status_exchange import StatusExchange
from cronstable_daemon.system.shared_call import SharedCall

PRUNE_INTERVAL: Final[Seconds] = 3600.0


@define(kw_only=True, eq=False, repr=False, slots=False)
class RunSharing(RunObserver):
    """Announces each change of this node's runs, and keeps the replica current."""

    _tasks: TaskGroup
    _loaded: LoadedConfig
    _host: Host
    _state: StateClient
    _cluster: ClusterManager
    _own: OwnWork
    _exchange: Callable[[], PeerExchange | None]
    _statuses: StatusExchange
    _description: SelfDescription
    _replica: Replica
    _channels: ChannelSelector
    _store: StoreFeed
    _peer_feed: PeerFeed
    _notices: StopNotices
    _listening: ListeningWindow

    def __attrs_post_init__(self) -> None:
        self._waits_checker = SharedCall(
            self._check_waits, tasks=self._tasks, clock=self._host.clock, log=self._host.log
        )

    def on_admitted(self, job: Job, key: RunKey) -> None:
        self._listening.wake()

    def on_retry_changed(self, job: str) -> None:
        self._listening.wake()
        self._waits_checker.request()

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        self._listening.extend(AFTER_RUN)
        if record is None:
            self._announce(job.name)

    def on_started(self, job: Job, run: LiveRun) -> None:
        self._announce(job.name)

    def on_confirmed(self, job: Job, run: LiveRun) -> None:
        self._announce(job.name)

    def on_adopted(self, job: Job, run: LiveRun) -> None:
        self._listening.wake()
        self._announce(job.name)

    def on_cancelled(self, run: LiveRun) -> None:
        self._announce(run.key.job)

    def on_stuck(self, job: Job, run: LiveRun) -> None:
        self._announce(job.name)

    def on_recorded(self, record: RunRecord) -> None:
        self._replica.add_rows(record.key.job, [record], share=True)
        if record.node not in (None, self._loaded.node) and self._cluster.has_peers:
            self._replica.recorded_for_others.add((record.key.job, record.node or ""))
        self._announce(record.key.job)

    def on_decided(self, record: DecisionRecord) -> None:
        if self._state.shared and record.decision.reason in SILENT_SKIPS and record.scheduled_at is not None:
            self._store.expect(record.job, record.scheduled_at)
        elif record.decision.verdict is Verdict.DEFER or record.job in self._loaded.config.rules.by_job:
            self._listening.wake()
            self._waits_checker.request()

    async def _check_waits(self) -> None:
        """Notify the other nodes if the waiting attempts or the pools have changed since the last update."""
        self._statuses.share_retries({} if self._channels.uses_exchange or self._state.shared else self._own.retries)
        if self._channels.uses_store and self._replica.own_waits.refresh():
            self._store.announce_waits()
        elif self._channels.uses_exchange and self._replica.own_waits.refresh():
            self._peer_feed.announce()

    def on_restored(self, job: str, rows: Sequence[RunRecord]) -> None:
        """Add rows that were read from the store. The other nodes may have read it before the reserve's rows came."""
        if self._state.shared and self._state.has_writes_from_reserve(make_stream_name("runs", job)):
            self._replica.add_rows(job, [row for row in rows if row.node == self._loaded.node], share=True)
            self._announce(job)
        self._replica.add_rows(job, rows, share=not self._state.shared)
        if len(rows) >= ROWS_KEPT:
            self._store.search_streak(job)

    def on_rolled_back(self, after: EpochSeconds, until: EpochSeconds) -> None:
        if self._state.shared:
            self._store.announce_all()

    def _announce(self, job: str) -> None:
        if self._channels.uses_store or (self._state.configured and self._state.info is None):
            self._store.announce(job)
        if self._channels.uses_exchange:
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
            if self._channels.uses_store:
                self._store.announce_term()
            if self._channels.uses_exchange:
                self._peer_feed.announce()

    async def run(self) -> None:
        """Exchange updates, expire silent members and prune the run table, until cancelled."""
        clock = self._host.clock
        await self._state.wait_first_open(BUSY_INTERVAL)
        pruned_at, jobs = clock.now().boot, self._loaded.names.in_use
        while True:
            if self._channels.uses_store:
                self._store.tick(has_retries=bool(self._own.retries))
                self._listening.wake()  # The store may have opened, or a member joined, during a run.
            if self._channels.uses_exchange:
                self._peer_feed.tick()
            await self._check_waits()  # Not every change comes with a decision.
            if not (self._channels.uses_store and self._store.readable):
                self._replica.expire_members()
            now = clock.now()
            # During a reload, the table has the rows under the names in force, and not yet under the configured ones.
            if jobs is not self._loaded.names.in_use or now.boot > pruned_at + PRUNE_INTERVAL:
                pruned_at, jobs = now.boot, self._loaded.names.in_use
                others = (name for each in self._host.snapshot().different_jobs for name in each.only_there)
                self._replica.prune({*jobs, *others})
            # Align with the daemon's other timers, so that an idle daemon wakes up less often.
            await clock.sleep(max(0.001, BUSY_INTERVAL - now.boot % BUSY_INTERVAL))

    async def announce_stop(self) -> None:
        """Tell the peers that this node starts nothing more, and which runs it has.

        Call this before its election ends.
        """
        self._description.stopped_at = int(self._host.clock.now().wall)
        talks_to_peers = self._cluster.has_peers or self._channels.uses_exchange
        if talks_to_peers and (exchange := self._exchange()) is not None:
            await self._notices.begin(exchange)

    async def finish(self) -> None:
        """Notify the other nodes that this one has stopped."""
        await self._notices.finish()
        if self._channels.uses_store and self._state.is_open:
            self._store.write_last()

    async def answer(self, request: AskRuns) -> Update:
        """Return the update that a peer asks for."""
        self._notices.follow(request)
        self._peer_feed.note_caller(request)
        return self._peer_feed.answer(request)
