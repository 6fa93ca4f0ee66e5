"""Gives the host access to a store's claim log, tied to the current term and with a timeout on each call."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

import anyio

from cronstable.model.clock import Seconds
from cronstable.model.lease import Appended, Fenced, Full, Grant, HeldTerm, Span, StoreUnavailable, Unknown
from cronstable.plugin.bugs import describe_bug
from cronstable.plugin.contract.lease_store import ClaimLog, StartKeys
lazy from cronstable.plugin.contract.host import Host

LOG_INTERVAL: Seconds = 60.0
"""Seconds between warnings that the claim log is unreachable while the lease still works."""


class LeaseHolder(Protocol):
    """The part of ``LeaseBackend`` that the claim log needs."""

    @property
    def grant(self) -> Grant | None: ...
    @property
    def term(self) -> HeldTerm | None: ...
    @property
    def leads(self) -> bool: ...
    @property
    def store_free(self) -> anyio.Lock: ...
    async def stand_down(self, seconds: Seconds) -> None: ...


class FencedClaimLog:
    """Implements the ``Claims`` protocol, which documents the methods, over a lease store.

    Appends and trims take the lease's lock. ``op_timeout`` limits each call in seconds, not counting the wait for it.
    """

    def __init__(
        self,
        log: ClaimLog,
        holder: LeaseHolder,
        host: Host,
        *,
        op_timeout: Seconds,
        ttl: Seconds,
        worst_handover: Seconds,
    ) -> None:
        self._claim_log = log
        self.start_keys: StartKeys | None = log if isinstance(log, StartKeys) else None
        self._holder = holder
        self._host = host
        self._op_timeout = op_timeout
        self.ttl = ttl
        self.worst_handover = worst_handover
        self._logged_bugs: set[str] = set()
        self._failing_since: dict[str, float] = {}
        self._warned_at = -LOG_INTERVAL
        self.returned: tuple[str, ...] = ()
        self._errors: dict[str, tuple[float, str]] = {}

    @property
    def error(self) -> str | None:
        """The error of a call that failed within the last ttl and has not succeeded since, or None."""
        for until, text in self._errors.values():
            if self._host.clock.now().boot < until:
                return text
        return None

    @property
    def term(self) -> HeldTerm | None:
        return self._holder.term

    async def append(self, number: int, record: bytes) -> Appended:
        async with self._holder.store_free:
            grant = self._holder.grant
            if grant is None:
                return Fenced()
            answer = await self._call("an append", lambda: self._claim_log.append(grant, number, record))
            if answer is not None and isinstance(answer[0], Full):
                self._record_error("an append", answer[0].detail or "it has no room")
            return Unknown() if answer is None else answer[0]

    async def read(self, number: int) -> tuple[bytes | None] | None:
        return await self._call("a read", lambda: self._claim_log.read(number))

    async def span(self) -> Span | None:
        answer = await self._call("a listing", self._claim_log.span)
        return None if answer is None else answer[0]

    async def trim(self, first: int) -> None:
        async with self._holder.store_free:
            grant = self._holder.grant
            if grant is not None:
                await self._call("a trim", lambda: self._claim_log.trim(grant, first))

    async def put_entry(self, entry: bytes) -> None:
        await self._call("a write of the handover note", lambda: self._claim_log.put_entry(entry))

    async def entries(self) -> Sequence[bytes] | None:
        answer = await self._call("a read of the handover notes", self._claim_log.entries)
        return None if answer is None else answer[0]

    def give_back(self, run_ids: Sequence[str]) -> None:
        self.returned = tuple(run_ids)

    async def stand_down(self, seconds: Seconds) -> None:
        await self._holder.stand_down(seconds)

    async def _call[T](self, action: str, call: Callable[[], Awaitable[T]]) -> tuple[T] | None:
        """Return the result of ``call`` in a tuple, or None if it fails or times out. ``action`` names it in logs."""
        reason = f"no answer within {self._op_timeout:g} s"
        with anyio.move_on_after(self._op_timeout):
            try:
                answer = (await call(),)
            except StoreUnavailable as error:
                reason = str(error)
            except Exception as error:
                # A bug in the store may lose a claim but must not stop the daemon.
                reason = describe_bug(error).summary[:200]
                if reason not in self._logged_bugs and len(self._logged_bugs) < 20:
                    self._logged_bugs.add(reason)
                    self._host.log.error("cluster: a bug in the claim log of the store", exc_info=error)
            else:
                self._failing_since.pop(action, None)
                self._errors.pop(action, None)
                return answer
        self._record_error(action, reason)
        self._log_failure(action, reason)
        return None

    def _record_error(self, action: str, reason: str) -> None:
        self._errors[action] = (self._host.clock.now().boot + self.ttl, f"claim log: {reason}")

    def _log_failure(self, action: str, reason: str) -> None:
        """Warn if a call keeps failing while this node leads. The election itself reports only lease failures."""
        self._host.log.debug("cluster: the claim log did not answer (%s): %s", action, reason)
        if not self._holder.leads:
            self._failing_since.clear()
            return
        boot = self._host.clock.now().boot
        since = self._failing_since.setdefault(action, boot)
        if boot >= since + self.ttl and boot >= self._warned_at + LOG_INTERVAL:
            self._warned_at = boot
            self._host.log.warning(
                "cluster: this node leads, but its claim log has not answered (%s) for %.0f s: %s",
                action,
                boot - since,
                reason,
            )
