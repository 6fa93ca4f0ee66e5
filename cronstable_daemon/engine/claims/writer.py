"""Claims due occurrences in the claim log before they are launched.

``claims.rules`` makes the decisions. This module calls the store, waits, and records the results. The simulator runs it
without an event loop, so it waits only through the objects that it is given.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final, Protocol, assert_never

from attrs import define
from msgspec.structs import replace

from cronstable.model.clock import Clock, EpochSeconds, Instant, Seconds
from cronstable.model.cluster_view import Blocked
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.job import Job, Json
from cronstable.model.lease import Full, Unknown, Won
from cronstable.plugin.contract.lease_store import Claims
from cronstable.plugin.contract.system import Ids
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.handover import HandoverNotes, LocalRuns, NoteStore
from cronstable_daemon.engine.claims.launch import ClaimLauncher
from cronstable_daemon.engine.claims.rules import clocks
from cronstable_daemon.engine.claims.rules.health import LOG_FULL, describe_full_log, describe_silence
from cronstable_daemon.engine.claims.rules.pending import Admitter, LocalFacts
from cronstable_daemon.engine.claims.rules.session import STAND_DOWN_SECONDS, STORE_RETRY_DELAY, Session
from cronstable_daemon.engine.claims.rules.types import (
    Alarm,
    Append,
    AppendAnswered,
    ClockRead,
    Command,
    Logged,
    Read,
    ReadSpan,
    Ready,
    RecordReceived,
    Skip,
    SpanReceived,
    Spawn,
    StandDown,
    Start,
    StartsRefused,
    Trim,
)

CLOCK_CHECK_INTERVAL: Final[Seconds] = 5.0
"""How often the store's clock is read while this node's seems far off."""


class LogListener(Protocol):
    """Receives what happens in the claim log."""

    def record(self, name: str, at: EpochSeconds, decision: Decision) -> None:
        """Record a decision about an occurrence that is not in the log."""

    def record_skip(self, skip: Skip) -> None:
        """Record a skip that the log has accepted."""

    def record_append(self, seconds: Seconds, result: str, /) -> None:
        """Record the duration and the result of an append."""

    def warn(self, kind: str, text: str) -> None:
        """Warn the operator about a problem."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class ClaimWriter:
    """Writes one election's claim log in rounds, and launches the claims that this node wins.

    ``take_over`` adopts or leaves durable runs, and returns the jobs that must wait.
    ``check_abandoned`` looks for claims whose process is gone.
    ``sync_pauses`` applies the pauses in the log, and returns the metadata items for those that the log lacks.
    """

    log: Claims
    _entries: NoteStore
    session: Session
    _claims: ClaimLogClient
    _launch: ClaimLauncher
    _active: LocalRuns
    _admissions: Admitter
    _is_paused: Callable[[Job, EpochSeconds], bool]
    _sync_pauses: Callable[[Session], Mapping[str, Json]]
    _take_over: Callable[[], frozenset[str]]
    _check_abandoned: Callable[[Session], None]
    _reports: LogListener
    _clock: Clock
    _ids: Ids

    def __attrs_post_init__(self) -> None:
        is_unread = self._claims.is_lease_lapsed
        self.notes = HandoverNotes(self._entries, self.session, self._active, is_unread, self._clock, self._ids)
        self._pending = self._claims.pending
        self._clock_read_at: Instant | None = None
        self._behind_at: Instant | None = None  # when this node stood down because of its clock
        self._awaiting_takeover: frozenset[str] = frozenset()

    # -- a round ------------------------------------------------------------------------------------------------------

    async def run_round(self) -> bool:
        """Do the work that is due. Return True if more may be ready at once."""
        session = self.session
        self._follow_term()
        self._pending.forget_old(session.correct(self._clock.now()).wall - 2 * session.due.window)
        if self._claims.may_work(session):
            return await self._lead()
        session.health.stop_leading()
        self._admissions.update()
        if self._claims.has_lost_store:
            # The term ends only when the store answers again. A retry must be free for the next leader before that.
            self._claims.defer_requested()
            self._launch.launch_unclaimed(session)
        if session.term is None:
            if (other := self._claims.other_leader) is not None:
                session.record_other_leader(other, self._claims.boot, self.log.worst_handover)
                session.follow_other_leader(self._clock.now())
            self._take_over()
            await self._come_back_if_corrected()
            # The new leader must learn of runs that outlived this node's term.
            await self.notes.refresh_if_due()
        return False

    def _follow_term(self) -> None:
        if self.session.follow_term(self.log.term, self._clock.now()):
            self._claims.defer_requested()

    async def _lead(self) -> bool:
        """Do a leader's round: open the term, or claim and launch. Return True if more may be ready at once."""
        session = self.session
        session.reopen_if_due(self._clock.now())
        if await self._give_way_if_blocked() or not await self._check_clock():
            return True
        if session.is_open:
            known = await self.notes.read_if_due()
            # The lease may have been lost and won again during the read.
            self._follow_term()
            if not known:
                # The previous leader's runs may block some jobs, and its notes have not been read yet.
                await self._back_off(answered=False)
                return True
            if session.durable and self._claims.open_log is None:
                return False
            self._awaiting_takeover = self._take_over()
            self._check_abandoned(session)
            self._launch.launch_covered(session)
        elif session.is_opening and (problem := session.health.record_opening(self._claims.boot)) is not None:
            self._warn_blocked(problem)
        now = self._clock.now()
        # This also precedes the record that opens a term, so a new leader knows the pauses before its first start.
        pauses = self._sync_pauses(session)
        facts = LocalFacts(self._active.is_active, self._is_paused, self._awaiting_takeover, self._admissions)
        wants = self._pending.plan_append(session, facts, now)
        if pauses:
            wants = replace(wants, metadata={**wants.metadata, **pauses})
        commands = session.feed(Ready(self._ids.token(8), wants), now)
        if session.is_open and not commands:
            session.health.record_success()
        await self._execute_all(commands)
        return bool(commands)

    async def _check_clock(self) -> bool:
        """Read the store's clock again if this node's seems far off. Return False if a request was sent."""
        session = self.session
        asked = self._clock.now()
        lead = clocks.measure_lead(session.state, asked)
        if lead is None and not clocks.is_far_ahead(session.state.ledger, asked.wall):
            return True
        # If this clock has jumped since the last reading, the store's may have jumped with it.
        read_at = self._clock_read_at
        if read_at and asked.boot < read_at.boot + CLOCK_CHECK_INTERVAL and not clocks.has_jumped(read_at, asked):
            if lead is not None:
                text = f"the clock of this node is {lead:.0f} s ahead of the store's: jobs follow the store's clock"
                self._reports.warn("clock-lead", f"{text}; correct the one that is wrong")
            return True
        span = await self.log.span()
        if span is None:
            await self._back_off(answered=False)
        elif self._claims.boot < asked.boot + clocks.MAX_CLOCK_LEAD / 2:
            self._clock_read_at = Instant(asked.wall + self._claims.boot - asked.boot, self._claims.boot)
            session.feed(ClockRead(span.at), self._clock.now())
        return False

    async def _give_way_if_blocked(self) -> bool:
        """Warn if this leader cannot start jobs. Return True if it has left the lease to another node."""
        session, health = self.session, self.session.health
        problem = health.get_problem(self._claims.boot)
        if problem is None or not health.is_failing:
            return False
        self._warn_blocked(problem)
        self._launch.launch_unclaimed(session)
        # Trimming frees a full log within two windows, and another node would find it just as full.
        delay = 3 * session.due.window if problem.cause == LOG_FULL else 2 * self.log.ttl
        if not health.should_give_way(delay):
            return False
        await self._stand_down(self.log.worst_handover)
        return True

    def _warn_blocked(self, problem: Blocked) -> None:
        kind = f"{problem.cause} {self.session.health.outages}"
        self._reports.warn(kind, f"this node leads but cannot start jobs: {problem.text}; {problem.remedy}")

    async def _stand_down(self, seconds: Seconds) -> None:
        self.session.health.give_way(self._claims.boot, seconds)
        await self.log.stand_down(seconds)
        self._follow_term()

    async def _come_back_if_corrected(self) -> None:
        """Compete for the lease again once the clock was set, or has caught up with the log."""
        session = self.session
        since = self._behind_at
        now = self._clock.now()
        if since is None or now.boot >= since.boot + STAND_DOWN_SECONDS:
            return
        if clocks.has_jumped(since, now) or clocks.find_blocking_lag(session.state, session.correct(now)) is None:
            self._behind_at = None
            session.health.record_success()
            await self.log.stand_down(0.0)

    # -- commands -----------------------------------------------------------------------------------------------------

    async def _execute_all(self, commands: Iterable[Command]) -> None:
        for command in commands:
            await self._execute(command)

    async def _execute(self, command: Command) -> None:
        session, log = self.session, self.log
        match command:
            case ReadSpan():
                span = await log.span()
                if span is not None:
                    session.feed(SpanReceived(span), self._clock.now())
                term = session.state.term
                if span is None or (term is not None and term.first_miss is not None):
                    await self._back_off(answered=span is not None)
            case Read(number):
                answer = await log.read(number)
                if answer is None:
                    await self._back_off(answered=False)
                else:
                    session.reset_retry_delay()
                    await self._execute_all(session.feed(RecordReceived(number, answer[0]), self._clock.now()))
            case Append(number, data):
                await self._append(number, data)
            case Spawn(won):
                # Claims from an earlier term wait for the next round, which first adopts the runs ahead of them.
                if session.handover.has_read_notes or not session.durable:
                    await self._launch.launch_all(session, won)
            case StartsRefused(starts, reason):
                for start in starts:
                    self._handle_refusal(start, Reason(reason))
            case Logged(skips):
                self._record_skips(skips)
            case Alarm(kind, text):
                # Each rollback has its own rate limit, so that the warning about one does not suppress the next.
                self._reports.warn(text if kind == "rollback" else kind, text)
            case StandDown(problem):
                session.health.record_failure(problem, self._claims.boot, is_definite=True)
                self._reports.warn(problem.cause, f"{problem.text}: {problem.remedy}")
                self._behind_at = self._clock.now()
                await self._stand_down(STAND_DOWN_SECONDS)
            case Trim(first):
                session.forced_low = first
                self._admissions.update()
                await log.trim(first)
            case _:
                assert_never(command)

    def _handle_refusal(self, start: Start, reason: Reason) -> None:
        if (attempt := self._pending.withdraw(start)) is not None:
            attempt.finish(Decision(Verdict.SKIP if reason is Reason.CLAIM_TAKEN else Verdict.DEFER, reason))
        elif start.attempt == 0 and reason is not Reason.CLAIM_TAKEN:
            self._reports.record(start.job, start.at, Decision(Verdict.DEFER, reason))

    async def _append(self, number: int, data: bytes) -> None:
        session, sent_at = self.session, self._claims.boot
        appended = await self.log.append(number, data)
        self._reports.record_append(self._claims.boot - sent_at, type(appended).__name__.lower())
        # The term may have changed during the append. An answer for the old term does not count for the new one.
        self._follow_term()
        if isinstance(appended, Won) and session.is_open:
            session.health.record_success()
        await self._execute_all(session.feed(AppendAnswered(appended), self._clock.now()))
        if isinstance(appended, Unknown):
            self._reports.warn("unknown", "the claim log did not answer; the same claim is sent again until it does")
            await self._back_off(answered=False)
            return
        low = session.plan_trim(appended)
        if low is not None:
            await self.log.trim(low)
            session.record_trim(low)
        if isinstance(appended, Full):
            session.health.record_failure(describe_full_log(appended.detail), self._claims.boot, is_definite=True)
            await self._wait(answered=False)

    async def _back_off(self, *, answered: bool) -> None:
        if not answered and self.session.term is not None:
            # `FencedClaimLog` keeps its last error, but the protocol `Claims` does not require that.
            problem = describe_silence((getattr(self.log, "error", None) or "").removeprefix("claim log: "))
            self.session.health.record_failure(problem, self._claims.boot, is_definite=False)
        await self._wait(answered=answered)

    async def _wait(self, *, answered: bool) -> None:
        jitter = int(self._ids.token(1), 16) / 255  # one random byte, scaled to between 0 and 1
        await self._clock.sleep(self.session.compute_retry_delay(jitter, answered=answered))

    def _record_skips(self, skips: Sequence[Skip]) -> None:
        for skip in self._pending.record_skips(skips):
            self._reports.record_skip(skip)

    # -- stopping -----------------------------------------------------------------------------------------------------

    async def close(self) -> None:
        """Resolve the pending append, log the started runs, and write the handover note. The caller sets a timeout."""
        session = self.session
        session.closing = True
        session.had_pooled_run = bool(session.runs.pools)
        # The active runs are logged as "draining": this process gives up the lease, but waits for them to end.
        # The next leader counts a draining run as finished unless a note lists it, so the note comes first.
        is_published = session.is_open and bool(session.runs.running)
        if is_published:
            await self.notes.publish()
        delay = STORE_RETRY_DELAY
        while session.term is not None and session.is_open:
            now = self._clock.now()
            # With `flush`, nothing more is claimed. `Ready` yields one append, or none once everything is logged.
            commands = session.feed(Ready(self._ids.token(8), session.plan_stop(now), flush=True), now)
            append = next((command for command in commands if isinstance(command, Append)), None)
            if append is None:
                break
            appended = await self.log.append(append.number, append.data)
            # Only the skips are recorded. A `Spawn` must not start a run now: `return_claims` returns its claims.
            for command in session.feed(AppendAnswered(appended), self._clock.now()):
                if isinstance(command, Logged):
                    self._record_skips(command.skips)
            if isinstance(appended, Unknown | Full):
                await self._clock.sleep(delay)
                delay += STORE_RETRY_DELAY / 2
        if session.must_hand_over and not is_published:
            await self.notes.publish()

    def return_claims(self) -> int:
        """Return the unspawned claims to the next leader, after ``close``. The result is their number."""
        ids = self.session.return_claims()
        self.log.give_back(ids)
        return len(ids)
