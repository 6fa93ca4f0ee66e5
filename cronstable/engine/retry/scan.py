"""Finds the waiting attempts that no process holds, in the state store or the outbox, and resumes or ends them."""

from __future__ import annotations

import logging
import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Final, assert_never

import anyio
from attrs import define
from msgspec.structs import replace

from cronstable.election.manager import ClusterManager
from cronstable.engine.claims.local import LocalClaims
from cronstable.engine.claims.outbox_store import OutboxStore
from cronstable.engine.gate.gate import Gate
from cronstable.engine.journal.active import ActiveRuns
from cronstable.engine.journal.observer import RunObserver
from cronstable.engine.retry.earlier_starts import EarlierStarts
from cronstable.engine.retry.ends import END_MESSAGES, NODE_GONE, NOT_LEFT, NOT_STARTED, RetryEnds
from cronstable.engine.retry.persistence import SavedRetries
from cronstable.engine.retry.record_log import RetryLog, get_retry_stream
from cronstable.engine.retry.retries import Retries
from cronstable.engine.retry.rules.decisions import (
    TAKEOVER_GRACE,
    JobFacts,
    Leave,
    Rearm,
    Settle,
    TakeOver,
    decide_at_startup,
    decide_in_scan,
    find_failed_run,
    has_no_row,
    is_duplicate,
    is_failure,
    plan_retry,
)
from cronstable.engine.retry.rules.outbox_entries import PREFIX as OUTBOX_PREFIX
from cronstable.engine.retry.rules.outbox_entries import decode_entry, encode_entry, make_entry_key
from cronstable.engine.retry.rules.ownership import ChangeResult, take_over
from cronstable.engine.retry.rules.policy import read_retry_policy
from cronstable.engine.retry.rules.records import (
    Handoff,
    OpenRecord,
    Pending,
    PlannedAttempt,
    RetryRecord,
    Settled,
    SettleReason,
    find_last_launch,
    find_latest,
    get_writer,
    list_open,
    round_to_microseconds,
)
from cronstable.engine.scope import JobScopes, OtherRetry
from cronstable.engine.state.history import RunHistory
from cronstable.engine.state.rules.outbox_entries import REPORT, unpack
from cronstable.engine.state.run_lists import DEAD_AFTER, REFRESH_INTERVAL
from cronstable.model.clock import Seconds
from cronstable.model.decision import Verdict
from cronstable.model.fingerprint import hash_job
from cronstable.model.job import ClusterPolicy, Job, Json
from cronstable.model.runs import RunRecord
from cronstable.plugin.contract.system import Rng
from cronstable.system.concurrency import for_each
from cronstable.system.wakeup import EventWakeup

SCAN_INTERVAL: Final[Seconds] = 55.0
JITTER: Final = 0.1
RETRY_DELAY: Final[Seconds] = 5.0
"""The delay before a failed read or takeover is tried again."""
LEADER_POLL_INTERVAL: Final[Seconds] = 1.0
"""How often a restarted node checks who leads, if that decides whether it resumes an attempt from its local store."""
LAUNCH_GRACE: Final[Seconds] = 10.0
"""How long a launched attempt may be without a trace, before it counts as lost."""
LONGEST_OVERLAP: Final[Seconds] = 3600.0
"""How long after its start a lone daemon looks for new retries of the daemon that it replaces."""
PREFIX: Final = "retries/"


