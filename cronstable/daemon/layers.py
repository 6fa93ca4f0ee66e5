"""The components of a daemon, in layers from the bottom up.

Each component is built from components that already exist. A lower one reaches a higher one only as an observer.
Every component exists in every daemon. It stays idle while the configuration lacks its section.
"""

from __future__ import annotations

import anyio

from cronstable.claims.abandoned import AbandonedClaims
from cronstable.claims.driver import ClaimsDriver
from cronstable.claims.launch import ClaimLauncher
from cronstable.claims.local import LocalClaims
from cronstable.claims.wakeup import EventWakeup
from cronstable.config import Config
from cronstable.config.current import Current
from cronstable.daemon.control import Control
from cronstable.daemon.dependencies import Dependencies
from cronstable.daemon.host import DaemonHost
from cronstable.daemon.plugin_observers import DaemonContext, PluginObservers
from cronstable.daemon.runners import Runners
from cronstable.daemon.warm_up import WarmUp
from cronstable.dispatcher import Dispatcher
from cronstable.election.manager import ClusterManager
from cronstable.fleet.sharing import RunSharing
from cronstable.launch.gate import Gate
from cronstable.launch.launcher import Launcher
from cronstable.launch.lease_guard import LeaseGuard
from cronstable.launch.pauses import Pauses
from cronstable.model.open_run import DaemonId
from cronstable.monitoring.alerts import Alerts
from cronstable.monitoring.debts import Debts
from cronstable.monitoring.lateness import LatenessWatch
from cronstable.monitoring.metrics import MetricsCollector
from cronstable.monitoring.outcomes import Outcomes
from cronstable.monitoring.reports import Reports
from cronstable.recovery.interruptions import Interruptions
from cronstable.recovery.old_streams import OldStreams
from cronstable.recovery.once import OncePerCluster
from cronstable.recovery.skips import LoggedSkips
from cronstable.recovery.survivors import Survivors
from cronstable.retry.duties import RetryDuties
from cronstable.retry.ends import RetryEnds
from cronstable.retry.persistence import SavedRetries
from cronstable.retry.record_log import RetryLog
from cronstable.retry.retries import Retries
from cronstable.retry.scan import RetryScan
from cronstable.runs.active import ActiveRuns
from cronstable.runs.command import RunTools
from cronstable.runs.deferred_ends import DeferredEnds
from cronstable.runs.events import RunEvents
from cronstable.runs.journal import Journal
from cronstable.runs.lost_runs import LostRuns
from cronstable.runs.observer import Observers
from cronstable.runs.output_sink import OutputSink
from cronstable.runs.recent_output import RecentOutput
from cronstable.runs.remote_run import RemoteRuns
from cronstable.runs.runner_factories import RunnerFactories
from cronstable.scheduler.boot_markers import BootMarkers
from cronstable.scheduler.catch_up import CatchUp
from cronstable.scheduler.checkpoints import Checkpoints
from cronstable.scheduler.downtime import Downtime
from cronstable.scheduler.early import EarlyStarts
from cronstable.scheduler.evidence import Evidence
from cronstable.scheduler.last_leader import LastLeader
from cronstable.scheduler.log_gaps import LogGaps
from cronstable.scheduler.missed import MissedRuns
from cronstable.scheduler.reboot import RebootJobs
from cronstable.scheduler.roster import Rosters
from cronstable.scheduler.rules.due import DueQueue
from cronstable.scheduler.scheduler import Scheduler
from cronstable.state.client import StateClient
from cronstable.state.garbage_collection import GarbageCollector
from cronstable.state.history import RunHistory
from cronstable.state.locks import StoreLeases
from cronstable.state.node_records import Counters, Manifests
from cronstable.state.output_archive import Archive
from cronstable.state.run_lists import RunLists
from cronstable.state.slots import Slots
from cronstable.system.background_tasks import BackgroundTasks
from cronstable.system.event_bus import EventBus
from cronstable.takeover.claimed import ClaimedRuns
from cronstable.takeover.durable_runs import DurableRuns
from cronstable.takeover.listed import ListedRuns
from cronstable.takeover.overlap import ListedOverlap
from cronstable.takeover.run_list_watch import RunListWatch


class Base:
    """The configuration, the two stores, and what this node knows of its runs."""

    def __init__(self, config: Config, deps: Dependencies) -> None:
        clock, log = self.clock, self.log = deps.seams.clock, deps.log
        self.ids = deps.seams.ids
        self.tasks = anyio.create_task_group()
        """The task group for work that outlasts the last run. The daemon enters it."""
        self.background = BackgroundTasks(self.tasks)
        current = self.current = Current(config, deps.hostname)
        self.bus, self.output = EventBus(log), RecentOutput()
        self.host = DaemonHost(seams=deps.seams, log=log, bus=self.bus, hub=self.output)
        self.state = StateClient(make=deps.make_store, host=self.host, clock=clock, rng=deps.seams.rng, log=log)
        self.cluster = ClusterManager(
            current=current, make=deps.make_election, host=self.host, bus=self.bus, clock=clock, log=log
        )
        self.observers = Observers(log)
        self.active = ActiveRuns(self.observers, DeferredEnds(clock))
        self.journal = Journal(current=current, observers=self.observers, clock=clock, log=log)
        self.metrics = MetricsCollector(current=current, recent=self.journal.recent, clock=clock)
        self.claims = LocalClaims(current=current, cluster=self.cluster, woken=EventWakeup(), clock=clock)


