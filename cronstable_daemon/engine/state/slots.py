"""Implements ``concurrencyScope: cluster`` with one lease per job, called a slot.

A slot is acquired before a run is spawned, renewed while runs are active, and released after the last one.
"""

import logging
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from types import MappingProxyType
from typing import Final, assert_never

import anyio
from anyio.abc import TaskGroup
from attrs import define
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.election.rules.lease_state import ObservedRecord
from cronstable.model.clock import Clock, Seconds
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.end_cause import EndCause, EndKind
from cronstable.model.job import Job
from cronstable.model.job_names import restore_name
from cronstable.model.lease import Grant, Observation, Seen
from cronstable.model.policies import ConcurrencyPolicy
from cronstable.model.runs import RunKey, RunRecord, Trigger
from cronstable.plugin.contract.host import SlotView
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.memory.observer import Observers, RunObserver
from cronstable_daemon.engine.state.client import FIRST_RETRY_DELAY, MAX_RETRY_DELAY, StateClient
from cronstable_daemon.engine.state.locks import StoreLeases
from cronstable_daemon.engine.state.outages import compute_patience, needs_answer, wait_for_answer
from cronstable_daemon.engine.state.rules.records import RECORDS_KEPT, WriteKind, make_stream_name
from cronstable_daemon.engine.state.rules.slots import (
    RENEWALS_PER_TTL,
    Acquired,
    AcquireResult,
    AcquireSlot,
    Adopt,
    HolderUnknown,
    ObserveSlot,
    Occupied,
    Regained,
    Renewal,
    RequestCancel,
    SleepRequest,
    Slot,
    SlotAnswer,
    SlotLost,
    SlotRequest,
    SlotUnknown,
    WhenOccupied,
    acquire_slot,
    add_run,
    apply_renewal,
    encode_cancel,
    find_canceller,
    note_record,
    remove_run,
)
from cronstable_daemon.engine.state.run_lists import RunLists, StoredList
from cronstable_daemon.system.background_tasks import BackgroundTasks
from cronstable_daemon.system.shared_read import SharedRead

DEFAULT_TTL: Final[Seconds] = 30.0
_POLICIES: Final = frozenset({ConcurrencyPolicy.FORBID, ConcurrencyPolicy.REPLACE})
_UNCHECKED: Final = "the state store did not answer, so the lock of `concurrencyScope: cluster` could not be checked"
_STORE_UNAVAILABLE: Final = Decision(
    Verdict.SKIP, Reason.STORE_UNAVAILABLE, MappingProxyType({"what": "slot", "detail": _UNCHECKED})
)


def is_shared(job: Job) -> bool:
    """Return True if runs of ``job`` on other nodes count for its ``concurrencyPolicy``."""
    return job.options.cluster_scoped and job.options.concurrency_policy in _POLICIES


def _choose_wait_policy(job: Job, key: RunKey) -> WhenOccupied:
    if key.trigger is Trigger.CATCHUP and key.attempt > 0:
        # This is a rerun. The node of the interrupted run holds the slot until it expires.
        return WhenOccupied.WAIT
    replaces = job.options.concurrency_policy is ConcurrencyPolicy.REPLACE
    return WhenOccupied.CANCEL_HOLDER if replaces else WhenOccupied.GIVE_UP


