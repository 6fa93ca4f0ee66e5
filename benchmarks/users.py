"""The ``user`` scenario of ``make bench``: the delay of shell commands that are due together, by their ``user``.

The three kinds of job take turns on three nodes with PostgreSQL. Each command notes the time of its start.
"""

import json
import os
import statistics
import time

from harness import Case, MeasurementFailed, create_directory, sleep_until
from setups import run_setup

USERS = (None, "root", "nobody")
COLUMNS = ("Median delay without a user (ms)", "As root (ms)", "As another user (ms)", "Times without a user")
STEP = 2
"""The seconds between two bursts."""
ROUNDS = 7


def measure(case: Case) -> tuple[float, ...]:
    """Return the median delays of bursts of ``case.jobs`` runs."""
    if os.geteuid():
        raise MeasurementFailed("needs root")
    period = STEP * len(USERS)
    with create_directory() as directory:
        directory.chmod(0o777)
        jobs = [
            {
                "name": f"{user}-{number}",
                "command": f"echo done; : > {directory}/{user}-{number}",
                "schedule": f"{STEP * turn}-59/{period} * * * * * *",
                "captureStdout": True,
                **({"user": user} if user else {}),
            }
            for turn, user in enumerate(USERS)
            for number in range(case.jobs)
        ]
        delays: list[list[float]] = [[] for _ in USERS]
        with run_setup(case, [f"  - {json.dumps(job)}\n" for job in jobs], "postgres"):
            first = (int(time.time()) // period + 2) * period
            for burst in range(ROUNDS * len(USERS)):
                at, turn = first + STEP * burst, burst % len(USERS)
                sleep_until(at + 2 * STEP)
                stamps = [path.stat().st_mtime - at for path in directory.glob(f"{USERS[turn]}-*")]
                if len(stamps) < case.jobs or min(stamps) < -0.1:
                    raise MeasurementFailed(f"not all runs started within {2 * STEP} s")
                delays[turn].append(1000 * statistics.median(stamps))
    plain, root, other = map(statistics.median, delays)
    return plain, root, other, other / plain
