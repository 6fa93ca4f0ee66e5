"""Logs a warning when an edit gives a job a second run on a day, or none. ``cronstable diff`` has the same rule."""

import logging
import math
from collections.abc import Mapping
from typing import Final

import anyio.lowlevel
from attrs import define
from msgspec import Struct

from cronstable.config.loaded import LoadedConfig
from cronstable.cron.expression import Schedule
from cronstable.model.account import JobHistory
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.fingerprint import identify_schedule
from cronstable.model.job import Job
from cronstable.plugin.contract.cluster_runs import Histories
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.engine.state.rules.calendar_dates import ReplacedDates
from cronstable_daemon.model.move_advice import Advice, MoveAdvisor
from cronstable_daemon.model.schedule_moves import (
    MAX_PAST,
    PAST_SECONDS,
    Move,
    PastOccurrence,
    Stop,
    is_rare,
    sort_checked,
)

RETRY_DELAY: Final[Seconds] = 5.0


class _Edit(Struct, frozen=True):
    """An edited job. New dates begin no version, so for them ``old`` is the schedule that held until ``since``."""

    job: Job
    old: Schedule | None = None
    since: EpochSeconds = 0


@define(kw_only=True, eq=False, repr=False, slots=False)
class MoveWatch:
    """Compares each job with its former version after a load, so that a restart counts like a reload.

    In a shared store, a node that gets an edit after the leader has stored it stays silent.
    """

    _loaded: LoadedConfig
    _versions: JobVersions
    _histories: Histories
    _pauses: PauseTracker
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._loaded_at: EpochSeconds | None = None  # of the oldest load that has not been checked
        self._checked: dict[str, int] = {}  # by job: a hash of its schedule at the last check
        self._replaced: ReplacedDates | None = None  # by the oldest edit of dates that has not been checked
        self._woken = EventWakeup()
        self._versions.watch_dates(self._note_dates)

    def _note_dates(self, replaced: ReplacedDates) -> None:
        self._replaced = self._replaced or replaced
        self._woken.set()

    def load(self) -> None:
        """Have the loaded jobs checked."""
        if self._loaded_at is None:
            self._loaded_at = int(self._clock.now().wall)
        self._woken.set()

    async def run(self) -> None:
        """Check each load, until cancelled."""
        while True:
            await self._woken.wait()
            await self._versions.wait_current()
            if not self._versions.is_read:
                await self._clock.sleep(RETRY_DELAY)
                continue
            self._woken.clear()
            try:
                await self._check(self._take_redated() | self._take_moved())
            except Exception:  # noqa: BLE001 - a warning must not stop the daemon
                self._log.exception("checking the new schedules failed")

    def _take_redated(self) -> dict[str, _Edit]:
        """Return the rare jobs whose calendars have got other dates since the last call."""
        replaced, self._replaced = self._replaced, None
        if replaced is None:
            return {}
        edits = {}
        for name, job in self._loaded.jobs.items():
            # A job that has come with the same load never had the old dates. Its version begins just before them.
            is_new = (self._versions.index.get_start(name) or 0) >= replaced.since - 2
            old = None if is_new else replaced.restore(job.schedule)
            if old is not None and is_rare(old, replaced.since):
                edits[name] = _Edit(job, old, replaced.since)
        return edits

    def _take_moved(self) -> dict[str, _Edit]:
        """Return the jobs whose schedule or name has changed with the loads since the last call."""
        if (loaded_at := self._loaded_at) is None:
            return {}
        self._loaded_at = None
        index = self._versions.index
        checked_before = self._checked
        self._checked = {}
        moved = {}
        for name, job in self._loaded.jobs.items():
            if not (former := index.list_former(name)):
                continue
            schedule = identify_schedule(job)
            # A follower's edit looks new at each load, until the leader has stored it.
            self._checked[name] = hash(schedule)
            if checked_before.get(name) == self._checked[name]:
                continue
            last = former[-1]
            # A version ends in the second before its successor is loaded.
            has_just_ended = last.until == index.get_start(name) and (last.until or 0) >= loaded_at - 1
            has_other_times = last.schedule != schedule or (last.former_name and job.schedule.is_hashed)
            if has_just_ended and has_other_times and not last.is_disabled:
                moved[name] = _Edit(job)
        return moved

    async def _check(self, edits: Mapping[str, _Edit]) -> None:
        jobs, rules = self._loaded.jobs, self._loaded.config.rules  # Another reload may come during the reads.
        moves = {}
        for job in sort_checked((each.job for each in edits.values()), rules):
            if (move := await self._read_move(edits[job.name])) is not None:
                moves[job.name] = move
        if not moves:
            return
        pauses = {name: Stop(int(each.since or 0), each.until) for name, each in self._pauses.in_force.items()}
        advisor = MoveAdvisor(jobs, rules, moves, pauses)
        for name, move in moves.items():
            if (advice := advisor.advise(name)) is not None:
                self._warn(advice)
            if text := move.explain_new_months():
                self._log.warning("job %s: with its new dates, %s", name, text)
            await anyio.lowlevel.checkpoint()

    async def _read_move(self, edit: _Edit) -> Move | None:
        job = edit.job
        now = int(self._clock.now().wall)
        histories = await self._histories.read([job.name], now - PAST_SECONDS)
        own = next((each for each in histories if each.node in (None, self._loaded.node)), None)
        if own is None:
            return None
        if edit.old is not None:
            old, edited_at = edit.old, min(now, edit.since)
        elif own.former is not None:
            old, edited_at = own.former.job.schedule, min(now, int(own.former.in_force_until) + 1)
        else:
            return None
        repairs = own.repairs_paused_after < math.inf
        move = Move(job, old, edited_at, own.needs_each, edited_at, inherits_repair=repairs)
        judged = own.judge_each(now - PAST_SECONDS, edited_at, MAX_PAST)
        found = [PastOccurrence(each.first, each.standing, each.cause, each.may_have_run) for each in judged]
        return move.with_past(found, known_after=_find_lost_until(own))

    def _warn(self, advice: Advice) -> None:
        text = advice.caution or "settle that by hand"
        if advice.remedy is not None:
            text = f"to {advice.remedy.purpose}: {advice.remedy.command}"
        move = advice.move
        change = "dates" if move.has_new_dates else "schedule"
        self._log.warning("job %s: with its new %s, it %s; %s", move.job.name, change, advice.period.effect, text)


def _find_lost_until(history: JobHistory) -> EpochSeconds:
    """Return the start of a daemon without a state store, or 0. Its earlier runs are not known."""
    if history.origin != "restart":
        return 0
    return int(min(history.get_version(0).due_after, history.due_after))
