"""Follows the terms of one election and decides when the claims driver sweeps, retries and trims."""

import math
from collections.abc import Iterable, Mapping
from itertools import starmap
from typing import Final

from msgspec.structs import replace

from cronstable.model.admission import BACKLOG_BYTES, WAIT_BYTES
from cronstable.model.clock import EpochSeconds, Instant, Seconds
from cronstable.model.decision import ROLLED_BACK, Reason
from cronstable.model.fingerprint import identify_schedule
from cronstable.model.job import Job
from cronstable.model.lease import Appended, Full, HeldTerm
from cronstable_daemon.engine.claims.rules import clocks
from cronstable_daemon.engine.claims.rules import log as claim_log
from cronstable_daemon.engine.claims.rules.gaps import GapTracker, read_backlog
from cronstable_daemon.engine.claims.rules.handover import Handover
from cronstable_daemon.engine.claims.rules.health import LogHealth
from cronstable_daemon.engine.claims.rules.known_jobs import JOB_SNAPSHOT_LIMIT
from cronstable_daemon.engine.claims.rules.reading import find_unseen_loss, remembers_all
from cronstable_daemon.engine.claims.rules.run_tracker import RunTracker, is_from_before_rollback
from cronstable_daemon.engine.claims.rules.sweep import (
    LATE_AFTER,
    CatchUpMode,
    DueOccurrences,
    find_expiry,
    is_claimable,
    is_exclusive,
    make_claimable,
)
from cronstable_daemon.engine.claims.rules.types import (
    IDS_PER_APPEND,
    Alarm,
    Append,
    AppendAnswered,
    ClaimsReturned,
    ClaimState,
    Command,
    Event,
    JobsLoaded,
    Ledger,
    OpenClaim,
    RecordReceived,
    RunKind,
    Spawned,
    SweepResult,
    TermBegan,
    TermEnded,
    TermPhase,
)
from cronstable_daemon.engine.claims.rules.waits import WaitTracker
from cronstable_daemon.engine.claims.rules.withdrawn import WithdrawnJobTracker
from cronstable_daemon.model.open_run import OpenRun

SWEEP_INTERVAL: Final[Seconds] = 1.0
MAX_SWEEP_INTERVAL: Final[Seconds] = 5.0
STARTS_PER_INTERVAL: Final = 2000
"""The number of waiting starts that adds one ``SWEEP_INTERVAL``, because a sweep takes time for each of them."""
OVERLOAD_WINDOWS: Final = 1.5
"""How many catch-up windows a late start may wait. After that, all starts older than one window become a gap."""
STORE_RETRY_DELAY: Final[Seconds] = 0.2
"""Seconds between tries when the store does not answer or a claim record is missing."""
SILENT_STORE_INTERVAL: Final[Seconds] = 2.0
"""Seconds between tries (+/- 20%) when the store stays silent or the log full. It limits load on a shared store."""
STAND_DOWN_SECONDS: Final[Seconds] = 60.0
REOPEN_AFTER: Final[Seconds] = 5.0
TRIM_BATCH_RECORDS: Final = 100
LARGE_RECORD_BYTES: Final = 10 * 1024
"""A larger record is trimmed as soon as possible. Two copies of all metadata would not fit a Kubernetes Lease."""
TERMS_WATCHED: Final = 64
ANNOUNCE_CLAIMS_FOR: Final[Seconds] = 30.0
"""Seconds after the end of a term during which the handover note lists its unlogged starts and returned claims."""


