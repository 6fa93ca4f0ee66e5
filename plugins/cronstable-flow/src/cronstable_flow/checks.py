"""Refuses settings under which the order or a limit cannot be kept, and warns of likely mistakes."""

from collections.abc import Iterator, Mapping

from cronstable.api import Capability, ClusterPolicy, Job, Problem, RuleContext, Severity
from cronstable_flow.parents import Links, identify_times
from cronstable_flow.rule import Needs, When
from cronstable_flow.wording import list_briefly, quote


def check_jobs(context: RuleContext, needs: Mapping[str, Needs], links: Mapping[str, Links]) -> None:
    """Report the problems of the enabled jobs in ``needs``."""
    jobs = [context.jobs[name] for name in needs if context.jobs[name].options.enabled]
    _check_backend(context, jobs, needs)
    _check_state(context, jobs, needs)
    for job in jobs:
        if job.name in links:
            found = _check_child(context, job, needs[job.name]), _check_links(context, job, needs, links[job.name])
            for problem in (*found[0], *found[1]):
                context.report(problem, job.name)


def _is_everywhere(job: Job) -> bool:
    return job.options.cluster_policy is ClusterPolicy.EVERY_NODE


def _list_names(jobs: list[Job]) -> str:
    return list_briefly([quote(job.name) for job in jobs])


def _check_backend(context: RuleContext, jobs: list[Job], needs: Mapping[str, Needs]) -> None:
    if context.election is None or Capability.OCCURRENCE_CLAIMS in context.election:
        return
    elected = [job for job in jobs if not _is_everywhere(job)]
    children = [job for job in elected if needs[job.name].parents]
    pooled = [job for job in elected if needs[job.name].pool is not None]
    for key, users in (("after", children), ("pool", pooled)):
        if users:
            message = (
                f"`{key}` needs a claim log, which this `cluster.backend` lacks; it is set for {_list_names(users)}"
            )
            hint = "use a backend such as postgres, etcd, kubernetes or filesystem, or `clusterPolicy: EveryNode`"
            context.report(Problem((key,), message, hint=hint), users[0].name)


def _check_state(context: RuleContext, jobs: list[Job], needs: Mapping[str, Needs]) -> None:
    if context.has_state:
        return
    later = [job for job in jobs if job.schedule.timed and not _has_parents_times(job, needs[job.name])]
    if later:
        message = (
            "without a `state` section, a restart or failover can lose a parent's earlier result, and the job is then "
            f"missed; `after` has its own `schedule` for {_list_names(later)}"
        )
        hint = "add `state`, or remove `schedule` to run right after the parents"
        context.report(Problem(("after",), message, Severity.ADVISORY, hint=hint), later[0].name)


def _has_parents_times(job: Job, needs: Needs) -> bool:
    if needs.takes_times or not needs.parents:
        return True
    own = identify_times(job.schedule, job.options)
    return all(identify_times(parent.job.schedule, job.options) == own for parent in needs.parents)


def _check_child(context: RuleContext, job: Job, needs: Needs) -> Iterator[Problem]:
    if job.schedule.reboot:
        hint = "remove `@reboot` or `after`"
        yield Problem(("schedule",), "an `@reboot` run has no scheduled time, so it cannot wait for parents", hint=hint)
    elif job.schedule.manual:
        message = "has no effect on a `@manual` job, because a manual start does not wait for parents"
        yield Problem(("after",), message, Severity.ADVISORY, hint="remove `schedule` to run after the parents")
    if context.election is not None and job.options.cluster_policy is ClusterPolicy.PREFER_LEADER:
        message = f"job {quote(job.name)}: `after` starts a job at most once, but `PreferLeader` may start it twice"
        yield Problem(("clusterPolicy",), message, hint="write `clusterPolicy: Leader` in this job")
    if (deadline := job.options.starting_deadline) is not None and job.schedule.timed:
        message = (
            f"job {quote(job.name)} is missed unless its parents end within {deadline:.10g} s of its scheduled time, "
            "because the wait counts towards this deadline"
        )
        severity = Severity.NOTE if context.is_written(job.name, "startingDeadlineSeconds") else Severity.ADVISORY
        hint = "allow for the parents' runs and retries, or write `startingDeadlineSeconds: null` in this job"
        yield Problem(("startingDeadlineSeconds",), message, severity, hint=hint)


def _check_links(context: RuleContext, job: Job, needs: Mapping[str, Needs], links: Links) -> Iterator[Problem]:
    for name, link in links.items():
        parent = context.jobs[name]
        if context.election is not None and _is_everywhere(parent) != _is_everywhere(job):
            everywhere, once = (parent, job) if _is_everywhere(parent) else (job, parent)
            message = f"{quote(everywhere.name)} runs on every node, but {quote(once.name)} only on the leader"
            yield Problem(link.path, message, hint="give both jobs `clusterPolicy: EveryNode`, or neither")
        elif set(parent.options.on_nodes) != set(job.options.on_nodes):
            message = f"{quote(name)} and this job have different `onNodes`, but a node sees only its own runs"
            yield Problem(link.path, message, hint="give both jobs the same `onNodes`")
        if not parent.options.enabled:
            effect = "starts without it" if link.when is When.ALWAYS else "is always skipped"
            hint = f"enable {quote(name)}, or remove it from `after`"
            yield Problem(link.path, f"{quote(name)} is disabled, so this job {effect}", Severity.ADVISORY, hint=hint)
        elif needs[job.name].takes_times and job.options.on_missed == "skip" != parent.options.on_missed:
            message = f"{quote(name)} catches up on missed runs, but this job does not follow them"
            hint = f"write `onMissed: {parent.options.on_missed}` in this job too"
            yield Problem(link.path, message, Severity.NOTE, hint=hint)
