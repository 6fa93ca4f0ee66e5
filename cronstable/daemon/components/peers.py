"""Builds what the nodes of a cluster ask and tell each other."""

from __future__ import annotations

from functools import partial

from cronstable.daemon.components.components import Components
from cronstable.engine.peers.differences import Differences
from cronstable.engine.peers.former_owners import FormerOwners
from cronstable.engine.peers.histories import ClusterHistories
from cronstable.engine.peers.leader_calls import LeaderCalls
from cronstable.engine.peers.lost_work import LostWork
from cronstable.engine.peers.open_work import OpenWorkList
from cronstable.engine.peers.other_owners import OtherOwners
from cronstable.engine.peers.own_history import OwnHistory
from cronstable.engine.peers.own_work import OwnWork
from cronstable.engine.peers.peer_feed import PeerFeed
from cronstable.engine.peers.replica import Replica
from cronstable.engine.peers.rules.departures import Departures
from cronstable.engine.peers.rules.waits import WaitLog
from cronstable.engine.peers.self_description import SelfDescription
from cronstable.engine.peers.sharing import RunSharing
from cronstable.engine.peers.status_exchange import StatusExchange
from cronstable.engine.peers.stop_notices import StopNotices
from cronstable.engine.peers.undone_watch import UndoneWatch
from cronstable.system.shared_call import SharedCall


def build_status_exchange(parts: Components) -> None:
    """Build the exchange of node statuses, and the calls to the leader that it carries."""
    parts.differences = Differences(
        current=parts.current,
        cluster=parts.cluster_manager,
        threads=parts.daemon_host.threads,
        clock=parts.clock,
        log=parts.log,
    )
    parts.status_exchange = StatusExchange(
        current=parts.current,
        cluster=parts.cluster_manager,
        claims=parts.local_claims,
        state=parts.state_client,
        exchange=parts.daemon_host.find_exchange,
        pauses=parts.pauses,
        differences=parts.differences,
        clock=parts.clock,
        ids=parts.ids,
        log=parts.log,
    )
    parts.leader_calls = LeaderCalls(
        tasks=parts.tasks,
        current=parts.current,
        cluster=parts.cluster_manager,
        claims=parts.local_claims,
        gate=parts.gate,
        status_exchange=parts.status_exchange,
        clock=parts.clock,
        ids=parts.ids,
        log=parts.log,
    )


def build_replica(parts: Components) -> None:
    """Build this node's copy of the other nodes' runs, and its feed from the peers."""
    parts.own_work = OwnWork(
        current=parts.current,
        cluster=parts.cluster_manager,
        scopes=parts.job_scopes,
        active=parts.active_runs,
        retries=parts.retries,
        admissions=parts.admissions,
    )
    parts.departures = Departures()
    parts.self_description = SelfDescription(
        current=parts.current,
        own=parts.own_work,
        departures=parts.departures,
        log_stores=parts.log_stores,
        clock=parts.clock,
        ids=parts.ids,
    )
    parts.replica = Replica(
        clock=parts.clock,
        current=parts.current,
        sender=parts.self_description.describe_sender,
        live=parts.active_runs.get_live_runs,
        is_busy=parts.own_work.is_busy,
        on_silent=parts.run_lists.request_scan,
        on_row=parts.undone_list.on_recorded,
        cluster=parts.cluster_manager,
        own_waits=WaitLog(parts.self_description.read_waits),
        departures=parts.departures,
    )
    parts.peer_feed = PeerFeed(
        exchange=parts.daemon_host.find_exchange,
        replica=parts.replica,
        state=parts.state_client,
        clock=parts.clock,
        share_call=partial(SharedCall, tasks=parts.tasks, clock=parts.clock, log=parts.log),
    )
    parts.stop_notices = StopNotices(tasks=parts.tasks, feed=parts.peer_feed, own=parts.own_work)
    parts.former_owners = FormerOwners(
        cluster=parts.cluster_manager, own=parts.own_work, replica=parts.replica, feed=parts.peer_feed
    )


def build_sharing(parts: Components) -> None:
    """Build what answers the other nodes, and what takes over a lost node's work without a claim log."""
    parts.open_work_list = OpenWorkList(
        cluster=parts.cluster_manager,
        state=parts.state_client,
        scopes=parts.job_scopes,
        gate=parts.gate,
        due=parts.due_queue,
        catch_up=parts.catch_up,
        overlap=parts.listed_overlap,
        own=parts.own_work,
        replica=parts.replica,
        feed=parts.peer_feed,
        clock=parts.clock,
    )
    parts.own_history = OwnHistory(
        current=parts.current,
        state=parts.state_client,
        history=parts.run_history,
        gate=parts.gate,
        due=parts.due_queue,
        snapshots=parts.job_set_snapshots,
        active=parts.active_runs,
        replica=parts.replica,
        threads=parts.daemon_host.threads,
        clock=parts.clock,
    )
    parts.run_sharing = RunSharing(
        cluster=parts.cluster_manager,
        tasks=parts.tasks,
        current=parts.current,
        host=parts.daemon_host,
        state=parts.state_client,
        scopes=parts.job_scopes,
        active=parts.active_runs,
        own=parts.own_work,
        leader=parts.leader_calls,
        exchange=parts.daemon_host.find_exchange,
        statuses=parts.status_exchange,
        rollout=parts.rollout,
        description=parts.self_description,
        replica=parts.replica,
        peer_feed=parts.peer_feed,
        notices=parts.stop_notices,
        open_work=parts.open_work_list,
        undone=parts.undone_list,
        own_history=parts.own_history,
        log_stores=parts.log_stores,
        recent_output=parts.recent_output,
    )
    parts.cluster_histories = ClusterHistories(
        current=parts.current,
        state=parts.state_client,
        scopes=parts.job_scopes,
        gate=parts.gate,
        snapshots=parts.job_set_snapshots,
        catch_up=parts.catch_up,
        own=parts.own_work,
        own_history=parts.own_history,
        replica=parts.replica,
        runs=parts.run_sharing,
        exchange=parts.daemon_host.find_exchange,
        clock=parts.clock,
    )
    parts.undone_watch = UndoneWatch(
        current=parts.current,
        gate=parts.gate,
        undone=parts.undone_list,
        histories=parts.cluster_histories,
        alerts=parts.alerts,
        threads=parts.daemon_host.threads,
        clock=parts.clock,
        log=parts.log,
    )
    parts.lost_work = LostWork(
        cluster=parts.cluster_manager,
        state=parts.state_client,
        gate=parts.gate,
        own=parts.own_work,
        exchange=parts.daemon_host.find_exchange,
        sharing=parts.run_sharing,
        replica=parts.replica,
        notices=parts.stop_notices,
        open=parts.open_work_list,
        former_owners=parts.former_owners,
        other_owners=OtherOwners(
            state=parts.state_client, gate=parts.gate, replica=parts.replica, retries=parts.retries, alerts=parts.alerts
        ),
        history_reader=parts.history_reader,
        downtime=parts.downtime,
        interruptions=parts.interruptions,
        retry_ends=parts.retry_ends,
        dispatcher=parts.dispatcher,
        clock=parts.clock,
        log=parts.log,
    )
