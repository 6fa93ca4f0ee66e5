"""Lets due retries wait in the admission queue. A retry stays saved meanwhile, so another node can take it over."""

import math
from collections.abc import Callable
from functools import partial
from typing import Final

from cronstable.model.clock import Clock, Seconds
from cronstable.model.decision import Decision, Verdict
from cronstable_daemon.engine.admission.controller import AdmissionController
from cronstable_daemon.model.attempt import Attempt

ASK_AGAIN_AFTER: Final[Seconds] = 0.2
POSTPONE_BY: Final[Seconds] = 1.0


class Reservations:
    """The places of due retries in the admission queue. A retry keeps its place until it is launched."""

    def __init__(self, admissions: AdmissionController, clock: Clock) -> None:
        self._admissions = admissions
        self._clock = clock
        self._attempts: dict[str, Attempt] = {}
        self._not_before: dict[str, float] = {}  # boot time

    def get_earliest_start(self, job: str) -> float:
        """Return the boot time before which the job's retry cannot start."""
        return self._not_before.get(job, -math.inf)

    def reserve(self, attempt: Attempt, on_answer: Callable[[Decision], None]) -> bool:
        """Return True if the retry may start now. Otherwise ``on_answer`` is called when its earliest start changes."""
        name = attempt.job.name
        self._attempts[name] = attempt
        self._not_before[name] = math.inf
        is_admitted = self._admissions.reserve(attempt, partial(self._answer, name, on_answer))
        if is_admitted:
            del self._not_before[name]
        return is_admitted

    def _answer(self, job: str, on_answer: Callable[[Decision], None], answer: Decision) -> None:
        self._not_before[job] = self._clock.now().boot + (ASK_AGAIN_AFTER if answer.verdict is Verdict.DEFER else 0.0)
        on_answer(answer)

    def postpone(self, job: str) -> None:
        """Give up the job's place, and look at its retry again a little later."""
        self.cancel(job)
        self._not_before[job] = self._clock.now().boot + POSTPONE_BY

    def cancel(self, job: str) -> bool:
        """Give up the job's place in the queue, or its permit. Return True if it had one."""
        self._not_before.pop(job, None)
        if (attempt := self._attempts.pop(job, None)) is not None:
            self._admissions.withdraw(attempt)
        return attempt is not None
