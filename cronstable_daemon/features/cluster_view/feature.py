"""Builds the view of the cluster, and connects it to the daemon."""

from functools import partial

from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.features.cluster_view.output.log_copies import NearCopies
from cronstable_daemon.features.cluster_view.output.messages import AskLogs, AskOutput
from cronstable_daemon.features.cluster_view.output.remote_copies import RemoteCopies
from cronstable_daemon.features.cluster_view.output.run_output import RunOutput
from cronstable_daemon.features.cluster_view.own_work import OwnWork
from cronstable_daemon.features.cluster_view.requests.handlers import RequestHandlers
from cronstable_daemon.features.cluster_view.requests.messenger import Messenger
from cronstable_daemon.features.cluster_view.requests.store_requests import StoreRequests
from cronstable_daemon.features.cluster_view.rules.messages import AskRuns, Changed, Stopping
from cronstable_daemon.features.cluster_view.rules.waits import WaitLog
from cronstable_daemon.features.cluster_view.runs.channels import ChannelSelector
from cronstable_daemon.features.cluster_view.runs.listening import ListeningWindow
from cronstable_daemon.features.cluster_view.runs.peer_feed import PeerFeed
from cronstable_daemon.features.cluster_view.runs.replica import Replica
from cronstable_daemon.features.cluster_view.runs.self_description import SelfDescription
from cronstable_daemon.features.cluster_view.runs.sharing import RunSharing
from cronstable_daemon.features.cluster_view.runs.stop_notices import StopNotices
from cronstable_daemon.features.cluster_view.runs.store_feed import StoreFeed
from cronstable_daemon.features.cluster_view.shared_runs import SharedRuns
from cronstable_daemon.features.cluster_view.statuses.differences import DifferenceFinder
from cronstable_daemon.features.cluster_view.statuses.leader_calls import LeaderCalls
from cronstable_daemon.features.cluster_view.statuses.status_exchange import StatusExchange
from cronstable_daemon.features.cluster_view.statuses.transports import StatusMessage
from cronstable_daemon.lifecycle.components.components import Components
from cronstable_daemon.lifecycle.features import Feature, SnapshotFields
from cronstable_daemon.lifecycle.phases import Phases
from cronstable_daemon.system.shared_call import SharedCall


