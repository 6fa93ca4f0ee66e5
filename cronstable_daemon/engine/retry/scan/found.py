"""Carries out what the scan has decided about a stored retry: resumes it, takes it over or ends it."""

import logging
from collections.abc import Sequence
from functools import partial

from attrs import define

from cronstable.model.clock import Seconds
from cronstable.model.job import Job
from cronstable.model.policies import NO_RETRIES
from cronstable.model.runs import RunRecord
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.retry.ends import END_MESSAGES, NODE_GONE, NOT_LEFT, NOT_STARTED, OWNER_MOVED, RetryEnds
from cronstable_daemon.engine.retry.job_checks import JobChecks
from cronstable_daemon.engine.retry.manager import RetryManager
from cronstable_daemon.engine.retry.record_log import RetryLog
from cronstable_daemon.engine.retry.rules.decisions import JobFacts, TakeOver, find_failed_run, is_failure
from cronstable_daemon.engine.retry.rules.edits import find_policy
from cronstable_daemon.engine.retry.rules.ownership import ChangeResult, take_over
from cronstable_daemon.engine.retry.rules.records import Handoff, OpenRecord, Pending, PlannedAttempt, SettleReason
from cronstable_daemon.engine.retry.saved.closing import RetryClosing
from cronstable_daemon.engine.retry.saved.saving import SavedRetries
from cronstable_daemon.engine.retry.scan.agenda import POLL_INTERVAL, RETRY_DELAY
from cronstable_daemon.engine.retry.scan.inherited import InheritedRetries
from cronstable_daemon.engine.scope import JobScopes, OtherRetry


