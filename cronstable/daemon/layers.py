"""The components of a daemon, in layers from the bottom up. ``lower_layers.py`` has those up to the dispatcher.

Each component is built from components that already exist. docs/design/overview.md lists the calls that go upwards.
Every component exists in every daemon. It stays idle while the configuration lacks its section.
"""

from __future__ import annotations

from cronstable.config import Config
from cronstable.daemon.control import Control
from cronstable.daemon.dependencies import Dependencies
from cronstable.daemon.lower_layers import (
    Admitting,
    Base,
    Dispatching,
    Launching,
    Recovery,
    Reporting,
    Retrying,
    Storage,
)
from cronstable.daemon.plugin_observers import DaemonContext, PluginObservers
from cronstable.engine.admission.lookups import StatusLookups
from cronstable.engine.commands.late_successes import LateSuccesses
from cronstable.engine.commands.repairs import Repairs
from cronstable.engine.commands.rerunning import Rerunning
from cronstable.engine.dispatcher import Dispatcher
from cronstable.engine.ending import RunEnding
from cronstable.engine.gate.gate import Gate
from cronstable.engine.journal.events import RunEvents
from cronstable.engine.missed.catch_up import CatchUp
from cronstable.engine.missed.checkpoints import Checkpoints
from cronstable.engine.missed.downtime import Downtime
from cronstable.engine.missed.history_reader import HistoryReader
from cronstable.engine.missed.job_snapshots import JobSetSnapshots
from cronstable.engine.missed.last_leader import LastLeader
from cronstable.engine.missed.log_gaps import LogGaps
from cronstable.engine.missed.lookup import OccurrenceLookup
from cronstable.engine.missed.missed import MissedRuns
from cronstable.engine.missed.saved_waits import SavedWaits
from cronstable.engine.missed.unstored_runs import UnstoredRuns
from cronstable.engine.occurrences.due import DueQueue
from cronstable.engine.peers.former_owners import FormerOwners
from cronstable.engine.peers.lost_work import LostWork
from cronstable.engine.peers.open_work import OpenWorkList
from cronstable.engine.peers.other_owners import OtherOwners
from cronstable.engine.peers.own_work import OwnWork
from cronstable.engine.peers.sharing import RunSharing
from cronstable.engine.reporting.alerts import Alerts
from cronstable.engine.reporting.lateness import LatenessWatch
from cronstable.engine.reporting.pinned_jobs import PinnedJobs
from cronstable.engine.reporting.silent_nodes import SilentNodes
from cronstable.engine.reporting.stuck_runs import StuckRuns
from cronstable.engine.retry.retries import Retries
from cronstable.engine.schedule.early import EarlyStarts
from cronstable.engine.schedule.reboot import RebootJobs
from cronstable.engine.schedule.rollout_starts import RolloutStarts
from cronstable.engine.schedule.scheduler import Scheduler
from cronstable.engine.schedule.warm_up import WarmUp
from cronstable.system.wakeup import EventWakeup


class CatchingUp:
    """Finds missed occurrences, and catches up on them or records their skips."""

    def __init__(self, base: Base, storage: Storage, admitting: Admitting, dispatcher: Dispatcher) -> None:
        gate, admissions = admitting.gate, admitting.admissions
        current, state, cluster, claims = base.current, base.state, base.cluster, base.claims
        journal, pauses, clock, log = storage.journal, storage.pauses, base.clock, base.log
        due = self.due = DueQueue()
        snapshots = self.snapshots = JobSetSnapshots(
            current=current,
            state=state,
            scopes=base.scopes,
            gate=gate,
            admissions=admissions,
            due=due,
            clock=clock,
        )
        checkpoints = self.checkpoints = Checkpoints(
            current=current, state=state, scopes=base.scopes, gate=gate, journal=journal, clock=clock
        )
        self.last_leader = LastLeader(state=state, history=storage.history, lists=storage.lists, clock=clock)
        history_reader = self.history_reader = HistoryReader(
            current=current,
            state=state,
            scopes=base.scopes,
            snapshots=snapshots,
            lists=storage.lists,
            active=base.active,
            journal=journal,
            due=due,
            clock=clock,
        )
        self.early = EarlyStarts(
            gate=gate, claims=claims, due=due, snapshots=snapshots, history_reader=history_reader, journal=journal
        )
        self.catch_up = CatchUp(
            gate=gate,
            pauses=pauses,
            claims=claims,
            open_gaps=base.open_gaps,
            due=due,
            snapshots=snapshots,
            checkpoints=checkpoints,
            admissions=admissions,
            dispatcher=dispatcher,
            active=base.active,
            journal=journal,
            woken=EventWakeup(),
            clock=clock,
            log=log,
        )
        self.runs = MissedRuns(
            state=state,
            gate=gate,
            catch_up=self.catch_up,
            journal=journal,
            observers=base.observers,
            background=base.background,
            clock=clock,
            log=log,
        )
        self.waits = SavedWaits(
            current=current,
            gate=gate,
            scopes=base.scopes,
            claims=claims,
            admissions=admissions,
            stored=admitting.stored,
            dispatcher=dispatcher,
            due=due,
            snapshots=snapshots,
            history_reader=history_reader,
            journal=journal,
            clock=clock,
        )
        self.downtime = Downtime(
            state=state,
            cluster=cluster,
            scopes=base.scopes,
            claims=claims,
            gate=gate,
            pauses=pauses,
            due=due,
            snapshots=snapshots,
            waits=self.waits,
            checkpoints=checkpoints,
            history_reader=history_reader,
            missed=self.runs,
            catch_up=self.catch_up,
            woken=EventWakeup(),
            clock=clock,
            log=log,
        )
        self.logged = LogGaps(
            state=state,
            claims=claims,
            open_gaps=base.open_gaps,
            gate=gate,
            pauses=pauses,
            history=storage.history,
            due=due,
            snapshots=snapshots,
            checkpoints=checkpoints,
            last_leader=self.last_leader,
            history_reader=history_reader,
            missed=self.runs,
            woken=EventWakeup(),
            clock=clock,
            log=log,
        )


