"""Takes over the retries that other nodes have left in a shared state store, on the node that owns the job."""

from collections.abc import Iterable, Mapping, Sequence
from typing import assert_never

from attrs import define

from cronstable.model.clock import Seconds
from cronstable_daemon.engine.retry.earlier_starts import EarlierStarts
from cronstable_daemon.engine.retry.job_checks import JobChecks
from cronstable_daemon.engine.retry.record_log import RetryLog
from cronstable_daemon.engine.retry.rules.decisions import (
    TAKEOVER_GRACE,
    JobFacts,
    Leave,
    Settle,
    TakeOver,
    decide_in_scan,
    is_duplicate,
)
from cronstable_daemon.engine.retry.rules.ownership import Tail, was_taken
from cronstable_daemon.engine.retry.rules.records import (
    Handoff,
    OpenRecord,
    RetryRecord,
    SettleReason,
    get_writer,
    list_open,
)
from cronstable_daemon.engine.retry.rules.sequence import EndReason
from cronstable_daemon.engine.retry.saved.launching import RetryLaunching
from cronstable_daemon.engine.retry.saved.saving import SavedRetries
from cronstable_daemon.engine.retry.saved.states import RetryState
from cronstable_daemon.engine.retry.scan.agenda import RETRY_DELAY, ScanAgenda
from cronstable_daemon.engine.retry.scan.found import FoundRetries
from cronstable_daemon.engine.retry.scan.inherited import InheritedRetries
from cronstable_daemon.engine.retry.scan.lost_launches import LostLaunches
from cronstable_daemon.engine.retry.sequence_ending import SequenceEnding
from cronstable_daemon.engine.state.history import RunHistory


