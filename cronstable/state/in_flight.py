"""Adopts processes that outlived their daemon, and keeps the ``inflight`` streams, which older versions rely on."""

from __future__ import annotations

import logging
import signal
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final

import anyio
from anyio.abc import TaskGroup
from msgspec import Struct
from msgspec.structs import replace

from cronstable.model.clock import Clock, Seconds
from cronstable.model.decoding import decode_as
from cronstable.model.fingerprint import hash_job
from cronstable.model.job import ConcurrencyPolicy, Job, Json
from cronstable.model.open_run import DaemonId, Fate, OpenRun
from cronstable.model.runs import LiveRun, Outcome, RunKey, RunRecord, Trigger
from cronstable.plugin.contract.system import Threads
from cronstable.process.process_table import ProcessTable, is_alive
from cronstable.runs.launcher import ActiveRun, Launcher
from cronstable.runs.observer import RunObserver
from cronstable.state.client import StateClient
from cronstable.state.rules.records import RECORDS_KEPT, WriteKind, make_stream_name
from cronstable.state.run_lists import RunLists

POLL_INTERVAL: Final[Seconds] = 1.0
"""How often an adopted process, which is not our child, is polled."""
KILL_POLL_INTERVAL: Final[Seconds] = 0.1
READERS: Final = 8
KEPT_PER_JOB: Final = RECORDS_KEPT[WriteKind.INFLIGHT]
LOST = "the daemon that started it died before it ended; how it ended is not known"
SEARCH_TIMEOUT: Final[Seconds] = 2.0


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


