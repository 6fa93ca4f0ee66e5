"""Implements ``monitor``: pings a service such as healthchecks when a run starts and ends."""

import hashlib
import math
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from urllib.parse import urlsplit, urlunsplit

from msgspec.structs import replace

from cronstable.api import (
    Deliveries,
    Host,
    Job,
    LiveRun,
    NotDelivered,
    Observer,
    ObserverContext,
    Outcome,
    RowKind,
    RunKey,
    RunRecord,
    Seconds,
    check_delivery,
    explain_connection_error,
    make_judge,
    with_proxy,
)
from cronstable_daemon.builtin.check_ins.settings import Monitor, RunVariables, join_url, parse_monitor, render_template

TIMEOUT: Seconds = 5.0
SECRET_READ_TIMEOUT: Seconds = 10.0
FLUSH_TIMEOUT: Seconds = 5.0
MAX_BODY_BYTES = 10_000
"""The most bytes sent with a check-in."""
MAX_REASON_LENGTH = 500


def make_run_uuid(run_id: str) -> str:
    """Derive a UUID from the run id. The service uses it to pair a start with its end."""
    digits = hashlib.sha256(run_id.encode()).hexdigest()
    return f"{digits[:8]}-{digits[8:12]}-4{digits[13:16]}-a{digits[17:20]}-{digits[20:32]}"


def build_url(url: str, signal: str, run_id: str) -> str:
    """Append the signal to the URL's path and the run's UUID to its query. An empty signal means success."""
    parts = urlsplit(url.strip())
    path = parts.path.rstrip("/") + (f"/{signal}" if signal else "")
    query = "&".join(text for text in (parts.query, f"rid={make_run_uuid(run_id)}") if text)
    return urlunsplit((parts.scheme, parts.netloc, path, query, ""))


