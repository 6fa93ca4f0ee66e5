"""Virtual time for tests: a clock that the test controls, and an event loop that skips its waits."""

import asyncio
import heapq
import selectors
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from weakref import WeakSet

import anyio

from cronstable.model.clock import Instant, Seconds

_CLOCKS: WeakSet[VirtualClock] = WeakSet()


class Deadlock(AssertionError):
    """All tasks are waiting, and no timer is set that could wake one."""


class _SkippingSelector(selectors.DefaultSelector):
    """A selector that advances ``now`` by the timeout instead of blocking."""

    def __init__(self) -> None:
        super().__init__()
        self.now = 0.0
        self.slowdowns: list[float] = []  # one for each open `real_time` block

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        real_timeout = timeout and timeout * max(self.slowdowns, default=0)
        ready = super().select(real_timeout if self.slowdowns else 0)
        if not ready:
            if timeout is None:
                raise Deadlock("all tasks wait and no timer is set")
            self.now += max(0.0, timeout)
        return ready


class VirtualLoop(asyncio.SelectorEventLoop):
    """An event loop that jumps to the next timer whenever no task can run.

    It waits for threads and sockets only inside ``real_time``. ``FakeHost`` runs blocking calls inline.
    """

    def __init__(self) -> None:
        self._skipping = _SkippingSelector()
        super().__init__(self._skipping)

    def time(self) -> float:
        """Return the virtual seconds since the loop was created."""
        return self._skipping.now


@contextmanager
def real_time(slowdown: float = 1.0) -> Iterator[None]:
    """Keep a ``VirtualLoop`` from skipping its waits, so that a thread or a server has time to answer.

    A virtual second of waiting takes ``slowdown`` real seconds.
    """
    loop = asyncio.get_running_loop()
    if not isinstance(loop, VirtualLoop):
        yield
        return
    loop._skipping.slowdowns.append(slowdown)
    try:
        yield
    finally:
        loop._skipping.slowdowns.remove(slowdown)


@contextmanager
def step_all_clocks(seconds: Seconds) -> Iterator[None]:
    """Step the wall reading of every ``VirtualClock``, including that of a simulated server, until the block ends."""
    clocks = list(_CLOCKS)
    for clock in clocks:
        clock.step_wall(seconds)
    try:
        yield
    finally:
        for clock in clocks:
            clock.step_wall(-seconds)


def run_virtual[T](function: Callable[[], Awaitable[T]]) -> T:
    """Run ``await function()`` on a ``VirtualLoop``. Raises ``Deadlock`` if no task can ever continue."""

    async def main() -> T:
        return await function()

    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        return runner.run(main())


class VirtualClock:
    """A ``Clock`` whose wall and boot readings a test controls independently.

    It follows the function ``time`` if one is given, and otherwise only ``advance`` moves it and ends a ``sleep``.
    Inside ``run_virtual``, use ``of_loop`` so that the clock agrees with the loop's sleeps and timeouts.
    """

    def __init__(self, *, wall: float = 1_800_000_000.0, boot: float = 1000.0, time: Callable[[], float] | None = None):
        self._time = time
        self._moved = 0.0
        self._wall = wall - self._elapsed()
        self._boot = boot - self._elapsed()
        self._frozen: float | None = None
        self._sleepers: list[tuple[float, int, anyio.Event]] = []
        self._serial = 0
        _CLOCKS.add(self)

    @classmethod
    def of_loop(cls, *, wall: float = 1_800_000_000.0, boot: float = 1000.0) -> VirtualClock:
        """Return a clock that follows the running event loop."""
        return cls(wall=wall, boot=boot, time=asyncio.get_running_loop().time)

    def _elapsed(self) -> float:
        return self._moved if self._time is None else self._time() + self._moved

    def now(self) -> Instant:
        elapsed = self._elapsed()
        boot = self._frozen if self._frozen is not None else self._boot + elapsed
        return Instant(wall=self._wall + elapsed, boot=boot)

    async def sleep(self, seconds: Seconds) -> None:
        if self._time is not None or seconds <= 0:
            await anyio.sleep(max(0.0, seconds))
            return
        self._serial += 1
        event = anyio.Event()
        heapq.heappush(self._sleepers, (self._moved + seconds, self._serial, event))
        await event.wait()

    def advance(self, seconds: Seconds) -> None:
        """Move both readings forward. On a clock that follows a loop, this mimics a suspend."""
        self._moved += seconds
        while self._sleepers and self._sleepers[0][0] <= self._moved:
            heapq.heappop(self._sleepers)[2].set()

    def step_wall(self, seconds: Seconds) -> None:
        """Step the wall reading forward or back. The boot reading does not change."""
        self._wall += seconds

    def freeze_boot(self) -> None:
        """Stop the boot reading, as on a machine that was resumed from a snapshot."""
        self._frozen = self.now().boot

    def thaw_boot(self) -> None:
        """Let the boot reading continue from where it stopped."""
        if self._frozen is not None:
            self._boot = self._frozen - self._elapsed()
            self._frozen = None


async def until(
    condition: Callable[[], object], *, within: Seconds, every: Seconds = 0.01, what: str = "the condition"
) -> None:
    """Wait until ``condition()`` is true. Raises ``AssertionError`` after ``within`` seconds of loop time."""
    loop = asyncio.get_running_loop()
    end = loop.time() + within
    while not condition():
        if loop.time() >= end:
            raise AssertionError(f"{what} did not become true within {within:g} s")
        await anyio.sleep(every)


async def always(
    condition: Callable[[], object], *, during: Seconds, every: Seconds = 0.2, what: str = "the condition"
) -> None:
    """Assert that ``condition()`` stays true for ``during`` seconds of loop time."""
    loop = asyncio.get_running_loop()
    start = loop.time()
    while loop.time() - start < during:
        if not condition():
            raise AssertionError(f"{what} ceased to be true after {loop.time() - start:g} s")
        await anyio.sleep(every)
