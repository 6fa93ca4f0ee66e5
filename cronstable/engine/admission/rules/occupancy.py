"""Counts the attempts that hold permits in pools: those that run here or elsewhere, and those about to."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from cronstable.model.admission import ActiveAttempt, JobRules
from cronstable.model.clock import EpochSeconds
from cronstable.model.job import ConcurrencyPolicy, Job


class Occupancy:
    """The active attempts of the jobs that have a pool or are a parent."""

    def __init__(self) -> None:
        self._runs: dict[str, dict[str, ActiveAttempt]] = {}  # this node's, by job and run id
        self._logged: dict[str, dict[str, ActiveAttempt]] = {}  # the claim log's, by job and run id
        self._admitted: dict[str, dict[ActiveAttempt, bool]] = {}  # not launched yet, by job; True if local
        self._pools: dict[str, tuple[str, ...]] = {}  # by job
        self._busy: dict[str, dict[str, None]] = {}  # by pool: its jobs that have an active attempt
        self._serial: frozenset[str] = frozenset()  # jobs whose runs on one node never overlap
        self.counts_admitted = True
        """False while claims cannot be written. Admitted attempts then leave their permits to jobs without claims."""

    def load(self, rules: JobRules, jobs: Mapping[str, Job], runs: Mapping[str, ActiveAttempt]) -> None:
        """Follow a configuration. ``runs`` are this node's, by run id. Those of a removed job stay in its pools."""
        active = {*self._runs, *self._logged}
        kept = {job: pools for job, pools in self._pools.items() if job in active and job not in jobs}
        self._pools = kept | {job: rules.list_pools(job) for job in (*rules.by_job, *rules.parents)}
        known = (jobs[name] for name in self._pools if name in jobs)
        self._serial = frozenset(j.name for j in known if j.options.concurrency_policy is not ConcurrencyPolicy.ALLOW)
        self._runs, self._busy = self._group(runs), {}
        for job in (*self._runs, *self._logged, *self._admitted):
            self._index(job)

    def counts(self, job: str) -> bool:
        """Return True if the job's runs matter to a rule."""
        return job in self._pools

    def list_pools(self, job: str) -> tuple[str, ...]:
        """Return the pools in which the job's runs need a permit."""
        return self._pools.get(job, ())

    # -- changes

    def add_run(self, run_id: str, attempt: ActiveAttempt) -> None:
        """Count a run of this node."""
        self._runs.setdefault(attempt.job, {})[run_id] = attempt
        self._index(attempt.job)

    def remove_run(self, job: str, run_id: str) -> None:
        """Stop counting a run of this node."""
        self._runs.get(job, {}).pop(run_id, None)
        self._index(job)

    def admit(self, attempt: ActiveAttempt, *, is_local: bool) -> None:
        """Count an attempt that is on its way to the launcher. A local one needs no claim."""
        self._admitted.setdefault(attempt.job, {})[attempt] = is_local
        self._index(attempt.job)

    def is_admitted(self, attempt: ActiveAttempt) -> bool:
        """Return True between ``admit`` and ``revoke``."""
        return attempt in self._admitted.get(attempt.job, ())

    def revoke(self, attempt: ActiveAttempt) -> None:
        """Stop counting an admitted attempt."""
        self._admitted.get(attempt.job, {}).pop(attempt, None)
        self._index(attempt.job)

    def set_logged(self, runs: Mapping[str, ActiveAttempt]) -> list[ActiveAttempt]:
        """Replace the runs that the claim log knows of, by run id. Return those that have come or gone."""
        old = {run: attempt for attempts in self._logged.values() for run, attempt in attempts.items()}
        self._logged = self._group(runs)
        changed = [attempt for run, attempt in old.items() if run not in runs]
        changed += [attempt for run, attempt in runs.items() if run not in old and self.counts(attempt.job)]
        for attempt in changed:
            self._index(attempt.job)
        return changed

    def _group(self, runs: Mapping[str, ActiveAttempt]) -> dict[str, dict[str, ActiveAttempt]]:
        grouped: dict[str, dict[str, ActiveAttempt]] = {}
        for run_id, attempt in runs.items():
            if self.counts(attempt.job):
                grouped.setdefault(attempt.job, {})[run_id] = attempt
        return grouped

    def _index(self, job: str) -> None:
        tables = (self._runs, self._logged, self._admitted)
        for table in tables:
            if job in table and not table[job]:
                del table[job]
        for pool in self.list_pools(job):
            if any(job in table for table in tables):
                self._busy.setdefault(pool, {})[job] = None
            else:
                self._busy.get(pool, {}).pop(job, None)

    # -- queries

    def has_attempt(self, job: str, at: EpochSeconds) -> bool:
        """Return True if an attempt of the occurrence is active."""
        return any(attempt.scheduled_at == at for attempt in self.list_job(job, is_local=False))

    def list_job(self, job: str, *, is_local: bool) -> list[ActiveAttempt]:
        """Return the job's active attempts in the cluster, or only those on this node."""
        here, elsewhere = self._split(job, is_local=is_local)
        return [*here, *elsewhere]

    def list_pool(self, pool: str, *, is_local: bool, but: str | None = None) -> list[ActiveAttempt]:
        """Return the attempts that hold a permit in a pool, except this node's attempts of the job ``but``."""
        found: list[ActiveAttempt] = []
        for job in self._busy.get(pool, ()):
            here, elsewhere = self._split(job, is_local=is_local)
            found += [] if job == but else here[:1] if job in self._serial else here
            found += elsewhere
        return found

    def _split(self, job: str, *, is_local: bool) -> tuple[list[ActiveAttempt], Iterable[ActiveAttempt]]:
        """Return the job's attempts on this node, and those that only the claim log knows of."""
        runs = self._runs.get(job, {})
        admitted = self._admitted.get(job, {})
        if is_local and not self.counts_admitted:
            admitted = {attempt: True for attempt, needs_no_claim in admitted.items() if needs_no_claim}
        logged = {} if is_local else self._logged.get(job, {})
        elsewhere = [each for run, each in logged.items() if not (run in runs or each in admitted)]
        return [*runs.values(), *admitted], elsewhere
