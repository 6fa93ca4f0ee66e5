"""The ticks of simulated time, and the random numbers that depend on it."""

from collections.abc import Callable
from typing import Final

from cronstable.system.seeded_rng import GAMMA, MASK, SimRng, mix_bits

GRID: Final = 1 << 20
"""Ticks per second. All times are whole ticks, so their floating-point sums stay exact in long simulations."""


class TimedRng(SimRng):
    """A generator that reseeds itself at each new time of ``clock``, so skipping idle time changes no later number."""

    def __init__(self, seed: str, clock: Callable[[], float], root: int | None = None) -> None:
        super().__init__(seed, root)
        self._root = self._state
        self._clock = clock
        self._seeded_at = -1.0

    def fork(self, name: str) -> TimedRng:
        return TimedRng(f"{self._seed}/{name}", self._clock)

    def with_clock(self, clock: Callable[[], float]) -> TimedRng:
        """Return a copy that follows another clock, to predict the numbers of a future instant."""
        return TimedRng(self._seed, clock, self._root)

    def bits(self) -> int:
        at = self._clock()
        if at != self._seeded_at:
            self._seeded_at = at
            self._state = mix_bits(self._root ^ (int(at * GRID) * GAMMA & MASK))
        # ``mix_bits`` is inlined, because most draws of a simulation pass through here.
        z = self._state = (self._state + GAMMA) & MASK
        z = ((z ^ (z >> 30)) * 0xBF58476D1CE4E5B9) & MASK
        z = ((z ^ (z >> 27)) * 0x94D049BB133111EB) & MASK
        return z ^ (z >> 31)
