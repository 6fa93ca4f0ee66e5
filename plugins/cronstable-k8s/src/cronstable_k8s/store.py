"""Stores the lease, claim log, handover notes and reboot marks in one Lease, updated by compare-and-swap."""

import base64
import json
import math
import zlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Final

import anyio
from msgspec import Struct

from cronstable.api import (
    Appended,
    Fenced,
    Full,
    Grant,
    Held,
    Holder,
    Host,
    Json,
    Observation,
    Seconds,
    Seen,
    Span,
    StoreFull,
    StoreUnavailable,
    Taken,
    Vacant,
    Won,
)
from cronstable_k8s import claim_log, record
from cronstable_k8s import reboot_marks as marks
from cronstable_k8s.leases import Absent, Denied, LeaseClient, NotAllowed, ReadResult
from cronstable_k8s.record import Lease

MAX_TRIES: Final = 8
"""Maximum number of tries per update. A write is repeated only if another writer came first."""

WATCH_RETRY_INTERVAL: Seconds = 300.0
"""Seconds before retrying a watch that RBAC forbids."""

MIN_WATCH_DURATION: Seconds = 0.5
"""A watch that ends within this many seconds counts as failed, to avoid a busy loop."""

RELEASE_RETRY_INTERVAL: Seconds = 0.5
"""Seconds between tries to release the lease while the apiserver is failing."""

ENTRY_MAX_AGE: Seconds = 86_400.0
"""Seconds after which the handover note of another process is removed."""

START_KEYS: Final = f"{record.PREFIX}start-keys-"
START_KEYS_PAUSE: Seconds = 0.05

MAX_ENTRY_BYTES: Final = 1 << 20

LEASE_IS_FULL: Final = "the annotations of the Lease have no room; start fewer runs per minute, or use the etcd backend"


class Write[R](Struct, frozen=True):
    """A decision to write ``body``. ``then`` computes the call's result from the updated Lease."""

    body: Mapping[str, Json]
    then: Callable[[Lease], R]


class Answer[R](Struct, frozen=True):
    """A decision to return ``value`` without writing."""

    value: R


type Decision[R] = Write[R] | Answer[R]


