"""Stores the rows of skips that an earlier leader put into the claim log, and not into the history."""

import logging
from collections import defaultdict
from typing import Final

from anyio.abc import TaskGroup
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.decision import SILENT_SKIPS, Reason
from cronstable.model.rows import make_skipped_row
from cronstable.model.runs import RunKey
from cronstable_daemon.engine.claims.rules.types import Ledger, LoggedDecision, OccurrenceState
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.model.open_run import OpenRun

CHECKED_SECONDS: Final = 30
"""How far back from the log's last decision skips are checked. An older skip has a stored row or an outbox entry."""
DELAY: Final[Seconds] = 3.0
"""How long a former leader that is alive has to store its rows, and the pause after the store has not answered."""
_WITHOUT_ROW: Final = frozenset({Reason.STARTED_UNCLAIMED, *SILENT_SKIPS})


@define(kw_only=True, eq=False, repr=False, slots=False)
class LoggedSkips:
    """Compares the last skips of the log with the shared history at the start of each term."""

    _tasks: TaskGroup
    _loaded: LoadedConfig
    _state: StateClient
    _history: RunHistory
    _recorder: RunRecorder
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._unchecked: dict[str, dict[EpochSeconds, LoggedDecision]] = defaultdict(dict)

    def check(self, ledger: Ledger) -> None:
        """Check the skips in a ledger to which this term has added no decision yet."""
        if not self._state.configured:
            return
        was_idle = not self._unchecked
        last = max((each for _, _, each in ledger.list_decisions()), key=lambda each: each.number, default=None)
        for job, at, decision in ledger.list_decisions():
            is_recent = last is not None and abs(last.at - decision.at) <= CHECKED_SECONDS
            if is_recent and decision.state is OccurrenceState.SKIPPED and decision.reason not in _WITHOUT_ROW:
                self._unchecked[job][at] = decision
        if was_idle and self._unchecked:
            self._tasks.start_soon(self._check_all)

    async def _check_all(self) -> None:
        while self._unchecked:
            await self._clock.sleep(DELAY)
            await self._state.wait_open()
            for job in tuple(self._unchecked):
                if not self._state.shared or job not in self._loaded.jobs or await self._check_job(job):
                    del self._unchecked[job]

    async def _check_job(self, job: str) -> bool:
        """Add a row for each logged skip of the job that has none. Return False if the store did not answer."""
        skips = self._unchecked[job]
        oldest = OpenRun(RunKey("", job, min(skips)), node=None, started_at=None)
        stored = await self._history.read_since(oldest)
        if stored is None:
            return False
        rows = (*stored, *self._recorder.recent.get_history().get(job, ()))
        spans = {(row.key.scheduled_at, row.skipped_until) for row in rows}
        gaps = [(first, last) for first, last in spans if first is not None and last is not None]
        # A full stream may have been trimmed.
        is_full = self._state.policy is not None and len(stored) >= (self._state.policy.max_runs_per_job or 1 << 30)
        kept_since = min(row.finished_at for row in stored) if is_full else 0.0
        for at, decision in sorted(skips.items()):
            has_row = (at, None) in spans or any(first <= at <= last for first, last in gaps)
            if has_row or decision.at < kept_since:
                continue
            self._log.info("job %s: skipped (%s) by an earlier leader, which left no row", job, decision.reason)
            self._recorder.add_row(make_skipped_row(RunKey("", job, at), at=float(decision.at), reason=decision.reason))
        return True