@define(kw_only=True, eq=False, repr=False, slots=False)
class RetryScan(RunObserver):
    """Reads the saved attempts at the start, and about once a minute if retries can move between nodes."""

    _retry_log: RetryLog
    _saved: SavedRetries
    _claims: LocalClaims
    _outbox: OutboxStore
    _earlier: EarlierStarts
    _retries: Retries
    _ends: RetryEnds
    _gate: Gate
    _cluster: ClusterManager
    _scopes: JobScopes
    _history: RunHistory
    _active: ActiveRuns
    _read_boot_id: Callable[[], Awaitable[str | None]]
    _rng: Rng
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._inherited: dict[str, dict[str, Handoff]] = {}  # by job and outbox entry key
        self._undecided: set[str] = set()  # jobs with an attempt that this node saved before its restart
        self._has_other_names: set[str] = set()  # jobs that may have a retry under another node name
        self._warned: set[str] = set()  # tokens of records
        self._unconfirmed: dict[str, Pending] = {}  # takeovers that the store may or may not have
        self._quiet: dict[str, RetryRecord] = {}  # the last record of each stream that had no open attempt
        self._traceless: dict[str, tuple[tuple[PlannedAttempt, Settled], float]] = {}  # a launch, and since when
        self._left_alone: set[str] = set()  # jobs with an open attempt that a newer run would end
        self._check_at: dict[str, float] = {}
        self._wake = EventWakeup()
        self._must_list = True
        # The run list of a killed daemon may show that it has already given a retry up.
        self._lists_read_by = anyio.current_time() + DEAD_AFTER + REFRESH_INTERVAL

    def wake(self) -> None:
        """Scan now, after a change of leadership."""
        self._must_list = True
        self._wake.set()

    def on_inherited(self, key: str, entry: Mapping[str, Json]) -> None:
        self._earlier.note_full_outbox()
        unsent = unpack(key, entry) if key.startswith(REPORT) else None
        if unsent is not None and any(event == "onPermanentFailure" for event, _ in unsent[1]):
            # The daemon that gave a sequence up may have died before it stored that.
            self._ends.mark_reported(unsent[0].key.run_id)
        if not key.startswith(OUTBOX_PREFIX):
            return
        if (found := decode_entry(entry)) is None:
            self._outbox.remove(key)
        else:
            self._inherited.setdefault(found[0], {})[key] = found[1]
            self._wake.set()

    def on_finished(self, job: Job, record: RunRecord) -> None:
        if job.name in self._left_alone:
            self._check_at[job.name] = 0.0
            self._wake.set()

    def plan_for_lost_daemon(self, job: Job, record: RunRecord) -> bool:
        """Plan the retry of a failed run whose daemon is gone. Return True if a retry will follow."""
        offer = plan_retry(record, hash_job(job), read_retry_policy(job.options.raw), self._retry_log.node)
        if offer is not None and self._scopes.can_move_retry(job):
            self._outbox.put_in_log(make_entry_key(offer), encode_entry(job.name, offer))
            self._inherited.setdefault(job.name, {})[make_entry_key(offer)] = offer
            self._wake.set()
            return True
        if not (will_retry := self._retries.has_retry_of(record.key)):
            self._ends.mark_reported(record.key.run_id)
        return will_retry

    async def run(self) -> None:
        """Resume this node's saved attempts, and then those that other processes leave, until cancelled."""
        self._saved.boot_id = await self._read_boot_id()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._wake_when_open)
            await self._loop()

    async def _wake_when_open(self) -> None:
        await self._retry_log.state.wait_open()
        self.wake()

    async def _loop(self) -> None:
        state, is_restored = self._retry_log.state, False
        list_at, check_at, overlap_until = 0.0, self._check_at, anyio.current_time() + LONGEST_OVERLAP
        while True:
            if state.configured and not is_restored:
                is_restored = await self._list_own()
            now = anyio.current_time()
            if (self._must_list or now >= list_at) and self._retry_log.supports_takeover:
                self._must_list, names = False, await self._list_jobs()
                interval = SCAN_INTERVAL * (1 + JITTER * (2 * self._rng.random() - 1))
                list_at = now + (RETRY_DELAY if names is None else interval)
                check_at |= dict.fromkeys(names or (), now)
            elif now >= list_at:
                if list_at and now < overlap_until and self._scopes.get_retry_rule(None) is OtherRetry.INHERIT:
                    names = await self._list_jobs() if state.configured else None
                    self._has_other_names.update(names or ())
                    check_at |= dict.fromkeys(names or (), now)
                list_at = now + SCAN_INTERVAL
            due = {name for name, at in check_at.items() if at <= now} | self._undecided
            if is_restored or not state.configured or state.shared:
                due |= self._inherited.keys()
            await for_each(sorted(due), self._check)
            wake_at = math.inf if not state.configured else list_at if is_restored else now + RETRY_DELAY
            await self._wake.wait(max(0.05, min([wake_at, *check_at.values()]) - anyio.current_time()))
            self._wake.clear()

    async def _list_own(self) -> bool:
        """Note the jobs for which this node may have saved an attempt. Return False if the store did not answer."""
        names = await self._list_jobs()
        self._undecided.update(names or ())
        return names is not None

    async def _list_jobs(self) -> list[str] | None:
        """Return the names of the jobs that have a retry stream, including removed jobs."""
        streams = await self._retry_log.state.streams(PREFIX)
        if not streams:
            return None if streams is None else []
        names = {get_retry_stream(name): name for name in self._gate.jobs}
        found = [names.get(text, text.removeprefix(PREFIX)) for text in streams]
        self._quiet = {name: self._quiet[name] for name in found if name in self._quiet}
        return found

    async def _check(self, name: str) -> None:
        """Deal with the job's open attempts, and note when that is needed again."""
        self._check_at.pop(name, None)
        self._left_alone.discard(name)
        job = self._gate.jobs.get(name)
        async with self._retry_log.get_lock(name):
            delay = await self._restore(name) if name in self._undecided else None
            if delay is None:
                self._undecided.discard(name)
            if self._retry_log.supports_takeover and self._scopes.can_move_retry(job):
                delay = await self._scan(name) or delay
            elif delay is None:
                delay = self._abandon_inherited(name) or await self._check_other_names(name)
        if delay is not None and delay < SCAN_INTERVAL * (1 + JITTER):
            self._check_at.setdefault(name, anyio.current_time() + delay)

    # -- this node's attempts, after the start ------------------------------------------------------------------------

    async def _restore(self, name: str) -> Seconds | None:
        """Resume or end what this node saved before its restart. Return the delay until the next try, or None."""
        retry_log, job = self._retry_log, self._gate.jobs.get(name)
        if (tail := await retry_log.read_tail(name)) is None:
            return RETRY_DELAY
        can_move, records = self._scopes.can_move_retry(job), retry_log.select_own(job, tail.records)
        for record in list_open(records):
            planned, is_left_over = record.planned, isinstance(record, Pending) or not can_move
            if get_writer(record) != retry_log.node or not is_left_over or self._is_known(name, planned):
                continue
            if (runs := await self._history.read_latest(name)) is None:
                return RETRY_DELAY
            if self._gate.jobs.get(name) is not job or not await self._restore_one(
                name, record, runs, can_move=can_move
            ):
                return LEADER_POLL_INTERVAL
        own = [each for each in records if get_writer(each) == retry_log.node]
        if not can_move and any(get_writer(each) != retry_log.node for each in list_open(tail.records)):
            self._has_other_names.add(name)
        return None if can_move else await self._check_launch(name, own, can_move=False)

    async def _restore_one(self, name: str, record: OpenRecord, runs: Sequence[RunRecord], *, can_move: bool) -> bool:
        job, planned, retry_log = self._gate.jobs.get(name), record.planned, self._retry_log
        pending = record if isinstance(record, Pending) else Pending(planned, retry_log.node, record.token, record.at)
        if pending.logged_in is not None and self._cluster.claims is not None:
            if (is_abandoned := self._was_abandoned(pending)) is None:
                return False
            if is_abandoned:
                # The leader that inherited the outbox entry has reported the failure, or will.
                self._ends.abandon(name, planned.scheduled_at, planned.attempt, END_MESSAGES[SettleReason.OWNER_MOVED])
                retry_log.write(name, retry_log.make_closing_record(SettleReason.OWNER_MOVED, planned))
                return True
        facts = self._collect_facts(name, runs)
        match decide_at_startup(pending, facts, boot_id=self._saved.boot_id, now=retry_log.read_time()):
            case Rearm(delay) if job is not None:
                if isinstance(record, Handoff) and self._scopes.get_retry_rule(job) is OtherRetry.INHERIT:
                    # A daemon of any name may take this attempt, so the store has to choose one.
                    due = round_to_microseconds(min(planned.not_before, retry_log.read_time() + delay))
                    action = TakeOver(replace(planned, not_before=due), record.from_host)
                    return await self._take_over(job, record, action, facts, ()) is None
                self._retries.resume(job, pending, delay, find_failed_run(name, planned, runs), is_stored=True)
            case Settle(reason):
                return await self._settle(name, planned, reason, runs, check=can_move)
        return True

    def _was_abandoned(self, record: Pending) -> bool | None:
        """Return whether another leader has inherited the attempt's outbox entry, or None if that is not known yet."""
        if (log := self._claims.open_log) is not None:
            is_new_log = log.may_lack_records or log.fence <= (record.logged_in or 0)
            return not is_new_log and self._outbox.find_fence(make_entry_key(record)) is None
        view = self._cluster.view()
        return True if view is not None and view.quorate and view.leader not in (None, view.node_name) else None

    # -- the attempts of other processes ------------------------------------------------------------------------------

    async def _check_other_names(self, name: str) -> Seconds | None:
        """Apply ``OtherRetry.INHERIT`` or ``LEAVE`` to the job's attempts. Return the delay until the next check."""
        if name not in self._has_other_names:
            return None
        if (tail := await self._retry_log.read_tail(name)) is None:
            return RETRY_DELAY
        found = [each for each in list_open(tail.records) if get_writer(each) != self._retry_log.node]
        if name in self._unconfirmed and not any(isinstance(each, Handoff) for each in found):
            # The store may have written the takeover without an answer. The attempt then has this node's name.
            del self._unconfirmed[name]
            self._undecided.add(name)
            return LEADER_POLL_INTERVAL
        return min(filter(None, [await self._check_other_name(name, each) for each in found]), default=None)

    async def _check_other_name(self, name: str, record: OpenRecord) -> Seconds | None:
        job, planned, now = self._gate.jobs.get(name), record.planned, self._retry_log.read_time()
        # Until then the other daemon may be alive. It makes the attempt, or leaves it when it stops.
        left = planned.not_before + TAKEOVER_GRACE - now
        if self._scopes.get_retry_rule(job) is not OtherRetry.INHERIT:
            return min(left, SCAN_INTERVAL) if left > 0 else await self._check_overdue(name, record)
        if job is not None and isinstance(record, Handoff):
            return await self._decide(name, record, (), has_store=True)
        if anyio.current_time() < self._lists_read_by or (runs := await self._history.read_latest(name)) is None:
            return RETRY_DELAY
        # The attempt is never started here, because a frozen daemon would start it again.
        action = decide_in_scan(record, self._collect_facts(name, runs), grace=None, now=now)
        reason = action.reason if isinstance(action, Settle) else SettleReason.OWNER_MOVED
        is_misdated = planned.armed_at > now + TAKEOVER_GRACE  # by a fast clock
        if left > 0 and not is_misdated and reason is not SettleReason.SUPERSEDED_BY_RUN:
            self._left_alone.add(name)
            return min(left, RETRY_DELAY if left < 2 * SCAN_INTERVAL else SCAN_INTERVAL)
        return None if await self._settle(name, planned, reason, runs, check=True) else RETRY_DELAY

    async def _check_overdue(self, name: str, record: OpenRecord) -> Seconds | None:
        """Warn of an attempt that only another node can make, or end it if that node is gone for good."""
        job, planned = self._gate.jobs.get(name), record.planned
        # With a claim log, the leader has inherited such an attempt and reports it.
        is_told = job is not None and self._claims.uses_log_for(job)

        def report() -> None:
            self._ends.abandon(name, planned.scheduled_at, planned.attempt, NODE_GONE)
            if job is not None:
                self._ends.give_up(job, find_failed_run(name, planned, ()))

        if await self._retry_log.is_of_former_node(record):
            closing = self._retry_log.make_closing_record(SettleReason.OWNER_MOVED, planned)
            result = await self._saved.settle(name, planned, closing, None if is_told else report, (), ())
            return None if result in (ChangeResult.DONE, ChangeResult.GONE) else RETRY_DELAY
        if job is not None and not is_told and record.token not in self._warned:
            self._warned.add(record.token)
            text = "job %s: retry %d is overdue, and only a daemon with the node name %s can make it"
            self._log.warning(text, name, planned.attempt, get_writer(record))
        return None

    def _abandon_inherited(self, name: str) -> Seconds | None:
        """End the inherited attempts that this node cannot continue. Return a delay if that is not known yet."""
        job, state = self._gate.jobs.get(name), self._retry_log.state
        if name not in self._inherited:
            return None
        if state.configured and (state.info is None or (job is not None and self._scopes.can_move_retry(job))):
            return RETRY_DELAY
        for key, record in self._inherited.pop(name).items():
            planned = record.planned
            if self._saved.holds(name, planned):
                continue
            if not self._claims.find_attempt(name, planned.scheduled_at, planned.attempt).has_started:
                closing = self._retry_log.make_closing_record(SettleReason.OWNER_MOVED, planned)
                self._saved.end_unchecked(
                    name, planned, closing, partial(self._report, name, planned, closing.reason, ())
                )
            self._outbox.remove(key)
        return None

    async def _scan(self, name: str) -> Seconds | None:
        """Take over or end the job's open attempts. Return the delay until the job should be checked again, or None."""
        retry_log, inherited = self._retry_log, dict(self._inherited.get(name, {}))
        if not self._is_owner(name):
            if (job := self._gate.jobs.get(name)) is not None and self._gate.has_moved(job):
                self._release_inherited(name)
            return RETRY_DELAY if name in self._inherited else None
        if not inherited and name in self._quiet and await retry_log.read_newest(name) == self._quiet[name]:
            return None
        tail = await retry_log.read_tail(name)
        if tail is None and (not inherited or retry_log.state.fail_closed):
            return RETRY_DELAY
        stored = () if tail is None else tail.records
        offers = [offer for offer in inherited.values() if not is_duplicate(offer, stored)]
        found = list_open((*offers, *stored))
        self._quiet.pop(name, None)
        waiting: dict[tuple[str, int] | None, Seconds] = {}
        if (delay := await self._check_launch(name, stored, can_move=True)) is not None:
            waiting[None] = delay
        elif stored and not found:
            self._quiet[name] = stored[-1]
        for record in found:
            if not self._saved.holds(name, record.planned):
                delay = await self._decide(name, record, offers, has_store=tail is not None)
                if delay is not None:
                    waiting[record.planned.identity] = delay
        for key, offer in inherited.items():
            if offer.planned.identity not in waiting:
                self._forget_inherited(name, key)
        return min(waiting.values(), default=None)

    def _forget_inherited(self, name: str, key: str) -> None:
        left = self._inherited.get(name, {})
        left.pop(key, None)
        if not left:
            self._inherited.pop(name, None)
        if not self._saved.needs_outbox_entry(name, key):
            self._outbox.remove(key)

    def _release_inherited(self, name: str) -> None:
        for offer in self._inherited.pop(name, {}).values():
            self._outbox.release(make_entry_key(offer), encode_entry(name, offer))

    async def _decide(
        self, name: str, seen: OpenRecord, offers: Sequence[Handoff], *, has_store: bool
    ) -> Seconds | None:
        """Deal with one open attempt. ``has_store`` is False if the state store does not answer."""
        planned, now = seen.planned, self._retry_log.read_time()
        unstored = self._earlier.list_unstored(name)
        runs = await self._history.read_latest(name) if has_store else None
        if runs is None and (has_store or planned.scheduled_at is None):
            # Without the store, only a claim can keep an attempt from starting twice.
            return RETRY_DELAY
        runs, job = (*(runs or ()), *unstored), self._gate.jobs.get(name)
        is_offered = any(
            each.planned.identity == planned.identity and each.from_host == get_writer(seen) for each in offers
        )
        grace = None if is_offered or seen == self._unconfirmed.get(name) else self._get_grace(job)
        facts = self._collect_facts(name, runs)
        action = decide_in_scan(seen, facts, grace=grace, now=now)
        if (end := self._saved.get_end(planned)) is not None:
            action = Settle(end.reason)
        elif is_offered and self._claims.find_attempt(name, planned.scheduled_at, planned.attempt).has_started:
            action = Settle(SettleReason.LAUNCHED)
        match action:
            case Leave(until):
                self._left_alone.add(name)
                return until - now
            case Settle(reason):
                return None if await self._settle(name, planned, reason, runs, check=has_store) else RETRY_DELAY
            case TakeOver():
                assert job is not None
                return await self._take_over(job, seen, action, facts, offers if has_store else None)
            case _:
                assert_never(action)

    async def _take_over(
        self, job: Job, seen: OpenRecord, action: TakeOver, facts: JobFacts, offers: Sequence[Handoff] | None
    ) -> Seconds | None:
        """Make an attempt this node's. ``offers`` is None if the state store does not answer."""
        retry_log, name, planned = self._retry_log, job.name, action.planned
        token, now = retry_log.make_token(), retry_log.read_time()
        # An outbox entry may say that a "launched" record led to no start. Copy that, because the entry is removed.
        same = (each for each in (seen, *(offers or ())) if each.planned.identity == planned.identity)
        revoked_tokens = tuple(dict.fromkeys(revoked for each in same for revoked in each.revoked_tokens))
        pending = Pending(planned, retry_log.node, token, now, action.claimed_from, self._saved.boot_id, revoked_tokens)
        if offers is not None:
            result = await retry_log.execute(name, take_over(seen, pending, offers), lambda _: None)
            if result is not ChangeResult.DONE or self._retries.get_first_run(name) != facts.current:
                self._unconfirmed[name] = pending
                return LEADER_POLL_INTERVAL if result is not ChangeResult.UNKNOWN else RETRY_DELAY
        self._unconfirmed.pop(name, None)
        self._log.info("job %s: retry %d is taken over from %s", name, planned.attempt, action.claimed_from)
        delay = max(0.0, planned.not_before - retry_log.read_time())
        self._retries.resume(
            job, pending, delay, find_failed_run(name, planned, facts.runs), is_stored=offers is not None
        )
        return None

    # -- ending attempts ----------------------------------------------------------------------------------------------

    async def _check_launch(self, name: str, records: Sequence[RetryRecord], *, can_move: bool) -> Seconds | None:
        """End an attempt whose daemon was lost between its "launched" record and its start. It is never started.

        Return the delay until the next check, or None. With ``can_move``, only the claim log can tell.
        """
        # A newer sequence may launch a retry during the grace, so the launch that was found first is kept.
        found, since = self._traceless.pop(name, (None, 0.0))
        if found is None or find_latest(records, found[0].first_run_id) != found[1]:
            found, since = find_last_launch(records), anyio.current_time()
        job = self._gate.jobs.get(name)
        if job is None or found is None or found[0].failed is None or self._is_known(name, found[0]):
            return None
        planned, now = found[0], anyio.current_time()
        if can_move and not (self._claims.uses_log_for(job) and job.options.cluster_policy is ClusterPolicy.LEADER):
            return None
        if (can_move and self._claims.open_log is None) or (runs := await self._history.read_latest(name)) is None:
            return RETRY_DELAY
        keys = [run.key for run in self._active.list_runs(name)]
        is_active = any(key.scheduled_at == planned.scheduled_at and key.attempt >= planned.attempt for key in keys)
        has_trace = is_active or not has_no_row(planned, self._collect_facts(name, runs).runs)
        if has_trace or (can_move and not self._earlier.is_unclaimed(name, planned)):
            return None
        if now < since + LAUNCH_GRACE:
            self._traceless[name] = found, since
            return since + LAUNCH_GRACE - now

        def report() -> None:
            self._ends.abandon(name, planned.scheduled_at, planned.attempt, NOT_STARTED)
            self._ends.give_up(job, find_failed_run(name, planned, runs))

        self._saved.end_unchecked(
            name, planned, self._retry_log.make_closing_record(SettleReason.CANCELLED, planned), report
        )
        return None

    async def _settle(
        self, name: str, planned: PlannedAttempt, reason: SettleReason, runs: Sequence[RunRecord], *, check: bool
    ) -> bool:
        """End an attempt. With ``check``, the store decides which node does so. Return False to try again."""
        record, report = (
            self._retry_log.make_closing_record(reason, planned),
            partial(self._report, name, planned, reason, runs),
        )
        if not check:
            self._saved.end_unchecked(name, planned, record, report)
            return True
        offers = tuple(self._inherited.get(name, {}).values())
        return await self._saved.settle(name, planned, record, report, (), offers) in (
            ChangeResult.DONE,
            ChangeResult.GONE,
        )

    def _report(self, name: str, planned: PlannedAttempt, reason: SettleReason, runs: Sequence[RunRecord]) -> None:
        job = self._gate.jobs.get(name)
        if reason is SettleReason.OWNER_MOVED and self._scopes.get_retry_rule(job) is OtherRetry.INHERIT:
            self._ends.abandon(name, planned.scheduled_at, planned.attempt, NOT_LEFT)
        elif is_failure(reason) and (job is None or reason is SettleReason.OWNER_MOVED):
            self._ends.abandon(name, planned.scheduled_at, planned.attempt, END_MESSAGES[reason])
        else:
            self._ends.announce(name, planned.attempt, END_MESSAGES[reason])
        if is_failure(reason) and job is not None:
            self._ends.give_up(job, find_failed_run(name, planned, runs))

    def _is_known(self, name: str, planned: PlannedAttempt) -> bool:
        """Return True if this process has the attempt's sequence, or has ended the attempt."""
        first = self._retries.get_first_run(name)
        return (first is not None and first.run_id == planned.first_run_id) or self._saved.get_end(planned) is not None

    def _is_owner(self, name: str) -> bool:
        """Return True if this node decides about the job's attempts. For a removed job, the leader does."""
        if (job := self._gate.jobs.get(name)) is not None:
            return self._gate.check_leadership(job).verdict is Verdict.RUN
        view = self._cluster.view()
        return view is not None and view.is_leader

    def _get_grace(self, job: Job | None) -> Seconds:
        """Return how long to wait for an overdue attempt's owner. It is 0 if that owner can no longer claim it."""
        claims = self._cluster.claims
        fenced = claims is not None and claims.term is not None
        is_exclusive = job is not None and job.options.cluster_policy is ClusterPolicy.LEADER
        return 0.0 if fenced and is_exclusive else TAKEOVER_GRACE

    def _collect_facts(self, name: str, runs: Sequence[RunRecord]) -> JobFacts:
        if (job := self._gate.jobs.get(name)) is None:
            return JobFacts(None, enabled=False, reboot=False, policy=read_retry_policy({}))
        if self._scopes.get_retry_rule(job) is OtherRetry.LEAVE:
            runs = [run for run in runs if run.node in (None, self._retry_log.node)]
        return JobFacts(
            hash_job(job),
            enabled=job.options.enabled,
            reboot=job.schedule.reboot and not job.schedule.timed,
            policy=read_retry_policy(job.options.raw),
            deadline=job.options.starting_deadline,
            runs=runs,
            current=self._retries.get_first_run(name),
        )
