"""Finds the run lists of dead daemons, and has their runs recovered."""

import logging
import math
from collections.abc import Mapping, Sequence
from typing import Final

from anyio.abc import TaskGroup
from attrs import define
from msgspec import Struct

from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable.model.cluster_view import SPREAD, ClusterView
from cronstable.model.job import Job
from cronstable.model.runs import LiveRun, RunKey
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.recovery.interruptions import InterruptionResolver
from cronstable_daemon.engine.recovery.listed_runs import ListedRuns
from cronstable_daemon.engine.recovery.predecessors import PredecessorRuns
from cronstable_daemon.engine.recovery.repeats import RepeatStarter, RepeatState
from cronstable_daemon.engine.recovery.rules.heartbeats import HeartbeatTracker
from cronstable_daemon.engine.state.client import MAX_RETRY_DELAY, StateClient
from cronstable_daemon.engine.state.run_lists import DEAD_AFTER, REFRESH_INTERVAL, RunLists, StoredList
from cronstable_daemon.model.open_run import Fate, OpenRun

VIEW_INTERVAL: Final[Seconds] = 5.0
"""How often the cluster view, which is in memory, is checked for changes."""
PREDECESSOR_INTERVAL: Final[Seconds] = 0.25
"""How often the lists are read while a predecessor has runs. Each counts as active for that much longer."""
RESCAN_AFTER: Final[Seconds] = 30.0
"""The shortest time between two scans that are caused by this node's own runs."""


class _Situation(Struct, frozen=True):
    """The facts whose change is a reason to read the run lists again."""

    generation: int  # of the open state store
    imported: int  # the number of runs that were imported from old streams
    is_leader: bool
    members: object  # the owners of jobs and the statuses of the peers, on a node that is in charge


class _ListScan(Struct, frozen=True):
    """The result of one read of the other daemons' run lists."""

    lists: Sequence[StoredList]
    dead: Sequence[StoredList]  # those among them whose daemon is gone
    live_runs: set[str]  # the run ids in the other lists
    live_outbox: set[str]  # the keys of the outbox entries in the other lists


