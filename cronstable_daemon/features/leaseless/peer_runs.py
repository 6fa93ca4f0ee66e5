"""Moves durable runs between peers that share no state store."""

from collections.abc import Iterable

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock
from cronstable.model.job import Job, is_every_node
from cronstable.model.runs import LiveRun, RunKey, RunRecord
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.recovery.durable_runs import DurableRun, DurableRuns
from cronstable_daemon.engine.recovery.interruptions import InterruptionResolver
from cronstable_daemon.engine.recovery.repeats import RepeatStarter
from cronstable_daemon.engine.runs.launcher import Launcher
from cronstable_daemon.engine.runs.runner_factories import RunnerFactories
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.run_lists import DEAD_AFTER
from cronstable_daemon.features.cluster_view.rules.messages import Update
from cronstable_daemon.features.cluster_view.runs.peer_feed import PeerFeed
from cronstable_daemon.features.cluster_view.runs.replica import Replica, ReplicaObserver
from cronstable_daemon.features.leaseless.rules.messages import LEFT, OrphanedRun
from cronstable_daemon.model.open_run import OpenRun


@define(kw_only=True, eq=False, repr=False, slots=False)
class PeerRuns(RunObserver, ReplicaObserver):
    """The durable runs that other nodes know only from this node's updates. A job's owner adopts its orphans.

    If two nodes follow a run, the one with the lower name keeps it.
    This is a ``Registry``. That protocol documents the methods which have no docstring here.
    """

    _loaded: LoadedConfig
    _cluster: ClusterManager
    _state: StateClient
    _gate: Gate
    _runners: RunnerFactories
    _durable_runs: DurableRuns
    _launcher: Launcher
    _interruptions: InterruptionResolver
    _repeats: RepeatStarter
    _replica: Replica
    _feed: PeerFeed
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._passed_on: set[str] = set()  # the ids of the active runs that a peer has taken or will take

    def can_move(self, job: Job) -> bool:
        """Return True if a peer can adopt the job's runs, and no shared store lists them."""
        may_be_shared = self._state.configured and (self._state.shared or self._state.info is None)
        is_remote = self._runners.is_durable(job) and not self._runners.is_node_local(job)
        return is_remote and self._cluster.has_peers and not may_be_shared

    def on_confirmed(self, job: Job, run: LiveRun) -> None:
        """Become the run's registry, because the peers now learn its handle."""
        if self.can_move(job):
            self._durable_runs.change_registry(run.key.run_id, self)

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        self._passed_on.discard(key.run_id)

    def resolve(self, job: Job, orphan: OrphanedRun) -> None:
        """Adopt the run of a daemon that is gone, or else record it as interrupted."""
        handle = (job.runner, orphan.handle) if job.runner and orphan.handle else None
        run = OpenRun(orphan.key, orphan.node, orphan.started_at, handle=handle, cancelled_by=orphan.cancelled_by)
        if self.can_move(job):
            self._launcher.adopt(self._durable_runs.prepare_adoption(job, run, self))
        else:
            self.give_up(job, run, has_row=False)

    # -- leaving a run to a peer --------------------------------------------------------------------------------------

    def list_to_leave(self) -> list[OrphanedRun]:
        """Return the runs that this daemon can leave at its stop, as the orphans that they will be."""
        node = self._replica.node
        instance = self._replica.sender().instance + LEFT
        now = self._clock.now().wall
        runs = (run.live for run in self._list_own() if run.live is not None)
        return [
            OrphanedRun(run.key, node, instance, now, run.started_at, handle=run.handle, cancelled_by=run.cancelled_by)
            for run in runs
        ]

    def leave(self, run_ids: Iterable[str]) -> None:
        """Stop following runs that a peer has taken or will take."""
        for run in filter(None, map(self._durable_runs.active.get, run_ids)):
            self._passed_on.add(run.id)
            self._durable_runs.leave(run)

    def on_update(self, update: Update) -> None:
        if update.sender.name < self._replica.node and not update.sender.is_stopping:
            listed = {run.key.run_id for run in update.running if not run.was_lost}
            self.leave([run.id for run in self._list_own() if run.id in listed])

    def _list_own(self) -> list[DurableRun]:
        return [run for run in self._durable_runs.active.values() if run.registry is self]

    # -- the registry -------------------------------------------------------------------------------------------------

    def is_findable(self, run: DurableRun) -> bool:
        return run.id in self._passed_on

    async def may_record(self, run: DurableRun) -> bool:
        job, view = run.request.job, self._cluster.view()
        if self._loaded.stopping or not self._cluster.has_peers:
            return True
        is_own_manual_run = run.origin is None and run.request.key.scheduled_at is None
        if not ((view is not None and view.quorate) or is_own_manual_run or self._gate.may_start(job)):
            return False  # The majority may be following the run.
        if run.origin is not None or run.live is None or self._clock.now().wall >= run.live.started_at + DEAD_AFTER:
            await self._feed.refresh()
        rows = (row for row in self._replica.table.list_rows(job.name) if row.key.run_id == run.id)
        # A peer that could not follow the run has recorded it in this node's name. The result corrects that.
        if any(row.node != self._replica.node for row in rows):
            self.leave([run.id])
        return run.id not in self._passed_on

    def confirm(self, run_id: str) -> None:
        """Do nothing, because the next update has the handle."""

    def give_up(self, job: Job, run: OpenRun, *, has_row: bool) -> None:
        will_repeat = run.needs_repeat(job) and not is_every_node(job)
        if not has_row and self._interruptions.resolve_unlisted(job, run, will_repeat=will_repeat) and will_repeat:
            self._repeats.start(job, run)
