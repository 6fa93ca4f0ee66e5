"""Builds the plugins' admission rules from the whole configuration, and reports their problems."""

from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC
from types import MappingProxyType
from typing import Any

from msgspec import Struct, field

from cronstable.config.document import YamlDocument
from cronstable.config.job_options import digest
from cronstable.config.jobs import JobCollector
from cronstable.config.model import LoadAborted
from cronstable.config.plugin_failures import describe_plugin_failure
from cronstable.config.validation.queue_capacity import check_capacity
from cronstable.config.validation.validate import NO_SCHEDULE
from cronstable.cron.expression import Schedule
from cronstable.model.admission import AppliedRule, RuleScope
from cronstable.model.finding import Problem, Severity
from cronstable.model.fingerprint import dump_canonical
from cronstable.model.job import Job, JobOptions, Json
from cronstable.model.job_rules import JobRules
from cronstable.plugin.bugs import describe_bug
from cronstable.plugin.descriptors import Capability, RuleProvider, Section
from cronstable.plugin.errors import FactoryError, InvalidSettings, PluginError
from cronstable.plugin.manager import Provided, load_factory


class RuleBuilder(Struct):
    """Calls the factories of the rules. ``documents`` holds the file of each top-level section.

    ``refused`` names the jobs for which a rule has reported an error.
    """

    job_set: JobCollector
    path: str
    sections: Mapping[str, Section]
    documents: Mapping[str, YamlDocument]
    election: frozenset[Capability] | None
    has_state: bool
    refused: set[str] = field(default_factory=set)
    _options: dict[tuple[int, bytes], tuple[JobOptions, JobOptions]] = field(default_factory=dict)

    def build(self, providers: list[Provided[RuleProvider]]) -> JobRules:
        """Return the rules by job. The jobs of ``job_set`` get their schedules and definitions."""
        applied: dict[str, list[AppliedRule]] = {}
        for provided in providers:
            context = _RuleContext(self, provided)
            try:
                context.apply(load_factory(provided.descriptor.factory, provided)(context), applied)
            except LoadAborted:
                raise
            except InvalidSettings as error:
                for problem in error.problems:
                    context.report(problem)
                if not self.job_set.findings.has_errors:
                    context.report(Problem((), f"plugin {provided.plugin} refuses the configuration"))
            except (FactoryError, ImportError) as error:
                for problem in describe_plugin_failure((), provided.plugin, error):
                    context.report_unusable(problem)
            except (Exception, SystemExit) as error:  # noqa: BLE001  # third-party code can raise anything
                hint = f"report it to the authors of {provided.plugin.distribution}"
                context.report(Problem((), f"plugin {provided.plugin} failed: {describe_bug(error)}", hint=hint))
        if not self.job_set.findings.has_errors:
            for name in self.job_set.unscheduled:
                if name in self.job_set.by_name and name not in self.refused:
                    self.job_set.report_at(name, NO_SCHEDULE, "cronstable")
        rules = JobRules(applied)
        for name, problem in check_capacity(rules, self.job_set.by_name, self.election or ()):
            self.job_set.report_at(name, problem, "cronstable")
        return rules

    def change_options(self, job: Job, **changes: Any) -> JobOptions:
        """Return the job's options with the changes. Jobs that shared their options still do."""
        key = (id(job.options), digest(changes))
        if key not in self._options:
            # Keep a reference to the old options, so that their id is not reused.
            self._options[key] = (job.options, replace(job.options, **changes))
        return self._options[key][1]


