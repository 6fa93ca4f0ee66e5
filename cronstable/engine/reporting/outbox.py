"""The outbox holds each row until it is stored, and each failure report until it is delivered.

If that takes long, it saves them as entries, which another daemon can inherit. See docs/design/results.md.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from functools import partial
from typing import Final

from anyio.abc import TaskGroup
from msgspec import Struct, field

from cronstable.config.current import Current
from cronstable.engine.claims.local import LocalClaims
from cronstable.engine.claims.outbox_store import OutboxStore
from cronstable.engine.journal.observer import RunObserver
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.history import RunHistory
from cronstable.engine.state.rules import outbox_entries as duties
from cronstable.engine.state.rules.outbox_entries import REPORT, ROW, Recipient
from cronstable.engine.state.write_queue import Write
from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import Json
from cronstable.model.runs import Outcome, RunRecord
from cronstable.system.wakeup import EventWakeup

PATIENCE: Final[Seconds] = 0.25
"""How long a debt may stay unpaid before duties stand for it. Most are paid sooner, and cost no write."""
PATIENCE_PER_ROW: Final[Seconds] = 0.02
"""The extra time of a success or a skip for each other recent debt. A burst of rows takes longer to store."""
MAX_PATIENCE: Final[Seconds] = 20.0
MAX_BATCHING: Final[Seconds] = 5.0
"""How long the end of a stored success may wait for those of the other runs of its burst."""
TICK: Final[Seconds] = 0.05
IDLE_TICK: Final[Seconds] = 1.0
REWRITE_DELAYS: Final[tuple[Seconds, ...]] = (5.0, 15.0, 60.0, 300.0, 1800.0, 7200.0, 21_600.0, 57_600.0)
"""The delays after which a row that the store has refused is written again. They add up to about a day."""
MAX_DEBTS: Final = 100_000


class _Debt(Struct, eq=False):
    name: str
    record: RunRecord
    due_at: float  # boot time from which it needs duties
    crowd: int = 0  # the number of recent debts when it was made
    owes_row: bool = False
    rewrites: int = 0
    recipients: set[Recipient] = field(default_factory=set)
    holds_claim: bool = False
    duties: set[str] = field(default_factory=set)  # their keys

    @property
    def is_failure(self) -> bool:
        return bool(self.recipients) or self.record.outcome in (Outcome.FAILURE, Outcome.UNKNOWN)


class Outbox(RunObserver):
    """Keeps the claim of an ended run open until its row and its reports are acknowledged or saved as entries."""

    def __init__(
        self,
        *,
        tasks: TaskGroup,
        current: Current,
        claims: LocalClaims,
        state: StateClient,
        history: RunHistory,
        store: OutboxStore,
        clock: Clock,
        log: logging.Logger,
    ) -> None:
        self._tasks = tasks
        self._current = current
        self._claims = claims
        self._state = state
        self._history = history
        self._store = store
        self._clock = clock
        self._log = log
        self._debts: dict[str, _Debt] = {}  # by name
        self._recent: dict[_Debt, None] = {}  # not due yet
        self._uncovered: dict[_Debt, None] = {}  # due, but without room for their duties
        self._paid: list[_Debt] = []  # stored successes, whose ends are logged together
        self._added = EventWakeup()

    # -- rows ---------------------------------------------------------------------------------------------------------

    def add_row(self, record: RunRecord) -> None:
        """Queue a row for the state store, and keep it until the store has it."""
        if (write := self._history.store(record)) is not None and (debt := self._open(record)) is not None:
            self._await_row(debt, write)
            self._update(debt)

    def _await_row(self, debt: _Debt, write: Write) -> None:
        debt.owes_row, write.on_over = True, partial(self._handle_write, debt)

    def _handle_write(self, debt: _Debt, landed: bool) -> None:
        if landed or debt.rewrites == len(REWRITE_DELAYS):
            debt.owes_row = False
            self._update(debt)
        else:
            self._tasks.start_soon(self._rewrite, debt)

    async def _rewrite(self, debt: _Debt) -> None:
        await self._clock.sleep(REWRITE_DELAYS[debt.rewrites])
        debt.rewrites += 1
        self._write_row(debt)

    def _write_row(self, debt: _Debt) -> None:
        if (write := self._history.store(debt.record)) is not None:
            self._await_row(debt, write)
        else:
            debt.owes_row = False
        self._update(debt)

    def is_stored(self, record: RunRecord) -> bool:
        """Return True unless the row still waits for the state store."""
        debt = self._debts.get(duties.identify(record))
        return debt is None or not debt.owes_row

    # -- reports ------------------------------------------------------------------------------------------------------

    def add_reports(self, record: RunRecord, recipients: Collection[Recipient]) -> None:
        """Owe the reports of a failure."""
        if (debt := self._open(record)) is not None:
            debt.recipients.update(recipients)
            self._update(debt)

    def acknowledge(self, record: RunRecord, recipients: Collection[Recipient]) -> bool:
        """Stop owing some reports. Return True if they were the last ones of this row."""
        debt = self._debts.get(duties.identify(record))
        if debt is None or debt.recipients.isdisjoint(recipients):
            return False
        debt.recipients.difference_update(recipients)
        self._update(debt)
        return not debt.recipients

    def is_handed_on(self, record: RunRecord) -> bool:
        """Return True if the next leader would learn the result from the claim log, or if the log is full."""
        debt = self._debts.get(duties.identify(record))
        if debt is None or not self._claims.has_log or debt in self._uncovered:
            return True
        return self._store.find_fence(ROW + debt.name) is not None

    def list_unlogged_deliveries(self, names: Iterable[str]) -> list[str]:
        """Return the keys of the delivered reports of the rows ``names`` that the claim log still lists as unsent."""
        return self._store.list_unlogged_removals(tuple(f"{REPORT}{name}/" for name in names))

    # -- claims -------------------------------------------------------------------------------------------------------

    def close_claim(self, record: RunRecord) -> None:
        """Have the end of a run logged as soon as the loss of this daemon would lose neither its row nor a report."""
        self._claims.end_run(record)
        debt = self._debts.get(duties.identify(record))
        # Only a shared store shows the next leader that a run with an open claim has succeeded.
        if debt is not None and (self._state.shared or self._state.info is None or debt.is_failure):
            debt.holds_claim = self._claims.hold_end(record.key.run_id)
            self._update(debt)

    def _release(self, debt: _Debt) -> None:
        if debt.holds_claim:
            debt.holds_claim = False
            self._claims.release_end(debt.record.key.run_id, is_urgent=debt.is_failure)

    def _release_paid(self) -> None:
        while self._paid:
            self._release(self._paid.pop())

    # -- duties of other daemons --------------------------------------------------------------------------------------

    def on_inherited(self, key: str, duty: Mapping[str, Json]) -> None:
        if key.startswith(ROW) and (found := self._take_over(key, duty)) is not None:
            debt, _ = found
            if debt.record.key.job in self._current.jobs:
                self._history.merge(debt.record.key.job, [debt.record])
            if not debt.owes_row:
                self._write_row(debt)

    def inherit_reports(self, key: str, duty: Mapping[str, Json]) -> tuple[RunRecord, set[Recipient]] | None:
        """Take on a duty for reports. Return its row, and the recipients that this daemon did not owe already."""
        if (found := self._take_over(key, duty)) is None:
            return None
        debt, recipients = found
        new = recipients - debt.recipients
        debt.recipients |= new
        self._update(debt)
        return debt.record, new

    def _take_over(self, key: str, duty: Mapping[str, Json]) -> tuple[_Debt, set[Recipient]] | None:
        found = duties.unpack(key, duty)
        if found is None or (debt := self._open(found[0])) is None:
            self._log.warning("state: %s was left by another daemon, and cannot be used", key)
            self._store.remove(key)
            return None
        debt.due_at = -math.inf
        if key not in debt.duties:
            self._add_duty(debt, key, duty)
        return debt, found[1]

    # -- duties -------------------------------------------------------------------------------------------------------

    def _open(self, record: RunRecord) -> _Debt | None:
        name = duties.identify(record)
        if (debt := self._debts.get(name)) is not None or len(self._debts) >= MAX_DEBTS:
            return debt
        if record.stdout or record.stderr:
            record = replace(record, stdout=None, stderr=None)
        debt = self._debts[name] = _Debt(name, record, self._clock.now().boot + PATIENCE, len(self._recent))
        if self._current.stopping or (self._state.configured and not self._state.is_open):
            debt.due_at = -math.inf
        return debt

    def _update(self, debt: _Debt) -> None:
        """Bring the duties and the claim in line with what is still owed."""
        is_owed = debt.owes_row or bool(debt.recipients)
        # Without an open claim, nothing else would make another daemon look at the run.
        if (debt.recipients or debt.record.interrupted) and not self._claims.is_claimed(debt.record.key.run_id):
            debt.due_at = -math.inf
        if is_owed and debt.due_at > -math.inf:
            self._recent[debt] = None
            self._added.set()
            return
        self._recent.pop(debt, None)
        is_covered = self._replace_duties(debt)
        if is_covered:
            self._uncovered.pop(debt, None)
        elif debt not in self._uncovered:
            if not self._uncovered:
                self._log.warning("state: there is no room to pass on more results; a crash would now lose some")
            self._uncovered[debt] = None
            self._added.set()
        if not is_owed:
            self._debts.pop(debt.name, None)
        if debt.holds_claim and not debt.is_failure and self._recent and not is_owed:
            self._paid.append(debt)
        elif is_covered or not debt.is_failure:
            # The claim of a failure without duties stays open, so that the next leader reports it.
            self._release(debt)
        if not self._recent:
            self._release_paid()

    def _replace_duties(self, debt: _Debt) -> bool:
        """Make the debt's duties match it. Return False if there is no room for one."""
        has_log = self._claims.has_log
        wanted: dict[str, Collection[Recipient]] = {}
        if debt.recipients and (has_log or self._state.configured):
            wanted[duties.make_report_key(debt.name, debt.recipients)] = debt.recipients
        if debt.owes_row and (has_log or wanted or ROW + debt.name in debt.duties):
            wanted[ROW + debt.name] = ()
        had_reports = any(key.startswith(REPORT) for key in debt.duties)
        for key in debt.duties - wanted.keys():
            debt.duties.remove(key)
            self._store.remove(key)
        for key in [key for key in wanted if key not in debt.duties]:
            value = duties.pack(debt.record, self._current.node, wanted[key])
            if (had_reports and wanted[key]) or self._store.can_take(key, value, is_failure=debt.is_failure):
                self._add_duty(debt, key, value)
        return len(debt.duties) == len(wanted)

    def _add_duty(self, debt: _Debt, key: str, value: Mapping[str, Json]) -> None:
        debt.duties.add(key)
        self._store.put(key, value)

    # -- time ---------------------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Turn overdue debts into duties, until cancelled."""
        retry_at = -math.inf
        while True:
            if not (self._recent or self._uncovered):
                self._added.clear()
                await self._added.wait()
            await self._clock.sleep(TICK)
            now = self._clock.now().boot
            self._make_due(now)
            if now >= retry_at:
                retry_at = now + IDLE_TICK
                self._cover_more()

    def stop(self) -> None:
        """Turn all debts into duties, because the last records and handover notes are about to be written."""
        self._make_due(math.inf)

    def _make_due(self, now: float) -> None:
        others = len(self._recent) - 1

        def is_due(debt: _Debt) -> bool:
            crowd = 0 if debt.is_failure else max(debt.crowd, others)
            return now >= debt.due_at + min(PATIENCE_PER_ROW * crowd, MAX_PATIENCE)

        if self._paid and now >= self._paid[0].due_at + min(
            PATIENCE_PER_ROW * (len(self._paid) + others), MAX_BATCHING
        ):
            self._release_paid()
        for debt in sorted(filter(is_due, self._recent), key=lambda debt: not debt.is_failure):
            debt.due_at = -math.inf
            self._update(debt)

    def _cover_more(self) -> None:
        for debt in sorted(self._uncovered, key=lambda debt: not debt.is_failure):
            self._update(debt)
            if debt in self._uncovered:
                return
