"""The lease driver: sends the state machine's requests to the store one at a time, and publishes the result."""

import itertools
import logging
import math
from collections.abc import Awaitable, Callable, Sequence
from typing import assert_never

import anyio
from msgspec import structs

from cronstable.election.claim_log_access import FencedClaimLog
from cronstable.election.own_writes import OwnWrites
from cronstable.election.quorum_loss import describe_store_failure
from cronstable.election.reboot_marks import ClusterRebootMarks, MemoryRebootMarks
from cronstable.election.rules import lease
from cronstable.election.rules.lease_state import (
    Acquire,
    Answered,
    Command,
    DriverIdle,
    Event,
    Finished,
    Gained,
    LeasePhase,
    LeaseState,
    LeaseTiming,
    Loss,
    Lost,
    Note,
    NoteLevel,
    Observe,
    Quorum,
    Release,
    Renew,
    Request,
    RequestFailed,
    Resign,
    SetDrained,
    Stop,
    Tick,
    WaitUntil,
    WatchCancelled,
)
from cronstable.election.rules.returned_claims import ReturnedClaims
from cronstable.election.rules.rollback import WARNING, RollbackWatch, make_nonce
from cronstable.election.rules.store_health import StoreHealth
from cronstable.election.seen_writes import HasSeenWrites
from cronstable.model.clock import Instant, Seconds
from cronstable.model.cluster_view import ClusterView, LeaseView
from cronstable.model.lease import Grant, HeldTerm, Holder, Observation, Seen, StoreUnavailable, Vacant
from cronstable.plugin.bugs import describe_bug
from cronstable.plugin.contract.election import ElectionContext, LeaseField
from cronstable.plugin.contract.lease_store import ClaimLog, Claims, LeaseStore, RebootMarks, SupportsClose
from cronstable.plugin.contract.system import Started
from cronstable.plugin.descriptors import Capability
from cronstable.system.connection import redact_urls
lazy from cronstable.plugin.contract.host import Host

SHORTEST_WAIT: Seconds = 0.001
"""Minimum seconds to sleep, which prevents a busy loop."""
HURRIED_RELEASE_TIMEOUT: Seconds = 1.0
"""Seconds left for the release after ``hurry`` is called."""
CLOSE_TIMEOUT: Seconds = 1.0
LOG_INTERVAL: Seconds = 60.0
"""Seconds between repeated log messages of the same kind."""


