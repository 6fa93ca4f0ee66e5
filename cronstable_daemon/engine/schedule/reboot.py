"""Runs @reboot jobs, and defers those that need an owner in the cluster."""

import logging
from types import MappingProxyType
from typing import assert_never

import anyio
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.clock import Seconds
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.job import Job, is_every_node
from cronstable.model.policies import ClusterPolicy, ConcurrencyPolicy
from cronstable.plugin.contract.election import RebootLedger
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.dispatcher import Dispatcher
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.schedule.boot_markers import BootMarkers
from cronstable_daemon.engine.schedule.rules.reboot import RebootDecision, decide_after_marking
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.model.attempt import Attempt, Cause

RECHECK_INTERVAL: Seconds = 1.0
MARK_TIMEOUT: Seconds = 30.0


@define(kw_only=True, eq=False, repr=False, slots=False)
class RebootJobs:
    """Runs each @reboot job once: at once if it is local to this node, or else when this node owns it.

    With ``state``, a local job runs once per boot of the machine or container, unless it has ``atEachStart``. A
    deferred job waits until it has run somewhere or no longer needs an owner. It keeps waiting while it is missing
    from the configuration. The marker is written before the run starts, so the next leader never repeats it.

    A PreferLeader job without quorum is the exception. It starts first, because it must not wait for a store. Its mark
    is retried until the election accepts it, so that a node that joins later does not repeat the run. If the
    lease store is down at a restart, the node's copy tells whether the job has run.
    """

    _loaded: LoadedConfig
    _cluster: ClusterManager
    _scopes: JobScopes
    _gate: Gate
    _pauses: PauseTracker
    _dispatcher: Dispatcher
    _markers: BootMarkers
    _recorder: RunRecorder
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._pending: list[str] = []
        self._local: list[str] = []
        self._unmarked: dict[str, str] = {}  # the job-set id under which each job ran without a mark
        self._logged_errors: set[str] = set()
        self._logged_waits: set[str] = set()
        self._wake = EventWakeup()
        self.ran: frozenset[str] = frozenset()

    @property
    def pending(self) -> frozenset[str]:
        """The names of the @reboot jobs that have not been decided yet."""
        return frozenset((*self._pending, *self._local))

    def boot(self) -> None:
        """Start or defer every @reboot job. The daemon calls this once."""
        for job in self._gate.jobs.values():
            if not job.schedule.reboot or not job.options.enabled:
                continue
            if self._scopes.is_elected(job):
                self._pending.append(job.name)
                self._recorder.record(job, None, Decision(Verdict.DEFER, Reason.REBOOT_DEFERRED))
                self._log.info("job %s: @reboot waits until the cluster has an owner for it", job.name)
            elif self._markers.configured:
                self._local.append(job.name)
            else:
                self._dispatcher.start(Attempt(job, Cause.REBOOT))
                self.ran |= {job.name}

    def wake(self) -> None:
        """Check the pending jobs now."""
        self._wake.set()

    async def run(self) -> None:
        """Re-check the pending jobs and unwritten marks until none is left or the daemon stops."""
        while (self._pending or self._local or self._unmarked) and not self._loaded.stopping:
            async with anyio.create_task_group() as tasks:
                for name in tuple(self._local):
                    tasks.start_soon(self._decide_local, name)
            for name in tuple(self._pending):
                try:
                    settled = await self._decide_deferred(name)
                except Exception:  # noqa: BLE001 - an error in a plugin's ledger only delays this job
                    if name not in self._logged_errors:
                        self._log.exception("job %s: cannot determine whether its @reboot run is due; it waits", name)
                    self._logged_errors.add(name)
                    continue
                if settled:
                    self._pending.remove(name)
            async with anyio.create_task_group() as tasks:
                for name in tuple(self._unmarked):
                    tasks.start_soon(self._mark_late, name)
            self._wake.clear()
            await self._wake.wait(RECHECK_INTERVAL)

    # -- jobs of this host alone --------------------------------------------------------------------------------------

    async def _decide_local(self, name: str) -> None:
        job = self._gate.jobs.get(name)
        markers = self._markers
        if job is None or self._pauses.check(job) or self._gate.find_window(job):
            return
        if job.options.concurrency_policy is ConcurrencyPolicy.FORBID and markers.is_watching(name):
            return  # A skip would leave the new container without the job, because it has no later time.
        deferred = self._scopes.is_elected(job)
        if not job.schedule.reboot or not job.options.enabled or deferred:
            # A reload changed the job or enabled an election.
            self._local.remove(name)
            if deferred:
                self._pending.append(name)
            return
        if not markers.is_used_for(job):
            start = RebootDecision.SURVIVES if markers.has_survivor(name) else RebootDecision.RUN
        elif (start := await markers.decide(job)) is RebootDecision.RUN:
            start = decide_after_marking(await markers.mark(job), fail_closed=markers.fail_closed)
        elif start is RebootDecision.SURVIVES:
            await markers.mark(job, survived=True)
        if name in self._local:
            self._local.remove(name)
            self._apply(job, start)
            if markers.is_used_for(job) and start is not RebootDecision.UNKNOWN:
                await markers.add_to_copy(job)

    def _apply(self, job: Job, start: RebootDecision) -> None:
        match start:
            case RebootDecision.RUN:
                self._start(job)
            case RebootDecision.RUN_UNMARKED:
                self._log.warning("job %s: cannot determine whether its @reboot run is due; it runs", job.name)
                self._start(job)
            case RebootDecision.RAN:
                self._skip(job, Reason.REBOOT_ALREADY_RAN, "already ran since this boot", scope="boot")
            case RebootDecision.SURVIVES:
                self._skip(
                    job, Reason.REBOOT_ALREADY_RAN, "is still running from the previous daemon", scope="survivor"
                )
            case RebootDecision.UNKNOWN:
                self._skip(job, Reason.STORE_UNAVAILABLE, "may have run in this boot already; it does not run")
            case _:
                assert_never(start)

    def _start(self, job: Job) -> None:
        if self._dispatcher.start(Attempt(job, Cause.REBOOT)).verdict is Verdict.RUN:
            self.ran |= {job.name}

    def _skip(self, job: Job, reason: Reason, message: str, **evidence: str) -> None:
        self._recorder.record(job, None, Decision(Verdict.SKIP, reason, MappingProxyType(evidence)))
        self._log.info("job %s: @reboot %s", job.name, message)

    # -- jobs that the cluster has to agree about ---------------------------------------------------------------------

    async def _decide_deferred(self, name: str) -> bool:
        """Run or skip a deferred job if possible. Return True if it is no longer pending."""
        job = self._gate.jobs.get(name)
        if job is None:
            return False
        if self._no_longer_deferrable(job):
            return True
        if self._loaded.config.lacks_env_file:
            # The job set would look new, and the job would run again although nobody has edited anything.
            if name not in self._logged_waits:
                self._log.warning("job %s: @reboot waits on this node until each env_file can be read", name)
            self._logged_waits.add(name)
            return False
        ledger = self._cluster.ledger
        ran = ledger.reboot_ran(name) if ledger is not None else False
        if ran:
            self._recorder.record(job, None, Decision(Verdict.SKIP, Reason.REBOOT_ALREADY_RAN))
            self._log.info("job %s: @reboot already ran in this cluster", name)
            await self._add_to_copy(job)
            return True
        if not self._gate.may_start(job):
            return False
        view = self._cluster.view()
        if job.options.cluster_policy is ClusterPolicy.PREFER_LEADER and (view is None or not view.quorate):
            await self._start_without_quorum(job)
            return True
        if ledger is not None and (ran is None or not await self._mark(ledger, name)):
            return False
        self._start(job)
        await self._add_to_copy(job)
        return True

    async def _start_without_quorum(self, job: Job) -> None:
        job_set = self._loaded.config.job_set_id
        if await self._markers.is_in_copy(job, job_set=job_set):
            self._skip(job, Reason.REBOOT_ALREADY_RAN, "already ran in this cluster")
        else:
            self._start(job)
            if job.name not in self.ran:
                return
            await self._add_to_copy(job)
        self._unmarked[job.name] = job_set  # The previous daemon may also have started the job without a mark.

    async def _add_to_copy(self, job: Job) -> None:
        """Only a PreferLeader job needs the copy. With gossip, it is to run again after all nodes were down."""
        if job.options.cluster_policy is ClusterPolicy.PREFER_LEADER and self._cluster.claims is not None:
            await self._markers.add_to_copy(job, job_set=self._loaded.config.job_set_id)

    @staticmethod
    def _no_longer_deferrable(job: Job) -> bool:
        return not job.schedule.reboot or not job.options.enabled or is_every_node(job)

    @staticmethod
    async def _mark(ledger: RebootLedger, name: str) -> bool:
        """Mark the job as run. Return False if another node was first or the write failed."""
        with anyio.move_on_after(MARK_TIMEOUT):
            return await ledger.mark_reboot_ran(name)
        return False

    async def _mark_late(self, name: str) -> None:
        """Try to mark a job that started without quorum. Give up when the job set changes, since marks belong to it."""
        ledger = self._cluster.ledger
        keeps_no_marks = ledger is None and (self._cluster.view() is not None or not self._cluster.elects)
        if keeps_no_marks or self._unmarked[name] != self._loaded.config.job_set_id:
            del self._unmarked[name]
            return
        try:
            if ledger is None or (ran := ledger.reboot_ran(name)) is None:
                return
            if ran or await self._mark(ledger, name):
                del self._unmarked[name]
        except Exception:  # noqa: BLE001 - an error in a plugin's ledger only delays this mark
            if name not in self._logged_errors:
                self._log.exception("job %s: cannot record its @reboot run; another node may repeat it", name)
            self._logged_errors.add(name)