class Scheduling:
    """The attempts that follow from a schedule: due, missed and @reboot."""

    def __init__(
        self, base: Base, storage: Storage, gate: Gate, launching: Launching, dispatcher: Dispatcher, missed: CatchingUp
    ) -> None:
        current, cluster, journal, clock, log = base.current, base.cluster, storage.journal, base.clock, base.log
        self.scheduler = Scheduler(
            current=current,
            gate=gate,
            scopes=base.scopes,
            dispatcher=dispatcher,
            claims=base.claims,
            cluster=cluster,
            due=missed.due,
            downtime=missed.downtime,
            early=missed.early,
            snapshots=missed.snapshots,
            journal=journal,
            ends=base.active.ends,
            clock=clock,
            log=log,
        )
        self.rollout_starts = RolloutStarts(
            rollout=gate.rollout,
            cluster=cluster,
            gate=gate,
            due=missed.due,
            scheduler=self.scheduler,
            clock=clock,
            log=log,
        )
        self.reboot = RebootJobs(
            current=current,
            cluster=cluster,
            scopes=base.scopes,
            gate=gate,
            pauses=storage.pauses,
            dispatcher=dispatcher,
            markers=storage.markers,
            journal=journal,
            log=log,
        )
        self.warm_up = WarmUp(factories=launching.factories, gate=gate, scheduler=self.scheduler, clock=clock)


class Waiting:
    """Looks up the status of the occurrences that waiting attempts depend on."""

    def __init__(
        self, base: Base, storage: Storage, admitting: Admitting, missed: CatchingUp, retrying: Retrying
    ) -> None:
        occurrences = self.occurrences = OccurrenceLookup(
            state=base.state,
            claims=base.claims,
            due=missed.due,
            snapshots=missed.snapshots,
            downtime=missed.downtime,
            catch_up=missed.catch_up,
            history_reader=missed.history_reader,
            journal=storage.journal,
        )
        self.lookups = StatusLookups(
            admissions=admitting.admissions,
            claims=base.claims,
            gate=admitting.gate,
            active=base.active,
            journal=storage.journal,
            occurrences=occurrences,
            retries=retrying.lookup,
            clock=base.clock,
            log=base.log,
        )


class Monitoring:
    """Shows runs to plugins and other nodes, and checks their SLA limits."""

    def __init__(
        self,
        deps: Dependencies,
        base: Base,
        storage: Storage,
        admitting: Admitting,
        retries: Retries,
        control: Control,
        reporting: Reporting,
    ) -> None:
        tasks, current, host, state, alerts = base.tasks, base.current, base.host, base.state, reporting.alerts
        self.events = RunEvents(base.bus)
        self.lateness = LatenessWatch(
            current=current,
            gate=admitting.gate,
            pauses=storage.pauses,
            active=base.active,
            observers=base.observers,
            clock=base.clock,
            log=base.log,
        )
        own = self.own = OwnWork(
            current=current,
            cluster=base.cluster,
            scopes=base.scopes,
            active=base.active,
            retries=retries,
            admissions=admitting.admissions,
        )
        self.sharing = RunSharing(
            tasks=tasks,
            current=current,
            host=host,
            state=state,
            scopes=base.scopes,
            active=base.active,
            own=own,
            leader=control.calls,
            exchange=host.find_exchange,
            statuses=control.status_exchange,
            rollout=admitting.gate.rollout,
            on_silent=storage.lists.request_scan,
        )
        self.silent_nodes = SilentNodes(
            current=current,
            cluster=base.cluster,
            state=state,
            runs=self.sharing,
            reports=reporting.reports,
            clock=base.clock,
        )
        self.stuck = StuckRuns(
            tasks=tasks,
            current=current,
            runs=self.sharing,
            admissions=admitting.admissions,
            alerts=alerts,
            log=base.log,
        )
        self.pinned = PinnedJobs(
            current=current,
            gate=admitting.gate,
            pauses=storage.pauses,
            cluster=base.cluster,
            state=state,
            runs=self.sharing,
            alerts=alerts,
            clock=base.clock,
        )
        context = DaemonContext(host, deps.environ, tasks, base.active)
        self.plugins = PluginObservers(
            tasks=tasks, providers=deps.plugins.observers, context=context, observers=base.observers
        )


