"""Implements ``monitor``: pings a service such as healthchecks when a run starts and ends."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from urllib.parse import urlsplit, urlunsplit

from anyio.abc import TaskGroup
from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable.model.job import Job, Json
from cronstable.model.runs import LiveRun, Outcome, RunRecord
from cronstable.plugin.contract.host import Host
from cronstable.plugin.secret import SecretSource
from cronstable.runs.observer import RunObserver
from cronstable.system.delivery_queue import DeliveryQueue, Refusal

TIMEOUT: Seconds = 5.0
SECRET_READ_TIMEOUT: Seconds = 10.0
MAX_BODY_BYTES = 10_000
"""The most bytes of output sent with a check-in."""


class Monitor(Struct, frozen=True):
    """A job's check-in URL and the signals to send to it."""

    url: SecretSource
    start: bool = True
    success: bool = True
    fail: bool = True
    log: bool = False


def parse_monitor(keys: Mapping[str, Json]) -> Monitor | None:
    """Parse the ``monitor`` key of a job's raw options. Return None if it has no URL."""
    section = keys.get("monitor")
    if not isinstance(section, dict):
        return None
    url = SecretSource.of(section.get("url"))
    if url is None:
        return None
    wanted = {key: section.get(key, key != "log") is True for key in ("start", "success", "fail", "log")}
    return Monitor(url, **wanted)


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
    """Return the last bytes of a run's failure reason and captured output."""
    texts = [text for text in (record.fail_reason, record.stdout, record.stderr) if text]
    return "\n".join(texts).encode("utf-8", "replace")[-MAX_BODY_BYTES:]


class CheckIns(RunObserver):
    """Sends the check-ins of runs. A cancelled run sends none at its end."""

    def __init__(self, *, tasks: TaskGroup, host: Host) -> None:
        self._queue = DeliveryQueue("check-in", tasks=tasks, log=host.log, deadline=TIMEOUT + SECRET_READ_TIMEOUT)
        self._host = host

    async def finish(self) -> None:
        """Wait briefly for queued check-ins at shutdown."""
        await self._queue.finish()

    def on_started(self, job: Job, run: LiveRun) -> None:
        monitor = parse_monitor(job.options.raw)
        if monitor is not None and monitor.start:
            self._submit(job.name, monitor, "start", run.key.run_id, b"")

    def on_finished(self, job: Job, record: RunRecord) -> None:
        monitor = parse_monitor(job.options.raw)
        if monitor is None or record.outcome not in (Outcome.SUCCESS, Outcome.FAILURE):
            return
        run_id = record.key.run_id
        if monitor.log:
            self._submit(job.name, monitor, "log", run_id, build_body(record))
        if record.outcome is Outcome.SUCCESS and monitor.success:
            self._submit(job.name, monitor, "", run_id, b"")
        if record.outcome is Outcome.FAILURE and monitor.fail:
            self._submit(job.name, monitor, "fail", run_id, build_body(record))

    def _submit(self, name: str, monitor: Monitor, signal: str, run_id: str, body: bytes) -> None:
        async def send() -> None:
            url = build_url(await monitor.url.reveal(self._host), signal, run_id)
            answer = await self._host.http.request(
                "POST", url, headers={"content-type": "text/plain; charset=utf-8"}, content=body, timeout=TIMEOUT
            )
            if answer.status >= 300:
                raise Refusal(f"HTTP {answer.status}")

        self._queue.submit(name, send)
