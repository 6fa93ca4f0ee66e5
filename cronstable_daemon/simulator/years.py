"""Simulates years as independent months, in parallel processes, and adds up the results."""

import gc
import math
import multiprocessing
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from multiprocessing.connection import Connection, wait
from typing import Final

from msgspec import Struct

from cronstable.model.clock import Seconds
from cronstable_daemon.simulator.simulation import simulate
from cronstable_daemon.simulator.types import Counts, Setup, Violation

MONTH: Final[Seconds] = 730 * 3600.0
"""A twelfth of a year."""


class Month(Struct, frozen=True):
    """The result of one simulated month, without its log. ``faults`` is the number of planned faults."""

    setup: Setup
    faults: int
    counts: Counts
    violations: tuple[Violation, ...]
    events: int


def split_into_months(setup: Setup, years: float, backends: Sequence[str]) -> list[Setup]:
    """Split ``years`` into consecutive months, each with its own seed.

    The months rotate through ``backends``. With fewer months than backends, each backend gets an equal share.
    """
    total = years * 12
    length = min(1.0, total / len(backends))
    return [
        replace(
            setup,
            backend=backends[index % len(backends)],
            seed=f"{setup.seed}/{index + 1}",
            start=setup.start + index * MONTH,
            seconds=min(length, total - index * length) * MONTH,
        )
        for index in range(max(1, math.ceil(total / length - 1e-9)))
    ]


def run(setups: Sequence[Setup], processes: int = 1) -> Iterator[Month]:
    """Simulate all setups and yield each result when it is ready. Without ``fork``, use only this process.

    Raises ``RuntimeError`` if a worker process fails.
    """
    if processes <= 1 or len(setups) < 2 or "fork" not in multiprocessing.get_all_start_methods():
        yield from map(_simulate_month, setups)
        return
    context = multiprocessing.get_context("fork")
    workers = {}
    for first in range(min(processes, len(setups))):
        receiver, sender = context.Pipe(duplex=False)
        worker = context.Process(target=_work, args=(setups[first::processes], sender), daemon=True)
        worker.start()
        sender.close()
        workers[receiver] = worker
    while workers:
        for ready in wait(list(workers)):
            assert isinstance(ready, Connection)
            try:
                seed, faults, counts, violations, events = ready.recv()
            except EOFError:
                worker = workers.pop(ready)
                worker.join()
                if worker.exitcode:
                    raise RuntimeError(f"a simulating process ended with {worker.exitcode}") from None
            else:
                setup = next(setup for setup in setups if setup.seed == seed)
                yield Month(setup, faults, counts, violations, events)


def _work(setups: Iterable[Setup], out: Connection) -> None:
    """Simulate in a forked worker. Send back the seed instead of the setup, because jobs may not be picklable."""
    # A simulation creates millions of objects and few cycles. Default garbage collection takes a tenth of its time.
    gc.freeze()
    gc.set_threshold(100_000, 50, 100)
    for month in map(_simulate_month, setups):
        out.send((month.setup.seed, month.faults, month.counts, month.violations, month.events))
    out.close()


def _simulate_month(setup: Setup) -> Month:
    result = simulate(setup)
    return Month(setup, len(result.plan), result.counts, result.violations, result.events)


def sum_months(parts: Iterable[Month]) -> tuple[Counts, int]:
    """Return the combined statistics of the months and their total number of faults."""
    sums = Counts()
    faults = 0
    for part in parts:
        counts = part.counts
        faults += part.faults
        for name in ("due", "starts", "claimed", "retries", "late", "duplicates", "misses", "terms"):
            setattr(sums, name, getattr(sums, name) + getattr(counts, name))
        sums.worst_takeover = max(sums.worst_takeover, counts.worst_takeover)
        sums.worst_lateness = max(sums.worst_lateness, counts.worst_lateness)
        sums.skipped_seconds += counts.skipped_seconds
        for name in ("skips", "alarms", "moments"):
            setattr(sums, name, dict(Counter(getattr(sums, name)) + Counter(getattr(counts, name))))
    return sums, faults
