"""Records active runs in the store, so that the runs of a daemon that died can be found."""

from __future__ import annotations

import logging
import signal
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

import anyio
from anyio.abc import TaskGroup
from msgspec import Struct, ValidationError, convert

from cronstable.model.clock import Clock, Seconds
from cronstable.model.fingerprint import hash_job
from cronstable.model.job import ConcurrencyPolicy, Job, Json
from cronstable.model.runs import LiveRun, Outcome, RunKey, RunRecord, Trigger
from cronstable.plugin.contract.system import Ids
from cronstable.process.process_table import ProcessTable
from cronstable.runs.launcher import ActiveRun, Launcher
from cronstable.runs.observer import RunObserver
from cronstable.state.client import StateClient
from cronstable.state.history import RunHistory
from cronstable.state.rules.records import RECORDS_KEPT, WriteKind, make_stream_name

POLL_INTERVAL: Final[Seconds] = 1.0
"""How often an adopted process, which is not our child, is polled."""
KILL_POLL_INTERVAL: Final[Seconds] = 0.1
READERS: Final = 8
KEPT_PER_JOB: Final = RECORDS_KEPT[WriteKind.INFLIGHT]
LOST = "the daemon that started it died before it ended; how it ended is not known"
TAKEN_OVER = "its node let its slot run out before it ended; how it ended is not known"


class OpenRun(Struct, frozen=True):
    """A run with a stored start and no stored end. ``daemon`` and ``process`` each hold a pid and its start mark."""

    key: RunKey
    host: str
    proc: str
    node: str | None
    daemon: tuple[int, str]
    process: tuple[int, str]
    started_at: float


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
    attempt: int = 0
    node: str | None = None


def _decode_open_run(job: str, record: Mapping[str, Json]) -> OpenRun | None:
    try:
        run = convert(record, _OpenRecord)
    except ValidationError:
        return None
    key = RunKey(run.run_id, job, run.scheduled_at, run.attempt, run.trigger)
    daemon, process = (run.daemon_pid, run.daemon_start), (run.pid, run.process_start)
    return OpenRun(key, run.host, run.proc, run.node, daemon, process, run.started_at)


