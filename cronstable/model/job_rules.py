"""The admission rules of a configuration. Every command loads this module, so it does not import the rules' values."""

from collections.abc import Iterable, Mapping
from types import MappingProxyType
from typing import Final

lazy from cronstable.model.admission import AppliedRule, RuleScope


class JobRules:
    """The admission rules of one configuration, by job. Jobs without a rule are absent."""

    def __init__(self, applied: Mapping[str, Iterable[AppliedRule]]) -> None:
        self.by_job: Mapping[str, tuple[AppliedRule, ...]] = {job: tuple(rules) for job, rules in applied.items()}
        self.scopes: Mapping[str, tuple[RuleScope, ...]] = MappingProxyType(
            {job: tuple(each.scope for each in rules) for job, rules in self.by_job.items()}
        )
        scopes = [scope for each in self.scopes.values() for scope in each]
        self.parents = frozenset(parent for scope in scopes for parent in scope.parents)
        self.limits: Mapping[str, int | None] = {scope.pool: scope.limit for scope in scopes if scope.pool is not None}
        """The limit of each pool."""
        self._dependents: dict[str, list[str]] = {}
        for job, each in self.scopes.items():
            for parent in (parent for scope in each for parent in scope.required):
                self._dependents.setdefault(parent, []).append(job)

    def list_blocked(self, *jobs: str) -> tuple[str, ...]:
        """Return the descendants that cannot run unless the jobs succeed, nearest first."""
        found = list(jobs)
        seen = set(jobs)
        for name in found:  # The list grows by the children of each job.
            for child in self._dependents.get(name, ()):
                if child not in seen:
                    seen.add(child)
                    found.append(child)
        return tuple(found[len(jobs) :])

    def list_required(self, jobs: Iterable[str]) -> list[str]:
        """Return the ancestors that must succeed for one of the ``jobs`` to run."""
        found: dict[str, None] = {}
        queue = list(jobs)
        for name in queue:
            for scope in self.scopes.get(name, ()):
                queue += [parent for parent in scope.required if parent not in found]
                found |= dict.fromkeys(scope.required)
        return list(found)

    def list_pools(self, job: str) -> tuple[str, ...]:
        """Return the pools in which the job's runs are counted."""
        return tuple(scope.pool for scope in self.scopes.get(job, ()) if scope.pool is not None)

    def list_parents(self, job: str) -> tuple[str, ...]:
        """Return the jobs whose runs and statuses the job's rules read."""
        return tuple(parent for scope in self.scopes.get(job, ()) for parent in scope.parents)

    def find_group(self, job: str) -> str:
        """Return the wait group, whose jobs share one capacity: the job's pool, or else its first parent's group."""
        seen = {job}
        while not (pools := self.list_pools(job)):
            parents = self.list_parents(job)
            if not parents or parents[0] in seen:
                return f"job {job}"
            job = parents[0]
            seen.add(job)
        return f"pool {pools[0]}"


NO_RULES: Final = JobRules({})
