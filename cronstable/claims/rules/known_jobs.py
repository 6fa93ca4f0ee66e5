"""Tracks when each job's schedule became known, so that earlier occurrences are not caught up."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

from msgspec.structs import replace

from cronstable.claims.rules.types import ClaimState, JobSet, KnownSince
from cronstable.model.clock import EpochSeconds, Instant

REMEMBERED_SETS: Final = 8


def load_job_set(state: ClaimState, definitions: Mapping[str, str], now: Instant) -> ClaimState:
    """Record a newly loaded job set. Unchanged jobs keep their original load time."""
    before = state.sets[0] if state.sets else JobSet()
    since = {
        job: before.since[job] if before.definitions.get(job) == definition else int(now.wall)
        for job, definition in definitions.items()
    }
    text = "\n".join(f"{len(job)}:{job} {definition}" for job, definition in sorted(definitions.items()))
    digest = hashlib.sha256(text.encode("utf-8", "surrogatepass")).hexdigest()[:16]
    new = JobSet(digest, MappingProxyType(dict(definitions)), MappingProxyType(since))
    older = tuple(job_set for job_set in state.sets if job_set.digest != digest)
    return replace(state, sets=(new, *older)[:REMEMBERED_SETS])


def merge_known_times(state: ClaimState, floor: EpochSeconds = 0) -> KnownSince:
    """Return the time since which each current job is known, merging the log's job set with the loaded one.

    If this process has also loaded the log's set, only changed jobs are reset. Otherwise all count from their load.
    """
    known = state.ledger.known
    if not state.sets:
        return known
    current = state.sets[0]
    if known.digest == current.digest and not known.changed:
        return known
    changed = dict(known.changed)
    if known.digest != current.digest:
        old = next((job_set for job_set in state.sets if job_set.digest == known.digest), None)
        if old is None:
            since = min(current.since.values(), default=0)
            changed = dict(current.since)
        else:
            since = known.since
            differing = (job for job, digest in current.definitions.items() if old.definitions.get(job) != digest)
            changed |= {job: current.since[job] for job in differing}
        known = KnownSince(current.digest, since)
    changed = {job: at for job, at in sorted(changed.items()) if at > max(floor, known.since)}
    return replace(known, changed=MappingProxyType(changed))
