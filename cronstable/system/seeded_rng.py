"""Random numbers for tests and simulations. A seed gives the same ones on every platform and Python version."""

import hashlib
from collections.abc import Sequence
from typing import Final

MASK: Final = (1 << 64) - 1
GAMMA: Final = 0x9E3779B97F4A7C15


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
        self._state = (self._state + GAMMA) & MASK
        return mix_bits(self._state)

    def random(self) -> float:
        """Return a number in [0, 1)."""
        return (self.bits() >> 11) / (1 << 53)

    def uniform(self, low: float, high: float) -> float:
        return low + (high - low) * self.random()

    def chance(self, probability: float) -> bool:
        return self.random() < probability

    def randrange(self, count: int) -> int:
        return self.bits() % count

    def choice[T](self, choices: Sequence[T]) -> T:
        return choices[self.randrange(len(choices))]

    def shuffled[T](self, items: Sequence[T]) -> list[T]:
        left = list(items)
        return [left.pop(self.randrange(len(left))) for _ in range(len(left))]

    def token(self, nbytes: int = 6) -> str:
        """Return ``nbytes`` random bytes as lower-case hex."""
        text = f"{self.bits():016x}"
        while len(text) < 2 * nbytes:
            text += f"{self.bits():016x}"
        return text[: 2 * nbytes]


def mix_bits(z: int) -> int:
    z = ((z ^ (z >> 30)) * 0xBF58476D1CE4E5B9) & MASK
    z = ((z ^ (z >> 27)) * 0x94D049BB133111EB) & MASK
    return z ^ (z >> 31)
