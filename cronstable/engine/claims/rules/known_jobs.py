"""Tracks since when each job has been in force, so that earlier occurrences are neither caught up nor missed."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from types import MappingProxyType
from typing import Final

from msgspec import Struct, to_builtins
from msgspec.structs import replace

from cronstable.engine.claims.rules.clocks import MAX_CLOCK_LEAD
from cronstable.engine.claims.rules.metadata import JOB_SNAPSHOT, read_metadata
from cronstable.engine.claims.rules.types import ClaimState, JobSet, JobsLoaded, KnownJobs, KnownSince, Ledger
from cronstable.model.clock import Instant
from cronstable.model.job import Json

REMEMBERED_SETS: Final = 8
JOB_SNAPSHOT_LIMIT: Final = 2000
"""The most jobs that the log remembers one by one. Their hashes take 11 KB."""
HASH_BYTES: Final = 4
OPENING_TOLERANCE: Final = 10
"""Seconds by which a follower may date the beginning of a term after its open record."""


class _LoggedSnapshot(Struct, array_like=True):
    """The logged job-set snapshot: a hash for each job of the set ``digest``. ``new`` holds the recently changed jobs.

    ``has_unsure`` and ``added_after`` pass an unlisted gap on to the next leader. They sum up ``KnownJobs``.
    """

    digest: str
    old: bytes
    new: bytes
    is_complete: bool
    has_unsure: bool = False
    added_after: int | None = None


def _hash_job(job: str, definition: str) -> bytes:
    return hashlib.sha256(f"{len(job)}:{job} {definition}".encode("utf-8", "surrogatepass")).digest()[:HASH_BYTES]


def _split_hashes(data: bytes) -> frozenset[bytes]:
    return frozenset(data[at : at + HASH_BYTES] for at in range(0, len(data), HASH_BYTES))


def load_job_set(state: ClaimState, event: JobsLoaded, now: Instant) -> ClaimState:
    """Record a newly loaded job set. Unchanged jobs keep their original load time."""
    before, definitions = state.sets[0] if state.sets else JobSet(), event.definitions
    text = "\n".join(f"{len(job)}:{job} {definition}" for job, definition in sorted(definitions.items()))
    digest = hashlib.sha256(text.encode("utf-8", "surrogatepass")).hexdigest()[:16]
    if digest == before.digest:
        return state
    changed = {job for job, definition in definitions.items() if before.definitions.get(job) != definition}
    back = {job for job in changed for old in state.sets if old.definitions.get(job) == definitions[job]}
    new = JobSet(
        digest,
        MappingProxyType(dict(definitions)),
        MappingProxyType({job: now.boot if job in changed else before.loaded[job] for job in definitions}),
        frozenset(back | (before.back - changed)),
        event.soonest or tuple(definitions)[:JOB_SNAPSHOT_LIMIT],
    )
    state = replace(state, sets=(new, *(old for old in state.sets if old.digest != digest))[:REMEMBERED_SETS])
    if state.known is None:
        return state
    since = max(int(now.wall), _find_reach(state.ledger, now))
    known = state.known
    added = {job: after for job, after in known.added.items() if job not in changed}
    return _adopt(state, {**known.since.changed, **dict.fromkeys(changed, since)}, known.unsure - changed, added)


def compare_with_log(state: ClaimState, now: Instant, others: Iterable[tuple[float, float]]) -> ClaimState:
    """Find out since when each loaded job has been in force, at the beginning of a term.

    A job that the log's job set lacks counts from its load, but not from before the last time that another leader
    decided without it. ``others`` has the terms that this node has watched, as in ``Term``.
    """
    # An idle leader decides without a record. One that has not even opened its term has decided nothing.
    opened = (until for since, until in others if to_wall(since, now) <= state.ledger.written_at + OPENING_TOLERANCE)
    led_until = max(opened, default=None)
    current, logged = state.sets[0] if state.sets else JobSet(), state.ledger.known
    snapshot = read_metadata(state.ledger, JOB_SNAPSHOT, _LoggedSnapshot)
    if snapshot is None or snapshot.digest != logged.digest:
        snapshot = _LoggedSnapshot(logged.digest, b"", b"", is_complete=not logged.digest)
    old, new = _split_hashes(snapshot.old), _split_hashes(snapshot.new)
    twin = next((job_set for job_set in state.sets if job_set.digest == logged.digest), None)
    reach, decided = _find_reach(state.ledger, now), state.ledger.decided
    is_recent = max((logged.since, *logged.changed.values())) > decided
    passed = reach if led_until is None else max(reach, to_wall(led_until, now))
    since: dict[str, int] = {}
    added: dict[str, int] = {}
    unsure: list[str] = []
    for job, definition in current.definitions.items():
        mark = _hash_job(job, definition) if twin is None or is_recent else b""
        is_logged = mark in old or mark in new if twin is None else twin.definitions.get(job) == definition
        loaded = current.loaded[job]
        if not is_logged:
            since[job], added[job] = max(passed, to_wall(loaded, now)), passed
        elif job in current.back:
            since[job] = to_wall(loaded, now)
        elif mark not in old:
            since[job] = logged.get_since(job)
            if snapshot.has_unsure:
                unsure.append(job)
            elif snapshot.added_after is not None:
                added[job] = snapshot.added_after
        if not snapshot.is_complete and (twin is None or (is_logged and old)) and mark not in old and mark not in new:
            unsure.append(job)
    return _adopt(state, since, frozenset(job for job in unsure if since[job] > decided), added)


def summarise(state: ClaimState, now: Instant) -> KnownSince:
    """Return the job set and the time of its last change, for a header. Older versions catch up nothing before it."""
    logged, known = state.ledger.known, state.known
    if known is None:
        return logged
    return KnownSince(known.since.digest, max(known.latest, min(logged.since, int(now.wall))))


def record_refusal(known: KnownJobs) -> KnownJobs:
    """Leave the list of jobs out of the next records, because the store is full."""
    if known.snapshot is not None:
        return replace(known, snapshot=None, refused=known.snapshot, is_retried=False)
    return replace(known, is_retried=True)


def record_append(known: KnownJobs, logged: Json) -> KnownJobs:
    """Note that the store has accepted a record. ``logged`` is its list of jobs, or None if it had none.

    A list that the store refused earlier is sent again, unless its own size was the cause.
    """
    if known.refused is not None:
        return replace(known, snapshot=known.refused if known.is_retried else None, refused=None)
    return replace(known, snapshot=None) if logged is not None and logged == known.snapshot else known


def forget_future(state: ClaimState, now: Instant) -> ClaimState:
    """Let jobs count from now if a wrong clock has dated their change far ahead."""
    if state.known is None or state.known.latest <= now.wall + MAX_CLOCK_LEAD:
        return state
    since = {job: min(at, int(now.wall)) for job, at in state.known.since.changed.items()}
    return _adopt(state, since, state.known.unsure, state.known.added)


def to_wall(boot: float, now: Instant) -> int:
    """Return the wall time of an earlier boot time, by the present clock."""
    return int(now.wall - (now.boot - boot))


def _find_reach(ledger: Ledger, now: Instant) -> int:
    """Return the latest time that the log has decided on, unless a wrong clock has put it far ahead."""
    return ledger.reach if ledger.reach <= now.wall + MAX_CLOCK_LEAD else int(now.wall)


def _adopt(state: ClaimState, since: Mapping[str, int], unsure: frozenset[str], added: Mapping[str, int]) -> ClaimState:
    """Put the current job set in force. Times up to which the log has decided everything need not be kept."""
    current, ledger = state.sets[0] if state.sets else JobSet(), state.ledger
    latest = max(since.values(), default=0)
    since = {job: at for job, at in since.items() if at > ledger.decided and job in current.definitions}
    added = {job: after for job, after in added.items() if since.get(job, after) > after and job not in unsure}
    snapshot = _LoggedSnapshot(
        current.digest,
        _join_hashes(current, (job for job in current.soonest if job not in since)),
        _join_hashes(current, (job for job in current.soonest if job in since)),
        is_complete=len(current.soonest) == len(current.definitions),
        has_unsure=not unsure.isdisjoint(since),
        added_after=min(added.values(), default=None),
    )
    logged = read_metadata(ledger, JOB_SNAPSHOT, _LoggedSnapshot)
    is_logged = logged is not None and logged.digest == current.digest and not since
    known = KnownJobs(
        KnownSince(current.digest, 0, MappingProxyType(since)),
        latest,
        unsure,
        MappingProxyType(added),
        None if is_logged else to_builtins(snapshot),
    )
    return replace(state, known=known)


def _join_hashes(job_set: JobSet, jobs: Iterable[str]) -> bytes:
    return b"".join(sorted(_hash_job(job, job_set.definitions[job]) for job in jobs))
