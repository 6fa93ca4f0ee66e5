"""The components of a daemon, in layers from the bottom up. ``lower_layers.py`` has those up to the dispatcher.

Each component is built from components that already exist. A lower one reaches a higher one only as an observer.
Every component exists in every daemon. It stays idle while the configuration lacks its section.
"""

from __future__ import annotations

from cronstable.config import Config
from cronstable.daemon.control import Control
from cronstable.daemon.dependencies import Dependencies
from cronstable.daemon.lower_layers import Base, Dispatching, Launching, Recovery, Storage
from cronstable.daemon.plugin_observers import DaemonContext, PluginObservers
from cronstable.engine.admission.admissions import Admissions
from cronstable.engine.admission.lookups import Lookups
from cronstable.engine.gate.gate import Gate
from cronstable.engine.journal.events import RunEvents
from cronstable.engine.missed.catch_up import CatchUp
from cronstable.engine.missed.checkpoints import Checkpoints
from cronstable.engine.missed.downtime import Downtime
from cronstable.engine.missed.history_reader import Evidence
from cronstable.engine.missed.job_snapshots import Rosters
from cronstable.engine.missed.last_leader import LastLeader
from cronstable.engine.missed.log_gaps import LogGaps
from cronstable.engine.missed.lookup import OccurrenceLookup
from cronstable.engine.missed.missed import MissedRuns
from cronstable.engine.missed.saved_waits import SavedWaits
from cronstable.engine.occurrences.due import DueQueue
from cronstable.engine.peers.sharing import RunSharing
from cronstable.engine.recovery.run_list_watch import RunListWatch
from cronstable.engine.reporting.alerts import Alerts
from cronstable.engine.reporting.debts import Debts
from cronstable.engine.reporting.lateness import LatenessWatch
from cronstable.engine.reporting.outcomes import Outcomes
from cronstable.engine.reporting.reports import Reports
from cronstable.engine.retry.duties import RetryDuties
from cronstable.engine.retry.earlier_starts import EarlierStarts
from cronstable.engine.retry.ends import RetryEnds
from cronstable.engine.retry.lookup import RetryLookup
from cronstable.engine.retry.persistence import SavedRetries
from cronstable.engine.retry.record_log import RetryLog
from cronstable.engine.retry.reservations import Reservations
from cronstable.engine.retry.retries import Retries
from cronstable.engine.retry.scan import RetryScan
from cronstable.engine.schedule.boot_markers import BootMarkers
from cronstable.engine.schedule.early import EarlyStarts
from cronstable.engine.schedule.reboot import RebootJobs
from cronstable.engine.schedule.scheduler import Scheduler
from cronstable.engine.schedule.warm_up import WarmUp
from cronstable.system.wakeup import EventWakeup


class Gaps:
    """What becomes of the occurrences that nobody handled in time."""

    def __init__(self, base: Base, storage: Storage, gate: Gate, dispatching: Dispatching) -> None:
        current, state, cluster, claims = base.current, base.state, base.cluster, base.claims
        journal, pauses, clock, log = base.journal, storage.pauses, base.clock, base.log
        due = self.due = DueQueue()
        rosters = self.rosters = Rosters(
            current=current,
            state=state,
            cluster=cluster,
            gate=gate,
            admissions=dispatching.admissions,
            due=due,
            clock=clock,
        )
        checkpoints = self.checkpoints = Checkpoints(
            current=current, state=state, cluster=cluster, gate=gate, journal=journal, clock=clock
        )
        self.last_leader = LastLeader(state=state, history=storage.history, lists=storage.lists, clock=clock)
        evidence = self.evidence = Evidence(
            current=current,
            state=state,
            cluster=cluster,
            lists=storage.lists,
            active=base.active,
            journal=journal,
            due=due,
            clock=clock,
        )
        self.early = EarlyStarts(gate=gate, claims=claims, due=due, rosters=rosters, evidence=evidence, journal=journal)
        self.catch_up = CatchUp(
            gate=gate,
            claims=claims,
            checkpoints=checkpoints,
            admissions=dispatching.admissions,
            dispatcher=dispatching.dispatcher,
            active=base.active,
            journal=journal,
            woken=EventWakeup(),
            clock=clock,
            log=log,
        )
        self.missed = MissedRuns(
            state=state,
            gate=gate,
            pauses=pauses,
            catch_up=self.catch_up,
            journal=journal,
            observers=base.observers,
            background=base.background,
            clock=clock,
            log=log,
        )
        self.waits = SavedWaits(
            gate=gate,
            claims=claims,
            admissions=dispatching.admissions,
            dispatcher=dispatching.dispatcher,
            due=due,
            rosters=rosters,
            evidence=evidence,
            journal=journal,
            clock=clock,
        )
        self.downtime = Downtime(
            state=state,
            cluster=cluster,
            claims=claims,
            gate=gate,
            pauses=pauses,
            due=due,
            rosters=rosters,
            waits=self.waits,
            checkpoints=checkpoints,
            evidence=evidence,
            missed=self.missed,
            catch_up=self.catch_up,
            woken=EventWakeup(),
            clock=clock,
            log=log,
        )
        self.logged = LogGaps(
            state=state,
            claims=claims,
            gate=gate,
            pauses=pauses,
            history=storage.history,
            due=due,
            rosters=rosters,
            checkpoints=checkpoints,
            last_leader=self.last_leader,
            evidence=evidence,
            missed=self.missed,
            woken=EventWakeup(),
            clock=clock,
            log=log,
        )


