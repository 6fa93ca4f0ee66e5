"""Resolves the open runs in the streams ``inflight/<job>``, in which version 2.0 tracked its runs."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import anyio
from anyio.abc import TaskGroup
from msgspec import Struct

from cronstable.config.current import Current
from cronstable.engine.journal.observer import RunObserver
from cronstable.engine.recovery.interruptions import Interruptions
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.rules.records import RECORDS_KEPT, WriteKind, make_stream_name
from cronstable.engine.state.run_lists import RunLists
from cronstable.model.clock import Clock, Seconds
from cronstable.model.decoding import decode_as
from cronstable.model.job import ConcurrencyPolicy, Job, Json
from cronstable.model.open_run import DaemonId, Fate, OpenRun
from cronstable.model.runs import RunKey, Trigger

RETRY_DELAY: Final[Seconds] = 1.0
READERS: Final = 8
KEPT_PER_JOB: Final = RECORDS_KEPT[WriteKind.INFLIGHT]


def find_open_runs(job: str, records: Iterable[Mapping[str, Json]]) -> Sequence[OpenRun]:
    """Return the runs that a stream lists as open, at most one per daemon."""
    last: dict[str, Mapping[str, Json]] = {}
    for record in records:
        if isinstance(proc := record.get("proc"), str):
            last[proc] = record
    found = (_decode_open_run(job, record) for record in last.values() if record.get("kind") == "open")
    return [open_run for open_run in found if open_run is not None]


class _OpenRecord(Struct, rename="camel"):
    """The stored record of a started run."""

    run_id: str
    trigger: Trigger
    started_at: float
    host: str
    proc: str
    daemon_pid: int
    daemon_start: str
    pid: int
    process_start: str
    scheduled_at: int | None = None
    requested_for: int | None = None
    attempt: int = 0
    node: str | None = None
    claimed: bool = False


def _decode_open_run(job: str, record: Mapping[str, Json]) -> OpenRun | None:
    run = decode_as(_OpenRecord, record)
    if run is None:
        return None
    key = RunKey(run.run_id, job, run.scheduled_at, run.attempt, run.trigger, run.requested_for)
    daemon = DaemonId(run.proc, run.host, (run.daemon_pid, run.daemon_start))
    return OpenRun(key, run.node, run.started_at, run.claimed, (run.pid, run.process_start), daemon=daemon)


class OldStreams(RunObserver):
    """Reads the streams once per store. It writes only to close the runs that it has resolved."""

    def __init__(
        self,
        *,
        tasks: TaskGroup,
        current: Current,
        state: StateClient,
        lists: RunLists,
        interruptions: Interruptions,
        clock: Clock,
    ) -> None:
        self._tasks = tasks
        self._current = current
        self._state = state
        self._lists = lists
        self._interruptions = interruptions
        self._clock = clock
        self._me = lists.me
        self._restored = anyio.Event()

    async def wait_restored(self) -> None:
        """Wait until the open runs of this node have been adopted or closed."""
        if self._state.configured:
            await self._restored.wait()

    async def run(self) -> None:
        """Scan each newly opened store for open runs, until cancelled."""
        generation = 0
        while True:
            generation = await self._state.wait_open(generation)
            unread = await self._scan(None)
            while unread is None or unread:
                await self._clock.sleep(RETRY_DELAY)
                now = await self._state.wait_open()
                unread = await self._scan(unread if now == generation else None)
                generation = now
            self._restored.set()

    async def _scan(self, only: frozenset[str] | None) -> frozenset[str] | None:
        """Resolve the open runs of all jobs, or of the jobs in ``only``. Jobs that must not overlap come first.

        Return the jobs whose streams were unreadable, or None if the streams could not be listed.
        """
        if only is None:
            known = await self._state.streams("inflight/")
            if known is None:
                return None
            streams = frozenset(known)
            jobs = [job for job in self._current.jobs.values() if make_stream_name("inflight", job.name) in streams]
        else:
            jobs = [job for job in self._current.jobs.values() if job.name in only]
        jobs.sort(key=lambda job: job.options.concurrency_policy is ConcurrencyPolicy.ALLOW and not job.schedule.reboot)
        waiting, unread = iter(jobs), {job.name for job in jobs}

        async def read() -> None:
            for job in waiting:
                records = await self._state.read(make_stream_name("inflight", job.name), limit=KEPT_PER_JOB)
                if records is None:
                    if self._state.is_open:
                        continue
                    return
                left = [run for run in find_open_runs(job.name, records) if await self._is_left_over(run)]
                if all([await self._settle(run, "reconciled-crash") for run in left]):
                    unread.discard(job.name)

        async with anyio.create_task_group() as tasks:
            for _ in range(READERS):
                tasks.start_soon(read)
        return frozenset(unread)

    async def _is_left_over(self, run: OpenRun) -> bool:
        if self._state.shared or run.daemon is None or run.daemon.host == self._me.host:
            return self._lists.is_inherited(run)
        # This is another container with the same volume. If it is alive, its run list will show that.
        return await self._lists.find(run.key.run_id) is None

    def on_slot_taken(self, job: Job, holder: str) -> None:
        """Close the open run of the node ``holder``, which may never return to close it."""
        self._tasks.start_soon(self._take_over, job, holder)

    async def _take_over(self, job: Job, holder: str) -> None:
        records = await self._state.read(make_stream_name("inflight", job.name), limit=KEPT_PER_JOB)
        for run in find_open_runs(job.name, records or ()):
            if self._lists.was_left_by(run, holder):
                await self._settle(run, "reconciled-takeover")

    async def _settle(self, run: OpenRun, reason: str) -> bool:
        """Resolve a run and close its record. Return False if the store did not answer."""
        fate = await self._interruptions.resolve(run)
        # An adopted run moves to this daemon's run list.
        if fate is None or (fate is Fate.FOLLOWED and not await self._lists.write()):
            return False
        if run.daemon is not None:
            closed: dict[str, Json] = {"kind": "closed", "reason": reason, "host": self._me.host}
            closed |= {"proc": run.daemon.token, "runId": run.key.run_id, "at": self._clock.now().wall}
            self._state.write(WriteKind.INFLIGHT, make_stream_name("inflight", run.key.job), closed, keep=KEPT_PER_JOB)
        return True
