"""Reduces a failed simulation to the few faults that cause its violation."""

from collections.abc import Callable
from dataclasses import replace
from typing import Final

from cronstable.model.clock import Seconds
from cronstable_daemon.simulator.faults import Fault
from cronstable_daemon.simulator.simulation import simulate
from cronstable_daemon.simulator.types import Result, Setup

MAX_SIMULATIONS: Final = 200
TIME_AFTER_VIOLATION: Final[Seconds] = 1.0


def shrink(result: Result, run: Callable[[Setup], Result] = simulate, *, most: int = MAX_SIMULATIONS) -> Result:
    """Return a shorter simulation, with fewer and shorter faults, that breaks the same first invariant.

    At most ``most`` simulations are run. A result without violations is returned unchanged.
    """
    if not result.violations:
        return result
    return _Shrinker(result, run, most).shrink()


class _Shrinker:
    def __init__(self, result: Result, run: Callable[[Setup], Result], most: int) -> None:
        self._best = result
        self._invariant = result.violations[0].invariant
        self._run = run
        self._left = most

    def shrink(self) -> Result:
        self._truncate()
        self._drop()
        self._shorten()
        self._drop()
        self._truncate()
        return self._best

    def _try_setup(self, setup: Setup) -> bool:
        """Simulate ``setup``. If it breaks the same invariant, keep it as the best result and return True."""
        if self._left <= 0:
            return False
        self._left -= 1
        result = self._run(replace(setup, first_only=True))
        found = next((v for v in result.violations if v.invariant == self._invariant), None)
        if found is None:
            return False
        self._best = replace(result, violations=(found, *(v for v in result.violations if v is not found)))
        return True

    def _try_plan(self, plan: tuple[Fault, ...]) -> bool:
        return self._try_setup(replace(self._best.setup, plan=plan))

    def _truncate(self) -> None:
        """Drop everything after the violation. Keep the duration if the violation only shows in the final check."""
        at = self._best.violations[0].at + TIME_AFTER_VIOLATION
        plan = tuple(fault for fault in self._best.plan if fault.at < at)
        if not self._try_setup(replace(self._best.setup, plan=plan, seconds=min(at, self._best.setup.seconds))):
            self._try_plan(plan)

    def _drop(self) -> None:
        """Remove faults in ever smaller chunks, until no single fault can be removed."""
        size = max(1, len(self._best.plan) // 2)
        while size >= 1:
            first = 0
            dropped = False
            while first < len(self._best.plan):
                plan = self._best.plan
                if self._try_plan((*plan[:first], *plan[first + size :])):
                    dropped = True
                else:
                    first += size
            if not dropped or size > 1:
                size //= 2

    def _shorten(self) -> None:
        """Halve the duration of each fault for as long as the violation remains."""
        for index in range(len(self._best.plan)):
            while self._best.plan[index].seconds > 0.1:
                plan = list(self._best.plan)
                plan[index] = replace(plan[index], seconds=plan[index].seconds / 2)
                if not self._try_plan(tuple(plan)):
                    break
