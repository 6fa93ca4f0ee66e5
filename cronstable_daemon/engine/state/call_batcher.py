"""Lets the concurrent store calls for many jobs share one call."""

from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Final

import anyio

from cronstable.plugin.contract.state_store import BATCH_STREAMS
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.state.queue_writer import NoAnswer

DIRECT_CALLS: Final = 4
"""So many concurrent calls go to the store at once, so that an ordinary call never waits for a batch."""


class _Batch[Request, Answer]:
    """The requests of one call, by name. ``answers`` stays None if the store does not answer."""

    def __init__(self) -> None:
        self.requests: dict[str, Request] = {}
        self.answers: Mapping[str, Answer] | None = None
        self.over = anyio.Event()


class CallBatcher[Request, Answer]:
    """Batches one kind of call. ``send`` has a timeout, raises ``NoAnswer``, and may leave out any name.

    A request joins only a batch that has not been sent. Its answer is thus as fresh as that of a call of its own.
    """

    def __init__(self, send: Callable[[Mapping[str, Request]], Awaitable[Mapping[str, Answer]]]) -> None:
        self._send = send
        self._waiting: deque[_Batch[Request, Answer]] = deque()
        self._woken = EventWakeup()
        self._callers = 0
        self._is_running = False

    async def call(self, name: str, request: Request, call_singly: Callable[[], Awaitable[Answer]]) -> Answer:
        """Return the answer from a batch, or else from ``call_singly``. Raise ``NoAnswer`` if the store has none."""
        self._callers += 1
        try:
            if self._is_running and self._callers > DIRECT_CALLS:
                answers = await self._wait_for_batch(name, request)
                if name in answers:
                    return answers[name]
            return await call_singly()
        finally:
            self._callers -= 1

    async def _wait_for_batch(self, name: str, request: Request) -> Mapping[str, Answer]:
        if not self._waiting or len(self._waiting[-1].requests) >= BATCH_STREAMS:
            self._waiting.append(_Batch())
            self._woken.set()
        batch = self._waiting[-1]
        if name in batch.requests:
            return {}  # The two requests may differ, and only one of two writes can win.
        batch.requests[name] = request
        await batch.over.wait()
        if batch.answers is None:
            raise NoAnswer
        return batch.answers

    async def run(self) -> None:
        """Send one batch at a time, until cancelled. The next one fills meanwhile."""
        self._is_running = True
        try:
            while True:
                await self._woken.wait()
                self._woken.clear()
                while self._waiting:
                    await self._answer(self._waiting.popleft())
        finally:
            self._is_running = False
            while self._waiting:
                self._waiting.popleft().over.set()

    async def _answer(self, batch: _Batch[Request, Answer]) -> None:
        try:
            with suppress(NoAnswer):
                batch.answers = await self._send(batch.requests)
        finally:
            batch.over.set()