@define(kw_only=True, eq=False, repr=False, slots=False)
class RunListWatch(RunObserver):
    """The loop that reads the other daemons' run lists.

    It reads them at startup, when the cluster changes or a node falls silent, and when runs start. The leader then
    polls until the runs that it found have ended. A dead daemon's durable runs go to ``ListedRuns``. Its other runs go
    to ``InterruptionResolver``, and from there to ``RepeatStarter``.
    """

    _tasks: TaskGroup
    _state: StateClient
    _cluster: ClusterManager
    _lists: RunLists
    _listed: ListedRuns
    _predecessors: PredecessorRuns
    _interruptions: InterruptionResolver
    _repeats: RepeatStarter
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._wake = EventWakeup()
        self._situation: _Situation | None = None  # at the last scan
        self._imported = 0  # the number of imported runs
        self._has_searched = False  # whether `adopt_unlisted` has succeeded
        self._scanned_at = -math.inf
        self._watched: set[str] = set()  # the run ids and outbox keys for which the lists are polled
        self._heartbeats = HeartbeatTracker(dead_after=DEAD_AFTER, reopen_time=MAX_RETRY_DELAY)

    def wake(self) -> None:
        """Check the cluster view now."""
        self._wake.set()

    def on_left(self, job: Job, key: RunKey) -> None:
        """Look at once at an adopted run that cannot be followed."""
        if key.run_id in self._listed.gone:
            self.wake()

    def on_slot_taken(self, job: Job, holder: str) -> None:
        """Resolve the job's runs on the node ``holder`` at once. An expired slot shows that its daemon is gone."""
        self._tasks.start_soon(self._resolve_runs_of, job, holder)

    async def _resolve_runs_of(self, job: Job, holder: str) -> None:
        for stored in await self._lists.read_others() or ():
            for run in stored.runs:
                if run.key.job == job.name and self._lists.was_left_by(run, holder):
                    await self._interruptions.resolve(run)

    def on_started(self, job: Job, run: LiveRun) -> None:
        # A follower may have died during a run of the same job. The lease would not show that.
        if self._state.shared and self._clock.now().boot >= self._scanned_at + RESCAN_AFTER:
            self._lists.request_scan()

    async def restore(self) -> None:
        """Resolve the runs of this node's earlier daemons, so that survivors are known before the first start."""
        lists = await self._lists.read_others() or []
        await self._predecessors.follow(lists)
        inherited = [stored for stored in lists if stored.is_inherited]
        durable = await self._offer_orphans(lists, inherited)
        for stored in inherited:
            for run in filter(self._lists.is_inherited, stored.runs):
                if run.key.run_id not in durable:
                    await self._interruptions.resolve(run)
        self._has_searched = self._state.is_open and await self._interruptions.adopt_unlisted()

    async def add_imported(self, run: OpenRun) -> None:
        """Take note of a run that ``OldStreams`` has listed. A run of this node is resolved at once."""
        if self._lists.is_inherited(run):
            await self._interruptions.resolve(run)
        self._imported += 1
        self.wake()

    async def _offer_orphans(self, lists: Sequence[StoredList], dead: Sequence[StoredList]) -> Mapping[str, bool]:
        """Let ``ListedRuns`` take over the durable runs that a dead daemon lists, or that a stopping one has left.

        Return for each of them, by run id, whether its entry is no longer needed.
        """
        dead_names = {stored.name for stored in dead}
        orphans = []
        followed = []
        for stored in lists:
            for run in stored.runs:
                if run.left or stored.name in dead_names:
                    orphans.append(run)
                else:
                    followed.append(run)
        return await self._listed.take_over(orphans, followed)

    async def run(self) -> None:
        """Watch until cancelled."""
        while True:
            generation = await self._state.wait_open()
            self._wake.clear()
            try:
                await self._step(generation)
            except Exception:  # noqa: BLE001 - the view comes from a plugin
                self._log.exception("state: the check for interrupted runs failed")
                await self._clock.sleep(RESCAN_AFTER)
            await self._wake.wait(self._choose_delay())

    def _choose_delay(self) -> Seconds:
        if self._predecessors.is_watching:
            return PREDECESSOR_INTERVAL
        return REFRESH_INTERVAL if self._watched else time_until_next_tick(VIEW_INTERVAL, self._clock.now())

    async def _step(self, generation: int) -> None:
        """Read the run lists if there is a reason to, and recover the runs of the daemons that are gone."""
        view = self._cluster.view()
        is_in_charge = self._is_in_charge(view)
        situation = self._describe_situation(generation, view)
        is_new = situation != self._situation or (is_in_charge and self._lists.scan_wanted)
        if not (is_new or self._has_work_left):
            return
        scan = await self._scan()
        if scan is None:
            return
        self._situation = situation
        self._lists.scan_wanted = False
        if not is_in_charge:
            self._watched = set()
        elif is_new:
            self._watched = scan.live_runs | scan.live_outbox
        else:
            # Runs that have started since are left out, so that the polling ends.
            self._watched = (self._watched & scan.live_runs) | scan.live_outbox
        await self._predecessors.follow(scan.lists)
        await self._recover_all(scan)
        self._has_searched = self._has_searched or await self._interruptions.adopt_unlisted()
        self._scanned_at = self._clock.now().boot

    def _is_in_charge(self, view: ClusterView | None) -> bool:
        """Return True if this node polls the lists. Only the follower of a single leader on a shared store does not."""
        if view is None or not view.elect_leader:
            return True
        return view.is_leader or view.distribution == SPREAD or not self._state.shared

    def _describe_situation(self, generation: int, view: ClusterView | None) -> _Situation:
        if view is None:
            return _Situation(generation, self._imported, is_leader=False, members=None)
        members = (view.owners, [peer.status for peer in view.peers]) if self._is_in_charge(view) else None
        return _Situation(generation, self._imported, view.is_leader, members)

    @property
    def _has_work_left(self) -> bool:
        """True if something is watched or waits to be resolved, or if the search for processes is still to be done."""
        return bool(self._watched or self._listed.gone) or self._predecessors.is_watching or not self._has_searched

    async def _scan(self) -> _ListScan | None:
        """Read the other daemons' lists, and find the dead ones. Return None if the store did not answer."""
        asked_at = self._clock.now().boot
        lists = await self._lists.read_others()
        now = self._clock.now().boot
        is_poll_overdue = bool(self._watched) and now > self._scanned_at + DEAD_AFTER
        if lists is None or is_poll_overdue:
            self._heartbeats.record_outage(now)
        if lists is None:
            return None
        self._heartbeats.record_read(((stored.name, stored.version) for stored in lists), now)
        dead = []
        live_runs: set[str] = set()
        live_outbox: set[str] = set()
        for stored in lists:
            is_silent = self._heartbeats.has_stopped(stored.name, stored.version, asked_at)
            if stored.is_inherited or (is_silent and not stored.is_finishing):
                dead.append(stored)
            else:
                live_runs.update(run.key.run_id for run in stored.runs)
                live_outbox.update(stored.outbox)
        return _ListScan(lists, dead, live_runs, live_outbox)

    async def _recover_all(self, scan: _ListScan) -> None:
        """Have the durable runs taken over, and then recover the other runs of the dead daemons."""
        durable = await self._offer_orphans(scan.lists, scan.dead)
        self._watched.update(run_id for run_id, is_done in durable.items() if not is_done)
        for run_id, run in tuple(self._listed.gone.items()):
            if await self._recover(run) or run_id not in self._watched:
                del self._listed.gone[run_id]
        for stored in scan.dead:
            await self._recover_list(stored, scan, durable)

    async def _recover_list(self, stored: StoredList, scan: _ListScan, durable: Mapping[str, bool]) -> None:
        """Take over the outbox entries and runs of a dead daemon, and delete its list once no run needs it."""
        self._interruptions.inherit(stored)
        is_done = True
        for run_id, run in {run.key.run_id: run for run in stored.runs}.items():
            if run_id in durable:
                is_done &= durable[run_id]
            elif run_id not in scan.live_runs:  # A run that is also in a live list has been adopted.
                is_done &= await self._recover(run)
        # This daemon's own list and the new rows are stored first, so that a crash loses nothing.
        if is_done and await self._lists.write():
            await self._state.flush()
            await self._state.delete(stored.name, stored.version)

    async def _recover(self, run: OpenRun) -> bool:
        """Resolve a run and start its repeat. Return False if something is left for later or for another node."""
        fate = await self._interruptions.resolve(run)
        is_interrupted = fate in (Fate.INTERRUPTED, Fate.MAY_HAVE_STARTED)
        repeat = await self._repeats.settle(run) if is_interrupted else RepeatState.SETTLED
        if fate is None or repeat is RepeatState.WAITING:
            self._watched.add(run.key.run_id)
            return False
        return repeat is RepeatState.SETTLED
