"""Compares this machine's crontabs with the imported jobs at a load. No finding is an error."""

from collections.abc import Iterator, Mapping, Sequence

from cronstable.config.problems import MachineProblem
from cronstable.model.finding import Problem, Severity
from cronstable.model.job import Job, Json
from cronstable_daemon.features.cron_lines.changes import describe_group, group_changes, select_lasting
from cronstable_daemon.features.cron_lines.duplicates import (
    describe_crontab,
    describe_failure,
    describe_remedy,
    group_by_crontab,
    select_jobs,
)
from cronstable_daemon.system_cron.changes import find_changes
from cronstable_daemon.system_cron.duplicates import find_duplicates
from cronstable_daemon.system_cron.machine import Machine


def list_advisories(jobs: Sequence[Job], cluster: Mapping[str, Json]) -> Iterator[Problem]:
    """Yield an advisory for each crontab. ``--offline`` turns them into one note."""
    machine = Machine().named_as_in(jobs)
    node = str(cluster.get("nodeName", machine.host))
    try:
        duplicates = find_duplicates(select_jobs(jobs, node), machine, machine.host)
        changes = find_changes(jobs, machine, machine.host)
    except Exception as error:  # noqa: BLE001 - users write the crontabs, and a validator that raises refuses the start
        yield Problem((), describe_failure(error), Severity.ADVISORY)
        return
    elects = bool(cluster.get("electLeader"))
    groups = group_by_crontab(duplicates).values()
    texts = [(describe_crontab(lines, elects=elects), describe_remedy(lines)) for lines in groups]
    texts += [describe_group(each, in_cluster=bool(cluster)) for each in group_changes(select_lasting(changes))]
    for message, hint in texts:
        yield MachineProblem((), message, Severity.ADVISORY, hint=hint, subject="the crontabs of this machine")
