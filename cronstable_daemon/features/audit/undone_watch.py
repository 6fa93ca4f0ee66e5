"""Reads the histories from which ``UndoneList`` gets the undone occurrences."""

import logging
from collections.abc import Sequence
from enum import Enum, auto
from itertools import chain
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.account import JobHistory, Series
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.job import Job
from cronstable.model.runs import RunRecord
from cronstable.plugin.contract.cluster_runs import Histories
from cronstable.plugin.contract.system import Threads
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.occurrences.ids import format_scheduled_at
from cronstable_daemon.engine.reporting.alerts import AlertSender
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.features.audit.own_history import PARSE_TIMEOUT, ROWS_ON_THE_LOOP
from cronstable_daemon.features.audit.peer_repair_copier import PeerRepairCopier
from cronstable_daemon.features.audit.rules.blocked import has_recovered, update_blocked
from cronstable_daemon.features.audit.rules.undone import find_reach, is_repair, is_trimmed, list_rowless, update_undone
from cronstable_daemon.features.audit.undone import ByNode, UndoneList
from cronstable_daemon.features.audit.undone_copier import UndoneCopier

FIRST_PAUSE: Final[Seconds] = 5.0
MAX_PAUSE: Final[Seconds] = 900.0
"""An incomplete read is repeated after a pause that doubles up to this one. A job with undone work is read as often."""
MAX_REST: Final[Seconds] = 0.5
"""After a read, the watch rests for twice as long as it took, but at most this long. That leaves time for runs."""
WHOLE_HISTORY: Final[EpochSeconds] = 0
"""A read back to this time gets all rows of a job."""


