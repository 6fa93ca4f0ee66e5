"""Passes an attempt through the gate and the admission rules to its claim or the launcher.

Not every start passes here: with a claim log, the leader's sweep claims due occurrences by itself. A check that must
hold for every start belongs in ``Gate``, which the launcher calls.
"""

import anyio
from attrs import define
from msgspec.structs import replace

from cronstable.model.decision import Decision, Verdict
from cronstable_daemon.engine.admission.controller import AdmissionController
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.runs.launcher import Launcher
from cronstable_daemon.model.attempt import Attempt, Cause


@define(kw_only=True, eq=False, repr=False, slots=False)
class Dispatcher:
    """Takes the attempts of the scheduler, the retries, the catch-ups and the operators."""

    _gate: Gate
    _admissions: AdmissionController
    _claims: ClaimLogClient
    _launcher: Launcher
    _active: ActiveRuns
    _recorder: RunRecorder

    def start(self, attempt: Attempt, *, is_last_try: bool = False) -> Decision:
        """Check an attempt and pass it on. Return the recorded refusal, or RUN. Later refusals go to ``on_over``.

        After a DEFER, the caller may try once more with ``is_last_try``, which turns a second DEFER into a skip.
        """
        # Runs that have just ended are recorded first, because the checks depend on them.
        self._active.ends.flush(attempt.job.name)

        # The gate checks that the job is enabled, not paused, and this node's to run.
        decision = self._gate.admit(attempt, is_last_try=is_last_try)
        if decision.verdict is not Verdict.RUN:
            return self._refuse(attempt, decision)

        # With a claim log, the sweep passes a due occurrence to the admission rules, and then claims it.
        if attempt.cause is Cause.DUE and self._claims.offer(attempt):
            return decision
        return self._admissions.admit(attempt, decision, self._claim_or_launch)

    async def run(self, attempt: Attempt) -> Decision | None:
        """Start an attempt, and wait until it is over. Return the decision that refused it, if any."""
        ended = anyio.Event()
        refusals = []

        def on_over(refusal: Decision | None) -> None:
            refusals.append(refusal)
            ended.set()

        self.start(replace(attempt, on_over=on_over))
        await ended.wait()
        return refusals[0]

    def _claim_or_launch(self, attempt: Attempt, decision: Decision) -> Decision:
        # With a claim log, the claims driver calls the launcher once the log has accepted the claim.
        if attempt.cause is not Cause.DUE and self._claims.offer(attempt):
            return decision

        # Started and ended in `Launcher._run`. Stored and reported by `RunEnding.finish`.
        return self._launcher.launch(attempt, decision, claim=None)

    def _refuse(self, attempt: Attempt, refusal: Decision) -> Decision:
        # With a claim log the refusal is provisional, because a leader may still catch up the occurrence.
        provisional = attempt.cause is Cause.DUE and self._claims.needs_claim(attempt.job)
        self._recorder.record(attempt.job, attempt.scheduled_at, refusal, provisional=provisional, rerun=attempt.rerun)
        attempt.finish(refusal)
        return refusal