class Scheduling:
    """The attempts that follow from a schedule: due, missed and @reboot."""

    def __init__(self, base: Base, storage: Storage, launching: Launching, dispatching: Dispatching) -> None:
        current, cluster, journal, clock, log = base.current, base.cluster, base.journal, base.clock, base.log
        gate, host, dispatcher = launching.gate, base.host, dispatching.dispatcher
        gaps = self.gaps = Gaps(base, storage, gate, dispatching)
        self.scheduler = Scheduler(
            current=current,
            gate=gate,
            dispatcher=dispatcher,
            claims=base.claims,
            cluster=cluster,
            due=gaps.due,
            downtime=gaps.downtime,
            early=gaps.early,
            rosters=gaps.rosters,
            journal=journal,
            ends=base.active.ends,
            clock=clock,
            log=log,
        )
        self.markers = BootMarkers(
            current=current, state=base.state, active=base.active, fs=host.fs, threads=host.threads, clock=clock
        )
        self.reboot = RebootJobs(
            current=current,
            cluster=cluster,
            gate=gate,
            pauses=storage.pauses,
            dispatcher=dispatcher,
            markers=self.markers,
            journal=journal,
            log=log,
        )
        self.warm_up = WarmUp(factories=launching.factories, gate=gate, scheduler=self.scheduler, clock=clock)


class Repeating:
    """The attempts that follow from another attempt: retries and reruns."""

    def __init__(
        self,
        base: Base,
        storage: Storage,
        gate: Gate,
        recovery: Recovery,
        dispatching: Dispatching,
        markers: BootMarkers,
    ) -> None:
        current, cluster, clock, log = base.current, base.cluster, base.clock, base.log
        retry_log = RetryLog(current=current, state=base.state, cluster=cluster, clock=clock, ids=base.ids, log=log)
        duties, dispatcher = RetryDuties(base.claims), dispatching.dispatcher
        ends = RetryEnds(journal=base.journal, observers=base.observers, clock=clock, log=log)
        earlier = EarlierStarts(claims=base.claims, history=storage.history, clock=clock)
        saved = self.saved = SavedRetries(
            retry_log=retry_log, duties=duties, earlier=earlier, background=base.background, clock=clock
        )
        self.retries = Retries(
            current=current,
            gate=gate,
            dispatcher=dispatcher,
            claims=base.claims,
            saved=saved,
            reservations=Reservations(dispatching.admissions, clock),
            active=base.active,
            journal=base.journal,
            ends=ends,
            observers=base.observers,
            clock=clock,
            log=log,
        )
        self.lookup = RetryLookup(retries=self.retries, duties=duties, retry_log=retry_log)
        self.scan = RetryScan(
            retry_log=retry_log,
            saved=saved,
            duties=duties,
            earlier=earlier,
            retries=self.retries,
            ends=ends,
            gate=gate,
            cluster=cluster,
            history=storage.history,
            active=base.active,
            read_boot_id=markers.boot_id,
            rng=base.host.rng,
            log=log,
        )
        self.list_watch = RunListWatch(
            tasks=base.tasks,
            current=current,
            state=base.state,
            cluster=cluster,
            lists=storage.lists,
            listed=recovery.listed,
            interruptions=recovery.interruptions,
            once=storage.once,
            gate=gate,
            dispatcher=dispatcher,
            active=base.active,
            clock=clock,
            log=log,
        )


