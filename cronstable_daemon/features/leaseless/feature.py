"""Builds what an election without a lease needs, and connects it to the daemon."""

from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.features.cluster_view.feature import ClusterViewFeature
from cronstable_daemon.features.leaseless.departure_watch import DepartureWatch
from cronstable_daemon.features.leaseless.first_times import FirstTimes
from cronstable_daemon.features.leaseless.former_owners import FormerOwners
from cronstable_daemon.features.leaseless.lost_work import LostWork
from cronstable_daemon.features.leaseless.open_work import OpenWorkList
from cronstable_daemon.features.leaseless.other_owners import OtherOwners
from cronstable_daemon.features.leaseless.peer_edits import PeerEdits
from cronstable_daemon.features.leaseless.peer_runs import PeerRuns
from cronstable_daemon.features.leaseless.rollout import Rollout
from cronstable_daemon.features.leaseless.rollout_starts import RolloutStarts
from cronstable_daemon.features.leaseless.rules.departures import DepartureTracker
from cronstable_daemon.features.leaseless.rules.messages import AskAboutWork
from cronstable_daemon.features.leaseless.rules.rollout import Question
from cronstable_daemon.lifecycle.components.components import Components
from cronstable_daemon.lifecycle.features import Feature
from cronstable_daemon.lifecycle.phases import Phases


class LeaselessFeature(Feature):
    """The components that ask the peers before a start, and after the loss of a node. With a lease, they are idle."""

    def __init__(self, core: Components, view: ClusterViewFeature) -> None:
        self._build_rollout(core, view)
        self._build_open_work(core, view)
        self._build_lost_work(core, view)
        view.request_handlers.serve(Question, self.rollout.answer)
        view.request_handlers.serve(AskAboutWork, self._open_work.answer)

    def _build_rollout(self, core: Components, view: ClusterViewFeature) -> None:
        self.rollout = Rollout(
            loaded=core.loaded_config,
            cluster=core.cluster_manager,
            exchange=core.daemon_host.find_exchange,
            is_unlisted=view.replica.is_unlisted,
            clock=core.clock,
        )
        self._rollout_starts = RolloutStarts(
            rollout=self.rollout,
            cluster=core.cluster_manager,
            gate=core.gate,
            due=core.due_queue,
            scheduler=core.scheduler,
            clock=core.clock,
            log=core.log,
        )
        self._peer_edits = PeerEdits(cluster=core.cluster_manager, reloader=core.reloader, clock=core.clock)

    def _build_open_work(self, core: Components, view: ClusterViewFeature) -> None:
        departures = self._departures = DepartureTracker()
        watch = DepartureWatch(
            cluster=core.cluster_manager, departures=departures, description=view.self_description, clock=core.clock
        )
        view.replica.observers.append(watch)
        first_times = FirstTimes(
            own=view.own_work, replica=view.replica, description=view.self_description, clock=core.clock
        )
        self._open_work = OpenWorkList(
            loaded=core.loaded_config,
            cluster=core.cluster_manager,
            state=core.state_client,
            scopes=core.job_scopes,
            gate=core.gate,
            due=core.due_queue,
            catch_up=core.catch_up,
            own=view.own_work,
            replica=view.replica,
            feed=view.peer_feed,
            description=view.self_description,
            departures=departures,
            rollout=self.rollout,
            first_times=first_times,
            clock=core.clock,
        )

    def _build_lost_work(self, core: Components, view: ClusterViewFeature) -> None:
        self._peer_runs = PeerRuns(
            loaded=core.loaded_config,
            cluster=core.cluster_manager,
            state=core.state_client,
            gate=core.gate,
            runners=core.runner_factories,
            durable_runs=core.durable_runs,
            launcher=core.launcher,
            interruptions=core.interruption_resolver,
            repeats=core.repeat_starter,
            replica=view.replica,
            feed=view.peer_feed,
            clock=core.clock,
        )
        self.former_owners = FormerOwners(
            loaded=core.loaded_config,
            departures=self._departures,
            peer_runs=self._peer_runs,
            cluster=core.cluster_manager,
            admissions=core.admission_controller,
            own=view.own_work,
            replica=view.replica,
            feed=view.peer_feed,
        )
        view.replica.observers += [self.former_owners, self._peer_runs]
        self.other_owners = OtherOwners(
            state=core.state_client,
            gate=core.gate,
            replica=view.replica,
            retries=core.retry_manager,
            alerts=core.alert_sender,
        )
        self._lost_work = LostWork(
            cluster=core.cluster_manager,
            state=core.state_client,
            gate=core.gate,
            exchange=core.daemon_host.find_exchange,
            runs=view.shared_runs,
            replica=view.replica,
            notices=view.stop_notices,
            open=self._open_work,
            former_owners=self.former_owners,
            other_owners=self.other_owners,
            history_reader=core.history_reader,
            decider=core.lost_times_decider,
            interruptions=core.interruption_resolver,
            retry_ends=core.retry_ends,
            peer_runs=self._peer_runs,
            clock=core.clock,
            log=core.log,
        )

    def list_observers(self) -> list[RunObserver]:
        return [self.rollout, self._open_work, self._peer_runs]

    def list_phases(self) -> Phases:
        return Phases(
            on_load=[self._rollout_starts.load, self._open_work.load, self._lost_work.wake],
            restore_steps=[self._lost_work.restore],
            scheduling_loops=[self._rollout_starts.run, self._lost_work.run, self._peer_edits.run],
            on_leadership_change=[self._lost_work.wake],
            leave_steps=[self._lost_work.hand_over, self._rollout_starts.announce_stop],
            flush_steps=[self._lost_work.finish],
        )