class ClusterViewFeature(Feature):
    """The components that share this node's work with the other nodes, and read theirs."""

    def __init__(self, core: Components) -> None:
        self.own_work = OwnWork(
            loaded=core.loaded_config,
            cluster=core.cluster_manager,
            scopes=core.job_scopes,
            active=core.active_runs,
            retries=core.retry_manager,
            admissions=core.admission_controller,
            late_starts=core.late_start_queue,
            postponed=core.postponed_times,
        )
        self._build_statuses(core)
        self._build_replica(core)
        self._build_feeds(core)
        self._build_requests(core)
        self._build_queries(core)
        self.request_handlers.serve(StatusMessage, self.status_exchange.answer)
        self.request_handlers.serve(AskRuns, self._run_sharing.answer)
        self.request_handlers.serve(Changed, self.peer_feed.fetch)
        self.request_handlers.serve(Stopping, self.peer_feed.receive)
        self.request_handlers.serve(AskOutput, self._run_output.read_own, through_store=self._run_output.wait_own)
        self.request_handlers.serve(AskLogs, self._run_output.list_own)

    def _build_statuses(self, core: Components) -> None:
        self.differences = DifferenceFinder(
            loaded=core.loaded_config,
            cluster=core.cluster_manager,
            threads=core.daemon_host.threads,
            clock=core.clock,
            log=core.log,
        )
        self.status_exchange = StatusExchange(
            loaded=core.loaded_config,
            cluster=core.cluster_manager,
            claims=core.claim_log_client,
            state=core.state_client,
            exchange=core.daemon_host.find_exchange,
            pauses=core.pause_tracker,
            mutes=core.mute_tracker,
            differences=self.differences,
            clock=core.clock,
            ids=core.ids,
            log=core.log,
        )
        self.leader_calls = LeaderCalls(
            tasks=core.tasks,
            loaded=core.loaded_config,
            cluster=core.cluster_manager,
            claims=core.claim_log_client,
            gate=core.gate,
            status_exchange=self.status_exchange,
            clock=core.clock,
            ids=core.ids,
            log=core.log,
        )

    def _build_replica(self, core: Components) -> None:
        self.self_description = SelfDescription(
            loaded=core.loaded_config, own=self.own_work, log_stores=core.log_stores, clock=core.clock, ids=core.ids
        )
        self.replica = Replica(
            clock=core.clock,
            loaded=core.loaded_config,
            sender=self.self_description.describe_sender,
            live=core.active_runs.get_live_runs,
            is_busy=self.own_work.is_busy,
            on_silent=core.run_lists.request_scan,
            cluster=core.cluster_manager,
            own_waits=WaitLog(self.self_description.read_waits),
        )

    def _build_feeds(self, core: Components) -> None:
        exchange = core.daemon_host.find_exchange
        share_call = partial(SharedCall, tasks=core.tasks, clock=core.clock, log=core.log)
        self._listening = ListeningWindow(core.clock, self.own_work.is_busy)
        self.store_feed = StoreFeed(
            rows=core.row_reader,
            state=core.state_client,
            replica=self.replica,
            clock=core.clock,
            loaded=core.loaded_config,
            listening=self._listening,
            deferred_ends=core.deferred_ends,
            share_call=share_call,
        )
        self.peer_feed = PeerFeed(
            exchange=exchange, replica=self.replica, state=core.state_client, clock=core.clock, share_call=share_call
        )
        self.stop_notices = StopNotices(tasks=core.tasks, feed=self.peer_feed, own=self.own_work)
        self._channels = ChannelSelector(
            loaded=core.loaded_config,
            state=core.state_client,
            exchange=exchange,
            peer_feed=self.peer_feed,
            replica=self.replica,
        )
        self._run_sharing = RunSharing(
            tasks=core.tasks,
            loaded=core.loaded_config,
            host=core.daemon_host,
            state=core.state_client,
            cluster=core.cluster_manager,
            own=self.own_work,
            exchange=exchange,
            statuses=self.status_exchange,
            description=self.self_description,
            replica=self.replica,
            channels=self._channels,
            store=self.store_feed,
            peer_feed=self.peer_feed,
            notices=self.stop_notices,
            listening=self._listening,
        )

    def _build_requests(self, core: Components) -> None:
        self.request_handlers = RequestHandlers()
        self._store_requests = StoreRequests(
            tasks=core.tasks,
            host=core.daemon_host,
            state=core.state_client,
            replica=self.replica,
            feed=self.store_feed,
            listening=self._listening,
            channels=self._channels,
            handlers=self.request_handlers,
        )
        self.messenger = Messenger(core.daemon_host.find_exchange, self._store_requests)

    def _build_queries(self, core: Components) -> None:
        self._run_output = RunOutput(
            tasks=core.tasks,
            host=core.daemon_host,
            state=core.state_client,
            names=core.loaded_config.names,
            stores=core.log_stores,
            near=NearCopies(
                loaded=core.loaded_config, stores=core.log_stores, recent=core.recent_output, host=core.daemon_host
            ),
            remote=RemoteCopies(
                host=core.daemon_host, stores=core.log_stores, replica=self.replica, messenger=self.messenger
            ),
            replica=self.replica,
            own=self.own_work,
        )
        self.shared_runs = SharedRuns(
            loaded=core.loaded_config,
            host=core.daemon_host,
            own=self.own_work,
            state=core.state_client,
            scopes=core.job_scopes,
            longest=core.longest_successes,
            statuses=self.status_exchange,
            replica=self.replica,
            channels=self._channels,
            store=self.store_feed,
            peer_feed=self.peer_feed,
            output=self._run_output,
            handlers=self.request_handlers,
        )

    def list_observers(self) -> list[RunObserver]:
        return [self._run_sharing]

    def list_phases(self) -> Phases:
        sharing, statuses = self._run_sharing, self.status_exchange
        return Phases(
            service_loops=[sharing.run, self._store_requests.run, sharing.follow_term, statuses.run_during_stop],
            on_load=[self.differences.load, statuses.wake],
            scheduling_loops=[statuses.run],
            on_stop=[statuses.stop],
            stop_steps=[sharing.announce_stop],
            flush_steps=[statuses.finish, self._store_requests.finish, sharing.finish],
        )

    def fill_snapshot(self, fields: SnapshotFields) -> None:
        fields.cluster_runs = self.shared_runs
        fields.run_logs = self._run_output
        fields.different_jobs = self.differences.lasting
        fields.output_faults = {**fields.output_faults, **self._run_output.describe_faults()}
        if warning := self.status_exchange.describe_zones():
            fields.warnings = {**fields.warnings, "zone-warning": warning}
