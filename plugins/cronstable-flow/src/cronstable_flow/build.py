"""Builds the rule from a configuration."""

from cronstable.api import Json, Problem, RuleContext, Severity
from cronstable_flow.checks import check_jobs
from cronstable_flow.parents import read_parents
from cronstable_flow.pools import read_pools, report_unused
from cronstable_flow.rule import FlowRule, Needs, Parent, When


def build_rule(context: RuleContext) -> FlowRule:
    """Read ``after`` and the pools, report their problems, and return the rule."""
    unscheduled = {name: job for name, job in context.jobs.items() if context.lacks_schedule(name)}
    pools, links = read_pools(context), read_parents(context)
    needs: dict[str, Needs] = {}
    for name in context.jobs:
        if name in pools or name in links:
            parents = tuple(Parent(context.jobs[parent], link.when) for parent, link in links.get(name, {}).items())
            needs[name] = Needs(parents, name in unscheduled, pools.get(name))
            context.set_definition(name, _define(needs[name]))
    for name, job in unscheduled.items():
        zone = context.jobs[name].schedule.zone
        if job.options.timezone and str(job.schedule.zone) != str(zone) and context.is_written(name, "timezone"):
            message = f"has no effect, because the job takes its parents' times in {zone}"
            context.report(Problem(("timezone",), message, Severity.ADVISORY, hint="remove `timezone`"), name)
    report_unused(context, {pool.name for pool in pools.values()})
    check_jobs(context, needs, links)
    return FlowRule(needs)


def _define(needs: Needs) -> dict[str, Json]:
    """Return the job's settings in canonical form, with those of its pool."""
    keys: dict[str, Json] = {}
    if needs.parents:
        keys["after"] = [
            parent.job.name if parent.when is When.SUCCESS else {"job": parent.job.name, "when": parent.when.value}
            for parent in sorted(needs.parents, key=lambda parent: parent.job.name)
        ]
    if (pool := needs.pool) is not None:
        settings: dict[str, Json] = {"limit": pool.limit}
        if pool.max_wait is not None:
            settings["maxWaitSeconds"] = pool.max_wait
        keys |= {"pool": pool.name, "pools": {pool.name: settings}}
    return keys
