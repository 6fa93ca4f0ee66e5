"""Tells the retries whether a job is still this node's to run, and whether an edit ends its retry."""

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.election.manager import ClusterManager
from cronstable.model.decision import Reason, Verdict
from cronstable.model.job import MASK, Job
from cronstable.model.policies import ClusterPolicy
from cronstable.model.runs import Params
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.retry.rules.edits import find_line_key, takes_params
from cronstable_daemon.engine.retry.rules.records import PlannedAttempt
from cronstable_daemon.engine.retry.rules.sequence import EndReason, GateAnswer
from cronstable_daemon.engine.scope import JobScopes


@define(kw_only=True, eq=False, repr=False, slots=False)
class JobChecks:
    """The questions that the retries ask the gate and the election."""

    _loaded: LoadedConfig
    _gate: Gate
    _cluster: ClusterManager
    _scopes: JobScopes

    def get_loaded(self, job: Job) -> Job:
        """Return the job as the gate has it now. It must not have been removed."""
        return self._gate.jobs[job.name]

    def find_end(self, job: Job, params: Params) -> EndReason | None:
        """Return why the configured job cannot repeat a run of ``job`` with these parameters, or None."""
        loaded = self._gate.jobs.get(job.name)
        if loaded is None:
            return EndReason.JOB_REMOVED
        if not loaded.options.enabled:
            return EndReason.DISABLED
        if loaded is job or self._is_same_work(loaded, params, find_line_key(job)):
            return None
        return EndReason.CONFIG_CHANGED

    def can_repeat(self, job: Job, planned: PlannedAttempt) -> bool:
        """Return True if the configured ``job`` can repeat the run that a stored attempt follows."""
        # Version 2.10 stores no line key.
        line_key = planned.line_key or self._loaded.names.lines.find_key(job.name, planned.armed_at)
        # A value that was not stored is no edit. The retry is given up for that reason when it is resumed.
        stored = tuple((name, value) for name, value in planned.params if value != MASK)
        return self._is_same_work(job, stored, line_key)

    def _is_same_work(self, job: Job, params: Params, line_key: str | None) -> bool:
        return takes_params(job.options, params) and self._loaded.names.lines.is_same_or_edited(job.name, line_key)

    def is_owner(self, job: Job) -> bool:
        """Return True if the election lets this node run the job."""
        return self._gate.check_leadership(job).verdict is Verdict.RUN

    def has_moved(self, job: Job) -> bool:
        """Return True if another node owns the job. A lease that still names this node after a crash does not count."""
        decision = self._gate.check_leadership(job)
        names_other_node = decision.evidence.get("leader", "") not in (None, self._loaded.node)
        return decision.verdict is not Verdict.RUN and names_other_node and self._gate.has_moved(job)

    def check_gate(self, job: Job) -> GateAnswer:
        """Decide whether an attempt of ``job`` may start on this node now."""
        decision = self._gate.check_ownership(job)
        if decision.verdict is Verdict.RUN:
            return GateAnswer.GO
        # A handover is harmless while the lease still names this node. Abandoning the attempt is not.
        has_moved = self._gate.has_moved(job) if self._scopes.can_move_retry(job) else self.has_moved(job)
        return GateAnswer.MOVED if has_moved and decision.reason is not Reason.PAUSED else GateAnswer.NOT_NOW

    # -- for a stored retry, whose job may have been removed ----------------------------------------------------------

    def decides_about(self, name: str) -> bool:
        """Return True if this node owns the job, or if the job was removed and this node leads."""
        if (job := self._gate.jobs.get(name)) is not None:
            return self.is_owner(job)
        view = self._cluster.view()
        return view is not None and view.is_leader

    def is_renamed(self, name: str) -> bool:
        """Return True if the job has another name now, which ends its retry."""
        return name not in self._gate.jobs and self._gate.find_job(name) is not None

    def has_other_owner(self, name: str) -> bool:
        """Return True if the job exists, and the election has given it to another daemon."""
        job = self._gate.jobs.get(name)
        return job is not None and self._gate.has_moved(job)

    def needs_claim(self, name: str) -> bool:
        """Return True if there is a claim log, and the job's policy allows no start without a claim."""
        job = self._gate.jobs.get(name)
        is_leader_job = job is not None and job.options.cluster_policy is ClusterPolicy.LEADER
        return is_leader_job and self._cluster.claims is not None

    def is_only_claimant(self, name: str) -> bool:
        """Return True if the job needs a claim, and this node holds the claim log's term."""
        claims = self._cluster.claims
        has_term = claims is not None and claims.term is not None
        return has_term and self.needs_claim(name)
