"""Implements ``statsd``: sends metrics of each run over UDP, best effort."""

import socket
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

from msgspec import Struct

from cronstable.api import (
    Deliveries,
    Job,
    Json,
    LiveRun,
    Observer,
    ObserverContext,
    Resources,
    RowKind,
    RunRecord,
    Seconds,
    Threads,
)
from cronstable_daemon.builtin.statsd import SEPARATORS

RESOLVE_TIMEOUT: Seconds = 2.0
"""The timeout for resolving the host name. Sending the datagram never blocks."""


class Target(Struct, frozen=True):
    """The statsd server and metric prefix of a job."""

    prefix: str
    host: str
    port: int


def parse_target(keys: Mapping[str, Json]) -> Target | None:
    """Parse the ``statsd`` key of a job's raw options. Return None if it is missing."""
    statsd = keys.get("statsd")
    if not isinstance(statsd, dict):
        return None
    prefix, host, port = statsd.get("prefix"), statsd.get("host"), statsd.get("port")
    if isinstance(prefix, str) and isinstance(host, str) and isinstance(port, int):
        return Target(SEPARATORS.sub("_", prefix), host, port)
    return None


def encode_start(prefix: str) -> bytes:
    """Build the datagram for the start of a run."""
    return f"{prefix}.start:1|g\n".encode()


def encode_end(prefix: str, *, success: bool, duration: Seconds, used: Resources | None = None) -> bytes:
    """Build the datagram for the end of a run. Times are sent in milliseconds."""
    lines = [f"{prefix}.stop:1|g", f"{prefix}.success:{int(success)}|g", f"{prefix}.duration:{duration * 1000:.0f}|ms"]
    if used is not None:
        lines += [f"{prefix}.cpu:{used.cpu * 1000:.0f}|ms", f"{prefix}.max_rss:{used.max_rss}|g"]
    return "".join(f"{line}\n" for line in lines).encode()


@asynccontextmanager
async def observe(context: ObserverContext) -> AsyncIterator[Observer]:
    """Provide the observer, and wait briefly for queued datagrams at shutdown."""
    queue = context.make_queue("statsd metrics", RESOLVE_TIMEOUT + 1)
    yield Statsd(queue, context.host.threads)
    await queue.finish(RESOLVE_TIMEOUT)


class Statsd(Observer):
    """Sends statsd metrics when runs start and end. A cancelled run counts as unsuccessful."""

    def __init__(self, queue: Deliveries, threads: Threads) -> None:
        self._queue = queue
        self._threads = threads

    def on_started(self, job: Job, run: LiveRun) -> None:
        target = parse_target(job.options.raw)
        if target is not None:
            self._submit(job.name, target, encode_start(target.prefix))

    def on_finished(self, job: Job, record: RunRecord) -> None:
        target = parse_target(job.options.raw)
        if target is not None:
            success = record.kind in (RowKind.SUCCESS, RowKind.NOTHING_TO_DO)  # People alert on a 0.
            duration = record.duration or 0.0
            datagram = encode_end(target.prefix, success=success, duration=duration, used=record.resources)
            self._submit(job.name, target, datagram)

    def _submit(self, name: str, target: Target, datagram: bytes) -> None:
        async def send() -> None:
            await self._threads.run(lambda: _send(target, datagram), timeout=RESOLVE_TIMEOUT, lane="statsd")

        self._queue.submit(name, send)


def _send(target: Target, datagram: bytes) -> None:
    found = socket.getaddrinfo(target.host, target.port, type=socket.SOCK_DGRAM)
    family, kind, protocol, _, address = found[0]
    with socket.socket(family, kind, protocol) as udp:
        udp.setblocking(False)
        udp.sendto(datagram, address)
