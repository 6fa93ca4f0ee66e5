"""Tools for testing an admission rule without a daemon: a loader and a fake view."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from cronstable.api import (
    ActiveAttempt,
    Admission,
    AdmissionRequest,
    AdmissionRule,
    AdmissionView,
    EpochSeconds,
    Job,
    OccurrenceStatus,
    RuleScope,
    Trigger,
)
from cronstable.config import format_findings
from cronstable.testing._loading import LOADED_AT, drop_other_checks, load_installed, load_texts

NOW: Final = LOADED_AT
"""The Unix time of each load and of a ``FakeView``: the start of 2027 in UTC."""


@dataclass(slots=True)
class FakeView:
    """An ``AdmissionView`` that answers from tables.

    ``pools`` names the job of each run in a pool. ``active`` names the job of each active run. ``statuses`` is keyed by
    job and scheduled time, or by job alone for all times. Other occurrences are pending.
    ``missed`` names the jobs whose skips count as missed. ``times`` lists the past times of a job. A job without an
    entry is due at each time that a rule asks for.
    ``reads`` collects the calls, such as ``("get_status", job, scheduled_at)``.
    """

    now: float = NOW
    pools: Mapping[str, Sequence[str]] = field(default_factory=dict)
    active: Sequence[str] = ()
    statuses: Mapping[str | tuple[str, EpochSeconds], OccurrenceStatus] = field(default_factory=dict)
    reads: list[tuple[str, str, EpochSeconds | None]] = field(default_factory=list, repr=False)
    missed: Sequence[str] = ()
    times: Mapping[str, Sequence[EpochSeconds]] = field(default_factory=dict)

    def list_pool(self, pool: str) -> Sequence[ActiveAttempt]:
        self.reads.append(("list_pool", pool, None))
        return tuple(map(ActiveAttempt, self.pools.get(pool, ())))

    def list_active(self, job: str) -> Sequence[ActiveAttempt]:
        self.reads.append(("list_active", job, None))
        return tuple(ActiveAttempt(name) for name in self.active if name == job)

    def get_status(self, job: str, scheduled_at: EpochSeconds) -> OccurrenceStatus:
        self.reads.append(("get_status", job, scheduled_at))
        return self.statuses.get((job, scheduled_at), self.statuses.get(job, OccurrenceStatus.PENDING))

    def is_missed(self, job: str, scheduled_at: EpochSeconds) -> bool:
        self.reads.append(("is_missed", job, scheduled_at))
        return job in self.missed

    def find_occurrence(self, job: str, until: EpochSeconds) -> EpochSeconds | None:
        self.reads.append(("find_occurrence", job, until))
        return max((at for at in self.times.get(job, (until,)) if at <= until), default=None)


@dataclass(frozen=True, slots=True)
class LoadedRule:
    """A rule as the host builds it. ``jobs`` holds all jobs, and ``scopes`` those to which the rule applies."""

    rule: AdmissionRule
    jobs: Mapping[str, Job]
    scopes: Mapping[str, RuleScope]

    def decide(
        self,
        job: str,
        view: AdmissionView,
        *,
        scheduled_at: EpochSeconds | None = NOW,
        attempt: int = 0,
        trigger: Trigger = Trigger.SCHEDULE,
    ) -> Admission:
        """Return the rule's answer for an attempt of the job."""
        return self.rule.decide(AdmissionRequest(self.jobs[job], scheduled_at, attempt, trigger), view)


def load_rule(name: str, config: str) -> LoadedRule:
    """Build the installed rule ``name`` from the YAML text ``config``.

    Raises ``ValueError`` with the findings if the text is invalid, or if the rule applies to none of its jobs.
    """
    plugins = load_installed(lambda found: name in found.rules)
    if name not in plugins.rules:
        raise ValueError("; ".join([f"no installed plugin provides the rule {name!r}", *plugins.list_warnings()]))
    result = load_texts(config, drop_other_checks(plugins, plugins.rules[name].plugin), {})
    if result.config is None:
        raise ValueError(format_findings(result.findings))
    applied = {job: each for job, rules in result.config.rules.by_job.items() for each in rules if each.name == name}
    if not applied:
        raise ValueError(f"the rule {name!r} applies to no job of this configuration")
    scopes = {job: each.scope for job, each in applied.items()}
    return LoadedRule(next(iter(applied.values())).rule, {job.name: job for job in result.config.jobs}, scopes)