class InFlight(RunObserver):
    """Stores the first active run of each job, and passes those that earlier daemons left open to ``resolve``.

    An adopted run counts as running until its process exits.
    """

    def __init__(
        self,
        *,
        tasks: TaskGroup,
        state: StateClient,
        launcher: Launcher,
        lists: RunLists,
        resolve: Callable[[OpenRun], Awaitable[Fate | None]],
        table: ProcessTable,
        threads: Threads,
        clock: Clock,
        jobs: Callable[[], Mapping[str, Job]],
        log: logging.Logger,
    ) -> None:
        self._state = state
        self._launcher = launcher
        self._lists = lists
        self._resolve = resolve
        self._threads = threads
        self._table = table
        self._clock = clock
        self._jobs = jobs
        self._log = log
        self._me = lists.me
        self._orphans: Mapping[str, tuple[int, str]] = {}
        self._runs: dict[str, set[str]] = {}
        self._digests: dict[str, tuple[Job, str]] = {}
        self._adopted: list[ActiveRun] = []
        self._tasks = tasks
        self._restored = anyio.Event()

    def on_started(self, job: Job, run: LiveRun) -> None:
        """Store an "open" record if this is the job's only active run."""
        listed = self._lists.get_own(run.key.run_id)
        if listed is None or listed.process is None:
            return
        run_ids = self._runs.setdefault(job.name, set())
        run_ids.add(run.key.run_id)
        if len(run_ids) == 1:
            self._write(
                job.name,
                {
                    "kind": "open",
                    "host": self._me.host,
                    "node": listed.node,
                    "proc": self._me.token,
                    "daemonPid": self._me.process[0],
                    "daemonStart": self._me.process[1],
                    "pid": run.pid,
                    "processStart": listed.process[1],
                    "claimed": listed.claimed,
                    "runId": run.key.run_id,
                    "scheduledAt": run.key.scheduled_at,
                    "requestedFor": run.key.requested_for,
                    "attempt": run.key.attempt,
                    "trigger": run.key.trigger.value,
                    "startedAt": run.started_at,
                    "jobDigest": self._get_digest(job),
                },
            )

    def _get_digest(self, job: Job) -> str:
        known = self._digests.get(job.name)
        if known is None or known[0] is not job:
            known = self._digests[job.name] = (job, hash_job(job))
        return known[1]

    def on_finished(self, job: Job, record: RunRecord) -> None:
        """Store a "closed" record when the job's last active run ends."""
        run_ids = self._runs.get(job.name)
        if run_ids is None or record.key.run_id not in run_ids:
            return
        run_ids.discard(record.key.run_id)
        if not run_ids:
            del self._runs[job.name]
            self._close(record.key, self._me, "finished")

    def _close(self, key: RunKey, daemon: DaemonId | None, reason: str) -> None:
        if daemon is not None:
            closed: dict[str, Json] = {"kind": "closed", "reason": reason, "host": self._me.host}
            self._write(key.job, {**closed, "proc": daemon.token, "runId": key.run_id, "at": self._clock.now().wall})

    def _write(self, job: str, record: Mapping[str, Json]) -> None:
        self._state.write(WriteKind.INFLIGHT, make_stream_name("inflight", job), record, keep=KEPT_PER_JOB)

    # -- runs of earlier daemons --------------------------------------------------------------------------------------

    async def wait_restored(self) -> None:
        """Wait until the open runs of earlier daemons have been adopted or closed."""
        if self._state.configured:
            await self._restored.wait()

    def survives(self, job: str) -> bool:
        """Return True if ``job`` has an adopted run."""
        return any(active.job.name == job for active in self._adopted)

    def release_adopted(self, keep: Callable[[str], bool] = lambda run_id: False) -> None:
        """Stop tracking adopted runs at shutdown. The next daemon adopts them again.

        ``keep`` selects the run ids that must be ended before this daemon exits.
        """
        for active in tuple(self._adopted):
            if not keep(active.key.run_id):
                self._release(active, None)

    async def run(self) -> None:
        """Scan each newly opened store for open runs, until cancelled."""
        generation = 0
        while True:
            generation = await self._state.wait_open(generation)
            unread = await self._scan(None)
            while unread is None or unread:
                await self._clock.sleep(POLL_INTERVAL)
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
            jobs = [job for job in self._jobs().values() if make_stream_name("inflight", job.name) in streams]
        else:
            jobs = [job for job in self._jobs().values() if job.name in only]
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

    async def _settle(self, run: OpenRun, reason: str) -> bool:
        """Resolve a run, and close its record unless it is still going. Return False if the store did not answer."""
        fate = await self._resolve(run)
        if fate not in (None, Fate.FOLLOWED):
            self._close(run.key, run.daemon, reason)
        return fate is not None

    def on_slot_takeover(self, job: Job, holder: str) -> None:
        """Close the open run of the node ``holder``, whose expired slot this node has taken over.

        That node may never return to close the run itself.
        """
        self._tasks.start_soon(self._take_over, job, holder)

    async def _take_over(self, job: Job, holder: str) -> None:
        records = await self._state.read(make_stream_name("inflight", job.name), limit=KEPT_PER_JOB)
        for run in find_open_runs(job.name, records or ()):
            if run.daemon is None or run.daemon == self._me or run.node != holder:
                continue
            is_local = run.daemon.host == self._me.host
            if not (is_local and (self._is_alive(run.daemon.process) or self._is_alive(run.process))):
                await self._settle(run, "reconciled-takeover")

    def _is_alive(self, process: tuple[int, str] | None) -> bool:
        return process is not None and is_alive(self._table, process)

    # -- survivors ----------------------------------------------------------------------------------------------------

    async def find_orphans(self) -> frozenset[str]:
        """Return the run ids of this node's processes that have lost their daemon, if no state store lists them."""
        if not self._state.configured:
            node = self._launcher.node
            with suppress(TimeoutError):
                self._orphans = await self._threads.run(
                    lambda: self._table.find_orphans(node), timeout=SEARCH_TIMEOUT, lane="spawn"
                )
        return frozenset(self._orphans)

    async def follow(self, job: Job, run: OpenRun) -> OpenRun | None:
        """Adopt a run of an earlier daemon of this node and return it, or return None if its process is gone."""
        process = run.process if self._lists.is_inherited(run) else self._orphans.get(run.key.run_id)
        if process is None or not self._is_alive(process):
            return None
        started_at = self._clock.now().wall if run.started_at is None else run.started_at
        run = replace(run, process=process, started_at=started_at)
        if not self._launcher.stopping:
            self._log.warning(
                "job %s: run %s outlived its daemon and is still running (pid %d)", job.name, run.key.run_id, process[0]
            )
            active = self._launcher.adopt(job, LiveRun(run.key, process[0], started_at))
            self._adopted.append(active)
            self._tasks.start_soon(self._watch, active, run)
        return run

    async def _watch(self, active: ActiveRun, open_run: OpenRun) -> None:
        limit = active.job.options.execution_timeout
        with active.cancellation.scope():
            while self._is_alive(open_run.process) and active in self._adopted:
                if limit is not None and self._clock.now().wall > active.at + limit:
                    active.cancellation.request("executionTimeout")
                await self._clock.sleep(POLL_INTERVAL)
        outcome = Outcome.UNKNOWN
        if active.cancellation.requested and active in self._adopted:
            outcome = Outcome.CANCELLED
            await self._end(active, open_run)
        if active in self._adopted:
            self._close(active.key, open_run.daemon, "gone")
            now = self._clock.now().wall
            self._release(active, RunRecord(active.key, outcome, None, active.at, now, None, LOST, node=open_run.node))

    async def _end(self, active: ActiveRun, open_run: OpenRun) -> None:
        """Send SIGTERM to the process group of an adopted run, and SIGKILL after the grace period."""
        pid, grace = active.as_live().pid, active.cancellation.grace
        if not self._is_alive(open_run.process):
            return
        timeout = active.job.options.kill_timeout
        end = self._clock.now().boot + (timeout if grace is None else min(grace, timeout))

        def shorten(grace: Seconds) -> None:
            nonlocal end
            end = min(end, self._clock.now().boot + grace)

        active.cancellation.on_new_grace(shorten)
        self._table.signal_group(pid, signal.SIGTERM)
        while self._table.is_group_alive(pid) and self._clock.now().boot < end:
            await self._clock.sleep(min(KILL_POLL_INTERVAL, max(0.001, end - self._clock.now().boot)))
        # The group was polled continuously and never seen empty, so its id has not been reused.
        if self._table.is_group_alive(pid):
            self._table.signal_group(pid, signal.SIGKILL)
        while self._is_alive(open_run.process) and active in self._adopted:
            await self._clock.sleep(KILL_POLL_INTERVAL)

    def _release(self, active: ActiveRun, record: RunRecord | None) -> None:
        self._adopted.remove(active)
        self._launcher.release(active, record)
