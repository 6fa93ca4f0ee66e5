"""Warns of a parent and a child that seem to run on the same host, but need not."""

from typing import Any

from cronstable.api import Job, Problem, RuleContext, Severity
from cronstable_ssh.settings import Settings

_HINT = "if it needs that job's local files, make both steps one command, or give both jobs the same single host"


class ChainCheck:
    """An admission rule that applies to no job. Only a rule sees the jobs of all files."""

    def __init__(self, context: RuleContext) -> None:
        for child in context.jobs.values():
            hosts = _list_machines(child)
            for parent in _list_parents(child) if len(hosts) > 1 and child.options.enabled else ():
                if len(shared := hosts & _list_machines(context.jobs.get(parent))) > 1:
                    names = ", ".join(sorted(shared))
                    message = f"the job can run on another host than its parent `{parent}`, although both list {names}"
                    context.report(Problem(("ssh", "hosts"), message, Severity.ADVISORY, hint=_HINT), child.name)

    def get_scope(self, job: Job) -> None:
        """Leave the job alone."""

    def decide(self, *arguments: object) -> None:
        """Never called, because no job has a scope."""


def _list_machines(job: Job | None) -> set[str]:
    if job is None or not isinstance(job.runner_settings, Settings):
        return set()
    return {host.rpartition("@")[2] for host in job.runner_settings.hosts}


def _list_parents(job: Job) -> list[str]:
    after: Any = job.options.raw.get("after") or []
    items = after if isinstance(after, list) else [after]
    return [str(item.get("job") if isinstance(item, dict) else item) for item in items]