class InFlight(RunObserver):
    """Stores the first active run of each job, and resolves the runs that earlier daemons left open.

    An open run whose process is gone gets a history row with the outcome ``unknown``. One whose process still exists is
    adopted, and counts as running until the process exits.
    """

    def __init__(
        self,
        *,
        tasks: TaskGroup,
        state: StateClient,
        launcher: Launcher,
        history: RunHistory,
        table: ProcessTable,
        clock: Clock,
        ids: Ids,
        jobs: Callable[[], Mapping[str, Job]],
        hostname: str,
        pid: int,
        log: logging.Logger,
    ) -> None:
        self._state = state
        self._launcher = launcher
        self._history = history
        self._table = table
        self._clock = clock
        self._jobs = jobs
        self._hostname = hostname
        self._log = log
        self._proc = ids.token(6)
        self._pid = pid
        self._start = table.identify(pid) or ""
        self._runs: dict[str, set[str]] = {}
        self._digests: dict[str, tuple[Job, str]] = {}
        self._adopted: list[ActiveRun] = []
        self._tasks = tasks
        self._restored = anyio.Event()

    def on_started(self, job: Job, run: LiveRun) -> None:
        """Store an "open" record if this is the job's only active run."""
        if not self._state.configured:
            return
        run_ids = self._runs.setdefault(job.name, set())
        run_ids.add(run.key.run_id)
        if len(run_ids) == 1:
            self._write(
                job.name,
                {
                    "kind": "open",
                    "host": self._hostname,
                    "node": self._launcher.node,
                    "proc": self._proc,
                    "daemonPid": self._pid,
                    "daemonStart": self._start,
                    "pid": run.pid,
                    "processStart": self._table.identify(run.pid) or "",
                    "runId": run.key.run_id,
                    "scheduledAt": run.key.scheduled_at,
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
            self._close(job.name, self._proc, record.key.run_id, "finished")

    def _close(self, job: str, proc: str, run_id: str, reason: str) -> None:
        now = self._clock.now().wall
        closed: dict[str, Json] = {"kind": "closed", "reason": reason, "host": self._hostname}
        self._write(job, {**closed, "proc": proc, "runId": run_id, "at": now})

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
                for open_run in find_open_runs(job.name, records):
                    await self._resolve(job, open_run)
                unread.discard(job.name)

        async with anyio.create_task_group() as tasks:
            for _ in range(READERS):
                tasks.start_soon(read)
        return frozenset(unread)

    async def _resolve(self, job: Job, open_run: OpenRun) -> None:
        is_local = open_run.host == self._hostname or not self._state.shared
        if open_run.proc == self._proc or not is_local or self._is_alive(open_run.daemon):
            return
        if self._is_alive(open_run.process):
            self._adopt(job, open_run)
            return
        await self._close_as_lost(job, open_run, "reconciled-crash", LOST)

    async def _close_as_lost(self, job: Job, open_run: OpenRun, reason: str, why: str) -> None:
        """Close the record of a run whose result is lost, and add a history row unless it has one."""
        self._close(job.name, open_run.proc, open_run.key.run_id, reason)
        rows = await self._history.read_latest(job.name)
        if rows is None or all(row.key.run_id != open_run.key.run_id for row in rows):
            self._launcher.add_row(self._make_lost_record(open_run, Outcome.UNKNOWN, why))
            self._log.warning("job %s: run %s: %s", job.name, open_run.key.run_id, why)

    def on_slot_takeover(self, job: Job, holder: str) -> None:
        """Close the open run of the node ``holder``, whose expired slot this node has taken over.

        That node may never return to close the run itself.
        """
        self._tasks.start_soon(self._take_over, job, holder)

    async def _take_over(self, job: Job, holder: str) -> None:
        records = await self._state.read(make_stream_name("inflight", job.name), limit=KEPT_PER_JOB)
        for open_run in find_open_runs(job.name, records or ()):
            is_local = open_run.host == self._hostname
            lives = is_local and (self._is_alive(open_run.daemon) or self._is_alive(open_run.process))
            if open_run.node == holder and open_run.proc != self._proc and not lives:
                await self._close_as_lost(job, open_run, "reconciled-takeover", TAKEN_OVER)

    def _is_alive(self, process: tuple[int, str]) -> bool:
        pid, mark = process
        return mark != "" and self._table.identify(pid) == mark

    def _make_lost_record(self, open_run: OpenRun, outcome: Outcome, why: str = LOST) -> RunRecord:
        now = self._clock.now().wall
        return RunRecord(
            open_run.key, outcome, None, open_run.started_at, now, None, fail_reason=why, node=open_run.node
        )

    # -- survivors ----------------------------------------------------------------------------------------------------

    def _adopt(self, job: Job, open_run: OpenRun) -> None:
        known = any(active.key.run_id == open_run.key.run_id for active in self._adopted)
        if known or self._launcher.stopping:
            return
        pid = open_run.process[0]
        self._log.warning(
            "job %s: run %s outlived its daemon and is still running (pid %d)", job.name, open_run.key.run_id, pid
        )
        run = LiveRun(open_run.key, pid, open_run.started_at)
        active = self._launcher.adopt(job, run)
        self._adopted.append(active)
        self._tasks.start_soon(self._watch, active, open_run)

    async def _watch(self, active: ActiveRun, open_run: OpenRun) -> None:
        limit = active.job.options.execution_timeout
        with active.cancellation.scope():
            while self._is_alive(open_run.process) and active in self._adopted:
                if limit is not None and self._clock.now().wall > open_run.started_at + limit:
                    active.cancellation.request("executionTimeout")
                await self._clock.sleep(POLL_INTERVAL)
        outcome = Outcome.UNKNOWN
        if active.cancellation.requested and active in self._adopted:
            outcome = Outcome.CANCELLED
            await self._end(active, open_run)
        if active in self._adopted:
            self._close(active.job.name, open_run.proc, open_run.key.run_id, "gone")
            self._release(active, self._make_lost_record(open_run, outcome))

    async def _end(self, active: ActiveRun, open_run: OpenRun) -> None:
        """Send SIGTERM to the process group of an adopted run, and SIGKILL after the grace period."""
        pid, grace = open_run.process[0], active.cancellation.grace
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
