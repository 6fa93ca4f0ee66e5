"""Keeps each job's longest successes, by which its runs are called stuck."""

import heapq
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import anyio
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.cron.lengths import DAY
from cronstable.model.clock import Clock, Seconds, time_until_next_tick
from cronstable.model.runs import Outcome, RunRecord
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.memory.recent_runs import HISTORY_LENGTH
from cronstable_daemon.engine.state.client import Absent, StateClient, Unavailable
from cronstable_daemon.engine.state.job_values import JobValues
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.engine.state.row_reader import MAX_SEARCHED_ROWS, RowReader
from cronstable_daemon.engine.state.rules import long_successes as rules
from cronstable_daemon.engine.state.rules.long_successes import LongSuccess

DOCUMENT: Final = "roster/longest"
JOBS_KEPT: Final = 3000
"""The document has the jobs with the longest successes. More might not fit. The others have only their history."""
WRITE_PAUSE: Final[Seconds] = 15.0
READ_PAUSE: Final[Seconds] = 0.2
"""The pause between two histories, while a store without the document is searched."""
FINISH_TIMEOUT: Final[Seconds] = 1.0

type _ByName = Mapping[str, tuple[LongSuccess, ...]]


@define(kw_only=True, eq=False, repr=False, slots=False)
class LongestSuccesses(RunObserver):
    """Learns from each row that this node sees, and from the stored document, which outlasts a trimmed history.

    An unusually long success is stored within ``WRITE_PAUSE``. The others wait for one write a day, or for the stop.
    What a crash loses is still in the history, where ``learn`` finds it.
    """

    _state: StateClient
    _rows: RowReader
    _versions: JobVersions
    _loaded: LoadedConfig
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._document = JobValues(self._state, DOCUMENT, dict[str, tuple[LongSuccess, ...]])
        self._known: dict[str, tuple[LongSuccess, ...]] = {}  # by the name that the job had at the time
        self._is_changed = False
        self._has_news = False
        self._frequent: set[str] = set()  # the jobs whose stored history has not been searched, and is soon trimmed
        self._found_frequent = EventWakeup()

    def find(self, job: str, rows: Iterable[RunRecord], started_at: float) -> Seconds | None:
        """Return the longest success before a run's start, or None without a success. ``rows`` are the job's latest."""
        known = self._list(job)
        starts = [row.started_at or row.finished_at for row in rows if row.outcome is Outcome.SUCCESS]
        starts += (each.at for each in known)
        return rules.find_longest(known, started_at=started_at, last_success=max(starts)) if starts else None

    def _list(self, job: str) -> list[LongSuccess]:
        names = self._loaded.names
        found: list[LongSuccess] = []
        for name in names.list_stored(job):
            found += (each for each in self._known.get(name, ()) if names.owns(job, name, each.at))
        return found

    # -- learning -----------------------------------------------------------------------------------------------------

    def on_recorded(self, record: RunRecord) -> None:
        self.add_row(record)

    def on_restored(self, job: str, rows: Sequence[RunRecord]) -> None:
        for row in rows:
            self.add_row(row)
        if len(rows) >= HISTORY_LENGTH and rows[-1].finished_at - rows[-HISTORY_LENGTH].finished_at < DAY:
            self._frequent.add(job)
            self._found_frequent.set()

    def add_row(self, row: RunRecord) -> None:
        """Learn from a row of any node."""
        if (success := rules.read_success(row)) is None:
            return
        name = row.former_name or row.key.job
        is_news = rules.is_news(success, self._known.get(name, ()))
        if self._add(name, [success]):
            self._is_changed = True
            self._has_news = self._has_news or is_news

    def _add(self, name: str, successes: Iterable[LongSuccess]) -> bool:
        """Return True if one of the successes is kept. A time in the future would make all others expire."""
        latest = self._clock.now().wall + WRITE_PAUSE
        before = self._known.get(name, ())
        after = rules.select_kept(each for each in (*before, *successes) if each.at <= latest)
        self._known[name] = after
        return after != before

    def _add_stored(self, stored: _ByName) -> None:
        for name, successes in stored.items():
            self._add(name, successes)

    async def learn(self, jobs: Iterable[str]) -> None:
        """Read all that the store knows of these jobs. A success may be in the history alone, or be another node's."""
        if self._state.is_open:
            await self._restore()
            for job in jobs:
                await self._search(job)

    async def _restore(self) -> Absent | Unavailable | None:
        found = await self._document.read()
        if isinstance(found, Absent | Unavailable):
            return found
        self._add_stored(found)
        return None

    async def _search(self, job: str) -> None:
        for row in await self._rows.read(job, MAX_SEARCHED_ROWS, gaps=True) or ():
            self.add_row(row)

    async def _search_frequent(self) -> None:
        """Search the histories that will soon be trimmed. Release 3.0 has stored its successes only there."""
        while True:
            await self._found_frequent.wait()
            self._found_frequent.clear()
            while self._frequent:
                await self._state.wait_open()
                await self._search(self._frequent.pop())
                await self._clock.sleep(READ_PAUSE)
            self._has_news = True  # Even an empty document spares the next daemon this search.

    # -- storing ------------------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Restore the stored successes, then store new ones until cancelled."""
        await self._state.wait_open()
        while isinstance(problem := await self._restore(), Unavailable):
            await self._clock.sleep(WRITE_PAUSE)
        async with anyio.create_task_group() as tasks:
            if isinstance(problem, Absent):
                tasks.start_soon(self._search_frequent)
            await self._keep_stored()

    async def _keep_stored(self) -> None:
        written_at = self._clock.now().boot
        while True:
            await self._clock.sleep(time_until_next_tick(WRITE_PAUSE, self._clock.now()))
            now = self._clock.now().boot
            # The daily write also copies a job's successes to its new name, before the former name is forgotten.
            is_due = bool(self._known) and now >= written_at + DAY
            if self._has_news or is_due:
                await self._state.wait_open()
                await self._versions.wait_current()  # It loads the former names.
                await self._write()
                written_at = now

    async def finish(self) -> None:
        """Store the last changes at shutdown."""
        if self._is_changed and self._state.is_open:
            with anyio.move_on_after(FINISH_TIMEOUT):
                await self._write()

    async def _write(self) -> None:
        self._is_changed = False
        self._has_news = False
        is_stored = False
        try:
            is_stored = await self._document.update(self._merge)
        finally:
            if not is_stored:
                self._is_changed = True
                self._has_news = True

    def _merge(self, stored: _ByName) -> _ByName:
        """Add the stored successes to those in memory, and return the new document."""
        self._add_stored(stored)
        jobs = self._loaded.jobs
        for job in jobs:
            if successes := self._list(job):
                self._add(job, successes)
        # A name without a job stays for a while, because another node may have the job, or an error has left it out.
        oldest = self._clock.now().wall - rules.PERIOD
        filled = {name: kept for name, kept in self._known.items() if kept}
        self._known = {name: kept for name, kept in filled.items() if name in jobs or kept[0].at >= oldest}
        return dict(heapq.nlargest(JOBS_KEPT, self._known.items(), key=lambda pair: pair[1][-1].seconds))