class Storage:
    """What the state store keeps about jobs and runs."""

    def __init__(self, deps: Dependencies, base: Base) -> None:
        current, state, clock, log = base.current, base.state, base.clock, base.log
        self.history = RunHistory(current=current, state=state, journal=base.journal, clock=clock, log=log)
        self.pauses = Pauses(current=current, state=state, clock=clock)
        self.archive = Archive(
            tasks=base.tasks, current=current, state=state, host=base.host, output=base.output, environ=deps.environ
        )
        me = DaemonId(base.ids.token(6), deps.hostname, (deps.pid, deps.table.identify(deps.pid) or ""))
        self.lists = RunLists(
            current=current,
            state=state,
            me=me,
            table=deps.table,
            archive=self.archive,
            is_claimed=base.claims.is_claimed,
            ends=base.active.ends,
            clock=clock,
        )
        self.once = OncePerCluster(state, me.token)
        self.slots = Slots(
            tasks=base.tasks,
            current=current,
            state=state,
            leases=StoreLeases(find=state.lease, current=current, clock=clock, ids=base.ids, log=log),
            runs=base.active,
            observers=base.observers,
            background=base.background,
            clock=clock,
            log=log,
        )
        self.counters = Counters(current=current, state=state, counts=base.metrics, clock=clock)
        self.manifests = Manifests(current=current, state=state, clock=clock)
        self.collector = GarbageCollector(state=state, clock=clock, rng=deps.seams.rng, log=log)


class Launching:
    """The gate, the runners and the launcher."""

    def __init__(self, deps: Dependencies, base: Base, storage: Storage) -> None:
        current, cluster, clock, log = base.current, base.cluster, base.clock, base.log
        self.tasks = anyio.create_task_group()
        """The task group of the runs. The daemon enters it."""
        self.gate = Gate(
            current=current, cluster=cluster, pauses=storage.pauses, history=storage.history, clock=clock, log=log
        )
        self.guard = LeaseGuard(gate=self.gate, cluster=cluster, active=base.active, clock=clock, log=log)
        self.sink = OutputSink(deps.stdout, base.output, clock, deps.render_output)
        self.factories = RunnerFactories(tasks=base.tasks, backends=deps.plugins.runners, host=base.host)
        self.lost = LostRuns(tasks=base.tasks, journal=base.journal, clock=clock)
        remote = RemoteRuns(
            factories=self.factories, active=base.active, lost=self.lost, host=base.host, sink=self.sink
        )
        self.durable = DurableRuns(
            current=current,
            remote=remote,
            lists=storage.lists,
            history=storage.history,
            guard=self.guard,
            journal=base.journal,
            clock=clock,
            log=log,
        )
        tools = RunTools(deps.spawner, clock, deps.seams.threads, self.sink, log, deps.environ)
        runners = Runners(tools=tools, factories=self.factories, remote=remote, durable=self.durable)
        self.launcher = Launcher(
            tasks=self.tasks,
            current=current,
            gate=self.gate,
            active=base.active,
            slots=storage.slots,
            execute=runners.execute,
            journal=base.journal,
            observers=base.observers,
            output=base.output,
            clock=clock,
            ids=base.ids,
            log=log,
        )


class Recovery:
    """What becomes of the runs of other daemons: they are adopted, or recorded as interrupted."""

    def __init__(self, deps: Dependencies, base: Base, storage: Storage, launching: Launching) -> None:
        current, state, clock, lists = base.current, base.state, base.clock, storage.lists
        self.survivors = Survivors(
            current=current,
            launcher=launching.launcher,
            guard=launching.guard,
            lists=lists,
            table=deps.table,
            sink=launching.sink,
            threads=deps.seams.threads,
            clock=clock,
            log=base.log,
        )
        self.interruptions = Interruptions(
            current=current,
            state=state,
            lists=lists,
            history=storage.history,
            survivors=self.survivors,
            once=storage.once,
            claims=base.claims,
            journal=base.journal,
            observers=base.observers,
            clock=clock,
            log=base.log,
        )
        self.skips = LoggedSkips(
            tasks=base.tasks,
            current=current,
            state=state,
            history=storage.history,
            journal=base.journal,
            clock=clock,
            log=base.log,
        )
        self.old_streams = OldStreams(
            tasks=base.tasks, current=current, state=state, lists=lists, interruptions=self.interruptions, clock=clock
        )
        self.claimed = ClaimedRuns(
            current=current,
            runs=launching.durable,
            launcher=launching.launcher,
            claims=base.claims,
            cluster=base.cluster,
            gate=launching.gate,
            runners=launching.factories,
            clock=clock,
        )
        self.listed = ListedRuns(
            runs=launching.durable,
            launcher=launching.launcher,
            state=state,
            lists=lists,
            once=storage.once,
            claims=base.claims,
            cluster=base.cluster,
            gate=launching.gate,
            runners=launching.factories,
            clock=clock,
        )


