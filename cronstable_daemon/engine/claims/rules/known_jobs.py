"""Tracks since when each job has been in force, so that earlier occurrences are neither caught up nor missed."""

import hashlib
from collections.abc import Iterable, Mapping
from types import MappingProxyType
from typing import Final

from msgspec import Struct, to_builtins
from msgspec.structs import replace

from cronstable.model.clock import EpochSeconds, Instant
from cronstable.model.job import Json
from cronstable_daemon.engine.claims.rules.clocks import MAX_CLOCK_LEAD
from cronstable_daemon.engine.claims.rules.metadata import JOB_SNAPSHOT, read_metadata
from cronstable_daemon.engine.claims.rules.types import (
    ClaimState,
    JobSet,
    JobsLoaded,
    KnownJobs,
    KnownSince,
    LackedJobs,
    Ledger,
    Removal,
)
from cronstable_daemon.engine.state.rules.rollouts import ROLLOUT_TIME

REMEMBERED_SETS: Final = 8
JOB_SNAPSHOT_LIMIT: Final = 2000
"""The most jobs that the log remembers one by one. Their hashes take 11 KB."""
HASH_BYTES: Final = 4
OPENING_TOLERANCE: Final = 10
"""Seconds by which a follower may date the beginning of a term after its open record."""


class _LoggedLack(Struct, frozen=True, array_like=True):
    """What a successor needs of ``LackedJobs``. The jobs are the snapshot's ``new`` ones."""

    until: EpochSeconds
    stale_until: EpochSeconds
    has_removed: bool


class _LoggedSnapshot(Struct, array_like=True):
    """The logged job-set snapshot: a hash for each job of the set ``digest``. ``new`` holds the recently changed jobs.

    ``has_unsure`` and ``added_after`` pass an unlisted gap on to the next leader. They sum up ``KnownJobs``.
    Release 3.0 leaves out ``removal`` and ``lack``.
    """

    digest: str
    old: bytes
    new: bytes
    is_complete: bool
    has_unsure: bool = False
    added_after: int | None = None
    removal: Removal | None = None
    lack: _LoggedLack | None = None


class _JobMatch(Struct, frozen=True, gc=False):
    """What the log says about one loaded job."""

    is_logged: bool  # the logged job set has the job, with the same definition
    is_old: bool  # the snapshot lists it among the jobs that have not changed recently
    may_be_left_out: bool  # the snapshot does not list it, but perhaps only for lack of room


class _LoggedJobs:
    """The job set that the log has in force, as far as its snapshot and this process's own job sets show it."""

    def __init__(self, state: ClaimState) -> None:
        logged = state.ledger.known
        snapshot = read_metadata(state.ledger, JOB_SNAPSHOT, _LoggedSnapshot)
        if snapshot is None or snapshot.digest != logged.digest:
            snapshot = _LoggedSnapshot(logged.digest, b"", b"", is_complete=not logged.digest)
        self.snapshot = snapshot
        self._old = _split_hashes(snapshot.old)
        self._new = _split_hashes(snapshot.new)
        # If this process has loaded the same set, it knows all jobs of that set without the snapshot.
        self._same_set = next((job_set for job_set in state.sets if job_set.digest == logged.digest), None)
        has_recent_change = max((logged.since, *logged.changed.values())) > state.ledger.decided
        self._needs_hashes = self._same_set is None or has_recent_change

    def match(self, job: str, definition: str) -> _JobMatch:
        """Look up a loaded job."""
        mark = _hash_job(job, definition) if self._needs_hashes else b""
        is_old = mark in self._old
        is_listed = is_old or mark in self._new
        may_be_left_out = not (is_listed or self.snapshot.is_complete)
        if self._same_set is None:
            return _JobMatch(is_listed, is_old, may_be_left_out)
        is_logged = self._same_set.definitions.get(job) == definition
        return _JobMatch(is_logged, is_old, may_be_left_out and is_logged and bool(self._old))

    def inherit_lack(self, job_set: JobSet, now: Instant) -> LackedJobs | None:
        """Return the jobs that an earlier leader has just added. It may have ended in the middle of their gap."""
        lack = self.snapshot.lack
        if lack is None or now.wall >= lack.until + ROLLOUT_TIME:
            return None
        jobs = (job for job, definition in job_set.definitions.items() if _hash_job(job, definition) in self._new)
        return LackedJobs(_find_loads(job_set, jobs, now), lack.until, lack.stale_until, lack.until, lack.has_removed)

    def has_others(self, job_set: JobSet) -> bool:
        """Return True if the logged set has a job or a schedule that ``job_set`` lacks, or may have one."""
        if self._same_set is not None:
            return _has_others(self._same_set, job_set)
        if not self.snapshot.is_complete:
            return True
        return not self._old | self._new <= _split_hashes(_join_hashes(job_set, job_set.definitions))


