"""Finds the job to try, its time, its parameters and its user, or fails the command with a remedy."""

import math
import os
import socket
from collections.abc import Container, Iterable, Mapping, Set
from functools import partial
from typing import Final

import click
from msgspec.structs import replace

from cronstable.config import Config, format_findings, load
from cronstable.config.model import Gap
from cronstable.config.validation.params import InvalidParams, accept_values
from cronstable.model.finding import Finding, Severity
from cronstable.model.job import Job
from cronstable.model.job_keys import JOB_KEYS
from cronstable.model.runs import Params
from cronstable.plugin.manager import Plugins
from cronstable.process.user import UserSwitchError, read_own_variables, resolve_process_user
from cronstable.system.share_reads import ShareReads
from cronstable_daemon.cli.job_names import suggest_job
from cronstable_daemon.cli.loading import warn
from cronstable_daemon.cli.remote.start_options import check_range, choose_occurrence
from cronstable_daemon.cli.remote.time_of_day import parse_moment
from cronstable_daemon.cli.required_config import list_time_gaps, refuse_gaps, require_valid
from cronstable_daemon.loading.shares import load_in_time
from cronstable_daemon.system.import_record import ImportRecord

_RUN_KEYS: Final = frozenset(
    {"environment", "inheritEnvironment", "params", "memoryLimit", "successExitCodes", "skipExitCodes"}
)
"""The keys that affect an attempt, apart from those with a field in ``JobOptions`` and the runner's."""
_LOCAL_KEYS: Final = frozenset({"env_file", "workingDirectory", "user", "group", "memoryLimit"})


class _AllBut:
    """Contains every name but the ``known`` ones."""

    def __init__(self, known: Container[str]) -> None:
        self._known = known

    def __contains__(self, name: object) -> bool:
        return name not in self._known


def load_job(
    path: str,
    name: str,
    plugins: Plugins,
    environ: Mapping[str, str],
    withheld: Set[str],
    now: float,
    *,
    trust_defaults: bool,
) -> tuple[Config, Job]:
    """Load a configuration that may lack whatever this job does not use. Print the job's advisories.

    Without ``trust_defaults``, the job may not fall back on the default in any ``${NAME:-default}``.
    """
    read = partial(load, path, plugins=plugins, environ=environ, hostname=socket.gethostname(), now=now, offline=True)
    read = partial(read, read_former_hosts=ImportRecord(os.environ).read)
    result = load_in_time(partial(read, withheld=withheld if trust_defaults else _AllBut(environ)), ShareReads())
    config = require_valid(path, result)
    jobs = {job.name: job for job in config.jobs}
    gaps = list_time_gaps(config, [name])
    own_gaps = (gap for gap in config.gaps if gap.job == name)
    gaps += (gap for gap in own_gaps if _is_needed(gap, jobs))
    refuse_gaps(path, (_explain_variable(gap, withheld) for gap in gaps))
    if name not in jobs:
        raise click.ClickException(f"{path} has no job {name!r}{suggest_job(name, jobs)}")
    if advisories := _select_advisories(result.findings, config, jobs[name]):
        click.echo(format_findings(advisories, "text"), err=True)
    if config.cluster is not None and any(gap.path == ("cluster", "nodeName") for gap in config.gaps):
        config = replace(config, cluster=None)  # The host's name takes its place.
    return config, jobs[name]


def _select_advisories(findings: Iterable[Finding], config: Config, job: Job) -> list[Finding]:
    """Return the advisories from the job's first line up to the next job in its file."""
    file, first = _locate(job)
    starts = (line for other, line in map(_locate, config.jobs) if other == file)
    end = min((line for line in starts if line > first), default=math.inf)
    advisories = (each for each in findings if each.severity is Severity.ADVISORY)
    return [each for each in advisories if each.file == file and first <= each.line < end]


def _locate(job: Job) -> tuple[str, int]:
    file, _, line = job.source.rpartition(":")
    return file, int(line)


def _is_needed(gap: Gap, jobs: Mapping[str, Job]) -> bool:
    """Return True if the attempt would use the value. The start itself reports a missing user or file."""
    runner = jobs[str(gap.job)].runner
    key = str(gap.path[0]) if gap.path else ""
    if gap.is_mistake or key == runner:
        return True
    if key in _LOCAL_KEYS and (runner is not None or not gap.is_unset):
        return False
    is_used = key in _RUN_KEYS or (key in JOB_KEYS and JOB_KEYS[key].field is not None)
    return is_used and (gap.is_unset or gap.path[-1] != "fromFile")


def _explain_variable(gap: Gap, withheld: Set[str]) -> Gap:
    if not gap.is_unset and gap.path[-1:] != ("fromEnvVar",):
        return gap
    name = gap.finding.variable or ""
    if name in withheld:
        message = f"your variable {name} is not passed on"
        return replace(gap, finding=replace(gap.finding, message=message, hint=explain_passing([name])))
    hint = "pass it on with -e NAME, or set it with -e NAME=VALUE"
    if name.startswith(("CRONSTABLE_SCHEDULED_", "CRONSTABLE_TIMEZONE")):
        hint = "only a run has it, so use it in `command`"
    return replace(gap, finding=replace(gap.finding, hint=hint))


def explain_passing(names: list[str]) -> str:
    """Return the remedy for variables of the caller that the job uses and would not get."""
    options = " ".join(f"-e {name}" for name in names)
    return f"add {options} to use yours, or -e {names[0]}= for an empty value"


def choose_time(job: Job, text: str | None, now: float) -> int | None:
    """Return the time of ``--scheduled-at``, or else the latest occurrence. A job that has none yet gets its first."""
    schedule = job.schedule
    if text is None:
        return schedule.prev_before(int(now) + 1) or schedule.next_after(int(now))

    def list_due(first: int, last: int, limit: int) -> tuple[int, ...]:
        check_range(first, last)
        return schedule.fires(first - 1, last, limit)

    at, is_due = choose_occurrence(job.name, schedule.zone, parse_moment(text), now, list_due)
    if schedule.timed and not is_due:
        warn(f"{job.name} is not due at {text}")
    return at


def check_params(job: Job, given: Mapping[str, str]) -> Params:
    """Return the values that differ from the job's defaults."""
    try:
        return accept_values(job.options, given)
    except InvalidParams as error:
        raise click.ClickException(str(error)) from None


def check_user(job: Job, *, must_switch: bool) -> dict[str, str]:
    """Return the variables of the job's user. With ``must_switch``, fail unless this process can become that user."""
    user, group = job.options.user, job.options.group
    if job.runner is not None:
        return {}
    variables = {}
    if user is None and not job.options.inherits_environment:
        variables = read_own_variables()
    if user is None and group is None:
        return variables
    resolve = partial(resolve_process_user, user, group, effective_gid=os.getegid())
    try:
        variables.update(resolve(effective_uid=0).variables)
    except UserSwitchError as error:
        if must_switch:
            raise click.ClickException(f"{error}; create it, or add --as-me to run the job as yourself") from None
        warn(str(error))
        return {}
    try:
        resolve(effective_uid=os.geteuid() if must_switch else 0)
    except UserSwitchError:
        who = f"the group {group}" if user is None else user
        remedy = "repeat the command with sudo, or add --as-me to run the job as yourself"
        raise click.ClickException(f"{job.name} runs as {who}, and only root can switch; {remedy}") from None
    return variables
