"""The event heap of a simulation, and its tasks (fibers): generators that yield the thing they wait for.

Events run in the order of (time, a seeded number, age), so a seed replays exactly. An asyncio loop cannot do that,
because its order of cancellation varies. Simulation time is in seconds from 0.
"""

import heapq
import itertools
import math
import types
from collections import deque
from collections.abc import Callable, Coroutine, Generator
from functools import partial
from typing import Any, Final, Protocol

from msgspec import Struct, structs

from cronstable.model.clock import Instant
from cronstable.system.seeded_rng import SimRng
from cronstable_daemon.simulator.rng import GRID

_MASK: Final = (1 << 64) - 1
MAX_EVENTS_PER_INSTANT: Final = 100_000
SHORTEST_SLEEP: Final = 0.0005
"""The minimum length of a sleep in seconds, so that even a sleep of zero lets time pass."""
IDLE_GAP: Final = 0.05
"""Seconds that must lie before the next event for the engine to try skipping idle time."""


def round_up(seconds: float) -> float:
    """Round a time up to the next multiple of 1/GRID seconds."""
    return math.ceil(seconds * GRID) / GRID


class Livelock(AssertionError):
    """Events keep scheduling each other while no simulated time passes."""


class Signal:
    """A notification that wakes the fibers that are waiting for it when it is set."""

    def __init__(self) -> None:
        self._waiting: list[tuple[Fiber, int]] = []

    def add(self, fiber: Fiber, ticket: int) -> None:
        if len(self._waiting) > 8:
            self._waiting = [(other, at) for other, at in self._waiting if not other.over and other.ticket == at]
        self._waiting.append((fiber, ticket))

    def set(self) -> None:
        waiting = self._waiting
        self._waiting = []
        for fiber, ticket in waiting:
            fiber.engine.call_soon(partial(fiber.resume, ticket, True))


class Sleep(Struct):
    """A wait until the node's boot clock reaches ``until``. The fiber receives True if ``signal`` ends it early."""

    until: float
    signal: Signal | None = None


class StoreCall(Struct):
    """A request to the store. The fiber receives a ``StoreReply``, a ``StoreRefusal``, or None after a timeout."""

    operation: str
    commit: Callable[[], object]  # the store's atomic action
    by: float  # boot time at which the request times out
    watch: float = 0.0  # seconds that the store may wait for a change before it answers


class StoreReply(Struct):
    """The store's answer."""

    value: object


class StoreRefusal(Struct):
    """An error from a store that is unavailable."""

    detail: str


type Steps[T] = Generator[Sleep | StoreCall, object, T]
type Send = Callable[[Fiber, int, StoreCall], None]


class Machine(Protocol):
    """The machine that a fiber runs on."""

    @property
    def stopped(self) -> bool:
        """True while the machine is paused or frozen."""

    def now(self) -> Instant:
        """Read the machine's clocks."""

    def seconds_until(self, boot: float) -> float:
        """Return the simulation seconds until the machine's boot clock reaches ``boot``."""

    def postpone(self, action: Callable[[], None]) -> None:
        """Run ``action`` when the machine resumes."""


class Timer(Protocol):
    """An action that ends a wait, unless another event has ended it first."""

    @property
    def number(self) -> int:
        """The number of the waiting fiber. It orders timers that fire at the same instant."""

    @property
    def stale(self) -> bool:
        """True if the wait has already ended."""

    def __call__(self) -> None: ...


type Entry = tuple[float, int, int, Callable[[], None], Timer | None]
"""A heap entry: time, rank within that instant, age, action, and the action again if it is a timer."""