@define(kw_only=True, eq=False, repr=False, slots=False)
class FoundRetries:
    """The facts and actions that the parts of the scan share. The caller holds the job's ``RetryLog.get_lock``.

    ``runs`` are always the job's latest history rows.
    """

    _retries: RetryManager
    _saved: SavedRetries
    _closing: RetryClosing
    _inherited: InheritedRetries
    _retry_ends: RetryEnds
    _retry_log: RetryLog
    _job_checks: JobChecks
    _gate: Gate
    _scopes: JobScopes
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._unconfirmed: dict[str, Pending] = {}  # by job

    # -- facts --------------------------------------------------------------------------------------------------------

    def get_job(self, name: str) -> Job | None:
        """Return the configured job, or None if it was removed."""
        return self._gate.jobs.get(name)

    def is_known(self, name: str, planned: PlannedAttempt) -> bool:
        """Return True if this daemon has the attempt's sequence, or has closed the attempt."""
        first = self._retries.get_first_run(name)
        has_sequence = first is not None and first.run_id == planned.first_run_id
        return has_sequence or self._saved.get_closing_record(planned) is not None

    def collect_facts(self, name: str, planned: PlannedAttempt, runs: Sequence[RunRecord]) -> JobFacts:
        """Return what the decisions of ``rules/decisions.py`` need to know of the job."""
        if (job := self.get_job(name)) is None:
            return JobFacts(exists=False, enabled=False, reboot=False, policy=NO_RETRIES)
        if self._scopes.get_retry_rule(job) is OtherRetry.LEAVE:
            runs = [run for run in runs if run.node in (None, self._retry_log.node)]
        return JobFacts(
            exists=True,
            enabled=job.options.enabled,
            reboot=job.schedule.reboot and not job.schedule.timed,
            policy=find_policy(job, planned),
            deadline=job.options.starting_deadline,
            runs=runs,
            current=self._retries.get_first_run(name),
            can_repeat=self._job_checks.can_repeat(job, planned),
        )

    def get_unconfirmed_takeover(self, name: str) -> Pending | None:
        """Return the record of this daemon's last takeover, if that has failed. The store may have it all the same."""
        return self._unconfirmed.get(name)

    def forget_unconfirmed_takeover(self, name: str) -> None:
        """Forget the job's failed takeover."""
        self._unconfirmed.pop(name, None)

    # -- continuing a retry -------------------------------------------------------------------------------------------

    def resume(self, job: Job, pending: Pending, delay: Seconds, runs: Sequence[RunRecord], *, is_stored: bool) -> None:
        """Continue a retry whose record has this node's name. It is due in ``delay`` seconds."""
        self._retries.resume(job, pending, delay, find_failed_run(job.name, pending.planned, runs), is_stored=is_stored)

    async def take_over(
        self, job: Job, seen: OpenRecord, action: TakeOver, facts: JobFacts, offers: Sequence[Handoff]
    ) -> Seconds | None:
        """Make a retry this node's if ``seen`` is its latest record. Return the delay until a new try, or None."""
        pending = self._make_pending(action, (seen, *offers))
        result = await self._retry_log.execute(job.name, take_over(seen, pending, offers))
        has_same_sequence = self._retries.get_first_run(job.name) == facts.current
        if result is not ChangeResult.DONE or not has_same_sequence:
            self._unconfirmed[job.name] = pending
            return RETRY_DELAY if result is ChangeResult.UNKNOWN else POLL_INTERVAL
        self._resume_taken(job, pending, facts, is_stored=True)
        return None

    def take_over_unchecked(self, job: Job, seen: OpenRecord, action: TakeOver, facts: JobFacts) -> None:
        """Make an offered retry this node's while the store is away. Its claim keeps it from starting twice."""
        self._resume_taken(job, self._make_pending(action, (seen,)), facts, is_stored=False)

    def _make_pending(self, action: TakeOver, known: Sequence[OpenRecord]) -> Pending:
        retry_log, planned = self._retry_log, action.planned
        # An outbox entry may say that a "launched" record led to no start. Copy that, because the entry is removed.
        same = (record for record in known if record.planned.identity == planned.identity)
        revoked_tokens = tuple(dict.fromkeys(token for record in same for token in record.revoked_tokens))
        token = retry_log.make_token()
        now = retry_log.read_time()
        return Pending(planned, retry_log.node, token, now, action.claimed_from, retry_log.boot_id, revoked_tokens)

    def _resume_taken(self, job: Job, pending: Pending, facts: JobFacts, *, is_stored: bool) -> None:
        self.forget_unconfirmed_takeover(job.name)
        self._log.info(
            "job %s: retry %d is taken over from %s", job.name, pending.planned.attempt, pending.claimed_from
        )
        delay = max(0.0, pending.planned.not_before - self._retry_log.read_time())
        self.resume(job, pending, delay, facts.runs, is_stored=is_stored)

    # -- ending a retry -----------------------------------------------------------------------------------------------

    async def end_if_open(
        self, name: str, planned: PlannedAttempt, reason: SettleReason, runs: Sequence[RunRecord]
    ) -> bool:
        """End and report a retry, unless the store shows that another daemon was first. Return False to try again."""
        record = self._retry_log.make_closing_record(reason, planned)
        report = partial(self._report, name, planned, reason, runs)
        offers = tuple(self._inherited.get_offers(name).values())
        return (await self._closing.close_if_open(name, planned, record, report, offers=offers)).is_final

    def end_unchecked(
        self, name: str, planned: PlannedAttempt, reason: SettleReason, runs: Sequence[RunRecord]
    ) -> None:
        """End and report a retry without asking the store, because that is local or does not answer."""
        record = self._retry_log.make_closing_record(reason, planned)
        self._closing.close_unchecked(name, planned, record, partial(self._report, name, planned, reason, runs))

    def end_lost_launch(self, job: Job, planned: PlannedAttempt, runs: Sequence[RunRecord]) -> None:
        """End and report a retry that was launched and never started."""
        record = self._retry_log.make_closing_record(SettleReason.CANCELLED, planned)
        report = partial(self._abandon, job.name, job, planned, NOT_STARTED, runs)
        self._closing.close_unchecked(job.name, planned, record, report)

    async def end_for_former_node(
        self, name: str, job: Job | None, planned: PlannedAttempt, *, is_reported: bool
    ) -> bool:
        """End the retry of a node that is gone for good, and report it unless it is. Return False to try again."""
        record = self._retry_log.make_closing_record(SettleReason.OWNER_MOVED, planned)
        report = None if is_reported else partial(self._abandon, name, job, planned, NODE_GONE, ())
        return (await self._closing.close_if_open(name, planned, record, report)).is_final

    def end_reported_by_leader(self, name: str, planned: PlannedAttempt) -> None:
        """End a retry in the local store. The leader that has inherited its outbox entry reports the failure."""
        self._retry_ends.abandon(name, planned.scheduled_at, planned.attempt, OWNER_MOVED)
        self._retry_log.write(name, self._retry_log.make_closing_record(SettleReason.OWNER_MOVED, planned))

    def _report(self, name: str, planned: PlannedAttempt, reason: SettleReason, runs: Sequence[RunRecord]) -> None:
        """Log why a retry will not be made, and report the failure before it if ``reason`` makes that permanent."""
        job = self._gate.find_job(name)  # A renamed job loses its retry, but still has reporters.
        if reason is SettleReason.OWNER_MOVED:
            is_lone = self._scopes.get_retry_rule(job) is OtherRetry.INHERIT
            self._abandon(name, job, planned, NOT_LEFT if is_lone else OWNER_MOVED, runs)
        elif is_failure(reason) and self.get_job(name) is None:
            # A job that is gone under this name may have no reporters, so a history row tells of the end.
            self._abandon(name, job, planned, END_MESSAGES[reason], runs)
        else:
            self._retry_ends.announce(name, planned.attempt, END_MESSAGES[reason])
            if is_failure(reason) and job is not None:
                self._retry_ends.give_up(job, find_failed_run(name, planned, runs))

    def _abandon(
        self, name: str, job: Job | None, planned: PlannedAttempt, why: str, runs: Sequence[RunRecord]
    ) -> None:
        self._retry_ends.abandon(name, planned.scheduled_at, planned.attempt, why)
        if job is not None:
            self._retry_ends.give_up(job, find_failed_run(name, planned, runs))
