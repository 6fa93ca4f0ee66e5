"""Counts the attempts that hold permits in pools: those that run here or elsewhere, and those about to."""

from collections.abc import Iterable, Mapping, Sequence

from cronstable.model.admission import NO_PERMIT, ActiveAttempt
from cronstable.model.job import Job, is_every_node
from cronstable.model.job_names import JobNames
from cronstable.model.job_rules import JobRules
from cronstable.model.policies import ConcurrencyPolicy
from cronstable.model.runs import RunKey


def describe_run(key: RunKey) -> ActiveAttempt:
    """Return a run as the admission queue counts it."""
    return ActiveAttempt(key.job, key.nominal_time, key.attempt)


class Occupancy:
    """The active attempts that a waiting attempt may depend on.

    It counts parents, ``Queue`` jobs, jobs with an admission rule, and jobs that have waited since the last ``load``.
    A run counts in its job's present pools, and in those that the job had when the run began.
    """

    def __init__(self, names: JobNames) -> None:
        self._names = names
        self._jobs: Mapping[str, Job] = {}
        self._runs: dict[str, dict[str, ActiveAttempt]] = {}  # this node's, by job and run id
        self._logged: dict[str, dict[str, ActiveAttempt]] = {}  # the claim log's, by job and run id
        self._admitted: dict[str, dict[ActiveAttempt, bool]] = {}  # not launched yet, by job; True if local
        self._pools: dict[str, tuple[str, ...]] = {}  # by job
        self._own_pools: dict[str, tuple[str, ...]] = {}  # of this node's runs, by run id
        self._noted_pools: Mapping[str, Sequence[str]] = {}  # of other nodes' runs, by run id
        self._busy: dict[str, dict[str, None]] = {}  # by pool: the jobs that may have an active attempt in it
        self.counts_admitted = True
        """False while claims cannot be written. Admitted attempts then leave their permits to jobs without claims."""

    def load(
        self, rules: JobRules, jobs: Mapping[str, Job], runs: Mapping[str, ActiveAttempt], waiting: Iterable[str]
    ) -> None:
        """Apply a configuration. ``runs`` are this node's, by run id. ``waiting`` names the jobs in the queue."""
        queued = (name for name, job in jobs.items() if job.options.concurrency_policy is ConcurrencyPolicy.QUEUE)
        self._jobs = jobs
        self._pools = {job: rules.list_pools(job) for job in (*rules.by_job, *rules.parents, *queued)}
        self._busy = {}
        for job in waiting:
            self.track(job)
        for run_id, attempt in runs.items():
            if self.counts(attempt.job):
                self.add_run(run_id, attempt)
        for job in (*self._logged, *self._admitted):
            self._index(job)

    def track(self, job: str, runs: Iterable[RunKey] = ()) -> None:
        """Count a job's runs until the next ``load``. Its waiting attempts then take turns, even without a rule.

        ``runs`` are those that the job already has on this node.
        """
        self._pools.setdefault(job, ())
        for key in runs:
            self.add_run(key.run_id, describe_run(key))

    @property
    def is_unused(self) -> bool:
        """Whether no job's runs are counted."""
        return not (self._pools or self._logged)

    def counts(self, job: str) -> bool:
        """Return True if the job's runs matter to a waiting attempt."""
        return self._names.get_present(job) in self._pools or job in self._runs

    def list_pools(self, job: str, run_id: str = "") -> tuple[str, ...]:
        """Return the pools in which one of the job's runs needs a permit."""
        earlier = self._own_pools.get(run_id) or self._noted_pools.get(run_id, ())
        if earlier is NO_PERMIT:
            return ()
        present = self._pools.get(self._names.get_present(job), ())
        return present if not earlier or earlier == present else tuple(dict.fromkeys((*earlier, *present)))

    # -- changes

    def add_run(self, run_id: str, attempt: ActiveAttempt) -> None:
        """Count a run of this node."""
        self._runs.setdefault(attempt.job, {})[run_id] = attempt
        self._own_pools[run_id] = self.list_pools(attempt.job, run_id)
        self._index(attempt.job)

    def remove_run(self, job: str, run_id: str) -> None:
        """Stop counting a run of this node."""
        self._runs.get(job, {}).pop(run_id, None)
        self._own_pools.pop(run_id, None)
        self._index(job)

    def admit(self, attempt: ActiveAttempt, *, is_local: bool) -> None:
        """Count an attempt that is on its way to the launcher. A local one needs no claim."""
        self._admitted.setdefault(attempt.job, {})[attempt] = is_local
        self._index(attempt.job)

    def is_admitted(self, attempt: ActiveAttempt) -> bool:
        """Return True between ``admit`` and ``revoke``."""
        return attempt in self._admitted.get(attempt.job, ())

    def list_admitted(self, job: str) -> list[ActiveAttempt]:
        """Return the job's attempts that are admitted, but not launched yet."""
        return list(self._admitted.get(job, ()))

    def revoke(self, attempt: ActiveAttempt) -> None:
        """Stop counting an admitted attempt."""
        self._admitted.get(attempt.job, {}).pop(attempt, None)
        self._index(attempt.job)

    def set_logged(self, runs: Mapping[str, ActiveAttempt], pools: Mapping[str, Sequence[str]]) -> list[ActiveAttempt]:
        """Replace the runs that the claim log knows of, and the pools that they name. Return the runs that changed."""
        old = {run: attempt for attempts in self._logged.values() for run, attempt in attempts.items()}
        new = {run: attempt for run, attempt in runs.items() if run in pools or self._is_shared(attempt.job)}
        changed = [attempt for run, attempt in old.items() if run not in new]
        for run, attempt in new.items():
            if run not in old or pools.get(run) != self._noted_pools.get(run):
                changed.append(attempt)
        self._logged = {}
        self._noted_pools = pools
        for run_id, attempt in new.items():
            self._logged.setdefault(attempt.job, {})[run_id] = attempt
        for attempt in changed:
            self._index(attempt.job)
        return changed

    def _is_shared(self, name: str) -> bool:
        """Return True if other nodes' runs of the job count here. A removed job may be the former name of a parent."""
        job = self._jobs.get(self._names.get_present(name))
        return job is None or (job.name in self._pools and not is_every_node(job))

    def _index(self, job: str) -> None:
        """After a change to the job's attempts, drop its empty entries, and list the job in each of its pools."""
        for table in (self._runs, self._logged, self._admitted):
            if job in table and not table[job]:
                del table[job]
        # The empty run id stands for the admitted attempts, which count in the job's present pools.
        for run_id in ("", *self._runs.get(job, ()), *self._logged.get(job, ())):
            for pool in self.list_pools(job, run_id):
                self._busy.setdefault(pool, {})[job] = None

    # -- queries

    def list_used_pools(self, job: str) -> list[str]:
        """Return the pools in which the job has an attempt, or had one since the pool was last read."""
        return [pool for pool, jobs in self._busy.items() if job in jobs]

    def list_job(self, job: str, *, is_local: bool) -> list[ActiveAttempt]:
        """Return the job's active attempts in the cluster, or only those on this node."""
        found = []
        for name in (*self._names.list_former(job), job):
            here, elsewhere = self._split(name, is_local=is_local)
            found += [attempt for _, attempt in here + elsewhere]
        return found

    def list_pool(self, pool: str, *, is_local: bool, but: str | None = None) -> list[ActiveAttempt]:
        """Return the attempts that hold a permit in a pool, except this node's attempts of the job ``but``."""
        found: list[ActiveAttempt] = []
        busy = self._busy.get(pool, {})
        for job in tuple(busy):
            if not (job in self._runs or job in self._logged or job in self._admitted):
                del busy[job]
                continue
            here, elsewhere = self._split(job, is_local=is_local)
            if self._names.get_present(job) != but:
                own = [attempt for run_id, attempt in here if pool in self.list_pools(job, run_id)]
                # Attempts that cannot overlap share one permit.
                found += own[:1] if self._is_serial(job) else own
            found += [attempt for run_id, attempt in elsewhere if pool in self.list_pools(job, run_id)]
        return found

    def _is_serial(self, job: str) -> bool:
        return job in self._jobs and self._jobs[job].options.concurrency_policy is not ConcurrencyPolicy.ALLOW

    def _split(
        self, job: str, *, is_local: bool
    ) -> tuple[list[tuple[str, ActiveAttempt]], list[tuple[str, ActiveAttempt]]]:
        """Return the job's attempts on this node, and those that only the claim log knows of. Runs have their ids."""
        runs = self._runs.get(job, {})
        admitted = self._admitted.get(job, {})
        if is_local and not self.counts_admitted:
            admitted = {attempt: True for attempt, needs_no_claim in admitted.items() if needs_no_claim}
        here = [*runs.items(), *(("", attempt) for attempt in admitted)]
        elsewhere = []
        if not is_local:
            for run_id, attempt in self._logged.get(job, {}).items():
                if run_id not in runs and attempt not in admitted:
                    elsewhere.append((run_id, attempt))
        return here, elsewhere
