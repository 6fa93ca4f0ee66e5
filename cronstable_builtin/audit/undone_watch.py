"""Reads the histories from which ``UndoneList`` gets the undone occurrences."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from functools import partial
from typing import Final

from attrs import define

from cronstable.config.current import Current
from cronstable.engine.occurrences.ids import format_scheduled_at
from cronstable.engine.reporting.alerts import Alerts
from cronstable.model.account import JobHistory, Series
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.job import Job
from cronstable.plugin.contract.cluster_runs import Histories
from cronstable.plugin.contract.system import Threads
from cronstable.system.wakeup import EventWakeup
from cronstable_builtin.audit.own_history import PARSE_TIMEOUT, ROWS_ON_THE_LOOP
from cronstable_builtin.audit.peer_repairs import PeerRepairs
from cronstable_builtin.audit.rules.blocked import has_recovered, update_blocked
from cronstable_builtin.audit.rules.undone import find_reach, is_trimmed, update_undone
from cronstable_builtin.audit.undone import UndoneList
from cronstable_builtin.audit.versions import JobVersions

FIRST_PAUSE: Final[Seconds] = 5.0
MAX_PAUSE: Final[Seconds] = 900.0
"""An incomplete read is repeated after a pause that doubles up to this one. A job with undone work is read as often."""
MAX_REST: Final[Seconds] = 0.5
"""After a read, the watch rests for twice as long as it took, but at most this long. That leaves time for runs."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class UndoneWatch:
    """Reads each watched job's history once, and then only back to a row that can change what is undone."""

    _current: Current
    _versions: JobVersions
    _undone: UndoneList
    _histories: Histories
    _peer_repairs: PeerRepairs
    _alerts: Alerts
    _threads: Threads
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._read_until: dict[str, EpochSeconds] = {}  # by job: the rows up to this time have been judged
        self._pauses: dict[str, Seconds] = {}  # by job, if its last read was incomplete
        self._due: dict[str, float] = {}  # by job: the boot time of its next read
        self._warned: dict[str, EpochSeconds] = {}  # by job: the last time whose loss was logged
        self._planned = EventWakeup()

    def load(self) -> None:
        """Plan the first read of each newly watched job."""
        watched, unread = self._undone.watched, self._undone.unread
        self._read_until = {name: at for name, at in self._read_until.items() if name in watched and name not in unread}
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
                firsts = (series[0].first for series in self._undone.get(name).values())
                self._undone.request(name, min(firsts, default=int(now.wall)))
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
            await self._undone.requested.wait()

    async def _read(self, name: str, since: EpochSeconds) -> None:
        if (job := self._versions.find_job(name)) is None:
            return
        known, now = self._undone.get(name), int(self._clock.now().wall)
        if name in self._undone.watched:
            since = min(since, self._read_until.get(name, 0))
        reach = min((find_reach(job, series, since) for series in known.values()), default=since)
        try:
            histories = await self._read_histories(name, reach)
            found = {each.node: await self._judge(each, known.get(each.node, ()), reach, now) for each in histories}
        except TimeoutError:
            self._plan_next(job, reach, is_complete=False)
            return
        is_complete = not any(each.problems for each in histories)
        if is_complete:
            self._undone.unread.discard(name)
        self._undone.replace(name, found, frozenset(at for each in histories for at in each.active))
        self._plan_next(job, now if is_complete else reach, is_complete=is_complete)
        for history in histories:
            self._warn_of_trim(history, [each for each in found[history.node] if each.first >= reach])
        has_changed = name in self._undone.counted and self._undone.get(name) != known
        own = next((each.rows for each in histories if each.node in (None, self._current.node)), ())
        self._alerts.review_undone(job, own, has_changed=has_changed)
        for history in histories:
            await self._peer_repairs.store(history)

    async def _read_histories(self, name: str, since: EpochSeconds) -> Sequence[JobHistory]:
        """Most children have succeeded last time. Their first read then needs only that row."""
        if not since and name not in self._undone.counted:
            newest = await self._histories.read([name], 0, 1)
            if all(map(has_recovered, newest)):
                return newest
        return await self._histories.read([name], since)

    async def _judge(
        self, history: JobHistory, known: Sequence[Series], since: EpochSeconds, now: EpochSeconds
    ) -> Sequence[Series]:
        update = partial(
            update_undone if history.job.name in self._undone.counted else update_blocked, history, known, since, now
        )
        if len(history.rows) <= ROWS_ON_THE_LOOP:
            return update()
        return await self._threads.run(update, timeout=PARSE_TIMEOUT, lane="web")

    def _plan_next(self, job: Job, read_until: EpochSeconds, *, is_complete: bool) -> None:
        name, pause = job.name, self._pauses.pop(job.name, None)
        if name not in self._undone.watched:
            return
        self._read_until[name], now = read_until, self._clock.now().boot
        if not is_complete:
            self._pauses[name] = FIRST_PAUSE if pause is None else min(MAX_PAUSE, 2 * pause)
            self._due[name] = now + self._pauses[name]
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
