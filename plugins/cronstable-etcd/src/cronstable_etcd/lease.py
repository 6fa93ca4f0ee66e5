"""A lease store on three etcd keys and one etcd lease. The plugin's DESIGN.md explains the keys."""

import math
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Final

import anyio

from cronstable.api import (
    Appended,
    Fenced,
    Grant,
    Held,
    Holder,
    Json,
    Observation,
    Seconds,
    Seen,
    Span,
    StoreUnavailable,
    Vacant,
)
from cronstable_etcd import wire
from cronstable_etcd.claims import ClaimKeys
from cronstable_etcd.client import Client
from cronstable_etcd.entries import EntryKeys
from cronstable_etcd.gateway import Denied, Gateway
from cronstable_etcd.reboot import RebootMarkKeys
from cronstable_etcd.record import Keys, Snapshot, TermHandle, encode, encode_fence, encode_release, encode_term
lazy from cronstable.api import Host

MAX_TRIES: Final = 3
"""Maximum number of transactions per call. One is repeated only if another write changed the compared keys."""

NONCES_KEPT: Final = 32

RELEASE_RETRY_INTERVAL: Seconds = 0.5
"""Seconds between tries to release the lease while etcd is failing."""

ENTRY_TTLS: Final = 2
"""Lifetime of an unfinished-runs entry, in ttls. Readers treat its process as dead after one ttl without a change."""