class Engine:
    """The event queue and the clock (``at``) of a simulation. ``rng`` orders simultaneous events."""

    def __init__(self, rng: SimRng) -> None:
        self.at = 0.0
        self.events = 0
        self.halted = False
        self.fiber_numbers = itertools.count(1)
        self._order = rng.bits()
        self._heap: list[Entry] = []
        self._fixed: list[Entry] = []  # a month has hundreds; keeping them apart keeps the busy heap small
        self._age = 0
        self._ordinal = 0  # calls scheduled during the current instant
        self._pending_calls = 0

    def call_later(self, seconds: float, action: Callable[[], None]) -> None:
        """Schedule a step of work in progress. No idle time is skipped until it has run."""
        if seconds != math.inf:
            self._pending_calls += 1
            self._ordinal += 1
            self._push(self._heap, max(0.0, seconds), self._ordinal, action, None)

    def call_soon(self, action: Callable[[], None]) -> None:
        self.call_later(0.0, action)

    def call_fixed(self, seconds: float, action: Callable[[], None]) -> None:
        """Schedule an outside event, such as a fault. Skipping idle time never moves it."""
        self._ordinal += 1
        self._push(self._fixed, max(0.0, seconds), self._ordinal, action, None)

    def set_timer(self, seconds: float, timer: Timer) -> None:
        if seconds != math.inf:
            self._push(self._heap, seconds, -timer.number, timer, timer)

    def _push(self, heap: list[Entry], delay: float, key: int, action: Callable[[], None], timer: Timer | None) -> None:
        self._age += 1
        ticks = math.ceil((self.at + delay) * GRID)
        heapq.heappush(heap, (ticks / GRID, self._rank(ticks, key), self._age, action, timer))

    def _rank(self, ticks: int, key: int) -> int:
        """Rank an event within its instant. Earlier events have no influence, so skipping them changes nothing."""
        mixed = (ticks * 0x9E3779B97F4A7C15 + key * 0xBF58476D1CE4E5B9 + self._order) & _MASK
        return ((mixed ^ (mixed >> 31)) * 0x94D049BB133111EB & _MASK) >> 48

    def run(self, until: float, on_idle: Callable[[], float] | None = None) -> None:
        """Run all events up to ``until``, or until ``halted`` is set.

        ``on_idle`` is called when no work is in progress. It may ``jump``, and returns when to call it again.
        """
        heap, fixed = self._heap, self._fixed
        simultaneous = 0
        next_idle_check = 0.0
        while not self.halted:
            while heap and (timer := heap[0][4]) is not None and timer.stale:
                heapq.heappop(heap)  # without advancing the time
            is_fixed_next = not heap or (fixed and fixed[0] < heap[0])
            source = fixed if is_fixed_next else heap
            if not source or source[0][0] > until:
                self.at = until
                return
            at, _, _, action, timer = source[0]
            if on_idle and not self._pending_calls and self.at >= next_idle_check and at > self.at + IDLE_GAP:
                next_idle_check = max(on_idle(), self.at + IDLE_GAP)
                continue
            heapq.heappop(source)
            if at == self.at:
                simultaneous += 1
                if simultaneous > MAX_EVENTS_PER_INSTANT:
                    raise Livelock(f"events repeat at t={at:.3f} and no time passes")
            else:
                self.at = at
                self._ordinal = 0
                simultaneous = 0
            if timer is None and source is heap:
                self._pending_calls -= 1
            self.events += 1
            action()

    @property
    def next_fixed(self) -> float:
        """The time of the next ``call_fixed`` event, or infinity."""
        return self._fixed[0][0] if self._fixed else math.inf

    def jump(self, to: float, move: Callable[[float, Timer], tuple[float, Timer]]) -> None:
        """Set the time to ``to``. ``move`` maps each timer and its time to their replacements."""
        entries: list[Entry] = []
        for at, _, age, _, timer in self._heap:
            assert timer is not None, "cannot jump while work is in progress"
            if not timer.stale:
                moved, timer = move(at, timer)
                entries.append((moved, self._rank(int(moved * GRID), -timer.number), age, timer, timer))
        heapq.heapify(entries)
        self._heap[:] = entries
        self.at = to
        self._ordinal = 0


class WakeTimer(Struct):
    """A ``Timer`` that resumes a fiber with ``value`` when its node's boot clock reaches ``until``."""

    fiber: Fiber
    ticket: int
    until: float
    value: object

    @property
    def number(self) -> int:
        return self.fiber.number

    @property
    def stale(self) -> bool:
        return self.fiber.over or self.ticket != self.fiber.ticket

    def set(self) -> None:
        self.fiber.engine.set_timer(max(SHORTEST_SLEEP, self.fiber.machine.seconds_until(self.until)), self)

    def __call__(self) -> None:
        if self.stale:
            return
        machine = self.fiber.machine
        if machine.stopped:
            machine.postpone(self)
        elif machine.now().boot < self.until - 1e-6:
            self.set()  # the clock was slowed or frozen since the alarm was set
        else:
            self.fiber.resume(self.ticket, self.value)