class Waiting:
    """What the waiting attempts need of the layers above the dispatcher."""

    def __init__(self, base: Base, gate: Gate, admissions: Admissions, gaps: Gaps, repeating: Repeating) -> None:
        past = OccurrenceLookup(
            state=base.state,
            claims=base.claims,
            due=gaps.due,
            downtime=gaps.downtime,
            catch_up=gaps.catch_up,
            evidence=gaps.evidence,
            journal=base.journal,
        )
        self.lookups = Lookups(
            admissions=admissions,
            claims=base.claims,
            gate=gate,
            active=base.active,
            journal=base.journal,
            past=past,
            repeats=repeating.lookup,
            clock=base.clock,
            log=base.log,
        )


class Monitoring:
    """Those who tell people, plugins and other nodes how runs go."""

    def __init__(
        self,
        deps: Dependencies,
        base: Base,
        storage: Storage,
        gate: Gate,
        dispatching: Dispatching,
        retries: Retries,
        control: Control,
    ) -> None:
        tasks, current, host, state = base.tasks, base.current, base.host, base.state
        self.events = RunEvents(base.bus)
        self.reports = Reports(
            tasks=tasks,
            current=current,
            notifiers=deps.plugins.notifiers,
            make=deps.make_notifier,
            host=host,
            bus=base.bus,
            observers=base.observers,
        )
        self.alerts = Alerts(
            tasks=tasks,
            current=current,
            recent=base.journal.recent,
            host=host,
            state=state,
            gate=gate,
            reports=self.reports,
        )
        self.debts = Debts(
            tasks=tasks,
            current=current,
            claims=base.claims,
            state=state,
            history=storage.history,
            lists=storage.lists,
            journal=base.journal,
            clock=base.clock,
            log=base.log,
        )
        self.outcomes = Outcomes(
            tasks=tasks,
            current=current,
            retries=retries,
            claims=base.claims,
            state=state,
            history=storage.history,
            once=storage.once,
            debts=self.debts,
            reports=self.reports,
            alerts=self.alerts,
            observers=base.observers,
            clock=base.clock,
            log=base.log,
        )
        self.lateness = LatenessWatch(
            current=current,
            gate=gate,
            pauses=storage.pauses,
            active=base.active,
            observers=base.observers,
            clock=base.clock,
            log=base.log,
        )
        self.sharing = RunSharing(
            tasks=tasks,
            current=current,
            host=host,
            state=state,
            active=base.active,
            retries=retries,
            admissions=dispatching.admissions,
            leader=control.calls,
            archive=storage.archive,
            exchange=host.find_exchange,
            answer_bulletin=control.board.answer,
        )
        context = DaemonContext(host, deps.environ, tasks, base.active)
        self.plugins = PluginObservers(
            tasks=tasks, providers=deps.plugins.observers, context=context, observers=base.observers
        )


class Layers:
    """All layers of one daemon."""

    def __init__(self, config: Config, deps: Dependencies) -> None:
        base = self.base = Base(config, deps)
        storage = self.storage = Storage(deps, base)
        launching = self.launching = Launching(deps, base, storage)
        recovery = self.recovery = Recovery(deps, base, storage, launching)
        dispatching = self.dispatching = Dispatching(base, storage, launching, recovery)
        gate = launching.gate
        self.scheduling = Scheduling(base, storage, launching, dispatching)
        self.repeating = Repeating(base, storage, gate, recovery, dispatching, self.scheduling.markers)
        self.waiting = Waiting(base, gate, dispatching.admissions, self.scheduling.gaps, self.repeating)
        self.control = Control(base, storage, launching, dispatching, self.waiting.lookups)
        self.monitoring = Monitoring(deps, base, storage, gate, dispatching, self.repeating.retries, self.control)