class Session:
    """The claim log state and the driver's timers for the lifetime of one election.

    ``token`` is unique to this process and election. ``window`` and ``mode`` come from ``cluster.catchUp``.
    ``late_starts_at_once`` is ``cluster.catchUp.limit``. It counts over all jobs, and further late starts follow later.
    ``wait_bytes`` is the room in the log for the occurrences that wait for admission.
    ``backlog_bytes`` is the room for the backlog.
    ``runs`` tracks the claimed runs of this process. The caller passes it in, because runs outlive an election.
    """

    def __init__(
        self,
        node: str,
        token: str,
        handover: Handover,
        *,
        window: Seconds,
        mode: CatchUpMode = CatchUpMode.ALL,
        late_starts_at_once: int = 100,
        wait_bytes: int = WAIT_BYTES,
        backlog_bytes: int = BACKLOG_BYTES,
        runs: RunTracker | None = None,
    ) -> None:
        self.mode = mode
        self.late_starts_at_once = late_starts_at_once

        # The loaded jobs.
        self.jobs: dict[str, Job] = {}  # only the jobs that need claims
        self.repeat: frozenset[str] = frozenset()  # the jobs whose interrupted runs are repeated
        self.durable: frozenset[str] = frozenset()  # the jobs whose runs outlive their daemon
        self._has_deadlines = False  # some job has `startingDeadlineSeconds`
        self.withdrawn_jobs = WithdrawnJobTracker()  # removed, disabled or rescheduled by a reload

        # The occurrences and their runs.
        self.due = DueOccurrences(window)  # the undecided occurrences, and each job's next time
        self.left = SweepResult()  # the part of the last sweep that is not appended yet
        self.swept_at = float("-inf")  # boot time
        self.gaps = GapTracker(backlog_bytes)
        self.waits = WaitTracker(wait_bytes)
        self.runs = runs or RunTracker()

        # The terms.
        self.state = ClaimState(node, token, window)
        self.term: HeldTerm | None = None
        self.handover = handover
        self._over_since: float | None = None  # boot time since which the term is over, although the lease is held
        self._ended_at = float("-inf")  # boot time at which this node's last term ended, or its claims were returned
        self._other_terms: dict[object, tuple[float, float]] = {}
        """By leader and fence: the boot times from and until which another node led. The log omits idle times."""

        # The store's failures, and trimming.
        self.health = LogHealth(handover.ttl)
        self._failures = 0  # tries in a row that found the store silent or the log full
        self._was_full = False  # since the last trim
        self._large: set[int] = set()  # the numbers of large records that are not trimmed yet
        self._trimmed_below = 0
        self.forced_low = 0  # a full log was trimmed below this number in this term, without a record that allows it

        # Stopping.
        self.closing = False
        self.had_pooled_run = False  # a run that the leader counts was active when this process began to stop

    def feed(self, event: Event, now: Instant) -> tuple[Command, ...]:
        """Apply an event to the state machine and return its commands."""
        before = self.state
        was_open = self.is_open
        decided = self.state.ledger.decided
        self.state, commands = claim_log.step(self.state, event, now)
        if isinstance(event, Spawned):
            # The most frequent event changes neither the term nor the log.
            return commands
        for record in (event, *commands):
            if isinstance(record, RecordReceived | Append) and len(record.data or b"") > LARGE_RECORD_BYTES:
                self._large.add(record.number)
        if was_open and (not self.is_open or self.state.ledger.decided < decided):
            # The term has ended, or the log was rewound.
            self._forget_term()
            if self.is_open:
                self.due.look_again()
        elif self.is_open and not was_open:
            self._correct_inherited_work(before, self.correct(now))
        elif isinstance(event, AppendAnswered) and isinstance(event.appended, Full):
            # The log may stay full for long. Unclaimed occurrences then expire with the window, as in any other outage.
            self._forget_sweep()
        if any(isinstance(command, Alarm) and command.kind == "rollback" for command in commands):
            # The store may have brought trimmed records back.
            self._trimmed_below = 0
        self._resolve_withdrawn(now)
        self._open_lacked_gap()
        return commands

    def _open_lacked_gap(self) -> None:
        """Open the gap of the jobs that the leader has lacked. That happens once, so a rewind cannot repeat it."""
        known = self.state.known
        if self.is_open and known is not None and known.lacked is not None:
            self.gaps.open_lacked(known.lacked, self.jobs)
            self.state = replace(self.state, known=replace(known, lacked=None))

    def _correct_inherited_work(self, before: ClaimState, now: Instant) -> None:
        """At the start of a term, keep a rollback from bringing back waits and backlog that were already handled.

        Neither branch applies to an ordinary takeover from another leader. ``begin_sweep`` then reads the log as it is.
        """
        ledger = self.state.ledger
        if remembers_all(before, now):
            # This process has seen every record, so its memory is right wherever the log differs.
            self.waits.restore(ledger, before.remembered.metadata)
            still_due = read_backlog(Ledger(metadata=before.remembered.metadata))
            for job, times in read_backlog(ledger).items():
                handled = (at for at in times if at not in still_due.get(job, ()))
                for at in handled:
                    self.gaps.skip(job, at, Reason.STARTED_UNCLAIMED)  # A skip with this reason adds no second row.
        elif find_unseen_loss(before, now):
            # This process has not seen the lost records. They may have started any of this work.
            self.waits.skip_all(ledger, Reason.FATE_UNKNOWN, ROLLED_BACK)
            for job, times in read_backlog(ledger).items():
                for at in times:
                    self.gaps.skip(job, at, Reason.FATE_UNKNOWN, ROLLED_BACK)

    def return_claims(self) -> tuple[str, ...]:
        """End the term, and return the unspawned claims. The result is their run ids."""
        self.state, ids = claim_log.return_claims(self.state)
        self._forget_term()
        return ids

    def follow_other_leader(self, now: Instant) -> None:
        """End the term, and leave the claims that were not started to the node that leads now."""
        self.follow_term(None, now)
        if self.state.pending:
            self.return_claims()
            self._ended_at = now.boot

    def take_returned(self, now: Instant) -> None:
        """Accept the unstarted claims that the handover notes return."""
        listed = self.handover.returned_runs.intersection(self.state.ledger.unstarted)
        # An adopted run is settled by the answer of its engine.
        new = sorted(run for run in listed if run not in self.state.returned_in_memory and not self.runs.knows(run))
        if new:
            self.feed(ClaimsReturned(tuple(new)), now)

    def _forget_term(self) -> None:
        self._forget_sweep()
        self.gaps = GapTracker(self.gaps.capacity)
        self.waits = WaitTracker(self.waits.capacity)
        self.forced_low = 0

    def _resolve_withdrawn(self, now: Instant) -> None:
        if self.is_open and self.state.pending_append is None:
            self.withdrawn_jobs.resolve(self.state.ledger, self.gaps, self.correct(now))

    def record_other_leader(self, leader: object, boot: float, worst_handover: Seconds) -> None:
        """Record that the lease names another node. It may have died one handover ago."""
        until = boot - worst_handover
        since, _ = self._other_terms.pop(leader, (boot, until))
        self._other_terms[leader] = (since, until)
        if len(self._other_terms) > TERMS_WATCHED:
            del self._other_terms[next(iter(self._other_terms))]
        self.withdrawn_jobs.forget(until)

    def _forget_sweep(self) -> None:
        self.left = SweepResult()
        self.due.forget_waiting()
        self.gaps.forget_waiting()

    def correct(self, now: Instant) -> Instant:
        """Return the time by which occurrences are decided: the store's, if this node's clock is far ahead of it."""
        return clocks.correct(self.state, now)

    def add_progress(self, wants: SweepResult, now: Instant) -> SweepResult:
        """Add to the next append how far everything is decided, and the changes to the backlog, waits and results."""
        ledger = self.state.ledger
        metadata, skips = self.gaps.plan_changes(ledger)
        waits, refused = self.waits.plan_changes(ledger)
        through = self.gaps.compute_through(clocks.estimate_store_time(self.state, now))
        if not self.state.full:
            # A full log needs a small record, which lets old ones be trimmed.
            metadata |= self.runs.outcomes.plan_changes(ledger) | waits
        unlogged = self.waits.find_oldest_unlogged(metadata)
        return replace(
            wants,
            skips=(*wants.skips, *skips, *refused),
            metadata=metadata,
            through=through if unlogged is None else min(through, unlogged - 1),
            settled_until=self.gaps.settled_until,
        )

    def load(self, jobs: Iterable[Job], now: Instant, durable: Iterable[str] = ()) -> None:
        """Replace the job set and force a new sweep. ``durable`` names the jobs whose runs outlive their daemon."""
        self.durable = frozenset(durable)
        old, sets = self.jobs, self.state.sets
        self.jobs = {job.name: job for job in jobs if is_claimable(job)}
        self.repeat = frozenset(name for name, job in self.jobs.items() if job.options.rerun_unfinished)
        self._has_deadlines = any(job.options.starting_deadline is not None for job in self.jobs.values())
        self.left = SweepResult()
        self.swept_at = float("-inf")
        claimable = (make_claimable(job, order) for order, job in enumerate(self.jobs.values()))
        if self.due.load(claimable, self.correct(now).wall) and self.is_open:
            # Log that the past is decided, so that the next leader does not catch up what the old calendar excluded.
            wall = min(self.correct(now).wall, clocks.estimate_store_time(self.state, now) or now.wall)
            self.gaps.settled_until = max(self.gaps.settled_until, int(wall))
        self.gaps.expect_any_time()
        soonest = self.due.list_soonest(JOB_SNAPSHOT_LIMIT) if len(self.jobs) > JOB_SNAPSHOT_LIMIT else ()
        self.feed(JobsLoaded({name: identify_schedule(job) for name, job in self.jobs.items()}, soonest), now)
        if sets and self.state.sets is not sets:
            self.withdrawn_jobs.add(old, sets[0], self.state.sets[0], self.correct(now))
            self._resolve_withdrawn(now)

    def follow_term(self, term: HeldTerm | None, now: Instant) -> bool:
        """Switch to the term that is held now. Return True if there is none or if the previous term has ended."""
        if term is not None and self.term is not None and term.fence == self.term.fence:
            return False
        had_term = self.term is not None
        if had_term:
            self.feed(TermEnded(), now)
            self.health.stop_leading()
            self._ended_at = now.boot
        if term is not None:
            self.handover.begin(now.boot)
            self.runs.gone.clear()
            self.runs.outbox.begin_term()
            other_terms = tuple(self._other_terms.values())
            self.feed(TermBegan(term.returned, term.fence, other_terms, term.forgot_until), now)
        self.term = term
        self.left = SweepResult()
        return had_term or term is None

    def _is_announcing(self, boot: float) -> bool:
        """Return True while the handover note must say what became of claims, because this process cannot log it."""
        return self.closing or (self.term is None and boot < self._ended_at + ANNOUNCE_CLAIMS_FOR)

    def list_unlogged_starts(self, boot: float) -> tuple[str, ...]:
        """Return the started run ids that belong in the handover note."""
        return (*self.state.spawned, *self.state.spawning)[:IDS_PER_APPEND] if self._is_announcing(boot) else ()

    def _list_returned(self, boot: float) -> tuple[str, ...]:
        """List the run ids of the claims that the handover note returns."""
        return self.state.returned_in_memory[:IDS_PER_APPEND] if self._is_announcing(boot) else ()

    def encode_note(self, nonce: str, active: Mapping[str, Job], boot: float) -> bytes:
        """Return the handover note of a former leader. ``active`` holds the job of each local run, by run id."""
        unspawned = {*(claim.run_id for claim in self.state.pending), *self.state.returned_in_memory}
        blocking = {}
        pools = {}
        for run, job in active.items():
            if self._can_block(run, job) and run not in unspawned:
                blocking[run] = job.name
                if names := self.runs.pools.get(run):
                    pools[run] = names
        outbox, kept = self.runs.outbox.announce(self.state.ledger)
        return self.handover.encode_note(
            nonce,
            runs=blocking,
            spawned=self.list_unlogged_starts(boot),
            active=(*self.runs.running, *kept),
            results=self.runs.results,
            outbox=outbox,
            pools=pools,
            returned=self._list_returned(boot),
        )

    def begin_refresh_if_due(self, active: Mapping[str, Job], boot: float) -> bool:
        """Return True if a former leader must write or remove its note now."""
        unlogged = bool(self.list_unlogged_starts(boot) or self._list_returned(boot)) or not self.runs.is_idle
        return self.handover.begin_refresh_if_due(unlogged or any(starmap(self._can_block, active.items())), boot)

    def _can_block(self, run_id: str, job: Job) -> bool:
        """Return True if a run of ``job`` can keep the leader from starting another run."""
        return is_exclusive(job) or run_id in self.runs.pools

    @property
    def must_hand_over(self) -> bool:
        """Whether a stopping process has to keep a handover note."""
        return self.term is not None or not self.runs.is_idle or self.had_pooled_run

    def plan_stop(self, now: Instant) -> SweepResult:
        """Return what a stopping leader must log."""
        runs = self.runs
        wants = SweepResult(
            ended=tuple(runs.iter_ends()), draining=tuple(runs.running), confirmed=tuple(runs.confirmed)
        )
        if not self.is_open or self.state.pending_append is not None:
            return wants
        wants = self.add_progress(wants, now)
        return replace(wants, metadata={**wants.metadata, **runs.outbox.plan_changes(self.state.ledger, self.handover)})

    def find_returned(self) -> dict[str, tuple[str, EpochSeconds]]:
        """Return the job and the scheduled time of each returned claim that is not decided again yet, by run id."""
        unstarted = self.state.ledger.unstarted
        return {run: unstarted[run] for run in sorted(unstarted.keys() & claim_log.collect_returned(self.state))}

    def find_expired(self, wall: float) -> dict[str, str]:
        """Return why the returned claims that have waited too long are skipped, by run id."""
        ledger = self.state.ledger
        expired: dict[str, str] = {}
        for run_id, (name, at) in self.find_returned().items():
            job = self.jobs.get(name) if ledger.get_last_attempt(name, at) == 0 else None
            # An occurrence that has waited for admission is late only from its claim on.
            waited = ledger.decisions[at][name].at - at if name in self.runs.ruled else 0
            if job is not None and (reason := find_expiry(job, at, ledger, wall, self.due.window + waited)):
                expired[run_id] = reason
        return expired

    def find_abandoned(self) -> list[OpenRun]:
        """Return the open claims whose fate this leader has to find out."""
        return self.runs.find_abandoned(self.state, self.handover, self.durable) if self.is_open else []

    def record_gone(self, run_id: str, now: Instant, *, may_resend: bool) -> None:
        """Record that an adopted run cannot be followed. Its start is sent again, or else its claim is abandoned."""
        if (claim := self.state.ledger.open.get(run_id)) is not None:
            self.runs.gone[run_id] = may_resend and run_id not in self.runs.confirmed and self.can_resend(claim, now)

    def can_resend(self, claim: OpenClaim, now: Instant) -> bool:
        """Return True if it is not too late to send the start of a durable run to its idempotent runner again."""
        job = self.jobs.get(claim.job)
        if job is None or claim.confirmed or claim.kind is RunKind.OVERDUE or self.mode is CatchUpMode.NONE:
            return False
        if is_from_before_rollback(self.state.ledger, claim):
            return False
        deadline = job.options.starting_deadline
        now = self.correct(now)
        # An engine may have executed an older run and forgotten it.
        return now.wall <= claim.since + self.due.window and (deadline is None or now.wall <= claim.at + deadline)

    @property
    def is_open(self) -> bool:
        """Whether this term's open record is in the log."""
        return claim_log.is_open(self.state)

    @property
    def has_read_log_and_notes(self) -> bool:
        """Whether this term is open, and has also read the handover notes."""
        return claim_log.is_open(self.state) and self.handover.has_read_notes

    @property
    def is_opening(self) -> bool:
        """Whether this term is reading the log or appending its open record."""
        return self.state.term is not None and self.state.term.phase not in (TermPhase.OPEN, TermPhase.OVER)

    def reopen_if_due(self, now: Instant) -> None:
        """Reopen the term after a delay if the store refused an append but this node still holds the lease.

        Also reopen it instead of resending claims whose occurrences have left the window.
        """
        term, unanswered = self.state.term, self.state.pending_append
        if unanswered is not None and unanswered.record.starts and self._is_outdated(unanswered.record.head.at, now):
            self.feed(TermBegan(), now)
        elif term is None or term.phase is not TermPhase.OVER:
            self._over_since = None
        elif self._over_since is None:
            self._over_since = now.boot
        elif now.boot >= self._over_since + REOPEN_AFTER:
            self._over_since = None
            self.feed(TermBegan(), now)

    def _is_outdated(self, wall: float, now: Instant) -> bool:
        return self.correct(now).wall > wall + max(self.due.window, LATE_AFTER)

    @property
    def sweep_interval(self) -> Seconds:
        """The time for which the rest of a sweep stays valid. Only a sweep checks ``startingDeadlineSeconds``."""
        waiting = 0 if self._has_deadlines else len(self.left.starts) + len(self.left.later)
        return min(MAX_SWEEP_INTERVAL, SWEEP_INTERVAL * (1 + waiting // STARTS_PER_INTERVAL))

    def begin_sweep(self, now: Instant) -> None:
        """Open a gap for the occurrences that have left the window. An outdated sweep's unclaimed ones count too."""
        if self.gaps.swept is not None and (self._is_outdated(self.gaps.swept, now) or self._is_overloaded(now)):
            self._forget_sweep()
        self.gaps.begin_sweep(self.state, now.wall)
        self.waits.follow(self.state.ledger)

    def _is_overloaded(self, now: Instant) -> bool:
        """Return True if an occurrence of this term has waited ``OVERLOAD_WINDOWS``, and its job has a newer one."""
        opened_at = math.inf if self.state.term is None else self.state.term.opened_at
        cutoff = now.wall - OVERLOAD_WINDOWS * max(self.due.window, LATE_AFTER)
        old = (start for start in self.left.later if opened_at <= start.at < cutoff)
        return any(self.due.has_newer(start.job, start.at) for start in old)

    def is_settled(self, job: str, at: EpochSeconds) -> bool:
        """Return True if the first attempt of an occurrence is claimed or skipped, or never will be."""
        ledger, swept = self.state.ledger, self.gaps.swept
        if swept is None:
            return False
        is_unswept = at > swept or self.due.is_kept(job, at)
        if is_unswept and not ledger.is_claimed(job, at):
            return False
        return not (self.waits.has(job, at) or self.gaps.covers(job, at, ledger))

    def compute_sleep(self, now: Instant, *, may_work: bool, longest: Seconds = SWEEP_INTERVAL) -> Seconds:
        """Return the seconds that the driver may sleep unless it is woken. ``longest`` applies when nothing is due."""
        if self.term is None:
            return longest
        if not self.is_open or not may_work:
            return STORE_RETRY_DELAY
        longest = max(0.001, min(longest, self.runs.compute_flush_time(self.state) - now.boot))
        next_at = self.due.next_at
        return longest if next_at is None else max(0.001, min(longest, next_at - self.correct(now).wall))

    def compute_retry_delay(self, jitter: float, *, answered: bool) -> Seconds:
        """Count a failed try and return the seconds until the next. ``jitter`` is a random number from 0 to 1.

        The delay is longer once the store has been silent, or the log full, twice in a row.
        """
        self._failures = 0 if answered else self._failures + 1
        return STORE_RETRY_DELAY if self._failures < 2 else SILENT_STORE_INTERVAL * (0.8 + 0.4 * jitter)

    def reset_retry_delay(self) -> None:
        """Reset the retry delay after the store has answered."""
        self._failures = 0

    def plan_trim(self, appended: Appended) -> int | None:
        """Record the result of an append. Return the record number below which to trim now, or None."""
        is_full = isinstance(appended, Full)
        if not is_full:
            self._failures = 0
        self._was_full = self._was_full or is_full
        low = self.state.ledger.low
        is_urgent = self._was_full or min(self._large, default=low) < low
        batch = 1 if is_urgent else TRIM_BATCH_RECORDS
        return low if low >= self._trimmed_below + batch else None

    def record_trim(self, low: int) -> None:
        """Record that a trim below record ``low`` was requested."""
        self._trimmed_below = low
        self._was_full = False
        self._large = {number for number in self._large if number >= low}
