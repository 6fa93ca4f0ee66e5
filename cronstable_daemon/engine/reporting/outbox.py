"""The outbox holds each row until it is stored, and each failure report until it is delivered.

If that takes long, it saves them as entries, which another daemon can inherit.
"""

import logging
import math
from collections.abc import Collection, Iterable, Mapping
from functools import partial
from typing import Final

from attrs import define
from msgspec import Struct, field

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.model.hooks import Lateness
from cronstable.model.job import Json
from cronstable.model.output import strip_output
from cronstable.model.runs import Outcome, RunRecord, Trigger
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.claims.client import ClaimLogClient
from cronstable_daemon.engine.claims.outbox_store import OutboxStore
from cronstable_daemon.engine.claims.run_claims import RunClaims
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.engine.state.rules import result_entries as entries
from cronstable_daemon.engine.state.rules.result_entries import REPORT, ROW, Recipient
from cronstable_daemon.engine.state.write_queue import Write

SAVE_DELAY: Final[Seconds] = 0.25
"""How long a result may be pending before it is saved as entries. Most are acknowledged sooner, and cost no write."""
SAVE_DELAY_PER_ROW: Final[Seconds] = 0.02
"""The extra delay of a success or a skip for each other recent result. A burst of rows takes longer to store."""
MAX_SAVE_DELAY: Final[Seconds] = 20.0
MAX_BATCHING: Final[Seconds] = 5.0
"""How long the end of a stored success may wait for those of the other runs of its burst."""
TICK: Final[Seconds] = 0.05
IDLE_TICK: Final[Seconds] = 1.0
MAX_PENDING: Final = 100_000
AT_ONCE: Final = -math.inf
"""The ``due_at`` of a result whose entries are saved without a delay."""


class _PendingResult(Struct, eq=False):
    name: str
    record: RunRecord
    due_at: float  # boot time from which it is saved as entries
    burst_size: int = 0  # the number of recent results when it was added
    awaits_row: bool = False
    recipients: set[Recipient] = field(default_factory=set)
    is_end_postponed: bool = False
    entries: set[str] = field(default_factory=set)  # their keys
    breach: Lateness | None = None  # for the reports of `onLate`

    @property
    def is_failure(self) -> bool:
        return bool(self.recipients) or self.record.outcome in (Outcome.FAILURE, Outcome.UNKNOWN)


