"""The layers of a daemon up to the dispatcher: what an attempt passes on its way to a run. See ``layers.py``."""

from __future__ import annotations

import anyio

from cronstable.config import Config
from cronstable.config.current import Current
from cronstable.daemon.dependencies import Dependencies
from cronstable.daemon.host import DaemonHost
from cronstable.daemon.runners import Runners
from cronstable.election.manager import ClusterManager
from cronstable.engine.admission.admissions import Admissions, AdmittingLauncher
from cronstable.engine.admission.context import DaemonAdmissionContext
from cronstable.engine.admission.stored import StoredWaits
from cronstable.engine.claims.abandoned import AbandonedClaims
from cronstable.engine.claims.driver import ClaimsDriver
from cronstable.engine.claims.launch import ClaimLauncher
from cronstable.engine.claims.local import LocalClaims
from cronstable.engine.claims.open_gaps import OpenGaps
from cronstable.engine.claims.outbox_store import OutboxStore
from cronstable.engine.claims.run_claims import RunClaims
from cronstable.engine.claims.skips import LoggedSkips
from cronstable.engine.dispatcher import Dispatcher
from cronstable.engine.ending import RunEnding
from cronstable.engine.gate.gate import Gate
from cronstable.engine.gate.pauses import Pauses
from cronstable.engine.gate.rollout import Rollout
from cronstable.engine.journal.active import ActiveRuns
from cronstable.engine.journal.deferred_ends import DeferredEnds
from cronstable.engine.journal.journal import Journal
from cronstable.engine.journal.observer import Observers
from cronstable.engine.journal.recent_output import RecentOutput
from cronstable.engine.journal.recent_runs import RecentRuns
from cronstable.engine.recovery.claimed_runs import ClaimedRuns
from cronstable.engine.recovery.durable_runs import DurableRuns
from cronstable.engine.recovery.interruptions import Interruptions
from cronstable.engine.recovery.listed_runs import ListedRuns
from cronstable.engine.recovery.old_streams import OldStreams
from cronstable.engine.recovery.overlap import ListedOverlap
from cronstable.engine.recovery.run_list_watch import RunListWatch
from cronstable.engine.recovery.survivors import Survivors
from cronstable.engine.reporting.alerts import Alerts
from cronstable.engine.reporting.cluster_events import ClusterEvents
from cronstable.engine.reporting.metrics import MetricsCollector
from cronstable.engine.reporting.outbox import Outbox
from cronstable.engine.reporting.outcomes import Outcomes
from cronstable.engine.reporting.reports import Reports
from cronstable.engine.reporting.store_events import StoreEvents
from cronstable.engine.retry.earlier_starts import EarlierStarts
from cronstable.engine.retry.ends import RetryEnds
from cronstable.engine.retry.lookup import RetryLookup
from cronstable.engine.retry.persistence import SavedRetries
from cronstable.engine.retry.record_log import RetryLog
from cronstable.engine.retry.reservations import Reservations
from cronstable.engine.retry.retries import Retries
from cronstable.engine.retry.scan import RetryScan
from cronstable.engine.runs.command import RunTools
from cronstable.engine.runs.launcher import Launcher
from cronstable.engine.runs.lease_guard import LeaseGuard
from cronstable.engine.runs.lost_runs import LostRuns
from cronstable.engine.runs.masking import Secrets
from cronstable.engine.runs.output_sink import OutputSink
from cronstable.engine.runs.remote_run import RemoteRuns
from cronstable.engine.runs.runner_factories import RunnerFactories
from cronstable.engine.schedule.boot_markers import BootMarkers
from cronstable.engine.scope import JobScopes
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.garbage_collection import GarbageCollector
from cronstable.engine.state.history import RunHistory
from cronstable.engine.state.locks import StoreLeases
from cronstable.engine.state.node_records import Counters, Manifests
from cronstable.engine.state.once import OncePerCluster
from cronstable.engine.state.output_archive import Archive
from cronstable.engine.state.run_lists import RunLists
from cronstable.engine.state.slots import Slots
from cronstable.model.open_run import DaemonId
from cronstable.system.background_tasks import BackgroundTasks
from cronstable.system.event_bus import EventBus
from cronstable.system.wakeup import EventWakeup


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
        self.scopes = JobScopes(self.cluster, self.state)
        self.observers = Observers(log)
        self.active = ActiveRuns(self.observers, DeferredEnds(clock))
        self.recent = RecentRuns(clock, current)
        self.metrics = MetricsCollector(current=current, recent=self.recent, clock=clock)
        self.claims = LocalClaims(current=current, cluster=self.cluster, woken=EventWakeup(), clock=clock)
        self.open_gaps = OpenGaps(self.claims)
        self.run_claims = RunClaims(self.claims, clock)


