"""Adds the versions from before a node's store was created. Only a peer with an older store has them."""

import math
from collections.abc import Container, Iterable, Iterator, Sequence

from msgspec.structs import replace

from cronstable.model.clock import EpochSeconds
from cronstable_daemon.engine.state.rules.versions import JobVersion, apply_edit, continue_version, shorten


def add_earlier_versions(
    own: Sequence[JobVersion],
    peer: Sequence[JobVersion],
    created_at: EpochSeconds,
    now: EpochSeconds,
    name_readers: Container[str] = (),
) -> list[JobVersion]:
    """Return the ``own`` versions, with the peer's for the time before each job's first one and before ``created_at``.

    If the peer has other jobs than this node, the difference counts as an edit at the creation of the store.
    """
    present = {each.job: each for each in own if each.until is None}
    under_own_names = apply_edit(peer, present, present, now, name_readers)
    peer_by_job = _group(_drop_known_streams(under_own_names, own))
    own_by_job = _group(own)
    versions: list[JobVersion] = []
    for job in own_by_job | peer_by_job:
        known = own_by_job.get(job, [])
        known_since = known[0].since if known else created_at
        earlier = [*_cut(peer_by_job.get(job, []), min(known_since, created_at))]
        versions += _join(earlier, known)
    return shorten(versions)


def _drop_known_streams(peer: Sequence[JobVersion], own: Sequence[JobVersion]) -> Iterator[JobVersion]:
    """Leave out the versions whose rows an ``own`` version judges already.

    A node that has missed a rename can have those rows under another job than the peer.
    """
    known_since: dict[str, EpochSeconds] = {}  # by the name of the stream
    for each in own:
        known_since[each.stored_name] = min(each.since, known_since.get(each.stored_name, each.since))
    return (each for each in peer if each.since < known_since.get(each.stored_name, math.inf))


def _group(versions: Iterable[JobVersion]) -> dict[str, list[JobVersion]]:
    """Return each job's versions, oldest first."""
    by_job: dict[str, list[JobVersion]] = {}
    for each in sorted(versions, key=lambda each: each.since):
        by_job.setdefault(each.job, []).append(each)
    return by_job


def _cut(versions: Sequence[JobVersion], end: EpochSeconds) -> Iterator[JobVersion]:
    """Yield the versions that began before ``end``. One that was still in force then ends there."""
    for each in versions:
        if each.since < end:
            yield replace(each, until=min(each.until or end, end))


def _join(earlier: Sequence[JobVersion], later: Sequence[JobVersion]) -> list[JobVersion]:
    """Return a job's versions from both lists. The two that meet become one, unless the job differs between them."""
    if earlier and later and earlier[-1].until == later[0].since:
        joined = continue_version(earlier[-1], later[0])
        if joined is not None:
            return [*earlier[:-1], joined, *later[1:]]
    return [*earlier, *later]
