"""Resolves the open runs of daemons that are gone. See docs/design/interrupted-runs.md."""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final, Protocol

import anyio
from msgspec.structs import replace

from cronstable.model.clock import Clock
from cronstable.model.job import Job, Json
from cronstable.model.open_run import Fate, OpenRun, should_rerun
from cronstable.model.runs import RunRecord, Trigger, merge_rows
from cronstable.runs.launcher import Launcher
from cronstable.runs.recent_runs import HISTORY_LENGTH
from cronstable.state.client import Conflict, StateClient, Stored, Unavailable
from cronstable.state.history import MAX_SEARCHED_ROWS
from cronstable.state.rules.records import WriteKind, decode_run, make_stream_name
from cronstable.state.run_lists import RunLists

MARKS_DOCUMENT: Final = "interrupted"
MARKS_KEPT: Final = 4000
MARK_TRIES: Final = 10


def needs_rerun(job: Job, run: OpenRun) -> bool:
    """Return True if another attempt follows when ``run`` is interrupted."""
    is_scheduled = run.key.scheduled_at is not None and run.key.trigger is not Trigger.MANUAL
    return is_scheduled and job.options.enabled and should_rerun(job)


class Follower(Protocol):
    """Finds local processes that are still running although their daemon is gone."""

    async def follow(self, job: Job, run: OpenRun) -> OpenRun | None:
        """Adopt the run and return it, or return None if it is gone. An adopted run must end in a history row."""

    async def find_orphans(self) -> frozenset[str]:
        """Return the ids of runs on this machine that ``follow`` could adopt."""