def build_body(record: RunRecord) -> bytes:
    """Return a run's failure reason, followed by as much of the end of each stream as fits."""
    reason = (record.fail_text or "")[:MAX_REASON_LENGTH].encode("utf-8", "replace")
    room = MAX_BODY_BYTES
    if reason:
        room -= len(reason) + len(b"\n")
    stdout = (record.stdout or "")[-room:].encode("utf-8", "replace")
    stderr = (record.stderr or "")[-room:].encode("utf-8", "replace")
    if stdout and stderr:
        room -= len(b"\n")
    # Each stream gets at least half of the room.
    stderr_room = max(room // 2, room - len(stdout))
    stderr = stderr[-stderr_room:]
    stdout_room = room - len(stderr)
    stdout = stdout[-stdout_room:]
    # Cutting may split a character, and a service may refuse invalid UTF-8.
    tails = (data.decode("utf-8", "ignore").encode() for data in (stdout, stderr))
    return b"\n".join(filter(None, (reason, *tails)))


def describe_run(key: RunKey, record: RunRecord | None) -> RunVariables:
    """Return the template variables of a run. ``record`` is None at its start."""
    identity = (key.job, key.run_id, make_run_uuid(key.run_id), key.attempt)
    if record is None:
        return RunVariables(*identity)
    # A run can fail with the exit code 0 or without one, but services read 0 as success and refuse codes below it.
    failure_status = record.exit_code if record.exit_code in range(1, 256) else 1
    return RunVariables(
        *identity,
        exit_code=record.exit_code,
        exit_status=0 if _has_ended_well(record) else failure_status,
        duration=None if record.duration is None else round(record.duration, 3),
        fail_reason=(record.fail_reason or "")[:MAX_REASON_LENGTH],
        fail_text=(record.fail_text or "")[:MAX_REASON_LENGTH],
    )


def _has_ended_well(record: RunRecord) -> bool:
    """Return True for a run that checks in as a success. A service would otherwise take a skipping run for late."""
    return record.kind in (RowKind.SUCCESS, RowKind.NOTHING_TO_DO)


@asynccontextmanager
async def observe(context: ObserverContext) -> AsyncIterator[Observer]:
    """Provide the observer, and wait briefly for queued check-ins at shutdown."""
    queue = context.make_queue("check-in", TIMEOUT + SECRET_READ_TIMEOUT)
    yield CheckInSender(queue, context.host)
    await queue.finish(FLUSH_TIMEOUT)


class CheckInSender(Observer):
    """Sends the check-ins of runs. A cancelled run sends none at its end."""

    def __init__(self, queue: Deliveries, host: Host) -> None:
        self._queue = queue
        self._host = host

    def on_started(self, job: Job, run: LiveRun) -> None:
        monitor = parse_monitor(job.options.raw)
        if monitor is not None:
            self._submit(monitor, "start", describe_run(run.key, record=None), body=b"")

    def on_finished(self, job: Job, record: RunRecord) -> None:
        monitor = parse_monitor(job.options.raw)
        if monitor is None or record.outcome is Outcome.CANCELLED:
            return
        if record.outcome is Outcome.SKIPPED and not _has_ended_well(record):
            return  # Nothing has started.
        run = describe_run(record.key, record)
        body = build_body(record)
        self._submit(monitor, "log", run, body)
        if _has_ended_well(record) and monitor.until_repaired:
            self._enqueue(job.name, partial(self._send_success_if_repaired, monitor, job, record))
        elif _has_ended_well(record):
            self._submit(monitor, "success", run, b"")
        else:
            self._submit(monitor, "fail", run, body)

    def on_interrupted(self, job: Job, record: RunRecord, will_rerun: bool) -> None:
        self.on_finished(job, record)

    def _submit(self, monitor: Monitor, signal: str, run: RunVariables, body: bytes) -> None:
        if monitor.signals[signal]:
            self._enqueue(run.name, partial(self._send, monitor, signal, run, body))

    def _enqueue(self, job: str, send: Callable[[], Awaitable[None]]) -> None:
        """Queue a check-in. In a cluster, its retries end at the job's next time, when another node may check in."""
        until: float | None = None

        async def deliver() -> None:
            nonlocal until
            if until is not None and self._host.clock.now().wall >= until:
                raise NotDelivered("it is given up, because the job's next run is due")
            try:
                await send()
            except NotDelivered:
                if until is None:
                    snapshot = self._host.snapshot()
                    next_time = snapshot.next_fires.get(job) if snapshot.election_configured else None
                    until = next_time or math.inf
                raise

        self._queue.submit(job, deliver, retries=True)

    async def _send_success_if_repaired(self, monitor: Monitor, job: Job, success: RunRecord) -> None:
        """Check a success in as a failure while the job has something to repair."""
        run = describe_run(success.key, success)
        if count := await self._count_to_repair(job, success):
            text = f"{count:,} to repair"
            run = replace(run, exit_status=1, fail_reason=text, fail_text=text)
            await self._send(monitor, "fail", run, text.encode())
        else:
            await self._send(monitor, "success", run, b"")

    async def _count_to_repair(self, job: Job, success: RunRecord) -> int:
        if (runs := self._host.snapshot().cluster_runs) is not None:
            await runs.refresh(job.name)
        health = make_judge(self._host.snapshot()).judge(job)
        at = success.key.scheduled_at or 0
        own = (series for node, series in health.undone if node in (None, success.node))
        if any(series.first <= at <= series.last for series in own):
            return health.to_repair - 1  # With a slow store, the list still has the time that this run has repaired.
        return health.to_repair

    async def _send(self, monitor: Monitor, signal: str, run: RunVariables, body: bytes) -> None:
        if not monitor.signals[signal]:
            return
        url = await self._find_url(monitor, signal, run)
        if not url:
            return
        headers = {"content-type": "text/plain; charset=utf-8"}
        content = body if monitor.method == "POST" else b""
        http = with_proxy(self._host.http) if monitor.use_proxy else self._host.http
        try:
            answer = await http.request(monitor.method, url, headers=headers, content=content, timeout=TIMEOUT)
        except TimeoutError:
            raise NotDelivered("no answer in time", retry=True) from None
        except OSError as error:
            raise NotDelivered(f"the server cannot be reached: {explain_connection_error(error)}", retry=True) from None
        check_delivery(answer, f"HTTP {answer.status}", self._host.clock.now().wall)

    async def _find_url(self, monitor: Monitor, signal: str, run: RunVariables) -> str | None:
        """Return the address of a check-in, or None if it needs ``url`` and that is empty."""
        base = await monitor.url.reveal_optional(self._host) if monitor.url is not None else None
        template = monitor.signals[signal]
        if isinstance(template, str):
            return join_url(base, render_template(template, run))
        if not base:
            return None
        return build_url(base, "" if signal == "success" else signal, run.run_id)
