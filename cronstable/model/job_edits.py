"""The facts about jobs by which a node and ``cronstable diff`` judge an edit."""

import hashlib
from collections import Counter
from collections.abc import Hashable, Mapping
from typing import Final

from cronstable.model.job import Job, has_on_paused
from cronstable.model.job_rules import JobRules
from cronstable.model.policies import OnMissed

WORK_KEYS: Final = ("command", "workingDirectory", "user", "onNodes", "environment", "env_file", "params")
"""The keys that ``identify_work`` covers, besides the section of a runner. Of ``params``, only the defaults count."""


def identify_work(job: Job) -> str:
    """Return a hash of what the job does. It is far too short to reveal a secret among the values."""
    options = job.options
    place = options.working_directory, options.user, options.on_nodes
    values = options.environment, options.env_file, options.secret_files, options.fill_params(())
    text = ascii((job.command, job.runner and options.raw.get(job.runner), place, values))
    return hashlib.blake2b(text.encode("ascii"), digest_size=3).hexdigest()


def find_renames(gone: Mapping[str, Hashable], added: Mapping[str, Hashable]) -> dict[str, str]:
    """Return the new name of each job that is gone, if only it and one added job do the same work.

    Both arguments identify the work of each job, unless the value is empty.
    """
    counts = Counter([*gone.values(), *added.values()])
    added_by_work = {work: name for name, work in added.items()}
    renames = {}
    for name, work in gone.items():
        is_only_pair = work in added_by_work and counts[work] == 2
        if work and is_only_pair:
            renames[name] = added_by_work[work]
    return renames


def list_counted(jobs: Mapping[str, Job], rules: JobRules) -> list[str]:
    """Return the enabled jobs that have ``onMissed: run-all``, or have an ancestor with it."""
    children: dict[str, list[str]] = {}
    for child in rules.scopes:
        for parent in rules.list_parents(child):
            children.setdefault(parent, []).append(child)
    found = [name for name, job in jobs.items() if job.options.on_missed is OnMissed.RUN_ALL]
    seen = set(found)
    for name in found:  # The list grows by each job's children.
        for child in children.get(name, ()):
            if child not in seen:
                seen.add(child)
                found.append(child)
    return [name for name in found if name in jobs and jobs[name].options.enabled]


def list_repairing(jobs: Mapping[str, Job], rules: JobRules) -> set[str]:
    """Return the jobs that have ``onPaused: repair``. A child without that key has it if a parent has it."""
    found = {name for name, job in jobs.items() if job.options.repairs_paused}
    heirs = {name for name in rules.scopes if name in jobs and not has_on_paused(jobs[name].options)}
    while added := {name for name in heirs - found if not found.isdisjoint(rules.list_parents(name))}:
        found |= added
    return found
