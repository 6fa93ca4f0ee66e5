"""Warns of imported jobs that would not run on their own server, or that could not run on this one."""

import os
import shlex
from collections import defaultdict
from collections.abc import Iterator, Sequence
from datetime import tzinfo
from typing import Final

from cronstable.config.jobs import JobCollector
from cronstable.config.merge import Layer
from cronstable.config.model import ClusterConfig
from cronstable.config.problems import MachineProblem
from cronstable.config.shell_work import list_needs
from cronstable.config.zones import list_offsets
from cronstable.model.finding import Finding, Problem, Severity
from cronstable.model.job import Job, JobOptions
from cronstable.model.policies import ClusterPolicy
from cronstable.model.printable import format_names
from cronstable.system.share_reads import check_in_time

_NAMED: Final = 10


def check_imported_jobs(
    job_set: JobCollector, cluster: ClusterConfig | None, node: str, own_host: str | None, zone: tzinfo
) -> None:
    """Warn of imported jobs that would leave their server, or that would not run here as they did there.

    ``own_host`` is this machine's name in the imported files. ``zone`` is this machine's time zone.
    """
    elects = cluster is not None and cluster.elect_leader
    may_lead = elects and not job_set.never_leads
    tied, unplaced = [], []
    for job in job_set.jobs:
        if not (job.options.enabled and _is_imported(job_set, job)):
            continue
        if job.options.on_nodes and "host" in job.options.imported_from:
            tied.append(job)
        if elects and not any(layer.has(("clusterPolicy",)) for layer in job_set.list_layers(job.name)):
            unplaced.append(job)
        elif _may_have_moved_here(job.options, node, own_host, may_lead=may_lead):
            for problem in (*_check_needs(job, node), *_check_zone(job, node, zone)):
                job_set.report_at(job.name, problem, "cronstable")
    _report_unplaced(job_set, unplaced)
    if not job_set.findings.offline:
        _report_wrong_name(job_set, tied, node, own_host, elects=elects)


def _is_imported(job_set: JobCollector, job: Job) -> bool:
    if job.options.imported_from:
        return True
    may_be_printed = not (job.options.utc or job.options.from_crontab)
    return may_be_printed and any(map(_has_printed_defaults, job_set.list_layers(job.name)))


def _has_printed_defaults(layer: Layer) -> bool:
    """Return True for the ``defaults`` with which each release begins a printed import. Comments may be gone."""
    keys = (("utc",), ("failsWhen", "producesStdout"), ("failsWhen", "producesStderr"))
    return layer.prefix == ("defaults",) and all(map(layer.has, keys))


def _report_unplaced(job_set: JobCollector, jobs: Sequence[Job]) -> None:
    """Name the jobs without ``clusterPolicy``, in one advisory for each file."""
    by_file = defaultdict[str, list[Job]](list)
    for job in jobs:
        by_file[job.source.rpartition(":")[0]].append(job)
    for own in by_file.values():
        message = f"without `clusterPolicy`, these imported jobs leave their server and follow the leader: {_name(own)}"
        if at_boot := [job for job in own if job.schedule.reboot]:
            message += f"; @reboot then runs once in the cluster, and no longer at each boot: {_name(at_boot)}"
        hint = (
            "to keep them there, write `clusterPolicy: EveryNode`, `onNodes: [NODE]` and the server's `timezone` under "
            "`defaults`; to let a job fail over, give it `clusterPolicy: Leader`"
        )
        job_set.findings.add(_advise_at(own[0], message, hint))