class _RuleContext:
    """The ``RuleContext`` of one provider."""

    def __init__(self, builder: RuleBuilder, provided: Provided[RuleProvider]) -> None:
        self._builder = builder
        self._job_set = builder.job_set
        self._provided = provided
        self._definitions: dict[str, Mapping[str, Json]] = {}
        self.keys = provided.descriptor.keys
        self.jobs = builder.job_set.by_name
        self.sections = {key: section for key, section in builder.sections.items() if key in self.keys}
        self.election = builder.election
        self.has_state = builder.has_state

    def is_written(self, job: str, key: str) -> bool:
        return key in self._job_set.list_written_keys(job)

    def lacks_schedule(self, job: str) -> bool:
        return job in self._job_set.unscheduled

    def set_schedule(self, job: str, source: Schedule | Job) -> None:
        if not self.lacks_schedule(job):
            raise PluginError(f"the job {job!r} has a schedule already")
        target = self.jobs[job]
        if isinstance(source, Job):
            schedule, timezone, utc = source.schedule, source.options.timezone, source.options.utc
        else:
            schedule, timezone, utc = source, getattr(source.zone, "key", None), source.zone is UTC
        changes: dict[str, object] = {"timezone": timezone, "utc": utc}
        # The source's `onlyOn` stays in the schedule. A longer list in the job's own key would add days.
        if excepted := [calendar.name for calendar in schedule.calendars if not calendar.only_on]:
            names = sorted({*target.options.calendars, *excepted})
            changes["raw"] = MappingProxyType({**target.options.raw, "except": names})
        options = self._builder.change_options(target, **changes)
        self._job_set.supply_schedule(replace(target, schedule=_detach(schedule), options=options))

    def set_definition(self, job: str, keys: Mapping[str, Json]) -> None:
        dump_canonical(dict(keys))  # Raise now if they are not JSON, so that the error names the plugin.
        self._definitions[self.jobs[job].name] = keys

    def report(self, problem: Problem, job: str | None = None) -> None:
        owner, documents = self._provided.plugin.distribution, self._builder.documents
        if job is not None:
            self._job_set.report_at(job, problem, owner)
            if problem.severity is Severity.ERROR:
                self._builder.refused.add(job)
        elif problem.path and (document := documents.get(str(problem.path[0]))) is not None:
            self._job_set.findings.add_problem(problem, document.file, *document.locate(problem.path)[:2], owner)
        else:
            self._job_set.findings.add_problem(problem, self._builder.path, 0, 0, owner)

    def report_unusable(self, problem: Problem) -> None:
        """Report that the rule cannot be built, at its first use. Offline, the schedules that it gives stay unknown."""
        provider = self._provided.descriptor
        enabled = (job for job in self.jobs.values() if job.options.enabled)
        uses = ((job.name, key) for job in enabled for key in provider.job_keys if key in job.options.raw)
        if (first := next(uses, None)) is None:
            self.report(replace(problem, path=tuple(self.sections)[:1]))
        else:
            name, key = first
            self.report(replace(problem, path=(key,)), name)
        if provider.schedule_key and not self._job_set.findings.has_errors:
            for name in filter(self.lacks_schedule, self.jobs):
                self.report(replace(problem, path=("schedule",)), name)

    def apply(self, rule: Any, applied: dict[str, list[AppliedRule]]) -> None:
        """Add the rule to the jobs in its scope."""
        if not all(callable(getattr(rule, method, None)) for method in ("get_scope", "decide")):
            raise PluginError(f"its factory returned a {type(rule).__name__}, not an AdmissionRule")
        provider = self._provided.descriptor
        job_keys = provider.job_keys
        for job in list(self.jobs.values()):
            if (scope := rule.get_scope(job)) is None:
                continue
            self._check_scope(scope)
            applied.setdefault(job.name, []).append(AppliedRule(provider.name, rule, scope))
            keys = self._definitions.get(job.name)
            if keys is None:
                raw = job.options.raw
                keys = {key: raw[key] for key in job_keys if raw.get(key) is not None}
            rule_keys = MappingProxyType({**job.options.rule_keys, **keys})
            self._job_set.replace(replace(job, options=self._builder.change_options(job, rule_keys=rule_keys)))

    def _check_scope(self, scope: object) -> None:
        if not isinstance(scope, RuleScope):
            raise PluginError(f"get_scope returned a {type(scope).__name__}, not a RuleScope")
        if type(scope.parents) is not tuple:
            raise PluginError(f"get_scope returned {scope!r}; parents must be a tuple")
        for parent in scope.parents:
            if parent not in self.jobs:
                raise PluginError(f"get_scope named the unknown job {parent!r} as a parent")


def _detach(schedule: Schedule) -> Schedule:
    """Return the schedule without ``@reboot``, and with a text that means the same under any job's name."""
    if not schedule.timed or not (schedule.reboot or schedule.is_hashed):
        return schedule
    plain = schedule.without_calendars
    text = "; ".join(item for item in plain.resolved.split("; ") if item.lower() != "@reboot")
    return replace(plain, text=text, resolved=text, reboot=False).with_calendars(schedule.calendars)
