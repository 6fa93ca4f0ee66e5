"""Copies a container's log to a run's output, and continues after a broken stream."""

import math
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from typing import Final

import anyio

from cronstable.api import Clock, RunnerUnavailable, Seconds, TransferLimit, WriteOutput
from cronstable_k8s.jobs import log_gaps
from cronstable_k8s.jobs.client import STREAM_DURATION, TIMEOUT, NotFound, describe_error
from cronstable_k8s.jobs.log_position import LogPosition, read_time
from cronstable_k8s.jobs.namespace import Namespace
from cronstable_k8s.jobs.objects import Container, Pod

RETRY_DELAY: Final[Seconds] = 1.0
POLL_INTERVAL: Final[Seconds] = 30.0
"""The pause between reads while all streams are in use, and the longest pause after failures."""
LAST_READ_TIMEOUT: Final[Seconds] = 120.0
"""How long the rest of a log may delay the run's result, also while nothing arrives."""
LAST_LINES: Final = 100
QUIET: Final[Seconds] = 2.0
"""The silence after which a stream has delivered all that it had."""
BATCH: Final = 1 << 18
BATCH_DELAY: Final[Seconds] = 0.05
"""How long lines wait for others. The host has a fixed cost for each piece."""
LARGE: Final = 1 << 16
"""The bytes from which a log is worth further requests."""


