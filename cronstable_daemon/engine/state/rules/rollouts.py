"""Decides whose jobs count while the nodes of a cluster have different ones. See the README."""

import hashlib
import re
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Job
from cronstable_daemon.engine.state.rules.versions import JobVersion

ROLLOUT_TIME: Final = 3600
"""The seconds that an edit may take to reach the leader."""
_NEWER_FIELDS: Final = re.compile(r"(, repairs_paused=False)?, repairs_by_default=\w+, upgraded_at=\d+\)")


class Arrival(Struct, frozen=True):
    """The wall time ``at`` which a node got the jobs that have the hash ``jobs``. ``is_edit``: it had others before.

    ``defaults`` is a hash of the jobs that have ``onPaused: repair`` by default. Release 2.10 leaves it out.
    """

    jobs: str
    at: float
    is_edit: bool
    defaults: str | None = None


def find_arrival(known: Arrival | None, loaded: Mapping[str, JobVersion], loaded_at: float) -> Arrival:
    """Return since when a node has had the ``loaded`` jobs. A restart with the same jobs changes nothing."""
    # The hash is stored. A field that 2.6 or 2.10 lacks must not change it, or an upgrade would count as an edit.
    jobs = _hash(_NEWER_FIELDS.sub(")", ascii(sorted(loaded.items()))))
    defaults = _hash(ascii(sorted(job for job, each in loaded.items() if each.repairs_by_default)))
    if known is not None and known.jobs == jobs and known.defaults in (None, defaults):
        return replace(known, defaults=defaults)
    return Arrival(jobs, loaded_at, is_edit=known is not None, defaults=defaults)


def _hash(text: str) -> str:
    return hashlib.blake2b(text.encode("ascii"), digest_size=8).hexdigest()


def list_edited(before: Sequence[JobVersion], after: Sequence[JobVersion]) -> set[str]:
    """Return the jobs for which a version has begun or ended, except those that each node runs for itself."""
    return {job for job, _ in _identify_common(before) ^ _identify_common(after)}


def _identify_common(versions: Sequence[JobVersion]) -> set[tuple[str, EpochSeconds]]:
    """Return the job and the start of each version in force, except for ``EveryNode`` jobs."""
    in_force = (each for each in versions if each.until is None)
    return {(each.job, each.since) for each in in_force if each.nodes is None}


def find_deadline(edited: Sequence[Job], since: EpochSeconds) -> EpochSeconds:
    """Return until when a follower leaves it to the leader to store an edit.

    That ends with the last occurrence of a job within ``ROLLOUT_TIME``. So a rollout may cost a frequent job its first
    times, but the single time of a rare job is owed.
    """
    end = since + ROLLOUT_TIME
    deadline = end
    for job in edited:
        if job.options.enabled and job.schedule.timed:
            last = job.schedule.prev_before(end + 1) or 0
            if last > since:
                deadline = min(deadline, last)
    return deadline