class KubernetesLeaseStore:
    """``LeaseStore``, ``RebootMarks`` and ``ClaimLog`` in one Lease. Use one instance per process and lease.

    ``ttl`` is assumed for a holder that stored no duration. ``observe`` waits up to ``watch`` seconds for a change.
    Without a watch it polls every ``pace`` seconds.
    """

    def __init__(
        self, host: Host, leases: LeaseClient, *, ttl: Seconds, pace: Seconds = 0.0, watch: Seconds = 0.0
    ) -> None:
        self._host = host
        self._leases = leases
        self._ttl = ttl
        self._pace = pace
        self._watch = watch
        self._entry = f"{record.ENTRY}{host.ids.token(6)}"
        self._cached: ReadResult | None = None
        self._highest_fence = 0
        self._last_observed: Observation | None = None
        self._last_read = -math.inf
        self._followed = False
        self._no_watch_before = -math.inf
        self._forbidden = 0
        self._start_keys_lock = anyio.Lock()
        self._unpacked: tuple[str | None, claim_log.Log] = (None, claim_log.Log())

    # -- LeaseStore

    async def acquire(self, me: Holder, ttl: Seconds, *, nonce: str, over: Seen | None = None) -> Observation:
        """See ``LeaseStore.acquire``."""

        def decide(found: ReadResult) -> Decision[Observation]:
            observed = self._interpret(found)
            if isinstance(observed, Seen):
                stored = observed.record
                if stored.holder == me and stored.nonce == nonce:
                    return Answer(Held(Grant(me, stored.fence, nonce, stored.ttl, stored.expires_at)))
                if over is None or stored.mark != over.record.mark:
                    return Answer(observed)
            elif over is not None:
                return Answer(observed)
            wall = self._host.clock.now().wall
            granted = float(max(1, int(ttl)))
            grant = Grant(me, max(self._highest_fence + 1, int(wall)), nonce, granted, wall + granted)
            terms = 0 if isinstance(found, Absent) else record.count_transitions(found) + 1
            spec = record.build_held_spec(grant, wall, transitions=terms)
            body = self._build_body(found, spec, {record.TERM: record.encode_term(grant)})
            return Write(body, lambda lease: self._confirm_held(lease, grant))

        return await self._update(decide, fresh=True)

    async def renew(self, grant: Grant, *, nonce: str) -> Observation:
        """See ``LeaseStore.renew``. A 409 is retried if the term still has this process's last nonce."""

        def decide(found: ReadResult) -> Decision[Observation]:
            observed = self._interpret(found)
            if not isinstance(observed, Seen):
                return Answer(observed)
            stored, renewed = observed.record, replace(grant, nonce=nonce, tried=())
            if renewed.owns(stored):
                return Answer(Held(replace(renewed, expires_at=grant.expires_at)))
            if not grant.owns(stored):
                return Answer(observed)
            wall = self._host.clock.now().wall
            wanted = replace(renewed, expires_at=wall + grant.ttl)
            spec = record.build_held_spec(wanted, wall, transitions=None)
            body = self._build_body(found, spec, {record.TERM: record.encode_term(wanted)})
            return Write(body, lambda lease: self._confirm_held(lease, wanted))

        return await self._update(decide)

    async def observe(self) -> Observation:
        """Read the lease, waiting for a change if RBAC allows a watch, else for the next poll."""
        if not self._may_watch():
            await self._wait_for_poll()
        if not (self._followed and self._may_watch()):
            await self._fetch()
        observed = self._interpret(self._cached or await self._fetch())
        if self._may_watch() and _is_same(observed, self._last_observed):
            with anyio.move_on_after(self._watch):
                self._followed = await self._follow(observed)
            if not self._followed:
                await self._fetch()
            observed = self._interpret(self._cached or await self._fetch())
        else:
            self._followed = False
        self._last_observed = observed
        return observed

    async def release(self, grant: Grant, returned: Sequence[str]) -> None:
        """Clear the holder, and store the fence and the ``returned`` run ids.

        Failures are retried until the call is cancelled, the apiserver denies it, or the lease expires. Without a
        release, the successor waits for at least one lease duration.
        """

        def decide(found: ReadResult) -> Decision[None]:
            observed = self._interpret(found)
            if not isinstance(observed, Seen) or not grant.owns(observed.record):
                return Answer(None)
            body = self._build_body(found, record.RELEASED_SPEC, {record.TERM: record.encode_term(grant, returned)})
            return Write(body, lambda lease: None)

        deadline = self._host.clock.now().boot + grant.ttl
        while True:
            try:
                return await self._update(decide)
            except StoreUnavailable as error:
                if isinstance(error, Denied) or self._host.clock.now().boot + RELEASE_RETRY_INTERVAL >= deadline:
                    raise
                self._host.log.debug("cluster: the lease is not released yet: %s", error)
            await self._host.clock.sleep(RELEASE_RETRY_INTERVAL)

    # -- RebootMarks

    async def reboot_marks(self, job_set_id: str) -> frozenset[str]:
        """See ``RebootMarks.reboot_marks``."""
        found = await self._fetch()
        return (
            frozenset()
            if isinstance(found, Absent)
            else marks.list_jobs(found.annotations.get(record.MARKS), job_set_id)
        )

    async def mark_reboot(self, grant: Grant, job_set_id: str, job: str, *, nonce: str) -> bool:
        """See ``RebootMarks.mark_reboot``."""

        def decide(found: ReadResult) -> Decision[bool]:
            if isinstance(found, Absent) or not found.is_term(grant):
                return Answer(False)
            text = found.annotations.get(record.MARKS)
            if job in marks.list_jobs(text, job_set_id):
                return Answer(marks.find_nonce(text, job_set_id, job) == nonce)
            body = self._build_body(found, {}, {record.MARKS: marks.add(text, job_set_id, job, nonce)})
            if record.measure_annotations(body) > record.ANNOTATIONS_LIMIT:
                raise StoreUnavailable("the annotations of the Lease have no room for a mark of an @reboot job")
            return Write(body, lambda lease: True)

        return await self._update(decide)

    # -- StartKeys

    start_keys_limit = 2 * 1024

    async def read_start_keys(self, shard: int) -> bytes:
        """See ``StartKeys.read_start_keys``."""
        return _get_start_keys(await self._leases.get(), shard)

    async def swap_start_keys(self, shard: int, before: bytes, after: bytes) -> bool:
        """See ``StartKeys.swap_start_keys``."""
        # Paced writes leave room for the leader's renewals, which update the same object.
        async with self._start_keys_lock:
            await self._host.clock.sleep(START_KEYS_PAUSE)
            found = await self._leases.get()
            if isinstance(found, Absent):
                raise StoreUnavailable("the Lease does not exist yet")
            if _get_start_keys(found, shard) != before:
                return False
            body = found.build_update({}, {f"{START_KEYS}{shard}": after.decode()})
            if record.measure_annotations(body) > record.ANNOTATIONS_LIMIT:
                raise StoreUnavailable("the annotations of the Lease have no room for idempotency keys")
            return isinstance(await self._leases.replace(body), Lease)

    # -- ClaimLog

    async def append(self, grant: Grant, number: int, record_: bytes) -> Appended:
        """See ``ClaimLog.append``."""

        def decide(found: ReadResult) -> Decision[Appended]:
            if isinstance(found, Absent) or not found.is_term(grant):
                return Answer(Fenced())
            stored = self._decode_log(found)
            if number <= stored.last:
                existing = stored.read(number)
                return Answer(Won(found.at) if existing == record_ else Taken(existing or b""))
            if number != stored.last + 1:
                # The log that this term read has disappeared or gone back. Appending would leave a gap.
                return Answer(Fenced())
            body = self._build_body(found, {}, {record.CLAIMS: claim_log.encode(stored.add(record_))})
            spare = record.SPARE_BYTES if len(record_) <= record.SMALL_RECORD_BYTES else 0
            if record.measure_annotations(body) > record.CLAIMS_BUDGET + spare:
                return Answer(Full(found.at, LEASE_IS_FULL))
            return Write(body, lambda lease: Won(lease.at))

        try:
            return await self._update(decide)
        except StoreFull as error:
            return Full(self._cached.at if self._cached is not None else None, str(error))

    async def read(self, number: int) -> bytes | None:
        """See ``ClaimLog.read``. Records are immutable, so a cached one needs no request."""
        if isinstance(self._cached, Lease):
            known = self._decode_log(self._cached).read(number)
            if known is not None:
                return known
        found = await self._fetch()
        return None if isinstance(found, Absent) else self._decode_log(found).read(number)

    async def span(self) -> Span:
        """See ``ClaimLog.span``. The result is never stale."""
        found = await self._fetch()
        stored = claim_log.Log() if isinstance(found, Absent) else self._decode_log(found)
        return Span(stored.first, stored.last, found.at)

    async def trim(self, grant: Grant, first: int) -> None:
        """See ``ClaimLog.trim``."""

        def decide(found: ReadResult) -> Decision[None]:
            if isinstance(found, Absent) or not found.is_term(grant):
                return Answer(None)
            stored = self._decode_log(found)
            left = stored.trim(first)
            if left == stored:
                return Answer(None)
            return Write(self._build_body(found, {}, {record.CLAIMS: claim_log.encode(left)}), lambda lease: None)

        await self._update(decide)

    async def put_entry(self, entry: bytes) -> None:
        """See ``ClaimLog.put_entry``. Each process has its own annotation and need not hold the Lease to write it."""
        wall = self._host.clock.now().wall

        def decide(found: ReadResult) -> Decision[None]:
            existing = {} if isinstance(found, Absent) else found.annotations
            entries = {key: _decode_time(text) for key, text in existing.items() if key.startswith(record.ENTRY)}
            stale = {key: None for key, written in entries.items() if written < wall - ENTRY_MAX_AGE}
            changed: dict[str, str | None] = {**stale, self._entry: _pack(entry, wall) if entry else None}
            if not entry and not stale and self._entry not in existing:
                return Answer(None)
            body = self._build_body(found, {}, changed)
            if record.measure_annotations(body) > record.ANNOTATIONS_LIMIT:
                raise StoreUnavailable("the annotations of the Lease have no room for a handover note")
            return Write(body, lambda lease: None)

        await self._update(decide)

    async def entries(self) -> Sequence[bytes]:
        """See ``ClaimLog.entries``."""
        found = await self._fetch()
        existing = {} if isinstance(found, Absent) else found.annotations
        packed = [existing[key] for key in sorted(existing) if key.startswith(record.ENTRY)]
        return [entry for text in packed if (entry := _unpack(text)) is not None]

    # -- reading

    async def _fetch(self) -> ReadResult:
        self._followed = False
        self._cached = found = await self._leases.get()
        self._last_read = self._host.clock.now().boot
        return found

    def _interpret(self, found: ReadResult) -> Seen | Vacant:
        observed = Vacant(None) if isinstance(found, Absent) else found.to_observation(self._ttl)
        fence = observed.record.fence if isinstance(observed, Seen) else observed.fence
        self._highest_fence = max(self._highest_fence, fence or 0)
        return observed

    def _decode_log(self, lease: Lease) -> claim_log.Log:
        text = lease.annotations.get(record.CLAIMS)
        if text != self._unpacked[0]:
            unpacked, damage = claim_log.decode(text)
            if damage:
                self._host.log.error("cluster: Lease %s: %s", self._leases.name, damage)
            self._unpacked = text, unpacked
        return self._unpacked[1]

    # -- writing

    async def _update[R](self, decide: Callable[[ReadResult], Decision[R]], *, fresh: bool = False) -> R:
        """Apply ``decide`` to the Lease with compare-and-swap, retrying on conflict.

        A write may start from the cached Lease, because the apiserver rejects a stale one with 409. A decision not to
        write is always confirmed with a fresh read.
        """
        base, is_fresh = self._cached, False
        for _ in range(MAX_TRIES):
            if base is None or isinstance(base, Absent) or fresh:
                base, is_fresh, fresh = await self._fetch(), True, False
            decision = decide(base)
            if isinstance(decision, Answer):
                if is_fresh:
                    return decision.value
                fresh = True
                continue
            write = self._leases.create if isinstance(base, Absent) else self._leases.replace
            answer = await write(decision.body)
            if isinstance(answer, Lease):
                self._cached = answer
                return decision.then(answer)
            fresh = True
        raise StoreUnavailable(f"the Lease changed {MAX_TRIES} times during one update")

    def _build_body(
        self, found: ReadResult, spec: Mapping[str, Json], annotations: Mapping[str, str | None]
    ) -> Mapping[str, Json]:
        if isinstance(found, Lease):
            return found.build_update(spec, annotations)
        present = {key: value for key, value in annotations.items() if value is not None}
        return record.build_create(self._leases.name, self._leases.namespace, spec, present)

    def _confirm_held(self, lease: Lease, grant: Grant) -> Observation:
        self._highest_fence = max(self._highest_fence, grant.fence)
        return Held(grant) if lease.is_term(grant) else self._interpret(lease)

    # -- waiting

    def _may_watch(self) -> bool:
        return self._watch > 0 and self._host.clock.now().boot >= self._no_watch_before

    async def _wait_for_poll(self) -> None:
        pause = self._last_read + self._pace - self._host.clock.now().boot
        if pause > 0:
            await self._host.clock.sleep(pause)

    async def _follow(self, observed: Observation) -> bool:
        """Watch until the lease differs from ``observed``, and return True if it did. On failure, switch to polling."""
        base = self._cached
        if not isinstance(base, Lease):
            await self._host.clock.sleep(self._pace or self._watch)
            return False
        started = self._host.clock.now().boot
        try:
            async with self._leases.watch(base.version, self._watch) as changes:
                self._forbidden = 0
                async for found in changes:
                    self._cached = found
                    self._last_read = self._host.clock.now().boot
                    if not _is_same(self._interpret(found), observed):
                        return True
            if self._host.clock.now().boot < started + MIN_WATCH_DURATION:
                raise StoreUnavailable("the watch ended at once")
        except NotAllowed:
            # An apiserver answers 403 briefly after it starts, so the first 403 is retried sooner.
            self._forbidden += 1
            self._give_up_watching(
                self._ttl if self._forbidden == 1 else WATCH_RETRY_INTERVAL, "the role allows no watch"
            )
        except StoreUnavailable as error:
            self._give_up_watching(self._ttl, str(error))
        return False

    def _give_up_watching(self, seconds: Seconds, reason: str) -> None:
        self._no_watch_before = self._host.clock.now().boot + seconds
        self._host.log.debug("cluster: no watch for %g s, polling: %s", seconds, reason)


def _get_start_keys(found: ReadResult, shard: int) -> bytes:
    return b"" if isinstance(found, Absent) else found.annotations.get(f"{START_KEYS}{shard}", "").encode()


def _is_same(left: Observation | None, right: Observation | None) -> bool:
    if isinstance(left, Seen) and isinstance(right, Seen):
        return left.record.mark == right.record.mark
    return left is not None and left == right


def _pack(entry: bytes, wall: float) -> str:
    return json.dumps([int(wall), base64.b64encode(zlib.compress(entry)).decode("ascii")])


def _decode_time(text: str) -> float:
    """Return the Unix time at which an entry was written, or 0 if it is damaged."""
    try:
        return float(json.loads(text)[0])
    except ValueError, TypeError, LookupError, OverflowError, RecursionError:
        return 0.0


def _unpack(text: str) -> bytes | None:
    try:
        return zlib.decompressobj().decompress(base64.b64decode(json.loads(text)[1]), MAX_ENTRY_BYTES)
    except ValueError, TypeError, LookupError, RecursionError, zlib.error:
        return None