class LeaseBackend:
    """An ``Election`` over any ``LeaseStore``.

    It also implements ``Observable``, ``RebootLedger``, ``SupportsDrain``, ``SupportsFastStop`` and ``HasClaimLog``.
    Call ``run`` only once. It ends by releasing the lease and closing the store.

    - ``timing``: intervals and deadlines, usually ``LeaseTiming.for_ttl(ttl, context.connect_timeout)``.
    - ``capabilities``: those in the backend's descriptor. With EXPIRES_ITSELF no record is taken over for its age.
    - ``lease_fields``: extra entries for the ``lease`` block of GET /cluster. A callable must not do I/O or raise.
    - ``identity``: the display name written to the store. The default is the node name.
    - ``describe``: takes the identity with its token and returns the end of ``cluster: X election ready ...``.
    """

    def __init_subclass__(cls, **options: object) -> None:
        """Let a plugin's mixin keep ``is_leader`` and ``is_quorate``, even if it follows this class in the bases."""
        super().__init_subclass__(**options)
        for name in ("is_leader", "is_quorate"):
            owners = [base for base in cls.__mro__ if name in vars(base)]
            if owners[0] is LeaseBackend and len(owners) > 1:
                setattr(cls, name, vars(owners[1])[name])

    def __init__(
        self,
        store: LeaseStore,
        context: ElectionContext,
        host: Host,
        *,
        timing: LeaseTiming,
        capabilities: frozenset[Capability] = frozenset(),
        lease_fields: Sequence[LeaseField] | Callable[[], Sequence[LeaseField]] = (),
        identity: str | None = None,
        describe: Callable[[str], str] | None = None,
    ) -> None:
        self._store = store
        self._driver_errors: tuple[type[Exception], ...] = ()
        self._context = context
        self._host = host
        self._timing = timing
        self._lease_fields = lease_fields
        self._describe = describe
        self._state = LeaseState(
            Holder(identity or context.node_name, host.ids.token(6)),
            timing,
            expires_itself=Capability.EXPIRES_ITSELF in capabilities,
        )
        self._log = ElectionLog(host, context.backend)
        self.__view: tuple[object, ClusterView] | None = None  # name-mangled, so no subclass can clash with it
        self.__others_led_until: float | None = None  # a boot time; infinite until this node takes over
        self._change: anyio.Event | None = None
        self._rescheduled = anyio.Event()
        self._sleep = anyio.CancelScope()
        self._store_free = anyio.Lock()
        self._hurried = anyio.Event()
        self._has_reboot_jobs = False
        self._reboot_marks: ClusterRebootMarks | MemoryRebootMarks = (
            ClusterRebootMarks(store, context.job_set_id, host, timing.op_timeout)
            if isinstance(store, RebootMarks)
            else MemoryRebootMarks(context.job_set_id)
        )
        self._claims = (
            FencedClaimLog(
                store,
                self,
                host,
                op_timeout=timing.op_timeout,
                ttl=timing.ttl,
                worst_handover=2 * timing.ttl + timing.renew_every + lease.CHALLENGER_MARGIN,
            )
            if isinstance(store, ClaimLog) and Capability.OCCURRENCE_CLAIMS in capabilities
            else None
        )
        self._returned_claims = ReturnedClaims()
        self._health = StoreHealth()
        self._rollback_watch = RollbackWatch()
        self._nonce_counts = itertools.count(1)
        self.__own_writes = OwnWrites(context, host)
        self.__seen_writes = host.seen_writes if isinstance(host, HasSeenWrites) else None
        self.__has_recalled = False
        self.__keeps_nonce = Capability.KEEPS_NONCE in capabilities or Capability.EXPIRES_ITSELF not in capabilities

    # -- queries ------------------------------------------------------------------------------------------------------

    def view(self) -> ClusterView:
        # Deadlines are compared with the clock on every call.
        state = self._state
        boot = self._host.clock.now().boot
        fields = tuple(self._lease_fields() if callable(self._lease_fields) else self._lease_fields)
        job_set_id = self._context.job_set_id()
        warning = self._rollback_watch.get_warning(boot)
        error = self._health.error or (self._claims.error if self._claims is not None else None)
        quorate = lease.is_quorate(state, boot)
        leader = lease.get_leader_name(state, boot)
        is_leader = lease.is_leader(state, boot)
        available = lease.is_available(state, boot)
        restore_warning = self.__explain_unnoticed_restore()
        # Cache the view. Each run reads it several times, and building it is slower than comparing its sources.
        sources = (state, fields, job_set_id, warning, restore_warning, error, quorate, leader, is_leader, available)
        if self.__view is not None and self.__view[0] == sources:
            return self.__view[1]
        holder = state.holder.name if state.holder is not None else None
        view = ClusterView(
            backend=self._context.backend,
            node_name=self._context.node_name,
            job_set_id=job_set_id,
            quorate=quorate,
            leader=leader,
            is_leader=is_leader,
            available=available,
            deadline=state.deadline,
            since=self.__others_led_until if is_leader and self._claims is None else None,
            store_error=error,
            store_warning=warning,
            restore_warning=restore_warning,
            lease=LeaseView(
                identity=state.me.name,
                holder=holder,
                expiry=state.expiry,
                fence=state.fence,
                fields=fields,
            ),
        )
        self.__view = (sources, view)
        return view

    def __explain_unnoticed_restore(self) -> str | None:
        backend = self._context.backend
        if self._claims is None:
            return f"the backend {backend} has no claim log; disable such jobs before you restore the state"
        if not self.__keeps_nonce:
            return f"the backend {backend} forgets an expired lease; start the nodes before a restored store"
        return None if self.__seen_writes is None else self.__seen_writes.file.problem

    # The host never calls the next two methods, because a plugin's subclass may use their names for something else.

    def is_leader(self) -> bool:
        """Return whether this process holds the lease and its local deadline has not passed. It does no I/O."""
        return lease.is_leader(self._state, self._host.clock.now().boot)

    def is_quorate(self) -> bool:
        """Return whether the store has answered recently enough to trust the view. It does no I/O."""
        return lease.is_quorate(self._state, self._host.clock.now().boot)

    async def wait_change(self) -> None:
        # Return after the next change of leadership, quorum, the known leader or the @reboot marks.
        if self._change is None:
            self._change = anyio.Event()
        await self._change.wait()

    def reboot_ran(self, job: str) -> bool | None:
        # Return whether a deferred @reboot job has run under the current job-set id, or None if not known yet.
        self._has_reboot_jobs = True
        return self._reboot_marks.has_run(job)

    async def mark_reboot_ran(self, job: str) -> bool:
        # Record an @reboot run before it starts. Return False if the job must not run, as on a follower.
        if self._state.grant is None:
            return False  # Do not wait for the lock, which a request to an unreachable store may hold.
        async with self._store_free:
            state = self._state
            if state.grant is None or not lease.is_leader(state, self._host.clock.now().boot):
                return False
            return await self._reboot_marks.mark(state.grant, job)

    # -- claims -------------------------------------------------------------------------------------------------------

    @property
    def claims(self) -> Claims | None:
        return self._claims

    @property
    def grant(self) -> Grant | None:
        """The grant that this process holds, even past its deadline, or None."""
        return None if self._state.resigning else self._state.grant

    @property
    def term(self) -> HeldTerm | None:
        """See ``Claims.term``."""
        return self._returned_claims.make_term(self.grant, self._rollback_watch.forgot_until)

    @property
    def leads(self) -> bool:
        """The result of ``LeaseBackend.is_leader``, even if a subclass overrides that."""
        return lease.is_leader(self._state, self._host.clock.now().boot)

    @property
    def store_free(self) -> anyio.Lock:
        """The lock that makes lease requests, claim appends and @reboot marks use the store one at a time."""
        return self._store_free

    async def stand_down(self, seconds: Seconds) -> None:
        """Release the lease and do not acquire it again for ``seconds``."""
        async with self._store_free:
            self._step(Resign(seconds))
            self._sleep.cancel()

    def set_drained(self, is_drained: bool) -> None:
        self._step(SetDrained(is_drained))
        self._sleep.cancel()

    def hurry(self) -> None:
        # Limit the release on shutdown to one more second, for example after a second stop signal.
        self._hurried.set()

    # -- the task -----------------------------------------------------------------------------------------------------

    async def run(self, host: Host, *, task_status: Started) -> None:
        if self._state.phase is not LeasePhase.RUNNING:
            raise RuntimeError("a LeaseBackend runs once: build a new one")
        try:
            async with anyio.create_task_group() as tasks:
                dead_writes = await self.__own_writes.inherit()
                self._state = structs.replace(self._state, dead_writes=dead_writes)
                tasks.start_soon(self.__own_writes.run)
                if (seen := self.__seen_writes) is not None:
                    await seen.load(self._context)
                    tasks.start_soon(seen.file.run)
                tasks.start_soon(self._watch_deadlines)
                await self._run_first_round()
                task_status.started()
                while True:
                    await self._advance()
                    await self._read_marks()
        finally:
            with anyio.move_on_after(lease.RELEASE_WITHIN + HURRIED_RELEASE_TIMEOUT, shield=True):
                async with anyio.create_task_group() as shutdown:
                    shutdown.start_soon(self._cancel_when_hurried, shutdown.cancel_scope)
                    await self._release()
                    shutdown.cancel_scope.cancel()
            if self._state.in_flight is not None:
                self._step(RequestFailed("there was no time left"))
            await self.__own_writes.remove()
            await self._close_store()

    async def _close_store(self) -> None:
        if not isinstance(self._store, SupportsClose):
            return
        try:
            with anyio.fail_after(CLOSE_TIMEOUT, shield=True):
                await self._store.aclose()
        except Exception as error:  # noqa: BLE001 - a store's failure must not stop a reload or a shutdown
            if isinstance(error, (StoreUnavailable, OSError, *self._driver_errors)):
                reason = str(error) or type(error).__name__
            else:
                reason = str(describe_bug(error))
            self._host.log.warning("cluster: the %s store was not closed: %s", self._context.backend, reason)

    async def _run_first_round(self) -> None:
        """Read the lease and acquire it if it is free, so that the first view reflects the store."""
        await self._advance()
        if self._state.vacant is not None or lease.is_holder_proven_dead(self._state):
            await self._advance()
        await self._read_marks()
        identity = str(self._state.me)
        details = self._describe(identity) if self._describe else f"(identity={identity}, ttl={self._timing.ttl:g})"
        if lease.is_quorate(self._state, self._host.clock.now().boot):
            named = details.replace(identity, self._state.me.name)
            self._host.log.info("cluster: %s election ready %s", self._context.backend, named)
            self._host.log.debug("cluster: this process's identity is %s", identity)
        else:
            self._host.log.warning("cluster: %s election starts without contact %s", self._context.backend, details)

    async def _advance(self) -> bool:
        """Carry out the next request or wait. Return False once the state machine has finished."""
        ids = self._host.ids
        wait: WaitUntil | None = None
        # Take the lock first, so that waiting for it does not use up the request's deadline.
        async with self._store_free:
            nonce = make_nonce(ids.token(8), next(self._nonce_counts))
            for command in self._step(DriverIdle(nonce, ids.token(6), self._host.rng.random())):
                match command:
                    case WaitUntil():
                        wait = command
                    case Acquire() | Renew() | Observe() | Release():
                        if isinstance(command, Acquire | Renew):
                            self.__own_writes.record(lease.list_own_nonces(self._state, command))
                        event = await self._send_with_timeout(command)
                        self._returned_claims = self._returned_claims.record_outcome(command, event)
                        self._step(event)
                        self._watch_for_rollback(command, event)
                    case Finished():
                        return False
                    case Gained() | Lost() | Quorum() | Note():
                        pass
                    case _:
                        assert_never(command)
        if wait is not None:
            with anyio.CancelScope() as self._sleep:
                await self._host.clock.sleep(max(wait.until - self._host.clock.now().boot, SHORTEST_WAIT))
        return True

    def _watch_for_rollback(self, request: Request, event: Event) -> None:
        if isinstance(event, Answered):
            self.__recall(event.observation)
            before = self._rollback_watch
            boot = self._host.clock.now().boot
            watch = self._rollback_watch = before.apply(event.observation, boot, renewing=isinstance(request, Renew))
            if watch.found_at != before.found_at:
                self._log.log_note(Note("rollback", NoteLevel.WARNING, WARNING))
            if self.__seen_writes is not None:
                self.__seen_writes.record(watch)

    def __recall(self, observation: Observation | None) -> None:
        """Begin the watch at the store's first answer, which helps to choose the node's file."""
        if self.__seen_writes is None or self.__has_recalled:
            return
        if isinstance(observation, Seen | Vacant):
            fence = observation.record.fence if isinstance(observation, Seen) else observation.fence
            self._rollback_watch = RollbackWatch(self.__seen_writes.recall(fence), is_recalled=True)
            self.__has_recalled = True

    async def _send_with_timeout(self, request: Request) -> Event:
        cut = request.cut if isinstance(request, Observe) else None
        until = request.by if cut is None else min(cut, request.by)
        timeout = max(0.0, until - self._host.clock.now().boot)
        with anyio.move_on_after(timeout):
            try:
                return Answered(await self._send(request))
            except StoreUnavailable as error:
                return RequestFailed(redact_urls(str(error)) or "the store is unavailable")
            except Exception as error:  # noqa: BLE001 - a bug in the store must not stop the daemon
                summary = describe_bug(error).summary
                self._log.log_bug(error, summary[:200])
                return RequestFailed(redact_urls(summary))
        if cut is not None and cut < request.by:
            return WatchCancelled()
        return RequestFailed(f"no answer within {min(timeout, self._timing.op_timeout):.3g} s")

    def _send(self, request: Request) -> Awaitable[Observation | None]:
        store = self._store
        match request:
            case Acquire(me, ttl, nonce, over):
                return store.acquire(me, ttl, nonce=nonce, over=over)
            case Renew(grant, nonce):
                return store.renew(grant, nonce=nonce)
            case Observe():
                return store.observe()
            case Release(grant):
                return store.release(grant, self._claims.returned if self._claims is not None else ())
            case _:
                assert_never(request)

    async def _read_marks(self) -> None:
        state = self._state
        boot = self._host.clock.now().boot
        if not isinstance(self._reboot_marks, ClusterRebootMarks) or not self._reboot_marks.is_read_due(
            state.grant, boot
        ):
            return
        async with self._store_free:
            failure = await self._reboot_marks.read()
        if failure is None:
            self._notify()
        elif self._has_reboot_jobs:
            self._log.log_note(Note("marks", NoteLevel.WARNING, f"the @reboot marks could not be read: {failure}"))

    async def _watch_deadlines(self) -> None:
        """Announce expired leadership or quorum on time, even while a store request hangs."""
        while True:
            boot = self._host.clock.now().boot
            at = lease.find_next_expiry(self._state, boot)
            with anyio.move_on_after(None if at is None else max(at - boot, SHORTEST_WAIT)):
                await self._rescheduled.wait()
            self._step(Tick())

    async def _cancel_when_hurried(self, scope: anyio.CancelScope) -> None:
        await self._hurried.wait()
        await self._host.clock.sleep(HURRIED_RELEASE_TIMEOUT)
        scope.cancel()

    async def _release(self) -> None:
        self._step(Stop())
        while await self._advance():
            pass

    # -- the machine --------------------------------------------------------------------------------------------------

    def _step(self, event: Event) -> tuple[Command, ...]:
        now = self._host.clock.now()
        before = self._state
        self._state, commands = lease.step(before, event, now)
        self._health = self._health.apply(event, before, self._state)
        self.__note_holder(now.boot)
        for command in commands:
            self._log.log_command(command, self._health.error)
        answered = isinstance(event, Answered) and event.observation is not None
        if answered and not self._state.failures and self._health.error is None:
            self._log.log_recovery()
        if self._summarise(before, now) != self._summarise(self._state, now):
            self._log.log_leader(None if self._state.leading else lease.get_leader_name(self._state, now.boot))
            self._notify()
        if (before.deadline, before.quorum_until) != (self._state.deadline, self._state.quorum_until):
            self._rescheduled.set()
            self._rescheduled = anyio.Event()
        return commands

    def __note_holder(self, boot: float) -> None:
        """Keep the time at which this node last took over from another."""
        state = self._state
        if state.leading and self.__others_led_until == math.inf:
            self.__others_led_until = boot
        elif not state.leading and state.holder is not None and state.holder.name != state.me.name:
            self.__others_led_until = math.inf

    @staticmethod
    def _summarise(state: LeaseState, now: Instant) -> tuple[bool, bool, str | None]:
        return state.leading, state.quorate, lease.get_leader_name(state, now.boot)

    def _notify(self) -> None:
        event = self._change
        self._change = None
        if event is not None:
            event.set()