class Dispatching:
    """The entrance for attempts, and the claims driver between it and the launcher."""

    def __init__(self, base: Base, storage: Storage, launching: Launching, recovery: Recovery) -> None:
        claims, gate, launcher, clock = base.claims, launching.gate, launching.launcher, base.clock
        abandoned = AbandonedClaims(
            resolver=recovery.interruptions,
            check_skips=recovery.skips.check,
            claims=claims,
            journal=base.journal,
            clock=clock,
            log=base.log,
        )
        self.driver = ClaimsDriver(
            current=base.current,
            cluster=base.cluster,
            claims=claims,
            launch=ClaimLauncher(
                claims=claims, gate=gate, launcher=launcher, active=base.active, progress=EventWakeup(), clock=clock
            ),
            abandoned=abandoned,
            take_over=recovery.claimed.sync,
            gate=gate,
            pauses=storage.pauses,
            runners=launching.factories,
            runs=base.active,
            journal=base.journal,
            observers=base.observers,
            on_append=base.metrics.record_append,
            clock=clock,
            ids=base.ids,
            log=base.log,
        )
        overlap = ListedOverlap(
            tasks=base.tasks,
            current=base.current,
            state=base.state,
            cluster=base.cluster,
            lists=storage.lists,
            listed=recovery.listed,
            runners=launching.factories,
            journal=base.journal,
            clock=clock,
        )
        self.dispatcher = Dispatcher(
            gate=gate, claims=claims, overlap=overlap, launcher=launcher, active=base.active, journal=base.journal
        )


class Gaps:
    """What becomes of the occurrences that nobody handled in time."""

    def __init__(self, base: Base, storage: Storage, gate: Gate, dispatcher: Dispatcher) -> None:
        current, state, cluster, claims = base.current, base.state, base.cluster, base.claims
        journal, pauses, clock, log = base.journal, storage.pauses, base.clock, base.log
        due = self.due = DueQueue()
        rosters = self.rosters = Rosters(current=current, state=state, cluster=cluster, gate=gate, due=due, clock=clock)
        checkpoints = self.checkpoints = Checkpoints(
            current=current, state=state, cluster=cluster, gate=gate, journal=journal, clock=clock
        )
        self.last_leader = LastLeader(state=state, history=storage.history, lists=storage.lists, clock=clock)
        evidence = Evidence(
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
            dispatcher=dispatcher,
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
            clock=clock,
            log=log,
        )
        self.downtime = Downtime(
            state=state,
            cluster=cluster,
            claims=claims,
            gate=gate,
            pauses=pauses,
            due=due,
            rosters=rosters,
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

    def __init__(self, base: Base, storage: Storage, launching: Launching, dispatcher: Dispatcher) -> None:
        current, cluster, journal, clock, log = base.current, base.cluster, base.journal, base.clock, base.log
        gate, host = launching.gate, base.host
        gaps = self.gaps = Gaps(base, storage, gate, dispatcher)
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
        self, base: Base, storage: Storage, gate: Gate, recovery: Recovery, dispatcher: Dispatcher, markers: BootMarkers
    ) -> None:
        current, cluster, clock, log = base.current, base.cluster, base.clock, base.log
        retry_log = RetryLog(current=current, state=base.state, cluster=cluster, clock=clock, ids=base.ids, log=log)
        duties = RetryDuties(base.claims)
        ends = RetryEnds(journal=base.journal, observers=base.observers, clock=clock, log=log)
        saved = self.saved = SavedRetries(retry_log=retry_log, duties=duties, background=base.background, clock=clock)
        self.retries = Retries(
            current=current,
            gate=gate,
            dispatcher=dispatcher,
            claims=base.claims,
            saved=saved,
            active=base.active,
            journal=base.journal,
            ends=ends,
            observers=base.observers,
            clock=clock,
            log=log,
        )
        self.scan = RetryScan(
            retry_log=retry_log,
            saved=saved,
            duties=duties,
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


class Monitoring:
    """Those who tell people, plugins and other nodes how runs go."""

    def __init__(
        self, deps: Dependencies, base: Base, storage: Storage, gate: Gate, retries: Retries, control: Control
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
        self.dispatching = Dispatching(base, storage, launching, recovery)
        gate, dispatcher = launching.gate, self.dispatching.dispatcher
        self.scheduling = Scheduling(base, storage, launching, dispatcher)
        self.repeating = Repeating(base, storage, gate, recovery, dispatcher, self.scheduling.markers)
        self.control = Control(
            current=base.current,
            host=base.host,
            cluster=base.cluster,
            claims=base.claims,
            state=base.state,
            pauses=storage.pauses,
            guard=launching.guard,
            driver=self.dispatching.driver,
        )
        self.monitoring = Monitoring(deps, base, storage, gate, self.repeating.retries, self.control)
