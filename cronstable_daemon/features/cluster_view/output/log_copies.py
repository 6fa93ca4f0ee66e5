"""Presents each copy of a run's output as a ``RunLog``, and finds the best one that this node reaches by itself."""

from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import replace
from functools import partial
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Seconds
from cronstable.model.output import DISCARDED, ONLY_LAST_OUTPUT, is_shortened, restore_shown_stdout, split_lines
from cronstable.model.runs import Line, RunRecord
from cronstable.plugin.contract.cluster_runs import RunLog
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.log_store import StoredLog
from cronstable_daemon.engine.memory.log_stores import LogStores
from cronstable_daemon.engine.memory.recent_output import LiveLog, RecentOutput
from cronstable_daemon.engine.state.output_archive import ArchivedRun
from cronstable_daemon.features.cluster_view.output.messages import AskOutput

BATCH_LINES: Final = 1000
POLL_INTERVAL: Final[Seconds] = 0.25

type FindStored = Callable[[], Awaitable[StoredLog | None]]
"""Returns the log of one run in this node's store, or raises ``OSError``."""


async def _read_lines(lines: Sequence[Line], after: int, containing: str) -> AsyncGenerator[Sequence[Line]]:
    for first in range(max(0, after - lines[0].number + 1) if lines else 0, len(lines), BATCH_LINES):
        yield lines[first : first + BATCH_LINES]


def wrap_lines(lines: Sequence[Line], *, saved: bool, active: bool = False) -> RunLog:
    """Return consecutive lines as a log."""
    total = lines[-1].number if lines else 0
    is_complete = len(lines) == total
    if is_complete and saved:
        is_complete = not any(is_shortened(line.text) for line in lines)
    return RunLog(partial(_read_lines, lines), total, len(lines), saved=saved, active=active, is_complete=is_complete)


NO_LOG: Final = replace(wrap_lines((), saved=False), is_complete=False)


def wrap_saved(record: RunRecord | ArchivedRun) -> RunLog:
    """Return saved stdout, then stderr, as a log. Each line gets the run's end as its time."""
    streams = (("stdout", record.stdout), ("stderr", record.stderr))
    texts = ((stream, line) for stream, text in streams for line in split_lines(text))
    log = wrap_lines([Line(number, *each, record.finished_at) for number, each in enumerate(texts, 1)], saved=True)
    return replace(log, is_complete=False, hint=ONLY_LAST_OUTPUT) if record.interrupted else log


def _wrap_live(live: LiveLog | None) -> RunLog:
    """Return what a live log has now. An empty one proves nothing, because the run may have been adopted."""
    if live is None:
        return NO_LOG
    log = wrap_lines(tuple(live.lines), saved=False, active=not live.done)
    return replace(log, is_complete=live.is_whole and log.total > 0, unfinished=live.unfinished.values())


def join(start: RunLog, rest: RunLog) -> RunLog:
    """Continue a stored log with the newer lines that its node has. Both have the same numbers."""
    if rest is NO_LOG:
        return start

    async def read(after: int, containing: str) -> AsyncGenerator[Sequence[Line]]:
        for part in (start, rest):
            if after < part.total:
                async with aclosing(part.read(after, containing)) as batches:
                    async for batch in batches:
                        yield batch
                        after = batch[-1].number
                after = max(after, part.total)

    total = max(start.total, rest.total)
    kept = min(total, start.kept + rest.kept)
    has_end = start.is_complete or rest.active or rest.total > 0
    is_complete = rest.is_complete or (kept == total > 0 and has_end)
    log = replace(start, read=read, total=total, kept=kept, active=rest.active, is_complete=is_complete)
    return replace(log, problem=start.problem or rest.problem, unfinished=rest.unfinished)


def pick(first: RunLog, second: RunLog) -> RunLog:
    """Return the copy with more lines, or else a complete one, or else ``first``. It has the problems of both."""
    best = second if (second.kept, second.is_complete) > (first.kept, first.is_complete) else first
    problems = dict.fromkeys(filter(None, (first.problem, second.problem)))
    return replace(best, problem=", and ".join(problems) or None)


def is_known(log: RunLog) -> bool:
    """Return False if no copy was found."""
    return bool(log.total or log.active or log.is_complete)


@define(kw_only=True, eq=False, repr=False, slots=False)
class NearCopies:
    """The copies in the log store and in this node's memory."""

    _loaded: LoadedConfig
    _stores: LogStores
    _recent: RecentOutput
    _host: Host

    async def open_stored(self, find: FindStored, *, saved: bool | None = None) -> RunLog:
        """Return the copy in the log store. A reader of ``saved`` lines cannot use it, and gets only its problem."""
        try:
            if (log := await find()) is None or saved:
                return NO_LOG
            total = await self._stores.count_lines(log)
        except OSError as error:
            return replace(NO_LOG, problem=str(error))
        # A log begins with its first line, so an empty one has been removed or damaged.
        is_complete = log.is_complete and total > 0
        return RunLog(partial(self._stores.read, log), total, total, is_complete=is_complete, started_at=log.started_at)

    async def open_own(self, ask: AskOutput, find: FindStored, patience: Seconds, *, saved: bool | None) -> RunLog:
        """Return the most complete copy of the output of a run on this node, from line ``ask.after`` + 1 on.

        Some lines may have left the live log before the log store has them. Wait up to ``patience`` for those.
        """
        job, run_id, after = ask.job, ask.run, ask.after
        if saved:
            record = self._open_record(job, run_id)
            return record if record.is_complete else pick(record, await self.open_stored(find, saved=True))
        live = _wrap_live(self._find_live(job, run_id))
        if live.is_complete or (live.total and after > 0 and after >= live.total - live.kept):
            return live
        deadline = self._host.clock.now().boot + patience
        while True:
            log = join(await self.open_stored(find), live)
            is_behind = log.kept < log.total and log.problem is None and self._stores.is_saving(run_id)
            if not is_behind or self._host.clock.now().boot >= deadline:
                break
            await self._host.clock.sleep(POLL_INTERVAL)
        if log.problem is None and self._stores.section is None:
            log = live
        return log if log.is_complete or log.active or saved is False else pick(log, self._open_record(job, run_id))

    def _find_live(self, job: str, run_id: str) -> LiveLog | None:
        """Return a run's live log, unless the run belongs to another job. The caller's token may not reach that job."""
        if (live := self._recent.find(run_id)) is None or live.job == job:
            return live
        snapshot = self._host.snapshot()
        owner = live.job
        if not owner:
            keys = (run.key for runs in snapshot.live.values() for run in runs)
            owner = next((key.job for key in keys if key.run_id == run_id), job)
        is_listed = any(row.key.run_id == run_id for row in snapshot.history.get(job, ()))
        return live if is_listed or self._loaded.names.get_present(owner) == job else None

    def _open_record(self, job: str, run_id: str) -> RunLog:
        history = self._host.snapshot().history.get(self._loaded.names.get_present(job), ())
        record = next((row for row in history if row.key.run_id == run_id), None)
        if record is None:
            return NO_LOG
        record = restore_shown_stdout(record)
        texts = (record.stdout, record.stderr)
        if DISCARDED in texts or set(texts) == {None}:
            return NO_LOG
        return wrap_saved(record)
