"""The bursts of ordinary jobs in ``make bench``: shell commands with the defaults, on one daemon without a store."""

import json
import math
import shlex
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import burst
from harness import Case, create_directory
from setups import Setup, run_setup

COMMANDS = {"burst-shell": "touch {}", "burst-shell-line": "touch {}; echo done"}
COLUMNS = ("Median delay (ms)", "99th percentile (ms)", "CPU per run (ms)", "MiB")
ROUNDS = 12
"""Single bursts vary by half on a shared machine."""
_PERIODS = (1, 2, 3, 4, 5, 6, 10, 12, 15, 20, 30, 60)
"""The numbers of seconds that divide a minute."""


@dataclass(frozen=True)
class _Site:
    """A program's daemon. Its bursts begin ``offset`` seconds into each period."""

    setup: Setup
    stamps: list[Path]
    offset: int


class BurstsInTurns:
    """Keeps the daemons of all programs running, and gives each a part of a period. A turn is then only one burst."""

    def __init__(self, command: str, programs: int, slot: int) -> None:
        self._command = command
        self._period = next((seconds for seconds in _PERIODS if seconds >= programs * slot), 60)
        self._slot = self._period // programs
        self._sites: dict[str, _Site] = {}
        self._stack = ExitStack()

    def measure(self, case: Case) -> tuple[float, ...]:
        """Measure the program's next burst. The first call starts its daemon, and lets one burst warm it up."""
        is_new = case.program not in self._sites
        if is_new:
            self._sites[case.program] = self._start(case)
        site = self._sites[case.program]
        periods = math.ceil((time.time() + 0.3 - site.offset) / self._period)
        if is_new:
            periods += 1
        at = periods * self._period + site.offset
        median, slow, cpu, memory, *_ = burst.measure_burst(site.setup, site.stamps, at, self._slot)
        return median, slow, cpu, memory

    def _start(self, case: Case) -> _Site:
        directory = self._stack.enter_context(create_directory())
        stamps = [directory / str(i) for i in range(case.jobs)]
        offset = len(self._sites) * self._slot
        schedule = ",".join(map(str, range(offset, 60, self._period))) + " * * * * * *"
        jobs = []
        for stamp in stamps:
            command = self._command.format(shlex.quote(str(stamp)))
            jobs.append(f"  - {json.dumps({'name': f'due-{stamp.name}', 'command': command, 'schedule': schedule})}\n")
        return _Site(self._stack.enter_context(run_setup(case, jobs, None)), stamps, offset)

    def close(self) -> None:
        """End the daemons."""
        self._sites = {}
        self._stack.close()