class ContainerLog:
    """The log of one container. A log that cannot be read never fails the run. ``gap`` says why lines may be missing.

    The owner keeps ``container`` current.
    """

    def __init__(self, namespace: Namespace, pod: Pod, container: Container, write: WriteOutput, clock: Clock) -> None:
        self._namespace, self._write, self._clock = namespace, write, clock
        self._path = f"{namespace.pods.path}/{pod.metadata.name}/log"
        self._query = {"container": container.name, "timestamps": "true"}
        self._prefix = f"[{container.name}] ".encode() if len(pod.containers) > 1 else b""
        self._is_marked = pod.metadata.annotations.marked == container.name
        self._position = LogPosition()
        self._limit = TransferLimit()
        self._asked_at = 0.0  # when the wait for the next piece began, or the container ended
        self._received = bytearray()
        self._unended = b""  # a last line without a line ending
        self._arrived, self._copied = anyio.Event(), anyio.Event()
        self._writing = anyio.Lock(fast_acquire=True)
        self._copying, self._stream, self._pause = anyio.CancelScope(), anyio.CancelScope(), anyio.CancelScope()
        self._opened_at = self._watched_since = clock.now().wall
        self._is_drained = False  # the last read was a stream, which delivered all that it had
        self._is_following = self._has_lagged = False
        self.container = container
        self.ended = False
        self.gap = log_gaps.RESTARTED if container.restart_count else None

    def end(self) -> None:
        """Note that the container has ended. An open stream goes on, because a deleted pod has no log."""
        if not self.ended:
            self.ended, self._asked_at = True, anyio.current_time()
            self._limit.start()
            self._copying.deadline = anyio.current_time() + LAST_READ_TIMEOUT
            self._pause.cancel()
            self._limit_silence()

    async def copy(self, after: Sequence[ContainerLog]) -> None:
        """Copy the whole log, once the logs in ``after`` have been copied."""
        for earlier in after:
            await earlier._copied.wait()
        gap: str | None = f"the rest of the log could not be read within {LAST_READ_TIMEOUT:g} s"
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._flush_in_time)
            with self._copying:
                await self._follow()
                gap = await self._read_rest() or await self._check_whole()
            await self._flush()
            if self._limit.is_exceeded:
                gap = await self._skip_to_end()
            await self._pass_on([self._unended.partition(b" ")[2]] if self._unended else [])
            tasks.cancel_scope.cancel()
        self.gap = self.gap or gap
        self._copied.set()

    async def _follow(self) -> None:
        client, delay = self._namespace.client, RETRY_DELAY
        while not self.ended:
            follow = client.log_streams.value > 0
            delay = min(2 * delay, POLL_INTERVAL) if await self._read(follow=follow) else RETRY_DELAY
            if not (self.ended or (self._is_drained and self._stream.cancelled_caught)):
                with anyio.CancelScope() as self._pause:
                    await self._clock.sleep(delay if follow else POLL_INTERVAL)

    async def _read_rest(self) -> str | None:
        if (problem := await self._read(follow=False)) in (None, log_gaps.POD_GONE):
            return problem
        await self._clock.sleep(RETRY_DELAY)
        return await self._read(follow=False)

    async def _skip_to_end(self) -> str | None:
        """Copy only the last lines. Return the cause if that leaves a gap."""
        position = self._position
        position.begin_answer()
        texts = position.take(await self._peek(tailLines=LAST_LINES) or b"")
        is_whole = position.has_met_last and len(texts) < LAST_LINES and bool(position.last)
        await self._pass_on(texts if is_whole else [b"[... lines were cut ...]", *texts])
        self._unended = position.rest
        return await self._check_whole() if is_whole else "the connection to Kubernetes was too slow"

    async def _check_whole(self) -> str | None:
        first = self._position.first or self._unended
        if self._has_lagged and self._position.size >= LARGE and await self._peek(limitBytes=len(first)) != first:
            return log_gaps.FELL_BEHIND
        return log_gaps.check_start(first, self.container, is_marked=self._is_marked, watched_since=self._watched_since)

    # -- one request --------------------------------------------------------------------------------------------------

    async def _read(self, *, follow: bool) -> str | None:
        """Copy the lines that are new. Return the reason if that fails."""
        client, was_closed = self._namespace.client, self._is_drained and not self._stream.cancelled_caught
        # `sinceTime` has whole seconds, so a last burst would come again.
        if was_closed and self._position.size >= LARGE and await self._is_up_to_date():
            return None
        try:
            async with client.log_streams if follow else client.log_reads:
                await self._request(follow=follow)
        except NotFound:
            return None if was_closed else log_gaps.POD_GONE
        except OSError as error:
            # The kubelet removes the containers of a deleted pod a moment before the pod.
            if was_closed and self.ended and isinstance(error, RunnerUnavailable):
                return None
            self._is_drained = False
            self._namespace.warn(f"cannot read logs: {describe_error(error)}")
            return f"the log cannot be read: {describe_error(error)}"
        return None

    async def _request(self, *, follow: bool) -> None:
        position, last, asked_at = self._position, self._position.last, self._clock.now().wall
        query = self._query | {"follow": str(follow).lower()}
        if (at := read_time(last)) is not None:
            query["sinceTime"] = log_gaps.format_time(at - 1)
        async with self._namespace.client.stream_log(self._path, **query) as pieces:
            self._opened_at = self._clock.now().wall
            is_seamless = self._is_drained and self._opened_at < asked_at + log_gaps.MAX_LAG
            if not (is_seamless or last):
                self._watched_since = self._opened_at
            position.begin_answer()
            self._is_drained, self._is_following = False, follow
            try:
                await self._receive(pieces)
                self._is_drained = follow
            finally:
                await self._flush()
                has_moved_on = position.last != last
                self._check_seam(last, is_in_doubt=has_moved_on and not is_seamless)
        if position.rest and read_time(position.rest) is None:
            raise RunnerUnavailable("the kubelet has sent an error in its place")
        self._unended = position.rest or self._unended
        self._check_seam(last, is_in_doubt=not is_seamless)

    def _check_seam(self, last: bytes, *, is_in_doubt: bool) -> None:
        if is_in_doubt and not self._position.has_met_last:
            self.gap = self.gap or log_gaps.describe_break(last, self.container)

    async def _receive(self, pieces: AsyncIterator[bytes]) -> None:
        """Read an answer until it ends or falls silent. While it delivers, it may be the only way to a rotated file."""
        with anyio.CancelScope() as self._stream:
            self._limit_silence()
            self._asked_at = anyio.current_time()
            async for piece in pieces:
                self._limit.count(len(piece), anyio.current_time() - self._asked_at)
                self._received += piece
                self._arrived.set()
                if len(self._received) >= BATCH:
                    await self._flush()
                self._asked_at = anyio.current_time()
                if self._limit.is_exceeded:
                    self._copying.cancel()
        if self._stream.cancelled_caught and not self._is_following:
            raise TimeoutError

    def _limit_silence(self) -> None:
        self._stream.deadline = anyio.current_time() + (QUIET if self.ended and self._is_following else STREAM_DURATION)

    async def _peek(self, **query: int) -> bytes | None:
        """Return a small part of the kubelet's present file, or None if that fails."""
        client = self._namespace.client
        with anyio.move_on_after(TIMEOUT), suppress(OSError):
            async with client.log_reads, client.stream_log(self._path, **self._query, **query) as pieces:
                return b"".join([piece async for piece in pieces])
        return None

    async def _is_up_to_date(self) -> bool | None:
        """Return True if the kubelet's file ends with the last copied line, or None if it does not answer."""
        tail = await self._peek(tailLines=1)
        return None if tail is None else tail == (self._position.rest or self._position.last + b"\n")

    # -- passing lines on ---------------------------------------------------------------------------------------------

    async def _flush_in_time(self) -> None:
        checked = 0
        while True:
            with anyio.move_on_after(QUIET if self._position.size >= checked + LARGE else None):
                await self._arrived.wait()
            if self._arrived.is_set():
                await self._clock.sleep(BATCH_DELAY)
                self._arrived = anyio.Event()
                await self._flush()
                continue
            checked = self._position.size
            # A stream that had never caught up before a rotation stays on the old file.
            if await self._is_up_to_date() is False and self._is_following and not self._arrived.is_set():
                self._stream.cancel()

    async def _flush(self) -> None:
        async with self._writing:
            if not self._received:
                return
            is_start = not self._position.first
            texts = self._position.take(bytes(self._received))
            self._received.clear()
            if texts:
                written_at = max(self._opened_at, self._position.taken_from or 0)
                self._has_lagged |= self._clock.now().wall > written_at + log_gaps.MAX_LAG
                self._unended = b""
            is_mark = is_start and self._is_marked and texts[:1] == [log_gaps.FIRST_LINE]
            self._stream.deadline = math.inf
            await self._pass_on(texts[1:] if is_mark else texts)
            self._limit_silence()

    async def _pass_on(self, texts: list[bytes]) -> None:
        if texts:
            await self._write("stdout", self._prefix + (b"\n" + self._prefix).join(texts) + b"\n")
