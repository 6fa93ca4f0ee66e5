"""Counts a real daemon's store writes when 1,000 jobs are due at the same time."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from typing import Any

import pytest

pytestmark = pytest.mark.integration

JOBS = 1000
LEAD_TIME = 15
"""Seconds until the jobs are due. A daemon that is not ready by then starts them a minute later."""

Fleet = Any
Store = Any
Wait = Callable[[Callable[[], object], float, str], None]


def jobs(unfinished: str) -> str:
    second = int(time.time() + LEAD_TIME) % 60
    return "".join(
        f'  - name: job-{n}\n    command: ["true"]\n    schedule: "{second} * * * * * *"\n'
        f"    clusterPolicy: Leader\n    onUnfinishedClaim: {unfinished}\n"
        for n in range(JOBS)
    )


def count_claim_records(store: Store) -> int | None:
    """Return the number of records with claims, or None until all claims and starts are logged."""
    claimed = started = claims = 0
    for _, data in sorted(store.read_numbered_records().items()):
        record = json.loads(data)
        claims += bool(record.get("s"))
        claimed += len(record.get("s", []))
        started += len(record.get("b", []))
        if claimed >= JOBS and started >= JOBS:
            return claims
    return None


@pytest.mark.parametrize(
    ("fresh_store", "unfinished"),
    [
        ("filesystem", "skip"),
        pytest.param("etcd", "rerun", marks=pytest.mark.release("tests/scenarios/claims/test_bursts.py")),
    ],
    indirect=["fresh_store"],
)
def test_a_thousand_simultaneous_jobs_are_claimed_in_eighteen_writes(
    make_fleet: Callable[..., Fleet], fresh_store: Store, waiting: Wait, unfinished: str
) -> None:
    # On a busy machine the last starts are late, and the default limit would split them into sweeps of 100.
    catch_up = f"  catchUp:\n    limit: {JOBS}\n"
    fleet = make_fleet(1, backend_of=lambda i: fresh_store.section(i) + catch_up, jobs=jobs(unfinished))
    fleet.start()
    waiting(lambda: count_claim_records(fresh_store), 150, "all claims and starts to be logged")
    # The number of writes that only log starts depends on the machine's speed. The driver's unit test counts those.
    assert count_claim_records(fresh_store) == 18
