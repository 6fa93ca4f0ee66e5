"""Decides whose jobs count while the nodes of a cluster have different ones. See the README."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct

from cronstable.engine.state.rules.versions import JobVersion
from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Job

ROLLOUT_TIME: Final = 3600
"""The seconds that an edit may take to reach the leader."""


class Arrival(Struct, frozen=True):
    """The wall time ``at`` which a node got the jobs that have the hash ``jobs``. ``is_edit``: it had others before."""

    jobs: str
    at: float
    is_edit: bool


def find_arrival(known: Arrival | None, loaded: Mapping[str, JobVersion], loaded_at: float) -> Arrival:
    """Return since when a node has had the ``loaded`` jobs. A restart with the same jobs changes nothing."""
    # The hash is stored. A field that 2.6 lacks must not change it, or an upgrade would count as an edit.
    text = ascii(sorted(loaded.items())).replace(", repairs_paused=False)", ")")
    jobs = hashlib.blake2b(text.encode("ascii"), digest_size=8).hexdigest()
    return known if known is not None and known.jobs == jobs else Arrival(jobs, loaded_at, known is not None)


def list_edited(before: Sequence[JobVersion], after: Sequence[JobVersion]) -> set[str]:
    """Return the jobs for which a version has begun or ended, except those that each node runs for itself."""
    old, new = (
        {(each.job, each.since) for each in versions if each.until is None and each.nodes is None}
        for versions in (before, after)
    )
    return {job for job, _ in old ^ new}


def find_deadline(edited: Sequence[Job], since: EpochSeconds) -> EpochSeconds:
    """Return until when a follower leaves it to the leader to store an edit.

    That ends with the last occurrence of a job within ``ROLLOUT_TIME``. So a rollout may cost a frequent job its first
    times, but the single time of a rare job is owed.
    """
    end = since + ROLLOUT_TIME
    times = (job.schedule.prev_before(end + 1) or 0 for job in edited if job.options.enabled and job.schedule.timed)
    return min((at for at in times if at > since), default=end)