class Storage:
    """The components that keep the records of jobs and runs in the state store."""

    def __init__(self, deps: Dependencies, base: Base) -> None:
        current, state, clock, log = base.current, base.state, base.clock, base.log
        self.history = RunHistory(
            current=current, state=state, recent=base.recent, observers=base.observers, clock=clock, log=log
        )
        self.pauses = Pauses(current=current, state=state, clock=clock)
        self.archive = Archive(state=state, output=base.output)
        me = DaemonId(base.ids.token(6), deps.hostname, (deps.pid, deps.table.identify(deps.pid) or ""))
        self.lists = RunLists(
            current=current,
            state=state,
            me=me,
            table=deps.table,
            archive=self.archive,
            is_claimed=base.run_claims.is_claimed,
            ends=base.active.ends,
            clock=clock,
        )
        self.outbox_store = OutboxStore(base.claims, self.lists)
        self.outbox = Outbox(
            current=current,
            claims=base.claims,
            run_claims=base.run_claims,
            state=state,
            history=self.history,
            store=self.outbox_store,
            clock=clock,
            log=log,
        )
        self.journal = Journal(
            current=current,
            recent=base.recent,
            store_row=self.outbox.add_row,
            observers=base.observers,
            clock=clock,
            log=log,
        )
        self.markers = BootMarkers(
            current=current, state=state, active=base.active, fs=deps.seams.fs, threads=deps.seams.threads, clock=clock
        )
        self.once = OncePerCluster(state, me.token)
        self.slots = Slots(
            tasks=base.tasks,
            current=current,
            state=state,
            leases=StoreLeases(find=state.lease, current=current, clock=clock, ids=base.ids, log=log),
            lists=self.lists,
            runs=base.active,
            observers=base.observers,
            background=base.background,
            clock=clock,
            log=log,
        )
        self.counters = Counters(current=current, state=state, counts=base.metrics, clock=clock)
        self.manifests = Manifests(current=current, state=state, clock=clock)
        self.collector = GarbageCollector(state=state, clock=clock, rng=deps.seams.rng, log=log)


class Admitting:
    """The gate and the admission rules, which decide whether an attempt may start."""

    def __init__(self, base: Base, storage: Storage) -> None:
        current, cluster, clock, log = base.current, base.cluster, base.clock, base.log
        rollout = Rollout(current=current, cluster=cluster, exchange=base.host.find_exchange, clock=clock)
        self.gate = Gate(
            current=current,
            cluster=cluster,
            rollout=rollout,
            pauses=storage.pauses,
            history=storage.history,
            clock=clock,
            log=log,
        )
        daemon = DaemonAdmissionContext(
            current=current,
            scopes=base.scopes,
            gate=self.gate,
            pauses=storage.pauses,
            active=base.active,
            journal=storage.journal,
        )
        self.stored = StoredWaits(state=base.state, clock=clock, ids=base.ids)
        self.admissions = Admissions(
            daemon=daemon,
            claims=base.claims,
            open_gaps=base.open_gaps,
            stored=self.stored,
            woken=EventWakeup(),
            lookup_wakeup=EventWakeup(),
            log=base.log,
        )


