"""Takes over the durable runs that have no claim, from the run lists in the state store."""

from collections.abc import Mapping, Sequence
from typing import Final

from attrs import define
from msgspec.structs import replace

from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, Seconds
from cronstable.model.decision import Reason, Verdict
from cronstable.model.job import Job
from cronstable.model.runs import LiveRun
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.run_claims import RunClaims
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.recovery.durable_runs import DurableRun, DurableRuns
from cronstable_daemon.engine.recovery.manual_runs import ManualRuns
from cronstable_daemon.engine.runs.launcher import Launcher
from cronstable_daemon.engine.runs.runner_factories import RunnerFactories
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.deduplicator import ActionDeduplicator
from cronstable_daemon.engine.state.run_lists import RunLists
from cronstable_daemon.model.open_run import OpenRun
from cronstable_daemon.system.shared_read import SharedRead

OUTAGE_WAIT: Final[Seconds] = 30.0
"""How long the job's owner postpones an end while the store is down. A node that is cut off loses the job sooner."""


def _make_key(run: OpenRun) -> str:
    """Return the ``ActionDeduplicator`` key that a daemon must win to take the run over. Each takeover has its own."""
    return f"{run.key.run_id}/{run.takeovers}"


@define(kw_only=True, eq=False, repr=False, slots=False)
class ListedRuns(RunObserver):
    """The durable runs that have no claim. The job's owner follows them, and other daemons find them in run lists.

    This is a ``Registry``. That protocol documents the methods which have no docstring here.
    """

    _durable_runs: DurableRuns
    _manual_runs: ManualRuns
    _launcher: Launcher
    _state: StateClient
    _lists: RunLists
    _deduplicator: ActionDeduplicator
    _claims: ClaimLogClient
    _run_claims: RunClaims
    _cluster: ClusterManager
    _gate: Gate
    _runners: RunnerFactories
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._won_keys = SharedRead(self._deduplicator.read_keys)
        self._wanted: dict[str, tuple[Job, OpenRun]] = {}  # by key: the takeovers that are still to be won
        self._decided: set[str] = set()  # the keys of the takeovers that this or another daemon has won
        self.gone: dict[str, OpenRun] = {}
        """The adopted runs that cannot be followed, by run id. ``RunListWatch`` resolves and removes them."""

    def on_started(self, job: Job, run: LiveRun) -> None:
        if self._runners.is_durable(job) and not self._run_claims.is_claimed(run.key.run_id):
            registry = self._manual_runs if self._manual_runs.takes(job, run.key) else self
            self._durable_runs.register(run.key.run_id, registry)

    def has_moved(self, run: OpenRun) -> bool:
        """Return True if a run in another daemon's list is known to have been taken over from that daemon."""
        own = self._lists.get_own(run.key.run_id) if run.key.run_id in self._durable_runs.active else None
        return _make_key(run) in self._decided or (own is not None and own.takeovers >= run.takeovers)

    async def take_over(self, orphans: Sequence[OpenRun], followed: Sequence[OpenRun]) -> Mapping[str, bool]:
        """Adopt the durable runs among ``orphans`` that this node has to follow, and leave those taken from it.

        ``orphans`` are the runs of dead daemons, and those that were left. ``followed`` are the other listed runs.
        Return for each durable orphan, by run id, whether its entry is no longer needed.
        """
        self._decided &= set(map(_make_key, orphans))
        # Several lists can have the same run. The entry with the most takeovers counts. A live daemon wins a tie.
        newest = {run.key.run_id: run for run in sorted((*orphans, *followed), key=lambda run: run.takeovers)}
        for run_id in sorted(newest.keys() & self._durable_runs.active.keys()):
            if (own := self._durable_runs.active.get(run_id)) is not None and not self.has_moved(newest[run_id]):
                await self._check_still_own(own)
        done: dict[str, bool] = {}
        for run in orphans:
            job = self._gate.find_job(run.key.job)
            run_id = run.key.run_id
            if job is None or run.process is not None or not self._runners.is_durable(job):
                continue
            if run is newest[run_id]:
                done[run_id] = self._consider(job, run)
            else:
                done.setdefault(run_id, True)
        return done | await self._adopt_wanted()

    def _consider(self, job: Job, run: OpenRun) -> bool:
        """Prepare to adopt an orphan if this node has to follow it. Return True if its entry is no longer needed."""
        run_id = run.key.run_id
        is_shared = self._state.shared
        if self.has_moved(run):
            return True
        if run.claimed and self._cluster.elects:
            # The leader adopts the run from the claim log. It needs this entry only for the run's handle.
            if self._claims.open_log is None:
                return not is_shared
            return not self._run_claims.is_open(run_id)
        is_mine = not is_shared or (run.key.scheduled_at is None and self._lists.is_inherited(run))
        if (is_mine or self._is_owner(job)) and self._lists.get_own(run_id) is None:
            self._wanted[_make_key(run)] = (job, run)
            self._lists.add(replace(run, claimed=False, left=False, takeovers=run.takeovers + 1))
        return False

    def _is_owner(self, job: Job) -> bool:
        return self._gate.check_leadership(job).verdict is Verdict.RUN

    async def _adopt_wanted(self) -> dict[str, bool]:
        """Try to win the takeovers that ``_consider`` has prepared, and adopt the runs that were won.

        Return for each run, by run id, whether its takeover is decided. It is not if the store did not answer.
        """
        # The runs are listed before they are won, so that they are found again if this daemon dies in between.
        wanted = self._wanted
        won = None
        if wanted and await self._lists.write():
            won = await self._deduplicator.win_all(wanted)
        if won is not None:
            self._wanted = {}
            self._decided.update(wanted)
            for key, (job, run) in wanted.items():
                if key in won:
                    self._launcher.adopt(self._durable_runs.prepare_adoption(job, run, self))
                else:
                    self._lists.remove(run.key.run_id)
        return {run.key.run_id: won is not None for _, run in wanted.values()}

    async def _check_still_own(self, run: DurableRun) -> bool | None:
        """Return True if no other daemon has taken the run over, or None if the store did not answer.

        If another has, this daemon leaves the run.
        """
        keys = await self._won_keys.get()
        own = self._lists.get_own(run.id)
        if keys is None:
            return None
        # A daemon that dies between listing and winning makes its successor skip one number.
        if own is None or all(_make_key(replace(own, takeovers=own.takeovers + n)) not in keys for n in (0, 1)):
            return True
        self._durable_runs.leave(run)
        return False

    def is_findable(self, run: DurableRun) -> bool:
        return self._lists.is_durable(run.id) and (self._state.shared or not self._cluster.elects)

    async def may_record(self, run: DurableRun) -> bool:
        if not self._state.shared:
            return True
        if (is_own := await self._check_still_own(run)) is not None:
            return is_own
        decision = self._gate.check_leadership(run.request.job)
        boot = self._clock.now().boot
        if run.waits_since is None or decision.verdict is not Verdict.RUN:
            # A node that returns from a partition can win the job back before it has reopened the store.
            run.waits_since = boot
        return decision.reason is Reason.STOPPING or boot >= run.waits_since + OUTAGE_WAIT

    def confirm(self, run_id: str) -> None:
        """Do nothing, because the list already has the handle."""

    def give_up(self, job: Job, run: OpenRun, *, has_row: bool) -> None:
        self.gone[run.key.run_id] = run