@define(kw_only=True, eq=False, repr=False, slots=False)
class RetryTakeover:
    """The part of the scan for jobs whose retries can move between nodes.

    It reads the job's stream and the *offers* that this node has inherited through the claim log. Each open retry that
    this daemon does not hold is taken over, ended or left to its owner. An offer is dropped if another sequence has a
    retry of the same failed run.
    """

    _found: FoundRetries
    _inherited: InheritedRetries
    _lost_launches: LostLaunches
    _agenda: ScanAgenda
    _saved: SavedRetries
    _launching: RetryLaunching
    _sequence_ending: SequenceEnding
    _earlier_starts: EarlierStarts
    _job_checks: JobChecks
    _retry_log: RetryLog
    _history: RunHistory

    def __attrs_post_init__(self) -> None:
        self._quiet: dict[str, RetryRecord] = {}  # the last record of each stream that had no open retry

    def forget_jobs_except(self, names: Iterable[str]) -> None:
        """Forget the jobs that no longer have a stream."""
        self._quiet = {name: self._quiet[name] for name in names if name in self._quiet}

    async def check(self, name: str) -> Seconds | None:
        """Take over or end the job's open retries. Return the delay until the next check, or None."""
        awaits_takeover = await self._drop_if_taken(name)
        if not self._job_checks.decides_about(name):
            if self._job_checks.has_other_owner(name):
                self._inherited.release(name)
            return RETRY_DELAY if awaits_takeover or self._inherited.has_offers(name) else None
        inherited = self._inherited.get_offers(name)
        if not inherited and await self._is_still_quiet(name):
            return None
        tail = await self._retry_log.read_tail(name)
        if tail is None and (not inherited or self._retry_log.state.fail_closed):
            return RETRY_DELAY
        return await self._check_records(name, tail, inherited)

    async def _drop_if_taken(self, name: str) -> bool:
        """Stop holding a retry that another node has taken. Return True if a leader may take it before it is due."""
        retry = self._saved.get(name)
        if retry is None or not retry.is_in_doubt:
            return False
        tail = await self._retry_log.read_tail(name)
        if retry.state is not RetryState.WAITING:
            return False  # It is due, so its launch makes the same check. Or it has ended during the read.
        if tail is None or not was_taken(tail, retry.pending, retry.launches):
            return self._job_checks.needs_claim(name)
        self._launching.drop(retry)
        self._sequence_ending.end(name, EndReason.GONE)
        return False

    async def _check_records(self, name: str, tail: Tail | None, inherited: Mapping[str, Handoff]) -> Seconds | None:
        """Resolve the open retries in the stream and the offers. ``tail`` is None if the store did not answer."""
        stored = () if tail is None else tail.records
        offers = [offer for offer in inherited.values() if not is_duplicate(offer, stored)]
        records = list_open((*offers, *stored))
        self._quiet.pop(name, None)
        launch_delay = await self._lost_launches.check_claimed(name, stored)
        if launch_delay is None and stored and not records:
            self._quiet[name] = stored[-1]
        delays = await self._resolve_all(name, records, offers, has_store=tail is not None)
        self._inherited.remove(name, [key for key, offer in inherited.items() if offer.planned.identity not in delays])
        return min((delay for delay in (launch_delay, *delays.values()) if delay is not None), default=None)

    async def _is_still_quiet(self, name: str) -> bool:
        """Return True if the job's stream had no open retry at the last check, and has not changed since."""
        return name in self._quiet and await self._retry_log.read_newest(name) == self._quiet[name]

    async def _resolve_all(
        self, name: str, records: Sequence[OpenRecord], offers: Sequence[Handoff], *, has_store: bool
    ) -> dict[tuple[str, int], Seconds]:
        """Resolve the retries that this daemon does not hold. Return the delay of each that needs another check."""
        delays: dict[tuple[str, int], Seconds] = {}
        for record in records:
            if self._saved.has_attempt(name, record.planned):
                continue
            if (delay := await self.resolve(name, record, offers, has_store=has_store)) is not None:
                delays[record.planned.identity] = delay
        return delays

    async def resolve(
        self, name: str, record: OpenRecord, offers: Sequence[Handoff], *, has_store: bool
    ) -> Seconds | None:
        """Take over, end or leave one open retry. Return the delay until its next check, or None.

        ``has_store`` is False if the state store does not answer. The retry is then one of the ``offers``.
        """
        planned = record.planned
        now = self._retry_log.read_time()
        unstored = self._earlier_starts.list_unstored(name)
        stored = await self._history.read_latest(name) if has_store else None
        if stored is None and (has_store or planned.scheduled_at is None):
            # Without the store, only a claim can keep an attempt from starting twice.
            return RETRY_DELAY
        runs = (*(stored or ()), *unstored)
        facts = self._found.collect_facts(name, planned, runs)
        match action := self._decide(name, record, offers, facts, now):
            case Leave(until):
                self._agenda.check_after_next_run(name)
                return until - now
            case Settle(reason):
                if has_store:
                    return None if await self._found.end_if_open(name, planned, reason, runs) else RETRY_DELAY
                self._found.end_unchecked(name, planned, reason, runs)
                return None
            case TakeOver():
                job = self._found.get_job(name)
                assert job is not None
                if has_store:
                    return await self._found.take_over(job, record, action, facts, offers)
                self._found.take_over_unchecked(job, record, action, facts)
                return None
            case _:
                assert_never(action)

    def _decide(
        self, name: str, record: OpenRecord, offers: Sequence[Handoff], facts: JobFacts, now: float
    ) -> TakeOver | Settle | Leave:
        planned = record.planned
        if (closing_record := self._saved.get_closing_record(planned)) is not None:
            return Settle(closing_record.reason)
        is_offered = any(
            offer.planned.identity == planned.identity and offer.from_host == get_writer(record) for offer in offers
        )
        if is_offered and self._earlier_starts.is_logged_as_started(name, planned):
            return Settle(SettleReason.LAUNCHED)
        is_pinned_elsewhere = planned.is_pinned and get_writer(record) != self._retry_log.node
        if is_pinned_elsewhere and self._retry_log.supports_takeover:
            # It was planned before an edit of `clusterPolicy`. A node that lacks the edit starts it without the lock.
            action = decide_in_scan(record, facts, grace=TAKEOVER_GRACE, now=now)
            return Settle(SettleReason.OWNER_MOVED) if isinstance(action, TakeOver) else action
        if is_offered or record == self._found.get_unconfirmed_takeover(name) or self._job_checks.is_renamed(name):
            # No other daemon will make the retry.
            return decide_in_scan(record, facts, grace=None, now=now)
        if not self._job_checks.is_only_claimant(name):
            # The daemon that holds the retry can still start it, and goes first.
            return decide_in_scan(record, facts, grace=TAKEOVER_GRACE, now=now)
        # Take it before it is due, because `status`, `rerun` and `cancel` find only a retry that some node holds.
        action = decide_in_scan(record, facts, grace=None, now=now)
        if isinstance(action, Settle):
            # This node may only be behind with an edit. So its configuration ends a retry only once that is due.
            return decide_in_scan(record, facts, grace=0.0, now=now)
        return action