@define(kw_only=True, eq=False, repr=False, slots=False)
class Outbox(RunObserver):
    """Keeps the claim of an ended run open until its row and its reports are acknowledged or saved as entries."""

    _loaded: LoadedConfig
    _claims: ClaimLogClient
    _run_claims: RunClaims
    _state: StateClient
    _history: RunHistory
    _store: OutboxStore
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._pending: dict[str, _PendingResult] = {}  # by name
        self._recent: dict[_PendingResult, None] = {}  # not due yet
        self._unsaved: dict[_PendingResult, None] = {}  # due, but without capacity for their entries
        self._stored: list[_PendingResult] = []  # stored successes, whose ends are logged together
        self._added = EventWakeup()

    # -- rows ---------------------------------------------------------------------------------------------------------

    def add_row(self, record: RunRecord) -> None:
        """Queue a row for the state store, and keep it until the store has it."""
        write = self._history.store(record)
        if write is None:
            return
        result = self._open(record)
        if result is not None:
            self._await_row(result, write)
            self._update(result)

    def _await_row(self, result: _PendingResult, write: Write) -> None:
        """Have ``WriteQueue.settle`` call ``_handle_write`` when the row is stored or dropped."""
        result.awaits_row = True
        write.on_over = partial(self._handle_write, result)

    def _handle_write(self, result: _PendingResult, is_stored: bool) -> None:
        result.awaits_row = False
        self._update(result)

    def _write_row(self, result: _PendingResult) -> None:
        if (write := self._history.store(result.record)) is not None:
            self._await_row(result, write)
        else:
            result.awaits_row = False
        self._update(result)

    def is_stored(self, record: RunRecord) -> bool:
        """Return True unless the row still waits for the state store."""
        result = self._pending.get(entries.identify(record))
        return result is None or not result.awaits_row

    # -- reports ------------------------------------------------------------------------------------------------------

    def add_reports(self, record: RunRecord, recipients: Collection[Recipient], breach: Lateness | None = None) -> None:
        """Keep the reports of a failure or a ``breach`` until each of the ``recipients`` is acknowledged."""
        if (result := self._open(record)) is not None:
            result.breach = breach
            result.recipients.update(recipients)
            self._update(result)

    def acknowledge(self, record: RunRecord, recipients: Collection[Recipient]) -> bool:
        """Remove the reports for ``recipients``. Return True if they were the last ones of this row."""
        result = self._pending.get(entries.identify(record))
        if result is None or result.recipients.isdisjoint(recipients):
            return False
        result.recipients.difference_update(recipients)
        self._update(result)
        return not result.recipients

    def lacks_room(self, record: RunRecord) -> bool:
        """Return True if a pending result could not be saved as entries."""
        return self._pending.get(entries.identify(record)) in self._unsaved

    def is_handed_on(self, record: RunRecord) -> bool:
        """Return True if the next leader would learn the result from the claim log, or if the log is full."""
        result = self._pending.get(entries.identify(record))
        if result is None or not self._claims.follows_log or result in self._unsaved:
            return True
        return self._store.find_fence(ROW + result.name) is not None

    def list_unlogged_deliveries(self, names: Iterable[str]) -> list[str]:
        """Return the keys of the delivered reports of the rows ``names`` that the claim log still lists as unsent."""
        return self._store.list_unlogged_removals(tuple(f"{REPORT}{name}/" for name in names))

    # -- claims -------------------------------------------------------------------------------------------------------

    def close_claim(self, record: RunRecord) -> None:
        """Have the end of a run logged as soon as the loss of this daemon would lose neither its row nor a report."""
        self._run_claims.end_run(record)
        result = self._pending.get(entries.identify(record))
        # Only a shared store shows the next leader that a run with an open claim has succeeded.
        if result is not None and (self._state.shared or self._state.info is None or result.is_failure):
            result.is_end_postponed = self._run_claims.postpone_end(record.key.run_id)
            self._update(result)

    def _release(self, result: _PendingResult) -> None:
        if result.is_end_postponed:
            result.is_end_postponed = False
            self._run_claims.release_end(result.record.key.run_id, is_urgent=result.is_failure)

    def _release_stored(self) -> None:
        while self._stored:
            self._release(self._stored.pop())

    # -- entries of other daemons -------------------------------------------------------------------------------------

    def on_inherited(self, key: str, entry: Mapping[str, Json]) -> None:
        if key.startswith(ROW) and (found := self._take_over(key, entry)) is not None:
            result, _ = found
            if self._loaded.find_job(result.record.key.job) is not None:
                self._history.merge(result.record.key.job, [result.record])
            if not result.awaits_row:
                self._write_row(result)

    def inherit_reports(self, key: str, entry: Mapping[str, Json]) -> tuple[RunRecord, set[Recipient]] | None:
        """Take over another daemon's report entry. Return its row, and the recipients that were not pending here."""
        if (found := self._take_over(key, entry)) is None:
            return None
        result, recipients = found
        new = recipients - result.recipients
        result.recipients |= new
        self._update(result)
        return result.record, new

    def _take_over(self, key: str, entry: Mapping[str, Json]) -> tuple[_PendingResult, set[Recipient]] | None:
        found = entries.unpack(key, entry)
        if found is None or (result := self._open(found[0])) is None:
            self._log.warning("state: %s was left by another daemon, and cannot be used", key)
            self._store.remove(key)
            return None
        result.due_at = AT_ONCE
        result.breach = entries.unpack_breach(entry)
        if key not in result.entries:
            self._add_entry(result, key, entry)
        return result, found[1]

    # -- entries ------------------------------------------------------------------------------------------------------

    def _open(self, record: RunRecord) -> _PendingResult | None:
        """Return the pending result of a row, and add it if it is new. Return None if the outbox is full."""
        name = entries.identify(record)
        if name in self._pending:
            return self._pending[name]
        if len(self._pending) >= MAX_PENDING:
            return None
        record = strip_output(record)
        is_due = self._loaded.stopping or (self._state.configured and not self._state.is_open)
        due_at = AT_ONCE if is_due else self._clock.now().boot + SAVE_DELAY
        result = self._pending[name] = _PendingResult(name, record, due_at, len(self._recent))
        return result

    def _update(self, result: _PendingResult) -> None:
        """Save or remove the result's entries, and release its claim once a crash would lose no failure."""
        is_pending = result.awaits_row or bool(result.recipients)
        is_claimed = self._run_claims.is_claimed(result.record.key.run_id)
        # Without an open claim, nothing else would make another daemon look at the run.
        if (result.recipients or result.record.interrupted) and not is_claimed:
            result.due_at = AT_ONCE
        if is_pending and result.due_at > AT_ONCE:
            self._recent[result] = None
            self._added.set()
            return
        self._recent.pop(result, None)
        is_saved = self._replace_entries(result)
        if is_saved:
            self._unsaved.pop(result, None)
        elif result not in self._unsaved:
            if not self._unsaved:
                self._log.warning("state: there is no room to pass on more results; a crash would now lose some")
            self._unsaved[result] = None
            self._added.set()
        if not is_pending:
            self._pending.pop(result.name, None)
        is_stored_success = not is_pending and not result.is_failure
        if result.is_end_postponed and is_stored_success and self._recent:
            self._stored.append(result)  # Its end is logged together with the others of its burst.
        elif is_saved or not result.is_failure:
            # The claim of a failure without entries stays open, so that the next leader reports it.
            self._release(result)
        if not self._recent:
            self._release_stored()

    def _replace_entries(self, result: _PendingResult) -> bool:
        """Replace the result's entries by those for what is still pending. Return False if one does not fit."""
        follows_log = self._claims.follows_log
        wanted: dict[str, Collection[Recipient]] = {}
        if result.recipients and (follows_log or self._state.configured):
            wanted[entries.make_report_key(result.name, result.recipients)] = result.recipients
        if result.awaits_row and (follows_log or wanted or ROW + result.name in result.entries):
            wanted[ROW + result.name] = ()
        had_reports = any(key.startswith(REPORT) for key in result.entries)
        for key in sorted(result.entries - wanted.keys()):
            result.entries.remove(key)
            self._store.remove(key)
        for key in [key for key in wanted if key not in result.entries]:
            value = entries.pack(result.record, self._loaded.node, wanted[key], result.breach)
            replaces_report = had_reports and wanted[key]  # It takes the room of the entry that was just removed.
            if replaces_report or self._store.can_take(key, value, is_failure=result.is_failure):
                self._add_entry(result, key, value)
        return len(result.entries) == len(wanted)

    def _add_entry(self, result: _PendingResult, key: str, value: Mapping[str, Json]) -> None:
        result.entries.add(key)
        run = result.record.key
        job = self._loaded.jobs.get(result.record.key.job)
        has_no_claim = job is not None and (run.trigger is Trigger.MANUAL or not self._claims.needs_claim(job))
        self._store.put(key, value, is_unclaimed=has_no_claim and result.is_failure)

    # -- time ---------------------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Save overdue results as entries, until cancelled."""
        retry_at = -math.inf
        while True:
            if not (self._recent or self._unsaved):
                self._added.clear()
                await self._added.wait()
            await self._clock.sleep(TICK)
            now = self._clock.now().boot
            self._make_due(now)
            if now >= retry_at:
                retry_at = now + IDLE_TICK
                self._save_more()

    def stop(self) -> None:
        """Save all pending results as entries, because the last records and handover notes are about to be written."""
        self._make_due(math.inf)
        self._save_more()

    def _make_due(self, now: float) -> None:
        """Save the results that have waited long enough as entries, failures first."""
        others = len(self._recent) - 1

        def is_due(result: _PendingResult) -> bool:
            burst_size = 0 if result.is_failure else max(result.burst_size, others)
            return now >= result.due_at + min(SAVE_DELAY_PER_ROW * burst_size, MAX_SAVE_DELAY)

        batching = min(SAVE_DELAY_PER_ROW * (len(self._stored) + others), MAX_BATCHING)
        if self._stored and now >= self._stored[0].due_at + batching:
            self._release_stored()
        # During a burst, this rules most results out at little cost.
        until = now - min(SAVE_DELAY_PER_ROW * others, MAX_SAVE_DELAY) + TICK
        candidates = [result for result in self._recent if result.due_at <= until or result.is_failure]
        for result in sorted(filter(is_due, candidates), key=lambda result: not result.is_failure):
            result.due_at = AT_ONCE
            self._update(result)

    def _save_more(self) -> None:
        """Try again to save the results that had no room, failures first, until one does not fit."""
        for result in sorted(self._unsaved, key=lambda result: not result.is_failure):
            self._update(result)
            if result in self._unsaved:
                return
