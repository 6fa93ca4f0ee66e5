"""Records a due retry as launched before it starts, so that no other daemon starts it too."""

from collections.abc import Callable, Generator
from functools import partial
from typing import Final

from attrs import define

from cronstable_daemon.engine.retry.earlier_starts import EarlierStarts, Trace
from cronstable_daemon.engine.retry.entries import RetryEntries
from cronstable_daemon.engine.retry.record_log import RetryLog
from cronstable_daemon.engine.retry.rules.ownership import (
    LaunchVerdict,
    StoreAnswer,
    StoreRequest,
    WriteResult,
    launch,
    launch_without_lock,
)
from cronstable_daemon.engine.retry.rules.records import Settled, SettleReason
from cronstable_daemon.engine.retry.saved.closing import RetryClosing
from cronstable_daemon.engine.retry.saved.saving import SavedRetries
from cronstable_daemon.engine.retry.saved.states import RetryState, SavedRetry
from cronstable_daemon.system.background_tasks import BackgroundTasks

type HandleVerdict = Callable[[LaunchVerdict], None]

_VERDICTS: Final = {Trace.UNREADABLE: LaunchVerdict.LATER, Trace.LOST: LaunchVerdict.UNKNOWN}


@define(kw_only=True, eq=False, repr=False, slots=False)
class RetryLaunching:
    """The step between a due retry and its start. It asks the state store whether this daemon still owns the retry."""

    _saved: SavedRetries
    _closing: RetryClosing
    _earlier_starts: EarlierStarts
    _retry_log: RetryLog
    _retry_entries: RetryEntries
    _background: BackgroundTasks

    def is_launching(self, name: str) -> bool:
        """Return True if the job's retry waits for the store's verdict."""
        retry = self._saved.get(name)
        return retry is not None and retry.state is RetryState.LAUNCHING

    def may_start(self, name: str, on_verdict: HandleVerdict) -> bool:
        """Return True if the job's due retry is recorded as launched, or if there is no state store.

        Otherwise launch it in the background, and pass the store's verdict to ``on_verdict``.
        """
        retry = self._saved.get(name)
        if retry is None or self._is_cleared(retry):
            return True
        if retry.state is RetryState.WAITING:
            retry.move_to(RetryState.LAUNCHING)
            self._background.start(partial(self._launch, retry, on_verdict))
        return False

    def mark_started(self, name: str, attempt: int) -> None:
        """Forget a retry whose run has started."""
        retry = self._saved.get(name)
        if retry is None or retry.planned.attempt != attempt or not self._is_cleared(retry):
            return
        self._saved.pop(name)
        retry.move_to(RetryState.STARTED)
        self._retry_entries.remove(retry.pending)
        if retry.launches:
            self._saved.note_closed(retry.planned, retry.launches[-1])

    def drop(self, retry: SavedRetry) -> None:
        """Forget a retry that another daemon owns, has launched or has ended. Nothing is written or reported."""
        self._saved.pop(retry.job.name)
        retry.move_to(RetryState.ENDED)
        self._retry_entries.remove(retry.pending)

    def _is_cleared(self, retry: SavedRetry) -> bool:
        """Return True if the retry needs nothing more from a state store before it starts."""
        return retry.state is RetryState.LAUNCHED or not self._retry_log.state.configured

    async def _launch(self, retry: SavedRetry, on_verdict: HandleVerdict) -> None:
        """Find the verdict and pass it on. There is none if the retry ends, is left or is offered meanwhile."""
        trace = Trace.NONE
        if retry.is_adopted or retry.is_in_doubt:
            # Another daemon may have started the attempt while the store was away.
            trace = await self._earlier_starts.find(retry.job, retry.planned, is_adopted=retry.is_adopted)
            if not self._saved.is_current(retry):
                return
        if trace is Trace.STARTED:
            self._closing.close(retry.job.name, SettleReason.LAUNCHED, None, is_owner=True)
            on_verdict(LaunchVerdict.GONE)
            return
        verdict = await self._write_launch(retry) if trace is Trace.NONE else _VERDICTS[trace]
        if verdict is not None:
            self._apply_verdict(retry, verdict)
            on_verdict(verdict)

    async def _write_launch(self, retry: SavedRetry) -> LaunchVerdict | None:
        """Append the "launched" record if this daemon owns the retry. Return None if it is no longer current."""
        name = retry.job.name
        record = self._retry_log.make_closing_record(SettleReason.LAUNCHED, retry.planned)
        results: list[WriteResult] = []
        async with self._retry_log.get_lock(name):
            if not self._saved.is_current(retry):
                return None
            operation = self._make_operation(retry, record)
            # The record is listed before it is sent, so that a stop in between can revoke it.
            retry.launches = (*retry.launches, record)
            verdict = await self._retry_log.execute(name, operation, results.append)
        if not self._saved.is_current(retry):
            return None
        if verdict is LaunchVerdict.GO and WriteResult.YES not in results:
            # The attempt starts without confirmation. Queue its record for when the store returns.
            self._saved.note_closed(retry.planned, record)
            self._retry_log.write(name, record)
        return verdict

    def _make_operation(
        self, retry: SavedRetry, record: Settled
    ) -> Generator[StoreRequest, StoreAnswer, LaunchVerdict]:
        fail_closed = self._retry_log.state.fail_closed
        # After an edit to `EveryNode`, a leader that lacks the edit can still take the attempt over.
        could_move = self._retry_log.supports_takeover and not retry.planned.is_pinned
        if not (could_move or self._retry_log.can_move(retry.job.name)):
            return launch_without_lock(record, fail_closed=fail_closed)
        # A store that has lost the "pending" record ends the attempt only if another node may have had it.
        is_stored = retry.is_stored and retry.is_in_doubt
        return launch(retry.pending, record, tries=retry.launches, is_stored=is_stored, fail_closed=fail_closed)

    def _apply_verdict(self, retry: SavedRetry, verdict: LaunchVerdict) -> None:
        match verdict:
            case LaunchVerdict.GO:
                retry.move_to(RetryState.LAUNCHED)
            case LaunchVerdict.BUSY:
                retry.launches = retry.launches[:-1]  # The record of this try was not sent.
                retry.move_to(RetryState.WAITING)
            case LaunchVerdict.LATER | LaunchVerdict.UNKNOWN:
                retry.move_to(RetryState.WAITING)
            case LaunchVerdict.GONE:
                self.drop(retry)
