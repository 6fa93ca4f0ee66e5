"""Runs a client process and passes requests to it. The plugin's DESIGN.md says why Celery needs such a process."""

import subprocess
import sys
from collections import deque
from contextlib import suppress
from typing import Final

import anyio
from anyio.abc import ByteSendStream, TaskGroup
from anyio.streams.buffered import BufferedByteReceiveStream
from msgspec import DecodeError, Struct, field, json

from cronstable.api import Seconds
from cronstable_celery.messages import LOAD_TIMEOUT, REPLY_TIMEOUT, Batch, Read, Reply, Request, Target

CALL_TIMEOUT: Final[Seconds] = 28.0
"""Below the host's limit for a start, so that a task that was never sent is reported as such."""
IDLE_EXIT: Final[Seconds] = 1200.0
EXIT_TIMEOUT: Final[Seconds] = 5.0
BATCH_SIZE: Final = 100
MAX_REPLY_BYTES: Final = 1 << 27

# Without -P, a celery.py in the working directory would hide the library.
# -I implies -P. An isolated daemon runs beside another Python, whose PYTHONHOME and PYTHONPATH would break the client.
_COMMAND: Final = (sys.executable, "-I" if sys.flags.isolated else "-P", "-m", "cronstable_celery.client")


class _Call(Struct, eq=False):
    request: Request
    done: anyio.Event = field(default_factory=anyio.Event)
    sent: bool = False
    reply: Reply | None = None

    def finish(self, reply: Reply) -> None:
        self.reply = reply
        self.done.set()


class ClientProcess:
    """The process for one target. It starts with the first call, and again after it has failed or been idle."""

    def __init__(self, target: Target, tasks: TaskGroup) -> None:
        self._target = target
        self._tasks = tasks
        self._queued: deque[_Call] = deque()
        self._sent: deque[_Call] = deque()
        self._called = anyio.Event()
        self._running = False

    def warm_up(self) -> None:
        """Start the process or postpone its idle exit, with a request that reaches no server."""
        if not self._queued:
            self._enqueue(Read([]))

    def _enqueue(self, request: Request) -> _Call:
        call = _Call(request)
        self._queued.append(call)
        self._called.set()
        if not self._running:
            self._running = True
            self._tasks.start_soon(self._run)
        return call

    async def call(self, request: Request) -> Reply:
        """Execute a request. It is dropped if its caller stops waiting before it is sent."""
        call = self._enqueue(request)
        try:
            with anyio.move_on_after(CALL_TIMEOUT):
                await call.done.wait()
        finally:
            if not call.sent and call.reply is None:
                self._queued.remove(call)
        return call.reply or Reply(f"Celery's client was busy for {CALL_TIMEOUT:g} s", in_doubt=call.sent)

    async def _run(self) -> None:
        while self._queued:
            try:
                error = await self._run_process()
            except TimeoutError:
                error = "Celery's client did not answer in time"
            except OSError as cause:
                error = f"Celery's client cannot run: {cause.strerror}"
            except (
                anyio.IncompleteRead,
                anyio.BrokenResourceError,
                anyio.DelimiterNotFound,
                DecodeError,
                UnicodeError,
            ):
                error = "Celery's client process ended unexpectedly"
            if error is not None:
                # If the process failed on a batch, the queued calls get a new one.
                failed = self._sent or self._queued
                while failed:
                    call = failed.popleft()
                    call.finish(Reply(error, in_doubt=call.sent))
        self._running = False

    async def _run_process(self) -> str | None:
        """Serve calls with one process until it is idle. Return an error if it cannot load the target."""
        # Its own messages may quote a URL. Its own session keeps Ctrl-C from ending it before the runs have ended.
        process = await anyio.open_process(_COMMAND, stderr=subprocess.DEVNULL, start_new_session=True)
        try:
            assert process.stdin is not None
            assert process.stdout is not None
            replies = BufferedByteReceiveStream(process.stdout)
            await _send(process.stdin, self._target)
            if error := (await _receive(replies, LOAD_TIMEOUT))[0].error:
                return error
            while await self._wait_for_calls() and process.returncode is None:
                await _send(process.stdin, self._take_batch())
                while self._sent:
                    for reply in await _receive(replies, REPLY_TIMEOUT):
                        self._sent.popleft().finish(reply)
            return None
        finally:
            with suppress(ProcessLookupError):
                process.kill()
            with anyio.move_on_after(EXIT_TIMEOUT, shield=True):
                await process.aclose()

    async def _wait_for_calls(self) -> bool:
        with anyio.move_on_after(IDLE_EXIT):
            while not self._queued:
                self._called = anyio.Event()
                await self._called.wait()
        return bool(self._queued)

    def _take_batch(self) -> Batch:
        while self._queued and len(self._sent) < BATCH_SIZE:
            self._queued[0].sent = True
            self._sent.append(self._queued.popleft())
        return Batch([call.request for call in self._sent], more=bool(self._queued))


async def _send(stream: ByteSendStream, message: Target | Batch) -> None:
    with anyio.fail_after(REPLY_TIMEOUT):
        await stream.send(json.encode(message) + b"\n")


async def _receive(stream: BufferedByteReceiveStream, timeout: Seconds) -> list[Reply]:
    with anyio.fail_after(timeout):
        return json.decode(await stream.receive_until(b"\n", MAX_REPLY_BYTES), type=list[Reply])