def _report_wrong_name(
    job_set: JobCollector, tied: Sequence[Job], node: str, own_host: str | None, *, elects: bool
) -> None:
    """Report that the node's name keeps the machine's own jobs from running, or that it may."""
    if own_host is not None:
        lost = [job for job in tied if job.options.runs_on(own_host) and not job.options.runs_on(node)]
        if not lost:
            return
        message = f"this node is named {node}, so it does not run the jobs imported here as {own_host}: {_name(lost)}"
        finding = _advise_at(lost[0], message, f"write `nodeName: {own_host}` under `cluster`")
    elif tied and not elects and not any(job.options.runs_on(node) for job in tied):
        hosts = format_names(sorted({job.options.imported_from["host"] for job in tied}), _NAMED)
        message = f"no imported job runs here, because they belong to {hosts}, and this server is {node}"
        hint = f"if it was renamed, write `host: {node}` under `importedFrom` in its files; otherwise remove the files"
        finding = _advise_at(tied[0], message, hint)
    else:
        return
    job_set.findings.add(finding)
    if not elects:
        # No other node reports that the jobs do not run, so `status` and a message must.
        job_set.findings.faults[finding] = None


def _may_have_moved_here(options: JobOptions, node: str, own_host: str | None, *, may_lead: bool) -> bool:
    """Return True if this node may run the job, although it may not be the server that the job came from."""
    host = options.imported_from.get("host")
    if host is not None and host == own_host:
        return False
    if options.cluster_policy is not ClusterPolicy.EVERY_NODE:
        return may_lead
    return host is not None and options.runs_on(node)


def _check_needs(job: Job, node: str) -> Iterator[Problem]:
    """Name what this machine lacks for a job. ``check_accounts`` reports its user."""
    for key, subject in _list_missing(job):
        message = f"node {node} lacks {subject}, which {job.name} needs"
        hint = "provide it here, or keep the job on its server with `clusterPolicy: EveryNode`"
        yield MachineProblem((key,), message, Severity.ADVISORY, hint=hint, subject=subject)


def _check_zone(job: Job, node: str, zone: tzinfo) -> Iterator[Problem]:
    """Say that the command would see another local time here. ``timezone`` holds only for the schedule."""
    options = job.options
    if options.timezone is None or job.runner is not None or "TZ" in dict(options.environment):
        return
    if list_offsets(zone) != list_offsets(job.schedule.zone):
        message = f"on node {node}, the command of {job.name} sees the time of {zone}, not of {options.timezone}"
        hint = f"if it uses the date, add `TZ` with the value {options.timezone} to its `environment`"
        yield MachineProblem(("timezone",), message, Severity.ADVISORY, hint=hint, subject="the time zone")


def _list_missing(job: Job) -> Iterator[tuple[str, str]]:
    """Yield the key and the description of each thing that is certainly missing."""
    options = job.options
    if job.runner is not None:
        return
    directory = options.working_directory or ""
    if isinstance(options.user, str) and directory.partition("/")[0] == "~":
        directory = f"~{options.user}{directory[1:]}"
    if is_missing(directory := os.path.expanduser(directory)):
        yield "workingDirectory", f"the directory {directory}"
    if isinstance(job.command, str) and is_missing(options.shell):
        yield "shell", f"the shell {options.shell}"
    search_path = "" if options.env_file else dict(options.environment).get("PATH", "")
    text = job.command if isinstance(job.command, str) else shlex.join(job.command)
    for name in list_needs(text):
        if os.path.isabs(name):
            if is_missing(name):
                yield "command", name
        elif all(is_missing(os.path.join(folder, name)) for folder in search_path.split(":")):
            yield "command", f"the program {name}"


def is_missing(path: str) -> bool:
    """Return True if an absolute path certainly does not exist."""
    return os.path.isabs(path) and not check_in_time(_may_exist, path)


def _may_exist(path: str) -> bool:
    """Return False only if the path does not exist. The job's user may see more than the person who validates."""
    try:
        os.stat(path)
    except FileNotFoundError, NotADirectoryError, ValueError:
        return False
    return True


def _advise_at(job: Job, message: str, hint: str) -> Finding:
    file, _, line = job.source.rpartition(":")
    return Finding(file, int(line), 1, (), message, Severity.ADVISORY, hint=hint)


def _name(jobs: Sequence[Job]) -> str:
    return format_names([job.name for job in jobs], _NAMED)
