"""Moves claimed durable runs to the current leader: a new leader adopts them, and a former one stops following them."""

from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import Job
from cronstable.model.policies import ConcurrencyPolicy
from cronstable.model.runs import LiveRun
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.open_log import OpenLog
from cronstable_daemon.engine.claims.run_claims import RunClaims
from cronstable_daemon.engine.claims.values import should_start_unclaimed
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.recovery.durable_runs import DurableRun, DurableRuns
from cronstable_daemon.engine.runs.launcher import Launcher
from cronstable_daemon.engine.runs.runner_factories import RunnerFactories
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.model.open_run import OpenRun
from cronstable_daemon.system.shared_read import SharedRead

ADOPTION_WAIT: Final[Seconds] = 5.0
"""How long a job's occurrences wait after an adoption, so that the run's engine can say if it has already ended."""


def _depends_on_last_run(job: Job) -> bool:
    """Return True if a start of the job depends on whether its last run has ended, or on how it ended."""
    options = job.options
    return options.concurrency_policy is not ConcurrencyPolicy.ALLOW or options.only_if_last_succeeded


@define(kw_only=True, eq=False, repr=False, slots=False)
class ClaimedRuns(RunObserver):
    """The durable runs that have a claim. The leader follows them, and the next leader finds them in the claim log.

    This is a ``Registry``. That protocol documents the methods which have no docstring here.
    """

    _loaded: LoadedConfig
    _durable_runs: DurableRuns
    _launcher: Launcher
    _claims: ClaimLogClient
    _run_claims: RunClaims
    _cluster: ClusterManager
    _state: StateClient
    _gate: Gate
    _runners: RunnerFactories
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._term = ""  # nonce of the term whose log was compared with the local runs
        self._unlogged: set[str] = set()  # run ids that a deleted or damaged log has lost
        self._adopted_at: dict[str, float] = {}  # boot times of the recent adoptions, by run id
        self._probe = SharedRead(self._reach_store)

    def on_started(self, job: Job, run: LiveRun) -> None:
        if self._runners.is_durable(job) and self._run_claims.is_claimed(run.key.run_id):
            self._durable_runs.register(run.key.run_id, self)

    def sync(self) -> frozenset[str]:
        """Adopt the open durable runs if this node leads, and leave its own to the new leader if it does not.

        Return the jobs whose occurrences have to wait, because their last run is just being taken over.
        """
        if not self._claims.had_lease_last_round:
            for run in self._list_own():
                if self._gate.has_moved(run.request.job):
                    self._durable_runs.leave(run)
        if (log := self._claims.open_log) is None:
            return frozenset()
        if log.nonce != self._term:
            self._begin_term(log)
        return self._adopt_all(log)

    def _list_own(self) -> list[DurableRun]:
        return [run for run in self._durable_runs.active.values() if run.registry is self]

    def _begin_term(self, log: OpenLog) -> None:
        """Leave the runs that another leader has closed since this node's last term."""
        self._term = log.nonce
        self._unlogged &= self._durable_runs.active.keys()
        for run in self._list_own():
            if self._run_claims.is_open(run.id):
                continue
            if log.may_lack_records:
                self._unlogged.add(run.id)
            else:
                self._durable_runs.leave(run)

    def _adopt_all(self, log: OpenLog) -> frozenset[str]:
        """Adopt the durable runs that no other daemon still follows. Return the jobs that have to wait."""
        boot = self._clock.now().boot
        active = self._durable_runs.active
        waiting = []
        for found, is_kept in log.list_adoptable():
            if (job := self._loaded.find_job(found.key.job)) is None:
                continue
            is_local = self._runners.is_node_local(job)
            if is_local and log.is_in_live_note(found.key.run_id, boot):
                continue  # Its node finishes it. The note applies `concurrencyPolicy`, as it does for a command.
            if is_kept or self._awaits_note(log, job, found):
                waiting.append(job)
            else:
                self._run_claims.adopt(found.key.run_id)
                self._adopted_at[found.key.run_id] = boot
                self._launcher.adopt(self._durable_runs.prepare_adoption(job, found, self))
        for run_id, adopted_at in list(self._adopted_at.items()):
            if run_id in active and boot < adopted_at + ADOPTION_WAIT:
                waiting.append(active[run_id].request.job)
            else:
                del self._adopted_at[run_id]
        return frozenset(self._loaded.names.get_present(job.name) for job in waiting if _depends_on_last_run(job))

    def _awaits_note(self, log: OpenLog, job: Job, run: OpenRun) -> bool:
        """Return True while the run's node may still write that it finishes the run, or that it has not started it.

        A node that has lost the lease gets one ttl to write its note.
        """
        run_id = run.key.run_id
        if run.node == self._loaded.node or log.is_abandoned(run_id):
            return False
        if self._runners.is_node_local(job):
            return True
        if self._runners.is_idempotent(job) and log.can_resend(run_id, self._clock.now()):
            return False  # If the engine lacks the run, this leader starts it without a note.
        return not log.has_logged_start(run_id)

    def is_findable(self, run: DurableRun) -> bool:
        is_restarting = self._cluster.elects and self._cluster.view() is None
        return run.id not in self._unlogged and (self._cluster.claims is not None or is_restarting)

    async def may_record(self, run: DurableRun) -> bool:
        view = self._cluster.view()
        if not self.is_findable(run) or should_start_unclaimed(run.request.job, quorate=bool(view and view.quorate)):
            return True
        # A leader that is cut off keeps its lease for a while, but cannot log the end.
        return self._leads() and await self._probe.get() and self._leads()

    def _leads(self) -> bool:
        """Return True if this node leads, and has compared its runs with the log of this term."""
        return (log := self._claims.open_log) is not None and log.nonce == self._term

    async def _reach_store(self) -> bool:
        """Return True if the store of the claim log answers a read."""
        log = self._cluster.claims
        return log is not None and await log.entries() is not None

    def confirm(self, run_id: str) -> None:
        self._run_claims.confirm(run_id)

    def give_up(self, job: Job, run: OpenRun, *, has_row: bool) -> None:
        if (log := self._claims.open_log) is None:
            return
        is_local = self._runners.is_node_local(job)
        # A second start is harmless only in the same engine.
        may_resend = self._runners.is_idempotent(job) and not (has_row or is_local)
        log.give_up(run.key.run_id, self._clock.now(), may_resend=may_resend)
        if is_local and not (has_row or self._state.shared):
            log.presume_finished_if_awaited(run.key.run_id)
