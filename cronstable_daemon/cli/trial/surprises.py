"""Finds the variables with which a trial would work on other values than the caller expects."""

import re
from collections.abc import Iterator, Mapping
from typing import Final

from cronstable.config.shell_variables import is_set_by_command
from cronstable.model.job import Job
from cronstable_daemon.engine.runs.masking import find_runner_variables

_OF_EACH_MACHINE: Final = frozenset({"HOME", "PATH", "USER", "SSH_AUTH_SOCK"})
"""``-e`` gives these to the local client of a runner, and the other machine has its own."""


def list_losses(job: Job, passed: Mapping[str, str], of_run: Mapping[str, str]) -> Iterator[str]:
    """Say for each ``-e`` that would lose why it would, and what to do. ``of_run`` has the run's own variables."""
    for name, value in passed.items():
        if of_run.get(name) != value and (reason := _explain_loss(job, name, value, of_run)):
            yield f"-e {name} would have no effect, because {reason}"


def _explain_loss(job: Job, name: str, value: str, of_run: Mapping[str, str]) -> str | None:
    if name in job.options.secret_params:
        return f"it is a secret parameter; write --param-from {name}=env:{name}"
    if name in job.options.params:
        return f"it is a parameter; write -p {name}=VALUE"
    if name == "CRONSTABLE_SCHEDULED_AT":
        return "each run sets it; use --scheduled-at"
    if name in of_run:
        return "each run sets it; leave it out"
    if job.runner is not None:
        return _explain_remote_loss(job, job.runner, name, value)
    if is_set_by_command(job, name):
        return "the command sets it; move that value to the job's `environment`"
    return None


def _explain_remote_loss(job: Job, runner: str, name: str, value: str) -> str | None:
    section = job.options.raw.get(runner)
    if dict(find_runner_variables(section)).get(name, value) != value:
        return f"`{runner}` sets it; move that value to the job's `environment`"
    if name in dict(job.options.environment) or name in _OF_EACH_MACHINE:
        return None
    if re.search(rf"(\$[{{(]?|\benvironment(\.get)?\W{{1,3}}){re.escape(name)}\b", str(section)):
        return f"`{runner}` gets only the job's own variables; add it to the job's `environment`"
    return None
