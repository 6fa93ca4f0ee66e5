"""The facts about jobs by which a node and ``cronstable diff`` judge an edit."""

import hashlib
import re
from collections import Counter
from collections.abc import Mapping
from typing import Final

from msgspec import Struct

from cronstable.model.fingerprint import identify_schedule
from cronstable.model.job import Job, has_on_paused
from cronstable.model.job_rules import JobRules
from cronstable.model.policies import OnMissed

WORK_KEYS: Final = ("command", "workingDirectory", "user", "onNodes", "environment", "env_file", "params")
"""The keys that ``identify_work`` covers, besides the section of a runner. Of ``params``, only the defaults count."""
_NAME_VARIABLE: Final = re.compile(r"CRONSTABLE_JOB_NAME\b")
_NAME_IN_TEMPLATE: Final = re.compile(r"\{[{%][^{}]*(?<![\w.'\"])name\b")
"""Matches the variable ``name`` in a tag, but not ``params.name``."""


class Work(Struct, frozen=True):
    """What a job is recognized by after a rename. ``digest`` identifies what it does, and is empty if unknown.

    ``schedule`` identifies its schedule and zone. It is empty if unknown, and may be so unless the job ``reads_name``.
    """

    digest: str
    schedule: str = ""


def reads_name(job: Job) -> bool:
    """Return True if the command or the runner's section uses the job's name, so that the name may choose the work.

    A script that reads the variable itself cannot be seen here.
    """
    section = job.options.raw.get(job.runner) if job.runner else None
    if _NAME_VARIABLE.search(ascii((job.command, section))):
        return True
    body = section.get("body") if isinstance(section, Mapping) else None
    return isinstance(body, str) and _NAME_IN_TEMPLATE.search(body) is not None


def describe_work(job: Job) -> Work:
    """Return what ``find_renames`` compares of a job."""
    return Work(identify_work(job), identify_schedule(job) if reads_name(job) else "")


def identify_work(job: Job) -> str:
    """Return a hash of what the job does. It is far too short to reveal a secret among the values."""
    options = job.options
    place = options.working_directory, options.user, options.on_nodes
    values = options.environment, options.env_file, options.secret_files, options.fill_params(())
    text = ascii((job.command, job.runner and options.raw.get(job.runner), place, values))
    return hashlib.blake2b(text.encode("ascii"), digest_size=3).hexdigest()


def find_renames(gone: Mapping[str, Work], added: Mapping[str, Work]) -> dict[str, str]:
    """Return the new name of each job that is gone, if only it and one added job do the same work.

    A job that reads its name must also keep its schedule. Otherwise it is likely another customer's job.
    """
    pairs = pair_by_work(gone, added)
    return {old: new for old, new in pairs.items() if not _is_moved(gone[old], added[new])}


def pair_by_work(gone: Mapping[str, Work], added: Mapping[str, Work]) -> dict[str, str]:
    """Return the added job for each one that is gone, if only these two have their digest."""
    counts = Counter(work.digest for work in (*gone.values(), *added.values()))
    added_by_digest = {work.digest: name for name, work in added.items()}
    pairs = {}
    for name, work in gone.items():
        is_only_pair = work.digest in added_by_digest and counts[work.digest] == 2
        if work.digest and is_only_pair:
            pairs[name] = added_by_digest[work.digest]
    return pairs


def _is_moved(old: Work, new: Work) -> bool:
    return bool(old.schedule and new.schedule) and old.schedule != new.schedule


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
