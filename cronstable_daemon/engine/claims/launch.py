"""Passes won claims to the launcher. ``claims.rules.pending`` decides which of them may start."""

from collections.abc import Iterable, Mapping
from typing import Protocol

from attrs import define

from cronstable.model.clock import Clock, EpochSeconds
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.job import Job
from cronstable.system.wakeup import Wakeup
from cronstable_daemon.engine.claims.client import NOT_NOW, ClaimLogClient
from cronstable_daemon.engine.claims.handover import LocalRuns
from cronstable_daemon.engine.claims.rules.pending import LAUNCH_BATCH_SIZE, LAUNCH_TIMEOUT, explain_launch, is_retry
from cronstable_daemon.engine.claims.rules.session import STORE_RETRY_DELAY, Session
from cronstable_daemon.engine.claims.rules.types import Claim
from cronstable_daemon.engine.runs.launcher import OwnClaim
from cronstable_daemon.model.attempt import Attempt, Cause


class JobGate(Protocol):
    """The part of ``Gate`` that a launch needs."""

    @property
    def jobs(self) -> Mapping[str, Job]: ...
    def check_ownership(self, job: Job) -> Decision: ...


class RunStarter(Protocol):
    """Starts the run of an attempt. In the daemon, this is an ``AdmittingLauncher``, which wraps the ``Launcher``."""

    def launch(self, attempt: Attempt, decision: Decision, claim: OwnClaim | None) -> Decision: ...


@define(kw_only=True, eq=False, repr=False, slots=False)
class ClaimLauncher:
    """Launches claims, and the occurrences that may start without one because the store has stopped answering."""

    _claims: ClaimLogClient
    _gate: JobGate
    _launcher: RunStarter
    _active: LocalRuns
    _progress: Wakeup
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._pending = self._claims.pending

    async def launch_all(self, session: Session, claims: tuple[Claim, ...]) -> None:
        """Launch the claims in order, in batches. Each run checks the lease deadline again before its spawn."""
        pending = self._pending
        if len(claims) > LAUNCH_BATCH_SIZE:
            self._active.ends.defer(self)
        for batch in pending.split_into_batches(claims):
            for claim in batch:
                self._launch(session, claim)
            end = self._claims.boot + LAUNCH_TIMEOUT
            while pending.list_launching(session, batch):
                self._progress.clear()
                await self._progress.wait(max(0.0, end - self._claims.boot))
                if self._claims.boot >= end:
                    pending.stop_waiting(session, batch, self._clock.now())
            if not self._claims.may_work(session):
                return
        if pending.has_unlaunched(session):
            await self._clock.sleep(STORE_RETRY_DELAY)

    def end_burst(self) -> None:
        """Stop deferring the ends of runs. ``launch_all`` defers them when it has more than one batch of claims."""
        self._active.ends.release(self)

    def _launch(self, session: Session, claim: Claim) -> None:
        name, pending = claim.start.job, self._pending
        # Record deferred run ends first, because one of them may end this attempt's retry sequence.
        self._active.ends.flush(name)
        attempt = pending.prepare_launch(session, claim, self._gate.jobs.get(name), self._clock.now())
        if attempt is None:
            if not is_retry(claim.start) and (missed := pending.withdraw(claim.start)) is not None:
                missed.finish(Decision(Verdict.SKIP, Reason.DISABLED))
            return
        own = _OwnClaim(claim, session, self._claims, self._progress, self._clock)
        decision = self._launcher.launch(attempt, explain_launch(claim), own)
        refusal = None if decision.verdict is Verdict.RUN else decision
        pending.record_launch(session, claim, refusal, self._active.is_waiting(name, claim.run_id), self._clock.now())

    def launch_unclaimed(self, session: Session) -> None:
        """Start PreferLeader occurrences without a claim if the store became unreachable after they were due."""
        self._launch_without_claim(session, self._pending.take_unclaimed(session, self._gate.jobs, self._clock.now()))

    def launch_covered(self, session: Session) -> None:
        """Start PreferLeader occurrences without a claim in the first seconds of a new log."""
        self._launch_without_claim(session, self._pending.take_covered(session))

    def _launch_without_claim(self, session: Session, occurrences: Iterable[tuple[Job, EpochSeconds]]) -> None:
        for job, at in occurrences:
            decision = self._gate.check_ownership(job)
            if decision.verdict is Verdict.RUN:
                self._pending.record_unclaimed_start(session, job, at, self._clock.now())
                self._launcher.launch(Attempt(job, Cause.DUE, at), decision, None)


@define(eq=False, repr=False)
class _OwnClaim:
    """Implements the launcher's ``OwnClaim``."""

    _claim: Claim
    _session: Session
    _claims: ClaimLogClient
    _progress: Wakeup
    _clock: Clock

    @property
    def fence(self) -> int:
        return self._claim.fence

    def permit(self, decision: Decision) -> Decision:
        """Add the check of the lease to the gate's last decision."""
        may_work = self._claims.may_work(self._session)
        decision = self._claims.pending.permit(self._session, self._claim, decision, may_work, self._clock.now())
        if decision.verdict is Verdict.RUN:
            self._progress.set()
        return decision

    def refuse(self, refusal: Decision) -> Decision:
        is_own = any(claim.run_id == self._claim.run_id for claim in self._session.state.pending)
        return refusal if is_own else NOT_NOW

    def release(self, refusal: Decision | None) -> bool:
        """Handle the end of a launch. Return False if its attempt keeps waiting for the claim."""
        if self._claims.pending.finish_launch(self._session, self._claim, refusal, self._clock.now()):
            self._claims.wake()
        self._progress.set()
        return not self._claims.pending.is_requested(self._claim.start)