class Reporting:
    """Turns the results of runs into reports and alerts."""

    def __init__(self, deps: Dependencies, base: Base, storage: Storage, gate: Gate) -> None:
        tasks, current, host, state = base.tasks, base.current, base.host, base.state
        self.reports = Reports(
            tasks=tasks,
            current=current,
            notifiers=deps.plugins.notifiers,
            make=deps.make_notifier,
            host=host,
            observers=base.observers,
        )
        self.cluster_events = ClusterEvents(current=current, cluster=base.cluster, reports=self.reports, host=host)
        self.store_events = StoreEvents(
            current=current, state=state, manifests=storage.manifests, reports=self.reports, clock=base.clock
        )
        self.alerts = Alerts(
            tasks=tasks,
            current=current,
            recent=base.recent,
            host=host,
            state=state,
            gate=gate,
            scopes=base.scopes,
            reports=self.reports,
        )
        self.outcomes = Outcomes(
            tasks=tasks,
            current=current,
            claims=base.claims,
            run_claims=base.run_claims,
            state=state,
            history=storage.history,
            once=storage.once,
            outbox=storage.outbox,
            reports=self.reports,
            alerts=self.alerts,
            observers=base.observers,
            clock=base.clock,
            log=base.log,
        )


class Retrying:
    """Plans, stores and resumes retries."""

    def __init__(self, base: Base, storage: Storage, admitting: Admitting, outcomes: Outcomes) -> None:
        current, cluster, clock, log = base.current, base.cluster, base.clock, base.log
        retry_log = RetryLog(
            current=current, state=base.state, cluster=cluster, scopes=base.scopes, clock=clock, ids=base.ids, log=log
        )
        outbox, gate = storage.outbox_store, admitting.gate
        ends = self.ends = RetryEnds(journal=storage.journal, outcomes=outcomes, clock=clock, log=log)
        earlier = EarlierStarts(claims=base.claims, outbox=storage.outbox_store, history=storage.history, clock=clock)
        saved = self.saved = SavedRetries(
            retry_log=retry_log,
            claims=base.claims,
            scopes=base.scopes,
            outbox=outbox,
            earlier=earlier,
            background=base.background,
            clock=clock,
        )
        self.retries = Retries(
            current=current,
            gate=gate,
            scopes=base.scopes,
            claims=base.claims,
            saved=saved,
            reservations=Reservations(admitting.admissions, clock),
            active=base.active,
            journal=storage.journal,
            ends=ends,
            observers=base.observers,
            clock=clock,
            log=log,
        )
        self.lookup = RetryLookup(retries=self.retries, outbox=outbox, retry_log=retry_log)
        self.scan = RetryScan(
            retry_log=retry_log,
            saved=saved,
            claims=base.claims,
            scopes=base.scopes,
            outbox=outbox,
            earlier=earlier,
            retries=self.retries,
            ends=ends,
            gate=gate,
            cluster=cluster,
            history=storage.history,
            active=base.active,
            read_boot_id=storage.markers.boot_id,
            rng=base.host.rng,
            log=log,
        )


class Launching:
    """The runners and the launcher."""

    def __init__(self, deps: Dependencies, base: Base, storage: Storage, gate: Gate, ending: RunEnding) -> None:
        current, cluster, clock, log = base.current, base.cluster, base.clock, base.log
        self.tasks = anyio.create_task_group()
        """The task group of the runs. The daemon enters it."""
        self.guard = LeaseGuard(gate=gate, cluster=cluster, active=base.active, clock=clock, log=log)
        self.sink = OutputSink(deps.stdout, base.output, clock, deps.render_output)
        self.secrets = Secrets(
            list_sources=current.list_secret_sources,
            environ=deps.environ,
            threads=deps.seams.threads,
            start=base.tasks.start_soon,
            clock=clock,
        )
        self.factories = RunnerFactories(tasks=base.tasks, backends=deps.plugins.runners, host=base.host)
        self.lost = LostRuns(tasks=base.tasks, journal=storage.journal, clock=clock)
        remote = RemoteRuns(
            factories=self.factories,
            active=base.active,
            lost=self.lost,
            host=base.host,
            sink=self.sink,
            secrets=self.secrets,
        )
        self.durable = DurableRuns(
            current=current,
            remote=remote,
            lists=storage.lists,
            history=storage.history,
            guard=self.guard,
            journal=storage.journal,
            clock=clock,
            log=log,
        )
        tools = RunTools(deps.spawner, clock, deps.seams.threads, self.sink, self.secrets, log, deps.environ)
        runners = Runners(tools=tools, factories=self.factories, remote=remote, durable=self.durable)
        self.launcher = Launcher(
            tasks=self.tasks,
            current=current,
            gate=gate,
            active=base.active,
            slots=storage.slots,
            execute=runners.execute,
            ending=ending,
            journal=storage.journal,
            observers=base.observers,
            output=base.output,
            clock=clock,
            ids=base.ids,
            log=log,
        )