class Interruptions:
    """Decides the fate of an open run, and records and reports it once if it was interrupted.

    ``on_claim_adopted`` receives the id of a claimed run that this daemon now follows.
    ``report`` receives an interrupted run, and whether a rerun follows.
    """

    def __init__(
        self,
        *,
        state: StateClient,
        lists: RunLists,
        launcher: Launcher,
        clock: Clock,
        jobs: Callable[[], Mapping[str, Job]],
        follower: Follower,
        on_claim_adopted: Callable[[str], None],
        report: Callable[[Job, RunRecord, bool], None],
        log: logging.Logger,
    ) -> None:
        self._state = state
        self._lists = lists
        self._launcher = launcher
        self._clock = clock
        self._jobs = jobs
        self._follower = follower
        self._on_claim_adopted = on_claim_adopted
        self._report = report
        self._log = log
        self._resolving = anyio.Lock()
        self._won: dict[str, None] = {}

    async def find_orphans(self) -> frozenset[str]:
        """Return the ids of runs on this machine that have lost their daemon and that no state store lists."""
        return await self._follower.find_orphans()

    async def resolve_claim(self, run: OpenRun) -> Fate:
        """Resolve a run that the leader found in the claim log. This does not wait for a failed state store."""
        fate = await self.resolve(run, from_claim_log=True)
        assert fate is not None
        return fate

    async def resolve(self, run: OpenRun, *, from_claim_log: bool = False) -> Fate | None:
        """Resolve a run whose daemon is gone. Return None if the store did not answer. Calls may be repeated."""
        async with self._resolving:
            if (listed := await self._lists.find(run.key.run_id)) is not None:
                # The list may belong to a daemon that has adopted the run, and not to the one that is gone.
                run = replace(listed, daemon=run.daemon or listed.daemon)
            name, run_id = run.key.job, run.key.run_id
            job, stored = self._jobs().get(name), await self._read_rows(run)
            row = self._find_row(run, stored)
            if row is not None and not row.interrupted:
                return Fate.FINISHED
            if job is not None and await self._follow(job, run):
                return Fate.FOLLOWED
            # Without a shared store, only the claim log can ensure that a claimed run is reported once.
            log_decides = run.claimed and not self._state.shared
            is_first: bool | None = row is None
            if is_first and not log_decides:
                is_first = None if stored is None else await self.mark_once(run_id)
            if is_first is None and not from_claim_log:
                return None
            record = row or run.make_interrupted_record(self._clock.now().wall)
            if is_first is not False:
                self._record(record)
            if job is not None and (from_claim_log if log_decides else is_first is not False):
                self._report(job, record, needs_rerun(job, run))
            return Fate.MAY_HAVE_STARTED if record.started_at is None else Fate.INTERRUPTED

    async def has_row(self, run: OpenRun) -> bool:
        """Return True if the history has a row for the run, as far as it can be read now."""
        return self._find_row(run, await self._read_rows(run)) is not None

    def _find_row(self, run: OpenRun, stored: Sequence[RunRecord] | None) -> RunRecord | None:
        known = (*self._launcher.get_history().get(run.key.job, ()), *(stored or ()))
        return next(iter(merge_rows(1, (row for row in known if row.key.run_id == run.key.run_id))), None)

    async def _follow(self, job: Job, run: OpenRun) -> bool:
        if self._lists.get_own(run.key.run_id) is None:
            adopted = await self._follower.follow(job, run)
            if adopted is None:
                return False
            self._lists.add(adopted)
        if run.claimed:
            self._on_claim_adopted(run.key.run_id)
        return True

    async def _read_rows(self, run: OpenRun) -> Sequence[RunRecord] | None:
        """Return the stored rows among which the run's row would be, or None if the store did not answer."""
        job, since = run.key.job, run.started_at or run.key.scheduled_at or 0
        for limit in (HISTORY_LENGTH, MAX_SEARCHED_ROWS):
            stored = await self._state.read(make_stream_name("runs", job), limit=limit, gaps=True)
            if stored is None:
                return None
            rows = [row for data in stored if (row := decode_run(job, data)) is not None]
            if len(stored) < limit or any(row.finished_at < since for row in rows):
                break
        return rows

    def _record(self, record: RunRecord) -> None:
        key, policy = record.key, self._state.policy
        self._log.warning("job %s: run %s on %s: %s", key.job, key.run_id, record.node, record.fail_reason)
        self._launcher.add_row(record)
        output = {name: text for name, text in (("stdout", record.stdout), ("stderr", record.stderr)) if text}
        if output and policy is not None:
            data: dict[str, Json] = {"runId": key.run_id, "finishedAt": record.finished_at, **output}
            self._state.write(WriteKind.LOG, make_stream_name("logs", key.job), data, keep=policy.max_runs_per_job)

    async def mark_once(self, mark: str) -> bool | None:
        """Return True for the first call with this mark on any node, or None if the store did not answer."""
        won = await self.mark_all([mark])
        return None if won is None else bool(won)

    async def mark_all(self, wanted: Collection[str]) -> set[str] | None:
        """Return the marks for which this is the first call on any node, or None if the store did not answer."""
        token = self._lists.me.token
        for _ in range(MARK_TRIES):
            found = await self._state.get(MARKS_DOCUMENT)
            if isinstance(found, Unavailable):
                return None
            marks, version = (found.data, found.version) if isinstance(found, Stored) else ({}, None)
            new = [(mark, token) for mark in wanted if mark not in marks]
            marks = dict([*marks.items(), *new])
            kept = dict([*marks.items()][-MARKS_KEPT:])
            if new and isinstance(await self._state.put(MARKS_DOCUMENT, kept, version), Conflict | Unavailable):
                continue
            # The token identifies this daemon's own write after a lost answer.
            won = [mark for mark in wanted if marks[mark] == token and mark not in self._won]
            self._won = dict.fromkeys([*self._won, *won][-MARKS_KEPT:])
            return set(won)
        return None

    async def read_marks(self) -> Collection[str] | None:
        """Return the marks of all nodes, or None if the store did not answer."""
        found = await self._state.get(MARKS_DOCUMENT)
        if isinstance(found, Unavailable):
            return None
        return found.data if isinstance(found, Stored) else ()