class EtcdLeaseStore:
    """``LeaseStore``, ``RebootMarks`` and ``ClaimLog`` for one election. Use one instance per process and lease.

    ``ttl`` applies until ``acquire`` passes another. ``observe`` may wait ``watch`` seconds for a term to end.
    """

    def __init__(self, host: Host, gateway: Gateway, election: str, *, ttl: Seconds, watch: Seconds = 0.0) -> None:
        self._host = host
        self._client = Client(host, gateway)
        self._keys = Keys.of(election)
        self._ttl = ttl
        self._watch = watch
        self._reboot_marks = RebootMarkKeys(self._keys, self._client)
        self._claims = ClaimKeys(self._keys, self._client, partial(host.log.warning, "cluster: %s"))
        self._entries = EntryKeys(host, self._client, self._keys, ENTRY_TTLS * ttl)
        self._highest_fence = 0
        self._lease = 0
        self._nonces: tuple[str, ...] = ()
        self._expired_lease = 0
        self._last_observed: Seen | Vacant | None = None
        self._no_watch_before = -math.inf
        self._unleased_since: tuple[int, float] | None = None

    # -- LeaseStore

    async def acquire(self, me: Holder, ttl: Seconds, *, nonce: str, over: Seen | None = None) -> Observation:
        """See ``LeaseStore.acquire``."""
        self._ttl = ttl
        snapshot = await self._read_snapshot()
        lease, granted, held = 0, ttl, False
        try:
            for _ in range(MAX_TRIES):
                observed = self._interpret(snapshot)
                if isinstance(observed, Seen):
                    found = observed.record
                    if found.holder.token == me.token and found.nonce == nonce:
                        held = True
                        return Held(Grant(me, found.fence, nonce, found.ttl, data=snapshot.handle))
                    may_replace = over is not None and found.mark == over.record.mark
                    if not may_replace and not self._is_left_over(snapshot, observed):
                        return observed
                elif over is not None:
                    return observed
                wall = self._host.clock.now().wall
                if not lease:
                    lease, granted = await self._client.grant_lease(ttl)
                fence = max(self._highest_fence + 1, int(wall))
                grant = Grant(me, fence, nonce, granted, wall + granted)
                answer = await self._create(snapshot, grant, lease)
                if answer.succeeded:
                    held = True
                    self._highest_fence = max(self._highest_fence, fence)
                    # An overwritten key keeps its create revision.
                    created = snapshot.leader.create if snapshot.leader is not None else answer.revision
                    return Held(replace(grant, data=TermHandle(lease, created, answer.revision)))
                snapshot = Snapshot.of(answer)
            return self._interpret(snapshot)
        finally:
            if lease and not held:
                await self._client.revoke_lease(lease)

    async def renew(self, grant: Grant, *, nonce: str) -> Observation:
        """Verify the term with a transaction, then extend it with a keepalive.

        The order matters. A keepalive needs no auth token, so a holder that lost its write permission could otherwise
        block the election forever.
        """
        handle = await self._find_handle(grant)
        if not isinstance(handle, TermHandle):
            return handle
        wall = self._host.clock.now().wall
        self._remember(handle.lease, nonce)
        wanted = replace(grant, nonce=nonce, tried=())
        proven = await self._rewrite(grant, wanted, handle)
        if not isinstance(proven, TermHandle):
            return proven
        granted = await self._client.keep_alive(handle.lease, self._ttl)
        if granted <= 0:
            self._expired_lease = handle.lease
            return self._interpret(await self._read_snapshot())
        return Held(replace(wanted, ttl=granted, expires_at=wall + granted, data=proven))

    async def observe(self) -> Observation:
        """Read the lease. If its term is the one reported last time, first wait a while for that term to end."""
        snapshot = await self._read_snapshot()
        observed = self._interpret(snapshot)
        if self._may_watch() and _has_same_holder(self._last_observed, observed):
            with anyio.move_on_after(self._watch):
                await self._wait_for_deletion(snapshot)
            snapshot = await self._read_snapshot()
        if await self._remove_unleased_key(snapshot):
            snapshot = await self._read_snapshot()
        self._last_observed = observed = self._interpret(snapshot)
        return observed

    async def release(self, grant: Grant, returned: Sequence[str]) -> None:
        """Delete the term's keys and store its fence and ``returned`` run ids, then revoke the etcd lease.

        Failures are retried until the call is cancelled, etcd denies it, or the lease expires. Without a release, the
        successor waits for at least one ttl.
        """
        deadline, refused = self._host.clock.now().boot + grant.ttl, False
        while True:
            try:
                handle = await self._find_handle(grant)
                if not isinstance(handle, TermHandle) or not await self._delete_term(grant, handle, returned):
                    return
                break
            except StoreUnavailable as error:
                # A full etcd rejects the transaction but accepts a revoke, which also deletes the keys.
                known = grant.data if isinstance(grant.data, TermHandle) and not returned and not refused else None
                if known is not None and await self._client.revoke_lease(known.lease):
                    return
                refused = True
                if isinstance(error, Denied) or self._host.clock.now().boot + RELEASE_RETRY_INTERVAL >= deadline:
                    raise
                self._host.log.debug("cluster: the lease is not released yet: %s", error)
            await self._host.clock.sleep(RELEASE_RETRY_INTERVAL)
        await self._client.revoke_lease(handle.lease)

    # -- RebootMarks

    async def reboot_marks(self, job_set_id: str) -> frozenset[str]:
        """See ``RebootMarks.reboot_marks``."""
        return await self._reboot_marks.list_jobs(job_set_id)

    async def mark_reboot(self, grant: Grant, job_set_id: str, job: str, *, nonce: str) -> bool:
        """See ``RebootMarks.mark_reboot``."""
        handle = await self._find_term_handle(grant)
        return handle is not None and await self._reboot_marks.create(handle, grant, job_set_id, job, nonce)

    # -- StartKeys

    start_keys_limit = 32 * 1024

    async def read_start_keys(self, shard: int) -> bytes:
        """See ``StartKeys.read_start_keys``."""
        found = await self._client.get(self._keys.locate_start_keys(shard))
        return b"" if found is None else found.value

    async def swap_start_keys(self, shard: int, before: bytes, after: bytes) -> bool:
        """See ``StartKeys.swap_start_keys``."""
        key = self._keys.locate_start_keys(shard)
        found = await self._client.get(key)
        if (b"" if found is None else found.value) != before:
            return False
        unchanged = wire.compare_absent(key) if found is None else wire.compare_mod(key, found.mod)
        return (await self._client.transact((unchanged,), (wire.put(key, after),))).succeeded

    # -- ClaimLog

    async def append(self, grant: Grant, number: int, record: bytes) -> Appended:
        """See ``ClaimLog.append``."""
        handle = await self._find_term_handle(grant)
        return Fenced() if handle is None else await self._claims.append(handle, number, record)

    async def read(self, number: int) -> bytes | None:
        """See ``ClaimLog.read``."""
        return await self._claims.read(number)

    async def span(self) -> Span:
        """See ``ClaimLog.span``. The result is never stale."""
        return await self._claims.read_span()

    async def trim(self, grant: Grant, first: int) -> None:
        """See ``ClaimLog.trim``."""
        handle = await self._find_term_handle(grant)
        if handle is not None:
            await self._claims.trim(handle, first)

    async def put_entry(self, entry: bytes) -> None:
        """See ``ClaimLog.put_entry``."""
        await self._entries.put(entry)

    async def entries(self) -> Sequence[bytes]:
        """See ``ClaimLog.entries``."""
        return await self._entries.read_all()

    @property
    def lease_id(self) -> int | None:
        """The id of the etcd lease of this process's latest term."""
        return self._lease or None

    # -- reads

    async def _read_snapshot(self) -> Snapshot:
        return Snapshot.of(await self._client.transact((), self._keys.snapshot_reads))

    def _interpret(self, snapshot: Snapshot) -> Seen | Vacant:
        observed = snapshot.to_observation(self._ttl)
        last = observed.record.fence if isinstance(observed, Seen) else 0
        self._highest_fence = max(self._highest_fence, snapshot.to_vacancy().fence or 0, last)
        if snapshot.leader is not None and snapshot.leader.lease == self._expired_lease != 0:
            # etcd reported this lease as expired, and will delete its keys shortly.
            return snapshot.to_vacancy()
        return observed

    def _is_left_over(self, snapshot: Snapshot, observed: Seen) -> bool:
        """Return True if the term key is this process's own, left over after its leader key was deleted."""
        term = snapshot.term
        is_own = term is not None and term.lease == self._lease != 0
        return snapshot.leader is None and is_own and observed.record.nonce in self._nonces

    async def _find_handle(self, grant: Grant) -> TermHandle | Observation:
        """Return the grant's handle, reading it from etcd if needed. If the grant is stale, return the observation."""
        if isinstance(grant.data, TermHandle):
            return grant.data
        snapshot = await self._read_snapshot()
        observed, handle = self._interpret(snapshot), snapshot.handle
        return handle if isinstance(observed, Seen) and grant.owns(observed.record) and handle is not None else observed

    async def _find_term_handle(self, grant: Grant) -> TermHandle | None:
        """Return the handle of the grant's term, or None if it has ended. A renewal may have changed the nonce."""
        if isinstance(grant.data, TermHandle):
            return grant.data
        snapshot = await self._read_snapshot()
        observed = self._interpret(snapshot)
        term = (observed.record.holder.token, observed.record.fence) if isinstance(observed, Seen) else None
        return snapshot.handle if term == (grant.holder.token, grant.fence) else None

    # -- writes

    async def _create(self, snapshot: Snapshot, grant: Grant, lease: int) -> wire.Answer:
        keys = self._keys
        self._lease, self._nonces = lease, (grant.nonce,)
        return await self._client.transact(
            snapshot.compare_unchanged(keys),
            (
                wire.put(keys.leader, encode(grant.holder.name), lease),
                wire.put(keys.term, encode_term(grant), lease),
                wire.put(keys.fence, encode_fence(grant)),
            ),
            keys.snapshot_reads,
        )

    async def _rewrite(self, grant: Grant, wanted: Grant, handle: TermHandle) -> TermHandle | Seen | Vacant:
        """Rewrite the term's keys if this process wrote last. Return the new handle, or else the observation."""
        keys = self._keys
        observed: Seen | Vacant
        for _ in range(MAX_TRIES):
            answer = await self._client.transact(
                handle.compare_last_write(keys),
                (
                    wire.put(keys.leader, encode(wanted.holder.name), handle.lease),
                    wire.put(keys.term, encode_term(wanted), handle.lease),
                    wire.put(keys.fence, encode_fence(wanted)),
                ),
                keys.snapshot_reads,
            )
            if answer.succeeded:
                return TermHandle(handle.lease, handle.create, answer.revision)
            snapshot = Snapshot.of(answer)
            observed, latest = self._interpret(snapshot), snapshot.handle
            if _is_leader_key_deleted(handle, snapshot):
                # Other nodes respect the term until its lease expires, but the holder ends it now.
                return snapshot.to_vacancy()
            if not isinstance(observed, Seen) or latest is None:
                return observed
            if wanted.owns(observed.record):
                # An earlier try succeeded, but its answer was lost.
                return latest
            if not grant.owns(observed.record):
                return observed
            handle = latest
        return observed

    async def _delete_term(self, grant: Grant, handle: TermHandle, returned: Sequence[str]) -> bool:
        keys = self._keys
        for _ in range(MAX_TRIES):
            answer = await self._client.transact(
                handle.compare_last_write(keys),
                (
                    wire.put(keys.fence, encode_release(grant.fence, returned)),
                    wire.delete(keys.leader),
                    wire.delete(keys.term),
                ),
                keys.snapshot_reads,
            )
            if answer.succeeded:
                return True
            snapshot = Snapshot.of(answer)
            if _is_leader_key_deleted(handle, snapshot):
                return True
            observed, latest = self._interpret(snapshot), snapshot.handle
            if not isinstance(observed, Seen) or latest is None or not grant.owns(observed.record):
                return False
            handle = latest
        return False

    def _remember(self, lease: int, nonce: str) -> None:
        if lease != self._lease:
            self._lease, self._nonces = lease, ()
        self._nonces = (*self._nonces, nonce)[-NONCES_KEPT:]

    # -- waiting

    def _may_watch(self) -> bool:
        return self._watch > 0 and self._host.clock.now().boot >= self._no_watch_before

    async def _wait_for_deletion(self, snapshot: Snapshot) -> None:
        """Wait until the holder's key is deleted. If the watch fails, return and use polling for one ttl."""
        found = snapshot.leader or snapshot.term
        assert found is not None, "only an existing key is watched"
        begin = str(snapshot.revision + 1)
        request: dict[str, Json] = {"key": wire.b64(found.key), "start_revision": begin, "filters": ["NOPUT"]}
        try:
            async with self._client.gateway.watch(request) as messages:
                async for message in messages:
                    if message.get("events"):
                        return
                    if message.get("canceled"):
                        raise StoreUnavailable(str(message.get("cancel_reason") or "etcd ended the watch"))
            raise StoreUnavailable("the watch ended")
        except StoreUnavailable as error:
            self._no_watch_before = self._host.clock.now().boot + self._ttl
            self._host.log.debug("cluster: no watch for %g s, polling: %s", self._ttl, error)

    async def _remove_unleased_key(self, snapshot: Snapshot) -> bool:
        """Delete an election key that has had no lease for one ttl, as it would never expire.

        Return True if deleted.
        """
        found = snapshot.leader or snapshot.term
        if found is None or found.lease != 0:
            self._unleased_since = None
            return False
        boot = self._host.clock.now().boot
        if self._unleased_since is None or self._unleased_since[0] != found.mod:
            self._unleased_since = (found.mod, boot)
            self._host.log.warning(
                "cluster: the etcd key of the election was written without a lease (by hand?); removing it in %g s",
                self._ttl,
            )
        if boot < self._unleased_since[1] + self._ttl:
            return False
        compare = (wire.compare_lease(found.key, 0), wire.compare_mod(found.key, found.mod))
        return (await self._client.transact(compare, (wire.delete(found.key),))).succeeded


def _is_leader_key_deleted(handle: TermHandle, snapshot: Snapshot) -> bool:
    """Return True if the leader key was deleted while the term key is still attached to the handle's lease."""
    return snapshot.leader is None and snapshot.term is not None and snapshot.term.lease == handle.lease


def _has_same_holder(previous: Observation | None, current: Observation) -> bool:
    if not isinstance(previous, Seen) or not isinstance(current, Seen):
        return False
    return previous.record.holder == current.record.holder and previous.record.fence == current.record.fence