def _has_others(before: JobSet, after: JobSet) -> bool:
    return not before.definitions.items() <= after.definitions.items()


def _hash_job(job: str, definition: str) -> bytes:
    return hashlib.sha256(f"{len(job)}:{job} {definition}".encode("utf-8", "surrogatepass")).digest()[:HASH_BYTES]


def _split_hashes(data: bytes) -> frozenset[bytes]:
    return frozenset(data[at : at + HASH_BYTES] for at in range(0, len(data), HASH_BYTES))


def load_job_set(state: ClaimState, event: JobsLoaded, now: Instant) -> ClaimState:
    """Record a newly loaded job set. Unchanged jobs keep their original load time."""
    before = _get_current(state)
    definitions = event.definitions
    text = "\n".join(f"{len(job)}:{job} {definition}" for job, definition in sorted(definitions.items()))
    digest = hashlib.sha256(text.encode("utf-8", "surrogatepass")).hexdigest()[:16]
    if digest == before.digest:
        return state
    changed = {job for job, definition in definitions.items() if before.definitions.get(job) != definition}
    back = set()
    for old in state.sets:
        back |= {job for job in changed if old.definitions.get(job) == definitions[job]}
    loaded = {job: now.boot if job in changed else before.loaded[job] for job in definitions}
    new = JobSet(
        digest,
        definitions=MappingProxyType(dict(definitions)),
        loaded=MappingProxyType(loaded),
        back=frozenset(back | (before.back - changed)),
        soonest=event.soonest or tuple(definitions)[:JOB_SNAPSHOT_LIMIT],
        loaded_at=now.boot,
    )
    older = [old for old in state.sets if old.digest != digest]
    state = replace(state, sets=(new, *older)[:REMEMBERED_SETS])
    if state.known is None:
        return state
    since = max(int(now.wall), _find_reach(state.ledger, now))
    known = state.known
    added = {job: after for job, after in known.added.items() if job not in changed}
    loads = dict.fromkeys(sorted(changed), since)
    earlier = known.removal
    has_removed = _has_others(before, new)
    lacked = LackedJobs(loads, since, earlier.loaded_at, earlier.claimed_until, has_removed) if loads else None
    removal = Removal(int(now.wall), since) if has_removed else earlier
    return _adopt(state, {**known.since.changed, **loads}, known.unsure - changed, added, removal, lacked)


def compare_with_log(
    state: ClaimState, now: Instant, others: Iterable[tuple[float, float]], lost_until: EpochSeconds
) -> ClaimState:
    """Find out since when each loaded job has been in force, at the beginning of a term.

    The sweep takes a job that the log's job set lacks from its load on, but not from before the last time that another
    leader decided without it. The earlier times go into ``KnownJobs.lacked``.

    ``others`` has the terms that this node has watched, as in ``Term``. Lost records may have claimed any job up to
    ``lost_until``.
    """
    ledger = state.ledger
    current = _get_current(state)
    logged = _LoggedJobs(state)
    last_decision = _find_last_decision(ledger, now, others)
    since: dict[str, int] = {}
    added: dict[str, int] = {}
    unsure: list[str] = []
    absent: list[str] = []  # certainly not in the log's job set
    for job, definition in current.definitions.items():
        found = logged.match(job, definition)
        if not found.is_logged:
            since[job] = max(last_decision, to_wall(current.loaded[job], now))
            added[job] = last_decision
            if not found.may_be_left_out:
                absent.append(job)
        elif job in current.back:
            since[job] = to_wall(current.loaded[job], now)
        elif not found.is_old:
            # The job may have changed recently, so what the last leader knew about such jobs still applies.
            since[job] = ledger.known.get_since(job)
            if logged.snapshot.has_unsure:
                unsure.append(job)
            elif logged.snapshot.added_after is not None:
                added[job] = logged.snapshot.added_after
        if found.may_be_left_out:
            unsure.append(job)
    has_removed = logged.has_others(current)
    earlier = logged.snapshot.removal
    removal = earlier or Removal(0, last_decision)
    removal = replace(removal, claimed_until=max(removal.claimed_until, lost_until))
    lacked = logged.inherit_lack(current, now)
    if absent and ledger.known.digest:
        claimed_until = removal.claimed_until if earlier or lost_until else None
        loads = _find_loads(current, absent, now)
        lacked = LackedJobs(loads, last_decision, removal.loaded_at, claimed_until, has_removed)
    if has_removed:
        removal = Removal(to_wall(current.loaded_at, now), max(last_decision, lost_until))
    still_unsure = frozenset(job for job in unsure if since[job] > ledger.decided)
    return _adopt(state, since, still_unsure, added, removal, lacked)


