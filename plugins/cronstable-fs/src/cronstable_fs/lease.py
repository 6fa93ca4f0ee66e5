"""A lease store on one small file and its lock. See the plugin's DESIGN.md."""

import sys
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from cronstable.api import (
    Appended,
    Fenced,
    Grant,
    Held,
    Holder,
    LeaseRecord,
    Observation,
    Seconds,
    Seen,
    Span,
    StoreUnavailable,
    Unreadable,
    Vacant,
)
from cronstable_fs import disk, record
from cronstable_fs.access import Access
from cronstable_fs.claims import ClaimFiles
from cronstable_fs.layout import Layout, LockedPaths
from cronstable_fs.locked_file import Attempt, LockLostError, Section
from cronstable_fs.process_locks import ProcessLocks
from cronstable_fs.reboot import RebootMarkFiles
from cronstable_fs.start_keys import StartKeyFiles
lazy from cronstable.api import Host

LANE: Final = "cronstable-fs"
"""The election's own thread lane, so that it never queues behind slow reads."""


class FilesystemLeaseStore:
    """``LeaseStore``, ``RebootMarks`` and ``ClaimLog`` in a directory. Use one instance per process and lease.

    ``ttl`` applies to lease files that store none. ``op_timeout`` limits each call, including the wait for the lock,
    unless ``access`` is given. ``use_process_locks`` lets nodes on one machine detect a dead holder at once. Between
    calls, only the highest fence is remembered of the file. ``Access`` explains ``expects_share``.
    """

    def __init__(
        self,
        host: Host,
        layout: Layout,
        election: str,
        *,
        ttl: Seconds,
        op_timeout: Seconds,
        platform: str = sys.platform,
        access: Access | None = None,
        use_process_locks: bool = False,
        expects_share: bool = False,
    ) -> None:
        self._host = host
        self._layout = layout
        self._place = LockedPaths(layout.leases, layout.lease, layout.lock, layout.tmp, record.MAX_BYTES)
        self._election = election
        self._ttl = ttl
        directories = (layout.leases, layout.tmp, layout.reboot, layout.claims, layout.entries)
        self._access = access or Access(
            host,
            layout.root,
            directories,
            op_timeout=op_timeout,
            lane=LANE,
            platform=platform,
            expects_share=expects_share,
        )
        self._reboot_marks = RebootMarkFiles(self._access.fs, layout)
        self._claims = ClaimFiles(self._access.fs, layout, partial(host.log.warning, "cluster: %s"))
        self._start_keys = StartKeyFiles(host, layout, platform)
        self._platform = platform
        self._process_locks = (
            ProcessLocks(host.fs, layout.life, host.ids.token) if use_process_locks and platform == "linux" else None
        )
        self._entry_name = host.ids.token(6)
        self._prune_due = False
        self._lost_term: tuple[str, int] | None = None
        self._highest_fence = 0

    # -- LeaseStore

    async def acquire(self, me: Holder, ttl: Seconds, *, nonce: str, over: Seen | None = None) -> Observation:
        """See ``LeaseStore.acquire``.

        The fence is max(highest known + 1, Unix seconds), so it still grows if the lease file is lost.
        """
        await self._ensure_process_lock()

        def body(section: Section) -> Observation:
            before = section.read()
            stored = self._decode(before)
            if isinstance(stored, Seen):
                if stored.record.holder.token == me.token and stored.record.nonce == nonce:
                    return Held(_make_grant(stored.record))
                if over is None or stored.record.mark != over.record.mark:
                    return stored
            elif isinstance(stored, Unreadable) or over is not None:
                return stored
            wall = self._host.clock.now().wall
            grant = Grant(me, max(self._highest_fence + 1, int(wall)), nonce, ttl, wall + ttl)
            answer = self._put(section, before, grant, durable=True)
            self._close_replaced_locks(answer, section)
            return answer

        return await self._run_with_reserve("acquire", body)

    async def renew(self, grant: Grant, *, nonce: str) -> Observation:
        """See ``LeaseStore.renew``. Also refuses a lease that was released, or written while its lock was lost."""

        def body(section: Section) -> Observation:
            before = section.read()
            stored = self._decode(before)
            if not isinstance(stored, Seen):
                return stored
            found = stored.record
            if self._is_lost(grant):
                # This node's write may have overwritten a newer term. Report the lease as another node's, so that its
                # ttl must pass before the next term.
                return Seen(replace(found, nonce=f"lost {found.nonce}"))
            already_written = (
                found.nonce == nonce and found.holder.token == grant.holder.token and found.fence == grant.fence
            )
            if not already_written and not grant.owns(found):
                return stored
            if already_written:
                return Held(replace(grant, nonce=nonce, tried=(), expires_at=found.expires_at))
            expires_at = self._host.clock.now().wall + grant.ttl
            wanted = replace(grant, nonce=nonce, tried=(), expires_at=expires_at)
            return self._put(section, before, wanted, durable=False)

        return await self._run_with_reserve("renew", body)

    async def observe(self) -> Observation:
        """Read the lease without waiting for a change. Release it first if the holder's process has provably ended."""

        def poll(attempt: Attempt) -> tuple[Observation, LeaseRecord | None]:
            data = self._read()
            if data is None:
                self._require_directories()
            found = self._decode(data)
            if data is None or not isinstance(found, Seen) or not self._is_dead(data, found.record):
                return found, None
            dead = found.record if self._release_dead(attempt, data, found.record) else None
            return self._decode(self._read()), dead

        answer, dead = await self._access.run_attempt("read", self._layout.lease, poll)
        if dead is not None:
            self._host.log.info("cluster: leader %s died; its lease is free for the next one", dead.holder.name)
        return answer

    async def release(self, grant: Grant, returned: Sequence[str]) -> None:
        """Mark the lease as expired. The file is kept because it stores the fence."""
        mark = self._host.ids.token()

        def body(section: Section) -> None:
            before = section.read()
            stored = self._decode(before)
            if isinstance(stored, Seen) and grant.owns(stored.record) and not self._is_lost(grant):
                section.write(before, record.encode_released(self._election, grant, mark, returned), durable=False)

        await self._run_with_reserve("release", body)

    # -- process locks

    async def _ensure_process_lock(self) -> None:
        """Create this process's lock before it acquires the lease. Without one, a takeover waits for the ttl."""
        if (process_locks := self._process_locks) is None:
            return
        try:
            await self._run_unlocked(
                "create the process lock", lambda: process_locks.ensure(record.decode_process_lock(self._read()))
            )
        except StoreUnavailable as error:
            self._host.log.debug("cluster: no process lock, so a takeover will wait for the ttl: %s", error)

    def _close_replaced_locks(self, answer: Observation, section: Section) -> None:
        """Close this process's replaced locks once the lease refers to the current one."""
        if self._process_locks is None or not isinstance(answer, Held):
            return
        try:
            self._process_locks.close_replaced(record.decode_process_lock(section.read()))
        except OSError as error:
            self._log_unproven(error)

    async def retire(self) -> None:
        """Remove the process lock after the last use of this store. Raises ``StoreUnavailable``.

        If the lease still refers to it, or the lease's mutex is busy, it is kept until the process ends.
        """
        process_locks = self._process_locks
        if process_locks is None or not process_locks.has_own:
            return

        def end(attempt: Attempt) -> None:
            self._make_section(attempt).run(
                lambda section: process_locks.retire(record.decode_process_lock(section.read()))
            )

        await self._access.run_attempt("remove the process lock", self._layout.lease, end)

    def _is_dead(self, data: bytes, found: LeaseRecord) -> bool:
        """Return True only if the process that holds the lease ``data`` has provably ended.

        A fence below the highest seen proves nothing: an old lease file was restored, and a later holder may be alive.
        """
        process_lock = record.decode_process_lock(data)
        if self._process_locks is None or process_lock is None or found.fence < self._highest_fence:
            return False
        try:
            return self._process_locks.has_ended(process_lock)
        except OSError as error:
            self._log_unproven(error)
            return False

    def _release_dead(self, attempt: Attempt, data: bytes, found: LeaseRecord) -> bool:
        """Release a dead holder's lease if the file still contains ``data``. Return True on success.

        A busy lock is not retried: another node is releasing the lease, or the next poll will.
        """
        released = record.encode_released(self._election, _make_grant(found), self._host.ids.token(), ())

        def body(section: Section) -> bool:
            return section.read() == data and section.write(data, released, durable=False) == released

        try:
            if self._make_section(attempt).run(body) is not True:
                return False
        except (OSError, LockLostError) as error:
            self._log_unproven(error)
            return False
        process_lock = record.decode_process_lock(data)
        if self._process_locks is not None and process_lock is not None:
            try:
                self._process_locks.remove_dead(process_lock)
            except OSError as error:
                self._log_unproven(error)
        return True

    def _log_unproven(self, error: Exception) -> None:
        self._host.log.debug("cluster: the lease of a holder that may be dead is left alone for now: %r", error)

    def _make_section(self, attempt: Attempt) -> Section:
        return Section(self._access.fs, self._place, attempt, self._host.ids.token(), self._platform)

    # -- RebootMarks

    async def reboot_marks(self, job_set_id: str) -> frozenset[str]:
        """See ``RebootMarks.reboot_marks``."""
        names = await self._run_unlocked("read reboot marks", lambda: self._reboot_marks.list_jobs(job_set_id))
        if self._prune_due:
            await self._prune(job_set_id)
        return names

    async def mark_reboot(self, grant: Grant, job_set_id: str, job: str, *, nonce: str) -> bool:
        """See ``RebootMarks.mark_reboot``. Also False when the term of ``grant`` is over."""

        def body(section: Section) -> bool:
            if not self._is_held(section, grant):
                return False
            return self._reboot_marks.create(section, grant, job_set_id, job, nonce)

        created = await self._run_locked("mark reboot", body)
        self._prune_due = self._prune_due or created
        return created

    async def _prune(self, job_set_id: str) -> None:
        """Remove old reboot marks. This is not done in ``mark_reboot``, where a timeout would lose the job's run."""
        self._prune_due = False
        try:
            await self._run_unlocked("prune reboot marks", lambda: self._reboot_marks.prune(job_set_id))
        except StoreUnavailable as error:
            self._host.log.debug("cluster: old reboot marks stay for now: %s", error)

    # -- StartKeys

    start_keys_limit = 32 * 1024

    async def read_start_keys(self, shard: int) -> bytes:
        """See ``StartKeys.read_start_keys``."""
        return await self._start_keys.read(shard)

    async def swap_start_keys(self, shard: int, before: bytes, after: bytes) -> bool:
        """See ``StartKeys.swap_start_keys``."""
        return await self._start_keys.swap(shard, before, after)

    # -- ClaimLog

    async def append(self, grant: Grant, number: int, record: bytes) -> Appended:
        """See ``ClaimLog.append``.

        A record created while the lease changed hands is kept. The new holder reads it before it starts any run.
        """

        def body(section: Section) -> Appended:
            if not self._is_held(section, grant):
                return Fenced()
            answer = self._claims.create(section, number, record)
            return answer if self._is_held(section, grant) else Fenced()

        return await self._run_locked("append to the claim log", body)

    async def read(self, number: int) -> bytes | None:
        """See ``ClaimLog.read``."""
        return await self._run_unlocked("read the claim log", lambda: self._claims.read(number))

    async def span(self) -> Span:
        """See ``ClaimLog.span``."""
        name = f"{self._host.ids.token()}.tmp"
        return await self._run_unlocked("list the claim log", lambda: self._claims.read_span(name))

    async def trim(self, grant: Grant, first: int) -> None:
        """See ``ClaimLog.trim``."""

        def body(section: Section) -> bool:
            holds = self._is_held(section, grant)
            if holds:
                self._claims.raise_low(section, first)
            return holds

        if await self._run_with_reserve("trim the claim log", body):
            await self._run_unlocked("trim the claim log", self._claims.remove_below_low)

    async def put_entry(self, entry: bytes) -> None:
        """See ``ClaimLog.put_entry``."""
        temporary = self._layout.locate_temporary(self._host.ids.token())
        await self._run_unlocked(
            "write the handover note", lambda: self._claims.put_entry(self._entry_name, temporary, entry)
        )

    async def entries(self) -> Sequence[bytes]:
        """See ``ClaimLog.entries``."""
        return await self._run_unlocked("read the handover notes", self._claims.read_entries)

    # -- under the lock

    def _is_held(self, section: Section, grant: Grant) -> bool:
        """Return True if the lease has the holder and fence of ``grant``. A renewal may have changed the nonce."""
        stored = self._decode(section.read())
        if not isinstance(stored, Seen) or self._is_lost(grant):
            return False
        found = stored.record
        return found.holder.token == grant.holder.token and found.fence == grant.fence

    def _read(self) -> bytes | None:
        return disk.read_file(self._access.fs, self._layout.lease, record.MAX_BYTES)

    def _decode(self, data: bytes | None) -> Seen | Vacant | Unreadable:
        found = record.decode(data, self._election, self._ttl)
        if isinstance(found, Seen):
            self._highest_fence = max(self._highest_fence, found.record.fence)
        elif isinstance(found, Vacant):
            self._highest_fence = max(self._highest_fence, found.fence or 0)
        return found

    def _put(self, section: Section, before: bytes | None, wanted: Grant, *, durable: bool) -> Observation:
        data = record.encode(
            self._election, wanted, self._process_locks.verify_own() if self._process_locks is not None else None
        )
        try:
            # Count the fence before the write: a rename can succeed although its answer is lost.
            self._highest_fence = max(self._highest_fence, wanted.fence)
            found = section.write(before, data, durable=durable)
        except LockLostError as loss:
            if loss.written:
                self._lost_term = (wanted.holder.token, wanted.fence)
            raise
        return Held(wanted) if found == data else self._decode(found)

    def _is_lost(self, grant: Grant) -> bool:
        return self._lost_term == (grant.holder.token, grant.fence)

    def _require_directories(self) -> None:
        """Raise if the root is missing, so that an unmounted share does not look like a vacant lease."""
        try:
            self._access.fs.listdir(self._layout.leases)
        except FileNotFoundError:
            self._access.restore_directories()

    async def _run_locked[R](self, operation: str, body: Callable[[Section], R]) -> R:
        return await self._access.run_locked(operation, self._place, body)

    async def _run_with_reserve[R](self, operation: str, body: Callable[[Section], R]) -> R:
        """Run ``body`` under the lock. If the disk is full, free the claim log's reserve and run it again."""

        def retry(section: Section) -> R:
            try:
                return body(section)
            except OSError as error:
                if error.errno not in disk.NO_SPACE or section.written or not self._claims.free_reserve():
                    raise
            return body(section)

        return await self._run_locked(operation, retry)

    async def _run_unlocked[R](self, operation: str, call: Callable[[], R]) -> R:
        return await self._access.run_unlocked(operation, self._layout.lease, call)


def _make_grant(found: LeaseRecord) -> Grant:
    return Grant(found.holder, found.fence, found.nonce, found.ttl, found.expires_at)