class Recovery:
    """Adopts the runs of other daemons, or records them as interrupted."""

    def __init__(
        self, deps: Dependencies, base: Base, storage: Storage, gate: Gate, ending: RunEnding, launching: Launching
    ) -> None:
        current, state, clock, lists = base.current, base.state, base.clock, storage.lists
        self.survivors = Survivors(
            current=current,
            launcher=launching.launcher,
            guard=launching.guard,
            lists=lists,
            table=deps.table,
            sink=launching.sink,
            secrets=launching.secrets,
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
            outbox=storage.outbox_store,
            ending=ending,
            once=storage.once,
            claims=base.claims,
            run_claims=base.run_claims,
            journal=storage.journal,
            observers=base.observers,
            clock=clock,
            log=base.log,
        )
        self.claimed = ClaimedRuns(
            current=current,
            runs=launching.durable,
            launcher=launching.launcher,
            claims=base.claims,
            run_claims=base.run_claims,
            cluster=base.cluster,
            gate=gate,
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
            run_claims=base.run_claims,
            cluster=base.cluster,
            gate=gate,
            runners=launching.factories,
            clock=clock,
        )


class Dispatching:
    """The dispatcher and the claims driver, which both pass attempts to the launcher.

    With a claim log, the driver's sweep makes the attempts for due occurrences. Those do not pass the dispatcher.
    """

    def __init__(
        self, base: Base, storage: Storage, admitting: Admitting, launching: Launching, recovery: Recovery
    ) -> None:
        claims, gate, launcher, clock = base.claims, admitting.gate, launching.launcher, base.clock
        admissions = admitting.admissions
        skips = LoggedSkips(
            tasks=base.tasks,
            current=base.current,
            state=base.state,
            history=storage.history,
            journal=storage.journal,
            clock=clock,
            log=base.log,
        )
        abandoned = AbandonedClaims(
            resolver=recovery.interruptions,
            skips=skips,
            claims=claims,
            journal=storage.journal,
            clock=clock,
            log=base.log,
        )
        self.driver = ClaimsDriver(
            current=base.current,
            cluster=base.cluster,
            claims=claims,
            open_gaps=base.open_gaps,
            launch=ClaimLauncher(
                claims=claims,
                gate=gate,
                launcher=AdmittingLauncher(admissions, launcher),
                active=base.active,
                progress=EventWakeup(),
                clock=clock,
            ),
            abandoned=abandoned,
            admissions=admissions,
            take_over=recovery.claimed.sync,
            gate=gate,
            pauses=storage.pauses,
            runners=launching.factories,
            runs=base.active,
            journal=storage.journal,
            observers=base.observers,
            on_append=base.metrics.record_append,
            clock=clock,
            ids=base.ids,
            log=base.log,
        )
        overlap = self.overlap = ListedOverlap(
            tasks=base.tasks,
            current=base.current,
            state=base.state,
            scopes=base.scopes,
            lists=storage.lists,
            listed=recovery.listed,
            runners=launching.factories,
            active=base.active,
            journal=storage.journal,
            clock=clock,
        )
        self.dispatcher = Dispatcher(
            gate=gate,
            admissions=admissions,
            claims=claims,
            overlap=overlap,
            launcher=launcher,
            active=base.active,
            journal=storage.journal,
        )
        self.list_watch = RunListWatch(
            tasks=base.tasks,
            current=base.current,
            state=base.state,
            cluster=base.cluster,
            scopes=base.scopes,
            lists=storage.lists,
            listed=recovery.listed,
            interruptions=recovery.interruptions,
            once=storage.once,
            gate=gate,
            dispatcher=self.dispatcher,
            active=base.active,
            clock=clock,
            log=base.log,
        )
        self.old_streams = OldStreams(
            current=base.current,
            state=base.state,
            lists=storage.lists,
            watch=self.list_watch,
            once=storage.once,
            clock=clock,
        )