class _ReadResult(Enum):
    """What one read of a job's histories has covered."""

    INCOMPLETE = auto()
    """A store or a peer did not answer, or the read timed out. The same rows are read again after a pause."""
    RECENT = auto()
    """The read got all rows back to the time that it asked for."""
    WHOLE = auto()
    """The read covered the whole history, so the job is no longer unread."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class UndoneWatch:
    """Reads each watched job's history once, and then only back to a row that can change what is undone."""

    _loaded: LoadedConfig
    _versions: JobVersions
    _undone: UndoneList
    _histories: Histories
    _peer_repair_copier: PeerRepairCopier
    _copier: UndoneCopier
    _alerts: AlertSender
    _threads: Threads
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._read_until: dict[str, EpochSeconds] = {}  # by job: the rows up to this time have been judged
        self._retry_pauses: dict[str, Seconds] = {}  # by job, if its last read was incomplete
        self._due: dict[str, float] = {}  # by job: the boot time of its next read
        self._warned: dict[str, EpochSeconds] = {}  # by job: the last time whose loss was logged
        self._planned = EventWakeup()

    def load(self) -> None:
        """Plan the first read of each newly watched job."""
        watched, unread = self._undone.watched, self._undone.unread
        self._read_until = {name: at for name, at in self._read_until.items() if name in watched}
        self._due = {name: at for name, at in self._due.items() if name in watched}
        self._due |= {name: 0.0 for name in watched if name in unread}
        self._planned.set()

    async def plan(self) -> None:
        """Request each job's first read and its periodic reads, until cancelled.

        A periodic read finds a row whose update this node has missed.
        """
        while True:
            self._planned.clear()
            now = self._clock.now()
            for name in [name for name, at in self._due.items() if at <= now.boot]:
                del self._due[name]
                self._undone.request(name, self._undone.find_oldest(name))
            await self._planned.wait(min(self._due.values()) - now.boot if self._due else None)
            # Each read plans the next one, and thousands may follow each other.
            await self._clock.sleep(MAX_REST)

    async def run(self) -> None:
        """Serve the requests until cancelled."""
        while True:
            self._undone.requested.clear()
            while (request := self._undone.begin_read()) is not None:
                began = self._clock.now().boot
                try:
                    await self._read(*request)
                except Exception:  # noqa: BLE001 - a bug must not stop the daemon
                    self._log.exception("job %s: looking for occurrences to repair failed", request[0])
                finally:
                    self._undone.end_read()
                if not self._undone.is_awaited:
                    await self._clock.sleep(min(MAX_REST, 2 * (self._clock.now().boot - began)))
            await self._undone.wait_for_request()

    async def _read(self, name: str, since: EpochSeconds) -> None:
        """Read a job's rows back to ``since`` at least. Update its undone occurrences, its alerts and its copies."""
        if (job := self._versions.find_job(name)) is None:
            return
        known = self._undone.get(name)
        now = int(self._clock.now().wall)
        reach = self._choose_reach(job, known, since)
        try:
            histories = await self._read_histories(name, reach)
            found = {each.node: await self._judge(each, known.get(each.node, ()), reach, now) for each in histories}
        except TimeoutError:
            self._plan_next(job, _ReadResult.INCOMPLETE, reach=reach, began_at=now)
            return
        result = _classify_read(histories, reach)
        if result is _ReadResult.WHOLE:
            self._undone.unread.discard(name)
        if result is not _ReadResult.INCOMPLETE and self._undone.get_owed_until(name):
            self._undone.rechecks.note_read(
                job, [*filter(_may_owe_more, histories)], list_rowless(chain(*found.values())), now
            )
        self._undone.replace(name, found, frozenset(at for each in histories for at in each.active))
        self._plan_next(job, result, reach=reach, began_at=now)
        for history in histories:
            self._warn_of_trim(history, [each for each in found[history.node] if each.first >= reach])
        own = next((each.rows for each in histories if each.node in (None, self._loaded.node)), ())
        has_changed = name in self._undone.counted and _concerns_alerts(known, self._undone.get(name), own)
        self._alerts.review_undone(job, own, has_changed=has_changed)
        for history in histories:
            await self._peer_repair_copier.store(history)
            await self._copier.store(history, found[history.node], reach)

    def _choose_reach(self, job: Job, known: ByNode, since: EpochSeconds) -> EpochSeconds:
        """Return how far back to read, for a request that goes back to ``since``."""
        name = job.name
        if name in self._undone.unread:
            since = WHOLE_HISTORY
        elif name in self._undone.watched:
            judged_until = self._read_until.get(name, WHOLE_HISTORY)
            since = int(min(since, judged_until, self._undone.rechecks.get_first_open(name)))
        return min((find_reach(job, series, since) for series in known.values()), default=since)

    async def _read_histories(self, name: str, since: EpochSeconds) -> Sequence[JobHistory]:
        """Most children have succeeded last time. Their first read then needs only that row."""
        if since == WHOLE_HISTORY and not self._undone.get_owed_until(name):
            newest = await self._histories.read([name], WHOLE_HISTORY, 1)
            if all(map(has_recovered, newest)):
                return newest
        return await self._histories.read([name], since)

    async def _judge(
        self, history: JobHistory, known: Sequence[Series], since: EpochSeconds, now: EpochSeconds
    ) -> Sequence[Series]:
        owed_until = self._undone.get_owed_until(history.job.name)
        is_blockable = history.job.name in self._undone.blockable

        def update() -> list[Series]:
            found = []
            if owed_until:
                found += update_undone(history, [each for each in known if each.last <= owed_until], since, now)
            if is_blockable:
                blocked = update_blocked(history, [each for each in known if each.last > owed_until], since, now)
                found += (each for each in blocked if each.last > owed_until)
            return found

        if len(history.rows) <= ROWS_ON_THE_LOOP:
            return update()
        return await self._threads.run(update, timeout=PARSE_TIMEOUT, lane="web")

    def _plan_next(self, job: Job, result: _ReadResult, *, reach: EpochSeconds, began_at: EpochSeconds) -> None:
        """Plan the job's next read: soon after an incomplete read, and periodically while work is undone."""
        name = job.name
        pause = self._retry_pauses.pop(name, None)
        if name not in self._undone.watched:
            return
        self._read_until[name] = reach if result is _ReadResult.INCOMPLETE else began_at
        now = self._clock.now().boot
        self._undone.incomplete_read_at.pop(name, None)
        if result is _ReadResult.INCOMPLETE:
            self._undone.incomplete_read_at[name] = now
            self._retry_pauses[name] = FIRST_PAUSE if pause is None else min(MAX_PAUSE, 2 * pause)
            self._due[name] = now + self._retry_pauses[name]
        elif self._undone.get(name):
            self._due.setdefault(name, now + MAX_PAUSE)
        if name in self._due:
            self._planned.set()

    def _warn_of_trim(self, history: JobHistory, undone: Sequence[Series]) -> None:
        name = history.job.name
        oldest = next((each for each in undone if each.first > self._warned.get(name, 0)), None)
        if oldest is not None and name in self._undone.counted and is_trimmed(history, oldest):
            self._warned[name] = oldest.last
            text = "job %s: %s is not done, and has left the history, so a restart forgets it; repair or dismiss it"
            self._log.warning(text, name, format_scheduled_at(oldest.first))


def _classify_read(histories: Sequence[JobHistory], reach: EpochSeconds) -> _ReadResult:
    if any(each.problems for each in histories):
        return _ReadResult.INCOMPLETE
    return _ReadResult.WHOLE if reach == WHOLE_HISTORY else _ReadResult.RECENT


def _may_owe_more(history: JobHistory) -> bool:
    """Return True if the job needed each occurrence at a time that has not settled yet."""
    return history.needs_each or history.get_version(int(history.settled_until)).needs_each


def _concerns_alerts(before: ByNode, after: ByNode, rows: Sequence[RunRecord]) -> bool:
    """Return True if the list has changed, unless only times without a row have, as at the start of a catch-up."""
    if any(map(is_repair, rows)):
        return before != after
    return _list_recorded(before) != _list_recorded(after)


def _list_recorded(found: ByNode) -> list[Series]:
    return [each for each in chain(*found.values()) if each.row is not None]
