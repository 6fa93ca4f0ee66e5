"""Copies a container's log to a run's output. Timestamps let it continue after a broken stream."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Sequence
from typing import Final

import anyio

from cronstable.api import Clock, Seconds, WriteOutput
from cronstable_k8s.jobs.client import STREAM_DURATION, NotFound, describe_error
from cronstable_k8s.jobs.namespace import Namespace

RETRY_DELAY: Final[Seconds] = 1.0
POLL_INTERVAL: Final[Seconds] = 30.0
"""The pause between reads while all streams are in use, and the longest pause after failures."""
LAST_READ_TIMEOUT: Final[Seconds] = 120.0
"""How long the rest of a log may delay the run's result."""
_STAMP: Final = re.compile(rb"(\d{4}-\d\d-\d\dT[\d:]{8})\.?\d*(Z|[-+]\d\d:\d\d) ")


class ContainerLog:
    """The log of one container. A log that cannot be read never fails the run."""

    def __init__(
        self, namespace: Namespace, pod: str, container: str, prefix: str, write: WriteOutput, clock: Clock
    ) -> None:
        self._namespace, self._prefix, self._write, self._clock = namespace, prefix.encode(), write, clock
        self._path = f"{namespace.pods.path}/{pod}/log"
        self._query = {"container": container, "timestamps": "true"}
        self._second = b""
        self._lines_in_second = 0
        self._abandoned = False
        self._following = anyio.CancelScope()
        self._copied = anyio.Event()
        self.ended = False

    def end(self) -> None:
        """Note that the container has ended. An open stream gets a moment, because a deleted pod has no log."""
        if not self.ended:
            self.ended = True
            self._following.deadline = anyio.current_time() + RETRY_DELAY

    async def copy(self, after: Sequence[ContainerLog]) -> None:
        """Copy the whole log, once the logs in ``after`` have been copied."""
        for earlier in after:
            await earlier._copied.wait()
        with self._following:
            await self._follow()
        with anyio.move_on_after(LAST_READ_TIMEOUT):
            if not await self._read(follow=False):
                await self._clock.sleep(RETRY_DELAY)
                await self._read(follow=False)
        self._copied.set()

    async def _follow(self) -> None:
        delay = RETRY_DELAY
        while not self.ended and not self._abandoned:
            follow = self._namespace.client.log_streams.value > 0
            delay = RETRY_DELAY if await self._read(follow=follow) else min(2 * delay, POLL_INTERVAL)
            await self._clock.sleep(delay if follow else POLL_INTERVAL)

    async def _read(self, *, follow: bool) -> bool:
        """Copy the lines that are new. Return False after a failure."""
        if self._abandoned:
            return True
        client = self._namespace.client
        try:
            async with client.log_streams if follow else client.log_reads:
                with anyio.move_on_after(STREAM_DURATION):
                    async with client.stream(self._path, follow=str(follow).lower(), **self._query) as lines:
                        await self._copy_new(lines)
        except NotFound:
            pass  # The pod was deleted, and its log with it.
        except OSError as error:
            self._namespace.warn(f"cannot read logs: {describe_error(error)}")
            return False
        return True

    async def _copy_new(self, lines: AsyncIterator[bytes]) -> None:
        # `sinceTime` has whole seconds, so the lines of the last second come again.
        to_skip = self._lines_in_second
        try:
            async for line in lines:
                stamp = _STAMP.match(line)
                second = stamp[1] if stamp else self._second
                if stamp and second > self._second:
                    self._second, self._lines_in_second, to_skip = second, 0, 0
                    self._query["sinceTime"] = (second + stamp[2]).decode()
                if to_skip:
                    to_skip -= second == self._second
                else:
                    self._lines_in_second += second == self._second
                    await self._write("stdout", self._prefix + line[stamp.end() if stamp else 0 :] + b"\n")
        except (TimeoutError, ConnectionResetError):
            raise
        except OSError:
            self._abandoned = True
            await self._write("stdout", b"[.... the rest of the log follows a line that is too long ...]\n")