class Fiber:
    """One task of a simulated process. ``ticket`` identifies its current wait."""

    def __init__(self, engine: Engine, machine: Machine, steps: Steps[None], send: Send) -> None:
        self.engine = engine
        self.machine = machine
        self._steps = steps
        self._send = send
        self.number = next(engine.fiber_numbers)
        self.ticket = 0
        self.over = False
        engine.call_soon(lambda: self.resume(0, None))

    def end(self) -> None:
        """End the fiber without cleanup, as when its process is killed."""
        self.over = True

    def cancel(self) -> None:
        """End the fiber and run its ``finally`` blocks. A fiber must not cancel itself."""
        self.over = True
        self._steps.close()

    def resume(self, ticket: int, value: object) -> None:
        """End the wait ``ticket`` with ``value``. Do nothing if that wait has already ended."""
        if self.over or ticket != self.ticket:
            return
        if self.machine.stopped:
            self.machine.postpone(lambda: self.resume(ticket, value))
            return
        self.ticket += 1
        try:
            effect = self._steps.send(value)
        except StopIteration:
            self.over = True
            return
        if isinstance(effect, Sleep):
            if effect.signal is not None:
                effect.signal.add(self, self.ticket)
            WakeTimer(self, self.ticket, effect.until, False).set()
        else:
            self._send(self, self.ticket, effect)
            WakeTimer(self, self.ticket, effect.by, None).set()


class FiberLock:
    """A first-come, first-served lock for fibers."""

    def __init__(self) -> None:
        self._is_taken = False
        self._queue: deque[Signal] = deque()

    def acquire(self) -> Steps[None]:
        if self._is_taken:
            turn = Signal()
            self._queue.append(turn)
            try:
                yield Sleep(math.inf, turn)
            except GeneratorExit:
                if turn in self._queue:
                    self._queue.remove(turn)
                else:
                    self.release()
                raise
        self._is_taken = True

    def release(self) -> None:
        if self._queue:
            self._queue.popleft().set()
        else:
            self._is_taken = False


def pause(machine: Machine, seconds: float, signal: Signal | None = None) -> Steps[bool]:
    """Sleep for ``seconds`` of the machine's clock. Return True if ``signal`` ended the sleep early."""
    return (yield Sleep(machine.now().boot + seconds, signal)) is True


def ask(call: StoreCall) -> Steps[object]:
    """Send a request to the store and return the answer."""
    return (yield call)


# -- coroutines -------------------------------------------------------------------------------------------------------


def follow[T](coroutine: Coroutine[Any, Any, T]) -> Steps[T]:
    """Run a coroutine as part of a fiber. It may wait only through ``perform``."""
    return coroutine.__await__()


@types.coroutine
def perform[T](steps: Steps[T]) -> Steps[T]:
    """Let a coroutine await ``steps``."""
    return (yield from steps)


def limit_time(machine: Machine, seconds: float, steps: Steps[None]) -> Steps[None]:
    """Run ``steps``, and cancel them if they take ``seconds`` of the machine's clock."""
    until = machine.now().boot + seconds
    value = None
    try:
        while machine.now().boot < until - 1e-6:
            effect = steps.send(value)
            if isinstance(effect, Sleep):
                value = yield Sleep(min(effect.until, until), effect.signal)
            else:
                value = yield structs.replace(effect, by=min(effect.by, until))
    except StopIteration:
        pass  # the steps ended before the deadline
    finally:
        steps.close()


class FiberClock:
    """Implements ``Clock`` for a coroutine in a fiber."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self.now = machine.now

    async def sleep(self, seconds: float) -> None:
        await perform(pause(self._machine, seconds))


class FiberWakeup:
    """Implements ``Wakeup`` for a coroutine in a fiber."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._signal = Signal()
        self._is_set = False

    def set(self) -> None:
        self._is_set = True
        self._signal.set()

    def clear(self) -> None:
        self._is_set = False

    async def wait(self, timeout: float) -> None:
        if not self._is_set:
            await perform(pause(self._machine, timeout, self._signal))
