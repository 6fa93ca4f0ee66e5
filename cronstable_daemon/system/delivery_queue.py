"""A bounded, best-effort queue for side effects of runs, such as statsd metrics and check-ins."""

import logging
from collections import deque
from collections.abc import Awaitable, Callable

import anyio
from anyio.abc import TaskGroup

from cronstable.model.clock import Clock, Seconds
from cronstable.plugin.bugs import describe_bug
from cronstable.plugin.errors import NotDelivered
from cronstable.system.resource_limits import is_resource_limit

QUEUE_LIMIT = 2000
"""The most deliveries that may wait, over all jobs. Further ones are dropped and counted."""
MAX_QUEUED_BYTES = 64 << 20
"""The most bytes that waiting deliveries may hold."""
MAX_CONCURRENT = 50
"""The most deliveries in progress at once. It is below the HTTP client's connection limit."""
LIMIT_DELAY: Seconds = 5.0
LIMIT_TRIES = 720
"""How often a delivery is tried while a limit of processes or files prevents it. That makes an hour."""
RETRY_PERIOD: Seconds = 3600.0
MAX_RETRY_DELAY: Seconds = 60.0
QUICK_RETRY_PERIOD: Seconds = 5.0
"""How long the retries of a delivery may keep a newer one waiting."""

FINISH_TIMEOUT: Seconds = 5.0
"""How long a stopping daemon waits for queued deliveries."""

Delivery = Callable[[], Awaitable[None]]


class DeliveryQueue:
    """Runs deliveries in order per key, and concurrently across keys.

    Each delivery has ``deadline`` seconds. A failure is logged once per key until a delivery succeeds again. Only the
    error's type is logged, because its text may contain a secret URL.

    A delivery that asks for a retry keeps its place, so it never arrives after a newer one of its key.
    """

    def __init__(
        self,
        label: str,
        *,
        tasks: TaskGroup,
        clock: Clock,
        log: logging.Logger,
        deadline: Seconds,
        limit: int = QUEUE_LIMIT,
    ) -> None:
        self._label = label
        self._clock = clock
        self._log = log
        self._deadline = deadline
        self._limit = limit
        self._tasks = tasks
        self._queues: dict[str, deque[tuple[Delivery, int, bool]]] = {}
        self._bytes = 0
        self._waiting = 0
        self._failing: set[str] = set()
        self._pauses: dict[str, anyio.CancelScope] = {}
        self._finishing = 0
        self._idle = anyio.Event()
        self._concurrency = anyio.Semaphore(MAX_CONCURRENT)
        self.dropped = 0

    def submit(self, key: str, delivery: Delivery, size: int = 0, *, retries: bool = False) -> None:
        """Queue a delivery for ``key`` without waiting. ``size`` is its bytes; a small one may leave it out."""
        if self._waiting >= self._limit or self._bytes + size > MAX_QUEUED_BYTES:
            self.dropped += 1
            if self.dropped == 1 or self.dropped % QUEUE_LIMIT == 0:
                self._log.warning("%s: %d dropped, %d are already queued", self._label, self.dropped, self._waiting)
            return
        if self._waiting == 0:
            self._idle = anyio.Event()
        self._waiting += 1
        self._bytes += size
        queue = self._queues.get(key)
        if queue is not None:
            queue.append((delivery, size, retries))
            if key in self._pauses:
                self._pauses[key].cancel()
            return
        self._queues[key] = deque([(delivery, size, retries)])
        self._tasks.start_soon(self._work, key)

    async def finish(self, within: Seconds = FINISH_TIMEOUT) -> None:
        """Wait for at most ``within`` seconds until the queue is empty. A delivery that awaits a retry gets it now."""
        for pause in self._pauses.values():
            pause.cancel()
        self._finishing += 1
        try:
            with anyio.move_on_after(within):
                if self._waiting:
                    await self._idle.wait()
        finally:
            self._finishing -= 1

    async def _work(self, key: str) -> None:
        queue = self._queues[key]
        while queue:
            delivery, size, retries = queue.popleft()
            await self._deliver(key, delivery, retries=retries)
            self._waiting -= 1
            self._bytes -= size
        del self._queues[key]
        if self._waiting == 0:
            self._idle.set()

    async def _deliver(self, key: str, delivery: Delivery, *, retries: bool) -> None:
        began = self._clock.now().boot
        # During an outage, retries for each delivery of a frequent job would fill the queue.
        quick_period = 0.0 if key in self._failing else QUICK_RETRY_PERIOD
        for tries in range(LIMIT_TRIES):
            if (error := await self._try(key, delivery)) is None:
                return
            if is_resource_limit(error):
                await self._clock.sleep(LIMIT_DELAY)
                continue
            if not (retries and isinstance(error, NotDelivered) and error.retry):
                return
            delay = max(min(2**tries, MAX_RETRY_DELAY), error.after or 0.0)
            if tries == 0:
                began = self._clock.now().boot  # A timeout of the first try must not use up the quick retries.
            is_hurried = bool(self._queues[key] or self._finishing)
            if self._clock.now().boot + delay - began > (quick_period if is_hurried else RETRY_PERIOD):
                return
            await (self._clock.sleep(delay) if is_hurried else self._pause(key, delay))

    async def _pause(self, key: str, delay: Seconds) -> None:
        """Sleep until the delay is over, a newer delivery waits, or the queue is finishing."""
        with anyio.CancelScope() as self._pauses[key]:
            await self._clock.sleep(delay)
        del self._pauses[key]

    async def _try(self, key: str, delivery: Delivery) -> Exception | None:
        try:
            async with self._concurrency:
                with anyio.fail_after(self._deadline):
                    await delivery()
        except Exception as error:  # noqa: BLE001 - a failed delivery must not affect runs
            self._log_failure(key, error)
            return error
        self._failing.discard(key)
        return None

    def _log_failure(self, key: str, error: Exception) -> None:
        level = logging.DEBUG if key in self._failing else logging.WARNING
        self._failing.add(key)
        self._log.log(level, "%s of job %s: %s", self._label, key, _describe(error))


def _describe(error: Exception) -> str:
    if isinstance(error, NotDelivered):
        return str(error)
    if isinstance(error, OSError):
        return "no answer in time" if isinstance(error, TimeoutError) else type(error).__name__
    return str(describe_bug(error, with_text=False))
