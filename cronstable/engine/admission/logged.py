"""Connects the waiting line to the claim log: its waiting occurrences, its open claims and its results."""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import Final

from cronstable.engine.admission.rules.breaks import is_overtaken
from cronstable.engine.admission.rules.queue import Line, Waiter, explain_overflow
from cronstable.engine.admission.rules.statuses import Statuses
from cronstable.engine.admission.surroundings import Surroundings, excuse_pause, get_detail
from cronstable.engine.claims.local import NOT_NOW, LocalClaims
from cronstable.engine.claims.rules.metadata import WAIT, is_waiting
from cronstable.engine.claims.rules.results import Result
from cronstable.engine.claims.rules.session import Session
from cronstable.engine.claims.rules.types import Skip, Start
from cronstable.engine.claims.rules.waits import Wait, Waits
from cronstable.model.admission import WAIT_BYTES, ActiveAttempt, AdmissionRequest
from cronstable.model.attempt import Attempt, Cause
from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.job import ClusterPolicy, Job, OnMissed
from cronstable.model.runs import Outcome, Trigger

RECENT: Final[Seconds] = 60.0
"""Without a claim log, how late an occurrence may ask for its parents and still find them in memory."""


class LoggedWaits:
    """Puts the waiting occurrences of the current term into the line, and the line's answers into the log."""

    def __init__(self, *, line: Line, statuses: Statuses, claims: LocalClaims, daemon: Surroundings) -> None:
        self._line = line
        self._statuses = statuses
        self._claims = claims
        self._daemon = daemon
        self.held: Mapping[str, ActiveAttempt] = {}
        """The manual runs for which other nodes hold room, by run id."""
        self._waits: Waits | None = None  # of the term that is followed
        self._own: dict[ActiveAttempt, None] = {}  # the attempts in the line that stand for `_waits`
        self._bound: dict[ActiveAttempt, Waiter] = {}  # other attempts that were decided by this term's log
        self._leaving: dict[str, ActiveAttempt] = {}  # no longer in `held`, but maybe in a note that is not read yet
        self._trimmed_below = 0  # at the last look for waits that the log has lost
        self._tidy_at = 0  # the size of `_bound` at which those that have left the line are dropped

    @property
    def is_open(self) -> bool:
        """Whether this node has read the log and the handover notes of its term, as of the last ``follow``."""
        return self._waits is not None

    def needs_log(self, attempt: Attempt) -> bool:
        """Return True for a retry or a missed occurrence that will be claimed once it is admitted."""
        job = attempt.job
        if attempt.scheduled_at is None or not self._claims.needs_claim(job):
            return False
        is_unclaimed = job.options.cluster_policy is ClusterPolicy.PREFER_LEADER and self._claims.has_lost_store
        return attempt.cause is Cause.MISSED or (attempt.cause is Cause.RETRY and not is_unclaimed)

    def bind(self, waiter: Waiter) -> None:
        """Send an attempt back when the term ends, because another leader may then fill its room."""
        if len(self._bound) >= self._tidy_at:
            self._bound = {key: each for key, each in self._bound.items() if self._line.has(key)}
            self._tidy_at = 2 * len(self._bound)
        self._bound[waiter.key] = waiter

    def send_back(self, key: ActiveAttempt) -> None:
        """Take a missed occurrence out of the line, because a newer one has replaced it in the backlog."""
        if (waiter := self._bound.get(key)) is not None and waiter.is_backlog:
            self._line.dismiss(waiter, NOT_NOW)

    def give_up(self, key: ActiveAttempt) -> None:
        """Take an occurrence from the log's waits, because it is to start without a claim."""
        if key in self._own:
            del self._own[key]
            self._line.withdraw(key)
            self._skip(Start(key.job, key.scheduled_at or 0), Decision(Verdict.SKIP, Reason.STARTED_UNCLAIMED))

    def recall(self, pools: Collection[str]) -> None:
        """Decide again on the admitted occurrences in ``pools``, whose room a run without a claim has taken."""
        session = self._claims.session
        if session is None or session.waits is not self._waits or session.state.pending_append is not None:
            return
        # An occurrence whose claim has just been won must not wait again.
        session.waits.follow(session.state.ledger)
        for start in tuple(session.waits.released):
            key = ActiveAttempt(start.job, start.at, start.attempt)
            if self._line.occupancy.is_admitted(key) and any(
                p in pools for p in self._line.rules.list_pools(start.job)
            ):
                self._own.pop(key, None)
                self._line.withdraw(key)
                session.waits.recall(start.job, start.at)

    def find_horizon(self, job: str) -> EpochSeconds:
        """Return the time after which occurrences may not have asked for the results of ``job`` yet."""
        session, recent = self._claims.session, int(self._claims.wall - RECENT)
        if session is None or self._waits is None or job not in session.jobs:
            return recent
        return session.state.ledger.decided

    def load(self) -> None:
        """Skip the waiting occurrences of jobs that a reload has taken out of the log."""
        for key in tuple(self._own) if self._waits is not None else ():
            job = self._daemon.jobs.get(key.job)
            if job is None or not self._claims.needs_claim(job):
                self._line.withdraw(key)
                self._skip(Start(key.job, key.scheduled_at or 0), Decision(Verdict.SKIP, Reason.DISABLED))

    def keep_counting(self, runs: Mapping[str, ActiveAttempt]) -> None:
        """Count runs that have left ``held`` until the notes are read again. A stopping node lists them only there."""
        if runs and (session := self._claims.open_session) is not None:
            self._leaving.update(runs)
            session.handover.read_again(self._claims.boot)
            self._claims.wake()

    # -- from the log -------------------------------------------------------------------------------------------------

    def follow(self) -> None:
        """Bring the line up to date with the log."""
        session = self._claims.session
        if session is None or not (session.is_open and session.handover.has_read_notes):
            self._switch(None)
            return
        self._switch(session.waits)
        ledger = session.state.ledger
        session.waits.follow(ledger)
        for job, at in self._statuses.results.follow(ledger, session.handover.results):
            self._statuses.reopen(job, at)
            self._line.touch(job, at)
        if not self._line.rules.by_job and session.waits.is_idle:
            return
        self._set_logged(self._list_active(session))
        for start in session.waits.take_done():
            if (key := ActiveAttempt(start.job, start.at, start.attempt)) in self._own:
                del self._own[key]
                self._line.withdraw(key)
        for wait in session.waits.take_new():
            self._enter(session, wait)
        self._miss_trimmed(session)
        if session.state.full:
            self._miss_stuck(session)
        self._line.occupancy.counts_admitted = not self._claims.has_lost_store and self._claims.blocked is None

    def _miss_trimmed(self, session: Session) -> None:
        """Record as missed the waits that a full log has lost by trimming. The next leader would not find them."""
        ledger, low = session.state.ledger, max(session.state.ledger.low, session.forced_low)
        if low == self._trimmed_below:
            return
        self._trimmed_below = low
        for key in tuple(self._own):
            memo, job, at = ledger.memos.get(WAIT + key.job), session.jobs.get(key.job), key.scheduled_at or 0
            if job is not None and memo is not None and memo.number < low and is_waiting(ledger, key.job, at):
                self._line.withdraw(key)
                skip = excuse_pause(self._daemon, job, explain_overflow("the claim log is full"))
                # The skip may never be logged, so it gets its row now.
                self._daemon.record(job, at, skip, key.attempt)
                self._skip(Start(key.job, at), skip)

    def _miss_stuck(self, session: Session) -> None:
        """Apply the rule for lateness to the admitted occurrences that a full log has held up for a whole window."""
        oldest = self._claims.wall - self._claims.window
        for start in session.waits.list_stuck(oldest):
            job = session.jobs.get(start.job)
            if job and (job.options.on_missed == OnMissed.SKIP or is_overtaken(job, start.at, start.at, oldest)):
                self._line.withdraw(ActiveAttempt(start.job, start.at))
                self._skip(start, excuse_pause(self._daemon, job, Decision(Verdict.SKIP, Reason.OUTSIDE_WINDOW)))

    def _switch(self, waits: Waits | None) -> None:
        if waits is self._waits:
            return
        self._waits, own, bound = waits, self._own, self._bound
        self._own, self._bound = {}, {}
        for key in own:
            self._line.withdraw(key)
        for key, waiter in bound.items():
            self._line.dismiss(waiter, NOT_NOW)
            self._line.withdraw(key)
        self._set_logged({})
        self._line.occupancy.counts_admitted = True
        for job, at in self._statuses.list_known():
            self._statuses.forget(job, at)
            self._line.touch(job, at)

    def _list_active(self, session: Session) -> dict[str, ActiveAttempt]:
        """Return the open claims without a known result, and the other runs that notes and bulletins list."""
        claims, notes = session.state.ledger.open, session.handover
        listed = notes.find_remote_runs(self._claims.boot)
        shared = session.runs.announced
        active = {run: ActiveAttempt(job) for job, runs in listed.items() if job in shared for run in runs}
        self._leaving = self._leaving if notes.is_outdated else {}
        active |= {**self._leaving, **self.held}
        active |= {run: ActiveAttempt(claim.job, claim.at, claim.attempt) for run, claim in claims.items()}
        return {run: each for run, each in active.items() if not (run in notes.results or session.runs.has_ended(run))}

    def _set_logged(self, runs: dict[str, ActiveAttempt]) -> None:
        for attempt in self._line.occupancy.set_logged(runs):
            self._line.touch(attempt.job, attempt.scheduled_at)

    def _enter(self, session: Session, wait: Wait) -> None:
        start, oldest = wait.start, self._claims.wall - self._claims.window
        key, job = ActiveAttempt(start.job, start.at, start.attempt), session.jobs.get(start.job)
        if job is None:
            self._skip(start, Decision(Verdict.SKIP, Reason.DISABLED))
        elif self._line.has(key) or (start.attempt == 0 and self._daemon.has_started(start.job, start.at)):
            # It started while the store was away, or the store has forgotten its claim.
            self._skip(start, Decision(Verdict.SKIP, Reason.STARTED_UNCLAIMED))
        elif wait.is_kept and not start.attempt and is_overtaken(job, start.at, _find_break(session, job), oldest):
            self._skip(start, excuse_pause(self._daemon, job, Decision(Verdict.SKIP, Reason.OUTSIDE_WINDOW)))
        else:
            request = AdmissionRequest(
                job, start.at, start.attempt, Trigger.CATCHUP if start.late else Trigger.SCHEDULE
            )
            since = self._claims.wall if start.late or not wait.is_kept else start.at
            answer = partial(self._answer, session, start)
            self._own[key] = None
            if start.attempt:
                # Any result of the rerun outranks this one. An earlier success must not count in the meantime.
                self._statuses.results.add(start.job, start.at, Result(Outcome.SKIPPED, start.attempt))
            self._statuses.reopen(start.job, start.at)
            self._line.enter(Waiter(key, request, answer, False, since, wait.deadline, not_before=start.at))

    # -- into the log -------------------------------------------------------------------------------------------------

    def add_reruns(self, starts: Sequence[Start]) -> bool:
        """Have further attempts logged. Return False if they find no room, and raise ``OSError`` without a term."""
        self.follow()
        if self._waits is None:
            raise OSError("the leader has changed")
        self._claims.wake()
        return self._waits.add_all(starts)

    def _answer(self, session: Session, start: Start, waiter: Waiter, answer: Decision) -> None:
        if self._waits is not session.waits:
            return
        job = waiter.request.job
        if answer.verdict is Verdict.SKIP:
            self._skip(start, excuse_pause(self._daemon, job, answer))
        elif answer.verdict is Verdict.DEFER:
            if session.waits.keep(start.job, start.at, None if waiter.deadline is None else math.ceil(waiter.deadline)):
                self._daemon.record(job, start.at, answer, start.attempt)
            else:
                self._line.dismiss(
                    waiter, explain_overflow(f"waiting attempts fill their {WAIT_BYTES >> 10} KiB in the log")
                )
        else:
            session.waits.release(start.job, start.at, self._claims.wall)
        self._claims.wake()

    def _skip(self, start: Start, decision: Decision) -> None:
        if self._waits is not None and self._waits.has(start.job, start.at):
            self._waits.skip(Skip(start.job, start.at, decision.reason, get_detail(decision)))
            self._claims.wake()


def _find_break(session: Session, job: Job) -> EpochSeconds:
    """Return the time after which no leader has taken up the job's occurrences."""
    ledger = session.state.ledger
    since = ledger.decided
    while (at := job.schedule.next_after(since)) is not None and (
        is_waiting(ledger, job.name, at) or ledger.get_decision(job.name, at) is not None
    ):
        since = at
    return since
