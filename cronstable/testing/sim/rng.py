"""The random numbers of a simulation. A seed gives the same numbers on every platform and Python version."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from typing import Final, TypeVar

T = TypeVar("T")

GRID: Final = 1 << 20
"""Ticks per second. All times are whole ticks, so their floating-point sums stay exact in long simulations."""
_MASK: Final = (1 << 64) - 1
_GAMMA: Final = 0x9E3779B97F4A7C15


class SimRng:
    """A splitmix64 generator, seeded with any text. ``state`` is the hash of the seed, if it is already known."""

    def __init__(self, seed: str, state: int | None = None) -> None:
        self._seed = seed
        self._state = int.from_bytes(hashlib.sha256(seed.encode()).digest()[:8], "big") if state is None else state

    def fork(self, name: str) -> SimRng:
        """Return an independent generator, so that an extra draw in one component does not affect another."""
        return SimRng(f"{self._seed}/{name}")

    def bits(self) -> int:
        """Return 64 random bits."""
        self._state = (self._state + _GAMMA) & _MASK
        return _mix(self._state)

    def random(self) -> float:
        """Return a number in [0, 1)."""
        return (self.bits() >> 11) / (1 << 53)

    def uniform(self, low: float, high: float) -> float:
        return low + (high - low) * self.random()

    def chance(self, probability: float) -> bool:
        return self.random() < probability

    def randrange(self, count: int) -> int:
        return self.bits() % count

    def choice(self, choices: Sequence[T]) -> T:
        return choices[self.randrange(len(choices))]

    def shuffled(self, items: Sequence[T]) -> list[T]:
        left = list(items)
        return [left.pop(self.randrange(len(left))) for _ in range(len(left))]

    def token(self, nbytes: int = 6) -> str:
        """Return ``nbytes`` random bytes as lower-case hex."""
        text = f"{self.bits():016x}"
        while len(text) < 2 * nbytes:
            text += f"{self.bits():016x}"
        return text[: 2 * nbytes]


class TimedRng(SimRng):
    """A generator that reseeds itself at each new time of ``clock``, so skipping idle time changes no later number."""

    def __init__(self, seed: str, clock: Callable[[], float], root: int | None = None) -> None:
        super().__init__(seed, root)
        self._root, self._clock, self._seeded_at = self._state, clock, -1.0

    def fork(self, name: str) -> TimedRng:
        return TimedRng(f"{self._seed}/{name}", self._clock)

    def with_clock(self, clock: Callable[[], float]) -> TimedRng:
        """Return a copy that follows another clock, to predict the numbers of a future instant."""
        return TimedRng(self._seed, clock, self._root)

    def bits(self) -> int:
        at = self._clock()
        if at != self._seeded_at:
            self._seeded_at = at
            self._state = _mix(self._root ^ (int(at * GRID) * _GAMMA & _MASK))
        # ``_mix`` is inlined, because most draws of a simulation pass through here.
        z = self._state = (self._state + _GAMMA) & _MASK
        z = ((z ^ (z >> 30)) * 0xBF58476D1CE4E5B9) & _MASK
        z = ((z ^ (z >> 27)) * 0x94D049BB133111EB) & _MASK
        return z ^ (z >> 31)


def _mix(z: int) -> int:
    z = ((z ^ (z >> 30)) * 0xBF58476D1CE4E5B9) & _MASK
    z = ((z ^ (z >> 27)) * 0x94D049BB133111EB) & _MASK
    return z ^ (z >> 31)