@define(kw_only=True, eq=False, repr=False, slots=False)
class SlotManager(RunObserver):
    """Holds this node's slots."""

    _tasks: TaskGroup
    _loaded: LoadedConfig
    _state: StateClient
    _leases: StoreLeases
    _lists: RunLists
    _is_durable: Callable[[Job], bool]
    _active: ActiveRuns
    _observers: Observers
    _background: BackgroundTasks
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._slots: dict[str, Slot] = {}
        self._observed: dict[str, ObservedRecord | None] = {}
        self._locks: dict[str, anyio.Lock] = {}
        self._job_by_run: dict[str, str] = {}
        self._adopted: set[str] = set()
        self._cancelled_fences: dict[str, int] = {}
        self._seen: dict[str, tuple[str, float]] = {}
        self._entering: dict[str, anyio.CancelScope] = {}  # by run id
        self._other_lists = SharedRead(self._lists.read_others)
        self._outage_logged = False

    def view(self) -> Mapping[str, SlotView]:
        """Return the known slots by job. Another node's slot is shown for one ttl after it was seen."""
        if not self._seen and not self._slots:
            return {}
        since = self._clock.now().boot - self._ttl
        seen = {name: SlotView(False, holder, 0) for name, (holder, at) in self._seen.items() if at > since}
        return MappingProxyType(seen | {name: self._view(slot) for name, slot in self._slots.items()})

    def _view(self, slot: Slot) -> SlotView:
        is_taken_here = slot.grant is not None and not slot.lost
        return SlotView(is_taken_here, self._loaded.node if is_taken_here else slot.holder, slot.refs)

    @property
    def _ttl(self) -> Seconds:
        policy = self._state.policy
        return DEFAULT_TTL if policy is None else policy.slot_ttl

    # -- entering -----------------------------------------------------------------------------------------------------

    def is_needed(self, job: Job) -> bool:
        """Return True if runs of ``job`` need a slot."""
        return is_shared(job) and self._state.policy is not None

    async def probe(self, job: Job, key: RunKey) -> Decision | None:
        """Return the refusal of a run that cannot do without its slot, if the store does not answer."""
        if not (self.is_needed(job) and needs_answer(self._state, key)):
            return None
        return None if await self._wait_for_store(job, key) else _STORE_UNAVAILABLE

    async def _wait_for_store(self, job: Job, key: RunKey) -> bool:
        async def observe() -> bool:
            return await self._leases.observe(_get_lease_name(job.name)) is not None

        patience = compute_patience(job, key, self._clock.now().wall)
        return await wait_for_answer(observe, patience, self._state, self._clock)

    async def enter(self, job: Job, key: RunKey) -> Decision | None:
        """Acquire the slot for a run. Return the decision that refuses the run, or None to go on to its last check.

        The call may wait for a holder that is being replaced or may be dead. A stop ends the wait, and the last check
        then refuses the run. If cancelled, the call leaves no slot taken.
        """
        with self._entering.setdefault(key.run_id, anyio.CancelScope()):
            try:
                if not self._loaded.stopping:
                    return await self._check_former_slots(job, key) or await self._enter(job, key)
            except anyio.get_cancelled_exc_class():
                self._background.start(partial(self._clean_up, job.name))
                raise
            finally:
                del self._entering[key.run_id]
        return None

    async def _check_former_slots(self, job: Job, key: RunKey) -> Decision | None:
        """Acquire and release the slot of each former name under which another daemon lists a run."""
        if not (names := self._loaded.names.list_former(job.name)):
            return None
        listed = await self._read_jobs_running_elsewhere()
        for name in sorted(listed.intersection(names)):
            if refusal := await self._enter(restore_name(job, name), key):
                return refusal
            self.leave(key.run_id, has_run=False)
        return None

    async def _read_jobs_running_elsewhere(self) -> set[str]:
        """Return the jobs in the run lists of other daemons. Return no job if the store does not answer."""
        lists = await self._other_lists.get() or ()
        return {run.key.job for each in lists for run in each.runs}

    async def _find_durable_run(self, job: Job, key: RunKey) -> Occupied | None:
        """Return the slot's holder if a durable run forbids a manual start. That run goes on if the holder has died.

        An occurrence needs no such check, because it waits for the takeover of the run.
        """
        is_forbidden = key.trigger is Trigger.MANUAL and job.options.concurrency_policy is ConcurrencyPolicy.FORBID
        if not (is_forbidden and self._is_durable(job)):
            return None
        if not isinstance(found := await self._leases.observe(_get_lease_name(job.name)), Seen):
            return None
        other_lists = await self._other_lists.get() or ()
        if not any(run.key.job == job.name for each in other_lists for run in each.runs):
            return None
        self._lists.request_scan()
        return Occupied(found.record.holder.name)

    async def _enter(self, job: Job, key: RunKey) -> Decision | None:
        async with self._get_lock(job.name):
            entry = await self._try_to_enter(job, key)
            must_wait = isinstance(entry, SlotUnknown) and needs_answer(self._state, key)
            if must_wait and await self._wait_for_store(job, key):
                entry = await self._try_to_enter(job, key)
            if isinstance(entry, Occupied):
                return self._refuse(job, entry)
            if isinstance(entry, HolderUnknown):
                self._log.warning("job %s: not started, because %s may still run it", job.name, entry.holder)
                return _STORE_UNAVAILABLE
            if isinstance(entry, SlotUnknown):
                return self._decide_without_store(job, key)
            self._outage_logged = False
            self._job_by_run[key.run_id] = job.name
            return None

    async def _try_to_enter(self, job: Job, key: RunKey) -> AcquireResult:
        return await self._find_durable_run(job, key) or await self._acquire(job, _choose_wait_policy(job, key))

    def stop(self) -> None:
        """End all waits for a slot, so that the next daemon or leader gets their occurrences."""
        for scope in self._entering.values():
            scope.cancel()

    def leave(self, run_id: str, *, has_run: bool) -> None:
        """Remove a run from its slot, and release the slot if no run remains. ``has_run``: it had a process."""
        self._adopted.discard(run_id)
        name = self._job_by_run.pop(run_id, None)
        if name is None:
            return
        slot, grant = remove_run(self._slots[name])
        self._slots[name] = slot
        if slot.refs == 0:
            self._background.start(partial(self._release, name, grant, (run_id,) if has_run else ()))

    def on_recorded(self, record: RunRecord) -> None:
        """Note the slot of an interrupted run. If it stays unchanged, the job's next run need not watch it."""
        job = self._loaded.jobs.get(record.key.job) if record.interrupted else None
        if job is not None and self.is_needed(job):
            self._tasks.start_soon(self._note_slot, job.name)

    async def _note_slot(self, name: str) -> None:
        if isinstance(found := await self._leases.observe(_get_lease_name(name)), Seen):
            self._observed[name] = note_record(self._observed.get(name), found.record, self._clock.now().boot)

    def adopt(self, job: Job, run_id: str) -> None:
        """Reacquire the slot for an adopted run as soon as the dead daemon's lease has expired."""
        if self.is_needed(job):
            self._adopted.add(run_id)
            self._background.start(partial(self._reacquire, job, run_id))

    async def _reacquire(self, job: Job, run_id: str) -> None:
        async with self._get_lock(job.name):
            entry = await self._acquire(job, WhenOccupied.WAIT)
            if isinstance(entry, Acquired):
                self._job_by_run[run_id] = job.name
                if run_id not in self._adopted:
                    self.leave(run_id, has_run=False)
            elif isinstance(entry, Occupied) and run_id in self._adopted:
                self._log_change(job.name, SlotLost(entry.holder))

    async def _acquire(self, job: Job, wait_policy: WhenOccupied) -> AcquireResult:
        name = job.name
        before = self._slots.get(job.name, Slot())
        now = self._clock.now()
        if before.refs and before.grant is not None and not before.lost and now.boot < before.until:
            self._slots[name] = add_run(before, None)
            return Acquired(before.grant, before.until)
        operation = acquire_slot(
            wait_policy, self._ttl, self._observed.get(name), self._leases.get_nonces(_get_lease_name(name)), now
        )
        request: SlotRequest = next(operation)
        while True:
            answer = await self._execute(name, request)
            try:
                request = operation.send(answer)
            except StopIteration as end:
                entry, self._observed[name] = end.value
                return self._apply_result(job, before, entry)

    def _apply_result(self, job: Job, before: Slot, entry: AcquireResult) -> AcquireResult:
        name = job.name
        match entry:
            case Acquired():
                self._seen.pop(name, None)
                if entry.dead is not None:
                    self._observers.notify(RunObserver.on_slot_taken, job, entry.dead.name)
                self._slots[name] = add_run(before, entry)
                self._tasks.start_soon(self._renew, name, entry.grant.fence)
            case Occupied(holder):
                self._seen[name] = (holder, self._clock.now().boot)
            case HolderUnknown() | SlotUnknown():
                pass
            case _:
                assert_never(entry)
        return entry

    async def _execute(self, name: str, request: SlotRequest) -> SlotAnswer:
        sent = self._clock.now().boot
        listed = None
        observation: Observation | None = None
        match request:
            case AcquireSlot(over):
                observation = await self._leases.acquire(_get_lease_name(name), self._ttl, over)
            case Adopt(grant):
                observation = await self._leases.renew(_get_lease_name(name), grant)
            case ObserveSlot(holder):
                if (lists := await self._other_lists.get()) is not None:
                    listed = _find_version(lists, name, holder)
                    observation = await self._leases.observe(_get_lease_name(name))
            case RequestCancel(fence):
                record = encode_cancel(fence, self._loaded.node, self._clock.now().wall)
                self._state.write(WriteKind.SLOT, _get_lease_name(name), record, keep=RECORDS_KEPT[WriteKind.SLOT])
                self._log.info("job %s: the node that runs it is asked to end its run", name)
            case SleepRequest(seconds):
                await self._clock.sleep(seconds)
            case _:
                assert_never(request)
        return SlotAnswer(observation, sent, self._clock.now(), listed)

    def _refuse(self, job: Job, entry: Occupied) -> Decision:
        self._log.warning("job %s: not started, %s runs it (concurrencyScope: cluster)", job.name, entry.holder)
        evidence = MappingProxyType({"holder": entry.holder})
        return Decision(Verdict.SKIP, Reason.SLOT_HELD, evidence)

    def _decide_without_store(self, job: Job, key: RunKey) -> Decision | None:
        if self._state.fail_closed or needs_answer(self._state, key):
            return _STORE_UNAVAILABLE
        if not self._outage_logged:
            self._outage_logged = True
            self._log.warning("job %s: cannot determine whether another node runs it; it runs here", job.name)
        return None

    # -- holding ------------------------------------------------------------------------------------------------------

    async def _renew(self, name: str, fence: int) -> None:
        """Renew one term of a slot while local runs use it."""
        while True:
            await self._clock.sleep(self._ttl / RENEWALS_PER_TTL)
            async with self._get_lock(name):
                slot = self._slots.get(name, Slot())
                grant = slot.grant
                if slot.refs == 0 or grant is None or grant.fence != fence:
                    return
                sent = self._clock.now().boot
                observation = await self._leases.renew(_get_lease_name(name), grant)
                # Runs may have started or ended during the renewal. They change only the reference count.
                now = replace(
                    self._slots.get(name, Slot()), grant=self._leases.add_nonces(_get_lease_name(name), grant)
                )
                self._slots[name], change = apply_renewal(now, observation, self._ttl, sent, self._clock.now().boot)
                if self._slots[name].refs == 0:
                    return
            self._log_change(name, change)
            await self._apply_cancel_request(name, fence)

    def _log_change(self, name: str, change: Renewal) -> None:
        match change:
            case SlotLost(holder):
                whose = f"{holder} has it" if holder is not None else "the holder is unknown"
                self._log.warning("job %s: its slot is lost, %s: the local run continues and may overlap", name, whose)
            case Regained():
                self._log.info("job %s: its slot was reacquired", name)
            case None:
                pass
            case _:
                assert_never(change)

    async def _apply_cancel_request(self, name: str, fence: int) -> None:
        """End the runs that another node wants to replace."""
        found = await self._state.newest(_get_lease_name(name))
        by = find_canceller(found.record if found is not None else None, fence)
        if by is None or self._cancelled_fences.get(name) == fence:
            return
        self._cancelled_fences[name] = fence
        self._log.info("job %s: ended, %s wants to run it", name, by)
        for run in self._active.get_live_runs().get(self._loaded.names.get_present(name), ()):
            if self._job_by_run.get(run.key.run_id) == name:
                self._active.end(name, run.key.run_id, EndCause(EndKind.REPLACED, f" by a run on {by}"))

    async def _release(self, name: str, grant: Grant | None, run_ids: Sequence[str]) -> None:
        """Release a slot, and try again until the store answers.

        Only the first try names the run. A node that waits for the slot takes that as a sign that it has just ended.
        """
        pause = FIRST_RETRY_DELAY
        while not await self._try_release(name, grant, run_ids):
            await self._clock.sleep(pause)
            pause = min(2 * pause, MAX_RETRY_DELAY)
            run_ids = ()

    async def _try_release(self, name: str, grant: Grant | None, run_ids: Sequence[str]) -> bool:
        """Return True if the slot is released, or no longer has to be."""
        async with self._get_lock(name):
            if self._slots.get(name, Slot()).refs:
                return True
            self._slots.pop(name, None)
            if grant is None or not self._state.configured:
                return True
            return await self._leases.release(_get_lease_name(name), grant, run_ids)

    async def _clean_up(self, name: str) -> None:
        """Release a slot that a cancelled acquisition may have won."""
        async with self._get_lock(name):
            if not self._slots.get(name, Slot()).refs:
                await self._leases.release_own(_get_lease_name(name))

    def _get_lock(self, name: str) -> anyio.Lock:
        return self._locks.setdefault(name, anyio.Lock())


def _find_version(lists: Sequence[StoredList], job: str, node: str) -> str | None:
    """Return a text that changes with each run list in which ``node`` has a run of the job. None means no such list."""
    versions = []
    for stored in lists:
        if any(run.key.job == job and run.node == node for run in stored.runs):
            versions.append(stored.version)
    return " ".join(versions) or None


def _get_lease_name(name: str) -> str:
    """Return the name of a slot's lease, which is also the name of its stream of cancel requests."""
    return make_stream_name("slots", name)