class ElectionLog:
    """Writes the election's log messages. A recurring problem is logged once a minute, with a count."""

    def __init__(self, host: Host, backend: str) -> None:
        self._host = host
        self._backend = backend
        self._logged_at: dict[str, float] = {}
        self._suppressed: dict[str, int] = {}
        self._logged_bugs: set[str] = set()
        self._followed: str | None = None
        self._has_lost_contact = False

    def log_leader(self, other: str | None) -> None:
        """Log whom this node follows, if that has changed. ``other`` is None if no other node is known to lead."""
        if other not in (None, self._followed):
            self._host.log.info("cluster: following %s", other)
        self._followed = other

    def log_command(self, command: Command, store_error: str | None) -> None:
        """Log ``command`` if it is a note or a change of leadership or quorum. A lost quorum names ``store_error``."""
        log = self._host.log
        match command:
            case Gained(fence):
                log.info("cluster: this node is the leader (%s)", self._backend)
                log.debug("cluster: the fence of this term is %d", fence)
            case Lost(reason):
                write = log.info if reason in (Loss.STOPPED, Loss.DRAINED) else log.warning
                write("cluster: leadership lost: %s", reason)
            case Quorum(quorate):
                if quorate:
                    write = log.info if self._has_lost_contact else log.debug
                    write("cluster: in contact with the %s lease", self._backend)
                else:
                    self._has_lost_contact = True
                    why = describe_store_failure(self._backend, store_error)
                    log.warning("cluster: no contact with the %s lease: Leader jobs stop here; %s", self._backend, why)
            case Note():
                self.log_note(command)
            case Acquire() | Renew() | Observe() | Release() | WaitUntil() | Finished():
                pass
            case _:
                assert_never(command)

    def log_note(self, note: Note) -> None:
        """Log a note, unless the same kind was logged within the last minute."""
        boot = self._host.clock.now().boot
        if boot - self._logged_at.get(note.kind, -LOG_INTERVAL) < LOG_INTERVAL:
            self._suppressed[note.kind] = self._suppressed.get(note.kind, 0) + 1
            return
        suppressed = self._suppressed.pop(note.kind, 0)
        self._logged_at[note.kind] = boot
        suffix = f" ({suppressed} more like it in the last minute)" if suppressed else ""
        text = f"{self._backend} election round failed: {note.text}" if note.kind == "round" else note.text
        self._host.log.log(logging.getLevelNamesMapping()[note.level.name], "cluster: %s%s", text, suffix)

    def log_recovery(self) -> None:
        """Log the recovery after failed rounds, and reset their rate limit."""
        if self._logged_at.pop("round", None) is not None:
            self._suppressed.pop("round", None)
            self._host.log.info("cluster: %s election rounds work again", self._backend)

    def log_bug(self, error: Exception, summary: str) -> None:
        """Log the traceback of an unexpected store exception, once for each distinct error."""
        if summary not in self._logged_bugs and len(self._logged_bugs) < 20:
            self._logged_bugs.add(summary)
            self._host.log.error(
                "cluster: a bug in the %s store, which may raise only StoreUnavailable; treated as unavailable",
                self._backend,
                exc_info=error,
            )