def _find_loads(job_set: JobSet, jobs: Iterable[str], now: Instant) -> dict[str, EpochSeconds]:
    return {job: to_wall(job_set.loaded[job], now) for job in jobs}


def _get_current(state: ClaimState) -> JobSet:
    """Return the job set that was loaded last."""
    return state.sets[0] if state.sets else JobSet()


def _find_last_decision(ledger: Ledger, now: Instant, others: Iterable[tuple[float, float]]) -> int:
    """Return the latest time that an earlier leader has decided on, according to the log and the terms ``others``."""
    # An idle leader decides without a record. One that has not even opened its term has decided nothing.
    opened = (until for since, until in others if to_wall(since, now) <= ledger.written_at + OPENING_TOLERANCE)
    reach = _find_reach(ledger, now)
    led_until = max(opened, default=None)
    return reach if led_until is None else max(reach, to_wall(led_until, now))


def summarise(state: ClaimState, now: Instant) -> KnownSince:
    """Return the job set and the time of its last change, for a header."""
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
    return _adopt(state, since, state.known.unsure, state.known.added, state.known.removal, state.known.lacked)


def to_wall(boot: float, now: Instant) -> int:
    """Return the wall time of an earlier boot time, by the present clock."""
    return int(now.wall - (now.boot - boot))


def _find_reach(ledger: Ledger, now: Instant) -> int:
    """Return the latest time that the log has decided on, unless a wrong clock has put it far ahead."""
    return ledger.reach if ledger.reach <= now.wall + MAX_CLOCK_LEAD else int(now.wall)


def _adopt(
    state: ClaimState,
    since: Mapping[str, int],
    unsure: frozenset[str],
    added: Mapping[str, int],
    removal: Removal,
    lacked: LackedJobs | None,
) -> ClaimState:
    """Put the current job set in force. Times up to which the log has decided everything need not be kept."""
    current = _get_current(state)
    ledger = state.ledger
    latest = max(since.values(), default=0)
    since = {job: at for job, at in since.items() if at > ledger.decided and job in current.definitions}
    # An added job matters only if times remain between the last decision without it and its own `since`.
    added = {job: after for job, after in added.items() if since.get(job, after) > after and job not in unsure}
    recent = set(since)
    lack = None
    if lacked is not None:
        recent.update(lacked.loads)
        lack = _LoggedLack(lacked.until, lacked.stale_until, lacked.has_removed)
    unchanged = (job for job in current.soonest if job not in recent)
    changed = (job for job in current.soonest if job in recent)
    snapshot = _LoggedSnapshot(
        current.digest,
        old=_join_hashes(current, unchanged),
        new=_join_hashes(current, changed),
        is_complete=len(current.soonest) == len(current.definitions),
        has_unsure=not unsure.isdisjoint(since),
        added_after=min(added.values(), default=None),
        removal=removal,
        lack=lack,
    )
    logged = read_metadata(ledger, JOB_SNAPSHOT, _LoggedSnapshot)
    is_logged = logged is not None and (logged.digest, logged.removal) == (current.digest, removal) and not since
    known = KnownJobs(
        KnownSince(current.digest, 0, MappingProxyType(since)),
        latest,
        unsure,
        MappingProxyType(added),
        removal,
        lacked,
        snapshot=None if is_logged else to_builtins(snapshot),
    )
    return replace(state, known=known)


def _join_hashes(job_set: JobSet, jobs: Iterable[str]) -> bytes:
    return b"".join(sorted(_hash_job(job, job_set.definitions[job]) for job in jobs))