class Succeeding:
    """What a job's next owner does with the work of the last one, where the nodes elect among themselves."""

    def __init__(
        self,
        base: Base,
        gate: Gate,
        retrying: Retrying,
        recovery: Recovery,
        dispatching: Dispatching,
        missed: CatchingUp,
        monitoring: Monitoring,
        alerts: Alerts,
    ) -> None:
        own, sharing = monitoring.own, monitoring.sharing
        former_owners = FormerOwners(own=own, replica=sharing.replica, feed=sharing.peers)
        dispatching.overlap.follow(former_owners)
        self.open = OpenWorkList(
            state=base.state,
            scopes=base.scopes,
            gate=gate,
            due=missed.due,
            catch_up=missed.catch_up,
            overlap=dispatching.overlap,
            own=own,
            replica=sharing.replica,
            feed=sharing.peers,
            clock=base.clock,
        )
        self.lost = LostWork(
            state=base.state,
            gate=gate,
            own=own,
            exchange=base.host.find_exchange,
            sharing=sharing,
            open=self.open,
            former_owners=former_owners,
            other_owners=OtherOwners(
                state=base.state, gate=gate, replica=sharing.replica, retries=retrying.retries, alerts=alerts
            ),
            history_reader=missed.history_reader,
            downtime=missed.downtime,
            interruptions=recovery.interruptions,
            retry_ends=retrying.ends,
            dispatcher=dispatching.dispatcher,
            clock=base.clock,
            log=base.log,
        )


class Repairing:
    """The checks of manual starts against pending retries, the ``rerun`` command, and reruns after a late success."""

    def __init__(
        self,
        base: Base,
        storage: Storage,
        admitting: Admitting,
        retrying: Retrying,
        dispatching: Dispatching,
        waiting: Waiting,
        control: Control,
        sharing: RunSharing,
    ) -> None:
        self.repairs = Repairs(
            tasks=base.tasks,
            current=base.current,
            scopes=base.scopes,
            recent=base.recent,
            admissions=admitting.admissions,
            retries=retrying.retries,
            planned=retrying.lookup,
            occurrences=waiting.occurrences,
            lookups=waiting.lookups,
            runs=sharing,
            status_exchange=control.status_exchange,
            calls=control.calls,
            clock=base.clock,
        )
        self.rerunning = Rerunning(
            current=base.current,
            gate=admitting.gate,
            claims=base.claims,
            admissions=admitting.admissions,
            lookups=waiting.lookups,
            retries=retrying.retries,
            repairs=self.repairs,
            dispatcher=dispatching.dispatcher,
            calls=control.calls,
            clock=base.clock,
            log=base.log,
        )
        self.late_successes = LateSuccesses(
            tasks=base.tasks,
            current=base.current,
            gate=admitting.gate,
            claims=base.claims,
            run_claims=base.run_claims,
            state=base.state,
            once=storage.once,
            occurrences=waiting.occurrences,
            rerunning=self.rerunning,
            journal=storage.journal,
            clock=base.clock,
            log=base.log,
        )


class Layers:
    """All layers of one daemon."""

    def __init__(self, config: Config, deps: Dependencies) -> None:
        base = self.base = Base(config, deps)
        storage = self.storage = Storage(deps, base)
        admitting = self.admitting = Admitting(base, storage)
        reporting = self.reporting = Reporting(deps, base, storage, admitting.gate)
        retrying = self.retrying = Retrying(base, storage, admitting, reporting.outcomes)
        ending = RunEnding(
            journal=storage.journal,
            retries=retrying.retries,
            scan=retrying.scan,
            outcomes=reporting.outcomes,
            outbox=storage.outbox,
            log=base.log,
        )
        launching = self.launching = Launching(deps, base, storage, admitting.gate, ending)
        recovery = self.recovery = Recovery(deps, base, storage, admitting.gate, ending, launching)
        dispatching = self.dispatching = Dispatching(base, storage, admitting, launching, recovery)
        missed = self.missed = CatchingUp(base, storage, admitting, dispatching.dispatcher)
        self.scheduling = Scheduling(base, storage, admitting.gate, launching, dispatching.dispatcher, missed)
        self.unstored = UnstoredRuns(
            current=base.current,
            state=base.state,
            claims=base.claims,
            checkpoints=missed.checkpoints,
            reports=reporting.reports,
            clock=base.clock,
            log=base.log,
        )
        self.waiting = Waiting(base, storage, admitting, missed, retrying)
        self.control = Control(base, storage, admitting, launching, dispatching)
        self.monitoring = Monitoring(deps, base, storage, admitting, retrying.retries, self.control, self.reporting)
        self.succeeding = Succeeding(
            base, admitting.gate, retrying, recovery, dispatching, missed, self.monitoring, reporting.alerts
        )
        self.repairing = Repairing(
            base, storage, admitting, retrying, dispatching, self.waiting, self.control, self.monitoring.sharing
        )
