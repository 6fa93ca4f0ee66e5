"""Warns of a crontab's relative program that is not in the directory in which its job starts."""

import os
import shlex

from cronstable.config.problems import MachineProblem
from cronstable.config.shell_work import find_relative_program
from cronstable.config.validation.imported_jobs import is_missing
from cronstable.model.finding import Severity
from cronstable.model.job import Job
from cronstable.system.share_reads import check_in_time


def check_program(job: Job, daemon_home: str | None) -> MachineProblem | None:
    """Return an advisory if the program is missing. People from supercronic expect the daemon's own directory."""
    if job.options.on_nodes or (program := find_relative_program(str(job.command))) is None:
        return None
    directory = _find_directory(job, daemon_home)
    if directory is None or not is_missing(os.path.join(directory, program)):
        return None
    folder = shlex.quote(os.getcwd()) if check_in_time(os.path.exists, program) else "FOLDER"
    message = f"there is no {program} in {directory}, where this job starts"
    hint = f"begin the command with `cd {folder} &&`, or write `workingDirectory: {folder}` under `sharedDefaults`"
    return MachineProblem((), message, Severity.ADVISORY, hint=hint, subject="the programs of a crontab")


def _find_directory(job: Job, daemon_home: str | None) -> str | None:
    """Return where the job starts. Return None for the daemon's working directory, which need not be this one."""
    options = job.options
    directory = options.working_directory
    if options.starts_in_home:
        directory = dict(options.environment).get("HOME") or (daemon_home if options.user is None else None) or "~"
    if directory is None:
        return None
    if options.user is not None and directory.partition("/")[0] == "~":
        directory = f"~{options.user}{directory[1:]}"
    directory = os.path.expanduser(directory)
    if options.starts_in_home and directory == "/":
        return None  # A container gives this home to a user without an account, and a run ignores it.
    return directory if os.path.isabs(directory) and check_in_time(os.path.isdir, directory) else None
