"""Finds the programs for which the caller's PATH and a service's PATH give different results."""

import os
import shlex
import shutil
from collections.abc import Iterator

from cronstable.config.shell_text import is_builtin
from cronstable.config.shell_work import list_programs
from cronstable.model.job import Job


def compare_programs(job: Job, *, callers_path: str, jobs_path: str) -> Iterator[str]:
    """Describe each program of a local command that the caller finds, and that the job finds elsewhere or not."""
    if job.runner is not None:
        return
    text = job.command if isinstance(job.command, str) else shlex.join(job.command)
    for name in list_programs(text):
        callers, jobs = shutil.which(name, path=callers_path), shutil.which(name, path=jobs_path)
        if callers is None or is_builtin(name):
            continue
        if jobs is None:
            yield f"{name} is only on your PATH ({callers})"
        elif _resolve_folder(jobs) != _resolve_folder(callers):
            yield f"{name} is {jobs} for the job, and {callers} for you"


def _resolve_folder(program: str) -> str:
    # The program's own link is not followed: a venv's python links to the system's, and has other packages.
    return os.path.realpath(os.path.dirname(program))
